//! Observer masters (Q77): observers learn from followers.

use crate::{
    LONG_SESSION_MS, SHORT_SESSION, SHORT_SESSION_MS, UNREACHED_TICKS,
    beside_apache::secured,
    harness::{
        history::Syncs,
        load::{Load, Plan},
    },
    leadership::leader_changes::{hand_over, unnoticed},
    membership::reconfig,
    sessions::moved::check_return,
};
use std::{
    net::{Ipv4Addr, TcpListener},
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};
use support::{
    Client, Kind, await_that, client,
    cluster::{Cluster, Shape},
    proxy::Way,
    server,
};
use zkfast_wire::OpCode;

const EPHEMERAL: i32 = 1;
const OURS: Kind = Kind::Zkfast;

/// Three voters and two observers, each at an address of its own: all voters listen on one port.
fn with_masters(mut shape: Shape, port: u16) -> Shape {
    shape.lines.push(format!("observerMasterPort={port}"));
    Shape { observers: 2, hosts: (1..=5).map(|host| Ipv4Addr::new(127, 0, 0, host)).collect(), ..shape }
}

fn start(kinds: &[Kind; 5], shape: Shape) -> Cluster {
    Cluster::start(kinds, with_masters(shape, server::free_port()))
}

fn number(cluster: &Cluster, index: usize, key: &str) -> Option<usize> {
    cluster.server(index).monitor(key)?.parse().ok()
}

fn master_of(cluster: &Cluster, observer: usize) -> Option<usize> {
    number(cluster, observer, "zk_observer_master_id")?.checked_sub(1)
}

/// Waits until both observers learn from this server.
fn await_master(cluster: &Cluster, master: usize) {
    cluster.await_all();
    await_that("the master has both observers", || number(cluster, master, "zk_synced_observers") == Some(2));
    for observer in [3, 4] {
        await_that("the observer names its master", || master_of(cluster, observer) == Some(master));
    }
}

/// Server 2 leads and server 1 is the only follower, so it is the master of both observers. Apache's go to no other.
fn behind_one_master(kinds: &[Kind; 5], shape: Shape) -> Cluster {
    let Shape { lines, hosts, observers, .. } = with_masters(shape.clone(), server::free_port());
    let mut cluster = Cluster::new(kinds, Shape { hosts, observers, ..shape });
    // Only the follower has the port.
    cluster.launch(1);
    cluster.set_lines(lines);
    cluster.join(0);
    assert_eq!(cluster.leader(), 1);
    [3, 4].into_iter().for_each(|observer| cluster.launch(observer));
    await_master(&cluster, 0);
    cluster
}

/// Danger: an observer loses, repeats or reorders what its clients ask when its master dies, or the leader; or it stays away.
#[test]
fn observers_go_on_when_their_master_or_the_leader_is_killed() {
    let mut cluster = start(&[OURS; 5], Shape::default());
    let load = Load::start(&cluster, Plan { moves_one_in: 10, ..Plan::default() });
    load.await_writes(100);
    let (leader, master) = (cluster.leader(), master_of(&cluster, 3).expect("a master"));
    assert_ne!(master, leader);
    cluster.kill(master);
    await_master(&cluster, 3 - leader - master);
    await_that("the leader has no observer", || number(&cluster, leader, "zk_learners") == Some(1));
    load.await_writes(100);
    cluster.join(master);
    cluster.kill(leader);
    cluster.await_all();
    await_master(&cluster, 3 - leader - cluster.leader());
    load.await_writes(100);
    cluster.launch(leader);
    // A snapshot from a master.
    cluster.kill(4);
    std::fs::remove_dir_all(cluster.data_dir(4)).expect("its data");
    cluster.join(4);
    load.await_writes(100);
    assert_eq!(load.finish(&cluster, Syncs::AreFresh).expired, 0);
}

/// Danger: the two kinds do not agree on a packet; or sessions that only ping expire, or their lease does.
fn pairing(master: Kind, leader: Kind) {
    let mut cluster = behind_one_master(&[master, leader, OURS, OURS, Kind::Apache], Shape::default());
    // Apache's observer touches every new session, wherever its client is.
    let mut silent = [0, 3].map(|index| cluster.server(index).client(LONG_SESSION_MS));
    cluster.launch(2);
    let load = Load::start(&cluster, Plan { moves_one_in: 30, ..Plan::default() });
    let mut idle = [4, 3].map(|observer| cluster.server(observer).client(SHORT_SESSION_MS));
    for (index, client) in idle.iter_mut().enumerate() {
        client.create(&format!("/idle-{index}"), b"", EPHEMERAL).expect("an ephemeral");
    }
    let until = Instant::now() + SHORT_SESSION + Duration::from_secs(1);
    while Instant::now() < until {
        idle.iter_mut().for_each(Client::ping);
        // It sleeps because more than the sessions' timeout must pass.
        std::thread::sleep(Duration::from_millis(100));
    }
    for client in &mut silent {
        client.set("/idle-0", b"", -1).expect("it has not moved");
    }
    for (index, mut client) in idle.into_iter().enumerate() {
        client.sync("/");
        client.exists(&format!("/idle-{index}"), false).expect("the session lives");
        client.close();
    }
    cluster.kill(3);
    load.await_writes(100);
    cluster.join(3);
    load.await_writes(100);
    assert_eq!(load.end(&cluster, Syncs::AreFresh).expired, 0);
}

#[test]
#[ignore = "needs java"]
fn our_master_under_our_leader_serves_both_kinds() {
    pairing(OURS, OURS);
}

#[test]
#[ignore = "needs java"]
fn our_master_under_apaches_leader_serves_both_kinds() {
    pairing(OURS, Kind::Apache);
}

#[test]
#[ignore = "needs java"]
fn apaches_master_under_our_leader_serves_both_kinds() {
    pairing(Kind::Apache, OURS);
}

#[test]
#[ignore = "needs java"]
fn apaches_master_under_apaches_leader_serves_both_kinds() {
    pairing(Kind::Apache, Kind::Apache);
}

/// S12. Danger: the leader sees a master and its observers on one link, and orders a write from the connection that a session has left.
#[test]
fn a_write_on_the_old_connection_does_not_land_behind_one_master() {
    // Without that extension the master cannot ask the leader for a refusal.
    for can_refuse in [true, false] {
        let lines = vec![format!("keepClientConnections={can_refuse}")];
        let cluster = behind_one_master(&[OURS; 5], Shape { lines, ..Shape::default() });
        let mut reader = cluster.server(1).client(LONG_SESSION_MS);
        reader.create("/value", b"", 0).expect("a node");
        for (old, new) in [(3, 4), (3, 0), (0, 3)] {
            await_master(&cluster, 0);
            let mut bystander = cluster.server(old).client(LONG_SESSION_MS);
            let mut first = cluster.server(old).client(LONG_SESSION_MS);
            if !can_refuse {
                // Without move records only their request numbers tell the two writes apart.
                first.sync("/");
            }
            let mut second = cluster.resume(new, &first.ticket()).expect("the same session");
            second.set("/value", b"new", -1).expect("it writes here now");
            first.submit(OpCode::SetData, &client::set("/value", Some(b"old"), -1));
            // A master closes its own connection at once.
            let answer = first.flush().and_then(|()| first.try_next());
            assert!(!matches!(answer, Ok(Some(_))), "{old} to {new}: {answer:?}");
            second.sync("/");
            assert_eq!(second.get("/value", false).expect("the node").0.as_deref(), Some(&b"new"[..]));
            if can_refuse {
                bystander.sync("/");
            }
        }
    }
}

/// Danger: a leader change disconnects an observer's clients; or it revives a connection whose session has gone to another observer.
#[test]
fn connections_outlive_the_leader_unless_their_sessions_have_moved() {
    let mut cluster = behind_one_master(&[OURS; 5], Shape::default());
    cluster.join(2);
    let mut left = cluster.server(3).client(LONG_SESSION_MS);
    let mut moved = cluster.resume(4, &left.ticket()).expect("the same session");
    let mut stayed = cluster.server(3).client(LONG_SESSION_MS);
    stayed.sync("/");
    cluster.kill(1);
    cluster.leader();
    stayed.create("/stayed", b"", 0).expect("the same connection");
    assert!(left.next().is_none(), "the connection that was left is closed");
    moved.create("/moved", b"", 0).expect("the same connection");
}

/// Danger: after a handover an observer waits `syncLimit` for a frozen master, and disconnects its clients.
#[test]
fn observer_skips_a_frozen_master_after_a_handover() {
    let lines = vec![
        format!("observerMasterPort={}", server::free_port()),
        "admin.enableServer=true".to_owned(),
        "admin.serverPort=0".to_owned(),
    ];
    let hosts = (1..=6).map(|host| Ipv4Addr::new(127, 0, 0, host)).collect();
    let shape = Shape {
        lines,
        hosts,
        observers: 1,
        lists_client_ports: true,
        sync_limit_ticks: Some(50),
        ..Shape::default()
    };
    let mut cluster = Cluster::start(&[OURS; 6], shape);
    let (mut leader, master) = (cluster.leader(), master_of(&cluster, 5));
    let frozen = (0..5).find(|index| *index != leader && Some(*index) != master).expect("a follower");
    cluster.server(frozen).freeze(true);
    // The observer takes the masters in turn, so it meets the frozen one.
    for round in 0..4 {
        unnoticed(&mut cluster, &[5], &format!("round{round}"), |cluster| {
            let (code, printed) = hand_over(&cluster.address(leader).to_string(), "");
            assert_eq!(code, 0, "{printed}");
            leader = printed.split(' ').nth(1).and_then(|id| id.parse::<usize>().ok()).expect("an id") - 1;
        });
    }
    cluster.server(frozen).freeze(false);
}

/// Danger: an observer that is far behind at a leader change disconnects its clients, although it catches up without a snapshot.
#[test]
fn observer_that_is_20000_writes_behind_keeps_its_clients() {
    // No timeout ends the observer's link while the test holds it back, however long the writes take.
    let lines = vec![format!("initLimit={UNREACHED_TICKS}"), "leaderTimeout=0".to_owned()];
    let shape = Shape {
        observers: 1,
        proxied: true,
        lines,
        sync_limit_ticks: Some(UNREACHED_TICKS),
        ..Shape::default()
    };
    let mut cluster = Cluster::start(&[OURS; 4], shape);
    let leader = cluster.leader();
    let mut waiting = cluster.server(3).client(LONG_SESSION_MS);
    waiting.create("/counted", b"", 0).expect("a node");
    cluster.set_way(leader, 3, Way::Hold);
    let mut writer = cluster.server(leader).client(LONG_SESSION_MS);
    for _ in 0..20 {
        let set = client::set("/counted", Some(b"value"), -1);
        let xids: Vec<_> = (0..1000).map(|_| writer.submit(OpCode::SetData, &set)).collect();
        writer.flush().expect("an open connection");
        xids.into_iter().for_each(|xid| drop(writer.reply(xid).expect("a set")));
    }
    cluster.kill(leader);
    // The DIFF takes over 5 s.
    cluster.set_way(cluster.leader(), 3, Way::Rate(400_000));
    cluster.break_links(leader);
    assert_eq!(waiting.set("/counted", b"", -1).expect("the same connection").version, 20_001);
}

/// Danger: observers that find no master while an epoch begins stay with the leader, or disconnect their clients to leave it.
#[test]
fn observers_return_to_a_master_after_a_slow_leader_change() {
    let mut cluster = Cluster::new(&[OURS; 5], Shape { observers: 2, proxied: true, ..Shape::default() });
    [2, 1].into_iter().for_each(|index| cluster.launch(index));
    assert_eq!(cluster.leader(), 2);
    // Proxied servers share one address, so only one voter has the port.
    cluster.set_lines(vec![format!("observerMasterPort={}", server::free_port())]);
    for index in [0, 3, 4] {
        cluster.join(index);
    }
    // The last session gives server 2 the whole history, so it is elected.
    let clients = [3, 4, 1].map(|index| cluster.server(index).client(LONG_SESSION_MS));
    // The master needs three round trips to join, which outlast an observer's 5 rounds.
    cluster.set_way(0, 1, Way::Delay(Duration::from_millis(300)));
    cluster.kill(2);
    assert_eq!(cluster.leader(), 1);
    await_that("the master has both observers", || number(&cluster, 0, "zk_synced_observers") == Some(2));
    for mut client in clients {
        client.set("/", b"", -1).expect("the same connection");
    }
}

/// Danger: a promoted observer disconnects its clients when it leaves its master for the leader.
#[test]
fn promotion_behind_a_master_disconnects_nobody() {
    let mut cluster = start(&[OURS; 5], reconfig::shape());
    await_that("the observer has a master", || master_of(&cluster, 3).is_some());
    unnoticed(&mut cluster, &[0, 1, 2, 3, 4], "promoted", |cluster| {
        let line = cluster.server_line(3, 3).replace(":observer", ":participant");
        reconfig::change(cluster, cluster.leader(), &line, &[]);
        cluster.await_modes("a fourth voter", |modes| modes[3].as_deref() == Some("follower"));
    });
}

/// Danger: the leader records the move under the id of Apache's master, and the observer takes its own client for gone.
#[test]
#[ignore = "needs java"]
fn session_resumed_behind_apaches_master_can_write() {
    let cluster = behind_one_master(&[Kind::Apache, OURS, OURS, OURS, OURS], Shape::default());
    let mut first = cluster.server(1).client(LONG_SESSION_MS);
    first.create("/value", b"", 0).expect("a node");
    let mut resumed = cluster.resume(3, &first.ticket()).expect("the same session");
    assert_eq!(resumed.set("/value", b"new", -1).expect("the same connection").version, 1);
}

/// Danger: an observer that reads nothing holds up its master, and with it the quorum.
#[test]
fn a_frozen_observer_is_closed_and_comes_back() {
    let cluster = behind_one_master(&[OURS; 5], Shape::default().with_short_timeouts());
    let mut writer = cluster.server(0).client(LONG_SESSION_MS);
    writer.create("/large", b"", 0).expect("a node");
    cluster.server(3).freeze(true);
    for _ in 0..40 {
        writer.set("/large", &[7; 500_000], -1).expect("the master acknowledges");
    }
    await_that("the master has closed it", || number(&cluster, 0, "zk_synced_observers") == Some(1));
    cluster.server(3).freeze(false);
    await_master(&cluster, 0);
    let mut reader = cluster.server(3).client(LONG_SESSION_MS);
    reader.sync("/");
    assert_eq!(reader.exists("/large", false).expect("the node").version, 40);
}

/// Danger: a voter whose port is taken leaves the ensemble, or observers that find no master stay outside.
#[test]
fn without_a_master_observers_learn_from_the_leader() {
    let port = server::free_port();
    let hosts = (1..=3).map(|host| (Ipv4Addr::new(127, 0, 0, host), port));
    let squatters: Vec<_> = hosts.map(|address| TcpListener::bind(address).expect("a free port")).collect();
    let is_released = AtomicBool::new(false);
    let cluster = std::thread::scope(|scope| {
        let _release = support::SetOnDrop(&is_released);
        squatters.iter().for_each(|squatter| squatter.set_nonblocking(true).expect("a socket"));
        scope.spawn(|| {
            await_that("the ports are released", || {
                squatters.iter().for_each(|squatter| drop(squatter.accept()));
                is_released.load(Ordering::Relaxed)
            });
        });
        let shape = Shape::with(&["admin.enableServer=true", "admin.serverPort=0"]);
        let cluster = Cluster::start(&[OURS; 5], with_masters(shape, port));
        await_master(&cluster, cluster.leader());
        cluster
    });
    cluster.server(0).await_log(&["for observers", "observerMasterPort"]);

    cluster.server(3).await_log(&["No observer master is reachable", "zkfast handover"]);
    let mut client = cluster.server(3).client(LONG_SESSION_MS);
    drop(squatters);
    assert_eq!(hand_over(&cluster.server(cluster.leader()).admin_address().to_string(), "").0, 0);
    await_that("the observer has a master", || {
        master_of(&cluster, 3).is_some_and(|master| master != cluster.leader())
    });
    client.set("/", b"", -1).expect("the same connection");
}

/// Danger: the leader holds the port without using it, so that the follower on its host cannot be a master.
#[test]
fn on_one_host_the_leader_leaves_the_port_to_a_follower() {
    let lines = vec![format!("observerMasterPort={}", server::free_port())];
    let mut cluster = Cluster::new(&[OURS; 4], Shape { observers: 1, lines, ..Shape::default() });
    // The server that will lead binds the port first.
    cluster.launch(1);
    await_that("the port is bound", || cluster.log_text(1).contains("for observers"));
    cluster.join(0);
    assert_eq!(cluster.leader(), 1);
    let has_port = |line: &str| line.contains("listening on") && line.contains("for observers");
    await_that("the follower has the port", || cluster.log_text(0).lines().any(has_port));
    cluster.launch(3);
    // All voters have the same address for observers, so the observer cannot tell which of them it has reached.
    await_that("the follower serves the observer", || number(&cluster, 0, "zk_synced_observers") == Some(1));
    cluster.await_all();
    cluster.server(3).client(LONG_SESSION_MS).create("/through", b"", 0).expect("a relayed write");
    assert_eq!(number(&cluster, 1, "zk_learners"), Some(1));
}

/// Danger: a demoted master goes on serving, a promoted observer stays behind its master, or does not become one.
#[test]
fn masters_follow_the_members() {
    let cluster = start(&[OURS; 5], reconfig::shape());
    let leader = cluster.leader();
    let load = Load::start(&cluster, Plan::default());
    let line = |index: usize| cluster.server_line(index, index);
    reconfig::change(&cluster, leader, &line(3).replace(":observer", ":participant"), &[]);
    cluster.await_modes("a fourth voter", |modes| modes[3].as_deref() == Some("follower"));
    load.await_writes(100);
    // The promotion of an observer behind a master ends the epoch, and one of the first three voters leads the next.
    let leader = cluster.leader();
    assert_ne!(leader, 3);
    for demoted in (0..3).filter(|index| *index != leader) {
        reconfig::change(&cluster, leader, &line(demoted).replace(";", ":observer;"), &[]);
        cluster.await_modes("one more observer", |modes| modes[demoted].as_deref() == Some("observer"));
    }
    await_that("the new voter is the master", || master_of(&cluster, 4) == Some(3));
    load.await_writes(100);
    await_that("all serve", || cluster.modes().iter().all(Option::is_some));
    assert_eq!(load.finish(&cluster, Syncs::AreFresh).expired, 0);
}

/// Danger: the port for observers is a way round TLS and SASL, or does not work with them.
#[test]
#[ignore = "needs java, openssl"]
fn the_port_is_protected_as_the_quorum_port_is() {
    let home = support::directory();
    let mut shape = secured::prepared(home.path(), secured::PASSWORDS);
    shape.lines.extend([secured::ROUNDS[2].0, "ssl.quorum.hostnameVerification=false"].map(String::from));
    let cluster = behind_one_master(&[OURS, OURS, OURS, OURS, Kind::Apache], shape);
    cluster.server(4).client(LONG_SESSION_MS).create("/through", b"", 0).expect("a relayed write");
    let config = std::fs::read_to_string(cluster.zoo_cfg(0)).expect("zoo.cfg");
    let port = config.lines().find_map(|line| line.strip_prefix("observerMasterPort=")?.parse().ok());
    let mut plain = client::dial((Ipv4Addr::LOCALHOST, port.expect("the port")).into());
    std::io::Write::write_all(&mut plain, &[0, 0, 0, 16, 0, 0, 0, 0, 0, 0, 0, 0])
        .expect("the start of OBSERVERINFO");
    cluster.server(0).await_log(&["on the port for observers", "does not speak TLS"]);
}

/// S12, S18. Danger: an Apache leader handles a relayed revalidation ahead of the master's earlier requests.
#[test]
#[ignore = "needs java"]
fn old_write_stays_refused_when_its_session_returns_to_an_observer_under_an_apache_leader() {
    let shape = Shape { sync_limit_ticks: Some(UNREACHED_TICKS), ..Shape::default() };
    let mut cluster = behind_one_master(&[OURS, Kind::Apache, OURS, OURS, OURS], shape);
    // The third voter keeps the quorum while the master is paused.
    cluster.set_lines(Vec::new());
    cluster.join(2);
    for (paused, way) in [(3, (3, 3)), (0, (3, 4)), (0, (0, 3)), (0, (3, 0))] {
        check_return(&cluster, paused, way);
    }
}
