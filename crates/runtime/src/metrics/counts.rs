//! The table of the metrics that are plain counts: the name in `mntr` and Prometheus, the counter, and the
//! meaning.

use super::counters::{BackupCounters, CoreCounters, PipelineCounters};
use CountedBy::{Cores, Server};

/// Where a count is read.
pub(crate) enum CountedBy {
    /// Each client core has a counter; the metric is their sum.
    Cores(fn(&CoreCounters) -> u64),
    /// The server counts it once.
    Server(fn(&PipelineCounters, &BackupCounters) -> u64),
}

/// A metric that only grows, until `srst`.
pub struct CountMetric {
    pub name: &'static str,
    pub(super) by: CountedBy,
    pub meaning: &'static str,
}

macro_rules! metrics {
    ($(#[doc = $meaning:literal] $name:ident: $by:expr,)*) => {
        /// In the order in which they are printed.
        pub const COUNTS: &[CountMetric] =
            &[$(CountMetric { name: stringify!($name), by: $by, meaning: $meaning.trim_ascii() }),*];
    };
}

metrics! {
    /// requests, pings and handshakes received
    packets_received: Cores(|core| core.packets_received.get()),
    /// answers and watch events sent
    packets_sent: Cores(|core| core.packets_sent.get()),
    /// bytes of clients' requests
    bytes_received_count: Cores(|core| core.bytes_received.get()),
    /// bytes of answers and events
    response_bytes: Cores(|core| core.bytes_sent.get()),
    /// bytes of watch events
    watch_bytes: Cores(|core| core.watch_bytes.get()),
    /// requests for new sessions
    connection_request_count: Cores(|core| core.connection_requests.get()),
    /// sessions resumed on a new connection
    connection_revalidate_count: Cores(|core| core.session_renewals.get()),
    /// connections that were refused
    connection_rejected: Cores(|core| core.connections_rejected.get()),
    /// connections that this server closed
    connection_drop_count: Cores(|core| core.connections_dropped.get()),
    /// connections closed because no session was asked for in time
    sessionless_connections_expired: Cores(|core| core.sessionless_expired.get()),
    /// requests above jute.maxbuffer, or too many large ones
    large_requests_rejected: Cores(|core| core.large_requests_rejected.get()),
    /// requests slower than request.warningthresholdms
    request_threshold_exceed_count: Cores(|core| core.slow_requests.get()),
    /// requests refused because they had waited too long
    throttled_ops: Cores(|core| core.throttled.get()),
    /// connections closed because their requests had waited longer than their timeout
    stale_requests_dropped: Cores(|core| core.stale_requests_dropped.get()),
    /// connections that did not begin as a ZooKeeper client's, or whose TLS handshake failed
    unsuccessful_handshake: Cores(|core| core.unsuccessful_handshakes.get()),
    /// authentications that failed
    auth_failed_count: Cores(|core| core.auth_failed.get()),
    /// clients that meant this ensemble
    ensemble_auth_success: Cores(|core| core.ensemble_names_right.get()),
    /// clients that meant another ensemble
    ensemble_auth_fail: Cores(|core| core.ensemble_names_wrong.get()),
    /// clients that named an ensemble where nothing is compared
    ensemble_auth_skip: Cores(|core| core.ensemble_names_skipped.get()),
    /// watch events for created znodes
    node_created_watch_count: Cores(|core| core.watches_fired.created.get()),
    /// watch events for deleted znodes
    node_deleted_watch_count: Cores(|core| core.watches_fired.deleted.get()),
    /// watch events for changed data
    node_changed_watch_count: Cores(|core| core.watches_fired.changed.get()),
    /// watch events for changed children
    node_children_watch_count: Cores(|core| core.watches_fired.children.get()),
    /// long lists of children that were answered from the cache
    response_packet_get_children_cache_hits: Cores(|core| core.list_cache_hits.get()),
    /// long lists of children that were collected from the tree
    response_packet_get_children_cache_misses: Cores(|core| core.list_cache_misses.get()),
    /// writes that this server has prepared
    prep_processor_request_queued: Server(|pipeline, _| pipeline.appended.get()),
    /// committed transactions that were queued to be applied
    request_commit_queued: Server(|pipeline, _| pipeline.committed.get() + pipeline.learner_commits.get()),
    /// sessions that expired
    stale_sessions_expired: Server(|pipeline, _| pipeline.sessions_expired.get()),
    /// transactions whose digest did not match this server's tree
    digest_mismatches_count: Server(|pipeline, _| pipeline.digest_mismatches.get()),
    /// digests from a leader that this server has compared with its own
    digests_compared: Server(|pipeline, _| pipeline.digests_compared.get()),
    /// times that this server has repaired its data
    data_repairs: Server(|pipeline, _| pipeline.data_repairs.get()),
    /// transactions ordered by this server
    proposal_count: Server(|pipeline, _| pipeline.appended.get()),
    /// transactions committed
    commit_count: Server(|pipeline, _| pipeline.committed.get()),
    /// flushes of the log slower than fsync.warningthresholdms
    fsync_threshold_exceed_count: Server(|pipeline, _| pipeline.flushes_slow.get()),
    /// writes and new sessions refused because the disk is full or deleted files cannot be replaced
    log_space_refused_count: Server(|pipeline, _| pipeline.refused_for_space.get()),
    /// writes refused because of the memory limit
    memory_refused_count: Server(|pipeline, _| pipeline.memory.refusals.get()),
    /// times that this server handed over because it was slow, or its disk was full or hung
    leadership_given_up_count: Server(|pipeline, _| pipeline.leaderships_given_up.get()),
    /// transactions that a leader proposed to this server
    learner_proposal_received_count: Server(|pipeline, _| pipeline.learner_proposals.get()),
    /// commits that a leader sent to this server
    learner_commit_received_count: Server(|pipeline, _| pipeline.learner_commits.get()),
    /// snapshots refused by the rate limit
    snapshot_rate_limited_count: Server(|_, backup| backup.snapshots_limited.get()),
    /// restores that failed
    restore_error_count: Server(|_, backup| backup.restore_errors.get()),
    /// restores refused by the rate limit
    restore_rate_limited_count: Server(|_, backup| backup.restores_limited.get()),
    /// snapshots that failed
    snapshot_error_count: Server(|pipeline, backup| pipeline.snapshot_errors.get() + backup.snapshot_errors.get()),
}
