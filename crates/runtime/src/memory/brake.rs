//! Slows writes so that the old versions which pinned readers retain fit into the free memory.
//!
//! A *pinned* reader stays at one zxid. It is *needed* if it would only start again after a cancellation: a
//! snapshot, or a voter's copy of the tree. The server slows its writes for a needed reader, and cancels it
//! only if it makes no progress. An *optional* reader, such as a backup, is cancelled instead. In an
//! ensemble, the leader decides whose credit it obeys.
//!
//! The *room* is the free memory below [`Mark::Borrow`]. A reader frees its versions only when it ends, so
//! writes that used all the room at once would stall until then. Their *allowance* is therefore half of the
//! room at first, and grows by the rest as the reader advances.
//!
//! Clients disconnect if writes stop for seconds. But a slow disk advances in steps, and the room can vanish:
//! other memory grows, or a follower receives writes that were already in flight. So a `Trickle` of writes
//! continues in any case, until the memory is used up.

use super::{
    Mark,
    gauge::{Measurement, TreeMemory},
};
use zkfast_config::MemoryBudget;

/// Even without room, a reader's whole progress raises the allowance by the limit divided by this number.
const MIN_EARNING_DIVISOR: u64 = 32;

/// After writes have overdrawn their credit, the reader needs at most 1/8 of its work to earn new credit.
const OVERDRAFT_DIVISOR: u64 = 8;

/// Bytes per second: about 250 small writes or new sessions. It takes 4 MiB in a minute.
const TRICKLE_RATE: u64 = 64 << 10;

/// When a measurement was taken.
#[derive(Clone, Copy, Debug, Default)]
pub struct Moment {
    pub now_ms: u64,
    /// About the size of all writes that were applied since the start.
    pub written_bytes: u64,
}

/// The action that the pipeline must take after [`Brake::step`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReaderVerdict {
    /// The readers have enough room.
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
    /// The time of the last step, if the allowance was used up then.
    last: Option<Moment>,
}

impl Trickle {
    /// Returns the bytes that may be written.
    fn step(&mut self, now: Moment, is_active: bool) -> u64 {
        let last = std::mem::replace(&mut self.last, is_active.then_some(now));
        self.balance = last.map_or(0, |last| {
            let earned = (now.now_ms - last.now_ms) * TRICKLE_RATE / 1000;
            let spent = now.written_bytes - last.written_bytes;
            (self.balance + earned as i64 - spent as i64).min(TRICKLE_RATE as i64)
        });
        self.balance.max(0) as u64
    }

    /// Bounds the negative balance, so that one large write delays the next writes by at most 1 s.
    fn limit_overdraft(&mut self) {
        self.balance = self.balance.max(-(TRICKLE_RATE as i64));
    }
}

/// Computes the credit. All sizes are bytes. The *footprint* is the tree, its old versions and the gaps among
/// them. Deletes do not raise it, and gaps count because compaction cannot move old versions.
#[derive(Debug, Default)]
pub struct Brake {
    /// The smallest footprint since readers last retained nothing.
    least_footprint: u64,
    /// How far the footprint may exceed `least_footprint` until the slowest needed reader advances.
    allowance: u64,
    /// That reader's progress, and the time of its last advance, in milliseconds.
    slowest_progress: Option<(f32, u64)>,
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

    /// Updates the credit after a measurement. `readers` counts the old versions of each reader, and only the
    /// gaps in the heap. `progress` is that of the slowest needed reader, from 0 to 1.
    pub fn step(
        &mut self,
        size: Measurement,
        readers: TreeMemory,
        progress: Option<f32>,
        now: Moment,
    ) -> ReaderVerdict {
        let (growth, min_earning) = (self.measure_growth(readers), min_earning_bytes(size));
        let is_used_up = size.room(Mark::Last) == 0;
        let Some(progress) = progress.filter(|_| size.limit_bytes < u64::MAX) else {
            *self = Self { least_footprint: self.least_footprint, ..Self::default() };
            // Optional readers are cancelled at `Mark::Last`, or at `Mark::Full` after much growth.
            let is_too_much = is_used_up || growth >= min_earning && size.room(Mark::Full) == 0;
            return if is_too_much { ReaderVerdict::CancelOptional } else { ReaderVerdict::Continue };
        };
        let stalled_ms = self.raise_allowance(progress, growth, size, now.now_ms);
        let unused_allowance = self.allowance.saturating_sub(growth);
        let trickle = self.trickle.step(now, unused_allowance == 0);
        if size.room(Mark::Full) > 0 {
            self.trickle.limit_overdraft();
        }
        self.is_overrun = is_used_up && growth > min_earning;
        let credit = if self.is_overrun { 0 } else { unused_allowance.max(trickle) };
        self.credit = Some(credit);
        // A tiny credit counts as short: it slows all writes, even those that create no old version.
        if credit > min_earning / OVERDRAFT_DIVISOR {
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

    /// Raises the allowance, by dividing the room evenly over the reader's remaining work. Returns the
    /// milliseconds since the reader last advanced.
    fn raise_allowance(&mut self, progress: f32, growth: u64, size: Measurement, now_ms: u64) -> u64 {
        let (budget, room) = (MemoryBudget::of(size.limit_bytes), size.room(Mark::Borrow));
        // Half of the memory below the last mark is left for the trickle, so that small writes continue.
        let [min_earning, queued] = [min_earning_bytes(size), queued_bytes_max(budget)]
            .map(|bytes| bytes.min(size.room(Mark::Last) / 2));
        if self.slowest_progress.is_none() {
            // Every later write waits for those that are queued already.
            self.allowance = growth + (room / 2).max(queued);
        }
        let (before, since_ms) = self.slowest_progress.unwrap_or((progress, now_ms));
        let advance = (progress - before).max(0.0);
        let part_of_remaining_work = (advance / (1.0 - before).max(f32::EPSILON)).min(1.0);
        let earned = (room as f32 * part_of_remaining_work).max(min_earning as f32 * advance) as u64;
        // An overdraft is forgiven, except for the part that `OVERDRAFT_DIVISOR` sets.
        let carried = self.allowance.max(growth.saturating_sub(min_earning / OVERDRAFT_DIVISOR));
        self.allowance = (carried + earned).clamp((growth + room) / 2, growth + room.max(queued));
        let since_ms = if progress.to_bits() == before.to_bits() { since_ms } else { now_ms };
        self.slowest_progress = Some((progress, since_ms));
        now_ms - since_ms
    }
}

const fn min_earning_bytes(size: Measurement) -> u64 {
    size.limit_bytes / MIN_EARNING_DIVISOR
}

/// The most bytes of writes that wait for admission or for their commit, while no credit is short.
#[inline]
pub const fn queued_bytes_max(budget: MemoryBudget) -> u64 {
    (budget.request_bytes() + budget.in_flight_bytes()) as u64
}
