//! The schedule of a replay, on a clock that the test sets.

#[path = "../../../tests/replays/sample_log.rs"]
mod sample_log;

use super::*;
use crate::replay::{script, source::Source};
use sample_log::ROUND;
use std::{ops::ControlFlow, sync::mpsc::sync_channel, time::Duration};

/// When the layout is complete.
const BEGIN: Nanos = 7 * SECOND;

/// A sender for the busiest minute of a log. That minute has three rounds, 10 s apart.
fn sender(speed: f64) -> CueSender {
    let home = sample_log::source([0, 1_000_000, 1_010_000, 1_020_000, 3_600_000]);
    let source = Source::open(&home.path().join("data"), None).unwrap();
    let (period, _) = source.survey(Some(Duration::from_secs(60)), |_| ControlFlow::Continue(())).unwrap();
    let (cues, batches) = sync_channel(100);
    script::write(&source, period, 1, cues, || false).unwrap();
    let shared = (Arc::new(SharedByCores::new(1, Arc::default())), Arc::default());
    let recorder = Recorder::new(0, true, sync_channel(1).0);
    let mut sender = CueSender::new(shared, "/top".to_owned(), Some(speed), SECOND, 2, batches, recorder);
    admit(&mut sender, 0);
    assert!(matches!(sender.stage, Stage::LayingOut(_)));
    sender
}

/// The intended times of the cues that are admitted `now`, and when the next is due. The cues are then
/// removed, as if they were answered.
fn admit(sender: &mut CueSender, now: Nanos) -> (Vec<Nanos>, Option<Nanos>) {
    let next = sender.admit(now);
    sender.queued_bytes = 0;
    let admitted = sender.backlogs.iter_mut().flat_map(|backlog| backlog.queue.drain(..));
    (admitted.map(|queued| queued.intended).collect(), next)
}

fn round_at(time: Nanos) -> Vec<Nanos> {
    vec![time; ROUND as usize]
}

/// Danger: the report says "40 times the recorded pace" of a replay that was slower or faster.
#[test]
fn write_is_due_at_its_recorded_time_divided_by_the_speed() {
    for (speed, gap) in [(40.0, 250 * MILLISECOND), (1.0, 10 * SECOND), (0.5, 20 * SECOND)] {
        let (mut sender, second, third) = (sender(speed), BEGIN + gap, BEGIN + 2 * gap);
        assert_eq!(admit(&mut sender, BEGIN), (round_at(BEGIN), Some(second)), "{speed}");
        assert_eq!(admit(&mut sender, second - 1), (Vec::new(), Some(second)), "{speed}");
        assert_eq!(admit(&mut sender, second), (round_at(second), Some(third)), "{speed}");
        assert_eq!(admit(&mut sender, third), (round_at(third), None), "{speed}");
    }
}

/// Danger: a stall shifts the rest of the schedule, or is missing from the response times.
#[test]
fn late_write_keeps_its_time_and_delays_no_other() {
    let (mut sender, second, third) = (sender(40.0), BEGIN + SECOND / 4, BEGIN + SECOND / 2);
    admit(&mut sender, BEGIN);
    assert_eq!(admit(&mut sender, third - 1), (round_at(second), Some(third)));
}
