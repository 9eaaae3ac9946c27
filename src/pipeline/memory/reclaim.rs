//! Frees old versions, and returns free memory to the kernel.
//!
//! The allocator keeps freed memory for reuse. Returning it takes milliseconds, and reusing it afterwards
//! costs page faults. So the pipeline returns it only in these cases:
//!
//! | case | at most |
//! |---|---|
//! | The process beside the tree has grown by more than the slack. | once a second, unless memory is short |
//! | Memory is short: the process has reached 75 % of its limit. | for 5 % of the time |
//! | The tree has lost 1/8 of its size, and that is freed. | twice: a reader may delay a part of it |
//! | The writes have stopped for 1 s. | once for each 16 MiB that was written or freed |
//! | A pass of [compaction](super::compaction) has ended. | |
//!
//! This file also decides when the [`MemoryGauge`] measures. Each measurement goes to compaction and to the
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
    runtime::memory,
};
use zkfast_config::MemoryBudget;
use zkfast_tree::{Release, Tree, TreeCounts};

/// Steps of [`Tree::reclaim`] in one turn. They delay a request by about 100 microseconds.
const STEPS_PER_TURN: usize = 1024;

/// Steps of [`Tree::reclaim`] before memory is returned. They take a few milliseconds.
const STEPS_BEFORE_RETURN: usize = 32 * STEPS_PER_TURN;

/// The least freed bytes assumed for each step. ACLs and the paths of ephemerals are outside the heap.
const STEP_BYTES: u64 = 100;

/// If more old versions wait to be freed, a busy pipeline frees some in each turn. Fewer are ever in flight.
const BACKLOG_RECORDS: usize = 1 << 16;

/// Regions of the tree's heap that go back to the kernel in one turn. With small pages, each takes 0.2 ms.
const REGIONS_PER_TURN: usize = 8;

/// An idle pipeline that has nothing to free tries again after this time, in which readers can advance.
const IDLE_RETRY_MS: u64 = 50;

/// The numbers of the table above.
const EXCESS_INTERVAL_MS: u64 = 1000;
const RETURN_TIME_DIVISOR: u64 = 20;
const SHRINKAGE_BYTES_MIN: u64 = 4 << 20;
const NO_WRITES_MS: u64 = 1000;
const NO_WRITES_BYTES_MIN: u64 = 16 << 20;

/// The process is measured after this time, or sooner after writes of 1/128 of the limit.
const MEASURE_MS: u64 = 250;

/// The interval of measurements while the brake's credit is less than 1/128 of the limit.
const BRAKED_MEASURE_MS: u64 = 20;

/// Times are milliseconds of the server's clock. `applied_bytes` is always the sum of
/// [`kept_bytes`](super::readers::kept_bytes) since the start.
#[derive(Debug, Default)]
pub(in crate::pipeline) struct Reclaimer {
    next_idle_work_ms: u64,
    /// The applied bytes, and the used bytes of the tree's heap, at the last idle turn.
    applied_bytes: u64,
    heap_bytes: u64,
    /// When a transaction was last applied or a version freed, and their bytes since the writes last stopped.
    active_ms: u64,
    freed_bytes: u64,
    /// Set when the writes have stopped. Their gaps will not be reused soon, so compaction should begin.
    have_writes_stopped: bool,
    /// When memory was last returned, and the least [overhead](Usage::overhead) since then.
    returned_ms: u64,
    least_overhead: i64,
    /// The largest size of the tree since it last shrank, and how many returns are still due for that.
    tree_bytes_peak: u64,
    returns_due: u8,
    /// The end of the pause that limits the time spent on returning memory.
    next_return_ms: u64,
    /// The next measurement is due at this time, or at these applied bytes.
    next_measurement: (u64, u64),
    /// Set while the free memory of the tree's heap goes back to the kernel, some in each turn.
    releasing: Option<Release>,
    compactor: Compactor,
    pub(in crate::pipeline) gauge: MemoryGauge,
    readers: PinnedReaders,
}

impl Reclaimer {
    pub(in crate::pipeline) fn new() -> Self {
        Self { gauge: MemoryGauge::new(), ..Self::default() }
    }

    /// Makes the next turn measure the process, because its limit has changed.
    pub(in crate::pipeline) const fn measure_soon(&mut self) {
        self.next_measurement = (0, 0);
    }

    /// Forgets the state of a tree that was replaced.
    pub(in crate::pipeline) fn note_new_tree(&mut self) {
        self.compactor = Compactor::default();
        self.readers = PinnedReaders::default();
        self.measure_soon();
    }

    /// Whether writes must wait for compaction, or for a reader to end.
    pub(in crate::pipeline) fn is_behind(&self) -> bool {
        self.compactor.is_behind() || self.brake().is_overrun()
    }

    pub(in crate::pipeline) const fn brake(&self) -> &Brake {
        &self.readers.brake
    }

    /// Called once a turn. Returns whether it has measured the process.
    pub(in crate::pipeline) fn watch(
        &mut self,
        context: &TurnContext,
        tree: &mut Tree,
        applied_bytes: u64,
        is_all_applied: bool,
    ) -> bool {
        if self.compactor.is_running() || self.releasing.is_some() {
            self.compact(context, tree, applied_bytes, false);
        }
        let (at_ms, at_bytes) = self.next_measurement;
        let is_due = context.now_ms >= at_ms || applied_bytes >= at_bytes;
        if is_due {
            self.measure(context, tree, applied_bytes, is_all_applied);
        }
        is_due
    }

    #[cold]
    fn measure(&mut self, context: &TurnContext, tree: &mut Tree, applied_bytes: u64, is_all_applied: bool) {
        let (budget, now_ms) = (context.budget, context.now_ms);
        context.counters.memory.pinned_bytes.set(tree.pins().map(|pin| pin.retained_bytes()).sum());
        // This thread has allocated the records, and the client cores have freed them.
        memory::reuse_freed();
        let mut usage = self.usage(context, tree);
        if self.is_return_due(tree, usage, budget, now_ms) {
            self.returns_due = self.returns_due.saturating_sub(1);
            let begun_ns = context.clock.now_ns();
            tree.reclaim(STEPS_BEFORE_RETURN);
            return_memory(tree, is_all_applied);
            let took_ns = context.clock.now_ns() - begun_ns;
            self.next_return_ms = context.clock.now_ms() + took_ns * RETURN_TIME_DIVISOR / 1_000_000;
            self.begin_release(tree, usage.release(budget));
            usage = self.usage(context, tree);
            (self.least_overhead, self.returned_ms) = (usage.overhead(), now_ms);
        }
        let live = tree.memory_bytes();
        let memory = TreeMemory { live, retained: usage.tree.saturating_sub(live), gaps: usage.free };
        let size =
            self.gauge.record(&context.memory, (budget, context.is_member), usage.process, memory, now_ms);

        let have_writes_stopped =
            !self.compactor.is_running() && std::mem::take(&mut self.have_writes_stopped);
        let usage = Usage { reserved: size.reserved_bytes, ..usage };
        if self.compactor.is_due(usage, budget, applied_bytes) || have_writes_stopped {
            self.begin_pass(context, tree, applied_bytes);
        }

        // `applied_bytes` counts each write twice: as a record, and as the old version that it leaves.
        let moment = Moment { now_ms, written_bytes: applied_bytes / 2 };
        self.readers.step(size, tree, context.sync_limit_ms, moment);
        let portion = size.limit_bytes / 128;
        self.next_measurement = match self.brake().credit() {
            Some(credit) if credit < portion => (now_ms + BRAKED_MEASURE_MS, applied_bytes + credit.max(1)),
            Some(_) | None => (now_ms + MEASURE_MS, applied_bytes + portion),
        };
    }

    /// The first three rows of the table above.
    fn is_return_due(&mut self, tree: &Tree, usage: Usage, budget: MemoryBudget, now_ms: u64) -> bool {
        let (peak, tree_bytes) = (self.tree_bytes_peak, tree.memory_bytes());
        let has_shrunk = peak.saturating_sub(tree_bytes) >= (peak / 8).max(SHRINKAGE_BYTES_MIN);
        if has_shrunk && tree.waiting_count() < STEPS_PER_TURN {
            (self.tree_bytes_peak, self.returns_due) = (0, 2);
        }
        self.tree_bytes_peak = self.tree_bytes_peak.max(tree_bytes);

        let limit = budget.limit_bytes().unwrap_or(u64::MAX);
        self.least_overhead = self.least_overhead.min(usage.overhead());
        let growth = usage.overhead().abs_diff(self.least_overhead);
        let has_excess = usage.resident > 0 && growth > usage.slack(budget).min(limit / 32);
        let is_short = usage.resident >= Mark::Return.of(limit);

        let is_wanted =
            has_excess && now_ms >= self.returned_ms + EXCESS_INTERVAL_MS || is_short || self.returns_due > 0;
        has_excess && is_short || is_wanted && now_ms >= self.next_return_ms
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

    /// Releases the heap's free memory, and begins a pass of compaction if that would free enough more.
    fn begin_pass(&mut self, context: &TurnContext, tree: &mut Tree, applied_bytes: u64) {
        self.begin_release(tree, self.usage(context, tree).release(context.budget));
        let usage = self.usage(context, tree);
        self.compactor.begin_pass(tree, usage, context.budget, applied_bytes);
    }

    /// Does one turn's part of compaction and of the heap's release. Returns whether there was progress.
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

    /// Frees old versions in an idle turn. Returns whether more can be freed at once.
    pub(in crate::pipeline) fn free_when_idle(
        &mut self,
        tree: &mut Tree,
        applied_bytes: u64,
        is_all_applied: bool,
        now_ms: u64,
    ) -> bool {
        if now_ms < self.next_idle_work_ms {
            return false;
        }
        let steps = tree.reclaim(STEPS_PER_TURN);
        // A delete is short, but frees a whole value. After a reader, that may happen much later.
        let heap_bytes = tree.heap_usage().used_bytes;
        let shrinkage = std::mem::replace(&mut self.heap_bytes, heap_bytes).saturating_sub(heap_bytes);
        let bytes = applied_bytes - std::mem::replace(&mut self.applied_bytes, applied_bytes)
            + shrinkage.max(steps as u64 * STEP_BYTES);
        self.freed_bytes += bytes;
        // Unused ACLs are scattered among the used ones, so a busy turn can free far fewer than its steps.
        if steps >= STEPS_PER_TURN / 16 {
            self.active_ms = now_ms;
            return true;
        }
        if bytes > 0 {
            self.active_ms = now_ms;
        } else if self.freed_bytes >= NO_WRITES_BYTES_MIN && now_ms >= self.active_ms + NO_WRITES_MS {
            self.freed_bytes = 0;
            self.have_writes_stopped = true;
            return_memory(tree, is_all_applied);
        }
        self.next_idle_work_ms = now_ms + IDLE_RETRY_MS;
        false
    }

    /// Frees some old versions if too many wait. Called once a turn.
    pub(in crate::pipeline) fn work_off_backlog(tree: &mut Tree) {
        if tree.waiting_count() > BACKLOG_RECORDS {
            tree.reclaim(STEPS_PER_TURN / 4);
        }
    }
}

/// The memory that ending all sessions would need. It counts as used, because the end of a session is one
/// transaction, which cannot be refused.
fn closing_bytes(tree: &Tree) -> u64 {
    TreeCounts { ephemerals: tree.ephemerals_count() as u64, ..TreeCounts::default() }.memory_bytes()
}

/// Returns the free memory of all threads' allocators to the kernel.
fn return_memory(tree: &mut Tree, is_all_applied: bool) {
    if is_all_applied {
        // The tables of prepared changes never shrink by themselves.
        tree.discard_pending();
    }
    memory::give_back_everywhere();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::tests::fixture::{author, record, write_record, zxid};
    use zkfast_wire::{Request, SessionId, request::SetDataRequest};

    /// Danger: the versions that a reader has held stay in memory until the next transaction, or are freed in
    /// one long turn.
    #[test]
    fn an_idle_pipeline_frees_everything_in_short_turns() {
        const WRITES: usize = 5000;
        let (mut tree, mut reclaimer) = (author(), Reclaimer::default());
        let reader = tree.reader();
        for counter in 1..=WRITES as u32 {
            write_record(&mut tree, zxid(counter), &counter.to_string());
        }
        assert!(
            !reclaimer.free_when_idle(&mut tree, 0, true, 0) && tree.waiting_count() >= WRITES - 1,
            "the reader needs them"
        );
        drop(reader);
        let turns =
            (0..WRITES).take_while(|_| reclaimer.free_when_idle(&mut tree, 0, true, IDLE_RETRY_MS)).count();
        assert!(turns >= WRITES / STEPS_PER_TURN - 1, "{turns} turns");
        assert_eq!(tree.waiting_count(), 0);
    }

    /// Danger: values that were removed during a slow snapshot stay in the process for ever.
    #[test]
    fn values_that_a_reader_has_held_are_returned_after_it() {
        const VALUES: u32 = 200;
        let (mut tree, mut reclaimer, mut now_ms) = (author(), Reclaimer::default(), 0);
        let set_all = |tree: &mut Tree, round: u32, data: &[u8]| {
            for number in 1..=VALUES {
                let set = SetDataRequest { path: format!("/{number}").into(), data: Some(data), version: -1 };
                record(tree, zxid(round * VALUES + number), SessionId(9), &Request::SetData(set));
            }
        };
        let mut returns_when_idle = |tree: &mut Tree| {
            for _ in 0..10 {
                now_ms += NO_WRITES_MS;
                reclaimer.free_when_idle(tree, 0, true, now_ms);
            }
            std::mem::take(&mut reclaimer.have_writes_stopped)
        };
        (1..=VALUES).for_each(|number| _ = write_record(&mut tree, zxid(number), &number.to_string()));
        set_all(&mut tree, 1, &vec![7; 100_000]);
        let reader = tree.reader();
        set_all(&mut tree, 2, b"");
        assert!(!returns_when_idle(&mut tree), "the reader needs them");
        drop(reader);
        assert!(returns_when_idle(&mut tree));
    }
}
