//! Measures the process, and publishes two facts: the memory without the clients' part, and whether the
//! memory is full. The result does not depend on what has filled the memory, so it covers unforeseen causes.

use super::{Mark, facts::SharedFacts};
use std::sync::atomic::Ordering::Relaxed;
use zkfast_config::MemoryBudget;

/// Reaching [`Mark::Return`] is logged again only after this many milliseconds below it.
const LOG_AGAIN_MS: u64 = 600_000;

/// The time that compaction gets for the gaps of a reader that has ended, milliseconds.
const COMPACTION_MS: u64 = 1000;

/// A short peak counts for at most the limit divided by this number.
const PEAK_DIVISOR: u64 = 32;

/// The minimum memory for the pool and the copies of a few writes of 1 MiB. A standalone server copies them
/// for its log, and a member also for two followers.
const RESERVE_BYTES_MIN: usize = 8 << 20;
const MEMBER_RESERVE_BYTES_MIN: usize = 12 << 20;

/// The tree's memory, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct TreeMemory {
    /// The estimate of the znodes.
    pub live: u64,
    /// The old versions that pinned readers retain.
    pub retained: u64,
    /// The free memory among them.
    pub gaps: u64,
}

/// The [sum](super) as the kernel counts it, and the limit that applies to it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Measurement {
    pub bytes: u64,
    /// The part of `bytes` that is outside the process: its sockets, and its files on a tmpfs.
    pub outside_bytes: u64,
    /// The unused part of the pool, and the reserve for writes. Not in `bytes`.
    pub reserved_bytes: u64,
    /// The part of `bytes` that is a short peak: it was allocated recently, and may soon be freed. Most of it
    /// is copies of writes, which `reserved_bytes` already counts.
    pub peak_bytes: u64,
    pub tree: TreeMemory,
    pub limit_bytes: u64,
    /// Whether these are addresses and `ulimit -v`, instead of memory.
    pub is_address_space: bool,
}

impl Measurement {
    /// The measurement that is closer to its limit.
    fn tighter(self, other: Self) -> Self {
        // Compares `sum / limit` of both, cross-multiplied.
        let product = |a: Self, b: Self| u128::from(a.sum()) * u128::from(b.limit_bytes);
        if product(other, self) > product(self, other) { other } else { self }
    }

    const fn sum(self) -> u64 {
        self.bytes + self.reserved_bytes
    }

    /// The sum without short peaks.
    const fn steady_sum(self) -> u64 {
        self.sum() - self.peak_bytes
    }

    /// The bytes by which the sum can grow before it reaches the mark. Only the last mark counts short peaks.
    pub const fn room(self, mark: Mark) -> u64 {
        let sum = if matches!(mark, Mark::Last) { self.sum() } else { self.steady_sum() };
        mark.of(self.limit_bytes).saturating_sub(sum)
    }

    /// For the log.
    pub fn describe(self) -> String {
        let [own, outside, limit, tree, gaps] = [
            self.bytes - self.outside_bytes,
            self.outside_bytes,
            self.limit_bytes,
            self.tree.live,
            self.tree.gaps,
        ]
        .map(|bytes| bytes >> 20);
        let of_limit = match self.is_address_space {
            true => format!("of addresses, of the {limit} MiB that ulimit -v allows"),
            false => format!("of its limit of {limit} MiB"),
        };
        let rest = match outside {
            0 => String::new(),
            _ => format!("; its sockets and tmpfs files take {outside} MiB"),
        };
        format!("the process takes {own} MiB {of_limit} (tree {tree} MiB, fragmentation {gaps} MiB{rest})")
    }
}

/// Owns the last measurement. Times are milliseconds of the server's clock.
#[derive(Debug, Default)]
pub struct MemoryGauge {
    /// `None` without `/proc`.
    process: Option<ProcessSize>,
    last: Measurement,
    is_full: bool,
    /// When the process was last above [`Mark::Return`].
    high_at_ms: Option<u64>,
    /// The clients' part of the process at the last measurement.
    client_bytes: u64,
    /// The memory beside the tree and its old versions, without short peaks, and when it was measured.
    overhead: Option<(u64, u64)>,
    /// The peak of the retained bytes, and when it expires. Until then, gaps count as old versions.
    recently_retained: (u64, u64),
}

impl MemoryGauge {
    pub fn new() -> Self {
        Self { process: ProcessSize::open(), ..Self::default() }
    }

    /// The memory of the process that the kernel cannot reclaim, or 0 if it cannot be measured.
    pub fn resident_bytes(&self) -> u64 {
        self.process.as_ref().map_or(0, ProcessSize::resident_bytes)
    }

    /// Whether the process itself is about to be killed. This happens if the leader lets the tree outgrow it.
    #[inline]
    pub const fn is_exhausted(&self) -> bool {
        self.last.bytes - self.last.outside_bytes > Mark::Last.of(self.last.limit_bytes)
    }

    /// Records and publishes a measurement. Return free memory to the kernel first. If `process_bytes` is 0,
    /// the size of the tree stands in for that of the process.
    pub fn record(
        &mut self,
        facts: &SharedFacts,
        (budget, is_member): (MemoryBudget, bool),
        process_bytes: u64,
        tree: TreeMemory,
        now_ms: u64,
    ) -> Measurement {
        let (clients, reserve) = (facts.read(budget).clients, write_reserve_bytes(budget, is_member));
        let is_measured = process_bytes > 0;
        let outside_bytes = if is_measured { facts.outside_bytes() } else { 0 };
        let mut size = Measurement {
            bytes: if is_measured {
                process_bytes + outside_bytes
            } else {
                tree.live + tree.retained + tree.gaps
            },
            outside_bytes,
            reserved_bytes: budget.pool_bytes().saturating_sub(clients.input + clients.output) as u64
                + reserve,
            tree,
            limit_bytes: budget.limit_bytes().unwrap_or(u64::MAX),
            ..Measurement::default()
        };
        if is_measured
            && let Some((bytes, limit_bytes)) = self.process.as_ref().and_then(ProcessSize::address_space)
        {
            size = size.tighter(Measurement {
                bytes,
                tree,
                limit_bytes,
                is_address_space: true,
                ..Default::default()
            });
        }

        // Memory that the clients have just freed may not be back with the kernel yet.
        let client_bytes = (clients.total() as u64).saturating_sub(facts.socket_bytes());
        let client_bytes = std::mem::replace(&mut self.client_bytes, client_bytes).max(client_bytes);
        let size = self.update(size, now_ms);
        facts.pipeline.server.set((process_bytes + reserve).saturating_sub(client_bytes));
        facts.pipeline.is_full.store(self.is_full, Relaxed);
        facts.pipeline.is_used_up.store(size.room(Mark::Last) == 0, Relaxed);
        size
    }

    /// Decides whether the memory is full. Returns `size` with its `peak_bytes`.
    fn update(&mut self, size: Measurement, now_ms: u64) -> Measurement {
        let size = self.with_peak(size, now_ms);
        self.last = size;
        if size.bytes >= Mark::Return.of(size.limit_bytes)
            && self.high_at_ms.replace(now_ms).is_none_or(|high_at_ms| now_ms >= high_at_ms + LOG_AGAIN_MS)
        {
            log::info!("{}: returning free memory at once, and compacting the tree", size.describe());
        }
        // Hysteresis: the state ends only 1/64 of the limit below its mark.
        let slack = if self.is_full { size.limit_bytes / 64 } else { 0 };
        // The brake limits old versions, so like short peaks they may use the reserve without a refusal.
        let lasting_bytes = size.steady_sum().saturating_sub(self.old_version_bytes(size.tree, now_ms));
        let is_full = lasting_bytes.max(size.bytes) >= Mark::Full.of(size.limit_bytes) - slack;
        if is_full && !self.is_full {
            log::warn!(
                "{} and cannot free more: with a reserve of {} MiB for buffers, the tree counts as full. No data is \
                 lost. Clients hold {} MiB; if that is much, look for unread replies or leaked watches. Otherwise delete \
                 znodes, restart this server, or raise that limit",
                size.describe(),
                size.reserved_bytes >> 20,
                self.client_bytes >> 20
            );
        }
        self.is_full = is_full;
        size
    }

    /// The memory of old versions, with the gaps that they have left within the last [`COMPACTION_MS`].
    fn old_version_bytes(&mut self, tree: TreeMemory, now_ms: u64) -> u64 {
        let (recent, until_ms) = self.recently_retained;
        if tree.retained >= recent || now_ms >= until_ms {
            self.recently_retained = (tree.retained, now_ms + COMPACTION_MS);
        }
        self.recently_retained.0.min(tree.retained + tree.gaps)
    }

    /// Sets `peak_bytes`. The steady overhead falls at once, but rises by only 1 % of the limit per second.
    fn with_peak(&mut self, size: Measurement, now_ms: u64) -> Measurement {
        let overhead = size.sum().saturating_sub(size.outside_bytes + size.tree.live + size.tree.retained);
        let (before, before_ms) = self.overhead.unwrap_or((overhead, now_ms));
        let rise = (size.limit_bytes / 100_000).saturating_mul(now_ms - before_ms);
        let least = overhead.saturating_sub(size.limit_bytes / PEAK_DIVISOR);
        let steady = before.saturating_add(rise).clamp(least, overhead);
        self.overhead = Some((steady, now_ms));
        Measurement { peak_bytes: overhead - steady, ..size }
    }
}

/// The room beside the pool for the copies of writes, which are made even while the tree does not grow. A
/// member needs it for the queue of a slow learner.
fn write_reserve_bytes(budget: MemoryBudget, is_member: bool) -> u64 {
    let beside_pool = |bytes: usize| bytes.saturating_sub(budget.pool_bytes());
    match is_member {
        true => beside_pool(MEMBER_RESERVE_BYTES_MIN).max(budget.link_pause_bytes()) as u64,
        false => beside_pool(RESERVE_BYTES_MIN) as u64,
    }
}

/// The limit of `ulimit -v`, bytes.
pub(crate) fn address_space_limit() -> Option<u64> {
    rustix::process::getrlimit(rustix::process::Resource::As).current
}

/// Measures the process. Each measurement is one system call of some microseconds.
#[derive(Debug)]
pub struct ProcessSize {
    statm: zkfast_procfs::Statm,
    address_space_limit: Option<u64>,
}

impl ProcessSize {
    /// `None` without `/proc`.
    pub fn open() -> Option<Self> {
        Some(Self { statm: zkfast_procfs::Statm::open().ok()?, address_space_limit: address_space_limit() })
    }

    /// The memory that the kernel cannot reclaim: the resident pages that no file backs.
    pub fn resident_bytes(&self) -> u64 {
        let [_, resident, files] = self.read();
        resident.saturating_sub(files)
    }

    /// Under `ulimit -v`: the bytes of all mappings, and their limit.
    fn address_space(&self) -> Option<(u64, u64)> {
        self.address_space_limit.map(|limit| (self.read()[0], limit))
    }

    /// The fields `size`, `resident` and `shared` of `/proc/self/statm`, in bytes.
    fn read(&self) -> [u64; 3] {
        self.statm.pages().map(|pages| pages * rustix::param::page_size() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERCENT: u64 = (64 << 20) / 100;

    fn size(percent: u64) -> Measurement {
        Measurement { bytes: percent * PERCENT, limit_bytes: 64 << 20, ..Measurement::default() }
    }

    /// Danger: growth is refused too early or for good, or files on a tmpfs stop a member.
    #[test]
    fn gauge_is_full_from_90_percent() {
        let mut gauge = MemoryGauge::default();
        for (percent, is_full) in [(89, false), (90, true), (89, true), (88, false), (96, true)] {
            gauge.update(size(percent), 0);
            assert_eq!((gauge.is_full, gauge.is_exhausted()), (is_full, percent > 95), "{percent} %");
        }
        gauge.update(Measurement { outside_bytes: 20 << 20, ..size(96) }, 0);
        assert!(gauge.is_full && !gauge.is_exhausted());
    }

    /// Danger: creates fail after each long snapshot, until compaction has closed its gaps.
    #[test]
    fn gaps_of_a_finished_snapshot_count_only_after_a_second() {
        let mut gauge = MemoryGauge::default();
        for (now_ms, retained, gaps, is_full) in [(0, 8, 0, false), (999, 0, 8, false), (9000, 0, 8, true)] {
            let tree = TreeMemory { live: 0, retained: retained * PERCENT, gaps: gaps * PERCENT };
            gauge.update(Measurement { reserved_bytes: 10 * PERCENT, tree, ..size(84) }, now_ms);
            assert_eq!(gauge.is_full, is_full, "at {now_ms} ms");
        }
    }

    /// Danger: creates fail now and then although the tree is below its share, because a burst of writes or a
    /// snapshot takes memory for a moment.
    #[test]
    fn neither_a_short_peak_nor_old_versions_fill_the_tree() {
        let mut gauge = MemoryGauge::default();
        for (now_ms, percent, old_percent, is_full) in [
            (0, 85, 0, false),
            (100, 92, 0, false),
            (200, 85, 0, false),
            (9000, 93, 8, false),
            (9100, 96, 0, true),
            (9200, 85, 0, false),
            (20_000, 91, 0, true),
            (20_100, 100, 20, true),
        ] {
            let tree = TreeMemory { retained: old_percent * PERCENT, ..TreeMemory::default() };
            gauge.update(Measurement { reserved_bytes: 10 * PERCENT, tree, ..size(percent - 10) }, now_ms);
            assert_eq!(gauge.is_full, is_full, "at {now_ms} ms");
        }
    }
}
