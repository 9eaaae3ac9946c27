//! Clients grow the tree past the memory limit. Growth is refused, all else goes on, no server is killed, and deleting recovers.

use super::{
    MIB, QUOTA_EXCEEDED, TIMEOUT_LINE, TIMEOUT_MS, is_full, metric, pipeline,
    probe::{Probe, anonymous_bytes},
};
use std::time::Instant;
use support::{
    Client, Container, Kind, Server, Settings, await_that, client,
    cluster::{Cluster, Shape},
};
use zkfast_wire::{Acl, OpCode};

const VALUE_BYTES: usize = 20_000;

const REFUSING: &str = "are refused with QUOTAEXCEEDED";

/// Creates children of `/full` until that is refused; it must be before they take `limit_bytes`.
pub fn fill(client: &mut Client, limit_bytes: u64) {
    client.create("/full", b"", 0).expect("a znode");
    let create = (OpCode::Create, client::create("/full/", Some(&[7; VALUE_BYTES]), &[Acl::OPEN], 2));
    let creates = std::iter::repeat_n(create, limit_bytes as usize / VALUE_BYTES);
    assert_eq!(pipeline(client, 32, creates), Err(QUOTA_EXCEEDED));
}

/// Deletes `/full`, after which znodes can be created.
pub fn empty(client: &mut Client) {
    let (names, _) = client.children("/full", false).expect("reads go on");
    let deletes =
        names.iter().map(|name| (OpCode::Delete, client::path_version(&format!("/full/{name}"), -1)));
    pipeline(client, 100, deletes).expect("deletes go on");
    client.delete("/full", -1).expect("deletes go on");
    await_that("creates are accepted", || client.create("/again-", b"", 3).is_ok());
}

/// What a server at its limit refuses, and what it does.
fn check_rules(client: &mut Client) {
    const FIRST: &str = "/full/0000000000";
    let create =
        |path: &str| (OpCode::Create, client::create(path, Some(&[7; VALUE_BYTES]), &[Acl::OPEN], 0));
    let delete = |path: &str| (OpCode::Delete, client::path_version(path, -1));
    assert_eq!(client.create("/new", b"", 0).err(), Some(QUOTA_EXCEEDED));
    assert_eq!(client.create("/full", b"", 0).err(), Some(-110), "a parent that is made sure of");
    assert_eq!(client.set(FIRST, &[8; VALUE_BYTES + 1], -1).err(), Some(QUOTA_EXCEEDED));
    assert_eq!(client.call(OpCode::Multi, &client::multi(&[create("/new")])), Err(QUOTA_EXCEEDED));
    client.set(FIRST, &[8; VALUE_BYTES], -1).expect("the same size");
    let replace = client.call(OpCode::Multi, &client::multi(&[delete(FIRST), create(FIRST)]));
    assert_eq!(replace.map(|body| client::multi_errors(&body)), Ok(None));
}

fn standalone(limit_mib: u64) {
    let (home, container) = (support::directory(), Container::new(limit_mib));
    let lines = [TIMEOUT_LINE, "snapshot.compression.method=snappy"].map(String::from).to_vec();
    let settings =
        Settings { has_default_files: true, lines, launcher: container.launcher(), ..Settings::default() };
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    let (probe, mut client, mut other) =
        (Probe::start(&server), server.client(TIMEOUT_MS), server.client(TIMEOUT_MS));
    other.create("/lock", b"", 1).expect("an ephemeral");
    let begun = Instant::now();
    fill(&mut client, container.limit_bytes);
    let time = begun.elapsed();
    assert_eq!(metric(&server, "zk_memory_limit_bytes"), container.limit_bytes);
    assert!(metric(&server, "zk_approximate_data_size") > container.limit_bytes / 4, "refused too early");
    check_rules(&mut client);
    other.close();
    assert_eq!(client.exists("/lock", false).err(), Some(-101), "sessions end");
    assert!(metric(&server, "zk_memory_low") == 1 && metric(&server, "zk_memory_refused_count") >= 4);
    server.await_log(&[REFUSING]);
    assert_eq!(server.log_text().matches(REFUSING).count(), 1);
    let seen = probe.finish();
    assert!(seen.peak_bytes < container.limit_bytes && seen.refusals == 0);
    assert!(server.stop().success());

    // From a compressed snapshot, and on another thread than the one that frees the tree.
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    let (mut client, full_bytes) = (server.client(TIMEOUT_MS), anonymous_bytes(server.pid()));
    empty(&mut client);
    let tree_bytes = metric(&server, "zk_memory_tree_limit_bytes");
    await_that("the memory is given back", || anonymous_bytes(server.pid()) < full_bytes - tree_bytes / 2);
    println!(
        "{} MiB at most, {} after the deletes",
        seen.peak_bytes / MIB,
        anonymous_bytes(server.pid()) / MIB
    );
    println!("{limit_mib} MiB were filled in {} ms", time.as_millis());
    assert!(
        seen.grown_bytes() < tree_bytes + container.limit_bytes / 4,
        "the estimate of the tree is too low"
    );
}

#[test]
#[ignore = "needs root"]
fn a_server_refuses_growth_and_recovers() {
    // There is no smaller limit than 64 MiB.
    let limits_mib = if is_full() { &[64, 640][..] } else { &[64] };
    limits_mib.iter().copied().for_each(standalone);
}

/// Danger: after a restart the tree lies in memory of threads that sleep. What sets free there is not used again, until all are refused.
#[test]
fn the_memory_of_a_recovered_tree_is_used_again() {
    let paths = || (0..26_000).map(|number| format!("/{number}"));
    let lines = [TIMEOUT_LINE, "memoryLimit=128m", "forceSync=no"].map(String::from).to_vec();
    let (home, settings) = (support::directory(), Settings { cores: 3, lines, ..Settings::default() });
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    let creates =
        paths().map(|path| (OpCode::Create, client::create(&path, Some(&[7; 2000]), &[Acl::OPEN], 0)));
    assert_eq!(pipeline(&mut server.client(TIMEOUT_MS), 200, creates), Ok(()));
    assert!(server.stop().success());

    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    let mut client = server.client(TIMEOUT_MS);
    let sets = paths().map(|path| (OpCode::SetData, client::set(&path, Some(&[8; 2000]), -1)));
    assert_eq!(pipeline(&mut client, 20, sets), Ok(()));
    let deletes = paths().map(|path| (OpCode::Delete, client::path_version(&path, -1)));
    assert_eq!(pipeline(&mut client, 100, deletes), Ok(()));
    await_that("the memory is given back", || anonymous_bytes(server.pid()) < 40 * MIB);
}

/// Danger: a follower with a smaller limit than its leader is killed by what it must apply while the quorum
/// needs it, or by a snapshot beside its own tree.
#[test]
#[ignore = "needs root"]
fn small_voter_that_the_quorum_needs_limits_the_ensemble() {
    let small = 2;
    let container = Container::new(if is_full() { 256 } else { 64 });
    let mut launchers = vec![Vec::new(); small];
    launchers.push(container.launcher());
    let shape = Shape { launchers, ..Shape::with(&[TIMEOUT_LINE, "forceSnapshotSync=true"]) };
    let mut cluster = Cluster::new(&vec![Kind::Zkfast; small + 1], shape);
    (0..2).for_each(|index| cluster.launch(index));
    let leader = cluster.leader();
    cluster.join(small);
    cluster.kill(1 - leader);
    let tree_limit = |index| metric(cluster.server(index), "zk_memory_tree_limit_bytes") / MIB;
    await_that("the leader knows the limit", || tree_limit(leader) == tree_limit(small));

    let probe = Probe::start(cluster.server(small));
    let mut client = cluster.server(leader).client(TIMEOUT_MS);
    fill(&mut client, container.limit_bytes);
    cluster.server(leader).await_log(&[REFUSING, &format!("server {}", small + 1)]);
    check_rules(&mut cluster.server(small).client(TIMEOUT_MS));
    assert!(probe.finish().peak_bytes < container.limit_bytes);

    cluster.join(1 - leader);
    cluster.kill(small);
    await_that("the quorum has room", || client.create("/new", b"", 0).is_ok());
    cluster.join(small);
    cluster.server(small).await_log(&["freeing this server's tree before the snapshot is loaded"]);
    empty(&mut cluster.server(small).client(TIMEOUT_MS));
}

/// Danger: an observer with a small limit stops the ensemble's writes, is killed by the tree, or stays out when the tree has shrunk.
#[test]
#[ignore = "needs root"]
fn observer_that_cannot_hold_the_tree_stops_and_returns() {
    const OBSERVER: usize = 3;
    let container = Container::new(64);
    let launchers = vec![Vec::new(), Vec::new(), Vec::new(), container.launcher()];
    // The observer's pauses are counted in ticks.
    let lines = [TIMEOUT_LINE, "forceSync=no", "tickTime=100", "initLimit=100", "syncLimit=100"];
    let shape = Shape { launchers, observers: 1, ..Shape::with(&lines) };
    let cluster = Cluster::start(&[Kind::Zkfast; 4], shape);
    let (observer, mut client) =
        (cluster.server(OBSERVER), cluster.server(cluster.leader()).client(TIMEOUT_MS));
    let create = (OpCode::Create, client::create("/full/", Some(&[7; VALUE_BYTES]), &[Acl::OPEN], 2));
    let grow = |client: &mut Client, mib: usize| {
        pipeline(client, 8, std::iter::repeat_n(create.clone(), (mib << 20) / VALUE_BYTES))
    };
    client.create("/full", b"", 0).expect("a znode");
    assert_eq!(grow(&mut client, 20), Ok(()));
    observer.await_log(&["all that this observer's memory limit leaves"]);
    observer.client(TIMEOUT_MS).create("/through-the-observer", b"", 0).expect("it refuses nothing");

    assert_eq!(grow(&mut client, 45), Ok(()));
    observer.await_log(&["this observer stops serving"]);
    observer.await_log(&["this server can hold 24 MiB"]);
    assert_ne!(observer.mode().as_deref(), Some("observer"));
    assert!(anonymous_bytes(observer.pid()) < container.limit_bytes);

    empty(&mut client);
    cluster.await_all();
    let mut reader = observer.client(TIMEOUT_MS);
    await_that("it has the deletes", || reader.exists("/full", false).err() == Some(-101));
    reader.exists("/through-the-observer", false).expect("the rest of the tree");
}
