//! The metrics that are plain counts, a row each: the name in `mntr` and Prometheus, the counter, and the meaning.

use super::counters::{BackupCounters, CoreCounters, PipelineCounters};
use CountedBy::{Cores, Server};

/// Where a count is read.
pub(super) enum CountedBy {
    /// Each client core has a counter; the metric is their sum.
    Cores(fn(&CoreCounters) -> u64),
    /// The server counts it once.
    Server(fn(&PipelineCounters, &BackupCounters) -> u64),
}

/// A metric that only grows, until `srst`.
pub(super) struct CountMetric {
    pub(super) name: &'static str,
    pub(super) by: CountedBy,
    pub(super) meaning: &'static str,
}

const fn row(name: &'static str, by: CountedBy, meaning: &'static str) -> CountMetric {
    CountMetric { name, by, meaning }
}

/// In the order in which they are printed.
pub(super) const COUNTS: &[CountMetric] = &[
    row(
        "packets_received",
        Cores(|core| core.packets_received.get()),
        "requests, pings and handshakes received",
    ),
    row("packets_sent", Cores(|core| core.packets_sent.get()), "answers and watch events sent"),
    row("bytes_received_count", Cores(|core| core.bytes_received.get()), "bytes of clients' requests"),
    row("response_bytes", Cores(|core| core.bytes_sent.get()), "bytes of answers and events"),
    row("watch_bytes", Cores(|core| core.watch_bytes.get()), "bytes of watch events"),
    row(
        "connection_request_count",
        Cores(|core| core.connection_requests.get()),
        "requests for new sessions",
    ),
    row(
        "connection_revalidate_count",
        Cores(|core| core.session_renewals.get()),
        "sessions resumed on a new connection",
    ),
    row(
        "connection_rejected",
        Cores(|core| core.connections_rejected.get()),
        "connections that were refused",
    ),
    row(
        "connection_drop_count",
        Cores(|core| core.connections_dropped.get()),
        "connections that this server closed",
    ),
    row(
        "sessionless_connections_expired",
        Cores(|core| core.sessionless_expired.get()),
        "connections closed because no session was asked for in time",
    ),
    row(
        "large_requests_rejected",
        Cores(|core| core.large_requests_rejected.get()),
        "requests above jute.maxbuffer, or too many large ones",
    ),
    row(
        "request_threshold_exceed_count",
        Cores(|core| core.slow_requests.get()),
        "requests slower than request.warningthresholdms",
    ),
    row(
        "throttled_ops",
        Cores(|core| core.throttled.get()),
        "requests refused because they had waited too long",
    ),
    row(
        "stale_requests_dropped",
        Cores(|core| core.stale_requests_dropped.get()),
        "connections closed because their requests had waited longer than their timeout",
    ),
    row(
        "unsuccessful_handshake",
        Cores(|core| core.unsuccessful_handshakes.get()),
        "connections that did not begin as a ZooKeeper client's, or whose TLS handshake failed",
    ),
    row("auth_failed_count", Cores(|core| core.auth_failed.get()), "authentications that failed"),
    row(
        "ensemble_auth_success",
        Cores(|core| core.ensemble_names_right.get()),
        "clients that meant this ensemble",
    ),
    row(
        "ensemble_auth_fail",
        Cores(|core| core.ensemble_names_wrong.get()),
        "clients that meant another ensemble",
    ),
    row(
        "ensemble_auth_skip",
        Cores(|core| core.ensemble_names_skipped.get()),
        "clients that named an ensemble where nothing is compared",
    ),
    row(
        "node_created_watch_count",
        Cores(|core| core.watches_fired.created.get()),
        "watch events for created znodes",
    ),
    row(
        "node_deleted_watch_count",
        Cores(|core| core.watches_fired.deleted.get()),
        "watch events for deleted znodes",
    ),
    row(
        "node_changed_watch_count",
        Cores(|core| core.watches_fired.changed.get()),
        "watch events for changed data",
    ),
    row(
        "node_children_watch_count",
        Cores(|core| core.watches_fired.children.get()),
        "watch events for changed children",
    ),
    row(
        "response_packet_get_children_cache_hits",
        Cores(|core| core.list_cache_hits.get()),
        "long lists of children that were answered from the cache",
    ),
    row(
        "response_packet_get_children_cache_misses",
        Cores(|core| core.list_cache_misses.get()),
        "long lists of children that were collected from the tree",
    ),
    row(
        "prep_processor_request_queued",
        Server(|pipeline, _| pipeline.appended.get()),
        "writes that this server has prepared",
    ),
    row(
        "request_commit_queued",
        Server(|pipeline, _| pipeline.committed.get() + pipeline.learner_commits.get()),
        "committed transactions that were queued to be applied",
    ),
    row(
        "stale_sessions_expired",
        Server(|pipeline, _| pipeline.sessions_expired.get()),
        "sessions that expired",
    ),
    row(
        "digest_mismatches_count",
        Server(|pipeline, _| pipeline.digest_mismatches.get()),
        "transactions whose digest did not match this server's tree",
    ),
    row(
        "data_repairs",
        Server(|pipeline, _| pipeline.data_repairs.get()),
        "times that this server has repaired its data",
    ),
    row(
        "proposal_count",
        Server(|pipeline, _| pipeline.appended.get()),
        "transactions ordered by this server",
    ),
    row("commit_count", Server(|pipeline, _| pipeline.committed.get()), "transactions committed"),
    row(
        "fsync_threshold_exceed_count",
        Server(|pipeline, _| pipeline.flushes_slow.get()),
        "flushes of the log slower than fsync.warningthresholdms",
    ),
    row(
        "log_space_refused_count",
        Server(|pipeline, _| pipeline.refused_for_space.get()),
        "writes and new sessions refused because the disk is full",
    ),
    row(
        "memory_refused_count",
        Server(|pipeline, _| pipeline.memory.refusals.get()),
        "writes refused because of the memory limit",
    ),
    row(
        "leadership_given_up_count",
        Server(|pipeline, _| pipeline.leaderships_given_up.get()),
        "times that this server handed over because its disk was full or hung",
    ),
    row(
        "learner_proposal_received_count",
        Server(|pipeline, _| pipeline.learner_proposals.get()),
        "transactions that a leader proposed to this server",
    ),
    row(
        "learner_commit_received_count",
        Server(|pipeline, _| pipeline.learner_commits.get()),
        "commits that a leader sent to this server",
    ),
    row(
        "snapshot_rate_limited_count",
        Server(|_, backup| backup.snapshots_limited.get()),
        "snapshots refused by the rate limit",
    ),
    row("restore_error_count", Server(|_, backup| backup.restore_errors.get()), "restores that failed"),
    row(
        "restore_rate_limited_count",
        Server(|_, backup| backup.restores_limited.get()),
        "restores refused by the rate limit",
    ),
    row(
        "snapshot_error_count",
        Server(|pipeline, backup| pipeline.snapshot_errors.get() + backup.snapshot_errors.get()),
        "snapshots that failed",
    ),
];
