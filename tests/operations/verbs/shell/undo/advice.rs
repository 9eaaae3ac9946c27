//! The advice of `zkfast undo`, the shell and the `snapshot` commands works as it is printed.

use super::{as_carol, bench, history, printed, run, tool, undo_of};
use std::fs;
use support::script::follow_advice;

/// The rest of the line after `words`.
#[track_caller]
fn after<'a>(text: &'a str, words: &str) -> &'a str {
    text.split_once(words).expect(text).1.lines().next().expect(text)
}

/// Danger: after a lockout, a command suggests a way to log in that it does not have.
#[test]
fn login_advice_ends_a_lockout_in_each_way_to_run_a_command() {
    let bench = bench(&[]);
    fs::write(bench.home.path().join("FILE"), "carol:pw").unwrap();
    let lock_out = |path: &str| {
        bench.run(&format!("create {path} value")).ok();
        as_carol(&bench, &format!("setAcl {path} auth::cdrwa,world:anyone:r"));
        history(&bench, path)
    };
    let outputs = ["/a", "/b", "/c"].map(lock_out);
    for command in [
        "zkfast cli export /a".to_owned(),
        printed(&outputs[0], "setAcl"),
        format!("zkfast cli {}", undo_of(&outputs[1], "setAcl")),
    ] {
        let refused = run(&bench, &command).expect(1, &["For a digest login"]);
        assert!(!refused.err.contains("addauth"), "{refused:?}");
        run(&bench, &format!("{command} {}", after(&refused.err, "and add: "))).ok();
    }
    let line = undo_of(&outputs[2], "setAcl");
    let refused = bench.script(&line).expect(1, &["Log in as digest:carol"]);
    let login = after(&refused.err, "first run: ").replace("USER:PASSWORD", "carol:pw");
    bench.script(&format!("{login}\n{line}")).ok();
    for path in ["/a", "/b", "/c"] {
        assert_eq!(bench.run(&format!("getAcl {path}")).ok(), bench.run("getAcl /").ok());
    }
}

/// Danger: `undo` suggests the shell's `-server`, and then rejects it.
#[test]
fn advice_for_a_stopped_server_works_in_undo_and_in_the_shell() {
    let (other, bench) = (bench(&[]), bench(&[]));
    bench.run("create /a").ok();
    let undo = printed(&history(&bench, "/a"), "create");
    let stopped = other.server.address;
    other.server.stop();
    for command in ["zkfast cli ls /a", &undo] {
        let command = format!("{command} --server {stopped}");
        let refused = run(&bench, &command).expect(1, &["Start the server"]);
        let option = after(&refused.err, "name another with ").trim_end_matches('.');
        let option = option.replace("HOST:PORT", &bench.server.address.to_string());
        run(&bench, &format!("{command} {option}")).ok();
    }
    assert_eq!(bench.run("ls /").ok(), "[zookeeper]\n");
}

/// Danger: the shell answers `undo` with `redo`, which repeats the accident.
#[test]
fn shell_names_the_zkfast_command_that_was_typed_in_it() {
    let bench = bench(&[]);
    for (line, verb, code) in [
        ("undo", "undo", 127),
        ("help undo", "undo", 127),
        ("status", "status", 127),
        ("backup file", "backup", 127),
        ("history /a", "history", 1),
        ("history /a --since 1h", "history", 1),
    ] {
        let ran = bench.script(line).expect(code, &[&format!("Use 'zkfast {verb}' outside this shell")]);
        assert!(!ran.err.contains("Did you mean"), "{ran:?}");
        follow_advice(&ran.err).expect(0, &[&format!("Usage: zkfast {verb}")]);
    }
    bench.script("zkfast undo /a --zxid 0x8").fails(127, "outside this shell");
    assert_eq!(bench.script("history").err, "");
}

/// Danger: an old snapshot passes for the current tree, or the note about it breaks a script.
#[test]
fn snapshot_commands_report_a_newer_log_and_lead_to_the_current_tree() {
    const NOTE: &str = "the log is newer than";
    let bench = bench(&[]);
    let port = bench.server.address.port();
    let config = format!("dataDir=data\nclientPort={port}\nclientPortAddress=127.0.0.1\n");
    fs::write(bench.home.path().join("named.cfg"), config).unwrap();
    assert_eq!(tool(&bench, "snapshot summary named.cfg").expect(0, &[]).err, "");
    bench.script("create /shop\ncreate /shop/item").ok();
    for command in ["summary", "summary --json", "dump", "diff data/version-2/snapshot.0"] {
        let of_file = tool(&bench, &format!("snapshot {command} data/version-2/snapshot.0"));
        assert_eq!((of_file.code, &*of_file.err), (0, ""));
        for source in ["data", "named.cfg"] {
            let ran = tool(&bench, &format!("snapshot {command} {source}")).expect(0, &[NOTE]);
            assert_eq!(ran.out, of_file.out);
        }
    }
    let missing = tool(&bench, "snapshot summary named.cfg --path /shop").expect(1, &[NOTE, "has no znode"]);
    follow_advice(&missing.err).expect(0, &["/shop"]);
    // The function in `run` replaces its shell, which in a pipeline is a subshell.
    run(&bench, after(&missing.err, "reads, run: ")).ok();
    let current = tool(&bench, "snapshot summary current-tree").expect(0, &["/shop/item", "has no log"]);
    assert!(!current.err.contains(NOTE), "{current:?}");
}
