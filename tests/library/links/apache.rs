//! Together with Apache ZooKeeper: as its follower, its observer and its leader. The bytes on both ports are right if
//! Apache says that it leads, or follows, and if what a client writes at one server is read at another.

use super::{
    fixture::{address, options},
    member::Member,
};
use std::{fs, time::Duration};
use support::{
    Client, DEADLINE, Kind, Server, await_within,
    cluster::{Cluster, Shape, TICK_MS},
};
use zkfast_wire::{Ensemble, OpCode, ServerId};
use zkfast_zab::{Config, Role};

/// Starts Apache's server. Its sessions are limited to the default of 20 ticks.
fn apache(cluster: &mut Cluster, index: usize, more: &[&str]) {
    cluster.set_lines(
        Shape::with(&[&["initLimit=20", "syncLimit=10", "maxSessionTimeout=8000"], more].concat()).lines,
    );
    cluster.launch(index);
}

/// Starts this project's server within the test's process, on the ports of server `id`.
fn member(cluster: &Cluster, id: i64, force_snapshot: bool) -> Member {
    let peer = |index| {
        let mut peer = address("127.0.0.1");
        (peer.quorum_port, peer.election_port) = (cluster.quorum_port(index), cluster.election_port(index));
        (ServerId(index as i64 + 1), vec![peer])
    };
    let mut links = options(&(0..cluster.size()).map(peer).collect(), id);
    links.snapshot_silence_limit = Duration::from_secs(8);
    let lines = Vec::from_iter((0..cluster.size()).map(|index| cluster.server_line(index, index)));
    let mut config = Config::new(ServerId(id), Ensemble::parse(&lines.join("\n")).expect("good lines"));
    config.keys.tick_ms = TICK_MS.into();
    config.keys.init_limit_ticks = 20;
    config.keys.connect_limit_ticks = 20;
    config.keys.sync_limit_ticks = 10;
    config.keys.force_snapshot = force_snapshot;
    Member::start(links, config)
}

fn await_that(what: &str, members: &[&Member], mut done: impl FnMut() -> bool) {
    let reports = || Vec::from_iter(members.iter().map(|member| member.report()));
    await_within(2 * DEADLINE, what, || done().then_some(()).ok_or_else(reports));
}

/// Names below the root that a client of this server reads, once it has caught up.
fn read_names(apache: &Server, expected: &[&str]) {
    let mut client = apache.client(20_000);
    await_that("a write read elsewhere", &[], || {
        let (names, _) = client.children("/", false).expect("the root");
        expected.iter().all(|name| names.iter().any(|other| other == name))
    });
}

fn has_names(member: &Member, expected: &[&str]) -> bool {
    let names = member.report().names;
    expected.iter().all(|name| names.iter().any(|other| other == name))
}

/// Has a leader of Apache's use up a zxid; it leaves who asks without an answer, so a session of its own does.
fn use_up_zxid(leader: &Server, client: &mut Client) {
    let mut stuck = leader.client(20_000);
    let (_, mut last) = client.create("/n-", b"", 2).expect("created");
    stuck.submit(OpCode::Multi, &support::client::multi_without_path());
    stuck.flush().expect("an open connection");
    await_that("a zxid without a transaction", &[], || {
        let (_, next) = client.create("/n-", b"", 2).expect("created");
        let has_gap = next.czxid.0 != last.czxid.0 + 1;
        last = next;
        has_gap
    });
}

/// Q72, Q73. Danger: an Apache leader does not take us for a follower, or counts an ACK of ours that it should not.
#[test]
#[ignore = "needs java"]
fn as_follower_and_observer_of_apache() {
    let mut cluster = Cluster::new(&[Kind::Apache; 4], Shape { observers: 1, ..Shape::default() });
    // The observer has the largest id and dials all; the follower has the smallest and is dialled back.
    apache(&mut cluster, 1, &[]);
    apache(&mut cluster, 2, &["forceSnapshotSync=true"]);
    let follower = member(&cluster, 1, false);
    let observer = member(&cluster, 4, false);
    await_that("an established leader", &[&follower, &observer], || {
        let modes = [cluster.mode(1), cluster.mode(2)];
        modes.iter().all(Option::is_some) && modes.iter().any(|mode| mode.as_deref() == Some("leader"))
    });
    let (leader, other) = if cluster.mode(2).as_deref() == Some("leader") { (2, 1) } else { (1, 2) };
    let mut client = cluster.server(leader).client(20_000);
    client.create("/a", b"1", 0).expect("created");
    let follows = |member: &Member, observes: bool| match member.report().role {
        Some(Role::Following { leader: id, active: true }) => !observes && id.0 == leader as i64 + 1,
        Some(Role::Observing { leader: id, active: true }) => observes && id.0 == leader as i64 + 1,
        _ => false,
    };
    await_that("a follower and an observer of ours", &[&follower, &observer], || {
        follows(&follower, false) && follows(&observer, true)
    });
    // A zxid is left out: we go on as Apache's followers do (Q50).
    use_up_zxid(cluster.server(leader), &mut client);
    client.create("/b", &vec![b'x'; 200_000], 0).expect("created");
    let seen = |names: &[&str]| has_names(&follower, names) && has_names(&observer, names);
    await_that("the writes", &[&follower, &observer], || seen(&["a", "b"]));
    assert!(follower.report().acked > 0 && observer.report().acked == 0);

    // Without the other Apache a quorum is the leader and us: our ACK commits.
    cluster.kill(other);
    client.create("/c", b"3", 0).expect("created with our vote");
    await_that("the write that we committed", &[&follower, &observer], || seen(&["a", "b", "c"]));

    // A server that restarts finds the leader that is there, and is sent its history or a snapshot.
    drop(observer);
    let observer = member(&cluster, 4, false);
    await_that("an observer that came late", &[&follower, &observer], || {
        follows(&observer, true) && has_names(&observer, &["a", "b", "c"])
    });
    let report = observer.report();
    assert_eq!(report.images + report.diffs, 1, "{report:?}");
    if leader == 2 {
        assert_eq!(report.images, 1, "forceSnapshotSync: {report:?}");
    }
}

/// Q54, Q74. Danger: Apache's followers do not take us for a leader, or read our history or snapshot wrongly.
#[test]
#[ignore = "needs java"]
fn as_leader_of_apache() {
    for force_snapshot in [false, true] {
        let mut cluster = Cluster::new(&[Kind::Apache; 3], Shape::default());
        let follows = |cluster: &Cluster, index| cluster.mode(index).as_deref() == Some("follower");
        let leader = member(&cluster, 3, force_snapshot);
        // One after the other: two that hear of one another first elect one of them.
        apache(&mut cluster, 0, &[]);
        await_that("an Apache follower", &[&leader], || follows(&cluster, 0));
        apache(&mut cluster, 1, &[]);
        await_that("two Apache followers", &[&leader], || follows(&cluster, 0) && follows(&cluster, 1));
        let expected = Some(Role::Leading { established: true, synced_followers: 2 });
        await_that("both up to date", &[&leader], || leader.report().role == expected);
        let mut client = cluster.server(0).client(20_000);
        for name in ["/a", "/b"] {
            client.create(name, &vec![b'x'; 100_000], 0).expect("created by way of us");
        }
        assert_eq!(
            client.create("/a", b"", 0).err(),
            Some(-110),
            "our error transactions are Apache's answers"
        );
        read_names(cluster.server(1), &["a", "b"]);

        // One dies and comes back with what it has; one comes back with nothing.
        cluster.kill(1);
        if force_snapshot {
            fs::remove_dir_all(cluster.home(1)).expect("an empty disk");
        } else {
            client.create("/c", b"", 0).expect("created without it");
        }
        apache(&mut cluster, 1, &[]);
        await_that("a follower that came back", &[&leader], || follows(&cluster, 1));
        read_names(cluster.server(1), if force_snapshot { &["a", "b"] } else { &["a", "b", "c"] });
        let report = leader.report();
        assert_eq!(report.images_sent, if force_snapshot { 3 } else { 0 }, "{report:?}");
        assert!(!report.failures.iter().any(|words| words.contains("phase")), "{report:?}");
    }
}
