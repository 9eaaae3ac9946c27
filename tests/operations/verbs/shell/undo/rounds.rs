//! The flushes and round trips of `import`, `restore` and `undo` do not grow with the number of parents.

use super::{Bench, as_carol, relay::Relay, tool, typed};
use support::{Client, Kind, Settings, client, tree};
use zkfast_wire::{Acl, OpCode};

const PARENTS: usize = 400;
/// Unoptimized, the undo of the chain takes 0.7 s. Work for each pair of its levels takes over 20 s.
const CPU_SECONDS_MAX: u32 = 8;

fn bench() -> Bench {
    Bench::of(Kind::Zkfast, &Settings { tick_ms: 2000, snap_count: 100_000, ..Settings::default() })
}

fn create(path: &str, flags: i32) -> (OpCode, Vec<u8>) {
    (OpCode::Create, client::create(path, Some(b"x"), &[Acl::OPEN], flags))
}

fn delete(path: &str) -> (OpCode, Vec<u8>) {
    (OpCode::Delete, client::path_version(path, -1))
}

/// Creates `/app` and its parents, which have lost the first of their `children`.
fn worn_parents(client: &mut Client, parents: usize, children: usize) {
    client.call_all([create("/app", 0)]);
    client.call_all((0..parents).map(|index| {
        let parent = format!("/app/p{index}");
        let items = (0..children).map(|_| create(&format!("{parent}/n"), 2));
        let parts =
            [create(&parent, 0)].into_iter().chain(items).chain([delete(&format!("{parent}/n0000000000"))]);
        (OpCode::Multi, client::multi(&Vec::from_iter(parts)))
    }));
}

/// Deletes `/app`, and returns the command that reverses this.
fn delete_app(bench: &Bench) -> String {
    let mut culprit = bench.server.client(40_000);
    let paths = tree::read(&mut culprit, "/app").into_keys().rev();
    culprit.call_all(Vec::from_iter(paths.map(|path| delete(&path))));
    format!("undo /app data --server $ZKFAST_SERVER --by {}", culprit.session)
}

/// Runs a command, and returns the server's flushes and an upper bound of the round trips. Without
/// `has_extensions`, the leader refuses the extensions for restoring, as Apache does.
fn cost(bench: &Bench, words: &str, has_extensions: bool) -> (u64, u64) {
    let flushes = || bench.server.monitor("zk_cnt_fsynctime").unwrap().parse::<u64>().unwrap();
    let (relay, before, mut pieces) = (Relay::to(bench.server.address, 1 << 20), flushes(), 0);
    let line = format!("export ZKFAST_LOGIN=carol:pw ZKFAST_SERVER={}", relay.address());
    let line = format!("{line}; ulimit -t {CPU_SECONDS_MAX}; zkfast {words}");
    let ran = relay.run(typed(bench.home.path(), &line), |piece| {
        pieces += 1;
        if !has_extensions && let Some(offset) = piece.windows(11).position(|bytes| bytes == b"zkfast-same") {
            piece[offset] = b'x';
        }
    });
    assert_eq!(ran.code, 0, "{words}: {}", ran.err);
    let cost = (flushes() - before, pieces);
    println!("{words}: (flushes, round trips) = {cost:?}");
    cost
}

fn assert_cheap_return(parents: usize, children: usize, has_extensions: bool) {
    let bench = bench();
    let mut client = bench.server.client(40_000);
    worn_parents(&mut client, parents, children);
    bench.run("export /app file").ok();
    tool(&bench, "backup saved --from data").ok();
    let expected = Vec::from_iter(tree::read(&mut client, "/app").into_keys());
    for command in [None, Some("cli restore /app saved"), Some("cli import /app file")] {
        let undo = delete_app(&bench);
        let (flushes, round_trips) = cost(&bench, command.unwrap_or(&undo), has_extensions);
        assert!(flushes <= 40 && round_trips <= 40, "{command:?}: {flushes}, {round_trips}");
        let found = tree::read(&mut client, "/app");
        assert!(found.keys().eq(&expected), "{command:?}");
        for parent in (0..parents).map(|index| format!("/app/p{index}")) {
            let stat = client.exists(&parent, false).unwrap();
            assert!((stat.cversion + stat.num_children) as usize / 2 >= children, "{command:?}: {parent}");
        }
    }
}

/// Danger: each raised counter takes a flush and a round trip of its own.
#[test]
fn parents_that_lost_a_child_return_in_few_flushes() {
    assert_cheap_return(PARENTS, 2, true);
}

/// Danger: the same if the children do not fit into their parent's transaction.
#[test]
fn long_queues_return_in_few_flushes() {
    assert_cheap_return(50, 45, true);
}

/// Danger: the same under a leader that raises counters in steps.
#[test]
fn counters_are_raised_in_steps_across_parents() {
    assert_cheap_return(PARENTS, 2, false);
}

/// Danger: the comparison, a change of data and ACL, or the list for `-delete` waits at each parent.
#[test]
fn existing_parents_are_compared_and_changed_in_few_round_trips() {
    let bench = bench();
    let mut client = bench.server.client(40_000);
    worn_parents(&mut client, PARENTS, 2);
    let saved = bench.run("export /app").ok();
    std::fs::write(bench.home.path().join("file"), &saved).unwrap();
    tool(&bench, "backup saved --from data").ok();
    for command in ["cli restore /app saved", "cli import -f /app file"] {
        as_carol(&bench, "setAcl -R /app auth::cdrwa");
        let set = |index| (OpCode::SetData, client::set(&format!("/app/p{index}"), Some(b"new"), -1));
        bench.server.client_as("carol:pw", 40_000).call_all((0..PARENTS).map(set));
        let (_, round_trips) = cost(&bench, command, true);
        assert!(round_trips <= 40, "{command}: {round_trips}");
        assert_eq!(bench.run("export /app").ok(), saved, "{command}");
    }
    client.call_all((0..PARENTS).map(|index| create(&format!("/app/p{index}/added"), 0)));
    let (_, round_trips) = cost(&bench, "cli restore -delete /app saved", true);
    assert!(round_trips <= 100, "{round_trips}");
    assert_eq!(client.children("/app/p399", false).unwrap().0, ["n0000000001"]);
}

/// Danger: the undo of a deep chain waits at each level, or visits all ancestors of each.
#[test]
fn chain_returns_in_linear_time() {
    let bench = bench();
    let paths = Vec::from_iter((0..2000).map(|depth| format!("/app{}", "/d".repeat(depth))));
    let mut culprit = bench.server.client(40_000);
    bench.server.client(40_000).call_all(paths.iter().map(|path| create(path, 0)));
    culprit.call_all(paths.iter().rev().map(|path| delete(path)));
    let (_, round_trips) =
        cost(&bench, &format!("undo /app data --server $ZKFAST_SERVER --by {}", culprit.session), true);
    assert!(round_trips <= 500, "{round_trips}");
    culprit.exists(&paths[1999], false).unwrap();
}
