//! A member receives a snapshot over a slow link while its leader takes snapshots and purges. It must join at the first attempt.

use super::{Cost, TIMEOUT_MS, grows_linearly, pipeline, probe::Probe};
use crate::UNREACHED_TICKS;
use std::time::Instant;
use support::{
    Kind, await_that, client,
    cluster::{Cluster, Shape},
    proxy::Way,
};
use zkfast_wire::{Acl, OpCode};

/// More than the sockets between two servers hold.
const TREE_MIB: usize = 12;

/// The zxids in the names of a server's snapshots or logs.
fn files(cluster: &Cluster, index: usize, prefix: &str) -> impl Iterator<Item = i64> {
    let entries = std::fs::read_dir(cluster.data_dir(index).join("version-2")).expect("a directory");
    entries.filter_map(move |entry| {
        i64::from_str_radix(entry.ok()?.file_name().to_str()?.strip_prefix(prefix)?, 16).ok()
    })
}

#[test]
fn the_log_after_the_snapshot_is_not_purged() {
    grows_linearly("a slow snapshot", 500, 10_000, |snap_count| {
        let lines = [
            format!("snapCount={snap_count}"),
            "historyRetention=0".to_owned(),
            "forceSnapshotSync=true".to_owned(),
            format!("initLimit={UNREACHED_TICKS}"),
        ];
        let shape = Shape { proxied: true, lines: lines.to_vec(), ..Shape::default() };
        let mut cluster = Cluster::start(&[Kind::Zkfast; 3], shape);
        let (leader, late) = (cluster.leader(), cluster.follower());
        cluster.kill(late);
        let mut client = cluster.server(leader).client(TIMEOUT_MS);
        let create = (OpCode::Create, client::create("/large-", Some(&vec![7; 512 << 10]), &[Acl::OPEN], 2));
        pipeline(&mut client, 4, std::iter::repeat_n(create, 2 * TREE_MIB)).expect("znodes");

        let attempts = |cluster: &Cluster| cluster.log_text(leader).matches("sending a snapshot").count();
        let (before, probe) = (attempts(&cluster), Probe::start(cluster.server(leader)));
        cluster.set_way(leader, late, Way::Rate(100_000));
        cluster.launch(late);
        await_that("a snapshot is sent", || attempts(&cluster) > before);
        client.set("/", b"", -1).expect("a write");
        let (sent, begun) = (client.last_zxid.0, Instant::now());
        // Until a purge would have taken more than the first log after it.
        let mut write = || {
            let set = (OpCode::SetData, client::set("/", Some(b""), -1));
            pipeline(&mut client, 100, std::iter::repeat_n(set, snap_count)).expect("writes");
        };
        await_that("the leader has purged", || {
            write();
            files(&cluster, leader, "snapshot.").all(|zxid| zxid > sent + 2 * snap_count as i64)
        });
        assert!(
            files(&cluster, leader, "log.").any(|zxid| zxid <= sent),
            "the log after the snapshot is gone"
        );
        cluster.heal();
        cluster.await_all();
        let time = begun.elapsed();
        assert_eq!(attempts(&cluster), before + 1);
        await_that("the log is purged once the member has joined", || {
            write();
            files(&cluster, leader, "log.").all(|zxid| zxid > sent)
        });
        Cost { time, memory_bytes: probe.finish().grown_bytes() }
    });
}
