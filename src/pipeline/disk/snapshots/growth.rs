//! Compares the growth of the log with the thresholds for the next snapshot (P13).
//!
//! A **round** lasts from one snapshot to the next. Its thresholds are random, so that the members of an
//! ensemble do not all write a snapshot at once. `snapshot_bytes` is always the size of the last snapshot.

use crate::pipeline::options::SnapshotPolicy;

/// The size of a log file beside a large tree, in percent of the last snapshot.
const LOG_FILE_PERCENT: std::ops::Range<u64> = 150..250;

/// Beside a small tree, a log file may be this many times as large as the snapshot. A longer log adds little
/// replay time, and saves snapshots.
const SMALL_TREE_FACTOR: u64 = 32;

/// That larger size is capped at this many transactions. Each counts as at least `TRANSACTION_BYTES_MIN`, so
/// the cap is at least 64 MiB.
const SMALL_TREE_TRANSACTIONS: u64 = 1 << 18;
const TRANSACTION_BYTES_MIN: u64 = 256;

/// A large tree is written again at the latest when the log is this many times as large.
const LOG_PER_SNAPSHOT_MAX: u64 = 3;

#[derive(Clone, Copy, Debug, Default)]
struct LogSize {
    transactions: u64,
    bytes: u64,
}

/// The log that was written since the last snapshot, and the thresholds of this round.
#[derive(Debug)]
pub(super) struct LogGrowth {
    /// `snapCount` and `snapSizeLimitInKb`.
    limit: LogSize,
    /// Both limits are defaults, so a snapshot also waits until the log has outgrown the last snapshot.
    pub(super) awaits_growth: bool,
    this_round: LogSize,
    last_round: LogSize,
    /// Between half and all of `limit`.
    threshold: LogSize,
    /// The size of a log file in this round, in percent of the last snapshot.
    log_file_percent: u64,
    /// How far the log may outgrow the last snapshot. No log can be purged until the next snapshot is on the
    /// disk, too.
    room_bytes: u64,
    random: fastrand::Rng,
}

impl LogGrowth {
    pub(super) fn new(policy: &SnapshotPolicy, seed: u64) -> Self {
        let mut this = Self {
            limit: LogSize { transactions: policy.transactions, bytes: policy.log_bytes },
            awaits_growth: policy.awaits_growth,
            this_round: LogSize::default(),
            last_round: LogSize::default(),
            threshold: LogSize::default(),
            log_file_percent: 0,
            room_bytes: 0,
            random: fastrand::Rng::with_seed(seed),
        };
        this.start_round();
        this.this_round.transactions = policy.replayed;
        this
    }

    /// Resets the counts, and draws new thresholds.
    pub(super) fn start_round(&mut self) {
        self.log_file_percent = self.random.u64(LOG_FILE_PERCENT);
        let half = (self.limit.transactions / 2).max(1);
        self.threshold.transactions = half + self.random.u64(..half);
        self.threshold.bytes = match self.limit.bytes / 2 {
            0 => u64::MAX,
            half => half + self.random.u64(..half),
        };
        self.last_round = std::mem::take(&mut self.this_round);
    }

    pub(super) const fn count(&mut self, transactions: usize, bytes: usize) {
        self.this_round.transactions += transactions as u64;
        self.this_round.bytes += bytes as u64;
    }

    /// Derives `room_bytes` from the size to which the disk lets one log file grow.
    pub(super) const fn note_spare_bytes(&mut self, bytes: u64) {
        self.room_bytes = bytes.saturating_mul(LOG_PER_SNAPSHOT_MAX - 1);
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.this_round.bytes
    }

    pub(super) const fn is_over_threshold(&self) -> bool {
        self.this_round.transactions > self.threshold.transactions || self.bytes() > self.threshold.bytes
    }

    /// Whether the log is so much larger than the last snapshot that the next one must not wait longer. This is
    /// always true if `zoo.cfg` sets a limit.
    pub(super) fn has_outgrown(&self, snapshot_bytes: u64) -> bool {
        let least = self.log_file_bytes(snapshot_bytes).min(snapshot_bytes);
        // 250 to 300 %. Otherwise members that once took a snapshot together would always do so.
        let percent = 100 * LOG_PER_SNAPSHOT_MAX - (LOG_FILE_PERCENT.end - self.log_file_percent) / 2;
        self.bytes() >= (least.saturating_mul(percent) / 100).min(least.saturating_add(self.room_bytes))
    }

    /// Whether the log has reached the smallest size of a log file.
    pub(super) const fn fills_log_file(&self, snapshot_bytes: u64) -> bool {
        self.bytes() >= snapshot_bytes.saturating_mul(LOG_FILE_PERCENT.start) / 100
    }

    /// The size to which log files may grow. A snapshot follows every file, so with a fixed size the cost of a
    /// write would grow with the tree.
    pub(super) fn log_file_bytes(&self, snapshot_bytes: u64) -> u64 {
        if !self.awaits_growth {
            return 0;
        }
        let randomized = |bytes: u64| bytes.saturating_mul(self.log_file_percent) / 100;
        let (last, this) = (self.last_round, self.this_round);
        let transaction_bytes = (last.bytes + this.bytes) / (last.transactions + this.transactions).max(1);
        let weighted_max = transaction_bytes.max(TRANSACTION_BYTES_MIN) * SMALL_TREE_TRANSACTIONS;
        let weighted = snapshot_bytes.saturating_mul(SMALL_TREE_FACTOR).min(weighted_max);
        randomized(weighted).min(self.limit.bytes).max(randomized(snapshot_bytes))
    }

    /// Lengthens a pause by this round's random factor, which is between 1 and 5/3.
    pub(super) const fn jittered(&self, pause_ms: u64) -> u64 {
        pause_ms * self.log_file_percent / LOG_FILE_PERCENT.start
    }
}
