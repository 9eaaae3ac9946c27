//! Many clients keep large sets in flight over links of 500 Mbit/s. The senders must be slowed, and no follower closed.

use super::{
    Cost, MIB, TIMEOUT_MS, elections, grows_linearly, is_full, metric, pipeline, probe::Probe, unusual_pauses,
};
use crate::UNREACHED_TICKS;
use std::time::Instant;
use support::{
    Kind, client,
    cluster::{Cluster, Shape},
    proxy::Way,
    server::ask_for_cores,
};
use zkfast_wire::OpCode;

const LINK_BYTES_PER_SECOND: u32 = 62_500_000;
const VALUE_BYTES: usize = 100_000;
const IN_FLIGHT: usize = 25;

/// A small scene fills the queues of a small server.
fn limit_mib() -> u64 {
    if is_full() { 1024 } else { 128 }
}

/// No timeout closes the link to a slow follower.
fn ensemble() -> Cluster {
    ask_for_cores(4);
    let lines = vec![
        format!("memoryLimit={}m", limit_mib()),
        format!("initLimit={UNREACHED_TICKS}"),
        // A follower that was disconnected catches up with the small tree, not with the long log.
        "forceSnapshotSync=true".to_owned(),
    ];
    let shape = Shape { proxied: true, lines, sync_limit_ticks: Some(UNREACHED_TICKS), ..Shape::default() };
    let cluster = Cluster::start(&[Kind::Zkfast; 3], shape);
    for (from, to) in (0..3).flat_map(|from| (0..3).map(move |to| (from, to))) {
        cluster.set_way(from, to, Way::Rate(LINK_BYTES_PER_SECOND));
    }
    cluster
}

/// Each client sets its znode twice [`IN_FLIGHT`] times, at one of `servers`; those have a probe each.
fn write(cluster: &Cluster, servers: &[usize], clients: usize) -> Cost {
    let probes: Vec<_> = servers.iter().map(|index| Probe::start(cluster.server(*index))).collect();
    let connect = |number: usize| {
        let mut client = cluster.server(servers[number % servers.len()]).client(TIMEOUT_MS);
        let (path, _) = client.create("/bulk-", b"", 2).expect("a znode");
        (client, client::set(&path, Some(&vec![7; VALUE_BYTES]), -1))
    };
    let (clients, begun): (Vec<_>, _) = ((0..clients).map(connect).collect(), Instant::now());
    std::thread::scope(|scope| {
        for (mut client, set) in clients {
            let sets = std::iter::repeat_n((OpCode::SetData, set), 2 * IN_FLIGHT);
            scope.spawn(move || pipeline(&mut client, IN_FLIGHT, sets).expect("every set is done"));
        }
    });
    let time = begun.elapsed();
    let seen: Vec<_> = probes.into_iter().map(Probe::finish).collect();
    assert!(seen.iter().all(|seen| seen.refusals == 0), "writes were refused");
    assert!(seen.iter().all(|seen| seen.peak_bytes < limit_mib() * MIB), "a server exceeded its limit");
    let longest = seen.iter().map(|seen| seen.longest_write).max().unwrap_or_default();
    println!("a bystander's longest write: {} ms", longest.as_millis());
    Cost { time, memory_bytes: seen.iter().map(|seen| seen.grown_bytes()).max().unwrap_or(MIB) }
}

#[test]
#[ignore = "slow"]
fn senders_are_slowed_and_no_follower_is_closed() {
    for (name, is_on_leader) in [("bulk writes at the leader", true), ("bulk writes at the followers", false)]
    {
        grows_linearly(name, 15, 64, |clients| {
            let cluster = ensemble();
            let (leader, before) = (cluster.leader(), elections(&cluster));
            // The follower outside the quorum drifts behind by 1/3 of the data, over twice what its queue holds. In a small scene
            // the links are slower, so that they set the pace even on a busy machine.
            let rate = if is_full() { LINK_BYTES_PER_SECOND } else { LINK_BYTES_PER_SECOND / 3 };
            (0..3).for_each(|to| cluster.set_way(leader, to, Way::Rate(rate)));
            cluster.set_way(leader, cluster.follower(), Way::Rate(rate / 3 * 2));
            let servers: Vec<_> = (0..3).filter(|index| (*index == leader) == is_on_leader).collect();
            let cost = write(&cluster, &servers, clients);
            assert_eq!(elections(&cluster), before);
            // If the CPUs are slower than the links, no follower drifts behind.
            let pauses = unusual_pauses(cluster.server(leader));
            assert!(pauses.iter().all(|reason| reason == "slow_follower"), "{pauses:?}");
            cost
        });
    }
}

#[test]
fn one_slow_follower_does_not_stop_the_ensemble() {
    /// If the leader waited for this follower's queue to shrink by 1 MB, the clients would time out.
    const SLOW_BYTES_PER_SECOND: u32 = 20_000;
    let cluster = ensemble();
    let (leader, slow, before) = (cluster.leader(), cluster.follower(), elections(&cluster));
    cluster.set_way(leader, slow, Way::Rate(SLOW_BYTES_PER_SECOND));
    write(&cluster, &[leader], if is_full() { 64 } else { 10 });
    cluster.heal();
    // The follower serves until the end of its old link has reached it.
    cluster.server(slow).await_log(&["looking for a leader: the link is down"]);
    cluster.await_all();
    assert_eq!(metric(cluster.server(leader), "zk_looking_count"), before[leader]);
}
