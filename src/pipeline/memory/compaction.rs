//! Decides when and how fast the tree is compacted, like Redis's active defragmentation.
//!
//! Deletes leave gaps in the tree's heap, which values of another size cannot use. A *pass* moves records
//! together, so that whole regions can go back to the kernel. A *run* of passes begins when the heap's free
//! memory has grown by more than the *slack*. It works in idle turns, and keeps pace with the writes in busy
//! ones. Far from the memory limit, the slack covers the gaps that a snapshot leaves: the next one uses them.

use crate::{
    memory::{Mark, gauge::ProcessSize},
    runtime::memory,
};
use std::cell::Cell;
use zkfast_config::MemoryBudget;
use zkfast_tree::{Release, Tree};

/// Steps of [`Tree::defragment`] in an idle turn. They take about 100 microseconds.
const IDLE_STEPS: u64 = 512;

/// The most steps in a busy turn. Each write adds due steps, and writes pause while more than this are due.
const BUSY_STEPS: u64 = 4096;

/// One pass fills the gaps, and the next gathers the free pages. The others move records that were in use.
const PASSES_MAX: usize = 4;

/// Far from the memory limit, the slack is at least so many bytes.
const SLACK_BYTES: u64 = 32 << 20;

/// Readers that retain at most this many bytes do not hinder compaction.
const PINNED_BYTES_IGNORED: u64 = 4096;

/// A measurement of the process, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::pipeline) struct Usage {
    /// The resident size. On a running server it includes the sockets, the files on a tmpfs, and the memory
    /// that closing all sessions would need.
    pub(in crate::pipeline) resident: u64,
    /// The same without the sockets and files.
    pub(in crate::pipeline) process: u64,
    /// The estimate of the tree, with the old versions that are kept for pinned readers.
    pub(in crate::pipeline) tree: u64,
    /// The free memory in the tree's heap, and among its ACLs.
    pub(in crate::pipeline) free: u64,
    /// The part of `free` that is among the ACLs. This estimate restarts at 0 when a pass moves the ACLs.
    pub(in crate::pipeline) acl_gaps: u64,
    /// The memory that the gauge adds to `resident` for buffers.
    pub(in crate::pipeline) reserved: u64,
    /// The process without the tree's heap. The ACLs are here.
    pub(in crate::pipeline) outside_heap: u64,
    /// Whether readers retain more than a few old versions, which cannot be moved.
    pub(in crate::pipeline) is_pinned: bool,
}

impl Usage {
    pub(in crate::pipeline) fn of(resident: u64, tree: &Tree) -> Self {
        let pinned = tree.pins().map(|pin| pin.retained_bytes()).max().unwrap_or(0);
        let heap = tree.heap_usage();
        Self {
            resident,
            process: resident,
            tree: tree.memory_bytes() + pinned,
            free: heap.free_bytes + tree.acl_gap_bytes(),
            acl_gaps: tree.acl_gap_bytes(),
            reserved: 0,
            outside_heap: resident.saturating_sub(heap.used_bytes + heap.free_bytes),
            is_pinned: pinned > PINNED_BYTES_IGNORED,
        }
    }

    /// The resident memory beyond the tree. It is negative if the estimate of the tree is too high.
    pub(in crate::pipeline) const fn overhead(self) -> i64 {
        self.resident as i64 - self.tree as i64
    }

    /// The slack: by how much the free memory may grow before a run begins.
    pub(in crate::pipeline) fn slack(self, budget: MemoryBudget) -> u64 {
        let limit = budget.limit_bytes().unwrap_or(u64::MAX);
        // The heap's free memory may fill the space up to `Mark::Return`.
        let space = (mark_bytes(Mark::Return, budget) + self.free).saturating_sub(self.resident);
        (self.tree / 2).max(SLACK_BYTES).min(space).max((limit / 32).min(SLACK_BYTES))
    }

    /// A pass visits every znode, so it must free at least this much.
    fn gain_min(self, budget: MemoryBudget) -> u64 {
        self.slack(budget) / 8
    }

    /// How free memory is returned. Huge pages are split only near the memory limit. A small server has none.
    pub(in crate::pipeline) fn release(self, budget: MemoryBudget) -> Release {
        let is_needed =
            self.resident >= mark_bytes(Mark::Return, budget) && self.free >= self.gain_min(budget);
        if is_needed || memory::is_small(budget.limit_bytes()) { Release::Pages } else { Release::Regions }
    }
}

#[derive(Debug, Default)]
struct Run {
    /// The number of passes, including the current one.
    passes: usize,
    /// A pass must end within this many bytes of applied transactions.
    span_bytes: u64,
    due_steps: u64,
    is_behind: bool,
    /// The pass stops moving ACLs when [`Usage::outside_heap`] exceeds this.
    outside_heap_max: Option<u64>,
}

/// Byte counts of transactions are sums of [`kept_bytes`](crate::pipeline::memory::readers::kept_bytes).
#[derive(Debug, Default)]
pub(in crate::pipeline) struct Compactor {
    run: Option<Run>,
    /// The least free memory in the heap since the last run, which could not reduce it.
    least_free: u64,
    /// A pinned reader may have kept the last run from freeing more.
    was_pinned: bool,
    /// The transactions that had been applied at the last step.
    applied_bytes: u64,
}

impl Compactor {
    pub(in crate::pipeline) const fn is_running(&self) -> bool {
        self.run.is_some()
    }

    /// Whether writes must wait for compaction.
    pub(in crate::pipeline) fn is_behind(&self) -> bool {
        self.run.as_ref().is_some_and(|run| run.is_behind)
    }

    /// Evaluates a measurement, and returns whether a run should begin.
    pub(in crate::pipeline) fn is_due(
        &mut self,
        usage: Usage,
        budget: MemoryBudget,
        applied_bytes: u64,
    ) -> bool {
        if self.is_running() {
            self.was_pinned |= usage.is_pinned;
            return false;
        }
        if !usage.is_pinned && std::mem::take(&mut self.was_pinned) {
            self.least_free = 0;
        }
        self.least_free = self.least_free.min(usage.free - usage.acl_gaps);
        let free = usage.free - self.least_free;
        let slack = Usage { free, ..usage }.slack(budget);
        // Near the limit, a run also follows writes of twice the slack, however little is free.
        let is_tight = usage.resident + usage.reserved >= mark_bytes(Mark::Borrow, budget);
        free > slack || is_tight && applied_bytes - self.applied_bytes >= 2 * slack
    }

    /// Begins a run, or its next pass. Ends the run if a pass would free too little.
    pub(in crate::pipeline) fn begin_pass(
        &mut self,
        tree: &mut Tree,
        usage: Usage,
        budget: MemoryBudget,
        applied_bytes: u64,
    ) {
        let passes = self.run.take().map_or(0, |run| run.passes);
        self.applied_bytes = applied_bytes;
        self.least_free = usage.free - usage.acl_gaps;
        self.was_pinned |= usage.is_pinned;
        if passes < PASSES_MAX && tree.begin_defragment(usage.gain_min(budget)) {
            log_usage("compacting", usage);
            let span_bytes = span_bytes(usage, budget);
            let outside_heap_max = outside_heap_max(usage, budget, tree.moving_acl_bytes());
            self.run = Some(Run { passes: passes + 1, span_bytes, outside_heap_max, ..Run::default() });
        } else if passes > 0 {
            log_usage("compacted", usage);
        }
    }

    /// Does a turn's part of the run, if there is one. Returns whether there was progress, and whether a pass
    /// has ended.
    pub(in crate::pipeline) fn step(
        &mut self,
        tree: &mut Tree,
        applied_bytes: u64,
        is_idle: bool,
    ) -> (bool, bool) {
        let Some(run) = &mut self.run else { return (false, false) };
        // Estimate the steps of a whole pass. Empty entries of the path table, and copying, take steps too.
        let pass_steps = 2 * tree.node_count() as u64 + (1 << 16) + tree.memory_bytes() / 1024;
        let applied = applied_bytes - std::mem::replace(&mut self.applied_bytes, applied_bytes);
        let added_steps = applied.saturating_mul(pass_steps).div_ceil(run.span_bytes);
        run.due_steps = (run.due_steps + added_steps).min(pass_steps);
        let steps = if is_idle { IDLE_STEPS } else { run.due_steps.min(BUSY_STEPS) };
        if steps == 0 {
            return (false, false);
        }
        let done = tree.defragment(steps as usize);
        run.due_steps = run.due_steps.saturating_sub(done.steps as u64);
        // Writes do not wait while compaction itself waits for a reader.
        run.is_behind = run.due_steps > BUSY_STEPS && done.steps > 0;
        (done.steps > 0, done.is_pass_over)
    }

    /// Whether the process must be measured after each step, for [`Self::limit_growth`].
    pub(in crate::pipeline) fn may_outgrow_limit(&self) -> bool {
        self.run.as_ref().is_some_and(|run| run.outside_heap_max.is_some())
    }

    /// Stops moving ACLs if that makes the process grow.
    pub(in crate::pipeline) fn limit_growth(&mut self, tree: &mut Tree, usage: Usage) {
        if let Some(run) = &mut self.run
            && run.outside_heap_max.take_if(|bytes| usage.outside_heap > *bytes).is_some()
        {
            tree.stop_moving_acls();
            log_usage("moving no more ACLs of", usage);
        }
    }
}

/// The allocator may be unable to reuse the memory of a moved ACL until all its neighbours have moved too. So
/// unless a second copy of all ACLs fits well, a pass may take only a small part of the room that is left.
fn outside_heap_max(usage: Usage, budget: MemoryBudget, acl_bytes: u64) -> Option<u64> {
    let room = budget.limit_bytes()?.saturating_sub(usage.resident);
    // Repeated passes must not fill the memory themselves, which would refuse writes.
    let borrowed = mark_bytes(Mark::Borrow, budget).saturating_sub(usage.resident);
    (acl_bytes > room / 2).then_some(usage.outside_heap + borrowed / 8)
}

/// The size of the process at a [`Mark`]: `Return` is 75 % of the memory limit, and `Borrow` is 85 %.
fn mark_bytes(mark: Mark, budget: MemoryBudget) -> u64 {
    mark.of(budget.limit_bytes().unwrap_or(u64::MAX))
}

fn log_usage(action: &str, usage: Usage) {
    log::debug!(
        "{action} the tree: it takes {} MiB with gaps of {} MiB, the process {} MiB",
        usage.tree >> 20,
        usage.free >> 20,
        usage.resident >> 20
    );
}

/// The closer the process is to its limit, the sooner a pass must end.
fn span_bytes(usage: Usage, budget: MemoryBudget) -> u64 {
    let relaxed = (usage.tree / 2).max(SLACK_BYTES);
    let Some(limit) = budget.limit_bytes() else { return relaxed };
    (limit.saturating_sub(usage.resident) / 4).max(limit / 128).min(relaxed)
}

/// Makes each replay of the log compact its tree, so that a server can recover any tree that it could serve.
/// Near the limit, a run follows each growth of the process by 1/64 of the limit.
pub(crate) fn compact_during_replays(budget: MemoryBudget) {
    thread_local!(static LEAST_RESIDENT: Cell<u64> = const { Cell::new(0) });
    let (Some(process), Some(limit)) = (ProcessSize::open(), budget.limit_bytes()) else { return };
    zkfast_storage::upkeep::install(move |tree| {
        let resident = process.resident_bytes();
        LEAST_RESIDENT.set(LEAST_RESIDENT.get().min(resident));
        if resident < mark_bytes(Mark::Return, budget).max(LEAST_RESIDENT.get() + limit / 64) {
            return;
        }
        for _ in 0..PASSES_MAX {
            // The tree has no readers yet, so each step makes progress.
            tree.settle();
            tree.reclaim(usize::MAX);
            let usage = Usage::of(process.resident_bytes(), tree);
            tree.release_memory(usage.release(budget), usize::MAX);
            memory::give_back();
            log_usage("replaying into", usage);
            if !tree.begin_defragment(usage.gain_min(budget)) {
                break;
            }
            while !tree.defragment(BUSY_STEPS as usize).is_pass_over {}
        }
        LEAST_RESIDENT.set(process.resident_bytes());
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: each snapshot of a large tree is followed by a pass and by split huge pages; or free memory is
    /// kept although the server is about to reach its limit.
    #[test]
    fn gaps_are_tolerated_only_while_memory_is_plentiful() {
        for (limit_mib, tree_mib, free_mib, is_due, release) in [
            (24_000, 600, 250, false, Release::Regions),
            (1300, 600, 250, false, Release::Regions),
            (1100, 600, 250, true, Release::Pages),
            (2048, 1530, 2, false, Release::Regions),
            (24_000, 300, 300, true, Release::Regions),
            (24_000, 1, 20, false, Release::Regions),
            (256, 100, 20, false, Release::Pages),
        ] {
            let budget = MemoryBudget::of(limit_mib << 20);
            let (tree, free) = (tree_mib << 20, free_mib << 20);
            let usage = Usage { resident: tree + free + (50 << 20), tree, free, ..Usage::default() };
            let decided = (Compactor::default().is_due(usage, budget, 0), usage.release(budget));
            assert_eq!(decided, (is_due, release), "{limit_mib} {tree_mib} {free_mib}");
        }
    }

    /// Danger: the gaps that a run has left hide those of further deletes, until writes are refused.
    #[test]
    fn new_gaps_begin_a_run_before_the_memory_is_full() {
        let budget = MemoryBudget::of(128 << 20);
        let usage = |resident_mib: u64, heap_mib: u64, acl_mib: u64| Usage {
            resident: resident_mib << 20,
            free: (heap_mib + acl_mib) << 20,
            acl_gaps: acl_mib << 20,
            ..Usage::default()
        };
        for (left, now) in [(usage(88, 0, 35), usage(88, 0, 35)), (usage(88, 35, 0), usage(97, 45, 0))] {
            let mut compactor =
                Compactor { run: Some(Run { passes: PASSES_MAX, ..Run::default() }), ..Compactor::default() };
            compactor.begin_pass(&mut Tree::new(Default::default()), left, budget, 0);
            assert!(compactor.is_due(now, budget, 0), "{now:?}");
        }
    }

    /// Danger: passes repeat for gaps that cannot be closed, or none follows the reader that prevented it.
    #[test]
    fn futile_run_is_repeated_only_after_its_pin_has_ended() {
        let (mut compactor, mut tree) = (Compactor::default(), Tree::new(Default::default()));
        for is_pinned in [true, false] {
            let usage = Usage { free: 100 << 20, is_pinned, ..Usage::default() };
            assert!(compactor.is_due(usage, MemoryBudget::UNLIMITED, 0));
            compactor.begin_pass(&mut tree, usage, MemoryBudget::UNLIMITED, 0);
            assert!(!compactor.is_running() && !compactor.is_due(usage, MemoryBudget::UNLIMITED, 0));
        }
    }
}
