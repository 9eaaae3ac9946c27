//! Clients do not notice a leader change: they keep their connections, a leader hands over, and a deposed one answers no sync.

use crate::{
    LONG_SESSION_MS, SHORT_SESSION_MS, UNREACHED_TICKS,
    harness::{
        history::Syncs,
        load::{Load, Plan},
    },
    leadership::rollover::keep_busy,
    recovery::{catch_up::same_state, idle::IdleHolder},
    rounds, summary,
};
use std::{
    fs,
    sync::atomic::{AtomicBool, AtomicI32, Ordering},
    thread,
    time::{Duration, Instant},
};
use support::{
    Client, DEADLINE, Handshake, Incoming, Kind, SetOnDrop, await_that, client,
    cluster::{Cluster, Shape},
    http,
    proxy::Way,
    script,
};
use zkfast_wire::OpCode;

const EPHEMERAL: i32 = 1;
const NODE_CREATED: i32 = 1;

fn others(cluster: &Cluster, than: usize) -> Vec<usize> {
    (0..cluster.size()).filter(|index| *index != than).collect()
}

/// Runs `change` while clients of these servers pipeline verified writes, syncs and reads, each with a watch and an ephemeral.
/// None may lose its connection. Returns the longest pause of a client.
pub fn unnoticed(
    cluster: &mut Cluster,
    servers: &[usize],
    name: &str,
    change: impl FnOnce(&mut Cluster),
) -> Duration {
    let (is_over, late) = (AtomicBool::new(false), format!("/{name}"));
    let sets: Vec<_> = servers.iter().map(|_| AtomicI32::new(0)).collect();
    let await_sets = || {
        for count in &sets {
            let wanted = count.load(Ordering::Relaxed) + 50;
            await_that("each client has written", || count.load(Ordering::Relaxed) >= wanted);
        }
    };
    thread::scope(|scope| {
        let stop = SetOnDrop(&is_over);
        let writers: Vec<_> = (servers.iter().zip(&sets))
            .map(|(index, count)| {
                let (mut client, path) =
                    (cluster.server(*index).client(LONG_SESSION_MS), format!("/{name}-{index}"));
                client.create(&path, b"", EPHEMERAL).expect("a node");
                client.exists(&late, true).expect_err("not there yet");
                let is_over = &is_over;
                scope.spawn(move || {
                    let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
                    let client = keep_busy(client, &path, |sets| {
                        count.store(sets, Ordering::Relaxed);
                        longest = longest.max(std::mem::replace(&mut last, Instant::now()).elapsed());
                        !is_over.load(Ordering::Relaxed)
                    });
                    (client, longest)
                })
            })
            .collect();
        await_sets();
        change(cluster);
        await_sets();
        drop(stop);
        let (mut clients, pauses): (Vec<Client>, Vec<Duration>) =
            writers.into_iter().map(|writer| writer.join().expect("a client notices nothing")).unzip();
        clients[0].create(&late, b"", 0).expect("a node");
        for mut client in clients {
            assert_eq!(client.event(), (NODE_CREATED, late.clone()), "a watch from before");
            client.close();
        }
        pauses.into_iter().max().expect("a client")
    })
}

/// Q59. Danger: a leader's end closes the connections on other servers, or a write that was under way is lost, repeated or
/// overtaken.
#[test]
fn the_clients_of_other_servers_notice_neither_a_stop_nor_a_kill() {
    let mut cluster = Cluster::start(&[Kind::Zkfast; 4], Shape { observers: 1, ..Shape::default() });
    for (how, end) in [("stop", Cluster::stop as fn(&mut Cluster, usize)), ("kill", Cluster::kill)] {
        let mut pauses = Vec::new();
        for round in 0..rounds(2) {
            let leader = cluster.leader();
            let survivors = others(&cluster, leader);
            let handovers =
                |cluster: &Cluster| cluster.log_text(leader).matches("this leader hands over").count();
            let before = handovers(&cluster);
            pauses.push(unnoticed(&mut cluster, &survivors, &format!("{how}{round}"), |cluster| {
                end(cluster, leader)
            }));
            assert_eq!(handovers(&cluster) > before, how == "stop");
            cluster.join(leader);
        }
        println!("{how} of the leader, longest pause of a client: {}", summary(&pauses));
    }
    same_state(&cluster);
}

/// Danger: a restart of one server after the other, under load, loses a write or a session.
#[test]
fn a_rolling_restart_loses_nothing() {
    roll(support::program(), [Kind::Zkfast; 3]);
}

/// The runbook's upgrade, and the way back, under load. `ZKFAST_OLD_PROGRAM` names the earlier build. Danger: the two builds do
/// not understand each other, whichever leads.
#[test]
#[ignore = "tests/run --long upgrade"]
fn a_rolling_upgrade_and_downgrade_lose_nothing() {
    let Some(old) = old_program() else { return };
    roll(&old, [Kind::Zkfast; 3]);
}

/// The same beside an Apache member, which has the lowest id and then the highest, so that it follows and leads.
#[test]
#[ignore = "tests/run --long upgrade"]
fn a_rolling_upgrade_beside_apache_loses_nothing() {
    let Some(old) = old_program() else { return };
    roll(&old, [Kind::Apache, Kind::Zkfast, Kind::Zkfast]);
    roll(&old, [Kind::Zkfast, Kind::Zkfast, Kind::Apache]);
}

/// The earlier build. Without one, the test is reported as skipped.
fn old_program() -> Option<String> {
    let Some(old) = std::env::var("ZKFAST_OLD_PROGRAM").ok().filter(|path| !path.is_empty()) else {
        support::skip::long_only("upgrade");
        return None;
    };
    let [old_bytes, new_bytes] = [&old, support::program()].map(|path| fs::read(path).expect(path));
    assert!(old_bytes != new_bytes, "ZKFAST_OLD_PROGRAM is the build under test");
    Some(old)
}

/// Starts three servers of the program `old`. Restarts each with the program under test, and then each with `old`.
/// Does so first with an idle client, and then under load. An Apache member is restarted as it is.
fn roll(old: &str, kinds: [Kind; 3]) {
    let launch = |cluster: &mut Cluster, index: usize, program: &str| {
        if kinds[index] == Kind::Apache {
            return cluster.launch(index);
        }
        // The shell puts this program in place of the first word.
        let launcher = ["sh", "-c", r#"shift; exec "$0" "$@""#, program].map(String::from).to_vec();
        let myid = cluster.data_dir(index).join("myid");
        fs::create_dir_all(cluster.data_dir(index)).expect("a directory");
        cluster.launch_behind(index, launcher, &myid);
        let (link, wanted) =
            (format!("/proc/{}/exe", cluster.server(index).pid()), fs::canonicalize(program).expect(program));
        await_that(&format!("the server runs {program}"), || {
            fs::read_link(&link).is_ok_and(|path| path == wanted)
        });
    };
    let mut cluster = Cluster::new(&kinds, Shape::default());
    (0..3).for_each(|index| launch(&mut cluster, index, old));
    cluster.await_all();
    // Up with the leader last, and back with the leader first.
    let restart_all = |cluster: &mut Cluster, check: &mut dyn FnMut(&Cluster)| {
        for (program, leader_place) in [(support::program(), 2), (old, 0)] {
            let leader = cluster.leader();
            let mut order = others(cluster, leader);
            order.insert(leader_place, leader);
            for index in order {
                if program != old && kinds[index] == Kind::Zkfast {
                    // The first step of an upgrade: the new check beside the old server.
                    script::run(support::zkfast(&["check"]).arg(cluster.zoo_cfg(index)))
                        .expect(0, &["valid checksum"]);
                }
                cluster.stop(index);
                launch(cluster, index, program);
                cluster.await_all();
                check(cluster);
            }
        }
    };
    let mut holder = IdleHolder::new(&cluster);
    restart_all(&mut cluster, &mut |cluster| holder.check(cluster));
    holder.finish(&cluster);
    let load = Load::start(&cluster, Plan { moves_one_in: 20, ..Plan::default() });
    restart_all(&mut cluster, &mut |_| load.await_writes(100));
    let report = load.finish(&cluster, Syncs::AreFresh);
    assert_eq!(report.expired, 0, "seed {}: sessions are lost", report.seed);
}

/// Danger: the key does nothing.
#[test]
fn without_keep_client_connections_a_leader_change_disconnects() {
    let mut cluster = Cluster::start(&[Kind::Zkfast; 3], Shape::with(&["keepClientConnections=false"]));
    let mut client = cluster.server(cluster.follower()).client(LONG_SESSION_MS);
    cluster.kill(cluster.leader());
    cluster.await_all();
    assert_eq!(client.try_create("/after"), None);
}

/// S12. Danger: a write is delayed on its way through a follower, and its client goes on elsewhere. The next leader does not know
/// that, and applies the write after the client has seen that it is not there.
#[test]
fn a_write_on_a_connection_that_was_left_does_not_reach_the_next_leader() {
    let shape = Shape { proxied: true, sync_limit_ticks: Some(50), ..Shape::default() };
    let mut cluster = Cluster::start(&[Kind::Zkfast; 3], shape);
    let leader = cluster.leader();
    let [first, second] = others(&cluster, leader)[..] else { panic!("three servers") };
    let mut left = cluster.server(first).client(LONG_SESSION_MS);
    left.create("/value", b"", 0).expect("a node");
    cluster.set_way(first, leader, Way::Hold);
    cluster.set_way(leader, first, Way::Hold);
    left.submit(OpCode::SetData, &client::set("/value", Some(b"late"), -1));
    left.flush().expect("an open connection");
    let mut moved = cluster.resume(second, &left.ticket()).expect("its session");
    assert_eq!(moved.exists("/value", false).expect("the node").version, 0);
    // Its client says nothing more, so the first server is the first to act for the session.
    cluster.kill(leader);
    cluster.break_links(leader);
    assert!(left.next().is_none(), "the connection that was left is closed");
    cluster.await_all();
    assert_eq!(moved.set("/value", b"newer", -1).expect("the session's own server").version, 1);
}

/// S3. Danger: the next leader knows only a session's first timeout, and expires a connected client that has a longer one.
#[test]
fn the_timeout_of_a_resumed_session_outlives_the_leader() {
    let mut cluster = Cluster::start(&[Kind::Zkfast; 3], Shape::default());
    let leader = cluster.leader();
    let resumed = others(&cluster, leader).into_iter().map(|index| {
        let first = cluster.server(index).client(SHORT_SESSION_MS);
        cluster
            .resume(index, &Handshake { timeout_ms: LONG_SESSION_MS, ..first.ticket() })
            .expect("its session")
    });
    let resumed: Vec<Client> = resumed.collect();
    let mut witness = cluster.server(cluster.follower()).client(LONG_SESSION_MS);
    cluster.kill(leader);
    // A session with the first timeout expires after those would.
    witness.create("/elected", b"", 0).expect("the next leader");
    let mut short = cluster.server(cluster.leader()).client(SHORT_SESSION_MS + 500);
    short.create("/short", b"", EPHEMERAL).expect("a node");
    let mut watcher = cluster.server(cluster.leader()).client(LONG_SESSION_MS);
    if watcher.exists("/short", true).is_ok() {
        watcher.event();
    }
    for (number, mut client) in resumed.into_iter().enumerate() {
        assert_eq!(client.try_create(&format!("/alive-{number}")), Some(Ok(())));
    }
}

/// One round: the leader is cut off unawares, the others write, and its client syncs and reads. Whether that read is stale.
fn reads_stale(cluster: &Cluster, wait: Duration) -> bool {
    let old = cluster.leader();
    let mut reader = cluster.server(old).client(LONG_SESSION_MS);
    let mut writer = cluster.server(cluster.follower()).client(LONG_SESSION_MS);
    cluster.cut_off_silently(&[old]);
    let version = writer.set("/value", b"", -1).expect("the next leader takes it").version;
    assert_eq!(cluster.mode(old).as_deref(), Some("leader"), "it has not noticed");
    let sync = reader.submit(OpCode::Sync, &client::path_alone("/value"));
    reader.submit(OpCode::GetData, &client::path_watch("/value", false));
    reader.flush().expect("an open connection");
    let is_stale = !reader.is_silent_for(wait)
        && reader.reply(sync).is_ok()
        && {
            matches!(reader.next(), Some(Incoming::Reply { body, .. }) if client::data_and_stat(&body).1.version < version)
        };
    cluster.break_links(old);
    cluster.heal();
    cluster.await_all();
    writer.close();
    is_stale
}

/// S23. Danger: a leader that was replaced answers a sync, and the read after it misses an acknowledged write.
#[test]
fn a_deposed_leader_answers_no_sync() {
    for (line, count, wait) in [
        ("linearizableSync=true", rounds(3), Duration::from_millis(30)),
        ("linearizableSync=false", 1, DEADLINE),
    ] {
        let shape = Shape {
            proxied: true,
            sync_limit_ticks: Some(UNREACHED_TICKS),
            ..Shape::with(&[line, "fastleader.minNotificationInterval=20"])
        };
        let cluster = Cluster::start(&[Kind::Zkfast; 3], shape);
        cluster.server(0).client(LONG_SESSION_MS).create("/value", b"", 0).expect("a node");
        let stale = (0..count).filter(|_| reads_stale(&cluster, wait)).count();
        assert_eq!(stale, usize::from(line.ends_with("false")), "{line}");
    }
}

/// `zkfast handover`: its exit code, and what it printed.
pub fn hand_over(servers: &str, digest: &str) -> (i32, String) {
    let ran = script::run(support::zkfast(&["handover", "--server", servers]).env("ZKFAST_DIGEST", digest));
    (ran.code, ran.text())
}

/// Danger: a handover on request disconnects the leader's own clients, moves nothing, leaves no leader, or is
/// open to a link.
#[test]
fn a_handover_on_request_disconnects_nobody() {
    let lines = ["admin.enableServer=true", "admin.serverPort=0"];
    let mut cluster = Cluster::start(&[Kind::Zkfast; 3], Shape::with(&lines));
    let addresses: Vec<_> = (0..3).map(|index| cluster.server(index).admin_address().to_string()).collect();
    let all = addresses.join(",");
    for round in 0..rounds(2) {
        let old = cluster.leader();
        unnoticed(&mut cluster, &[0, 1, 2], &format!("round{round}"), |cluster| {
            let printed = hand_over(&all, "");
            assert_ne!(cluster.leader(), old);
            assert_eq!(printed, (0, format!("Server {} leads now.\n", cluster.leader() + 1)));
        });
    }
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let is_refused = |servers: &str, digest: &str, why: &str| {
        let (code, printed) = hand_over(servers, digest);
        assert!(code == 1 && printed.contains(why), "{code}: {printed}");
    };
    is_refused(&addresses[follower], "", &format!("server {} does", leader + 1));

    let link = "GET /commands/handover HTTP/1.0\r\nAuthorization: ip\r\n\r\n";
    assert_eq!(http::exchange(cluster.server(leader).admin_address(), link, b"").status, 405);

    cluster.stop(follower);
    await_that("the leader has noticed", || {
        cluster.server(leader).monitor("zk_synced_followers").as_deref() == Some("1")
    });
    is_refused(&all, "", "no quorum without this server");
    assert_eq!(cluster.leader(), leader);
}
