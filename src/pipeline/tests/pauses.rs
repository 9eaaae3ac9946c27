//! The metric `write_pause_ms`: which key grows, and when.

use super::{fixture::Fixture, write};
use crate::{
    metrics::{counters::BackupCounters, snapshot::Totals},
    pipeline::{StopFlag, disk::log_writer::RESERVE_TIMEOUT_MS, sessions::fanout::KEPT_BYTES},
    runtime::{clock::ManualTime, delivery::Delivery},
};
use std::time::Duration;
use zkfast_wire::{OpCode, Zxid, quorum::Proposals};
use zkfast_zab::Effect;

const TURN_MS: u64 = 10;

/// Takes turns for `duration_ms`. Returns the keys that have grown meanwhile, and by how much.
fn run(fixture: &mut Fixture, time: &ManualTime, duration_ms: u64) -> Vec<(&'static str, u64)> {
    let (pipeline, stop) = (&mut fixture.pipeline, StopFlag::default());
    let counters = pipeline.owners.context.counters.clone();
    let read =
        || Totals::read(std::iter::empty(), &counters, &BackupCounters::default(), &Default::default());
    pipeline.work(&stop).expect("a disk");
    let before = read();
    for _ in 0..duration_ms / TURN_MS {
        time.pass(Duration::from_millis(TURN_MS));
        pipeline.work(&stop).expect("a disk");
    }
    read().since(&before).write_pauses.into_iter().filter(|(_, ms)| *ms > 0).collect()
}

/// Danger: an idle server shows a pause; a pause shows only when it ends; or its time goes on after that.
#[test]
fn pause_counts_only_while_a_request_waits_for_it() {
    let mut fixture = Fixture::new(0);
    let time = fixture.stop_time(1000);
    fixture.use_up_the_log();
    fixture.alone();
    assert_eq!(run(&mut fixture, time, 500), []);
    assert!(fixture.pipeline.is_paused());
    fixture.submissions.push(write(OpCode::SetData)).expect("room");
    assert_eq!(run(&mut fixture, time, 300), [("log_preallocation", 300)]);
    let left_ms = RESERVE_TIMEOUT_MS - 800;
    assert_eq!(run(&mut fixture, time, left_ms + 100), [("log_preallocation", left_ms)]);
}

/// Danger: a hung disk shows under another key, or not before it responds again.
#[test]
fn hung_disk_counts_as_slow_disk() {
    let mut fixture = Fixture::new(0);
    let time = fixture.stop_time(1000);
    fixture.use_up_the_log();
    let log = &mut fixture.alone().owners.log;
    let record = |zxid| Proposals::single(Zxid(zxid), vec![0; 1000].into());
    // A short write is left to the pipeline's own thread, which this test lacks. So it never ends.
    log.append(&record(1));
    log.flush().expect("a disk");
    (2..200).for_each(|zxid| log.append(&record(zxid)));
    fixture.submissions.push(write(OpCode::SetData)).expect("room");
    assert_eq!(run(&mut fixture, time, 3000), [("slow_disk", 3000)]);
}

/// Danger: the turns that end early, for a stalled reader, count nothing.
#[test]
fn stalled_snapshot_writer_counts_as_stalled_helper() {
    let mut fixture = Fixture::new(1);
    let time = fixture.stop_time(1000);
    let mut reader = fixture.alone().owners.store.state.moving_reader();
    for _ in 0..2 {
        fixture.pipeline.owners.store.state.applied_bytes += KEPT_BYTES;
        assert_eq!(run(&mut fixture, time, TURN_MS), []);
    }
    fixture.submissions.push(write(OpCode::SetData)).expect("room");
    assert_eq!(run(&mut fixture, time, 200), [("stalled_helper", 200)]);
    reader.idle();
    assert_eq!(run(&mut fixture, time, 200), []);
}

/// Danger: a write that was forwarded before the leader failed is in no lane, so its wait counts nothing.
#[test]
fn forwarded_write_counts_during_a_leader_change() {
    let mut fixture = Fixture::new(1);
    let time = fixture.stop_time(1000);
    fixture.follow();
    fixture.pipeline.submit(0, write(OpCode::CloseSession));
    assert!(!fixture.take_deliveries().iter().any(|delivery| matches!(delivery, Delivery::Failed { .. })));
    fixture.pipeline.carry_out(Effect::Suspend);
    assert_eq!(run(&mut fixture, time, 100), [("leader_change", 100)]);
}

/// Danger: ordinary small writes fill no queue, so no key grows while all of them stand still.
#[test]
fn single_write_that_does_not_commit_counts_after_a_moment() {
    let mut fixture = Fixture::new(1);
    let time = fixture.stop_time(1000);
    fixture.follow();
    assert_eq!(run(&mut fixture, time, 500), []);
    fixture.pipeline.submit(0, write(OpCode::CloseSession));
    assert_eq!(run(&mut fixture, time, 200), []);
    assert_eq!(run(&mut fixture, time, 300), [("forwarded_writes", 300)]);
}
