//! `zkfast lock` and the recipes that queue with it get the lock one at a time, in their order of arrival.

use super::{HOLD, SECOND_MARKER, await_queue, lock, server, value};
use std::process::Command;
use support::{Piped, Server, await_ok, cluster::LONG_SESSION_MS, script};

/// Holds the lock until stdin ends.
const HOLD_TO_THE_END: &str = "echo held; cat";
const EPHEMERAL_SEQUENTIAL: i32 = 3;

fn start_command(server: &Server) -> Piped {
    Piped::start(&mut lock(server.address, &[], HOLD_TO_THE_END))
}

/// Waits until the last of `count` contenders watches a znode of the contender before it, as only a waiter
/// does.
fn await_waiter(server: &Server, count: usize) {
    let mut client = server.client(LONG_SESSION_MS);
    let mut owner = |path: &str| client.exists(path, false).ok().map(|stat| stat.ephemeral_owner);
    let queue = await_queue(server, count);
    let [predecessor, waiter] = [2, 1].map(|back| owner(&queue[count - back]).expect("a contender"));
    await_ok("the contender waits for its predecessor", || {
        let watches = server.four_letter("wchc").unwrap_or_default();
        let lines = watches.lines().skip_while(|line| *line != waiter.to_string()).skip(1);
        let mut paths = lines.map_while(|line| line.strip_prefix('\t'));
        if paths.any(|path| owner(path) == Some(predecessor)) { Ok(()) } else { Err(watches) }
    });
}

/// Queues another client between two commands. The client prints `held` when it has the lock, and releases
/// the lock when its stdin ends.
fn take_turns(server: &Server, held: &str, start_other: impl FnOnce() -> Piped) {
    let mut first = start_command(server);
    first.expect("held");
    let mut other = start_other();
    await_waiter(server, 2);
    let mut last = start_command(server);
    await_waiter(server, 3);
    assert!(other.lines.try_recv().is_err(), "the other client holds the lock beside the first command");
    assert_eq!(first.exit_code(), Some(0), "a contender has ended the command");
    other.expect(held);
    await_waiter(server, 2);
    assert!(last.lines.try_recv().is_err(), "the last command runs beside the other client");
    assert_eq!(other.exit_code(), Some(0));
    last.expect("held");
    assert_eq!(last.exit_code(), Some(0));
}

fn start_kazoo(server: &Server, words: &[&str]) -> Piped {
    let mut command = Command::new(script::python());
    command.arg(script::test_file("interop/lock/kazoo_lock.py")).arg(server.address.to_string());
    Piped::start(command.args(words))
}

/// Danger: kazoo ignores the znodes of other libraries, and takes the lock while the command runs. With the
/// pattern, it sees both znodes of each command.
#[test]
#[ignore = "needs kazoo"]
fn kazoo_takes_turns_with_and_without_patterns() {
    let server = server();
    for words in [&["Lock"][..], &["Lock", "-lock-"], &["WriteLock"], &["ReadLock"]] {
        take_turns(&server, "held", || start_kazoo(&server, words));
    }
}

#[test]
#[ignore = "needs kazoo"]
fn predecessor_that_cannot_be_watched_counts() {
    let server = server();
    let mut kazoo = start_kazoo(&server, &["Lock"]);
    kazoo.expect("held");
    let words = ["cli", "--server", &server.address.to_string(), "setAcl"];
    script::transcript(support::zkfast(&words).args([&await_queue(&server, 1)[0], "world:anyone:a"]));
    script::run(&mut lock(server.address, &["-w", "0"], "true")).expect(124, &[]);
    let waiter = start_command(&server);
    await_queue(&server, 2);
    assert_eq!(kazoo.exit_code(), Some(0));
    waiter.expect("held");
}

/// Danger: Curator sorts the second znode of a later command before its own, and both wait forever.
#[test]
#[ignore = "needs java"]
fn curator_takes_turns() {
    let (server, classes) = (server(), support::directory());
    script::compile(&script::test_file("interop/lock/CuratorHolder.java"), classes.path());
    take_turns(&server, "acquired true", || {
        let mut java = script::java("CuratorHolder", classes.path());
        let mut curator = Piped::start(java.arg(server.address.to_string()));
        curator.send("acquire mutex");
        curator
    });
}

/// Danger: go-zookeeper fails if it finds no number in the name of any child.
#[test]
#[ignore = "needs go"]
fn go_zookeeper_takes_turns() {
    let (program, server) = (support::tools::require("go-lock"), server());
    take_turns(&server, "held", || Piped::start(Command::new(program).arg(server.address.to_string())));
}

/// Danger: during an upgrade, the commands of two hosts overlap or wait for each other.
#[test]
#[ignore = "tests/run --long upgrade"]
fn command_takes_turns_beside_the_last_release() {
    let Some(old) = std::env::var("ZKFAST_OLD_PROGRAM").ok().filter(|path| !path.is_empty()) else {
        return support::skip::long_only("upgrade");
    };
    let server = server();
    let command = lock(server.address, &[], HOLD_TO_THE_END);
    take_turns(&server, "held", || Piped::start(Command::new(old).args(command.get_args())));
}

/// The same danger, with a plain client in the role of version 0.7.0, which queues with one znode.
#[test]
fn command_queues_with_the_znodes_of_version_0_7_0() {
    let server = server();
    let mut first = start_command(&server);
    first.expect("held");
    let mut old = server.client(LONG_SESSION_MS);
    let (node, _) = old.create("/locks/job/zkfast-0x1-lock-", b"", EPHEMERAL_SEQUENTIAL).expect("a znode");
    let last = start_command(&server);
    await_waiter(&server, 3);

    // Version 0.7.0 orders the children by the numbers after these markers.
    let (names, _) = old.children("/locks/job", false).expect("the queue");
    let place = |name: &String| {
        let split = |marker| Some((name.rsplit_once(marker)?.1.parse().ok()?, marker));
        ["lock-", "__lock__"].into_iter().find_map(split).expect("a known name")
    };
    let mut places: Vec<(u32, &str)> = names.iter().map(place).collect();
    places.sort_unstable();
    assert_eq!(places, [(0, "lock-"), (1, "__lock__"), (2, "lock-"), (3, "lock-"), (4, "__lock__")]);

    assert_eq!(first.exit_code(), Some(0));
    await_waiter(&server, 2);
    assert!(last.lines.try_recv().is_err(), "the command runs beside version 0.7.0");
    old.delete(&node, -1).expect("a release");
    last.expect("held");
}

/// Danger: without its second znode, a command runs beside kazoo; or the first one blocks the queue.
#[test]
fn deleted_second_znode_ends_a_holder_and_requeues_a_waiter() {
    let server = server();
    let mut holder = Piped::with_stderr(&mut lock(server.address, &[], HOLD));
    holder.expect("held");
    let waiter = Piped::start(&mut lock(server.address, &[], HOLD));
    await_waiter(&server, 2);
    let mut client = server.client(LONG_SESSION_MS);
    let (names, _) = client.children("/locks/job", false).expect("the queue");
    for number in [3, 1] {
        let end = format!("{SECOND_MARKER}{number:010}");
        let name = names.iter().find(|name| name.ends_with(&end)).expect("a second znode");
        client.delete(&format!("/locks/job/{name}"), -1).expect("a deletion");
    }
    holder.expect("was deleted");
    assert_eq!(holder.exit_code(), Some(123));
    let node = value(&waiter, "held");
    assert!(node.ends_with("-lock-0000000004"), "{node}");
    assert_eq!(client.children("/locks/job", false).expect("the queue").0.len(), 2);
}
