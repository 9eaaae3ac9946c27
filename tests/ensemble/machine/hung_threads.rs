//! One client core of a server gets no CPU: its host is overbooked, or a debugger holds it. The server's other threads go on,
//! and the other servers hear that it lives.

use super::{hang, hung_disks::one_lock_while, load};
use crate::{LONG_SESSION_MS, SHORT_SESSION_MS};
use std::{
    net::SocketAddr,
    thread,
    time::{Duration, Instant},
};
use support::{
    Client, DEADLINE, Incoming, Kind, client,
    cluster::{Cluster, Shape},
    server,
    session::{Failure, Session},
};
use zkfast_wire::{ErrorCode, OpCode};

/// A pipeline and two client cores, of which one stands still.
const CORES_MIN: u32 = 3;
/// The one.
const THREAD: &str = "client-0";
/// How long one answer may take before a client goes elsewhere.
const TIMEOUT: Duration = Duration::from_secs(1);

const PAUSED: &str = "client core 0 is paused";

/// A lane holds 4,096 batches. Only a run at full size fills it.
fn writes_beside_a_stalled_core() -> usize {
    if support::is_full_size() { 5_000 } else { 200 }
}

fn ensemble(shape: Shape) -> Cluster {
    ensemble_with(server::cores_of_the_run().unwrap_or(0).max(CORES_MIN), shape)
}

fn ensemble_with(cores: u32, shape: Shape) -> Cluster {
    server::ask_for_cores(cores);
    Cluster::start(&[Kind::Zkfast; 3], shape)
}

/// One write after the other, by whichever client core of this server answers. How many, and the longest pause between two.
fn write_for(address: SocketAddr, path: &str, count: usize) -> (usize, Duration) {
    let mut session = Session::new(vec![address], LONG_SESSION_MS, TIMEOUT);
    let (mut done, mut pause, mut last) = (0, Duration::ZERO, Instant::now());
    while done < count && last.elapsed() < DEADLINE {
        let outcome = if session.connect(TIMEOUT) { session.set(path, b"") } else { Err(Failure::Lost) };
        if outcome.is_ok() {
            done += 1;
            pause = pause.max(last.elapsed());
            last = Instant::now();
        }
    }
    (done, pause.max(last.elapsed()))
}

/// S4, G22. Danger: two clients hold one lock. The pipeline of the first one's server gets no CPU; its session expires, while the
/// client cores go on answering pings.
#[test]
#[ignore = "needs kazoo, root"]
fn client_detects_a_stalled_pipeline() {
    stall_pipeline(false);
}

/// The same on the leader, which the others replace.
#[test]
#[ignore = "needs kazoo, root"]
fn client_detects_a_stalled_pipeline_of_the_leader() {
    stall_pipeline(true);
}

fn stall_pipeline(leads: bool) {
    let cluster = ensemble(Shape::default().with_short_timeouts());
    let leader = cluster.leader();
    let follower = cluster.follower();
    let (own, other) = if leads { (leader, follower) } else { (follower, leader) };
    let pid = cluster.server(own).pid();
    // It says by itself why there is none.
    let Some(hang) = hang::hang_thread(pid, "pipeline") else { return };
    drop(hang);
    let what = if leads { "the pipeline of the leader" } else { "the pipeline of a follower" };
    one_lock_while(&cluster, [own, other], what, || {
        hang::hang_thread(pid, "pipeline").expect("it was possible before")
    });
}

/// R5. Danger: what the pipeline has for the stalled core fills its lane, and the pipeline waits for room: nothing is written
/// anywhere, no session opens, no lock of the dead is free, and nobody elects, for pings go on.
#[test]
#[ignore = "needs root"]
fn a_stalled_client_core_of_the_leader_stops_nobody() {
    let writes = writes_beside_a_stalled_core();
    let cluster = ensemble(Shape::default());
    let leader = cluster.leader();
    let followers: Vec<usize> = (0..3).filter(|index| *index != leader).collect();
    let mut setup = cluster.server(followers[0]).client(LONG_SESSION_MS);
    let paths: Vec<String> = (0..4).map(|index| format!("/node-{index}")).collect();
    for path in &paths {
        setup.create(path, b"", 0).expect("a node");
    }
    let mut dying = cluster.server(followers[1]).client(SHORT_SESSION_MS);
    dying.create("/lock", b"", 1).expect("a lock");
    let Some(hang) = hang::hang_thread(cluster.server(leader).pid(), THREAD) else { return };
    let servers = [leader, followers[0], followers[1], followers[1]];
    let outcomes: Vec<(usize, Duration)> = thread::scope(|scope| {
        let writers: Vec<_> = servers
            .iter()
            .zip(&paths)
            .map(|(index, path)| scope.spawn(|| write_for(cluster.address(*index), path, writes)))
            .collect();
        writers.into_iter().map(|writer| writer.join().expect("a writer")).collect()
    });
    println!("by the leader, by a follower, by the other one, and again: {outcomes:.1?}");
    cluster.server(leader).await_log(&[PAUSED]);
    drop(dying);
    let died = Instant::now();
    let mut looking = Session::new(
        followers.iter().map(|index| cluster.address(*index)).collect(),
        LONG_SESSION_MS,
        TIMEOUT,
    );
    let mut is_free = false;
    while !is_free && died.elapsed() < DEADLINE {
        looking.connect(TIMEOUT);
        is_free = looking.get("/lock", false).err() == Some(Failure::Refused(ErrorCode::NO_NODE.0));
        // Polled: a watch would be lost with its connection.
        thread::sleep(Duration::from_millis(20));
    }
    println!(
        "a dead client's lock is {} after {:.1?}",
        if is_free { "free" } else { "taken" },
        died.elapsed()
    );
    drop(hang);
    assert!(
        outcomes.iter().all(|(done, _)| *done == writes) && is_free,
        "one client core of the leader stands still. Of {writes} writes each, by the leader, a follower and twice the other one, \
         so many were done, with the longest pause: {outcomes:.1?}; then a dead client's lock was {}",
        if is_free { "free" } else { "still taken" }
    );
}

/// R5. Danger: the leader's only client core, which listens itself, takes the ensemble with it; or lets nobody in afterwards.
#[test]
#[ignore = "needs root"]
fn the_only_client_core_stalls_and_comes_back() {
    let writes = writes_beside_a_stalled_core();
    let cluster = ensemble_with(2, Shape::default());
    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.server(follower).client(LONG_SESSION_MS).create("/node", b"", 0).expect("a node");
    let Some(hang) = hang::hang_thread(cluster.server(leader).pid(), THREAD) else { return };
    for when in ["before the pause is noticed", "afterwards"] {
        assert_eq!(write_for(cluster.address(follower), "/node", writes).0, writes, "{when}");
        cluster.server(leader).await_log(&[PAUSED]);
    }
    // The kernel tells of this one while nobody listens.
    let _waiting = client::dial(cluster.address(leader));
    drop(hang);
    assert_eq!(write_for(cluster.address(leader), "/node", 1).0, 1, "when it runs again");
}

/// For how long a server says that its client core had not run, milliseconds, and how much it kept for it, MiB.
fn given_up(log: &str) -> Option<(u64, u64)> {
    let (_, told) = log.split_once("has not run for ")?;
    let mut numbers = told.split(' ').filter_map(|word| word.parse().ok());
    Some((numbers.next()?, numbers.next()?))
}

/// R5, S20. Danger: a follower keeps for its stalled core whatever is committed, until it has no memory left; or the core's
/// clients go on from where they were, and never hear what they missed.
#[test]
#[ignore = "needs root"]
fn stalled_follower_client_core_stays_consistent_in_bounded_memory() {
    const WRITES: usize = 24_000;
    const BYTES: usize = 10_000;
    /// Half of what the writes would retain.
    const GROWTH_MEBIBYTES: u64 = 250;
    /// By the server's own count. Its budget is 64 MiB.
    const KEPT_MEBIBYTES_MAX: u64 = 250;
    let cluster = ensemble(Shape::with(&["memoryLimit=1g"]));
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut writer = cluster.server(leader).client(LONG_SESSION_MS);
    writer.create("/told", b"old", 0).expect("a node");
    // Some of them are on the core that will stand still. Their sessions outlive that.
    let mut clients: Vec<Client> = (0..8).map(|_| cluster.server(follower).client(LONG_SESSION_MS)).collect();
    for client in &mut clients {
        client.sync("/");
        client.get("/told", true).expect("the node");
    }
    // What a follower keeps of its history is full then.
    load::set_often(cluster.address(leader), "/often-0", WRITES / 4, BYTES);
    let server = cluster.server(follower);
    let Some(hang) = hang::hang_thread(server.pid(), THREAD) else { return };
    writer.set("/told", b"new", -1).expect("a quorum is there");
    let before = server.resident_kib();
    let begun = Instant::now();
    thread::scope(|scope| {
        for index in 0..4 {
            let address = cluster.address(leader);
            scope.spawn(move || load::set_often(address, &format!("/often-{index}"), WRITES / 4, BYTES));
        }
    });
    let grown = server.resident_kib().saturating_sub(before) / 1_024;
    assert!(grown < GROWTH_MEBIBYTES, "a stalled client core made the follower grow by {grown} MiB");
    server.await_log(&["has not run for "]);
    let (stalled_ms, kept) = given_up(&cluster.log_text(follower)).expect("it is given up");
    println!(
        "{WRITES} writes in {:.1?}: the follower has grown by {grown} MiB; the core was evicted after {stalled_ms} ms, for {kept} MiB",
        begun.elapsed()
    );
    drop(hang);
    let mut told = 0;
    for client in &mut clients {
        match client.next() {
            // The end of a connection says that watches are gone.
            None => {}
            Some(Incoming::Event { kind: 3, path, .. }) if path == "/told" => {
                told += 1;
                client.submit(OpCode::Sync, &client::path_alone("/"));
                client.submit(OpCode::GetData, &client::path_watch("/told", false));
                let _ = client.flush();
                match (client.next(), client.next()) {
                    (Some(_), Some(Incoming::Reply { err: 0, body, .. })) => {
                        assert_eq!(client::data_and_stat(&body).0.as_deref(), Some(&b"new"[..]));
                    }
                    // Or it ends now.
                    (_, None) => {}
                    other => panic!("{other:?} to sync and getData"),
                }
            }
            other => panic!("{other:?} in place of the event"),
        }
    }
    println!("{told} of {} clients heard the event, the others that their connection ended", clients.len());
    assert!(kept < KEPT_MEBIBYTES_MAX, "{kept} MiB were retained for the core before its eviction");
    assert!(stalled_ms > 3500, "a pause of {stalled_ms} ms has disconnected clients");
}
