//! Timestamps of the pipeline stages of recent transactions, for diagnosing slow requests afterwards.
//!
//! The pipeline records a milestone once for all transactions that reach it in the same turn or flush, so
//! there is no cost per request. A client core looks a transaction up when its answer was late. Times are
//! whole milliseconds. The last `SLOTS` milliseconds with any activity are kept.

use std::sync::atomic::{
    AtomicU64, AtomicUsize,
    Ordering::{Relaxed, Release},
};
use zkfast_wire::Zxid;

/// The slots for each milestone. One is used for each millisecond with activity, so they cover 16 s of a
/// server that is never idle. All rings together take at most 768 KiB.
const SLOTS: usize = 16_384;

/// The bits of a slot that hold the time. It wraps after 3 days.
const TIME_BITS: u32 = 28;
const TIME_MASK: u64 = (1 << TIME_BITS) - 1;

/// From its lowest bit on, a slot holds the zxid's counter, the time, and the low 4 bits of the epoch.
const TIME_SHIFT: u32 = u32::BITS;
const EPOCH_SHIFT: u32 = TIME_SHIFT + TIME_BITS;

/// A stage that a transaction has reached.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Milestone {
    /// The pipeline took it from a client core.
    Taken,
    /// It is prepared, and has its zxid.
    Ordered,
    /// The leader proposed it to this server.
    Proposed,
    /// It is on the disk of this server.
    Durable,
    /// A quorum has it.
    Committed,
    /// The tree has it.
    Applied,
}

const MILESTONES: usize = Milestone::Applied as usize + 1;

/// The times at which transactions reached each milestone. One thread writes at a time, any may read.
#[derive(Debug, Default)]
pub struct StageTimes {
    rings: [StageRing; MILESTONES],
}

#[derive(Debug)]
struct StageRing {
    /// Each slot holds the last transaction of one millisecond.
    slots: Box<[AtomicU64]>,
    /// Slots written so far; the last one may be written again.
    written: AtomicUsize,
}

impl Default for StageRing {
    fn default() -> Self {
        let slots = std::iter::repeat_with(AtomicU64::default).take(SLOTS).collect();
        Self { slots, written: AtomicUsize::new(0) }
    }
}

impl StageTimes {
    /// Records that all transactions up to and including `through` have reached `milestone`. `now_ms` is the server's clock.
    #[inline]
    pub fn note(&self, milestone: Milestone, through: Zxid, now_ms: u64) {
        let ring = &self.rings[milestone as usize];
        let written = ring.written.load(Relaxed);
        let slot = pack(through, now_ms);
        let last = &ring.slots[written.wrapping_sub(1) % SLOTS];
        // Within the same millisecond and epoch, the last slot is overwritten.
        if written > 0 && last.load(Relaxed) >> TIME_SHIFT == slot >> TIME_SHIFT {
            return last.store(slot, Relaxed);
        }
        ring.slots[written % SLOTS].store(slot, Relaxed);
        ring.written.store(written + 1, Release);
    }

    /// How long ago this transaction reached `milestone`, milliseconds; `None` if it did not, or that is too long ago.
    pub fn age_ms(&self, milestone: Milestone, zxid: Zxid, now_ms: u64) -> Option<u64> {
        let ring = &self.rings[milestone as usize];
        let written = ring.written.load(Relaxed);
        let epoch = pack(zxid, 0) >> EPOCH_SHIFT;
        let mut found = None;
        // Search from the newest slot back to the earliest one that covers the transaction.
        for index in (written.saturating_sub(SLOTS)..written).rev() {
            let slot = ring.slots[index % SLOTS].load(Relaxed);
            if slot >> EPOCH_SHIFT != epoch || (slot as u32) < zxid.counter() {
                return found;
            }
            found = Some(now_ms.wrapping_sub(slot >> TIME_SHIFT) & TIME_MASK);
        }
        // If the ring has wrapped, an earlier match may have been overwritten.
        found.filter(|_| written <= SLOTS)
    }
}

#[inline]
fn pack(zxid: Zxid, now_ms: u64) -> u64 {
    zxid.epoch().0.cast_unsigned() << EPOCH_SHIFT
        | (now_ms & TIME_MASK) << TIME_SHIFT
        | u64::from(zxid.counter())
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_wire::Epoch;

    const NOW_MS: u64 = 1_000_000_000;

    fn zxid(counter: u32) -> Zxid {
        Zxid::new(Epoch(7), counter)
    }

    /// Danger: a delay is attributed to the wrong stage, such as the disk instead of the network.
    #[test]
    fn stage_times_are_found_for_any_transaction_of_a_batch() {
        let stage_times = StageTimes::default();
        let age = |counter| stage_times.age_ms(Milestone::Durable, zxid(counter), NOW_MS);
        assert_eq!(age(1), None);
        stage_times.note(Milestone::Durable, Zxid::new(Epoch(6), 99), NOW_MS - 900);
        stage_times.note(Milestone::Durable, zxid(3), NOW_MS - 500);
        stage_times.note(Milestone::Durable, zxid(5), NOW_MS - 500);
        stage_times.note(Milestone::Durable, zxid(9), NOW_MS - 20);
        assert_eq!([1, 3, 5, 6, 9, 10].map(age), [Some(500), Some(500), Some(500), Some(20), Some(20), None]);
        assert_eq!(stage_times.age_ms(Milestone::Applied, zxid(3), NOW_MS), None);
    }

    #[test]
    fn overwritten_stage_times_are_not_reported() {
        let stage_times = StageTimes::default();
        for counter in 1..=SLOTS as u32 + 10 {
            stage_times.note(Milestone::Taken, zxid(counter), u64::from(counter));
        }
        let now_ms = SLOTS as u64 + 10;
        let age = |counter| stage_times.age_ms(Milestone::Taken, zxid(counter), now_ms);
        assert_eq!([5, 10, 11, 12, 13].map(age), [None, None, None, Some(now_ms - 12), Some(now_ms - 13)]);
    }
}
