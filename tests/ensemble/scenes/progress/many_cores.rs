//! Many healthy writers on a server that has many cores and little memory.

use super::{LIMIT_MIB, Values, lines};
use crate::scenes::{
    MIB, TIMEOUT_MS, is_full,
    real_size::{peak::Peak, requests::crowd},
};
use support::{Kind, Server, Settings};

/// Danger: each core takes its own part of the memory for requests, so that a host with more CPUs closes
/// connections that a smaller host serves.
#[test]
#[ignore = "slow"]
fn eight_cores_disconnect_no_healthy_writer() {
    let (limit_mib, count) = if is_full() { (256, 1000) } else { (LIMIT_MIB, 500) };
    let settings = Settings { cores: 8, lines: lines(limit_mib, &[]), ..Settings::default() };
    let (server, peak) = (Server::fresh(Kind::Zkfast, &settings), Peak::start());
    peak.follow(0, &server);
    let mut client = server.client(TIMEOUT_MS);
    client.create("/small", &[7; 100], 0).expect("a znode");
    // Until the tree has its share.
    Values::create_up_to(&mut client, limit_mib * MIB, 10_000);

    let mut writers = Vec::from_iter((0..count).map(|_| server.client(TIMEOUT_MS)));
    for round in 0..2 {
        assert_eq!(crowd(&mut writers, "/small", &[8; 100]), 0, "disconnected writers in round {round}");
    }
    println!("a peak of {} KiB", peak.kib()[0]);
    peak.assert_below(limit_mib, "the writers");
}
