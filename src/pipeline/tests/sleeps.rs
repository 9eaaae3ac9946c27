//! After which turns the pipeline sleeps, and for how long.

use super::{fixture::Fixture, write};
use crate::pipeline::{StopFlag, Work};
use std::time::Duration;
use zkfast_config::{keys::storage::FlushDelay, limits};
use zkfast_wire::OpCode;

const MS: Duration = Duration::from_millis(1);

/// Submits `count` writes, and takes a turn. Returns its outcome, and the number of ordered writes.
fn turn(fixture: &mut Fixture, count: usize) -> (Work, usize) {
    (0..count).for_each(|_| fixture.submissions.push(write(OpCode::SetData)).expect("room"));
    let work = fixture.pipeline.work(&StopFlag::default()).expect("a disk");
    (work, fixture.pipeline.owners.store.state.pending_count())
}

/// Danger: each write is followed by an empty turn; or the pipeline sleeps while it has more to do.
#[test]
fn only_a_turn_that_leaves_work_is_followed_by_another() {
    let mut fixture = Fixture::new(0);
    fixture.stop_time(1000);
    fixture.alone();
    assert_eq!(turn(&mut fixture, 1), (Work::Idle, 1));
    let mut large = write(OpCode::SetData);
    let crate::runtime::submission::Submission::Write(request) = &mut large else { unreachable!() };
    request.body = vec![0; limits::SUBMITS_PER_TURN << 12].into();
    fixture.submissions.push(large).expect("room");
    assert_eq!(turn(&mut fixture, 1), (Work::Busy, 2));
    assert_eq!(turn(&mut fixture, 0), (Work::Idle, 3));
}

/// Danger: the pipeline spins during a delay, or sleeps beyond its end, because nothing wakes it.
#[test]
fn sleep_ends_with_a_delayed_round_or_flush() {
    let mut fixture = Fixture::delayed(FlushDelay { delay_ms: 30, poll_ms: 10, batch_records_max: 1000 });
    let time = fixture.stop_time(1000);
    fixture.alone();
    for (passed, submitted, ordered, sleep) in
        [(0, 1, 1, 10), (4, 1, 2, 2), (1, 1, 2, 1), (1, 0, 3, 2), (2, 0, 3, 8)]
    {
        time.pass(passed * MS);
        assert_eq!(turn(&mut fixture, submitted), (Work::Idle, ordered));
        let pipeline = &fixture.pipeline;
        assert!(pipeline.may_sleep(&StopFlag::default()) && !pipeline.is_writing());
        assert_eq!([pipeline.sleep_limit(), pipeline.shared_sleep_limit()], [sleep * MS; 2]);
    }
    time.pass(8 * MS);
    turn(&mut fixture, 0);
    assert!(fixture.pipeline.is_writing());
}

/// Danger: with a short syncLimit, a member takes its own delay for a hung disk, and leaves the ensemble.
#[test]
fn delayed_flush_leaves_half_of_sync_limit_to_the_disk() {
    let mut fixture = Fixture::delayed(FlushDelay { delay_ms: 1 << 30, poll_ms: 1 << 30, ..FlushDelay::OFF });
    let time = fixture.stop_time(1000);
    let half_ms = fixture.pipeline.owners.context.sync_limit_ms as u32 / 2;
    fixture.alone();
    for (passed_ms, submitted, is_writing) in [(0, 1, false), (half_ms - 2, 0, false), (2, 0, true)] {
        time.pass(passed_ms * MS);
        turn(&mut fixture, submitted);
        assert_eq!(fixture.pipeline.is_writing(), is_writing);
    }
}
