//! Keeps the measured size of the process below the memory limit.
//!
//! The estimate of the tree admits writes, and this measurement enforces the limit. No step depends on why
//! the process is large, so a cause that nobody has foreseen is covered too.
//!
//! | size | step | where |
//! |---|---|---|
//! | 75 % | Return free memory, and compact the tree. | `reclaim` |
//! | 85 % | Cancel optional readers that hold memory. Slow the writes that make the process grow. | here |
//! | 90 % | Restart a snapshot that holds memory. | here |
//! | 92 % | Close the connections that hold most. | the clients' ledger |
//! | 92 % for 1 s | Treat the tree as full. | `memory_guard` |
//!
//! The rest is for the memory that the steps themselves need, and for the kernel's, which a cgroup counts
//! too. The last step refuses writes instead of pausing them, because a paused write would block the reads
//! and deletes that are queued after it.

use zkfast_config::MemoryBudget;
use zkfast_tree::{Pin, Tree};
use zkfast_wire::Zxid;

/// The longest pause of the writes, microseconds. A follower answers no heartbeat meanwhile.
const PAUSE_US_MAX: u64 = 250_000;

/// A shorter pause is not logged, microseconds.
const LOGGED_PAUSE_US: u64 = 50_000;

/// The steps are logged again after this long below the first mark, milliseconds.
const CALM_MS: u64 = 600_000;

/// The rate at which a slow snapshot is assumed to be written, bytes a second.
const SNAPSHOT_RATE: u64 = 40 << 20;

/// The time that a step gets to free memory before a harsher one follows, milliseconds.
const GRACE_MS: u64 = 1000;

/// A smaller tree is not the cause, so it may still grow.
const FULL_TREE_BYTES_MIN: u64 = 4 << 20;

/// The size of the process, and the limit that applies to it.
#[derive(Clone, Copy, Debug)]
pub(in crate::pipeline) struct Measurement {
    pub(in crate::pipeline) bytes: u64,
    pub(in crate::pipeline) limit_bytes: u64,
    /// Whether these are addresses and `ulimit -v`, instead of memory.
    pub(in crate::pipeline) is_address_space: bool,
}

impl Measurement {
    /// The one that is closer to its limit.
    pub(in crate::pipeline) fn tighter(self, other: Self) -> Self {
        let product = |a: Self, b: Self| u128::from(a.bytes) * u128::from(b.limit_bytes);
        if product(other, self) > product(self, other) { other } else { self }
    }

    const fn budget(self) -> MemoryBudget {
        MemoryBudget::of(self.limit_bytes)
    }

    const fn restart_mark_bytes(self) -> u64 {
        self.limit_bytes / 100 * 90
    }

    const fn last_mark_bytes(self) -> u64 {
        self.budget().resident_critical_bytes()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
enum Logged {
    #[default]
    Nothing,
    Compacting,
    Slowing,
}

/// Byte counts of transactions are sums of [`kept_bytes`](super::readers::kept_bytes).
#[derive(Debug, Default)]
pub(in crate::pipeline) struct Ladder {
    /// The last step that was logged, and when the process was last above the first mark.
    logged: Logged,
    high_at_ms: u64,
    is_slowing: bool,
    /// Writes have waited for the growth of the process up to this size.
    charged_bytes: u64,
    /// The transactions that had been applied when the growth was last charged.
    applied_bytes: u64,
    /// Microseconds of the server's clock.
    paused_until_us: u64,
    /// When the old versions of the last cancelled reader should be free.
    freed_at_ms: u64,
    at_last_mark_since_ms: Option<u64>,
    tree_bytes_max: Option<u64>,
}

impl Ladder {
    /// Whether writes must be taken in small portions, with a measurement after each.
    pub(in crate::pipeline) const fn is_slowing(&self) -> bool {
        self.is_slowing
    }

    /// Whether writes must wait.
    pub(in crate::pipeline) const fn is_paused(&self, now_ms: u64) -> bool {
        self.paused_until_us / 1000 > now_ms
    }

    /// After the last step: the estimated size at which the tree counts as full.
    pub(in crate::pipeline) const fn tree_bytes_max(&self) -> Option<u64> {
        self.tree_bytes_max
    }

    /// Takes the steps that a measurement calls for. Free memory has been returned before it.
    pub(in crate::pipeline) fn step(
        &mut self,
        size: Measurement,
        tree: &Tree,
        applied_bytes: u64,
        now_ms: u64,
    ) {
        let budget = size.budget();
        self.log_first_step(size, tree, now_ms);
        self.is_slowing = size.bytes >= budget.resident_full_bytes();
        let has_cancelled = self.is_slowing && cancel_reader(size, tree);
        if has_cancelled {
            self.freed_at_ms = now_ms + GRACE_MS;
        }
        if self.is_slowing && !has_cancelled && !self.expects_free_memory(size, tree, now_ms) {
            self.slow_writes(size, tree, applied_bytes, now_ms);
        } else {
            self.charged_bytes = size.bytes.max(budget.resident_full_bytes());
            self.applied_bytes = applied_bytes;
        }
        self.limit_tree(size, tree, now_ms);
    }

    /// Whether a cancellation is about to end the growth. Its old versions are freed over several turns.
    fn expects_free_memory(&self, size: Measurement, tree: &Tree, now_ms: u64) -> bool {
        now_ms < self.freed_at_ms
            && size.bytes < size.restart_mark_bytes()
            && !tree.pins().any(|pin| holds_memory(pin, size, tree))
    }

    fn log_first_step(&mut self, size: Measurement, tree: &Tree, now_ms: u64) {
        if size.bytes < size.budget().resident_high_bytes() {
            return;
        }
        let is_new = now_ms >= std::mem::replace(&mut self.high_at_ms, now_ms) + CALM_MS;
        if is_new || self.logged == Logged::Nothing {
            self.logged = Logged::Compacting;
            log::info!("{}: returning free memory at once, and compacting the tree", describe(size, tree));
        }
    }

    /// Pauses in proportion to the growth, so that the room below the last mark lasts until compaction or a
    /// snapshot has ended. A process that does not grow is not paused.
    fn slow_writes(&mut self, size: Measurement, tree: &Tree, applied_bytes: u64, now_ms: u64) {
        // A pause is never extended, or a follower would lose its leader.
        if self.is_paused(now_ms) {
            return;
        }
        // Memory that was returned a moment ago and is needed again is no growth.
        let before = self.charged_bytes.min(size.bytes + size.limit_bytes / 64);
        self.charged_bytes = before.max(size.bytes);
        // Beyond a few times their size, the writes did not cause the growth.
        let applied = applied_bytes - std::mem::replace(&mut self.applied_bytes, applied_bytes);
        let growth = (self.charged_bytes - before).min(4 * applied);

        let expected_seconds = match tree.pins().any(|pin| holds_memory(pin, size, tree)) {
            true => (tree.memory_bytes() / SNAPSHOT_RATE).clamp(4, 60),
            false => 1,
        };
        let room = size.last_mark_bytes().saturating_sub(size.bytes).max(1);
        let pause_us = (growth.saturating_mul(expected_seconds * 1_000_000) / room).min(PAUSE_US_MAX);
        self.paused_until_us = self.paused_until_us.max(now_ms * 1000) + pause_us;
        if pause_us >= LOGGED_PAUSE_US && self.logged < Logged::Slowing {
            self.logged = Logged::Slowing;
            log::warn!(
                "{}: writes are slowed while it grows. No data is lost. If this repeats, raise the memory \
                 limit, or check the disk and the links to the learners",
                describe(size, tree)
            );
        }
    }

    fn limit_tree(&mut self, size: Measurement, tree: &Tree, now_ms: u64) {
        if size.bytes < size.last_mark_bytes() {
            self.at_last_mark_since_ms = None;
            self.tree_bytes_max.take_if(|_| size.bytes < size.restart_mark_bytes());
            return;
        }
        if now_ms < *self.at_last_mark_since_ms.get_or_insert(now_ms) + GRACE_MS {
            return;
        }
        if self.tree_bytes_max.is_none() {
            log::warn!(
                "{} and cannot free more: the tree counts as full. No data is lost. Delete znodes, restart \
                 this server, or raise that limit",
                describe(size, tree)
            );
        }
        // Well below the tree's size, because writes that shrink the estimate can still grow the process.
        let bytes = (tree.memory_bytes() / 16 * 15).max(FULL_TREE_BYTES_MIN);
        self.tree_bytes_max = Some(self.tree_bytes_max.unwrap_or(bytes).min(bytes));
    }
}

fn describe(size: Measurement, tree: &Tree) -> String {
    let gaps = tree.heap_usage().free_bytes + tree.acl_gap_bytes();
    let [bytes, limit, tree, gaps] =
        [size.bytes, size.limit_bytes, tree.memory_bytes(), gaps].map(|bytes| bytes >> 20);
    let share = match size.is_address_space {
        true => format!("of addresses, of the {limit} MiB that ulimit -v allows"),
        false => format!("of its limit of {limit} MiB"),
    };
    format!("the process takes {bytes} MiB {share} (tree {tree} MiB, fragmentation {gaps} MiB)")
}

/// Whether ending a reader would help. Compaction cannot move its old versions, so a few scattered ones can
/// keep all gaps in the heap from being closed.
fn holds_memory(pin: Pin<'_>, size: Measurement, tree: &Tree) -> bool {
    let retained = pin.retained_bytes();
    retained > 0 && retained + tree.heap_usage().free_bytes >= size.limit_bytes / 32
}

/// Cancels one reader that holds memory, an optional one first. Returns whether it did.
fn cancel_reader(size: Measurement, tree: &Tree) -> bool {
    let is_critical = size.bytes >= size.restart_mark_bytes();
    let candidates = tree.pins().filter(|pin| pin.is_optional() || is_critical);
    let holders = candidates.filter(|pin| holds_memory(*pin, size, tree));
    let Some(pin) = holders.max_by_key(|pin| (pin.is_optional(), pin.retained_bytes())) else { return false };
    let (reader, consequence) = match pin.is_optional() {
        true => ("a backup or an export", "Its client gets an error"),
        false => ("a snapshot", "It will be tried again; check the disk and the links to the learners"),
    };
    log::warn!(
        "cancelling {reader} of {}: it is read so slowly that it retains {} MiB of old versions, and {}. No \
         data is lost. {consequence}",
        Zxid(pin.view()),
        pin.retained_bytes().div_ceil(1 << 20),
        describe(size, tree)
    );
    pin.cancel();
    true
}
