//! Tests of the fan-out, in which the test acts as the client cores.

use super::{port::*, *};
use crate::runtime::lanes::{LaneReceiver, lane, mute_doorbell};
use zkfast_tree::{Changes, TreeConfig};

struct Bench {
    fanout: Fanout,
    ends: Vec<LaneReceiver<Delivery>>,
    tree: Tree,
    now_ms: u64,
    applied_bytes: u64,
}

impl Bench {
    fn new(cores: usize, slots: usize) -> Self {
        let (bell, _) = mute_doorbell();
        let lanes = |_| {
            let (deliveries, end) = lane(slots, bell.clone());
            let (touches, submissions) = (lane(1, bell.clone()).1, lane(1, bell.clone()).1);
            (PipelineLanes { touches, submissions, deliveries }, end)
        };
        let (lanes, ends) = (0..cores).map(lanes).unzip();
        let tree = Tree::new(TreeConfig::default());
        Self { fanout: Fanout::new(lanes, Zxid::ZERO), ends, tree, now_ms: 0, applied_bytes: 0 }
    }

    /// One turn, so much later; whether the first core is evicted.
    fn turn(&mut self, ms: u64, bytes: u64) -> bool {
        self.now_ms += ms;
        self.applied_bytes += bytes;
        self.fanout.watch_cores(&self.tree, self.applied_bytes, self.now_ms);
        self.fanout.check();
        self.fanout.is_evicted(0)
    }

    /// A turn every 10 ms for so long.
    fn pass(&mut self, ms: u64) -> bool {
        (0..ms / 10).fold(false, |_, _| self.turn(10, 0))
    }

    fn send(&mut self) {
        self.fanout.send_to_core(0, Delivery::View(Zxid(1)));
    }

    fn take(&self) -> Vec<Delivery> {
        std::iter::from_fn(|| self.ends[0].pop()).collect()
    }
}

/// Danger: one client core without a CPU stops all writes; or one that is busy, or sleeps, or was paused with the whole
/// process, loses its clients.
#[test]
fn stalled_core_is_evicted_and_restarts() {
    let mut bench = Bench::new(1, 64);
    assert!(!bench.pass(3 * STALL_MS), "there is nothing to take");
    (0..100 + 64 * OVERFLOW_LANES).for_each(|_| bench.send());
    assert!(bench.fanout.has_overflow(), "its lane is full");
    for _ in 0..3 {
        assert!(!bench.pass(STALL_MS - 2 * CHECK_MS));
        assert!(bench.ends[0].pop().is_some(), "it is slow");
    }
    bench.now_ms += 10 * STALL_MS;
    assert!(!bench.pass(STALL_MS / 2), "the whole process was paused");
    assert!(bench.pass(STALL_MS), "it does not run");
    assert!(!bench.fanout.has_overflow());
    bench.send();
    bench.fanout.note_stop_ack(0);
    assert!(bench.fanout.awaits_stop_ack(0), "it said so before");
    assert!(matches!(&bench.take()[..], [Delivery::StartOver]));
    assert_eq!([(); 2].map(|()| bench.fanout.reinstate(0, 0)), [true, false]);
    assert!(!bench.pass(CHECK_MS) && !bench.fanout.awaits_stop_ack(0));
}

/// Danger: a paused core stops writes or loses its clients while memory is free, or it keeps memory that is needed.
#[test]
fn paused_core_is_evicted_only_for_its_memory() {
    let mut bench = Bench::new(1, 64);
    (0..200).for_each(|_| bench.send());
    assert!(bench.fanout.has_overflow(), "a core that runs may catch up");
    assert!(!bench.pass(10 * STALL_MS) && !bench.turn(10, KEPT_BYTES - 1));
    assert!(!bench.fanout.has_overflow() && !bench.fanout.is_lagging, "writes go on");
    assert!(bench.turn(CHECK_MS, 1));

    let mut bench = Bench::new(1, 64);
    bench.send();
    assert!(!bench.turn(10, KEPT_BYTES) && !bench.pass(3500) && bench.fanout.is_lagging, "writes wait");
    assert!(bench.pass(1000) && !bench.fanout.is_lagging);
}

/// Danger: a core sleeps, and has a new role's reader in its lane when it gets no CPU any more. Everything is kept for it,
/// though it reads nothing, and in the end all writes wait.
#[test]
fn undelivered_reader_retains_no_versions() {
    let mut bench = Bench::new(1, 64);
    let _old = bench.tree.reader_of(0);
    bench.fanout.stop_serving();
    bench.fanout.send_to_core(0, Delivery::Serve(Box::new(bench.tree.reader_of(0))));
    assert!(bench.pass(2 * STALL_MS));
    bench.turn(10, 2 * KEPT_BYTES);
    assert!(!bench.fanout.awaits_core);
    assert!(matches!(&bench.take()[..], [Delivery::StartOver]), "it is evicted once");
}

/// Danger: the first core has answered from a batch, and the last one, which it has not reached yet, takes a read.
#[test]
fn lane_that_lacks_a_batch_is_marked() {
    const BATCHES: usize = 2000;
    let Bench { mut fanout, ends, tree, .. } = Bench::new(64, BATCHES);
    let cores = std::thread::spawn(move || {
        let (mut first, mut last) = (0, 0);
        while last < BATCHES {
            first += std::iter::from_fn(|| ends[0].pop()).count();
            let is_complete = ends[63].is_complete();
            last += std::iter::from_fn(|| ends[63].pop()).count();
            assert!(last >= first || !is_complete, "{last} of {first}");
        }
    });
    for _ in 0..BATCHES {
        let changes = Changes::default();
        fanout.add_step(Step {
            zxid: Zxid(1),
            changes,
            answer: None,
            opened_session: None,
            closed_session: None,
        });
        fanout.push_batch(&tree);
    }
    cores.join().expect("no lane lacks a batch without saying so");
}

/// Danger: a core runs, but slowly, and its lane of 4,096 batches holds gigabytes of large transactions.
#[test]
fn a_core_that_lags_by_its_budget_pauses_writes() {
    const MIB: u64 = 1 << 20;
    let mut bench = Bench::new(1, 64);
    bench.fanout.kept_bytes_max = 16 * MIB;
    for sent_mib in 1..=16 {
        bench.send();
        bench.turn(1, MIB);
        assert_eq!(bench.fanout.is_lagging, sent_mib == 16, "after {sent_mib} MiB");
    }
    assert!(bench.ends[0].pop().is_some());
    assert!(!bench.turn(0, 0) && !bench.fanout.is_lagging);
}
