//! The output that monitoring checks and test harnesses expect from Apache's server.

use support::{
    Kind,
    cluster::{Cluster, Shape},
};

/// Danger: a Nagios check, which calls `recv(2048)` once, misses its key on the leader.
#[test]
fn classic_keys_are_in_the_first_2048_bytes_of_mntr() {
    let cluster = Cluster::start(&[Kind::under_test(); 3], Shape::default());
    let text = cluster.server(cluster.leader()).four_letter("mntr").expect("metrics");
    let (head, _) = text[..2048].rsplit_once('\n').expect("lines");
    assert!(head.starts_with("zk_version\t"), "{head}");
    for key in "server_state avg_latency max_latency min_latency packets_received packets_sent num_alive_connections \
         outstanding_requests znode_count watch_count ephemerals_count approximate_data_size open_file_descriptor_count \
         max_file_descriptor_count learners synced_followers synced_observers pending_syncs max_proposal_size quorum_size \
         uptime leader_uptime global_sessions"
        .split(' ')
    {
        assert!(head.contains(&format!("\nzk_{key}\t")), "{key} is missing from:\n{head}");
    }
}
