//! Tests of the turn, and the [`fixture`] that all pipeline tests share.

mod budgets;
pub(super) mod fixture;
mod memory;
mod nothing_left;
mod pauses;
mod sleeps;
mod write_paths;

use super::{StopFlag, disk::log_writer::RESERVE_TIMEOUT_MS, pause::Pause, sessions::fanout::KEPT_BYTES};
use crate::runtime::{
    delivery::{CloseReason, Delivery},
    submission::{Submission, Touched, Write},
};
use bytes::Bytes;
use fixture::{Fixture, reply_address, zxid};
use std::time::Duration;
use zkfast_wire::{OpCode, SessionId, Zxid};

fn write(op: OpCode) -> Submission {
    Submission::Write(Write {
        reply_to: reply_address(1),
        session: SessionId(1),
        op,
        body: Bytes::new(),
        identities: [].into(),
        draft: None,
    })
}

/// ZOOKEEPER-1549. Danger: a server that stops without a role leaves a snapshot of what was never committed, which
/// no cut of the log takes back.
#[test]
fn uncommitted_state_is_not_snapshotted() {
    let mut fixture = Fixture::new(3);
    fixture.append(1);
    fixture.apply_next();
    assert_eq!(fixture.pipeline.state().last_applied(), zxid(4));
    let Fixture { pipeline, dirs, .. } = fixture;
    pipeline.end().expect("a disk");
    let snapshots = dirs.snapshots().expect("a directory").into_iter();
    assert_eq!(snapshots.map(|file| file.zxid).collect::<Vec<_>>(), [Zxid::ZERO]);
}

/// R15. Danger: the log waits for the next segment and hears that there is no space; then there is some, of which
/// nothing is reserved yet; and a second check accepts a record that the disk may not take.
#[test]
fn a_request_is_taken_or_refused_by_one_check_of_the_disk() {
    let check = |submission, is_refused: fn(&Delivery) -> bool| {
        let mut fixture = Fixture::new(1);
        let shared = fixture.use_up_the_log();
        fixture.lead();
        shared.find_space_after(1);
        let pipeline = &mut fixture.pipeline;
        pipeline.submit(0, submission);
        assert!(!shared.space_is_low(), "there is space by now");
        assert_eq!(pipeline.owners.context.counters.refused_for_space.get(), 1);
        assert_eq!(pipeline.owners.store.state.pending_count(), 0);
        pipeline.role.send_batch(&mut pipeline.owners);
        let deliveries = fixture.take_deliveries();
        assert!(deliveries.len() == 1 && is_refused(&deliveries[0]), "{deliveries:?}");
    };
    let is_failed = |delivery: &Delivery| matches!(delivery, Delivery::Failed { .. });
    check(write(OpCode::SetData), is_failed);
    check(write(OpCode::CloseSession), is_failed);
    check(
        Submission::OpenSession { connection: reply_address(1).connection, timeout_ms: 4000 },
        |delivery| matches!(delivery, Delivery::Close { reason: CloseReason::NoSpace, .. }),
    );
}

/// R15. Danger: the pipeline stalls while the helper looks for space; or it takes requests for which there may be none; or
/// it never takes any again, because the helper hangs.
#[test]
fn missing_segment_blocks_requests_but_not_turns() {
    let mut fixture = Fixture::new(1);
    fixture.use_up_the_log();
    for (now_ms, is_paused) in [(0, true), (RESERVE_TIMEOUT_MS - 1, true), (RESERVE_TIMEOUT_MS, false)] {
        fixture.pipeline.owners.log.check_space(true, now_ms, || false);
        assert_eq!(fixture.pipeline.pause(), is_paused.then_some(Pause::LogPreallocation), "at {now_ms} ms");
    }
}

/// R16. Danger: the machine's clock is corrected, and all sessions expire at once, or none any more. Transactions do
/// have the new time (T15), which shows that the clock leapt.
#[test]
fn wall_clock_jump_does_not_affect_expiry() {
    const TICK_MS: u32 = 100;
    const TIMEOUT_MS: u32 = 300;
    const YEAR_MS: i64 = 365 * 24 * 3600 * 1000;
    let (session, stop) = (SessionId(5), StopFlag::default());
    for leap_ms in [YEAR_MS, -YEAR_MS] {
        let mut fixture = Fixture::new(0);
        fixture.make_session(session, TIMEOUT_MS as i32);
        let time = fixture.stop_time(TICK_MS);
        let pipeline = fixture.alone();
        pipeline
            .owners
            .clients
            .sessions
            .track_all(pipeline.owners.store.state.tree(), pipeline.owners.context.now_ms);
        pipeline.work(&stop).expect("a disk");
        time.leap(leap_ms);
        let mut lived_ms = 0;
        // Until its end is ordered: to write it takes real time.
        while pipeline.owners.store.state.pending_count() == 0 {
            assert!(lived_ms <= TIMEOUT_MS + 2 * TICK_MS, "{leap_ms} ms: it never expires");
            time.pass(Duration::from_millis(10));
            lived_ms += 10;
            pipeline.work(&stop).expect("a disk");
        }
        assert!(lived_ms >= TIMEOUT_MS, "{leap_ms} ms: gone after {lived_ms}");
        assert_eq!(
            pipeline.owners.context.wall_ms,
            leap_ms + i64::from(lived_ms),
            "transactions have the new time"
        );
    }
}

/// S3. Danger: the last word of a connection is heard twice, and between the two its session got another timeout.
#[test]
fn copy_of_last_touch_counts_only_before_disconnect() {
    for (is_ahead, expected_ms) in [(true, 5000..20_000), (false, 40_000..60_000)] {
        let (session, connection) = (SessionId(5), reply_address(1).connection);
        let mut fixture = Fixture::new(0);
        fixture.make_session(session, 4000);
        let copy = Touched { connection, session, timeout_ms: 4000, at_ms: 1000, is_copy: true };
        fixture.touches.push(vec![copy]).expect("room");
        let pipeline = fixture.alone();
        match is_ahead {
            true => pipeline.owners.clients.sessions.attach(session, connection),
            false => pipeline.owners.clients.sessions.track(session, 40_000, 1100),
        }
        pipeline.role.take_touches(&mut pipeline.owners);
        let (deadline_ms, _) = pipeline.owners.clients.sessions.deadlines().next().expect("a deadline");
        assert!(expected_ms.contains(&deadline_ms), "{deadline_ms}");
    }
}

/// Danger: the disk hangs, the log takes no more, and sessions expire whose clients speak all the time, for that is told behind
/// their writes.
#[test]
fn touches_are_taken_while_disk_hangs() {
    let session = SessionId(5);
    let mut fixture = Fixture::new(0);
    fixture.make_session(session, 4000);
    let connection = reply_address(1).connection;
    let touch = |at_ms| vec![Touched { connection, session, timeout_ms: 4000, at_ms, is_copy: false }];
    fixture.touches.push(touch(5000)).expect("room");
    fixture.use_up_the_log();
    let pipeline = fixture.alone();
    let mut zxids = (9..).map(Zxid);
    while !pipeline.owners.log.has_backlog() {
        pipeline.owners.log.append(&zkfast_wire::quorum::Proposals::single(
            zxids.next().expect("no end"),
            vec![0; 1000].into(),
        ));
    }
    pipeline.owners.clients.sessions.track(session, 4000, 1);
    pipeline.tick();
    assert_eq!(pipeline.pause(), Some(Pause::SlowDisk));
    let deadlines: Vec<i64> = pipeline.owners.clients.sessions.deadlines().map(|(at_ms, _)| at_ms).collect();
    assert!(deadlines.iter().all(|at_ms| *at_ms >= 9000), "{deadlines:?}");
}

/// Danger: after a pause of the whole process (SIGSTOP, a suspended machine) sessions expire whose clients have sent pings
/// all the time: those lie unread in the sockets.
#[test]
fn after_a_pause_of_the_process_no_session_expires_in_the_first_tick() {
    let mut fixture = Fixture::new(0);
    let (sessions, mut now_ms) = (&mut fixture.pipeline.owners.clients.sessions, 0);
    let mut expires_after = |ms| {
        now_ms += ms;
        sessions.begin_expiry(now_ms);
        let is_expiring = sessions.is_expiring();
        assert_eq!(sessions.pop_expired(), None);
        is_expiring
    };
    assert!(expires_after(1000));
    assert!(!expires_after(5000));
    assert!(expires_after(5000), "it is put off once, though the server is paused again");
    assert!(expires_after(1000));
    assert!(!expires_after(5000), "a new pause");
}

/// S3, S11. Danger: a client comes back with a shorter timeout and dies. Then its old core says that it was heard of there, and
/// its locks stay for as long as the old timeout was.
#[test]
fn late_touch_of_abandoned_connection_is_ignored() {
    let mut fixture = Fixture::new(1);
    let (session, old) = (SessionId(5), reply_address(1).connection);
    let new = crate::runtime::reply_address::ConnectionId { slot: 8, ..old };
    let sessions = &mut fixture.pipeline.owners.clients.sessions;
    let touch = |connection| Touched { connection, session, timeout_ms: 100_000, at_ms: 1, is_copy: false };
    sessions.attach(session, old);
    assert!(sessions.is_current(&touch(old)));
    assert_eq!(sessions.leave(session), Some(old));
    sessions.attach(session, new);
    sessions.disconnect(session, new);
    assert!(!sessions.is_current(&touch(old)) && sessions.is_current(&touch(new)));
}

/// Danger: what is kept for a core that is stopped in the middle of a turn grows without a bound.
#[test]
fn pipeline_takes_no_requests_while_waiting_for_core() {
    let mut fixture = Fixture::new(1);
    let (time, stop) = (fixture.stop_time(1000), StopFlag::default());
    let pipeline = fixture.alone();
    let mut reader = pipeline.owners.store.state.reader_of(0);
    assert!(reader.activate());
    pipeline.owners.clients.fanout.send_to_core(0, Delivery::View(Zxid(1)));
    pipeline.owners.store.state.applied_bytes += KEPT_BYTES;
    while !pipeline.owners.clients.fanout.is_evicted(0) {
        assert!(pipeline.owners.context.now_ms < 10_000, "it is never evicted");
        time.pass(Duration::from_millis(10));
        pipeline.work(&stop).expect("a disk");
    }
    pipeline.work(&stop).expect("a disk");
    assert_eq!(pipeline.pause(), None, "the other cores are served");
    pipeline.owners.store.state.applied_bytes += KEPT_BYTES;
    pipeline.work(&stop).expect("a disk");
    assert_eq!(pipeline.pause(), Some(Pause::StalledClientCore));
}
