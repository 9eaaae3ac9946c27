//! Tests of single effects on a member's files and links.

use super::history::FROM_MEMORY_MAX;
use crate::{
    peers::PeerLinks,
    pipeline::tests::fixture::{Fixture, author, write_record, zxid},
};
use bytes::Bytes;
use std::{fs, io::Read, sync::mpsc::channel, time::Duration};
use zkfast_storage::{
    DataDirs,
    data_dirs::logs_in,
    purge,
    records::Records,
    recovery::{RecoveryOptions, recover},
    snapshot::{self, SnapshotOptions},
};
use zkfast_tree::TreeConfig;
use zkfast_wire::{
    Epoch, ErrorCode, OpCode, Packet, SessionId, Txn, TxnHeader, Zxid,
    quorum::{Direction, touches},
};
use zkfast_zab::{Effect, EndReason, Event};

fn cut(fixture: &mut Fixture, zxid: Zxid) {
    fixture.pipeline.carry_out(Effect::Truncate { zxid });
}

/// The records of which there is a copy.
fn saved(dirs: &DataDirs) -> Vec<Zxid> {
    let logs = logs_in(&dirs.logs.join("cut-10000000a")).expect("a folder");
    let zxids = |bytes: Vec<u8>| Records::new(&bytes).map(|record| record.zxid).collect::<Vec<_>>();
    logs.iter().flat_map(|log| zxids(fs::read(&log.path).expect("a file"))).collect()
}

fn check_cut(mut fixture: Fixture, last: u32) {
    assert_eq!(saved(&fixture.dirs), (last + 1..=10).map(zxid).collect::<Vec<_>>());
    assert_eq!(fixture.snapshots(), [Zxid::ZERO], "no snapshot of what was cut off stays");
    assert_eq!(fixture.pipeline.state().last_applied(), zxid(last));
    assert_eq!(fixture.pipeline.owners.log.appended(), zxid(last));
    fixture.pipeline.owners.log.shut();
    let recovered =
        recover(&fixture.dirs, &TreeConfig::default(), &RecoveryOptions::default()).expect("a good log");
    assert_eq!(recovered.last, zxid(last), "what was cut off does not come back");
    assert!(recovered.tree.node(&format!("/{last}")).is_some());
    assert!(recovered.tree.node(&format!("/{}", last + 1)).is_none());
}

/// Danger: each leader change leaves a folder for ever, or a purge removes the last copy of a write.
#[test]
fn only_uncommitted_cuts_are_purged_with_the_history() {
    for has_accepted_loss in [false, true] {
        let mut fixture = Fixture::new(10);
        if has_accepted_loss {
            fixture.pipeline.step(Event::LossAccepted { consent_ms: 0 });
        }
        cut(&mut fixture, zxid(5));
        let mut tree = zkfast_tree::Tree::new(TreeConfig::default());
        let is_kept = [6, 11, 12, 13].map(|counter| {
            tree.set_last_applied(zxid(counter));
            snapshot::write(tree.snapshot(), &fixture.dirs, SnapshotOptions::default(), None)
                .expect("a disk");
            purge::purge(&fixture.dirs, 3, &purge::PurgeMark::default()).expect("a disk");
            fixture.dirs.logs.join("cut-10000000a").exists()
        });
        assert_eq!(is_kept, [true, true, true, has_accepted_loss]);
    }
}

/// Q53, ZOOKEEPER-1549. Danger: a snapshot of what was cut off brings it back with the next start.
#[test]
fn truncation_removes_later_snapshots() {
    let mut fixture = Fixture::new(10);
    let snapshot = fixture.pipeline.owners.store.state.snapshot();
    snapshot::write(snapshot, &fixture.dirs, SnapshotOptions::default(), None).expect("a disk");
    // One that is good for nothing has to go as well: a purge counts it.
    let torn = format!("snapshot.{:x}", zxid(8).0);
    fs::write(fixture.dirs.snapshots.join(torn), b"torn").expect("a disk");
    assert_eq!(fixture.snapshots(), [Zxid::ZERO, zxid(8), zxid(10)]);
    cut(&mut fixture, zxid(5));
    check_cut(fixture, 5);
}

/// The same. Danger: a snapshot that is being written gets its name when the cut is over.
#[test]
fn truncation_waits_for_snapshot_in_progress() {
    let mut fixture = Fixture::new(10);
    let (ends, is_over) = channel::<()>();
    let file = fixture.dirs.snapshots.join(format!("snapshot.{:x}", zxid(10).0));
    let name = fixture.dirs.snapshots.join("written");
    let snapshot = fixture.pipeline.owners.store.state.snapshot();
    let written = snapshot::write(snapshot, &fixture.dirs, SnapshotOptions::default(), None).expect("a disk");
    assert_eq!(written.path, file);
    fs::rename(&file, &name).expect("a name");
    fixture.pipeline.owners.store.state.snapshots.begin_with(move || {
        // Later than a cut that did not wait.
        let _ = is_over.recv_timeout(Duration::from_millis(200));
        fs::rename(&name, &file).expect("a name");
    });
    cut(&mut fixture, zxid(5));
    drop(ends);
    fixture.pipeline.owners.store.state.snapshots.await_threads();
    check_cut(fixture, 5);
}

/// Danger: a server that refuses a snapshot gives its history up, or part of it, before it knows.
#[test]
fn diverged_snapshot_is_rejected_without_changes() {
    let mut fixture = Fixture::known_to(10);
    let mut leader = author();
    write_record(&mut leader, Zxid::new(Epoch(2), 1), "theirs");
    let (_link, _stream) = fixture.receive_snapshot(&mut leader);
    assert!(fixture.pipeline.install_snapshot());
    assert_eq!(fixture.snapshots(), [Zxid::ZERO]);
    assert_eq!(fixture.pipeline.state().last_applied(), zxid(10));
    assert_eq!(fixture.pipeline.owners.log.appended(), zxid(10));
    let names = fs::read_dir(&fixture.dirs.snapshots).expect("a directory").flatten();
    let names: Vec<_> = names.map(|entry| entry.file_name()).collect();
    assert!(!names.iter().any(|name| name.to_string_lossy().ends_with(".tmp")), "{names:?}");
}

/// Danger: a server that learns of a reconfig from a snapshot closes its TLS port.
#[test]
fn installed_snapshot_passes_on_its_tls_ports() {
    let mut fixture = Fixture::new(0);
    let mut leader = author();
    write_record(&mut leader, zxid(1), "theirs");
    let text = "server.1=a:1:2:participant;;a:3\nversion=100000001";
    leader.set_config(text, zxid(1), 0);
    let (_link, _stream) = fixture.receive_snapshot(&mut leader);
    assert!(fixture.pipeline.install_snapshot());
    assert_eq!(fixture.pipeline.owners.store.replication.node().ensemble().members_text(), text);
}

/// Q53, ZOOKEEPER-3642, 4925. Danger: logs and snapshots of before a snapshot are told as part of the history behind it.
#[test]
fn installed_snapshot_supersedes_old_files() {
    let mut fixture = Fixture::new(10);
    let snapshot = fixture.pipeline.owners.store.state.snapshot();
    snapshot::write(snapshot, &fixture.dirs, SnapshotOptions::default(), None).expect("a disk");
    assert_eq!(fixture.snapshots(), [Zxid::ZERO, zxid(10)]);
    let theirs = Zxid::new(Epoch(2), 1);
    let mut leader = author();
    write_record(&mut leader, theirs, "theirs");
    let (_link, _stream) = fixture.receive_snapshot(&mut leader);
    assert!(fixture.pipeline.install_snapshot());
    assert_eq!(fixture.snapshots(), [theirs]);
    let logs = fixture.dirs.logs().expect("a directory");
    assert!(logs.is_empty(), "{logs:?}");
    assert!(
        fixture.dirs.snapshots.join("superseded-200000001/snapshot.0").exists(),
        "nobody asked for a purge"
    );
    assert_eq!(
        saved(&fixture.dirs),
        (1..=10).map(zxid).collect::<Vec<_>>(),
        "it may have been another history"
    );
    assert_eq!(fixture.pipeline.state().last_applied(), theirs);
    let tree = fixture.pipeline.state();
    assert!(tree.node("/theirs").is_some() && tree.node("/10").is_none());
}

/// ZOOKEEPER-2872. Danger: the snapshot of a leader that is gone takes the place of the history that the next leader
/// knows of.
#[test]
fn snapshot_from_closed_link_is_dropped() {
    for is_closed_here in [false, true] {
        let mut fixture = Fixture::new(10);
        let mut leader = author();
        write_record(&mut leader, Zxid::new(Epoch(2), 1), "theirs");
        let (link, _stream) = fixture.receive_snapshot(&mut leader);
        match is_closed_here {
            true => fixture.pipeline.carry_out(Effect::Close { link, because: EndReason::Silent }),
            false => fixture.pipeline.step(Event::Down { link }),
        }
        assert!(fixture.pipeline.install_snapshot(), "its thread has read it to the end");
        assert_eq!(fixture.pipeline.state().last_applied(), zxid(10));
        assert_eq!(fixture.snapshots(), [Zxid::ZERO]);
        let names = fs::read_dir(&fixture.dirs.snapshots).expect("a directory");
        let names: Vec<_> = names.map(|entry| entry.expect("a name").file_name()).collect();
        let left: Vec<_> = names.iter().filter(|name| name.to_string_lossy().contains("snapshot.")).collect();
        assert_eq!(left, ["snapshot.0"], "nothing of it is left lying");
    }
}

/// Danger: the leader's disk hangs while the others commit more than is sent from memory, a learner joins, and is sent from
/// the files what is not in them yet.
#[test]
fn unflushed_records_are_sent_from_memory() {
    let mut fixture = Fixture::new(10);
    let mut next = 10;
    let mut lay = |fixture: &mut Fixture| loop {
        let (kind, session) = (OpCode::Error, SessionId(9));
        let header = TxnHeader { session, cxid: 1, zxid: zxid(next + 1), time_ms: 1, kind };
        let mut record = Vec::new();
        Txn::Error(ErrorCode::NO_NODE).encode_record(&header, &mut record);
        next += 1;
        fixture.pipeline.carry_out(Effect::Append { zxid: zxid(next), record: record.into() });
        if fixture.pipeline.owners.log.has_backlog() {
            return next;
        }
    };
    lay(&mut fixture);
    // Nobody asks how it ends, as if it hung.
    fixture.pipeline.owners.log.flush().expect("a disk");
    fixture.pipeline.owners.log.append_backlog();
    let last = lay(&mut fixture);
    assert!(fixture.pipeline.owners.log.durable() == zxid(10) && last as usize > FROM_MEMORY_MAX + 10);
    let (link, mut learner) = fixture.dial();
    fixture.pipeline.carry_out(Effect::SendHistory {
        link,
        after: zxid(10),
        through: zxid(last),
        committed: zxid(last),
    });
    let end = Event::Transferred { link, through: zxid(last) };
    let reader = std::thread::spawn(move || std::io::copy(&mut learner, &mut std::io::sink()));
    fixture.await_event("the end of the history", |event| (*event == end).then_some(()));
    drop(fixture);
    assert!(reader.join().expect("no panic").is_ok_and(|bytes| bytes > 60 * u64::from(last)));
}

/// Row Q50. Danger: a learner that joins is told COMMIT of a proposal that has no quorum yet, and shows its clients
/// what may never have happened.
#[test]
fn diff_has_commits_only_for_committed_records() {
    // From memory alone, and from the files first.
    for after in [10, 2] {
        let mut fixture = Fixture::new(10);
        fixture.append(5);
        let (link, mut learner) = fixture.dial();
        fixture.pipeline.carry_out(Effect::SendHistory {
            link,
            after: zxid(after),
            through: zxid(15),
            committed: zxid(13),
        });
        let end = Event::Transferred { link, through: zxid(15) };
        fixture.await_event("the end of the history", |event| (*event == end).then_some(()));
        fixture.links().close(link);
        let mut bytes = Vec::new();
        learner.read_to_end(&mut bytes).expect("all that was sent");
        let (mut bytes, mut deliveries) = (Bytes::from(bytes), Vec::new());
        while let Some((packet, taken)) =
            Packet::decode(&bytes, Direction::ToLearner, 1 << 20).expect("packets")
        {
            deliveries.push(match packet {
                Packet::Proposal { zxid, .. } => ("PROPOSAL", zxid),
                Packet::Commit { zxid } => ("COMMIT", zxid),
                other => panic!("{other:?} is no history"),
            });
            bytes = bytes.slice(taken..);
        }
        assert!(bytes.is_empty());
        let mut expected = Vec::new();
        for counter in after + 1..=15 {
            expected.push(("PROPOSAL", zxid(counter)));
            if counter <= 13 {
                expected.push(("COMMIT", zxid(counter)));
            }
        }
        assert_eq!(deliveries, expected, "after {after}");
    }
}

/// Danger: a leader promises a learner history whose files were purged.
#[test]
fn purge_raises_history_floor() {
    let mut fixture = Fixture::new(2);
    for _ in 0..4 {
        fixture.append(1);
        fixture.apply_next();
        let snapshot = fixture.pipeline.owners.store.state.snapshot();
        snapshot::write(snapshot, &fixture.dirs, SnapshotOptions::default(), None).expect("a disk");
    }
    fixture.pipeline.tick();
    assert_eq!(
        fixture.pipeline.owners.store.replication.node().data().history_floor(),
        Some(Zxid::ZERO),
        "nothing was purged"
    );
    let mark = fixture.peers().options.purged.clone();
    purge::purge(&fixture.dirs, 3, &mark).expect("a disk");
    assert_eq!(fixture.snapshots(), [zxid(4), zxid(5), zxid(6)]);
    fixture.pipeline.tick();
    // The fixture's `zab` knows of the first two transactions only.
    assert_eq!(fixture.pipeline.owners.store.replication.node().data().history_floor(), Some(zxid(2)));
    assert_eq!(fixture.peers().history.newly_purged(), None, "once");
}

/// S11. Danger: a lease is renewed for sessions that did not fit into one PING, or the PING is too long for Apache's leader.
#[test]
fn pings_report_all_touched_sessions() {
    let count = 200_000;
    let mut fixture = Fixture::new(1);
    let (link, mut leader) = fixture.dial();
    let touched = (1..=count as i64).map(|session| (SessionId(session), 4000));
    let peers = fixture.pipeline.peers.as_mut().expect("the fixture is a member");
    peers.report_touches(
        &fixture.pipeline.owners.context,
        &fixture.pipeline.owners.store.memory,
        link,
        Zxid::ZERO,
        touched,
    );
    let reader = std::thread::spawn(move || {
        let mut bytes = Vec::new();
        leader.read_to_end(&mut bytes).expect("all that was sent");
        Bytes::from(bytes)
    });
    fixture.links().mark_transferred(link, Zxid::ZERO);
    fixture.await_event("the end", |event| matches!(event, Event::Transferred { .. }).then_some(()));
    fixture.links().close(link);
    let (mut bytes, mut reported) = (reader.join().expect("no panic"), 0);
    while let Some((packet, taken)) =
        Packet::decode(&bytes, Direction::ToLeader, 0xf_ffff).expect("short packets")
    {
        let Packet::Ping { touched: Some(data), .. } = packet else { panic!("{packet:?}") };
        reported += touches(&data).count();
        bytes = bytes.slice(taken..);
    }
    assert_eq!(reported, count);
}

/// Danger: at each change of leader, clients that may read alone are served old state for a moment, and disconnected again.
#[test]
fn read_only_mode_starts_after_delay() {
    let mut fixture = Fixture::new(1);
    let time = fixture.stop_time(1000);
    fixture.peers().options.read_only = true;
    let (peers, context) =
        (fixture.pipeline.peers.as_mut().expect("the fixture is a member"), &fixture.pipeline.owners.context);
    for (ms, is_looking, expected) in
        [(0, true, None), (1999, true, None), (1, true, Some(2000)), (0, false, None), (5000, true, None)]
    {
        time.pass(Duration::from_millis(ms));
        assert_eq!(peers.is_read_only_due(context, is_looking), expected);
    }
}
