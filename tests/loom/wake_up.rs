//! A core never sleeps through a delivery that concerns it: the doorbell, a lane's state and the watch masks.
//!
//! No thread blocks. A consumer returns whether it would sleep, and then its bell must have rung.

use crate::{
    Change, ChangeKind,
    lanes::{BellEnd, LaneReceiver, LaneSender, lane, mute_doorbell},
    race,
    watch::{Interest, InterestCounts, Reach, recursive_hash},
    weakening::check_orderings,
};

/// A lane with the bell of its consumer.
struct Wiring {
    sender: LaneSender<()>,
    receiver: LaneReceiver<()>,
    bell: BellEnd,
}

impl Wiring {
    fn new() -> Self {
        let (doorbell, bell) = mute_doorbell();
        let (sender, receiver) = lane(2, doorbell);
        Self { sender, receiver, bell }
    }

    fn incomplete() -> Self {
        let wiring = Self::new();
        wiring.sender.mark_incomplete();
        wiring
    }

    fn push(&self) {
        self.sender.push(()).unwrap();
    }

    fn push_and_ring(&self) {
        self.push();
        self.sender.ring();
    }

    fn push_and_complete(&self) {
        self.push();
        self.sender.mark_complete();
    }

    fn sleeps_if(&self, is_idle: impl FnOnce() -> bool) -> bool {
        self.bell.fall_asleep(is_idle).map(std::mem::forget).is_some()
    }

    fn sleeps_if_empty(&self) -> bool {
        self.sleeps_if(|| self.receiver.is_empty())
    }

    fn check_woken(&self, (): (), sleeps: bool) {
        assert!(!sleeps || self.bell.doorbell().rings() > 0, "a wake-up is lost");
    }
}

fn push_wakes_the_consumer() {
    race(Wiring::new, Wiring::push_and_ring, Wiring::sleeps_if_empty, Wiring::check_woken);
}

/// An unconditional ring clears the flag, so that the next producer does not ring.
fn cleared_flag_hides_no_push() {
    let producer = |wiring: &Wiring| {
        wiring.bell.doorbell().ring_always();
        wiring.push_and_ring();
    };
    race(Wiring::new, producer, Wiring::sleeps_if_empty, Wiring::check_woken);
}

fn push_wakes_the_consumer_after_a_timeout() {
    let consumer = |wiring: &Wiring| {
        drop(wiring.bell.fall_asleep(|| true));
        wiring.sleeps_if_empty()
    };
    race(Wiring::new, Wiring::push_and_ring, consumer, Wiring::check_woken);
}

fn lazy_push_wakes_the_consumer_after_a_doze() {
    let producer = |wiring: &Wiring| {
        wiring.push();
        wiring.sender.ring_lazily();
    };
    let consumer = |wiring: &Wiring| {
        wiring.bell.doze_until(u32::MAX);
        wiring.bell.doze_until(0);
        wiring.sleeps_if_empty()
    };
    race(Wiring::new, producer, consumer, Wiring::check_woken);
}

/// A doze for a delayed round is followed by one for a flush, which fewer values end.
fn lazy_pushes_end_a_lighter_doze() {
    let producer = |wiring: &Wiring| {
        for _ in 0..2 {
            wiring.push();
            wiring.sender.ring_lazily();
        }
    };
    let consumer = |wiring: &Wiring| {
        wiring.bell.doze_until(u32::MAX);
        drop(wiring.bell.fall_asleep(|| true));
        wiring.bell.doze_until(2);
        wiring.sleeps_if_empty()
    };
    race(Wiring::new, producer, consumer, Wiring::check_woken);
}

fn completion_wakes_a_waiting_consumer() {
    let consumer = |wiring: &Wiring| wiring.sleeps_if(|| !wiring.receiver.is_complete());
    race(Wiring::incomplete, Wiring::push_and_complete, consumer, Wiring::check_woken);
}

/// A client of the first core has seen a batch. The second core must find it too, or know that it lags.
fn complete_lane_has_what_another_core_has_seen() {
    race(
        || [Wiring::new(), Wiring::new()],
        |[first, second]| {
            second.sender.mark_incomplete();
            first.push_and_complete();
            second.push_and_complete();
        },
        |[first, second]| {
            first.receiver.pop().is_some() && second.receiver.is_complete() && second.receiver.is_empty()
        },
        |_, (), is_stale| assert!(!is_stale, "a core serves a stale read"),
    );
}

#[test]
fn lanes_lose_no_wake_up() {
    let models = [
        push_wakes_the_consumer,
        cleared_flag_hides_no_push,
        push_wakes_the_consumer_after_a_timeout,
        lazy_push_wakes_the_consumer_after_a_doze,
        lazy_pushes_end_a_lighter_doze,
        completion_wakes_a_waiting_consumer,
        complete_lane_has_what_another_core_has_seen,
    ];
    let unneeded = [
        // The flag publishes no data.
        "ring_unless: swap",
        "ring_always: store",
        // The push to the other lane publishes the mark.
        "mark_incomplete: store",
    ];
    check_orderings("crates/runtime/src/runtime/lanes.rs", &models, &unneeded);
}

const CORE: u32 = 1;

/// A core sets a watch and goes to sleep, while the pipeline delivers a change of `/a/b`.
fn watcher_is_woken(reach: Reach, watched: &'static str, kind: ChangeKind) {
    race(
        || (Wiring::new(), InterestCounts::new(Interest::new())),
        move |(wiring, books)| {
            wiring.push();
            let change = Change { path: "/a/b".to_owned(), kind };
            if books.interest.cores_besides(0, [&change], recursive_hash) == 1 << CORE {
                wiring.sender.ring();
            }
        },
        move |(wiring, books)| {
            books.set(reach, recursive_hash(watched), CORE);
            wiring.sleeps_if_empty()
        },
        |(wiring, _), (), sleeps| wiring.check_woken((), sleeps),
    );
}

/// One core sets its bit in the masks from which another core removes its own.
fn cores_keep_each_others_bits(reach: Reach) {
    let hash = recursive_hash("/a");
    race(
        move || {
            let leaving = InterestCounts::new(Interest::new());
            leaving.set(reach, hash, 0);
            (InterestCounts::new(leaving.interest.clone()), leaving)
        },
        move |(coming, _)| coming.set(reach, hash, CORE),
        move |(_, leaving)| leaving.clear(reach, hash, 0),
        |(books, _), (), ()| {
            let change = Change { path: "/a".to_owned(), kind: ChangeKind::DataChanged };
            assert_eq!(books.interest.cores_besides(0, [&change], recursive_hash), 1 << CORE);
        },
    );
}

#[test]
fn watch_masks_lose_no_wake_up() {
    let models = [
        || watcher_is_woken(Reach::Path, "/a/b", ChangeKind::DataChanged),
        || watcher_is_woken(Reach::Path, "/a", ChangeKind::Created),
        || watcher_is_woken(Reach::Recursive, "/", ChangeKind::DataChanged),
        || cores_keep_each_others_bits(Reach::Path),
        || cores_keep_each_others_bits(Reach::Recursive),
    ];
    let unneeded = [
        // The fence in `fall_asleep` also stands between these and the core's last check of its lane.
        "set: fetch_or",
        "set: fetch_or",
        "set: fetch_or",
        "set: fence",
        // A bit that is seen for too long costs only a wake-up.
        "clear: fetch_and",
        "drop: fetch_and",
    ];
    check_orderings("crates/tree/src/watch.rs", &models, &unneeded);
}
