//! Whether a command could be run, told without running it: its options, targets and files exist.

use super::page::root;
use clap::{CommandFactory, Parser, error::ErrorKind};
use std::{fs, path::Path};

/// Options of cargo and of its test programs that the pages use.
const CARGO: &[&str] = &[
    "--release",
    "--test",
    "--bench",
    "--bin",
    "--example",
    "--profile",
    "--nocapture",
    "--ignored",
    "--include-ignored",
    "--workspace",
    "--test-threads",
    "--help",
];
const VERSUS: &str = "loadgen/src/bin/versus/main.rs";
const SIMULATOR: &str = "tests/simulators/endless.rs";
const SHELL_HELP: [&str; 2] = ["crates/tools/src/shell/options.rs", "crates/tools/src/shell/restore/mod.rs"];
const COMPARE: &str = "benches/compare";
const JOBS: &str = "benches/jobs";
const TESTS: &str = "tests/run";
/// Folders of the repository that the pages name files of.
const FOLDERS: &[&str] = &["benches", "crates", "docs", "examples", "loadgen", "src", "tests"];

/// What is wrong with a line or a piece of code; `None` also if it is no command that is known here.
pub fn wrong(text: &str) -> Option<String> {
    let words = words(text);
    let is_operator = |word: &&str| ["|", "||", "&", "&&", ">"].contains(word);
    let words: Vec<&str> = words.iter().map(String::as_str).take_while(|word| !is_operator(word)).collect();
    let settings = words.iter().take_while(|word| is_setting(word)).count();
    let (settings, command) = words.split_at(settings);
    match command {
        ["cargo", "run", rest @ ..] => run(rest),
        ["cargo", "test" | "bench", rest @ ..] => target(settings, rest),
        ["zkfast", _, ..] => parse::<zkfast_tools::arguments::CommandLine>(command),
        ["loadgen", _, ..] => parse::<loadgen::args::Invocation>(command),
        ["versus", rest @ ..] => options(rest, VERSUS),
        ["benches/compare", rest @ ..] => options(rest, COMPARE),
        ["benches/jobs", rest @ ..] => options(rest, JOBS),
        ["tests/run", rest @ ..] => options(rest, TESTS),
        ["sudo", "-u", _, rest @ ..] | ["sudo", rest @ ..] => wrong(&rest.join(" ")),
        [option] if option.starts_with("--") => {
            (!is_known(option)).then(|| format!("nothing takes {option}"))
        }
        [path] => file(path),
        _ => None,
    }
}

/// `NAME=value`, in front of a command.
pub fn is_setting(word: &str) -> bool {
    let is_name =
        |name: &str| !name.is_empty() && name.chars().all(|char| char.is_ascii_uppercase() || char == '_');
    word.split_once('=').is_some_and(|(name, _)| is_name(name))
}

/// Splits at spaces outside of quotes; a comment ends the line.
fn words(text: &str) -> Vec<String> {
    let (mut words, mut quote, mut is_open) = (Vec::<String>::new(), None, false);
    for char in text.trim().chars() {
        match (quote, char) {
            (None, ' ') => is_open = false,
            (None, '#') if !is_open => break,
            (None, '\'' | '"') => quote = Some(char),
            (Some(begun), _) if begun == char => quote = None,
            _ => {
                if !std::mem::replace(&mut is_open, true) {
                    words.push(String::new());
                }
                words.last_mut().expect("an open word").push(char);
            }
        }
    }
    words
}

/// A program of ours reads the line. One that lacks something may be named without it.
fn parse<Line: Parser>(words: &[&str]) -> Option<String> {
    let error = Line::try_parse_from(words).err()?;
    let is_wrong = error.use_stderr()
        && !matches!(
            error.kind(),
            ErrorKind::MissingRequiredArgument | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
        );
    is_wrong.then(|| error.to_string())
}

/// `cargo run`, behind these two words.
fn run(words: &[&str]) -> Option<String> {
    let (cargo, own) = match words.iter().position(|word| *word == "--") {
        Some(at) => (&words[..at], &words[at + 1..]),
        None => (words, &[][..]),
    };
    let named = |program: &'static str| [&[program], own].concat();
    match cargo {
        ["--release"] => parse::<zkfast_tools::arguments::CommandLine>(&named("zkfast")),
        ["--release", "-p", "loadgen"] => parse::<loadgen::args::Invocation>(&named("loadgen")),
        ["--release", "-p", "loadgen", "--bin", "versus"] => options(own, VERSUS),
        ["--release", "-p", "simulators", "--example", "sim"] => options(own, SIMULATOR),
        _ => Some(format!("cargo run {} is not known here", cargo.join(" "))),
    }
}

/// `cargo test` or `cargo bench`: the program, the test and what is set for it exist.
fn target(settings: &[&str], words: &[&str]) -> Option<String> {
    let is_target = |pair: &[&str]| matches!(pair, ["--test" | "--bench", _] | ["-p", "simulators"]);
    let at = words.windows(2).position(is_target)?;
    let (folder, name) = (if words[at] == "--bench" { "benches" } else { "tests" }, words[at + 1]);
    let place = root().join(folder).join(name);
    let source = if place.is_dir() { sources(&place) } else { sources(&place.with_extension("rs")) };
    if source.is_empty() {
        return Some(format!("there is no {folder}/{name}"));
    }
    let test = words.get(at + 2).filter(|word| !word.starts_with("--"));
    let exists = |test: &str| test.split("::").all(|part| source.contains(part));
    if let Some(test) = test.filter(|test| !exists(test)) {
        return Some(format!("{folder}/{name} has no test {test}"));
    }
    let peers = sources(&root().join("tests/support"));
    let is_read = |name: &str| source.contains(name) || peers.contains(name);
    let mut names = settings.iter().filter_map(|setting| setting.split_once('='));
    let unread = names.find(|(name, _)| !is_read(name));
    unread.map(|(name, _)| format!("{folder}/{name} does not read it")).or_else(|| {
        words
            .iter()
            .find(|word| word.starts_with("--") && word.len() > 2 && !CARGO.contains(word))
            .map(|word| format!("cargo has no {word}"))
    })
}

/// The text of a file, or of all files below a folder; empty if there is none.
fn sources(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| sources(&entry.path())).collect(),
        Err(_) => fs::read_to_string(path).unwrap_or_default(),
    }
}

/// Options as a source has them: as text, or as the field of a structure that clap fills.
fn options(words: &[&str], source: &str) -> Option<String> {
    let text = sources(&root().join(source));
    let has = |option: &str| {
        let field = option.trim_start_matches('-').replace('-', "_");
        text.contains(option) || text.contains(&format!("\n    {field}: "))
    };
    let unknown = words.iter().find(|word| word.starts_with("--") && !has(word));
    unknown.map(|option| format!("{source} has no {option}"))
}

/// Whether any program of ours takes this option.
fn is_known(option: &str) -> bool {
    let option = option.split(['=', ' ']).next().unwrap_or_default();
    fn has(command: &clap::Command, option: &str) -> bool {
        command.get_arguments().any(|argument| argument.get_long() == option.strip_prefix("--"))
            || command.get_subcommands().any(|verb| has(verb, option))
    }
    let programs = [zkfast_tools::arguments::CommandLine::command(), loadgen::args::Invocation::command()];
    // The shell has its own parser, which takes one dash or two.
    let is_in_help = |source| {
        fs::read_to_string(root().join(source)).expect("a source").contains(&format!("{} ", &option[1..]))
    };
    CARGO.contains(&option)
        || SHELL_HELP.into_iter().any(is_in_help)
        || programs.iter().any(|program| has(program, option))
        || [VERSUS, SIMULATOR, COMPARE, JOBS, TESTS].iter().any(|source| options(&[option], source).is_none())
}

/// A path of the repository exists.
fn file(path: &str) -> Option<String> {
    let folder = path.split('/').next().filter(|folder| path.contains('/') && FOLDERS.contains(folder));
    (folder.is_some() && !root().join(path).exists()).then(|| format!("there is no {path}"))
}

#[test]
fn commands_that_cannot_be_run_are_found() {
    let passes = |text: &str| assert_eq!(wrong(text), None, "{text}");
    let fails = |text: &str, reason: &str| {
        let found = wrong(text);
        assert!(found.as_ref().is_some_and(|why| why.contains(reason)), "{text}: {found:?}");
    };
    passes("zkfast start --cores 2 zoo.cfg   # STARTED");
    fails("zkfast start --kores 2 zoo.cfg", "'--kores'");
    passes("zkfast members accept-loss zoo.cfg");
    fails("zkfast members accept-los zoo.cfg", "'accept-los'");
    passes("loadgen --writes 2k/s --fail-if 'p99>5ms'");
    fails("loadgen --writes often", "invalid value 'often'");
    passes("cargo run --release -- --cores 2");
    passes("cargo run --release -p simulators --example sim -- --seed 1");
    fails("cargo run --release -p simulators --example sim -- --sead 1", "has no --sead");
    passes("ZKFAST_KILLS=9 cargo test --release --test server kill9::");
    fails("ZKFAST_KILLED=9 cargo test --release --test server kill9::", "does not read it");
    passes("cargo test --test server first_bytes -- --nocapture");
    fails("cargo test --test server middle_bytes", "has no test middle_bytes");
    fails("cargo bench --bench lane_hops", "there is no benches/lane_hops");
    passes("versus --pairs 3 --seconds 1s");
    fails("versus --pears 3", "has no --pears");
    passes("--data-dir");
    fails("--data-dirs", "nothing takes --data-dirs");
    passes("crates/config/src/limits.rs");
    fails("crates/config/src/limit.rs", "there is no crates/config/src/limit.rs");
    passes("echo srvr | nc 127.0.0.1 2181");
}
