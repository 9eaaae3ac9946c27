//! A member with a new disk fetches the tree over a slow link, while a client rewrites it.

use super::{LIMIT_MIB, Values, lines};
use crate::scenes::{MIB, TIMEOUT_MS, is_full, metric, real_size::peak::Peak};
use std::{sync::Arc, time::Duration};
use support::{
    Client, Kind, await_that, await_within,
    cluster::{Cluster, Shape},
    proxy::Way,
};

const LEADER: usize = 1;
const LATE: usize = 2;
const TREE_MIB: u64 = LIMIT_MIB / 2;

/// Far more than the transfer needs on a busy machine.
const JOIN_LIMIT: Duration = Duration::from_secs(140);

/// An ensemble whose third member has begun to fetch the tree.
struct CatchUp {
    cluster: Cluster,
    writer: Client,
    values: Values,
    peak: Arc<Peak>,
    /// The leader's transfers before this one.
    earlier_transfers: u64,
}

fn transfers(cluster: &Cluster) -> u64 {
    ["zk_snap_count", "zk_diff_count"].map(|name| metric(cluster.server(LEADER), name)).iter().sum()
}

impl CatchUp {
    /// The link carries `rate` bytes per second.
    fn begin(rate: u32) -> Self {
        let lines = lines(LIMIT_MIB, &["txnLogSizeLimitInKb=200000"]);
        let mut cluster =
            Cluster::new(&[Kind::Zkfast; 3], Shape { proxied: true, lines, ..Shape::default() });
        cluster.join_all(0..LATE);
        assert_eq!(cluster.leader(), LEADER, "the larger id leads");
        let mut writer = cluster.server(LEADER).client(TIMEOUT_MS);
        let values = Values::create(&mut writer, TREE_MIB, 10_000);
        let (earlier_transfers, peak) = (transfers(&cluster), Peak::start());
        cluster.set_way(LEADER, LATE, Way::Rate(rate));
        cluster.launch(LATE);
        (0..3).for_each(|index| peak.follow(index, cluster.server(index)));
        await_that("the transfer has begun", || cluster.carried_bytes(LEADER, LATE) > 100_000);
        Self { cluster, writer, values, peak, earlier_transfers }
    }

    fn carried_bytes(&self) -> u64 {
        self.cluster.carried_bytes(LEADER, LATE)
    }

    fn has_joined(&self) -> bool {
        let (count, mib) = (transfers(&self.cluster) - self.earlier_transfers, self.carried_bytes() / MIB);
        assert!(count <= 1, "the transfer has started again, after {mib} MiB for a tree of {TREE_MIB}");
        self.cluster.server(LATE).mode().is_some()
    }

    /// Rewrites values until it has written `total_bytes`, or 10 MB more.
    fn write_up_to(&mut self, written_bytes: &mut u64, total_bytes: u64) {
        const STEP_BYTES: u64 = 200_000;
        for _ in 0..(total_bytes.saturating_sub(*written_bytes) / STEP_BYTES).min(50) {
            self.values.rewrite(&mut self.writer, STEP_BYTES).expect("a write that adds no data");
            *written_bytes += STEP_BYTES;
        }
    }

    /// Asserts that the member has all writes, and has never lost its leader.
    fn finish(mut self) {
        self.writer.set("/", b"last", -1).expect("a write");
        let mut reader = self.cluster.server(LATE).client(TIMEOUT_MS);
        reader.sync("/");
        assert_eq!(reader.get("/", false).expect("the root").0.as_deref(), Some(&b"last"[..]));
        assert!(self.has_joined(), "the member has lost its leader");
        self.peak.assert_below(LIMIT_MIB, "the catch-up");
        println!("{} MiB were sent; peaks of {:?} KiB", self.carried_bytes() / MIB, self.peak.kib());
    }
}

/// Danger: a member counts as nearly caught up while it lacks many large records. The leader then queues
/// them in memory, drops the member, and starts the transfer again.
#[test]
#[ignore = "slow"]
fn member_joins_at_the_first_transfer_while_writes_take_most_of_its_link() {
    let (mut scene, mut written_bytes) = (CatchUp::begin(if is_full() { 2_000_000 } else { 16_000_000 }), 0);
    await_within(JOIN_LIMIT, "the member has joined", || {
        // The rate follows the link and not the clock, because a busy machine slows the link down.
        scene.write_up_to(&mut written_bytes, scene.carried_bytes() * 60 / 100);
        scene.has_joined().then_some(()).ok_or(scene.carried_bytes())
    });
    scene.finish();
}

/// Danger: the old versions that a voter's transfer needs fill the leader's memory, and it cancels the
/// transfer instead of slowing the writes down.
#[test]
#[ignore = "slow"]
fn voter_joins_at_the_first_transfer_while_writes_outrun_its_link() {
    let (mut scene, mut written_bytes) = (CatchUp::begin(if is_full() { 2_000_000 } else { 8_000_000 }), 0);
    // Writes that stayed faster than the link would keep any member from joining.
    await_within(JOIN_LIMIT, "the link has carried the tree", || {
        scene.write_up_to(&mut written_bytes, (8 * scene.carried_bytes()).min(2 * TREE_MIB * MIB));
        let is_carried = scene.has_joined() || scene.carried_bytes() > TREE_MIB * MIB;
        is_carried.then_some(()).ok_or(scene.carried_bytes())
    });
    // The log of those writes follows, and need not take long.
    scene.cluster.set_way(LEADER, LATE, Way::Rate(50_000_000));
    await_within(JOIN_LIMIT, "the member has joined", || scene.has_joined().then_some(()).ok_or(()));
    scene.finish();
}
