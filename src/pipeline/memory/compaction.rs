//! Decides when and how fast the tree is compacted, like Redis's active defragmentation.
//!
//! Deletes leave allocator pages half empty, and values of another size cannot use the gaps. A *pass* moves the records out of such
//! pages, after which the pages go back to the kernel. The *overhead* of the process, its size less the tree's, starts a pass when it
//! has grown. A pass runs in idle turns, and keeps pace with the writes in busy ones.
//!
//! The pipeline cannot use the gaps in another thread's pages at all: those of a recovered or received tree, or those of the standby
//! thread. A page is empty only at the end of a pass, so the tree exists twice until then. If the limit does not allow that, each
//! pass empties only one of [`WINDOWS`] parts of these pages, and the passes begin at once. Emptying waits while a pinned reader
//! retains old versions: they cannot be moved, so their pages would stay beside the copies.

use crate::runtime::memory::{self, PageUse, ResidentSize};
use std::cell::Cell;
use zkfast_config::MemoryBudget;
use zkfast_tree::Tree;

/// While a pass empties one window of foreign pages, a 16th of the tree exists twice.
const WINDOWS: usize = 16;

/// A window consists of address ranges of 512 KiB, the largest page that holds several blocks.
const WINDOW_SHIFT: u32 = 19;

/// Steps of [`Tree::compact`] in an idle turn: about 100 microseconds.
const IDLE_STEPS: u64 = 512;

/// And in a busy turn at most. Writes wait while more are owed.
const BUSY_STEPS: u64 = 4096;

/// The overhead of a server whose tree is compact, bytes.
const USUAL_OVERHEAD_BYTES: i64 = 16 << 20;

/// Far from the memory limit, the overhead may always grow by so many bytes.
const SLACK_BYTES: u64 = 32 << 20;

/// A measurement of the process, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::pipeline) struct Usage {
    pub(in crate::pipeline) resident: u64,
    /// The estimate of the tree, with the old versions that are kept for pinned readers.
    pub(in crate::pipeline) tree: u64,
    pub(in crate::pipeline) is_pinned: bool,
}

impl Usage {
    pub(in crate::pipeline) fn of(resident: &ResidentSize, tree: &Tree) -> Self {
        let pinned = tree.pins().map(|pin| pin.retained_bytes()).max().unwrap_or(0);
        Self { resident: resident.bytes(), tree: tree.memory_bytes() + pinned, is_pinned: is_pinned(tree) }
    }

    /// Negative if the estimate of the tree is too high.
    pub(in crate::pipeline) const fn overhead(self) -> i64 {
        self.resident as i64 - self.tree as i64
    }

    /// Whether the process would come close to its limit if the tree existed twice.
    const fn is_crowded(self, budget: MemoryBudget) -> bool {
        self.resident + self.tree > budget.resident_high_bytes()
    }

    /// By how much the overhead may grow before the tree is compacted.
    fn slack(self, budget: MemoryBudget) -> u64 {
        let limit = budget.limit_bytes().unwrap_or(u64::MAX);
        let free = budget.resident_high_bytes().saturating_sub(self.resident);
        (self.tree / 2).max(SLACK_BYTES).min(free).max((limit / 32).min(SLACK_BYTES))
    }
}

/// Whether readers retain more than a few old versions.
fn is_pinned(tree: &Tree) -> bool {
    tree.pins().any(|pin| pin.retained_bytes() > 4096)
}

/// A series of passes in progress.
#[derive(Debug, Default)]
struct Run {
    passes: usize,
    has_seen_foreign: bool,
    was_pinned: bool,
    /// This pass empties all windows. A pass takes about 1 s per million znodes, whatever it moves.
    has_room: bool,
    /// Bytes of transactions within which a pass must end.
    span_bytes: u64,
    owed_steps: u64,
    is_behind: bool,
}

/// Byte counts of transactions are sums of [`kept_bytes`](crate::pipeline::memory::readers::kept_bytes).
#[derive(Debug)]
pub(in crate::pipeline) struct Compactor {
    run: Option<Run>,
    window: usize,
    /// The least overhead since the tree was last compact. Compaction cannot reduce the part that watches and buffers take.
    least_overhead: i64,
    /// No run has completed since the tree was loaded, perhaps by another thread.
    is_new_tree: bool,
    /// The overhead after a pass that had to leave foreign pages to a pinned reader.
    pinned_overhead: Option<i64>,
    /// The transactions that had been applied at the last step.
    applied_bytes: u64,
}

impl Default for Compactor {
    fn default() -> Self {
        Self {
            run: None,
            window: 0,
            least_overhead: USUAL_OVERHEAD_BYTES,
            is_new_tree: true,
            pinned_overhead: None,
            applied_bytes: 0,
        }
    }
}

impl Compactor {
    pub(in crate::pipeline) const fn is_running(&self) -> bool {
        self.run.is_some()
    }

    pub(in crate::pipeline) const fn note_new_tree(&mut self) {
        self.is_new_tree = true;
    }

    /// Whether writes must wait for compaction.
    pub(in crate::pipeline) fn is_behind(&self) -> bool {
        self.run.as_ref().is_some_and(|run| run.is_behind)
    }

    /// Takes a measurement. Returns whether a run should begin.
    pub(in crate::pipeline) fn is_due(
        &mut self,
        usage: Usage,
        budget: MemoryBudget,
        applied_bytes: u64,
    ) -> bool {
        self.least_overhead = self.least_overhead.min(usage.overhead());
        let slack = usage.slack(budget);
        let is_tight =
            usage.resident >= budget.resident_full_bytes() && applied_bytes - self.applied_bytes >= 2 * slack;
        self.pinned_overhead.take_if(|_| !usage.is_pinned);
        let has_grown = usage.overhead() - self.pinned_overhead.unwrap_or(self.least_overhead) > slack as i64;
        let is_foreign = self.is_new_tree && usage.is_crowded(budget) && !usage.is_pinned;
        !self.is_running() && (is_tight || has_grown || is_foreign)
    }

    pub(in crate::pipeline) fn begin(&mut self, usage: Usage, budget: MemoryBudget, applied_bytes: u64) {
        log::debug!(
            "compacting the tree: it takes {} MiB, the process {} MiB",
            usage.tree >> 20,
            usage.resident >> 20
        );
        let has_room = !usage.is_crowded(budget);
        self.run = Some(Run { span_bytes: span_bytes(usage, budget), has_room, ..Run::default() });
        self.applied_bytes = applied_bytes;
    }

    /// Does a turn's share of the run, if there is one. Returns whether there was progress, and whether a pass has ended.
    pub(in crate::pipeline) fn step(
        &mut self,
        tree: &mut Tree,
        applied_bytes: u64,
        is_idle: bool,
    ) -> (bool, bool) {
        let Some(run) = &mut self.run else { return (false, false) };
        // The path table has empty entries, and copying takes steps too.
        let pass_steps = 2 * tree.node_count() as u64 + (1 << 16) + tree.memory_bytes() / 1024;
        let applied = applied_bytes - std::mem::replace(&mut self.applied_bytes, applied_bytes);
        let owed = applied.saturating_mul(pass_steps).div_ceil(run.span_bytes);
        run.owed_steps = (run.owed_steps + owed).min(pass_steps);
        let steps = if is_idle { IDLE_STEPS } else { run.owed_steps.min(BUSY_STEPS) };
        if steps == 0 {
            return (false, false);
        }
        run.was_pinned |= is_pinned(tree);
        let done = tree.compact(steps as usize, |block| match PageUse::of(block) {
            PageUse::Dense => false,
            PageUse::Sparse => true,
            PageUse::Foreign => {
                run.has_seen_foreign = true;
                let window = (block.as_ptr().addr() >> WINDOW_SHIFT) % WINDOWS;
                !run.was_pinned && (run.has_room || window == self.window)
            }
        });
        run.owed_steps = run.owed_steps.saturating_sub(done.steps as u64);
        // Writes do not wait while compaction itself waits for a reader.
        run.is_behind = run.owed_steps > BUSY_STEPS && done.steps > 0;
        (done.steps > 0, done.is_pass_over)
    }

    /// Called after a pass, once its pages are given back: decides whether another follows.
    pub(in crate::pipeline) fn end_pass(&mut self, usage: Usage, budget: MemoryBudget) {
        let Some(Run { passes, has_seen_foreign, was_pinned, .. }) = self.run.take() else { return };
        log::debug!(
            "compacted the tree: it takes {} MiB, the process {} MiB",
            usage.tree >> 20,
            usage.resident >> 20
        );
        if has_seen_foreign && was_pinned {
            self.pinned_overhead = Some(usage.overhead());
            return;
        }
        self.window = (self.window + 1) % WINDOWS;
        let has_grown = usage.overhead() - self.least_overhead > usage.slack(budget) as i64 / 2;
        if !has_seen_foreign || passes + 1 == WINDOWS {
            (self.least_overhead, self.is_new_tree) = (usage.overhead(), false);
        } else if has_grown || self.is_new_tree && usage.is_crowded(budget) {
            // Until the last of these passes, each write leaves a gap that cannot be used.
            let span_bytes = span_bytes(usage, budget) / 4;
            let has_room = !usage.is_crowded(budget);
            self.run = Some(Run { passes: passes + 1, span_bytes, has_room, ..Run::default() });
        }
    }
}

/// The closer the process is to its limit, the sooner a pass must end.
fn span_bytes(usage: Usage, budget: MemoryBudget) -> u64 {
    let Some(limit) = budget.limit_bytes() else { return usage.slack(budget) };
    (limit.saturating_sub(usage.resident) / 4).max(limit / 128).min(usage.slack(budget))
}

/// Has each replay of the log compact its tree, so that a server can recover what it could serve.
pub(crate) fn compact_during_replays(budget: MemoryBudget) {
    thread_local!(static LEAST_OVERHEAD: Cell<i64> = const { Cell::new(USUAL_OVERHEAD_BYTES) });
    let Some(resident) = ResidentSize::open() else { return };
    zkfast_storage::upkeep::install(move |tree| {
        let usage = Usage::of(&resident, tree);
        LEAST_OVERHEAD.set(LEAST_OVERHEAD.get().min(usage.overhead()));
        let has_grown = usage.overhead() - LEAST_OVERHEAD.get() > usage.slack(budget) as i64;
        if has_grown && usage.resident >= budget.resident_high_bytes() {
            // The tree has no readers yet, so each step makes progress.
            while !tree
                .compact(BUSY_STEPS as usize, |block| PageUse::of(block) == PageUse::Sparse)
                .is_pass_over
            {}
            memory::give_back();
            LEAST_OVERHEAD.set(Usage::of(&resident, tree).overhead());
        }
    });
}
