//! The same commands through Apache's zkCli and through `zkfast cli`, one shell after the other on the same server.

use super::Bench;
use std::{os::unix::fs::symlink, process::Command};
use support::{Kind, Ran, Settings, script, tools};

/// Both shells print dates in this zone.
const ZONE: &str = "Asia/Tokyo";

/// The same for zkfast. Unlike Java, it depends on the system's zone files, which a minimal system lacks.
fn zone() -> &'static str {
    if std::path::Path::new("/usr/share/zoneinfo").join(ZONE).exists() { ZONE } else { "JST-9" }
}

/// Commands and options that zkCli has since 3.9.
const SINCE_3_9: &str = "get\nset /a\ncreate /new\nset -b /new AAH/aGk\nget -b /new\nget -x /new\n\
                         set /new 0123456789abcdefg~\nget -x -s /new\nset /new ''\nget -x /new\ndelete /new\n";

/// Commands that zkfast has and zkCli has not, which its usage lists too.
const OWN_COMMANDS: [&str; 13] = [
    "abort", "check", "commit", "du", "exit", "export", "find", "help", "import", "multi", "restore", "tree",
    "watch",
];

fn java(words: &[&str]) -> Command {
    let words = script::java_words(&[&["-Dorg.slf4j.simpleLogger.defaultLogLevel=off"], words].concat());
    let mut command = script::command(&words);
    command.env("TZ", ZONE);
    command
}

/// Replaces what differs between two runs: ids by the order of their first appearance, and times by their shape and zone.
#[derive(Default)]
struct Normalizer(Vec<String>);

impl Normalizer {
    fn lines(&mut self, text: &str) -> Vec<String> {
        let is_own = |line: &&str| OWN_COMMANDS.iter().any(|name| line.starts_with(&format!("\t{name} ")));
        text.split('\n').filter(|line| !is_own(line)).map(|line| self.line(line)).collect()
    }

    fn line(&mut self, line: &str) -> String {
        match line.split_once(" = ") {
            Some((name @ ("cZxid" | "mZxid" | "pZxid" | "ephemeralOwner"), id)) if id != "0x0" => {
                let number = self.0.iter().position(|known| known == id).unwrap_or(self.0.len());
                self.0.push(id.to_owned());
                format!("{name} = #{number}")
            }
            Some((name @ ("ctime" | "mtime"), date)) => {
                let shape = date[..19].replace(char::is_alphabetic, "a").replace(char::is_numeric, "9");
                format!("{name} = {shape}{}", &date[19..date.len() - 4])
            }
            // An improvement: no class names in front of a message.
            _ if line.starts_with("org.apache.commons.cli.") => {
                line.split_once(": ").expect("a message").1.to_owned()
            }
            // The zxids of events differ between the two runs.
            _ => line.split(" zxid: ").next().unwrap_or_default().to_owned(),
        }
    }
}

fn bench() -> Bench {
    let lines = vec!["extendedTypesEnabled=true".to_owned(), "enforceQuota=true".to_owned()];
    Bench::of(Kind::under_test(), &Settings { tick_ms: 2000, lines, ..Settings::default() })
}

/// O118, O119. Danger: a script that parses zkCli's output, or tests its exit code, breaks.
#[test]
#[ignore = "needs java"]
fn each_command_gives_zk_cli_s_output_and_exit_code() {
    let bench = bench();
    let commands = include_str!("commands.txt").to_owned() + SINCE_3_9;
    let driver = script::test_file("operations/verbs/shell/ShellDriver.java");
    let apache =
        Ran::of(&mut java(&[driver.to_str().expect("UTF-8"), &bench.server.address.to_string()]), &commands);
    assert_eq!(apache.code, 0, "{apache:?}");
    let (mut outs, mut errs) = (apache.out.split('\0'), apache.err.split('\0'));

    let (mut theirs, mut ours, mut differences) = (Normalizer::default(), Normalizer::default(), Vec::new());
    for line in commands.lines() {
        let (out, code, err) = (outs.next().expect(line), outs.next().expect(line), errs.next().expect(line));
        let expected = (code.parse().expect("an exit code"), theirs.lines(out), theirs.lines(err));
        // Lines without quotes are passed as arguments, the others through the shell's own splitting.
        let (words, input) =
            if line.contains(['"', '\'']) { (Vec::new(), line) } else { (line.split(' ').collect(), "") };
        let ran = Ran::of(bench.command(&words).env("TZ", zone()), input);
        let seen = (ran.code, ours.lines(&ran.out), ours.lines(&ran.err));
        if seen != expected {
            differences.push(format!("{line}\n  zkCli:  {expected:?}\n  zkfast: {seen:?}"));
        }
    }
    assert!(commands.lines().count() > 100);
    assert!(differences.is_empty(), "\n{}", differences.join("\n"));
}

/// O117. Danger: through a link named zkCli.sh, a session has another banner, other watch events or another exit code.
#[test]
#[ignore = "needs java"]
fn a_session_through_the_link_is_zk_cli_s() {
    let bench = bench();
    let (address, commands) = (bench.server.address.to_string(), include_str!("session.txt"));
    let link = bench.home.path().join("zkCli.sh");
    symlink(support::program(), &link).expect("a link");
    let options = ["-server", &address, "-timeout", "20000", "-waitforconnection"];
    let transcript = |command: &mut Command| {
        let ran = Ran::of(command.args(options), commands);
        // zkCli prints events on a thread of their own, anywhere among the results.
        let mut lines = Normalizer::default().lines(&ran.out);
        lines.retain(|line| !["", "WATCHER::"].contains(&line.as_str()));
        let (mut events, results): (Vec<_>, Vec<_>) =
            lines.into_iter().partition(|line| line.starts_with("Watched"));
        events.sort();
        (ran.code, results, events, ran.err)
    };
    let expected = transcript(&mut java(&["org.apache.zookeeper.ZooKeeperMain"]));
    assert!(expected.2.len() >= 7, "{expected:#?}");
    let seen = transcript(Command::new(&link).env("TZ", zone()).env("ZKFAST_JLINE", "false"));
    assert!(seen == expected, "zkCli: {expected:#?}\nzkfast: {seen:#?}");

    let one = Ran::of(Command::new(&link).args(["-server", &address, "ls", "/"]), "");
    let banner = "WATCHER::\n\nWatchedEvent state:SyncConnected type:None path:null zxid: -1";
    assert_eq!(one.ok(), format!("Connecting to {address}\n\n{banner}\n[zookeeper]\n"));
}

/// The lines that zkCli prints for a piped script with these jars first on its class path, and those of
/// zkfast. Events are left out, because zkCli prints them on a thread of their own.
fn piped(bench: &Bench, jars: &[&str], script: &str) -> [Vec<String>; 2] {
    let address = bench.server.address.to_string();
    let link = bench.home.path().join("zkCli.sh");
    symlink(support::program(), &link).expect("a link");
    let paths = jars.iter().map(|name| tools::require(name)).map(|path| match path.is_dir() {
        true => format!("{}/*:", path.display()),
        false => format!("{}:", path.display()),
    });
    let class_path = paths.collect::<String>() + &tools::class_path();
    [java(&["-cp", &class_path, "org.apache.zookeeper.ZooKeeperMain"]), Command::new(&link)].map(
        |mut command| {
            let out = Ran::of(command.args(["-server", &address, "-waitforconnection"]), script).ok();
            // An event can begin in the middle of a line.
            let mut parts = out.split("\nWATCHER::\n");
            let mut text = parts.next().unwrap_or_default().to_owned();
            for part in parts {
                let (before, event) = part.split_once("\nWatchedEvent").unwrap_or((part, "\n"));
                text += before;
                text += event.split_once('\n').expect("a whole line").1;
            }
            text.split('\n').filter(|line| !line.is_empty()).map(str::to_owned).collect()
        },
    )
}

/// O117. Danger: `echo 'ls /' | zkCli.sh | tail -n2 | head -n1` gives another line than with Apache's
/// distribution.
#[test]
#[ignore = "needs java"]
fn piped_commands_have_the_prompts_of_jline_2() {
    let jars = ["apache/jline/jline-2.14.6.jar", "apache/3.6"];
    let [theirs, ours] = piped(&bench(), &jars, "ls /\n\nget /missing\nls /zookeeper\n");
    assert!(theirs.last().is_some_and(|line| line.ends_with("(CONNECTED) 3] ")), "{theirs:?}");
    assert_eq!(ours, theirs);
}

/// JLine 3 prints each result after the prompt. Danger: a script that removes the prompt gets another value.
#[test]
#[ignore = "needs java"]
fn piped_commands_end_as_with_jline_3() {
    let endings =
        piped(&bench(), &["apache/jline/jline-3.30.14.jar"], "ls /\rls /zookeeper\r").map(|lines| {
            let [.., result, prompt] = &lines[..] else { panic!("{lines:?}") };
            assert!(prompt.starts_with("[zk: ") && prompt.ends_with("(CONNECTED) 2] "), "{lines:?}");
            result.rsplit(") 1] ").next().map(str::to_owned)
        });
    assert_eq!(endings, ["[config, quota]"; 2].map(|line| Some(line.to_owned())));
}
