//! The server to which `undo` and `cli restore` write if their source is a `zoo.cfg`.

use super::{Bench, bench, tool, typed};
use std::fs;
use support::Ran;

/// A server whose `/a` was deleted. Returns the two commands that restore it from its `own.cfg`.
fn after_accident() -> (Bench, [String; 2]) {
    let bench = bench(&[]);
    let config = format!("dataDir=data\nclientPort={}\n", bench.server.address.port());
    fs::write(bench.home.path().join("own.cfg"), config).unwrap();
    bench.script("create /a secret\ndelete /a").ok();
    let history = tool(&bench, "history /a data --only delete --json").json();
    let zxid = history["changes"][0]["zxid"].as_str().unwrap();
    let commands = [
        format!("zkfast cli restore /a own.cfg -before {zxid}"),
        format!("zkfast undo /a own.cfg --zxid {zxid}"),
    ];
    (bench, commands)
}

fn with_variable(bench: &Bench, servers: &str, line: &str, input: &str) -> Ran {
    Ran::of(typed(bench.home.path(), line).env("ZKFAST_SERVER", servers), input)
}

/// Danger: a leftover variable sends production's data to a test server.
#[test]
fn variable_that_names_another_server_is_refused() {
    for index in 0..2 {
        let ((bench, commands), other) = (after_accident(), bench(&[]));
        let (own, leftover) = (bench.server.address, other.server.address.to_string());
        let run = |servers: &str, line: &str| with_variable(&bench, servers, line, "");
        let (command, code) = (&commands[index], [1, 2][index]);
        run(&format!("{own},{leftover}"), command).fails(code, "not a server of own.cfg");
        let refused = run(&leftover, command).expect(code, &["ZKFAST_SERVER names", "Nothing was changed"]);
        assert_eq!(other.run("ls /").ok(), "[zookeeper]\n");
        let options =
            Vec::from_iter(refused.err.lines().filter_map(|line| Some(line.split_once("add: ")?.1)));
        assert_eq!(options.len(), 2, "{refused:?}");
        run(&leftover, &format!("{command} {}", options[0])).ok();
        assert_eq!(bench.run("get /a").ok(), "secret\n");
        assert_eq!(options[1], format!("--server {leftover}"));
        // The other server is the operator's choice once it is typed.
        assert!(!run(&leftover, &format!("{command} -n {}", options[1])).err.contains("ZKFAST_SERVER"));
    }
}

#[test]
fn script_restores_to_another_server_only_after_connect() {
    let ((bench, [restore, _]), other) = (after_accident(), bench(&[]));
    let (line, leftover) = (restore.replace("zkfast cli ", ""), other.server.address.to_string());
    with_variable(&bench, &leftover, "zkfast cli", &line).fails(1, "not a server of own.cfg");
    assert_eq!(other.run("ls /").ok(), "[zookeeper]\n");
    with_variable(&bench, &leftover, "zkfast cli", &format!("connect {leftover}\n{line}")).ok();
    assert_eq!(other.run("get /a").ok(), "secret\n");
}

/// Danger: the guard stops an operator whose variable has another name of the server, or another member.
#[test]
fn variable_may_name_the_same_server_or_its_ensemble() {
    let ((bench, commands), member) = (after_accident(), bench(&[]));
    let port = bench.server.address.port();
    for command in &commands {
        for servers in [format!("localhost:{port}"), format!("127.0.0.1:{port}")] {
            with_variable(&bench, &servers, &format!("{command} -n"), "").expect(0, &["create  /a"]);
        }
    }
    let member_port = member.server.address.port();
    let lines = format!("server.1=127.0.0.1:1:2;{port}\nserver.2=localhost:3:4;{member_port}");
    let config = format!("dataDir=data\ninitLimit=5\nsyncLimit=2\n{lines}\n");
    fs::write(bench.home.path().join("own.cfg"), config).unwrap();
    fs::write(bench.home.path().join("data/myid"), "1").unwrap();
    let servers = format!("localhost:{port},{}", member.server.address);
    with_variable(&bench, &servers, &format!("{} -n", commands[0]), "").expect(0, &["create  /a"]);
}

/// Danger: the data of a second server on this host goes to the one on the default port.
#[test]
fn zoo_cfg_names_the_server_if_nothing_else_does() {
    let (bench, commands) = after_accident();
    for command in commands {
        with_variable(&bench, "", &format!("{command} -n"), "").expect(0, &["create  /a"]);
    }
}

/// Danger: the data in a running server's directory goes to a busier server, so that no zxid shows the
/// mistake.
#[test]
fn directory_of_a_running_server_is_restored_only_to_that_server() {
    let ((bench, commands), other) = (after_accident(), bench(&[]));
    let (own, leftover) = (bench.server.address.to_string(), other.server.address.to_string());
    other.script(&"set / busy\n".repeat(50)).ok();
    let cause = format!("listens on {own}");
    with_variable(&bench, &leftover, "zkfast history /a data", "").expect(0, &["need a server", &cause]);
    for (command, code) in commands.iter().map(|command| command.replace("own.cfg", "data")).zip([1, 2]) {
        with_variable(&bench, &leftover, &command, "").expect(code, &[&cause, "Nothing was changed"]);
        with_variable(&bench, &own, &format!("{command} -n"), "").expect(0, &["create  /a"]);
    }
    assert_eq!(other.run("ls /").ok(), "[zookeeper]\n");
}

/// A backup names no server. Danger: a leftover variable sends its data to a new test server.
#[test]
fn server_that_is_behind_the_source_must_be_typed() {
    let ((bench, [_, undo]), other) = (after_accident(), bench(&[]));
    tool(&bench, "backup --from data --history saved").ok();
    let (command, leftover) = (undo.replace("own.cfg", "saved"), other.server.address.to_string());
    let refused = with_variable(&bench, &leftover, &command, "").expect(1, &["has not reached"]);
    assert_eq!(other.run("ls /").ok(), "[zookeeper]\n");
    let option = refused.err.split_once("add: ").expect("advice").1.trim_end();
    with_variable(&bench, &leftover, &format!("{command} {option}"), "").ok();
    assert_eq!(other.run("get /a").ok(), "secret\n");
}

/// Danger: a range that holds nothing is reported as a period without changes.
#[test]
fn reversed_range_is_refused() {
    let (bench, _) = after_accident();
    for command in ["history /a data", "log dump data", "undo /a data --by 0x1"] {
        for range in ["--since 1s --until 1h", "--since 0x3 --until 0x2"] {
            let ran = with_variable(
                &bench,
                &bench.server.address.to_string(),
                &format!("zkfast {command} {range}"),
                "",
            );
            assert!(ran.code != 0 && ran.err.contains("Swap their values"), "{ran:?}");
        }
    }
}
