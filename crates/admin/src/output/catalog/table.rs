//! One row for each metric that is not a plain count: its meaning, name, kind and source.

use super::{
    Measure,
    Printed::{self, Advanced, Finer, Plain},
    Summary, Value, fractional_ms, total_ms,
};
use crate::metrics::{
    counters::STAGES,
    histogram::Reading,
    limited::Limited,
    operations::{OPERATIONS, position},
    sampling::ONE_IN,
    snapshot::{Spans, StatusSnapshot, Totals, server_state},
};
use std::ops::RangeInclusive;
use zkfast_config::version;
use zkfast_wire::OpCode;

/// Bounds of a histogram of nanoseconds, as powers of two: from a microsecond to 17 seconds.
const DURATIONS: RangeInclusive<u32> = 10..=34;
/// Bounds of the histogram of transactions per flush, as powers of two: up to 65,535.
const BATCHES: RangeInclusive<u32> = 1..=16;

/// The values of one metric, each with its key.
type Samples = Vec<(Option<String>, Measure)>;

pub(super) struct MetricRow {
    pub(super) name: &'static str,
    pub(super) meaning: &'static str,
    /// Returns `None` on a server whose role lacks the metric.
    pub(super) read: fn(&StatusSnapshot) -> Option<Samples>,
}

macro_rules! metrics {
    (|$status:ident, $totals:ident, $quorum:ident, $leader:ident| $(#[doc = $meaning:literal] $name:ident: $samples:expr,)*) => {
        #[allow(unused_variables, reason = "each row uses some of the sources")]
        pub(super) const METRICS: &[MetricRow] = &[$(MetricRow {
            name: stringify!($name),
            meaning: $meaning.trim_ascii(),
            read: |$status| {
                let ($totals, $quorum) = (&$status.totals, $status.quorum.as_ref());
                let $leader = $quorum.and_then(|quorum| quorum.leader.as_ref());
                Some($samples)
            },
        }),*];
    };
}

// A row reads the status snapshot, its totals, and the `Option`s `quorum` and `leader`. A `?` omits the
// metric. The number passed to `summary` divides its values: 1e6 turns nanoseconds into milliseconds.
metrics! {
    |status, totals, quorum, leader|
    /// version of this server
    version: text(version::full()),
    /// role of this server
    server_state: text(server_state(status.mode, quorum)),
    /// state of this member in its ensemble
    peer_state: text(&quorum?.peer_state),
    /// the server that this observer learns from
    observer_master_id: gauge(quorum?.observed?.0),
    /// mean time from reading a request to writing its reply, milliseconds
    avg_latency: fraction(fractional_ms(totals.latency().mean())),
    /// longest time from reading a request to writing its reply, milliseconds
    max_latency: gauge(total_ms(totals.latency().max())),
    /// shortest time from reading a request to writing its reply, milliseconds
    min_latency: gauge(total_ms(totals.latency().min())),
    /// connections open now
    num_alive_connections: gauge(status.connections_open),
    /// requests in the server now
    outstanding_requests: gauge(status.outstanding),
    /// time since the server started, milliseconds
    uptime: gauge(status.uptime_ms),
    /// znodes
    znode_count: gauge(status.znodes),
    /// watches set
    watch_count: gauge(status.watches_set),
    /// ephemeral znodes
    ephemerals_count: gauge(status.ephemerals),
    /// bytes of paths and data
    approximate_data_size: gauge(status.data_bytes),
    /// sessions of the whole ensemble
    global_sessions: gauge(status.sessions),
    /// sessions that only this server knows
    local_sessions: gauge(status.local_sessions),
    /// files and connections that this process has open
    open_file_descriptor_count: gauge(status.files.0),
    /// how many files and connections this process may have
    max_file_descriptor_count: gauge(status.files.1),
    /// 1: the disk is full or deleted files cannot be replaced, and writes are refused
    log_space_low: gauge(status.log_space_low),
    /// 1: the memory limit is reached, and writes that need more memory are refused
    memory_low: gauge(status.memory.is_low),
    /// memory that this process may use, bytes; 0 without a limit
    memory_limit_bytes: gauge(status.memory.limit_bytes),
    /// memory of the process without mapped files, plus a reserve for ephemerals, bytes; 0 without a limit
    memory_used_bytes: gauge(status.memory.used_bytes),
    /// how large the tree may grow, bytes; 0 without a limit
    memory_tree_limit_bytes: gauge(status.memory.tree_limit_bytes),
    /// estimated memory of znodes, ACLs and sessions, bytes
    memory_tree_bytes: gauge(status.memory.tree_bytes),
    /// how likely a new connection is refused, 0 to 1
    connection_drop_probability: fraction(0.0),
    /// bytes of the last answer, -1 before the first
    last_client_response_size: gauge(status.response_bytes[0]),
    /// bytes of the largest answer, -1 before the first
    max_client_response_size: gauge(status.response_bytes[2]),
    /// bytes of the smallest answer, -1 before the first
    min_client_response_size: gauge(status.response_bytes[1]),
    /// TLS handshakes of clients in progress
    outstanding_tls_handshake: gauge(status.tls_handshakes),
    /// always 0 in zkfast
    non_mtls_remote_conn_count: gauge(0),
    /// always 0 in zkfast
    non_mtls_local_conn_count: gauge(0),
    /// znodes that quotas allow below a top-level znode
    quota_count_limit_per_namespace: each(&status.quotas, |(key, quota)| Some((key, gauge(quota.limit?.0)))),
    /// bytes that quotas allow below a top-level znode
    quota_bytes_limit_per_namespace: each(&status.quotas, |(key, quota)| Some((key, gauge(quota.limit?.1)))),
    /// znodes that quotas count below a top-level znode
    quota_count_usage_per_namespace: each(&status.quotas, |(key, quota)| Some((key, gauge(quota.usage?.0)))),
    /// bytes that quotas count below a top-level znode
    quota_bytes_usage_per_namespace: each(&status.quotas, |(key, quota)| Some((key, gauge(quota.usage?.1)))),
    /// writes refused by a hard quota below a top-level znode
    quota_exceeded_error_per_namespace: each(&totals.quota_refusals, |(key, count)| Some((key, counter(*count)))),
    /// 1: this server's data is damaged, or differs from that of other members
    data_differs: gauge(status.data_differs),
    /// voters
    quorum_size: gauge(quorum?.quorum_size),
    /// observers in sync with this leader or observer master
    synced_observers: gauge(quorum?.synced_observers),
    /// 1: this member has committed writes that the leader lacks, and stays out
    diverged: gauge(quorum.and(Some(status.has_diverged))?),
    /// 1: this voter could not lead if it were elected; the key is its id and the cause
    cannot_lead: each(status.voter_obstacles()?.checks(status.settings.server_id), |(key, fails)| Some((key, gauge(fails)))),
    /// new leaders or epochs that this member has joined, after its first
    leader_changes: counter(quorum.and(Some(status.leader_changes))?),
    /// leader elections that this server has entered
    looking_count: counter(quorum?.searches),
    /// learners that were sent transactions to catch up
    diff_count: counter(quorum?.diffs_sent),
    /// learners that were sent a snapshot to catch up
    snap_count: counter(quorum?.snapshots_sent),
    /// session revalidations requested by learners
    revalidate_count: counter(quorum?.revalidations),
    /// always 0 in zkfast
    quit_leading_due_to_disloyal_voter: counter(quorum.and(Some(0))?),
    /// from the loss of a role until the next one, milliseconds
    election_time: spans(&quorum?.elections),
    /// the same as election_time, milliseconds
    unavailable_time: spans(&quorum?.elections),
    /// the same as election_time where this server led afterwards, milliseconds
    leader_unavailable_time: spans(&quorum?.elections_won),
    /// time that this follower took to synchronize with the leader, milliseconds
    follower_sync_time: spans(&quorum?.follower_syncs),
    /// time that this observer took to synchronize with the leader, milliseconds
    observer_sync_time: spans(&quorum?.observer_syncs),
    /// learners that are sent transactions at a time
    inflight_diff_count: summary(&quorum?.diffs_at_a_time, 1.0, Plain),
    /// learners that are sent a snapshot at a time
    inflight_snap_count: summary(&quorum?.snapshots_at_a_time, 1.0, Plain),
    /// packets that wait for this server's socket
    learner_handler_qp_size: each(&quorum?.learners, |one| Some((one.server, summary(&one.queued_packets, 1.0, Plain)))),
    /// transactions that this follower has not acknowledged
    learner_transactions_behind: each(&quorum?.learners, |one| Some((one.server, gauge(one.behind?)))),
    /// how long a packet waits for this server's socket, milliseconds
    learner_handler_qp_time_ms: each(&quorum?.learners, |one| Some((one.server, summary(&one.queue_ms, 1.0, Advanced)))),
    /// from the proposal of a transaction to its acknowledgement by this server, milliseconds
    ack_latency: each(&quorum?.learners, |one| Some((one.server, summary(&one.ack_ms, 1.0, Advanced)))),
    /// servers that follow or observe this leader
    learners: gauge(leader?.learners),
    /// followers in sync with this leader
    synced_followers: gauge(leader?.synced_followers),
    /// followers in sync with this leader that do not vote
    synced_non_voting_followers: gauge(leader?.synced_non_voting_followers),
    /// sync requests that wait
    pending_syncs: gauge(leader?.pending_syncs),
    /// time since this server became leader, milliseconds
    leader_uptime: gauge(leader?.leader_uptime_ms),
    /// bytes of the last transaction, -1 before the first
    last_proposal_size: gauge(leader.and(Some(status.record_bytes[0]))?),
    /// bytes of the largest transaction, -1 before the first
    max_proposal_size: gauge(leader.and(Some(status.record_bytes[2]))?),
    /// bytes of the smallest transaction, -1 before the first
    min_proposal_size: gauge(leader.and(Some(status.record_bytes[1]))?),
    /// always 0 in zkfast
    stale_requests: counter(0),
    /// loading the state at the start, milliseconds
    dbinittime: once(status.start.map(|start| start.total_ms)),
    /// loading the snapshot at the start, milliseconds
    startup_snap_load_time: once(status.start.map(|start| start.snapshot_ms)),
    /// replaying the log at the start, milliseconds
    startup_txns_load_time: once(status.start.map(|start| start.total_ms.saturating_sub(start.snapshot_ms))),
    /// transactions replayed at the start
    startup_txns_loaded: once(status.start.map(|start| start.records)),
    /// one flush of the log, milliseconds
    fsynctime: summary(&totals.flush_latency, 1e6, Plain),
    /// writing a snapshot, milliseconds
    snapshottime: summary(&totals.snapshot_latency, 1e6, Plain),
    /// transactions of one flush
    sync_processor_batch_size: summary(&totals.flush_records, 1.0, Plain),
    /// from receiving a read to writing its reply, milliseconds
    readlatency: summary(&totals.read_latency, 1e6, Advanced),
    /// from receiving a write to writing its reply, milliseconds
    updatelatency: summary(&totals.update_latency, 1e6, Advanced),
    /// from the proposal of a transaction until it is applied here, milliseconds
    propagation_latency: summary(&totals.transaction_latencies[0], 1.0, Advanced),
    /// from the proposal of a transaction until a quorum has it, milliseconds
    quorum_ack_latency: summary(&totals.transaction_latencies[1], 1.0, Advanced),
    /// from the proposal of a transaction until a follower receives it, milliseconds
    proposal_latency: summary(&totals.transaction_latencies[2], 1.0, Advanced),
    /// from the proposal of a transaction until this voter has it on disk, milliseconds
    proposal_ack_creation_latency: summary(&totals.transaction_latencies[3], 1.0, Advanced),
    /// from the proposal of a transaction until a learner receives its commit, milliseconds
    commit_propagation_latency: summary(&totals.transaction_latencies[4], 1.0, Advanced),
    /// the same as readlatency, in `mntr` only, microseconds
    readlatency_us: summary(&totals.read_latency, 1e3, Finer),
    /// the same as updatelatency, in `mntr` only, microseconds
    updatelatency_us: summary(&totals.update_latency, 1e3, Finer),
    /// how long a write waited for the pipeline, estimated from a sample, milliseconds
    prep_processor_queue_time_ms: stage(totals, "queue"),
    /// from the pipeline taking a write until it was ordered, estimated from a sample, milliseconds
    prep_process_time: stage(totals, "prepare"),
    /// from the commit of a write until the tree had it, estimated from a sample, milliseconds
    local_write_committed_time_ms: stage(totals, "apply"),
    /// from a write being applied until its answer was written, estimated from a sample, milliseconds
    write_final_proc_time_ms: stage(totals, "reply"),
    /// one flush of the log, milliseconds
    sync_process_time: summary(&totals.flush_latency, 1e6, Advanced),
    /// one flush of the log, milliseconds
    sync_processor_queue_flush_time_ms: summary(&totals.flush_latency, 1e6, Advanced),
    /// transactions written to the log
    sync_processor_request_queued: counter(totals.flush_records.sum()),
    /// reads below this top-level znode; the sum is the bytes of their replies
    read_per_namespace: each(&totals.namespaces, |(key, [reads, _])| Some((key, counted(*reads)))),
    /// changes below this top-level znode by this server's clients; the sum is the bytes of their requests
    write_per_namespace: each(&totals.namespaces, |(key, [_, writes])| Some((key, counted(*writes)))),
    /// one flush of the log, microseconds
    fsynctime_us: histogram(&totals.flush_latency, 1e3, Finer, DURATIONS),
    /// transactions of one flush of the log
    flush_transactions: histogram(&totals.flush_records, 1.0, Advanced, BATCHES),
    /// from reading a request to writing its reply, microseconds
    operation_latency_us: operations(totals),
    /// sum of the other op_count metrics
    op_count_total: counter(totals.requests.iter().sum::<u64>() + totals.count("connection_request_count")),
    /// requests for new sessions
    op_count_create_session: counter(totals.count("connection_request_count")),
    /// always 0 in zkfast
    op_count_check: counter(0),
    /// addWatch requests
    op_count_add_watch: requests(totals, &[OpCode::AddWatch]),
    /// checkWatches requests
    op_count_check_watches: requests(totals, &[OpCode::CheckWatches]),
    /// closeSession requests
    op_count_close_session: requests(totals, &[OpCode::CloseSession]),
    /// successful create requests
    op_count_create: requests(totals, &[OpCode::Create, OpCode::Create2, OpCode::CreateContainer, OpCode::CreateTtl]),
    /// successful delete requests
    op_count_delete: requests(totals, &[OpCode::Delete]),
    /// exists requests
    op_count_exists: requests(totals, &[OpCode::Exists]),
    /// getACL requests
    op_count_get_acl: requests(totals, &[OpCode::GetAcl]),
    /// getAllChildrenNumber requests
    op_count_get_all_children_number: requests(totals, &[OpCode::GetAllChildrenNumber]),
    /// getChildren requests
    op_count_get_children: requests(totals, &[OpCode::GetChildren, OpCode::GetChildren2]),
    /// getData requests
    op_count_get_data: requests(totals, &[OpCode::GetData]),
    /// getEphemerals requests
    op_count_get_ephemerals: requests(totals, &[OpCode::GetEphemerals]),
    /// multi requests
    op_count_multi: requests(totals, &[OpCode::Multi]),
    /// multiRead requests
    op_count_multi_read: requests(totals, &[OpCode::MultiRead]),
    /// ping requests
    op_count_ping: requests(totals, &[OpCode::Ping]),
    /// successful reconfig requests
    op_count_reconfig: requests(totals, &[OpCode::Reconfig]),
    /// removeWatches requests
    op_count_remove_watches: requests(totals, &[OpCode::RemoveWatches]),
    /// successful setACL requests
    op_count_set_acl: requests(totals, &[OpCode::SetAcl]),
    /// successful setData requests
    op_count_set_data: requests(totals, &[OpCode::SetData]),
    /// setWatches requests
    op_count_set_watches: requests(totals, &[OpCode::SetWatches, OpCode::SetWatches2]),
    /// sync requests
    op_count_sync: requests(totals, &[OpCode::Sync]),
    /// whoAmI requests
    op_count_who_am_i: requests(totals, &[OpCode::WhoAmI]),
    /// TTL nodes created
    ttl_node_created_count: counter(totals.ttl_changes[0]),
    /// TTL nodes deleted or expired
    ttl_node_deleted_count: counter(totals.ttl_changes[1]),
    /// how long one write in 256 waited for this stage, milliseconds
    write_stage_time: each(STAGES.iter().zip(&totals.stages), |(key, times)| Some((key, summary(times, 1.0, Plain)))),
    /// time for which requests waited because writes were paused for this reason, milliseconds
    write_pause_ms: each(&totals.write_pauses, |(reason, ms)| Some((reason, counter(*ms)))),
    /// times that a connection began to wait for this reason
    client_waits: each(&totals.waits, |(reason, count)| Some((reason, counter(*count)))),
    /// connections that ended for this reason
    client_disconnects: each(&totals.disconnects, |(reason, count)| Some((reason, counter(*count)))),
    /// times that a connection of this client was paused because of maxClientRequestsPerSecond
    client_requests_delayed: limited(totals, Limited::RequestDelayed),
    /// watches of this client that were refused because of maxSessionWatches
    client_watches_refused: limited(totals, Limited::WatchRefused),
    /// creates of this client that were refused because of maxSessionEphemerals
    client_ephemerals_refused: limited(totals, Limited::EphemeralRefused),
    /// connections of this client that were closed because their watches or buffers took too much memory
    client_memory_disconnects: limited(totals, Limited::Disconnected),
    /// estimated memory of watches, bytes
    memory_watch_bytes: gauge(totals.client_bytes[0]),
    /// memory in the buffers of client connections, the kernel's included, bytes
    memory_socket_bytes: gauge(totals.client_bytes[1]),
    /// all memory that is charged to clients: connections, requests, replies and watches, bytes
    memory_client_bytes: gauge(totals.client_bytes[2]),
    /// memory that is charged against the limit, apart from a fixed amount: the tree, old versions for snapshots, and clients, bytes
    memory_charged_bytes: gauge(totals.stored_bytes + totals.client_bytes[2]),
    /// CPU time of the pipeline's longest turn since the start or srst, milliseconds
    pipeline_turn_max_ms: gauge(totals.turn_max_ms[0]),
    /// CPU time of the longest turn of any client core since the start or srst, milliseconds
    client_turn_max_ms: gauge(totals.turn_max_ms[1]),
    /// the largest data of one znode, bytes
    largest_znode_bytes: gauge(totals.extremes[0]),
    /// estimated size of the longest list of children, bytes
    largest_child_list_bytes: gauge(totals.extremes[1]),
    /// the highest sequence number that any parent would issue next
    highest_sequence_number: gauge(totals.extremes[2]),
    /// jute.maxbuffer of this server, bytes
    jute_maxbuffer_bytes: gauge(totals.frame_bytes_limit),
    /// when zkfast backup last stored current data from this process, in seconds since 1970; 0 if never
    last_backup_timestamp_seconds: gauge(totals.last_backup_seconds),
    /// memory of the process, bytes
    resident_bytes: gauge(status.resident_bytes),
    /// memory of the process divided by its znodes, bytes
    resident_bytes_per_znode: gauge(status.resident_bytes / status.znodes.max(1)),
    /// connections of this client core
    core_connections: by_core(&status.cores, |core| gauge(core.connections)),
    /// requests that this client core has taken in and not answered
    core_outstanding_requests: by_core(&status.cores, |core| gauge(core.outstanding)),
    /// requests that this client core has received
    core_packets_received: by_core(&status.cores, |core| counter(core.received)),
    /// free space on the file system of this directory
    disk_free_bytes: each(&status.disks, |disk| Some((disk.directory, gauge(disk.free_bytes)))),
    /// size of the file system of this directory
    disk_total_bytes: each(&status.disks, |disk| Some((disk.directory, gauge(disk.total_bytes)))),
    /// days until this certificate expires; negative if it has
    certificate_expiry_days: each(&status.certificate_days, |(key, days)| Some((key, fraction(*days)))),
    /// CPU time of this core, milliseconds
    core_cpu_time: each(&status.core_cpu_ms, |(key, ms)| Some((key, counter(*ms)))),
}

fn text(text: &str) -> Samples {
    vec![(None, Measure::Gauge(Value::Text(text.to_owned())))]
}

fn gauge(number: impl TryInto<i64>) -> Samples {
    vec![(None, Measure::Gauge(Value::Integer(number.try_into().unwrap_or(i64::MAX))))]
}

fn fraction(number: f64) -> Samples {
    vec![(None, Measure::Gauge(Value::Double(number)))]
}

fn counter(count: u64) -> Samples {
    vec![(None, Measure::Counter(count))]
}

fn requests(totals: &Totals, ops: &[OpCode]) -> Samples {
    counter(ops.iter().map(|op| totals.requests[position(*op)]).sum())
}

fn summary(reading: &Reading, unit: f64, printed: Printed) -> Samples {
    vec![(None, Measure::Summary(Summary::read(reading, unit, printed)))]
}

/// A summary with a bucket below each of these powers of two.
fn histogram(reading: &Reading, unit: f64, printed: Printed, exponents: RangeInclusive<u32>) -> Samples {
    let buckets = reading.cumulative(exponents).map(|(bound, count)| (bound as f64 / unit, count)).collect();
    vec![(None, Measure::Summary(Summary { buckets, ..Summary::read(reading, unit, printed) }))]
}

fn counted([count, sum]: [u64; 2]) -> Samples {
    vec![(None, Measure::Summary(Summary::counted(count, sum)))]
}

fn spans(&Spans { count, sum_ms, min_ms, max_ms }: &Spans) -> Samples {
    let (mean, min, max) = (sum_ms as f64 / count.max(1) as f64, min_ms as f64, max_ms as f64);
    let summary = Summary { mean, min, max, printed: Plain, ..Summary::counted(count, sum_ms) };
    vec![(None, Measure::Summary(summary))]
}

/// The summary of something that happens once.
fn once(value: Option<u64>) -> Samples {
    let (count, value) = (value.iter().len() as u64, value.unwrap_or_default());
    spans(&Spans { count, sum_ms: value, min_ms: value, max_ms: value })
}

/// One of [`STAGES`], as the time of the Apache processor that does the same work.
fn stage(totals: &Totals, name: &str) -> Samples {
    let reading = &totals.stages[STAGES.iter().position(|own| *own == name).expect("a stage")];
    // Dashboards draw the rate of the sum, so it is scaled from the sample to all writes.
    let sampled = Summary::read(reading, 1.0, Advanced);
    let (count, sum) = (sampled.count * u64::from(ONE_IN), sampled.sum * f64::from(ONE_IN));
    vec![(None, Measure::Summary(Summary { count, sum, ..sampled }))]
}

/// One sample for each item for which `keyed` returns a key and a value.
fn each<I: IntoIterator, K: ToString>(items: I, keyed: impl Fn(I::Item) -> Option<(K, Samples)>) -> Samples {
    let keyed = items.into_iter().filter_map(keyed);
    keyed.map(|(key, mut samples)| (Some(key.to_string()), samples.remove(0).1)).collect()
}

fn by_core<C>(cores: &[C], sample: impl Fn(&C) -> Samples) -> Samples {
    each(cores.iter().enumerate(), |(index, core)| Some((format!("client_{index}"), sample(core))))
}

fn limited(totals: &Totals, kind: Limited) -> Samples {
    each(&totals.limited, |((how, client), count)| (*how == kind).then(|| (client, counter(*count))))
}

/// Omits unused operations: most applications use few, and each is 28 series for Prometheus.
fn operations(totals: &Totals) -> Samples {
    each(OPERATIONS.into_iter().zip(&totals.operation_latencies), |(name, reading)| {
        (reading.count() > 0 || ["get", "set"].contains(&name))
            .then(|| (name, histogram(reading, 1e3, Advanced, DURATIONS)))
    })
}
