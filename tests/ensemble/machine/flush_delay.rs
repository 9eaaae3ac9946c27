//! `flushDelay` spares the disk of every server, with Apache as the control (row P11).

use std::time::Duration;
use support::{
    Kind, Server, Settings, await_ok, client,
    cluster::{Cluster, LONG_SESSION_MS, Shape},
};
use zkfast_wire::OpCode;

const WRITES: u64 = 40;

/// Sends writes 5 ms apart through `entry`, until each server has needed an expected number of flushes. A
/// busy machine can spoil an attempt.
fn assert_flushes(entry: &Server, servers: &[&Server], expected: std::ops::RangeInclusive<u64>) {
    let mut client = entry.client(LONG_SESSION_MS);
    client.create("/value", b"", 0).expect("a znode");
    let count =
        |server: &&Server| server.monitor("zk_cnt_fsynctime").map_or(0, |count| count.parse().unwrap());
    await_ok(&format!("{WRITES} writes take {expected:?} flushes"), || {
        let before: Vec<u64> = servers.iter().map(count).collect();
        let xids = Vec::from_iter((0..WRITES).map(|_| {
            // Sleeps, because the distance between the writes is the input.
            std::thread::sleep(Duration::from_millis(5));
            let xid = client.submit(OpCode::SetData, &client::set("/value", Some(b"value"), -1));
            client.flush().expect("an open connection");
            xid
        }));
        xids.into_iter().for_each(|xid| _ = client.reply(xid).expect("a set"));
        let flushes = Vec::from_iter(servers.iter().map(count).zip(before).map(|(now, before)| now - before));
        if flushes.iter().all(|count| expected.contains(count)) { Ok(()) } else { Err(flushes) }
    });
}

/// Danger: a key is ignored, so that a volume's quota of operations is used up, or writes wait too long.
#[test]
fn server_flushes_at_the_first_limit() {
    for (lines, expected) in [
        (&["flushDelay=900"][..], 1..=3),
        (&["flushDelay=900", "maxBatchSize=4"], 10..=12),
        (&["flushDelay=900", "maxWriteQueuePollTime=0"], 13..=WRITES),
    ] {
        let server = Server::fresh(Kind::under_test(), &Settings::with(lines));
        assert_flushes(&server, &[&server], expected);
    }
}

/// Danger: only the leader obeys the key.
#[test]
fn every_member_delays_its_flushes() {
    let cluster = Cluster::start(&[Kind::under_test(); 3], Shape::with(&["flushDelay=900"]));
    let servers = [0, 1, 2].map(|index| cluster.server(index));
    assert_flushes(cluster.server(cluster.follower()), &servers, 1..=3);
}
