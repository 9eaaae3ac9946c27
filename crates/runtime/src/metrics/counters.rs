//! The counters of each core. Each has one writer, and any thread that answers `mntr` may read it.
//!
//! Counters only grow: `srst` makes the reader subtract earlier [`Totals`](super::snapshot::Totals). The
//! structs are aligned so that no two cores write to one cache line (128 bytes: lines are fetched in pairs).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, OnceLock};

pub use super::atomics::{Counter, Gauge};
use super::{
    activity::Activity,
    histogram::Histogram,
    limited::LimitedClients,
    mutex::locked,
    namespaces::NamespaceCounters,
    operations::OperationLatencies,
    sampling::{PickedRequests, Picker},
};

/// The stages of a write, in order. On a learner, `leader` replaces the first two.
pub const STAGES: [&str; 7] = ["queue", "prepare", "leader", "disk", "quorum", "apply", "reply"];

/// The last, smallest and largest of a series of sizes in bytes, written by one thread. `srst` resets them.
#[derive(Debug)]
pub struct SizeGauge {
    last: AtomicU64,
    min: AtomicU64,
    max: AtomicU64,
}

impl Default for SizeGauge {
    fn default() -> Self {
        let none = || AtomicU64::new(u64::MAX);
        Self { last: none(), min: none(), max: none() }
    }
}

impl SizeGauge {
    /// Only the owning thread may call this.
    #[inline]
    pub fn note(&self, bytes: u64) {
        self.last.store(bytes, Relaxed);
        if bytes < self.min.load(Relaxed) {
            self.min.store(bytes, Relaxed);
        }
        let max = self.max.load(Relaxed);
        if max == u64::MAX || bytes > max {
            self.max.store(bytes, Relaxed);
        }
    }

    /// The last, smallest and largest size, or -1 for each if there was none, as in Apache's `BufferStats`.
    pub fn read(&self) -> [i64; 3] {
        // `u64::MAX` marks "none", and becomes -1.
        [&self.last, &self.min, &self.max].map(|size| size.load(Relaxed) as i64)
    }

    /// Any thread may call this.
    pub fn reset(&self) {
        for size in [&self.last, &self.min, &self.max] {
            size.store(u64::MAX, Relaxed);
        }
    }
}

/// Counters for rare events, created on first use of a name and written by one thread.
#[derive(Debug, Default)]
pub struct NamedCounters(Mutex<BTreeMap<String, u64>>);

impl NamedCounters {
    pub fn add(&self, more: BTreeMap<String, u64>) {
        let mut counts = locked(&self.0);
        more.into_iter().for_each(|(name, count)| *counts.entry(name).or_default() += count);
    }

    pub fn read(&self) -> BTreeMap<String, u64> {
        locked(&self.0).clone()
    }
}

/// A counter for each variant of an enum of reasons, written by one thread.
#[derive(Debug, Default)]
pub struct ReasonCounters(OnceLock<Box<[(&'static str, Counter)]>>);

impl ReasonCounters {
    /// Creates a counter for each name. The writer calls this before it counts.
    pub fn set_names(&self, names: &[&'static str]) {
        self.0.get_or_init(|| names.iter().map(|name| (*name, Counter::default())).collect());
    }

    /// Counts the reason at `index` of the names.
    #[inline]
    pub fn increment(&self, index: usize) {
        self.add(index, 1);
    }

    /// Adds `amount` for the reason at `index` of the names.
    #[inline]
    pub fn add(&self, index: usize, amount: u64) {
        self.0.get().expect("the writer has set the names")[index].1.add(amount);
    }

    pub(super) fn add_to(&self, totals: &mut BTreeMap<&'static str, u64>) {
        for (name, counter) in self.0.get().into_iter().flatten() {
            *totals.entry(name).or_default() += counter.get();
        }
    }
}

/// The counters of one client core. They live as long as the process, and all threads share them.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct CoreCounters {
    pub readiness: super::readiness::ReadinessReport,
    /// The CPU time of the longest turn since `srst`, milliseconds.
    pub turn_max_ms: AtomicU64,
    pub activity: Activity,
    /// Requests, pings and handshakes received.
    pub packets_received: Counter,
    /// Replies and watch events sent.
    pub packets_sent: Counter,
    /// Bytes of requests, length prefixes included.
    pub bytes_received: Counter,
    /// Bytes of replies and events, length prefixes included.
    pub bytes_sent: Counter,
    pub watch_bytes: Counter,
    /// Open connections, with or without a session.
    pub connections: Gauge,
    /// Requests received and not yet answered.
    pub outstanding: Gauge,
    /// Current watches. A connection's watch on a path counts once for each kind of watch.
    pub watches: Gauge,
    pub connection_requests: Counter,
    /// Sessions resumed on a new connection.
    pub session_renewals: Counter,
    pub connections_rejected: Counter,
    /// Connections that the server closed (bad input, expired, slow reader, limits).
    pub connections_dropped: Counter,
    /// Connections closed because they did not request a session in time.
    pub sessionless_expired: Counter,
    /// Requests above `jute.maxbuffer`, and large ones above `largeRequestMaxBytes`.
    pub large_requests_rejected: Counter,
    /// Requests that took longer than `request.warningthresholdms`.
    pub slow_requests: Counter,
    /// Requests answered -127 because they were held back for too long (R8).
    pub throttled: Counter,
    /// Connections closed because a request was delayed for longer than their timeout (R8).
    pub stale_requests_dropped: Counter,
    /// Client TLS handshakes in progress.
    pub tls_handshakes: Gauge,
    /// Connections that did not begin with ZooKeeper's handshake, and failed TLS handshakes.
    pub unsuccessful_handshakes: Counter,
    pub auth_failed: Counter,
    /// Clients that sent this ensemble's name (A11).
    pub ensemble_names_right: Counter,
    /// Clients that were disconnected for sending another ensemble's name.
    pub ensemble_names_wrong: Counter,
    /// Ensemble name checks skipped because there was no name to compare.
    pub ensemble_names_skipped: Counter,
    pub watches_fired: WatchesFired,
    /// From reading a request to writing its reply.
    pub latencies: OperationLatencies,
    /// Chooses the requests for `picked`.
    pub request_picker: Picker,
    /// A sample of requests, from which the busiest paths and sessions are estimated.
    pub picked: PickedRequests,
    /// Chooses the writes for `stages`.
    pub write_picker: Picker,
    /// The stage latencies of sampled writes, in the order of [`STAGES`], in milliseconds.
    pub stages: [Histogram; STAGES.len()],
    pub response_bytes: SizeGauge,
    /// Reads and writes by the first component of their paths.
    pub namespaces: NamespaceCounters,
    /// Long lists of children that were answered from the core's cache.
    pub list_cache_hits: Counter,
    /// Long lists of children that had to be collected from the tree.
    pub list_cache_misses: Counter,
    pub watch_memory_bytes: Gauge,
    /// The memory in the buffers of this core's connections, bytes.
    pub socket_memory_bytes: Gauge,
    /// This core's whole charge in the memory ledger.
    pub charged_bytes: Gauge,
    /// How often connections began to wait.
    pub waits: ReasonCounters,
    /// How many connections have ended.
    pub disconnects: ReasonCounters,
    /// The clients that this core has limited.
    pub limited: LimitedClients,
}

/// Watch events by type: NodeCreated, NodeDeleted, NodeDataChanged and NodeChildrenChanged.
#[derive(Debug, Default)]
pub struct WatchesFired {
    pub created: Counter,
    pub deleted: Counter,
    pub changed: Counter,
    pub children: Counter,
}

/// The AdminServer thread's counters for the commands `snapshot` and `restore`.
#[derive(Debug, Default)]
pub struct BackupCounters {
    pub snapshot_errors: Counter,
    pub snapshots_limited: Counter,
    pub restore_errors: Counter,
    pub restores_limited: Counter,
}

/// The memory limit, as [`MemoryStatus`](super::MemoryStatus) describes it.
#[derive(Debug, Default)]
pub struct MemoryCounters {
    pub tree_limit_bytes: Gauge,
    /// Old versions that snapshots and backups retain.
    pub pinned_bytes: Gauge,
    /// 1 while writes are refused for lack of memory.
    pub low: Gauge,
    pub refusals: Counter,
}

#[derive(Debug, Default)]
#[repr(align(128))]
pub struct PipelineCounters {
    pub readiness: super::readiness::ReadinessReport,
    /// The CPU time of the longest turn since `srst`, milliseconds.
    pub turn_max_ms: AtomicU64,
    pub activity: Activity,
    /// The last transaction applied, as the bits of its zxid.
    pub last_applied: Gauge,
    pub znodes: Gauge,
    pub ephemerals: Gauge,
    /// TTL nodes created and deleted.
    pub ttl_changes: [Gauge; 2],
    /// Bytes of paths and data, roughly.
    pub data_bytes: Gauge,
    /// Global sessions.
    pub sessions: Gauge,
    /// Sessions that only this server knows (row S15).
    pub local_sessions: Gauge,
    /// 1 while the disk has no room for the next log segment and writes are refused, else 0.
    pub log_space_low: Gauge,
    /// 1 from when this member finds that a leader lacks its committed writes until it serves again, else 0.
    pub diverged: Gauge,
    /// Writes and new sessions refused for lack of disk space for the log.
    pub refused_for_space: Counter,
    /// How often this server resigned as leader because of its disk (ZOOKEEPER-2247).
    pub leaderships_given_up: Counter,
    /// For how long requests have waited because writes were paused, milliseconds.
    pub write_pauses: ReasonCounters,
    pub memory: MemoryCounters,
    /// The largest data, list of children and sequence counter.
    pub extremes: [Gauge; 3],
    /// `jute.maxbuffer`, set at the start.
    pub frame_bytes_limit: Gauge,
    /// When a backup was last current, in seconds since 1970. The AdminServer writes it.
    pub last_backup_seconds: Gauge,
    /// Requests refused because of a hard quota, by the first component of the quota's path (T42).
    pub quota_refusals: NamedCounters,
    /// The clients whose ephemerals were refused.
    pub limited: LimitedClients,
    pub sessions_expired: Counter,
    /// Transactions and snapshots whose digest was not the tree's (P34).
    pub digest_mismatches: Counter,
    /// Digests from a leader that were compared with the tree's. The pipeline sets it to a sum over all the
    /// trees that it has had, so it only grows.
    pub digests_compared: Gauge,
    /// 1 while the tree is damaged, or differs from the leader's or the majority's.
    pub data_differs: Gauge,
    /// Times that a wrong tree was replaced.
    pub data_repairs: Counter,
    /// Transactions that this server ordered.
    pub appended: Counter,
    /// Committed transactions that this server ordered or had in its history.
    pub committed: Counter,
    /// Transactions that a leader proposed to this server.
    pub learner_proposals: Counter,
    /// Transactions that a leader committed to this server as a learner.
    pub learner_commits: Counter,
    pub flush_latency: Histogram,
    /// Flushes that took longer than `fsync.warningthresholdms`.
    pub flushes_slow: Counter,
    /// The number of records in each flush.
    pub flush_records: Histogram,
    pub snapshot_latency: Histogram,
    pub snapshot_errors: Counter,
    /// Sizes of transactions, in bytes.
    pub record_bytes: SizeGauge,
    /// Milliseconds from the time in a transaction's header until it is applied here (row O105).
    pub propagation_latency: Histogram,
    /// Milliseconds from the header time until the leader has acknowledgements from a quorum.
    pub quorum_ack_latency: Histogram,
    /// Milliseconds from the header time until a follower receives the proposal.
    pub proposal_latency: Histogram,
    /// Milliseconds from the header time until a voter has made the transaction durable and acknowledges it.
    pub proposal_ack_creation_latency: Histogram,
    /// Milliseconds from the header time until a learner receives the commit.
    pub commit_propagation_latency: Histogram,
}

impl PipelineCounters {
    /// The latencies measured from the time in a transaction's header, in milliseconds.
    pub(crate) const fn latencies(&self) -> [&Histogram; 5] {
        [
            &self.propagation_latency,
            &self.quorum_ack_latency,
            &self.proposal_latency,
            &self.proposal_ack_creation_latency,
            &self.commit_propagation_latency,
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_cores_share_a_cache_line() {
        assert_eq!(align_of::<CoreCounters>(), 128);
        assert_eq!(size_of::<CoreCounters>() % 128, 0);
        assert_eq!(align_of::<PipelineCounters>(), 128);
    }

    #[test]
    fn size_gauge_is_minus_one_before_first_sample() {
        let sizes = SizeGauge::default();
        assert_eq!(sizes.read(), [-1, -1, -1]);
        sizes.note(7);
        sizes.note(3);
        sizes.note(5);
        assert_eq!(sizes.read(), [5, 3, 7]);
        sizes.reset();
        assert_eq!(sizes.read(), [-1, -1, -1]);
    }

    #[test]
    fn counters_and_gauges_reflect_updates() {
        let (counter, gauge) = (Counter::default(), Gauge::default());
        counter.increment();
        counter.add(4);
        gauge.increment();
        gauge.increment();
        gauge.decrement();
        assert_eq!((counter.get(), gauge.get()), (5, 1));
    }
}
