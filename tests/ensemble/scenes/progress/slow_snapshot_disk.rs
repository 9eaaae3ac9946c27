//! Clients rewrite a large tree faster than the disk takes its snapshot.

use super::{LIMIT_MIB, Values, finished_snapshots, lines};
use crate::scenes::{
    MIB, TIMEOUT_MS, elections, is_full, metric,
    probe::Probe,
    real_size::{peak::Peak, requests::reply},
    snapshot_disk::SnapshotDisk,
    unusual_pauses,
};
use std::{
    sync::mpsc::{self, TryRecvError},
    time::Duration,
};
use support::{
    Kind, Server, Settings, await_ok, await_that, await_within, client,
    cluster::{Cluster, Shape},
    small_disk::{Medium, SmallDisk},
};
use zkfast_wire::{ErrorCode, OpCode};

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

/// Danger: the leader goes on at full speed, so that a follower which the quorum needs must cancel its
/// snapshot, drop its clients or pass its limit.
#[test]
#[ignore = "slow"]
fn needed_follower_finishes_a_slow_snapshot_and_keeps_its_clients() {
    const SLOW: usize = 0;
    let (snapshots, peak) = (SnapshotDisk::new(), Peak::start());
    let lines_with = |line| lines(LIMIT_MIB, &["txnLogSizeLimitInKb=200000", line]);
    let shape = Shape { launchers: vec![snapshots.launcher()], lines: lines_with(""), ..Shape::default() };
    let mut cluster = Cluster::new(&[Kind::Zkfast; 2], shape);
    cluster.launch(1);
    // Only this member takes a snapshot, after 70 to 140 MiB of log.
    cluster.set_lines(lines_with("snapSizeLimitInKb=143360"));
    cluster.join(SLOW);
    (0..2).for_each(|index| peak.follow(index, cluster.server(index)));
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

/// Danger: while writes are slowed, a small write waits behind all the large ones that its follower has
/// forwarded, which takes most of the snapshot's time.
#[test]
#[ignore = "slow"]
fn small_write_of_a_follower_overtakes_a_slowed_bulk_writer() {
    const LEADER: usize = 1;
    const BULK_BYTES: usize = 20_000;
    let snapshots = SnapshotDisk::new();
    let lines_with = |line| lines(LIMIT_MIB, &["txnLogSizeLimitInKb=200000", line]);
    let launchers = vec![Vec::new(), snapshots.launcher()];
    let mut cluster =
        Cluster::new(&[Kind::Zkfast; 3], Shape { launchers, lines: lines_with(""), ..Shape::default() });
    cluster.launch(0);
    // Only the leader takes a snapshot, after 70 to 140 MiB of log.
    cluster.set_lines(lines_with("snapSizeLimitInKb=143360"));
    cluster.join(LEADER);
    cluster.await_all();
    assert_eq!(cluster.leader(), LEADER, "the larger id leads");
    let [mut writer, mut bystander] = [(); 2].map(|()| cluster.server(0).client(TIMEOUT_MS));
    let mut values = Values::create(&mut writer, TREE_MIB, BULK_BYTES);
    snapshots.set_rate(3_000_000);

    let (running, stopped) = mpsc::channel::<()>();
    let bulk = std::thread::spawn(move || {
        while stopped.try_recv() == Err(TryRecvError::Empty) {
            values.rewrite(&mut writer, 16 * MIB).expect("a write that adds no data");
        }
    });
    await_within(Duration::from_secs(140), "writes are slowed", || {
        cluster.server(LEADER).log_text().contains("writes are slowed").then_some(()).ok_or(())
    });
    // The read shows what was applied when the write arrived.
    let mut writes_ahead = [(); 5].map(|()| {
        bystander.submit(OpCode::Exists, &client::path_watch("/", false));
        bystander.submit(OpCode::SetData, &client::set("/", Some(b""), -1));
        let [arrived, applied] = [(); 2].map(|()| {
            reply(&mut bystander).expect("an open connection").expect("the root");
            bystander.last_zxid.0
        });
        (applied - arrived) as usize
    });
    await_that("the pause shows", || metric(cluster.server(LEADER), "zk_slow_snapshot_write_pause_ms") > 0);
    assert_eq!(unusual_pauses(cluster.server(LEADER)), ["slow_snapshot"]);
    drop(running);
    snapshots.set_rate(0);
    bulk.join().expect("the bulk writer stays connected");
    writes_ahead.sort_unstable();
    println!("{writes_ahead:?} writes were ahead");
    assert!(writes_ahead[2] * BULK_BYTES < 600_000, "{writes_ahead:?} writes were ahead");
    await_that("the snapshot is finished", || finished_snapshots(cluster.server(LEADER)) > 0);
}

/// Danger: writes queue up for a member that is still installing the leader's snapshot. They pause for it,
/// and then its link is closed and it catches up again.
#[test]
#[ignore = "slow"]
fn member_that_installs_a_snapshot_during_a_burst_joins_at_the_first_transfer() {
    const LATE: usize = 0;
    let snapshots = SnapshotDisk::new();
    let lines = lines(64, &["forceSnapshotSync=true"]);
    let shape = Shape { launchers: vec![snapshots.launcher()], lines, ..Shape::default() };
    let mut cluster = Cluster::new(&[Kind::Zkfast; 3], shape);
    cluster.join_all([2, 1]);
    let leader = cluster.leader();
    let mut writer = cluster.server(leader).client(TIMEOUT_MS);
    // So small a snapshot is flushed only after its last byte.
    let mut values = Values::create(&mut writer, 3, VALUE_BYTES);
    let earlier_transfers = metric(cluster.server(leader), "zk_snap_count");
    snapshots.set_rate(10_000);
    cluster.launch(LATE);
    await_that("the member has received the snapshot", || snapshots.delayed_bytes() >= 2 * MIB);

    (0..64).for_each(|_| values.rewrite(&mut writer, MIB).expect("a write that adds no data"));
    writer.set("/", b"last", -1).expect("a write");
    snapshots.set_rate(0);
    cluster.await_all();
    let mut reader = cluster.server(LATE).client(TIMEOUT_MS);
    assert_eq!(reader.get("/", false).expect("the root").0.as_deref(), Some(&b"last"[..]));
    assert_eq!(metric(cluster.server(leader), "zk_snap_count") - earlier_transfers, 1);
}

/// Danger: no leader slows down for an observer, so it stops serving until its slow snapshot has ended.
#[test]
#[ignore = "slow"]
fn observer_keeps_its_clients_and_repeats_its_slow_snapshot() {
    const OBSERVER: usize = 2;
    let (snapshots, peak) = (SnapshotDisk::new(), Peak::start());
    let lines = lines(LIMIT_MIB, &["txnLogSizeLimitInKb=200000", "snapSizeLimitInKb=143360"]);
    let launchers = vec![Vec::new(), Vec::new(), snapshots.launcher()];
    let cluster =
        Cluster::start(&[Kind::Zkfast; 3], Shape { observers: 1, launchers, lines, ..Shape::default() });
    let observer = cluster.server(OBSERVER);
    peak.follow(0, observer);
    let mut writer = observer.client(TIMEOUT_MS);
    let mut values = Values::create(&mut writer, TREE_MIB, VALUE_BYTES);
    snapshots.set_rate(200_000);
    let mut rewrite =
        |mib| (0..mib).for_each(|_| values.rewrite(&mut writer, MIB).expect("a write that adds no data"));
    await_within(Duration::from_secs(140), "a snapshot has begun", || {
        rewrite(4);
        (snapshots.delayed_bytes() > 0).then_some(()).ok_or(())
    });
    rewrite(2 * TREE_MIB);
    peak.assert_below(LIMIT_MIB, "the snapshot");

    let earlier_snapshots = metric(observer, "zk_cnt_snapshottime");
    snapshots.set_rate(0);
    await_that("a snapshot is finished", || metric(observer, "zk_cnt_snapshottime") > earlier_snapshots);
}
