//! Idle clients hold many watches beside a large tree.

use super::{LIMIT_MIB, Values, lines};
use crate::scenes::{MIB, TIMEOUT_MS, metric, real_size::peak::Peak, watcher::Watcher};
use support::{Kind, Server, Settings, await_that};

const WATCHERS: usize = 50;
const WATCHES: usize = 2200;
const LARGE_BYTES: usize = 200_000;

/// The session timeout that most applications use.
const READER_TIMEOUT_MS: i32 = 30_000;

/// Reads the large value, and returns how often the server has disconnected a watcher so far.
fn disconnections_after_read(server: &Server, watchers: &[Watcher]) -> usize {
    let (value, _) = server.client(READER_TIMEOUT_MS).get("/large", false).expect("a znode");
    assert_eq!(value.map(|value| value.len()), Some(LARGE_BYTES));
    disconnections(watchers)
}

fn disconnections(watchers: &[Watcher]) -> usize {
    watchers.iter().map(|watcher| watcher.fate().disconnections()).sum()
}

/// Danger: one large read evicts a holder of watches, whose setWatches then evicts the next, for ever.
#[test]
#[ignore = "slow"]
fn read_beside_a_large_tree_evicts_no_watcher() {
    let settings = Settings { cores: 2, lines: lines(LIMIT_MIB, &[]), ..Settings::default() };
    let (server, peak) = (Server::fresh(Kind::Zkfast, &settings), Peak::start());
    peak.follow(0, &server);
    let mut writer = server.client(TIMEOUT_MS);
    writer.create("/large", &vec![7; LARGE_BYTES], 0).expect("a znode");
    let watchers = Vec::from_iter((0..WATCHERS).map(|id| {
        let paths = (1..WATCHES).map(|number| format!("/{id:02}-{number:096}"));
        Watcher::start(server.address, paths.chain(["/signal".to_owned()]).collect())
    }));
    // The watches may use a part of the tree's share.
    let create = |number: &usize| writer.create(&Values::path(*number), &[7; 10_000], 0).is_ok();
    let count = (0..6700).take_while(create).count();
    let [tree, watches] = ["zk_memory_tree_bytes", "zk_memory_watch_bytes"].map(|name| metric(&server, name));
    println!("a tree of {} MiB, and watches of {} MiB", tree / MIB, watches / MIB);
    assert!(tree >= LIMIT_MIB * MIB * 40 / 100, "the tree is full at {} MiB", tree / MIB);
    assert_eq!(disconnections(&watchers), 0, "the tree's growth disconnects watchers");
    assert_eq!(disconnections_after_read(&server, &watchers), 0, "a read disconnects watchers");

    // A setWatches may arrive before the server has freed the old connection's watches. It can then cost its
    // own connection, but no other.
    watchers.iter().for_each(Watcher::disconnect);
    await_that("all watches are restored", || watchers.iter().all(|watcher| watcher.fate().is_settled));
    let refusals: usize = watchers.iter().map(|watcher| watcher.fate().refusals).sum();
    assert_eq!(disconnections_after_read(&server, &watchers), refusals, "a restored watcher is evicted");

    (0..count / 10).for_each(|number| writer.delete(&Values::path(number), -1).expect("a delete"));
    await_that("creates are accepted", || writer.create("/signal", b"", 0).is_ok());
    watchers.iter().for_each(|watcher| assert_eq!(watcher.fate().events, ["/signal"]));
    peak.assert_below(LIMIT_MIB, "the watches");
}
