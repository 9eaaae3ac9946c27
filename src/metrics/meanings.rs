//! The description and unit of each metric, for Prometheus.

use super::counts::COUNTS;

/// By name; plain counts have their meanings in [`COUNTS`]. Durations are in milliseconds where nothing else is said.
const MEANINGS: &[(&str, &str)] = &[
    ("ack_latency", "from the proposal of a transaction to its acknowledgement by this server, milliseconds"),
    ("approximate_data_size", "bytes of paths and data"),
    ("avg_latency", "mean time from reading a request to writing its reply, milliseconds"),
    ("certificate_expiry_days", "days until this certificate expires; negative if it has"),
    ("client_ephemerals_refused", "creates of this client that were refused because of maxSessionEphemerals"),
    (
        "client_memory_disconnects",
        "connections of this client that were closed because their watches or buffers took too much memory",
    ),
    (
        "client_requests_delayed",
        "times that a connection of this client was paused because of maxClientRequestsPerSecond",
    ),
    ("client_watches_refused", "watches of this client that were refused because of maxSessionWatches"),
    (
        "commit_propagation_latency",
        "from the proposal of a transaction until a learner receives its commit, milliseconds",
    ),
    ("connection_drop_probability", "how likely a new connection is refused, 0 to 1"),
    ("core_connections", "connections of this client core"),
    ("core_cpu_time", "CPU time of this core, milliseconds"),
    ("core_outstanding_requests", "requests that this client core has taken in and not answered"),
    ("core_packets_received", "requests that this client core has received"),
    ("data_differs", "1: this server's data is damaged, or differs from that of other members"),
    ("dbinittime", "loading the state at the start, milliseconds"),
    ("diff_count", "learners that were sent transactions to catch up"),
    ("disk_free_bytes", "free space on the file system of this directory"),
    ("disk_total_bytes", "size of the file system of this directory"),
    ("diverged", "1: this member has committed writes that the leader lacks, and stays out"),
    ("election_time", "from the loss of a role until the next one, milliseconds"),
    ("ephemerals_count", "ephemeral znodes"),
    ("flush_transactions", "transactions of one flush of the log"),
    ("follower_sync_time", "time that this follower took to synchronize with the leader, milliseconds"),
    ("fsynctime", "one flush of the log, milliseconds"),
    ("fsynctime_us", "one flush of the log, microseconds"),
    ("global_sessions", "sessions of the whole ensemble"),
    ("inflight_diff_count", "learners that are sent transactions at a time"),
    ("inflight_snap_count", "learners that are sent a snapshot at a time"),
    ("last_client_response_size", "bytes of the last answer, -1 before the first"),
    ("last_proposal_size", "bytes of the last transaction, -1 before the first"),
    ("leader_changes", "new leaders or epochs that this member has joined, after its first"),
    ("leader_unavailable_time", "the same as election_time where this server led afterwards, milliseconds"),
    ("leader_uptime", "time since this server became leader, milliseconds"),
    ("learner_handler_qp_size", "packets that wait for this server's socket"),
    ("learner_handler_qp_time_ms", "how long a packet waits for this server's socket, milliseconds"),
    ("learner_transactions_behind", "transactions that this follower has not acknowledged"),
    ("learners", "servers that follow or observe this leader"),
    ("local_sessions", "sessions that only this server knows"),
    (
        "local_write_committed_time_ms",
        "from the commit of a write until the tree had it, estimated from a sample, milliseconds",
    ),
    ("log_space_low", "1: the disk is full, and writes are refused"),
    ("looking_count", "leader elections that this server has entered"),
    ("max_client_response_size", "bytes of the largest answer, -1 before the first"),
    ("max_file_descriptor_count", "how many files and connections this process may have"),
    ("max_latency", "longest time from reading a request to writing its reply, milliseconds"),
    ("max_proposal_size", "bytes of the largest transaction, -1 before the first"),
    ("memory_limit_bytes", "memory that this process may use, bytes; 0 without a limit"),
    ("memory_low", "1: the memory limit is reached, and writes that need more memory are refused"),
    ("memory_socket_bytes", "memory in the buffers of client connections, the kernel's included, bytes"),
    ("memory_tree_bytes", "estimated memory of znodes, ACLs and sessions, bytes"),
    ("memory_tree_limit_bytes", "how large the tree may grow, bytes; 0 without a limit"),
    ("memory_used_bytes", "memory of the process without mapped files, bytes; 0 without a limit"),
    ("memory_watch_bytes", "estimated memory of watches, bytes"),
    ("min_client_response_size", "bytes of the smallest answer, -1 before the first"),
    ("min_latency", "shortest time from reading a request to writing its reply, milliseconds"),
    ("min_proposal_size", "bytes of the smallest transaction, -1 before the first"),
    ("non_mtls_local_conn_count", "always 0 in zkfast"),
    ("non_mtls_remote_conn_count", "always 0 in zkfast"),
    ("num_alive_connections", "connections open now"),
    ("observer_master_id", "the server that this observer learns from"),
    ("observer_sync_time", "time that this observer took to synchronize with the leader, milliseconds"),
    ("open_file_descriptor_count", "files and connections that this process has open"),
    ("operation_latency_us", "from reading a request to writing its reply, microseconds"),
    ("outstanding_requests", "requests in the server now"),
    ("outstanding_tls_handshake", "TLS handshakes of clients in progress"),
    ("pending_syncs", "sync requests that wait"),
    (
        "prep_process_time",
        "from the pipeline taking a write until it was ordered, estimated from a sample, milliseconds",
    ),
    (
        "prep_processor_queue_time_ms",
        "how long a write waited for the pipeline, estimated from a sample, milliseconds",
    ),
    ("propagation_latency", "from the proposal of a transaction until it is applied here, milliseconds"),
    (
        "proposal_ack_creation_latency",
        "from the proposal of a transaction until this voter has it on disk, milliseconds",
    ),
    ("proposal_latency", "from the proposal of a transaction until a follower receives it, milliseconds"),
    ("quit_leading_due_to_disloyal_voter", "always 0 in zkfast"),
    ("quorum_ack_latency", "from the proposal of a transaction until a quorum has it, milliseconds"),
    ("quorum_size", "voters"),
    ("quota_bytes_limit_per_namespace", "bytes that quotas allow below a top-level znode"),
    ("quota_bytes_usage_per_namespace", "bytes that quotas count below a top-level znode"),
    ("quota_count_limit_per_namespace", "znodes that quotas allow below a top-level znode"),
    ("quota_count_usage_per_namespace", "znodes that quotas count below a top-level znode"),
    ("quota_exceeded_error_per_namespace", "writes refused by a hard quota below a top-level znode"),
    ("read_per_namespace", "reads below this top-level znode; the sum is the bytes of their replies"),
    ("readlatency", "from receiving a read to writing its reply, milliseconds"),
    ("resident_bytes", "memory of the process, bytes"),
    ("resident_bytes_per_znode", "memory of the process divided by its znodes, bytes"),
    ("revalidate_count", "session revalidations requested by learners"),
    ("snap_count", "learners that were sent a snapshot to catch up"),
    ("snapshottime", "writing a snapshot, milliseconds"),
    ("stale_requests", "always 0 in zkfast"),
    ("startup_snap_load_time", "loading the snapshot at the start, milliseconds"),
    ("startup_txns_load_time", "replaying the log at the start, milliseconds"),
    ("startup_txns_loaded", "transactions replayed at the start"),
    ("sync_process_time", "one flush of the log, milliseconds"),
    ("sync_processor_batch_size", "transactions of one flush"),
    ("sync_processor_queue_flush_time_ms", "one flush of the log, milliseconds"),
    ("sync_processor_request_queued", "transactions written to the log"),
    ("synced_followers", "followers in sync with this leader"),
    ("synced_non_voting_followers", "followers in sync with this leader that do not vote"),
    ("synced_observers", "observers in sync with this leader or observer master"),
    ("unavailable_time", "the same as election_time, milliseconds"),
    ("updatelatency", "from receiving a write to writing its reply, milliseconds"),
    ("uptime", "time since the server started, milliseconds"),
    ("watch_count", "watches set"),
    (
        "write_final_proc_time_ms",
        "from a write being applied until its answer was written, estimated from a sample, milliseconds",
    ),
    (
        "write_per_namespace",
        "changes below this top-level znode by this server's clients; the sum is the bytes of their requests",
    ),
    ("write_stage_time", "how long one write in 256 waited for this stage, milliseconds"),
    ("znode_count", "znodes"),
];

/// The description of the named metric.
pub fn meaning(name: &str) -> Option<&'static str> {
    let listed = MEANINGS.binary_search_by_key(&name, |(name, _)| name).ok().map(|index| MEANINGS[index].1);
    listed.or_else(|| COUNTS.iter().find(|count| count.name == name).map(|count| count.meaning))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_are_in_order() {
        assert!(MEANINGS.is_sorted_by(|(one, _), (next, _)| one < next));
    }
}
