//! Measures how full the memory is. No step that follows depends on the cause, so an unforeseen one is
//! covered too.
//!
//! | size | step | where |
//! |---|---|---|
//! | 75 % | Return free memory, and compact the tree. | `reclaim` |
//! | 85 % | Old versions and clients' buffers borrow no more. | `brake`, the clients' ledger |
//! | 90 % | Refuse writes that add data. | `memory_guard` |
//! | 95 % | Stop the growth of old versions. | `brake` |
//!
//! From 85 % on, the clients' pool counts in full, so that nothing else takes it. The rest is for the
//! allocator and for the kernel's own memory. Writes that add data are refused instead of paused, because a
//! paused write would block the reads and deletes that are queued after it.

use super::compaction::Usage;
use crate::{
    pipeline::context::TurnContext,
    runtime::memory::{self, ProcessSize},
};
use zkfast_config::MemoryBudget;
use zkfast_tree::{Tree, TreeCounts};

/// The first step is logged again after this long below its mark, milliseconds.
const CALM_MS: u64 = 600_000;

/// The time that compaction gets for the gaps of a reader that has ended, milliseconds.
const COMPACTION_MS: u64 = 1000;

/// Short peaks and new ACLs may exceed the mark for a full memory by one part in this many of the limit.
const PEAK_SHARE: u64 = 32;

/// The least room for the pool and the copies of a few writes of 1 MiB: on their way to the log, and also to
/// two followers.
const RESERVE_BYTES_MIN: usize = 8 << 20;
const MEMBER_RESERVE_BYTES_MIN: usize = 12 << 20;

/// The memory in use, and the limit that applies to it.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::pipeline) struct Measurement {
    pub(in crate::pipeline) bytes: u64,
    /// The part of `bytes` that is outside the process: its sockets, and its files on a tmpfs.
    pub(in crate::pipeline) outside_bytes: u64,
    /// The unused part of the clients' pool, and the [reserve for writes](write_reserve_bytes). They are not
    /// in `bytes`.
    pub(in crate::pipeline) reserved_bytes: u64,
    /// The part of `bytes` that has come recently, and may soon be gone: mostly copies of writes, for which
    /// the reserve is counted already.
    pub(in crate::pipeline) passing_bytes: u64,
    pub(in crate::pipeline) limit_bytes: u64,
    /// Whether these are addresses and `ulimit -v`, instead of memory.
    pub(in crate::pipeline) is_address_space: bool,
}

impl Measurement {
    /// The one that is closer to its limit.
    fn tighter(self, other: Self) -> Self {
        let product = |a: Self, b: Self| u128::from(a.committed_bytes()) * u128::from(b.limit_bytes);
        if product(other, self) > product(self, other) { other } else { self }
    }

    /// The memory that is in use or promised.
    pub(super) const fn committed_bytes(self) -> u64 {
        self.bytes + self.reserved_bytes
    }

    /// The same without short peaks.
    pub(super) const fn steady_bytes(self) -> u64 {
        self.committed_bytes() - self.passing_bytes
    }

    const fn last_mark_bytes(self) -> u64 {
        self.limit_bytes / 100 * 95
    }

    /// Growth beyond this would take memory that is promised to clients or needed by the kernel.
    pub(super) const fn left_bytes(self) -> u64 {
        self.last_mark_bytes().saturating_sub(self.committed_bytes())
    }

    pub(super) const fn is_used_up(self) -> bool {
        self.left_bytes() == 0
    }

    pub(super) const fn budget(self) -> MemoryBudget {
        MemoryBudget::of(self.limit_bytes)
    }

    /// For the log.
    pub(super) fn describe(self, tree: &Tree) -> String {
        let gaps = tree.heap_usage().free_bytes + tree.acl_gap_bytes();
        let [own, outside, limit, tree, gaps] = [
            self.bytes - self.outside_bytes,
            self.outside_bytes,
            self.limit_bytes,
            tree.memory_bytes(),
            gaps,
        ]
        .map(|bytes| bytes >> 20);
        let share = match self.is_address_space {
            true => format!("of addresses, of the {limit} MiB that ulimit -v allows"),
            false => format!("of its limit of {limit} MiB"),
        };
        let rest = match outside {
            0 => String::new(),
            _ => format!("; its sockets and tmpfs files take {outside} MiB"),
        };
        format!("the process takes {own} MiB {share} (tree {tree} MiB, fragmentation {gaps} MiB{rest})")
    }
}

/// Owns the last measurement.
#[derive(Debug, Default)]
pub(in crate::pipeline) struct MemoryGauge {
    /// `None` without `/proc`.
    process: Option<ProcessSize>,
    last: Measurement,
    is_full: bool,
    /// When the size was last above the first mark, milliseconds of the server's clock.
    high_at_ms: Option<u64>,
    /// The clients' part of the process at the last measurement.
    client_bytes: u64,
    /// The steady part of the process beside the tree and its old versions, and the time of that measurement.
    overhead: Option<(u64, u64)>,
    /// The most old versions of the last second, and until when their gaps count as old versions.
    recently_retained: (u64, u64),
}

impl MemoryGauge {
    pub(super) fn new() -> Self {
        Self { process: ProcessSize::open(), ..Self::default() }
    }

    /// The limit for the tree while the memory is full. At first it is just below the tree's size, which
    /// refuses only the writes that add data.
    pub(in crate::pipeline) fn tree_bytes_max(&self, tree: &Tree) -> Option<u64> {
        let size = self.last;
        let is_far_above =
            size.committed_bytes() >= size.budget().resident_critical_bytes() + size.limit_bytes / PEAK_SHARE;
        self.is_full.then(|| if is_far_above { 0 } else { tree.memory_bytes() / 64 * 63 })
    }

    /// Whether the process itself is about to be killed. That takes writes that ignore its limit.
    pub(in crate::pipeline) const fn is_exhausted(&self) -> bool {
        self.last.bytes - self.last.outside_bytes > self.last.last_mark_bytes()
    }

    /// A simulation must not depend on the size of the process that runs it.
    fn process(&self, context: &TurnContext) -> Option<&ProcessSize> {
        self.process.as_ref().filter(|_| context.clock.manual_time().is_none())
    }

    /// Reads the size of the process. That of its sockets and files is up to 1 s old.
    pub(super) fn usage(&self, context: &TurnContext, tree: &Tree) -> Usage {
        let counters = &context.counters.memory;
        let resident = self.process(context).map_or(0, ProcessSize::resident_bytes);
        let resident = if resident > 0 { resident + closing_bytes(tree) } else { 0 };
        counters.used_bytes.set(context.budget.limit_bytes().map_or(0, |_| resident));
        // In a host program, the size of the process is not the server's.
        let own = if memory::is_left_to_host() { 0 } else { resident };
        let outside = if own > 0 { counters.outside_bytes() } else { 0 };
        Usage { outside_process: outside, ..Usage::of(own + outside, tree) }
    }

    /// Records a measurement, before which free memory has been returned.
    pub(super) fn record(&mut self, context: &TurnContext, tree: &Tree, usage: Usage) -> Measurement {
        self.tell_clients(context, usage);
        let size = self.tightest(context, usage);
        let size = self.without_peaks(size, usage.tree, context.now_ms);
        let old_version_bytes = self.old_version_bytes(usage, tree, context.now_ms);
        self.note(size, old_version_bytes, tree, context.now_ms);
        size
    }

    /// Includes the gaps that old versions have just left, which compaction has had no time to close.
    fn old_version_bytes(&mut self, usage: Usage, tree: &Tree, now_ms: u64) -> u64 {
        let retained = usage.tree.saturating_sub(tree.memory_bytes());
        let (recent, until_ms) = self.recently_retained;
        if retained >= recent || now_ms >= until_ms {
            self.recently_retained = (retained, now_ms + COMPACTION_MS);
        }
        self.recently_retained.0.min(retained + usage.free)
    }

    /// Lets the overhead beside `tree_bytes` fall at once, but rise by only 1 % of the limit in a second.
    pub(in crate::pipeline) fn without_peaks(
        &mut self,
        size: Measurement,
        tree_bytes: u64,
        now_ms: u64,
    ) -> Measurement {
        let overhead = size.committed_bytes().saturating_sub(size.outside_bytes + tree_bytes);
        let (before, before_ms) = self.overhead.unwrap_or((overhead, now_ms));
        let rise = (size.limit_bytes / 100_000).saturating_mul(now_ms - before_ms);
        let least = overhead.saturating_sub(size.limit_bytes / PEAK_SHARE);
        let steady = before.saturating_add(rise).clamp(least, overhead);
        self.overhead = Some((steady, now_ms));
        Measurement { passing_bytes: overhead - steady, ..size }
    }

    /// Publishes the part of the process that clients cannot have.
    fn tell_clients(&mut self, context: &TurnContext, usage: Usage) {
        let counters = &context.counters.memory;
        let earlier = std::mem::replace(&mut self.client_bytes, counters.client_bytes.get());
        // Memory that they have just freed may not be back with the kernel yet.
        let process = usage.resident - usage.outside_process + write_reserve_bytes(context);
        counters.uncharged_bytes.set(process.saturating_sub(self.client_bytes.max(earlier)));
    }

    /// If the process cannot be measured, its size is that of the tree.
    fn tightest(&self, context: &TurnContext, usage: Usage) -> Measurement {
        let memory = Measurement {
            bytes: if usage.resident > 0 { usage.resident } else { usage.tree + usage.free },
            outside_bytes: usage.outside_process,
            reserved_bytes: (context.budget.pool_bytes() as u64)
                .saturating_sub(context.counters.memory.buffer_bytes.get())
                + write_reserve_bytes(context),
            passing_bytes: 0,
            limit_bytes: context.budget.limit_bytes().unwrap_or(u64::MAX),
            is_address_space: false,
        };
        let process = self.process(context).filter(|_| usage.resident > 0);
        process.and_then(ProcessSize::address_space).map_or(memory, |(bytes, limit_bytes)| {
            memory.tighter(Measurement {
                bytes,
                limit_bytes,
                is_address_space: true,
                ..Measurement::default()
            })
        })
    }

    pub(in crate::pipeline) fn note(
        &mut self,
        size: Measurement,
        old_version_bytes: u64,
        tree: &Tree,
        now_ms: u64,
    ) {
        self.last = size;
        if size.bytes >= size.budget().resident_high_bytes()
            && self.high_at_ms.replace(now_ms).is_none_or(|high_at_ms| now_ms >= high_at_ms + CALM_MS)
        {
            log::info!("{}: returning free memory at once, and compacting the tree", size.describe(tree));
        }
        // The state ends a little below its mark, so that it does not flap.
        let slack = if self.is_full { size.limit_bytes / 64 } else { 0 };
        // The brake limits old versions, so like short peaks they may use the reserve without a refusal.
        let lasting_bytes = size.steady_bytes().saturating_sub(old_version_bytes);
        let is_full = lasting_bytes.max(size.bytes) >= size.budget().resident_critical_bytes() - slack;
        if is_full && !self.is_full {
            log::warn!(
                "{} and cannot free more: with a reserve of {} MiB for buffers, the tree counts as full. No data is \
                 lost. Delete znodes, restart this server, or raise that limit",
                size.describe(tree),
                size.reserved_bytes >> 20
            );
        }
        self.is_full = is_full;
    }
}

/// The room beside the pool for the copies of writes, which are made even while the tree does not grow. A
/// member needs it for the queue of a slow learner.
fn write_reserve_bytes(context: &TurnContext) -> u64 {
    let beside_pool = |bytes: usize| bytes.saturating_sub(context.budget.pool_bytes());
    match context.is_member() {
        true => beside_pool(MEMBER_RESERVE_BYTES_MIN).max(context.budget.link_pause_bytes()) as u64,
        false => beside_pool(RESERVE_BYTES_MIN) as u64,
    }
}

/// The memory that ending all sessions would need. It counts as used, because the end of a session is one
/// transaction, which cannot be refused.
fn closing_bytes(tree: &Tree) -> u64 {
    TreeCounts { ephemerals: tree.ephemerals_count() as u64, ..TreeCounts::default() }.memory_bytes()
}
