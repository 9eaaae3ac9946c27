//! A follower whose link goes down under load, without any notice to its leader.

use super::{network_for, shape};
use crate::{LONG_SESSION_MS, recovery::catch_up::same_state};
use std::{
    thread,
    time::{Duration, Instant},
};
use support::{DEADLINE, Kind, cluster::Cluster};

/// These two make 4 MiB/s.
const VALUE_BYTES: usize = 64 << 10;
const INTERVAL: Duration = Duration::from_micros(15_625);

/// Danger: all writes stop when the queue of the dead link reaches the length at which they wait for a slow follower.
#[test]
#[ignore = "needs iproute2, namespaces, nftables"]
fn writes_do_not_wait_for_a_dead_link() {
    let mut shape = shape();
    // That length is 8 MiB. Without fsync, the result does not depend on this machine's disk.
    shape.lines.extend(["memoryLimit=256m", "forceSync=no"].map(String::from));
    let Some((network, shape)) = network_for(3, shape) else { return };
    let cluster = Cluster::start(&[Kind::Zkfast; 3], shape);
    let (leader, follower) = (cluster.server(cluster.leader()), cluster.follower());
    let mut client = leader.client(LONG_SESSION_MS);

    network.link(follower, false);
    let (begun, mut longest) = (Instant::now(), Duration::ZERO);
    while !leader.log_text().contains("writes no longer wait for it") {
        assert!(begun.elapsed() < DEADLINE, "the leader does not report the follower");
        let sent = Instant::now();
        client.set("/", &vec![7; VALUE_BYTES], -1).expect("a write");
        longest = longest.max(sent.elapsed());
        // Sleeps to pace the writes.
        thread::sleep(INTERVAL.saturating_sub(sent.elapsed()));
    }
    println!("the longest write took {longest:.1?}");
    if support::skip::measures("no write waits 200 ms for a dead link") {
        assert!(longest < Duration::from_millis(200), "a write took {longest:?}");
    }

    network.link(follower, true);
    cluster.await_all();
    same_state(&cluster);
}
