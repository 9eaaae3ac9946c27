//! Clients rewrite a large tree faster than the disk takes its snapshot.

use super::{LIMIT_MIB, Values, finished_snapshots, lines};
use crate::scenes::{
    MIB, TIMEOUT_MS, elections, is_full, metric, probe::Probe, real_size::peak::Peak,
    snapshot_disk::SnapshotDisk,
};
use std::time::Duration;
use support::{
    Kind, Server, Settings, await_ok, await_within,
    cluster::{Cluster, Shape},
    small_disk::{Medium, SmallDisk},
};
use zkfast_wire::ErrorCode;

const TREE_MIB: u64 = 67;
const VALUE_BYTES: usize = 50_000;

/// Bytes per second.
fn snapshot_rate() -> u64 {
    if is_full() { 5_000_000 } else { 12_000_000 }
}

/// Danger: a snapshot is cancelled to free memory. The log then takes the disk space that the next snapshot
/// needs, and writes are refused for good.
#[test]
#[ignore = "needs namespaces"]
fn writes_go_on_when_slow_snapshots_share_a_small_disk_with_the_log() {
    // The manual asks for 5 times the size of a snapshot.
    let disk_mib = if is_full() { 515 } else { 360 };
    let (home, snapshots, peak) = (support::directory(), SnapshotDisk::new(), Peak::start());
    let Some(disk) = SmallDisk::mount(home.path(), Medium::Tmpfs, disk_mib, "rw") else { return };
    let launcher = [disk.launcher(), snapshots.launcher()].concat();
    let lines = lines(LIMIT_MIB, &[]);
    let settings = Settings { cores: 2, has_default_files: true, launcher, lines, ..Settings::default() };
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    peak.follow(0, &server);
    let mut writer = server.client(TIMEOUT_MS);
    let mut values = Values::create(&mut writer, TREE_MIB, VALUE_BYTES);

    snapshots.set_rate(snapshot_rate());
    // These writes fit only if logs are purged, which takes a snapshot.
    for mib in 0..disk_mib {
        // The disk may be full until that snapshot has finished.
        await_ok(&format!("writes are accepted again, after {mib} MiB"), || {
            values.rewrite(&mut writer, MIB).inspect_err(|code| assert_eq!(*code, ErrorCode::SYSTEM_ERROR.0))
        });
    }
    assert!(finished_snapshots(&server) > 0);
    snapshots.assert_has_delayed();
    peak.assert_below(LIMIT_MIB, "the snapshots");
}

/// Danger: the leader goes on at full speed, so that a follower must cancel its snapshot, drop its clients or
/// pass its limit.
#[test]
#[ignore = "slow"]
fn follower_finishes_a_slow_snapshot_and_keeps_its_clients() {
    const SLOW: usize = 0;
    let (snapshots, peak) = (SnapshotDisk::new(), Peak::start());
    let lines_with = |line| lines(LIMIT_MIB, &["txnLogSizeLimitInKb=200000", line]);
    let shape = Shape { launchers: vec![snapshots.launcher()], lines: lines_with(""), ..Shape::default() };
    let mut cluster = Cluster::new(&[Kind::Zkfast; 3], shape);
    cluster.join_all([2, 1]);
    // Only this member takes a snapshot, after 70 to 140 MiB of log.
    cluster.set_lines(lines_with("snapSizeLimitInKb=143360"));
    cluster.join(SLOW);
    (0..3).for_each(|index| peak.follow(index, cluster.server(index)));
    let (follower, elections_before) = (cluster.server(SLOW), elections(&cluster));
    let mut writer = cluster.server(cluster.leader()).client(TIMEOUT_MS);
    let earlier_snapshots = finished_snapshots(follower);
    snapshots.set_rate(snapshot_rate());
    let mut values = Values::create(&mut writer, TREE_MIB, VALUE_BYTES);

    let (probe, mut written_mib) = (Probe::start(follower), 0);
    await_within(Duration::from_secs(140), "the follower has finished a snapshot", || {
        // By then, almost every value has been rewritten during the snapshot.
        if written_mib < 4 * TREE_MIB {
            (0..8).for_each(|_| values.rewrite(&mut writer, MIB).expect("a write that adds no data"));
            written_mib += 8;
        }
        assert!(cluster.mode(SLOW).is_some(), "the follower has lost its leader");
        (finished_snapshots(follower) > earlier_snapshots).then_some(()).ok_or(written_mib)
    });
    let seen = probe.finish();
    println!("{written_mib} MiB were written; the longest write took {:?}", seen.longest_write);
    assert_eq!(seen.refusals, 0, "a write that adds no data is refused");
    assert_eq!(elections(&cluster), elections_before, "a member has lost its leader");
    assert_eq!(metric(follower, "zk_digest_mismatches_count"), 0);
    snapshots.assert_has_delayed();
    peak.assert_below(LIMIT_MIB, "the snapshot");
}
