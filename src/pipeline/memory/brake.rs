//! Keeps the old versions that pinned readers retain within the free memory.
//!
//! A snapshot, and a voter's copy of the tree, would only start again if they were cancelled. So the server
//! slows its writes for such a *needed* reader, and cancels only one that makes no progress. An *optional*
//! reader, such as a backup, is cancelled instead. In an ensemble, the leader decides whose credit it
//! [obeys](super::quorum).
//!
//! A reader frees its versions only when it ends. If writes could use up all room at once, they would then
//! stand still until that end. So they get half of the room at once, and the rest as the reader advances.
//!
//! Writes must not stop for seconds, or their clients disconnect. But a slow disk advances in steps, and the
//! room can vanish: other memory grows, or a follower receives the writes that were already on their way. So
//! a [`Trickle`] of writes continues in any case, until the memory is used up.

use super::gauge::Measurement;
use zkfast_config::MemoryBudget;
use zkfast_tree::{Pin, Tree};
use zkfast_wire::Zxid;

/// Without room, a reader's progress still earns one part in this many of the limit.
const LEAST_SHARE: u64 = 32;

/// Writes that have overdrawn their credit pay for at most one part in this many of the reader's work.
const DEBT_SHARE: u64 = 8;

/// Bytes per second: about 250 small writes or new sessions. It takes 4 MiB in a minute.
const TRICKLE_RATE: u64 = 64 << 10;

/// When a measurement was taken.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::pipeline) struct Moment {
    pub(in crate::pipeline) now_ms: u64,
    /// About the size of all writes that were applied since the start.
    pub(in crate::pipeline) written_bytes: u64,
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
pub(in crate::pipeline) struct Brake {
    /// The smallest footprint since readers last retained nothing.
    least_footprint: u64,
    /// How far the footprint may grow beyond that, until the slowest needed reader advances.
    allowed: u64,
    /// The progress of that reader, and since when it has been there, in milliseconds.
    slowest: Option<(f32, u64)>,
    trickle: Trickle,
    credit: Option<u64>,
    is_overrun: bool,
    is_logged: bool,
}

impl Brake {
    /// The bytes of writes that may be applied before the next step. `None` without a needed reader.
    pub(in crate::pipeline) const fn credit(&self) -> Option<u64> {
        self.credit
    }

    /// Whether the writes have used up the memory despite the credit, so that a learner must stop reading
    /// them.
    pub(in crate::pipeline) const fn is_overrun(&self) -> bool {
        self.is_overrun
    }

    /// Follows a measurement. Writes wait up to `stall_ms_max` for a reader that makes no progress.
    pub(in crate::pipeline) fn step(
        &mut self,
        size: Measurement,
        tree: &Tree,
        stall_ms_max: u64,
        now: Moment,
    ) {
        let taken = self.measure_growth(tree);
        let (least, mark) = (least_bytes(size), size.budget().resident_full_bytes());

        let needed = tree.pins().filter(|pin| !pin.is_optional() && size.budget().limit_bytes().is_some());
        let Some(reader) = needed.min_by(|one, other| one.progress().total_cmp(&other.progress())) else {
            *self = Self { least_footprint: self.least_footprint, ..Self::default() };
            if size.is_used_up() || taken >= least && size.steady_bytes() >= mark + least {
                cancel_optional_readers(size, tree);
            }
            return;
        };
        let stalled_ms = self.follow(reader, taken, size, now.now_ms);
        let allowance = self.allowed.saturating_sub(taken);
        let trickle = self.trickle.step(now, allowance == 0);
        if size.steady_bytes() < size.budget().resident_critical_bytes() {
            self.trickle.limit_debt();
        }
        self.is_overrun = size.is_used_up() && taken > least;
        let credit = if self.is_overrun { 0 } else { allowance.max(trickle) };
        self.credit = Some(credit);
        // A tiny credit slows even the writes that retain nothing.
        let is_ample = credit > least / DEBT_SHARE;
        if is_ample || cancel_optional_readers(size, tree) {
            return;
        }
        if stalled_ms >= stall_ms_max {
            return cancel_stalled_reader(reader, stalled_ms, size, tree);
        }
        tree.pins().for_each(Pin::hurry);
        if !std::mem::replace(&mut self.is_logged, true) {
            log::warn!(
                "writes are slowed until the snapshot of {} is complete, or other voters go on without this server: \
                 {}. No data is lost. If this repeats, raise the memory limit, or check the disk and the links to the learners",
                Zxid(reader.view()),
                size.describe(tree)
            );
        }
    }

    /// The growth of the footprint that the readers have caused.
    fn measure_growth(&mut self, tree: &Tree) -> u64 {
        let retained: u64 = tree.pins().map(Pin::retained_bytes).sum();
        let footprint = tree.memory_bytes() + retained + tree.heap_usage().free_bytes;
        self.least_footprint = if retained == 0 { footprint } else { self.least_footprint.min(footprint) };
        footprint - self.least_footprint.max(tree.memory_bytes())
    }

    /// Divides the room evenly over the work that the reader has left. Returns for how many milliseconds it
    /// has not advanced.
    fn follow(&mut self, reader: Pin<'_>, taken: u64, size: Measurement, now_ms: u64) -> u64 {
        let (budget, progress) = (size.budget(), reader.progress());
        let room = budget.resident_full_bytes().saturating_sub(size.steady_bytes());
        // Half of the memory below the last mark is left for the trickle, so that small writes continue.
        let [least, queued] =
            [least_bytes(size), queued_bytes_max(budget)].map(|bytes| bytes.min(size.left_bytes() / 2));
        if self.slowest.is_none() {
            // Every later write waits for those that are queued already.
            self.allowed = taken + (room / 2).max(queued);
        }
        let (before, since_ms) = self.slowest.unwrap_or((progress, now_ms));
        let advance = (progress - before).max(0.0);
        let share = (advance / (1.0 - before).max(f32::EPSILON)).min(1.0);
        let earned = (room as f32 * share).max(least as f32 * advance) as u64;
        let carried = self.allowed.max(taken.saturating_sub(least / DEBT_SHARE));
        self.allowed = (carried + earned).clamp((taken + room) / 2, taken + room.max(queued));
        let since_ms = if progress.to_bits() == before.to_bits() { since_ms } else { now_ms };
        self.slowest = Some((progress, since_ms));
        now_ms - since_ms
    }
}

const fn least_bytes(size: Measurement) -> u64 {
    size.limit_bytes / LEAST_SHARE
}

/// The most bytes of writes that wait for admission or for their commit, while no credit is short.
pub(in crate::pipeline) const fn queued_bytes_max(budget: MemoryBudget) -> u64 {
    (budget.request_bytes() + budget.in_flight_bytes()) as u64
}

/// For a member that [is overrun](Brake::is_overrun), and for which the writes do not slow down. If it
/// stopped reading, it would lose its clients and leave the quorum.
#[cold]
pub(in crate::pipeline) fn cancel_overrun_readers(tree: &Tree) {
    for pin in tree.pins() {
        log::warn!(
            "cancelling a snapshot of {}: its old versions have filled the memory, and the ensemble does not slow its \
             writes for this server. No data is lost. It will be tried again; check the disk, or raise the memory limit",
            Zxid(pin.view())
        );
        pin.cancel();
    }
}

/// Cancels the optional readers that retain anything. Returns whether there were any.
fn cancel_optional_readers(size: Measurement, tree: &Tree) -> bool {
    let holders = Vec::from_iter(tree.pins().filter(|pin| pin.is_optional() && pin.retained_bytes() > 0));
    for pin in &holders {
        log::warn!(
            "cancelling a backup, an export or an observer's snapshot of {}: it is read so slowly that it retains \
             {} MiB of old versions, and {}. No data is lost. Its reader gets an error",
            Zxid(pin.view()),
            pin.retained_bytes().div_ceil(1 << 20),
            size.describe(tree)
        );
        pin.cancel();
    }
    !holders.is_empty()
}

fn cancel_stalled_reader(reader: Pin<'_>, stalled_ms: u64, size: Measurement, tree: &Tree) {
    log::warn!(
        "cancelling a snapshot of {}: it has made no progress for {stalled_ms} ms, writes wait for it, and {}. No \
         data is lost. It will be tried again; check the disk and the links to the learners",
        Zxid(reader.view()),
        size.describe(tree)
    );
    reader.cancel();
}
