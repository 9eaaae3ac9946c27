//! The disk of one server hangs for seconds: a controller that resets, a volume on a network that fails over.
//!
//! A server that cannot write cannot say of a session that it lives. Whoever is connected to it must come to know before
//! somebody else is given what the session held.

use super::{hang, load, pinging::Pinging};
use crate::{LONG_SESSION_MS, SHORT_SESSION_MS};
use std::{
    net::SocketAddr,
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};
use support::{
    Client, DEADLINE, Kind, Piped, Server, Settings, await_that, client,
    cluster::{Cluster, Shape},
    script,
    session::{Failure, Session},
    small_disk::SmallDisk,
};
use zkfast_wire::{ErrorCode, OpCode};

const DISK_MEBIBYTES: u32 = 200;
/// tickTime of the field's configurations; the shortest session is two of them.
const TICK_MS: u32 = 2_000;
/// The same where a disk stalls again and again, each time for longer than two ticks.
const STALLED_TICK_MS: u32 = 1_000;
/// The session timeout. A client that leaves a silent server has 1/3 of it to reconnect.
const TIMEOUT: Duration = Duration::from_millis(4 * TICK_MS as u64);
/// Flag of a node that goes with its session.
const EPHEMERAL: i32 = 1;

fn timeout_ms() -> i32 {
    TIMEOUT.as_millis() as i32
}

/// Three servers with the timings of the field; the disk is that of the leader, or of a follower.
pub fn ensemble(leads: bool, tick_ms: u32, sync_limit_ticks: u32) -> Option<(Cluster, usize, SmallDisk)> {
    ensemble_with(leads, &format!("tickTime={tick_ms}"), sync_limit_ticks)
}

/// The same with any lines for `zoo.cfg`.
pub fn ensemble_with(leads: bool, lines: &str, sync_limit_ticks: u32) -> Option<(Cluster, usize, SmallDisk)> {
    let shape = Shape {
        // The last line of a name counts.
        lines: lines.lines().chain(["initLimit=10"]).map(String::from).collect(),
        sync_limit_ticks: Some(sync_limit_ticks),
        ..Shape::default()
    };
    let mut cluster = Cluster::new(&[Kind::under_test(); 3], shape);
    // Of two that start together the one with the larger number leads, and goes on when the third comes.
    let (own, first) = if leads { (2, 0) } else { (0, 2) };
    let disk = hang::disk(cluster.home(own), DISK_MEBIBYTES)?;
    if !leads {
        cluster.launch(1);
    }
    let launch_own = |cluster: &mut Cluster| cluster.launch_behind(own, disk.launcher(), &disk.file("myid"));
    if leads {
        launch_own(&mut cluster);
    }
    cluster.join(first);
    if leads {
        cluster.launch(1);
    } else {
        launch_own(&mut cluster);
    }
    cluster.await_all();
    assert_eq!(cluster.leader() == own, leads, "the one with the larger number leads");
    Some((cluster, own, disk))
}

/// Something of one server hangs while two clients want one lock.
fn one_lock(leads: bool) {
    let Some((cluster, own, disk)) = ensemble(leads, TICK_MS, 5) else { return };
    let of_whom = if leads { "the leader" } else { "a follower" };
    one_lock_while(&cluster, [own, 1], &format!("the disk of {of_whom}"), || hang::hang_disk(&disk));
}

/// The first holds a lock by a server of which something hangs; the second gets it by the other one.
pub fn one_lock_while(
    cluster: &Cluster,
    [own, other]: [usize; 2],
    what: &str,
    hang: impl FnOnce() -> hang::Hang,
) {
    let mut command = Command::new(script::python());
    command
        .arg(script::test_file("ensemble/machine/kazoo_locks.py"))
        .args([cluster.address(own).to_string(), cluster.address(other).to_string()]);
    let mut clients = Piped::start(&mut command);
    assert_eq!(clients.line(), "held");
    let hang = hang();
    clients.send("hangs");
    let outcome = clients.line();
    println!("{outcome}");
    let status = clients.process.ended();
    drop(hang);
    assert!(status.success(), "{what} hangs: {outcome}");
    // A leader of Apache's whose disk hangs leads on, and nobody's writes are answered: that is safe.
    let is_free = !outcome.contains("never");
    assert!(is_free || Kind::under_test() == Kind::Apache, "{what} hangs: {outcome}");
}

/// S4, G22. Danger: two clients hold one lock. The disk of the first one's server hangs; its session expires, while that server
/// goes on answering pings.
#[test]
#[ignore = "needs kazoo, mkfs, namespaces, root"]
fn client_detects_hung_follower_before_losing_its_lock() {
    one_lock(false);
}

/// The same with the leader, whom the others depose.
#[test]
#[ignore = "needs kazoo, mkfs, namespaces, root"]
fn client_detects_hung_leader_before_losing_its_lock() {
    one_lock(true);
}

/// Danger: a follower whose disk hangs has all the history and the largest number. It is elected, and a healthy quorum waits for it
/// until initLimit.
#[test]
#[ignore = "needs mkfs, namespaces, root"]
fn a_member_whose_disk_hangs_is_not_elected() {
    let lines = vec![format!("tickTime={TICK_MS}"), "initLimit=100".to_owned()];
    let mut cluster = Cluster::new(
        &[Kind::under_test(); 3],
        Shape { lines, sync_limit_ticks: Some(5), ..Shape::default() },
    );
    let Some(disk) = hang::disk(cluster.home(2), DISK_MEBIBYTES) else { return };
    cluster.join_all([0, 1]);
    cluster.launch_behind(2, disk.launcher(), &disk.file("myid"));
    cluster.await_all();
    let leader = cluster.leader();
    let mut client = cluster.server(2).client(10 * timeout_ms());
    let _hang = hang::hang_disk(&disk);
    client.create("/not-on-its-disk", b"", 0).expect("the others are a quorum");
    cluster.kill(leader);
    cluster.launch(leader);
    cluster.await_modes("the healthy ones serve", |modes| {
        modes[..2].iter().all(|mode| matches!(mode.as_deref(), Some("leader" | "follower")))
    });
    cluster.server(leader).client(timeout_ms()).set("/not-on-its-disk", b"", 0).expect("nothing is lost");
}

/// S5, S10, S11. Danger: a follower's disk stalls for some seconds, and clients that never were silent lose their sessions: its own,
/// which could have gone elsewhere, or even those of others.
#[test]
#[ignore = "needs mkfs, namespaces, root"]
fn a_stall_of_a_follower_costs_no_session() {
    const STALL: Duration = Duration::from_secs(11);
    let Some((cluster, own, disk)) = ensemble(false, TICK_MS, 10) else { return };
    let mut addresses = cluster.addresses();
    let mut clients = Vec::new();
    for index in 0..12 {
        // Each begins with another server, a third of them with the one that stalls.
        addresses.rotate_left(1);
        clients.push(Pinging::new(addresses.clone(), TIMEOUT, &format!("/of-{index}")));
    }
    let stalled = clients.iter().filter(|client| client.begins_with(cluster.address(own))).count();
    let mut writer = cluster.server(cluster.leader()).client(LONG_SESSION_MS);
    let is_over = AtomicBool::new(false);
    let lost: Vec<usize> = thread::scope(|scope| {
        let lives: Vec<_> = clients.iter_mut().map(|client| scope.spawn(|| client.live(&is_over))).collect();
        let mut write = || {
            writer.set("/", b"", -1).expect("a quorum is there");
            // Sleeps to pace the load.
            thread::sleep(Duration::from_millis(50));
        };
        let hang = hang::hang_disk(&disk);
        let begun = Instant::now();
        while begun.elapsed() < STALL {
            // The follower has something to write, or its disk does not matter.
            write();
        }
        drop(hang);
        // Whoever was silent for long enough to expire during the stall does so in the next ticks.
        while begun.elapsed() < STALL + TIMEOUT {
            write();
        }
        is_over.store(true, Ordering::Relaxed);
        let ends = lives.into_iter().map(|life| life.join().expect("a client"));
        ends.enumerate().filter(|(_, end)| end.is_err()).map(|(index, _)| index).collect()
    });
    let gone: Vec<usize> =
        (0..clients.len()).filter(|index| writer.exists(&format!("/of-{index}"), false).is_err()).collect();
    let connections: Vec<usize> = clients.iter().map(|client| client.connections).collect();
    println!("{stalled} of {} on the stalled server; connections {connections:?}", clients.len());
    assert!(
        lost.is_empty() && gone.is_empty(),
        "a stall of {STALL:?}, timeouts of {TIMEOUT:?}, and every third client from the first on was on the stalled server: \
         {lost:?} were told that they expired, the ephemerals of {gone:?} are gone"
    );
}

/// A disk that stalls for 2.2 s again and again, under a load that writes all the time: the ephemeral of a dead client goes.
fn the_dead_leave(of: SocketAddr, others: Vec<SocketAddr>, disk: &SmallDisk) {
    const STALL: Duration = Duration::from_millis(2_200);
    const TIMEOUT: Duration = Duration::from_secs(5);
    let mut dying = Client::connect(of, SHORT_SESSION_MS);
    dying.create("/lock", b"", EPHEMERAL).expect("a lock");
    let mut looking = Session::new(others.clone(), 40_000, TIMEOUT);
    assert!(looking.connect(DEADLINE), "a session");
    let mut writing = Session::new(others, 40_000, TIMEOUT);
    assert!(writing.connect(DEADLINE), "a session");
    let is_over = AtomicBool::new(false);
    let (freed, writes) = thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut writes = 0;
            while !is_over.load(Ordering::Relaxed) {
                writes += usize::from(writing.connect(DEADLINE) && writing.set("/", b"").is_ok());
            }
            writes
        });
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                let hang = hang::hang_disk(disk);
                // A sleep: the fault itself, and the moment in which the disk works.
                thread::sleep(STALL);
                drop(hang);
                thread::sleep(Duration::from_millis(100));
            }
        });
        drop(dying);
        let died = Instant::now();
        let mut freed = None;
        while freed.is_none() && died.elapsed() < DEADLINE {
            looking.connect(DEADLINE);
            if looking.get("/lock", false).err() == Some(Failure::Refused(ErrorCode::NO_NODE.0)) {
                freed = Some(died.elapsed());
            }
            // Polled: a watch would be lost with its connection.
            thread::sleep(Duration::from_millis(100));
        }
        is_over.store(true, Ordering::Relaxed);
        (freed, writer.join().expect("a writer"))
    });
    println!("{writes} writes; free after {freed:.1?}");
    assert!(freed.is_some(), "the lock of a dead client is not released while the stalls continue");
}

/// S4, R13. Danger: each stall gives all sessions their whole timeout anew, so that with a slow disk the locks of the dead are
/// never free.
#[test]
#[ignore = "needs mkfs, namespaces, root"]
fn dead_clients_lock_expires_despite_repeated_disk_stalls() {
    let home = support::directory();
    let Some(disk) = hang::disk(home.path(), DISK_MEBIBYTES) else { return };
    let settings = Settings { tick_ms: STALLED_TICK_MS, launcher: disk.launcher(), ..Settings::default() };
    let server = Server::start(Kind::under_test(), home.path(), &settings);
    the_dead_leave(server.address, vec![server.address], &disk);
}

/// The same with a leader of three.
#[test]
#[ignore = "needs mkfs, namespaces, root"]
fn dead_clients_lock_expires_despite_leader_disk_stalls() {
    let Some((cluster, own, disk)) = ensemble(true, STALLED_TICK_MS, 10) else { return };
    let others = (0..cluster.size()).filter(|index| *index != own).map(|index| cluster.address(index));
    the_dead_leave(cluster.address(own), others.collect(), &disk);
}

/// Danger: among many writes the answer to a read waits to leave with that of the write behind it, for as long as the disk hangs.
#[test]
#[ignore = "needs mkfs, namespaces, root"]
fn a_read_ahead_of_a_write_waits_for_no_disk() {
    const CROWD: usize = 600;
    let home = support::directory();
    let Some(disk) = hang::disk(home.path(), DISK_MEBIBYTES) else { return };
    // All connections are on one client core.
    let settings = Settings { cores: 2, tick_ms: TICK_MS, launcher: disk.launcher(), ..Settings::default() };
    let server = Server::start(Kind::under_test(), home.path(), &settings);
    let [mut crowd, mut reader, mut leaver] = [(); 3].map(|()| server.client(10 * timeout_ms()));
    reader.create("/a", b"old", 0).expect("a node");
    let hang = hang::hang_disk(&disk);
    let set = client::set("/a", Some(b"new"), -1);
    for _ in 0..CROWD {
        crowd.submit(OpCode::SetData, &set);
    }
    crowd.flush().expect("an open connection");
    await_that("the writes are outstanding", || {
        server.monitor("zk_outstanding_requests").and_then(|count| count.parse().ok()) >= Some(CROWD - 1)
    });
    let read = reader.submit(OpCode::GetData, &client::path_watch("/a", false));
    let write = reader.submit(OpCode::SetData, &set);
    reader.flush().expect("an open connection");
    let (data, _) = client::data_and_stat(&reader.reply(read).expect("the node"));
    assert_eq!(data.as_deref(), Some(&b"old"[..]));
    let read = leaver.submit(OpCode::GetData, &client::path_watch("/a", false));
    leaver.submit(OpCode::SetData, &set);
    leaver.flush().expect("an open connection");
    leaver.stream().shutdown(std::net::Shutdown::Write).expect("an open connection");
    leaver.reply(read).expect("who has closed its half reads on");
    drop(hang);
    reader.reply(write).expect("the disk goes on");
}

/// R15, ZOOKEEPER-3531. Danger: a snapshot is being written to a disk that hangs, and all that was changed since it began is kept
/// for it, until the server has no memory left.
#[test]
#[ignore = "needs mkfs, namespaces, root"]
fn a_snapshot_on_a_disk_that_hangs_costs_little_memory() {
    const VALUE_BYTES: usize = 4_000;
    const WRITES: usize = 50_000;
    let home = support::directory();
    let Some(disk) = hang::disk(home.path(), DISK_MEBIBYTES) else { return };
    let settings = Settings {
        snap_count: 2_000,
        launcher: disk.launcher(),
        ..Settings::with(&[&format!("dataLogDir={}", home.path().join("log").display())])
    };
    std::fs::create_dir(home.path().join("log")).expect("a directory");
    let server = Server::start(Kind::under_test(), home.path(), &settings);
    // Warm: buffers have the size that they keep.
    load::set_often(server.address, "/often", 5_000, VALUE_BYTES);
    let before = server.resident_kib();
    let hang = hang::hang_disk(&disk);
    let begun = Instant::now();
    load::set_often(server.address, "/often", WRITES, VALUE_BYTES);
    let grown = server.resident_kib().saturating_sub(before) / 1_024;
    println!("{WRITES} writes in {:.1?}: the server has grown by {grown} MiB", begun.elapsed());
    drop(hang);

    let newest = || {
        let files = std::fs::read_dir(disk.file("version-2"));
        let zxid = |name: String| i64::from_str_radix(name.strip_prefix("snapshot.")?, 16).ok();
        let names = files
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.file_name().to_string_lossy().into_owned());
        names.filter_map(zxid).max()
    };
    let thawed = newest();
    let deadline = Instant::now() + DEADLINE;
    let mut client = server.client(LONG_SESSION_MS);
    let (_, stat) = client.get("/often", false).expect("the node");
    while newest() <= Some(stat.mzxid.0) {
        assert!(
            Instant::now() < deadline,
            "no snapshot since the disk works again; the newest was {thawed:x?}"
        );
        load::set_often(server.address, "/often", 2_000, VALUE_BYTES);
    }
    // A server that retains the changes grows by at least 190 MiB.
    let limit = if server.kind == Kind::Zkfast { 96 } else { 400 };
    assert!(
        grown < limit,
        "the disk for snapshots hangs, and {WRITES} writes of {VALUE_BYTES} bytes to one node cost {grown} MiB"
    );
}
