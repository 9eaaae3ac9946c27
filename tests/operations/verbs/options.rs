//! Each option in each help text of `zkfast` and `loadgen` works with its command.
//!
//! Every option is passed to its command, which must not refuse it. An option of one command cannot be
//! ignored, because the compiler reports an unread field. An option that commands share can, so its value
//! must show in the output. No server runs: the commands fail, and name the file or the port that they have
//! used.

use clap::Parser;
use loadgen::args::Invocation;
use std::{fs, path::Path};
use support::{Kind, Server, Settings, script, server::free_port, tools};

/// The commands that run a server, or predict it. Other tests show the effects of the server's options.
const SERVER_COMMANDS: [&str; 6] = ["", "start", "start-foreground", "restart", "print-cmd", "check"];

/// Words with which a command rejects an option that it has parsed.
const REFUSALS: [&str; 6] = [
    "is only for",
    "find-max has no",
    "has none",
    "unexpected argument",
    "there is no option",
    "invalid value",
];

/// An option of a help text.
struct Offer {
    name: String,
    value_name: Option<String>,
    help: String,
}

fn offers(help: &str) -> Vec<Offer> {
    let mut offers: Vec<Offer> = Vec::new();
    for line in help.lines() {
        let text = line.trim_start();
        if text.starts_with('-') && line.len() - text.len() <= 6 {
            let (usage, help) = text.split_once("  ").unwrap_or((text, ""));
            let mut words = usage.split([' ', ',']).filter(|word| !word.is_empty()).peekable();
            let name = std::iter::from_fn(|| words.next_if(|word| word.starts_with('-'))).last();
            let value_name = words.next().map(|word| word.trim_matches(['<', '>']).to_owned());
            offers.push(Offer {
                name: name.expect("an option").to_owned(),
                value_name,
                help: help.trim().into(),
            });
        } else if let Some(last) = offers.last_mut().filter(|last| last.help.is_empty()) {
            last.help = text.to_owned();
        }
    }
    offers.retain(|offer| !["--help", "--version"].contains(&offer.name.as_str()));
    offers
}

/// The program itself, and the commands below `path` that have no subcommands.
fn commands(path: &str, help: &dyn Fn(&str) -> String) -> Vec<String> {
    // The shell's commands have a test of their own.
    let text = if path == "cli" { String::new() } else { help(path) };
    let listing = text.lines().take_while(|line| !["Arguments:", "Options:"].contains(line));
    let names = listing.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let names = Vec::from_iter(names.filter(|name| !["", "help"].contains(name)));
    let own = (path.is_empty() || names.is_empty()).then(|| path.to_owned());
    let below = names.iter().flat_map(|name| commands(format!("{path} {name}").trim(), help));
    own.into_iter().chain(below).collect()
}

/// The words that a command needs. The working directory has a `zoo.cfg` with which no server starts.
fn operands(command: &str) -> &'static str {
    match command {
        "" => "zoo.cfg",
        "ensemble" => "--hosts ./absent",
        "cli" => "ls /",
        "members add" => "3=127.0.0.1:6:7;8",
        "members promote" | "members remove" => "3",
        "sessions close" => "0x1",
        "lock" => "-w 0 /a -- true",
        "backup" => "new.backup",
        "restore" => "absent --out restored --servers 1",
        "history" => "/ golden",
        "undo" => "--zxid 0x265 / golden",
        "verify" | "log dump" | "log repair" | "snapshot dump" | "snapshot summary" => "golden",
        "snapshot diff" => "golden golden",
        "cleanup" => "--count 3",
        "completions" => "bash",
        _ => "",
    }
}

/// A valid value.
fn value(offer: &Offer, port: u16) -> Option<String> {
    let value = match (offer.name.as_str(), offer.value_name.as_deref()?) {
        ("--output", _) => "json",
        ("--ports", _) => "1,2,3,4",
        ("--set", _) => "a=b",
        ("--sort", _) => "watches",
        ("--only", _) => "delete",
        ("--mix", _) => "get=1",
        ("--keys", _) => "uniform",
        ("--fail-if", _) => "errors>0",
        ("--client-address", _) => "127.0.0.9",
        ("--client-port", _) => return Some(port.to_string()),
        ("--hosts", "HOSTS") | ("--server" | "-server" | "--admin-server", _) => {
            return Some(format!("127.0.0.1:{port}"));
        }
        (_, "FILE" | "DIR" | "ZOO_CFG" | "SOURCE") => "./marker",
        (_, "ZNODE" | "PATH") => "/a",
        (_, "POINT" | "ZXID" | "SESSIONS" | "FIRST[..LAST]") => "0x265",
        (_, "TIME") => "1s",
        _ => "3",
    };
    Some(value.to_owned())
}

/// The text by which a command shows that it has used a shared option.
fn evidence(command: &str, option: &str, port: u16) -> Option<String> {
    match option {
        "--cores" | "--pinned" | "--overprovisioned" | "--client-port" | "--client-address"
            if SERVER_COMMANDS.contains(&command) =>
        {
            None
        }
        // No other command has a use for these, so none prints this text.
        "--cores" | "--pinned" | "--overprovisioned" => Some("an option of a server".to_owned()),
        "--client-address" => Some("127.0.0.9".to_owned()),
        "--client-port" | "--server" | "-server" | "--admin-server" => Some(port.to_string()),
        "--ca"
        | "--cert"
        | "--digest-file"
        | "--client-configuration"
        | "-client-configuration"
        | "--config" => Some("marker".to_owned()),
        _ => None,
    }
}

/// The actions of `ensemble` for which the help offers an option.
fn actions(help: &str) -> Vec<&str> {
    let named = help.strip_prefix("With ").and_then(|rest| rest.split_once(':')).map(|(names, _)| names);
    let all = named.unwrap_or("start stop status restart upgrade");
    all.split([' ', ',']).filter(|word| !["", "and"].contains(word)).collect()
}

fn prepare(home: &Path) {
    let [client, ports @ ..] = [(); 5].map(|()| free_port());
    let lines =
        (1..).zip(ports.chunks(2)).map(|(id, at)| format!("server.{id}=127.0.0.1:{}:{}\n", at[0], at[1]));
    let keys =
        format!("dataDir=data\nclientPort={client}\nclientPortAddress=127.0.0.1\ninitLimit=1\nsyncLimit=1\n");
    fs::write(home.join("zoo.cfg"), keys + &String::from_iter(lines)).expect("a file");
    fs::create_dir(home.join("marker")).expect("a directory");
    let flags = "CLIENT_JVMFLAGS='-Dzookeeper.client.secure=true -Dzookeeper.ssl.trustStore.location=marker'";
    fs::write(home.join("marker/java.env"), flags).expect("a file");
    let golden = script::test_file("golden/apache-3.9.5-plain");
    script::run(tools::command("cp").arg("-r").arg(golden).arg(home.join("golden"))).ok();
}

/// Danger: a user follows the help, and the command refuses the option, or ignores it without a word.
#[test]
fn each_option_in_a_help_text_works_with_its_command() {
    let (home, default_port, port) = (support::directory(), free_port(), free_port());
    prepare(home.path());
    let run = |words: &str| {
        let mut command = tools::command(support::program());
        command.current_dir(home.path()).env("ZKFAST_SERVER", format!("127.0.0.1:{default_port}"));
        script::run(command.args(words.split_whitespace())).text()
    };
    let help = |command: &str| run(&format!("{command} --help"));
    let (mut faults, mut count) = (Vec::new(), 0);
    for command in commands("", &help) {
        for offer in offers(&help(&command)) {
            let (option, rest) = (&offer.name, operands(&command));
            let value = value(&offer, port).unwrap_or_default();
            // Only the members' configuration needs a login.
            let extra = if (&*command, &**option) == ("status", "--digest-file") { "--cluster" } else { "" };
            let actions = if command == "ensemble" { actions(&offer.help) } else { vec![extra] };
            for action in actions {
                let text = run(&format!("{command} {action} {option} {value} {rest}"));
                // The parser has named another option that this one needs or excludes.
                let is_conditional = text.starts_with("error: ") && text.contains("Usage:");
                let is_ignored = evidence(&command, option, port).is_some_and(|word| !text.contains(&word));
                if REFUSALS.iter().any(|words| text.contains(words)) || is_ignored && !is_conditional {
                    faults.push(format!("zkfast {command} {action} {option}: {}", text.trim()));
                }
                count += 1;
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert!(count > 200, "only {count} options were found");
}

/// Danger: the same for the load generator.
#[test]
fn each_option_in_a_help_text_of_loadgen_works_with_its_command() {
    let (home, port, mut faults) = (support::directory(), free_port(), Vec::new());
    let help = |command: &str| {
        let line = format!("loadgen {command} --help");
        Invocation::try_parse_from(line.split_whitespace()).expect_err("a help text").to_string()
    };
    for command in commands("", &help) {
        let parse =
            |words: &str| Invocation::try_parse_from(format!("loadgen {command} {words}").split_whitespace());
        let rest = match command.as_str() {
            "" => format!("--writes 1/s --hosts 127.0.0.1:{port}"),
            "find-max" => format!("--p99 1s --hosts 127.0.0.1:{port}"),
            "scenario" => format!("lock --hosts 127.0.0.1:{port}"),
            "replay" => format!("absent --hosts 127.0.0.1:{port}"),
            _ => "absent absent".to_owned(),
        };
        let offers = offers(&help(&command));
        assert!(!offers.is_empty(), "{command}");
        for offer in offers {
            let value = value(&offer, port).unwrap_or_default();
            let value = value.replace("./", &format!("{}/", home.path().display()));
            let text = match parse(&format!("{rest} {} {value}", offer.name)).map(loadgen::command::invoke) {
                Err(error) => error.to_string(),
                Ok(outcome) => format!("{:#}", outcome.expect_err("no server runs")),
            };
            if REFUSALS.iter().any(|words| text.contains(words)) {
                faults.push(format!("loadgen {command} {}: {text}", offer.name));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// Danger: `find-max --keep` deletes the znodes.
#[test]
fn find_max_keeps_its_znodes_on_request() {
    let server = Server::fresh(Kind::Zkfast, &Settings::default());
    let search =
        "find-max --p99 20s --from 100/s --most 100/s -c 1 --znodes 1 --warmup 0s -d 100ms -q --keep";
    let line = format!("loadgen {search} --hosts {}", server.address);
    let _ = loadgen::command::invoke(Invocation::parse_from(line.split(' '))).expect("a search");
    server.client(10_000).exists("/loadgen", false).expect("the root of the load");
}
