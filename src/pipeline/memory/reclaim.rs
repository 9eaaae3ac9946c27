//! Frees the old versions that transactions left behind, and returns their memory to the kernel: when the pipeline is idle, when
//! the tree has shrunk, near the memory limit, and after each pass of [compaction](super::compaction).
//!
//! It also decides when the [`MemoryGauge`] measures, and passes each measurement to compaction and to the
//! [`Brake`].

use super::{
    compaction::{Compactor, Usage},
    readers::PinnedReaders,
};
use crate::{
    memory::{
        Mark,
        brake::{Brake, Moment},
        gauge::{MemoryGauge, TreeMemory},
    },
    pipeline::context::TurnContext,
    runtime::{clock::Clock, memory},
};
use zkfast_tree::{Release, Tree, TreeCounts};

/// Steps of [`Tree::reclaim`] in one turn. They delay a request by about 100 microseconds.
const STEPS_PER_TURN: usize = 1024;

/// Regions of the tree's heap that go back to the kernel in one turn. With small pages, each takes 0.2 ms.
const REGIONS_PER_TURN: usize = 8;

/// Between two rounds, milliseconds. Readers move on in the meantime.
const PAUSE_MS: u64 = 50;

/// Memory goes back to the kernel after this long without a transaction, milliseconds. Under load it is soon needed again.
const QUIET_MS: u64 = 1000;

/// And only if transactions of so many bytes were applied since the last time: the allocator has to visit all its pages.
const GIVE_BACK_BYTES: u64 = 16 << 20;

/// The freed bytes assumed for each step of [`Tree::reclaim`]. A closeSession is a short transaction that frees any
/// number of znodes.
const STEP_BYTES: u64 = 100;

/// With more records waiting than are ever in flight, a busy pipeline frees some in each turn, too.
const BACKLOG_RECORDS: usize = 1 << 16;

/// Steps of [`Tree::reclaim`] before memory is given back near the limit: a few milliseconds.
const URGENT_STEPS: usize = 32 * STEPS_PER_TURN;

/// A busy pipeline spends one part in so many of its time on giving memory back, at most.
const GIVE_BACK_TIME_DIVISOR: u64 = 20;

/// Between two measurements of the process, milliseconds, unless transactions of a 128th of the limit come sooner.
const MEASURE_MS: u64 = 250;

/// The same while the brake allows fewer writes than that.
const BRAKED_MEASURE_MS: u64 = 20;

/// Far from the limit, memory is given back once in this time at most, milliseconds.
const TRIM_MS: u64 = 1000;

/// Times are milliseconds of the server's clock.
#[derive(Debug, Default)]
pub(in crate::pipeline) struct Reclaimer {
    next_round_ms: u64,
    applied_bytes: u64,
    active_ms: u64,
    freed_bytes: u64,
    /// The largest size of the tree since memory was given back.
    tree_bytes_peak: u64,
    /// Memory was given back once since the tree shrank. Readers may have held some of it then, so it is done twice.
    is_half_given_back: bool,
    next_give_back_ms: u64,
    /// The next measurement is due at this time, or when so many bytes have been applied.
    next_measurement: (u64, u64),
    /// The least overhead of the process since memory was given back, and when that was.
    trimmed: (i64, u64),
    /// The tree's free memory is going back to the kernel, some in each turn.
    releasing: Option<Release>,
    /// The writes have ended, so the gaps that they left will not be used soon.
    has_become_quiet: bool,
    compactor: Compactor,
    gauge: MemoryGauge,
    readers: PinnedReaders,
}

impl Reclaimer {
    pub(in crate::pipeline) fn new() -> Self {
        Self { gauge: MemoryGauge::new(), ..Self::default() }
    }

    /// The tree was replaced.
    pub(in crate::pipeline) fn note_new_tree(&mut self) {
        self.compactor = Compactor::default();
        self.readers = PinnedReaders::default();
        self.next_measurement = (0, 0);
    }

    /// Whether writes must wait for compaction, or for a reader to end.
    pub(in crate::pipeline) fn is_behind(&self) -> bool {
        self.compactor.is_behind() || self.brake().is_overrun()
    }

    pub(in crate::pipeline) const fn gauge(&self) -> &MemoryGauge {
        &self.gauge
    }

    pub(in crate::pipeline) const fn brake(&self) -> &Brake {
        &self.readers.brake
    }

    /// In every turn. Returns whether it has measured the process, which it does a few times a second.
    pub(in crate::pipeline) fn watch(
        &mut self,
        context: &TurnContext,
        tree: &mut Tree,
        applied_bytes: u64,
        is_settled: bool,
    ) -> bool {
        if self.compactor.is_running() || self.releasing.is_some() {
            self.compact(context, tree, applied_bytes, false);
        }
        let (at_ms, at_bytes) = self.next_measurement;
        let is_due = context.now_ms >= at_ms || applied_bytes >= at_bytes;
        if is_due {
            self.measure(context, tree, applied_bytes, is_settled);
        }
        is_due
    }

    #[cold]
    fn measure(&mut self, context: &TurnContext, tree: &mut Tree, applied_bytes: u64, is_settled: bool) {
        let (budget, now_ms) = (context.budget, context.now_ms);
        let limit = budget.limit_bytes().unwrap_or(u64::MAX);
        context.counters.memory.pinned_bytes.set(tree.pins().map(|pin| pin.retained_bytes()).sum());
        // The client cores free the records.
        memory::reuse_freed();
        let mut usage = self.usage(context, tree);
        self.trimmed.0 = self.trimmed.0.min(usage.overhead());
        // Each thread's allocator retains freed memory.
        let excess_max = usage.slack(budget).min(limit / 32);
        let has_excess = usage.resident > 0 && usage.overhead() - self.trimmed.0 > excess_max as i64;
        let is_high = usage.resident >= Mark::Return.of(limit);
        if is_high && has_excess || self.brake().credit() == Some(0) {
            // It cannot wait, or the writes wait anyway.
            self.next_give_back_ms = 0;
        }
        let is_urgent = is_high || has_excess && now_ms >= self.trimmed.1 + TRIM_MS;
        if self.give_back(tree, is_urgent, is_settled, context.clock) {
            self.begin_release(tree, usage.release(budget));
            usage = self.usage(context, tree);
            self.trimmed = (usage.overhead(), now_ms);
        }
        let live = tree.memory_bytes();
        let memory = TreeMemory { live, retained: usage.tree.saturating_sub(live), gaps: usage.free };
        let size =
            self.gauge.record(&context.memory, (budget, context.is_member()), usage.process, memory, now_ms);

        let is_quiet = !self.compactor.is_running() && std::mem::take(&mut self.has_become_quiet);
        let usage = Usage { reserved: size.reserved_bytes, ..usage };
        if self.compactor.is_due(usage, budget, applied_bytes) || is_quiet {
            self.begin_pass(context, tree, applied_bytes);
        }

        // `applied_bytes` counts each record twice.
        let moment = Moment { now_ms, written_bytes: applied_bytes / 2 };
        self.readers.step(size, tree, context.sync_limit_ms, moment);
        let portion = size.limit_bytes / 128;
        self.next_measurement = match self.brake().credit() {
            Some(credit) if credit < portion => (now_ms + BRAKED_MEASURE_MS, applied_bytes + credit.max(1)),
            Some(_) | None => (now_ms + MEASURE_MS, applied_bytes + portion),
        };
    }

    /// Reads the size of the process. That of its sockets and files is up to 1 s old.
    fn usage(&self, context: &TurnContext, tree: &Tree) -> Usage {
        // A simulation must not depend on the size of the process that runs it.
        let resident = if context.clock.manual_time().is_none() { self.gauge.resident_bytes() } else { 0 };
        let process = if resident > 0 { resident + closing_bytes(tree) } else { 0 };
        context.memory.pipeline.process.set(context.budget.limit_bytes().map_or(0, |_| process));
        // In a host program, the size of the process is not the server's.
        let process = if memory::is_left_to_host() { 0 } else { process };
        let outside = if process > 0 { context.memory.outside_bytes() } else { 0 };
        Usage { process, ..Usage::of(process + outside, tree) }
    }

    fn begin_release(&mut self, tree: &mut Tree, release: Release) {
        self.releasing = self.releasing.max(Some(release));
        self.continue_release(tree);
    }

    fn continue_release(&mut self, tree: &mut Tree) {
        self.releasing.take_if(|release| tree.release_memory(*release, REGIONS_PER_TURN) < REGIONS_PER_TURN);
    }

    /// Releases the memory that is free already, and compacts the tree if that frees enough more.
    fn begin_pass(&mut self, context: &TurnContext, tree: &mut Tree, applied_bytes: u64) {
        self.begin_release(tree, self.usage(context, tree).release(context.budget));
        let usage = self.usage(context, tree);
        self.compactor.begin_pass(tree, usage, context.budget, applied_bytes);
    }

    /// A turn's share of compaction, and of releasing the tree's free memory; whether there was progress.
    pub(in crate::pipeline) fn compact(
        &mut self,
        context: &TurnContext,
        tree: &mut Tree,
        applied_bytes: u64,
        is_idle: bool,
    ) -> bool {
        let (has_progress, is_pass_over) = self.compactor.step(tree, applied_bytes, is_idle);
        if has_progress && self.compactor.may_outgrow_limit() {
            let usage = self.usage(context, tree);
            self.compactor.limit_growth(tree, usage);
        }
        if is_pass_over {
            // The pass has also moved ACLs and the paths of ephemerals, which are outside the heap.
            memory::give_back_everywhere();
            self.begin_pass(context, tree, applied_bytes);
        } else {
            self.continue_release(tree);
        }
        has_progress || is_pass_over || self.releasing.is_some()
    }

    /// In a turn that had nothing else to do. `applied_bytes` counts all transactions since the start. `is_settled`: no
    /// transaction is pending. Returns whether there is more to free at once.
    pub(in crate::pipeline) fn work(
        &mut self,
        tree: &mut Tree,
        applied_bytes: u64,
        is_settled: bool,
        now_ms: u64,
    ) -> bool {
        if now_ms < self.next_round_ms {
            return false;
        }
        let steps = tree.reclaim(STEPS_PER_TURN);
        let bytes = applied_bytes - std::mem::replace(&mut self.applied_bytes, applied_bytes)
            + steps as u64 * STEP_BYTES;
        self.freed_bytes += bytes;
        // Unused ACLs lie scattered among the others, so fewer steps free one.
        if steps >= STEPS_PER_TURN / 16 {
            self.active_ms = now_ms;
            return true;
        }
        if bytes > 0 {
            self.active_ms = now_ms;
        } else if self.freed_bytes >= GIVE_BACK_BYTES && now_ms >= self.active_ms + QUIET_MS {
            self.freed_bytes = 0;
            self.has_become_quiet = true;
            release(tree, is_settled);
        }
        self.next_round_ms = now_ms + PAUSE_MS;
        false
    }

    /// In every turn.
    pub(in crate::pipeline) fn work_off_backlog(tree: &mut Tree) {
        if tree.waiting_count() > BACKLOG_RECORDS {
            tree.reclaim(STEPS_PER_TURN / 4);
        }
    }

    /// A few times a second, busy or not. Gives memory back if the process has too much (`is_urgent`), or the tree has lost an
    /// eighth and that is freed. Returns whether it did.
    fn give_back(&mut self, tree: &mut Tree, is_urgent: bool, is_settled: bool, clock: Clock) -> bool {
        let tree_bytes = tree.memory_bytes();
        self.tree_bytes_peak = self.tree_bytes_peak.max(tree_bytes);
        let has_shrunk = self.tree_bytes_peak - tree_bytes
            >= (self.tree_bytes_peak / 8).max(GIVE_BACK_BYTES / 4)
            && tree.waiting_count() < STEPS_PER_TURN;
        if !has_shrunk && !is_urgent || clock.now_ms() < self.next_give_back_ms {
            return false;
        }
        self.is_half_given_back ^= has_shrunk;
        if has_shrunk && !self.is_half_given_back {
            // Versions that readers still hold are freed when the server is idle.
            (self.tree_bytes_peak, self.freed_bytes) = (tree_bytes, GIVE_BACK_BYTES);
        }
        let begun_ns = clock.now_ns();
        tree.reclaim(URGENT_STEPS);
        release(tree, is_settled);
        self.next_give_back_ms =
            clock.now_ms() + (clock.now_ns() - begun_ns) * GIVE_BACK_TIME_DIVISOR / 1_000_000;
        true
    }
}

/// The memory that ending all sessions would need. It counts as used, because the end of a session is one
/// transaction, which cannot be refused.
fn closing_bytes(tree: &Tree) -> u64 {
    TreeCounts { ephemerals: tree.ephemerals_count() as u64, ..TreeCounts::default() }.memory_bytes()
}

fn release(tree: &mut Tree, is_settled: bool) {
    if is_settled {
        // The tables of prepared changes are as large as they ever had to be.
        tree.discard_pending();
    }
    memory::give_back_everywhere();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::tests::fixture::{author, write_record, zxid};

    /// Danger: what a reader held back stays in memory until more transactions come, or is freed in one long turn.
    #[test]
    fn an_idle_pipeline_frees_everything_in_short_turns() {
        const WRITES: usize = 5000;
        let (mut tree, mut reclaimer) = (author(), Reclaimer::default());
        let reader = tree.reader();
        for counter in 1..=WRITES as u32 {
            write_record(&mut tree, zxid(counter), &counter.to_string());
        }
        assert!(
            !reclaimer.work(&mut tree, 0, true, 0) && tree.waiting_count() >= WRITES - 1,
            "the reader needs them"
        );
        drop(reader);
        let turns = (0..WRITES).take_while(|_| reclaimer.work(&mut tree, 0, true, PAUSE_MS)).count();
        assert!(turns >= WRITES / STEPS_PER_TURN - 1, "{turns} turns");
        assert_eq!(tree.waiting_count(), 0);
    }
}
