//! Keeps the old versions that pinned readers retain within the free memory.
//!
//! A snapshot, and a voter's copy of the tree, would only start again if they were cancelled. So the server
//! slows its writes for such a *needed* reader, and cancels only one that makes no progress. An *optional*
//! reader, such as a backup, is cancelled instead. In an ensemble, the leader decides whose credit it
//! obeys.
//!
//! A reader frees its versions only when it ends. If writes could use up all room at once, they would then
//! stand still until that end. So they get half of the room at once, and the rest as the reader advances.
//!
//! Writes must not stop for seconds, or their clients disconnect. But a slow disk advances in steps, and the
//! room can vanish: other memory grows, or a follower receives the writes that were already on their way. So
//! a [`Trickle`] of writes continues in any case, until the memory is used up.

use super::{
    Mark,
    gauge::{Measurement, TreeMemory},
};
use zkfast_config::MemoryBudget;

/// Without room, a reader's progress still earns one part in this many of the limit.
const LEAST_DIVISOR: u64 = 32;

/// After writes have overdrawn their credit, the reader needs at most 1/8 of its work to earn new credit.
const DEBT_DIVISOR: u64 = 8;

/// Bytes per second: about 250 small writes or new sessions. It takes 4 MiB in a minute.
const TRICKLE_RATE: u64 = 64 << 10;

/// When a measurement was taken.
#[derive(Clone, Copy, Debug, Default)]
pub struct Moment {
    pub now_ms: u64,
    /// About the size of all writes that were applied since the start.
    pub written_bytes: u64,
}

/// What must happen to the readers after a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReaderVerdict {
    /// They have room.
    Continue,
    /// No reader is needed, and the optional ones retain too much.
    CancelOptional,
    /// Writes wait for the slowest needed reader, which has not advanced for so many milliseconds.
    Short { stalled_ms: u64 },
}

/// A token bucket for the writes while their allowance is used up. It counts written bytes, because the
/// growth that they cause shows late and in large steps.
#[derive(Debug, Default)]
struct Trickle {
    balance: i64,
    /// The last step, if the allowance was used up then.
    last: Option<Moment>,
}

impl Trickle {
    /// Returns the bytes that may be written.
    fn step(&mut self, now: Moment, is_needed: bool) -> u64 {
        let last = std::mem::replace(&mut self.last, is_needed.then_some(now));
        self.balance = last.map_or(0, |last| {
            let earned = (now.now_ms - last.now_ms) * TRICKLE_RATE / 1000;
            let spent = now.written_bytes - last.written_bytes;
            (self.balance + earned as i64 - spent as i64).min(TRICKLE_RATE as i64)
        });
        self.balance.max(0) as u64
    }

    /// Makes one large write delay the next writes by at most 1 s.
    fn limit_debt(&mut self) {
        self.balance = self.balance.max(-(TRICKLE_RATE as i64));
    }
}

/// All sizes are bytes. The *footprint* is the tree, its old versions and the gaps among them. Deletes do not
/// raise it, and gaps count because compaction cannot move old versions.
#[derive(Debug, Default)]
pub struct Brake {
    /// The smallest footprint since readers last retained nothing.
    least_footprint: u64,
    /// How far the footprint may grow beyond that, until the slowest needed reader advances.
    allowed: u64,
    /// The progress of that reader, and since when it has been there, in milliseconds.
    slowest: Option<(f32, u64)>,
    trickle: Trickle,
    credit: Option<u64>,
    is_overrun: bool,
}

impl Brake {
    /// The bytes of writes that may be applied before the next step. `None` without a needed reader.
    #[inline]
    pub const fn credit(&self) -> Option<u64> {
        self.credit
    }

    /// Whether the writes have used up the memory despite the credit, so that a learner must stop reading
    /// them.
    #[inline]
    pub const fn is_overrun(&self) -> bool {
        self.is_overrun
    }

    /// Follows a measurement. `readers` counts the old versions of each reader, and only the gaps in the
    /// heap. `progress` is that of the slowest needed reader, from 0 to 1.
    pub fn step(
        &mut self,
        size: Measurement,
        readers: TreeMemory,
        progress: Option<f32>,
        now: Moment,
    ) -> ReaderVerdict {
        let (taken, least) = (self.measure_growth(readers), least_bytes(size));
        let is_used_up = size.room(Mark::Last) == 0;
        let Some(progress) = progress.filter(|_| size.limit_bytes < u64::MAX) else {
            *self = Self { least_footprint: self.least_footprint, ..Self::default() };
            let is_too_much = is_used_up || taken >= least && size.room(Mark::Full) == 0;
            return if is_too_much { ReaderVerdict::CancelOptional } else { ReaderVerdict::Continue };
        };
        let stalled_ms = self.follow(progress, taken, size, now.now_ms);
        let allowance = self.allowed.saturating_sub(taken);
        let trickle = self.trickle.step(now, allowance == 0);
        if size.room(Mark::Full) > 0 {
            self.trickle.limit_debt();
        }
        self.is_overrun = is_used_up && taken > least;
        let credit = if self.is_overrun { 0 } else { allowance.max(trickle) };
        self.credit = Some(credit);
        // A tiny credit counts as short: it slows all writes, even those that create no old version.
        if credit > least / DEBT_DIVISOR {
            ReaderVerdict::Continue
        } else {
            ReaderVerdict::Short { stalled_ms }
        }
    }

    /// The growth of the footprint that the readers have caused.
    fn measure_growth(&mut self, TreeMemory { live, retained, gaps }: TreeMemory) -> u64 {
        let footprint = live + retained + gaps;
        self.least_footprint = if retained == 0 { footprint } else { self.least_footprint.min(footprint) };
        footprint - self.least_footprint.max(live)
    }

    /// Divides the room evenly over the work that the reader has left. Returns for how many milliseconds it
    /// has not advanced.
    fn follow(&mut self, progress: f32, taken: u64, size: Measurement, now_ms: u64) -> u64 {
        let (budget, room) = (MemoryBudget::of(size.limit_bytes), size.room(Mark::Borrow));
        // Half of the memory below the last mark is left for the trickle, so that small writes continue.
        let [least, queued] =
            [least_bytes(size), queued_bytes_max(budget)].map(|bytes| bytes.min(size.room(Mark::Last) / 2));
        if self.slowest.is_none() {
            // Every later write waits for those that are queued already.
            self.allowed = taken + (room / 2).max(queued);
        }
        let (before, since_ms) = self.slowest.unwrap_or((progress, now_ms));
        let advance = (progress - before).max(0.0);
        let part = (advance / (1.0 - before).max(f32::EPSILON)).min(1.0);
        let earned = (room as f32 * part).max(least as f32 * advance) as u64;
        let carried = self.allowed.max(taken.saturating_sub(least / DEBT_DIVISOR));
        self.allowed = (carried + earned).clamp((taken + room) / 2, taken + room.max(queued));
        let since_ms = if progress.to_bits() == before.to_bits() { since_ms } else { now_ms };
        self.slowest = Some((progress, since_ms));
        now_ms - since_ms
    }
}

const fn least_bytes(size: Measurement) -> u64 {
    size.limit_bytes / LEAST_DIVISOR
}

/// The most bytes of writes that wait for admission or for their commit, while no credit is short.
#[inline]
pub const fn queued_bytes_max(budget: MemoryBudget) -> u64 {
    (budget.request_bytes() + budget.in_flight_bytes()) as u64
}
