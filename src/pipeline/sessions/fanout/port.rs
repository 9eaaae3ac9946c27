//! The pipeline's end of one client core's lanes, and the eviction of a stalled core.
//!
//! A core whose thread gets no CPU does not read its lane, and all writes wait once the lane is full. The core is
//! evicted after a timeout that shrinks as more memory is retained for it ([`stall_timeout_ms`]). It gets no more
//! deliveries, and its sessions expire or resume on other cores. When it runs again, it closes its connections and
//! restarts with a new reader.
//!
//! A core that stalled during a turn may be reading the tree, so old versions are retained for it, up to a budget.
//! Beyond that the pipeline waits and sends nothing. The rest of the ensemble continues, and clients move there
//! ([`Lease`](crate::runtime::lease::Lease)).

use crate::{pipeline::options::CoreLanes, runtime::messages::Delivery};
use std::collections::VecDeque;
use zkfast_mutation::Mutation;
use zkfast_tree::Tree;

/// How long a core may take nothing from its lane, though it was rung, milliseconds. A core that is busy takes something
/// within some ten milliseconds, and it is far less than anybody's session.
pub(super) const STALL_MS: u64 = 1000;

/// The stall timeout when more than [`STALL_BYTES`] are retained for the core. A CPU quota, whose period is usually
/// 100 ms, causes shorter stalls.
pub(super) const STALL_MS_COSTLY: u64 = 250;

/// Memory that may be kept for a core that takes nothing for [`STALL_MS`], bytes: 45,000 small writes.
pub(super) const STALL_BYTES: u64 = 32 << 20;

/// The stall timeout when more than [`STALL_BYTES_MAX`] are retained for the core.
pub(super) const STALL_MS_URGENT: u64 = 50;

/// Memory that may be kept for a core that takes nothing for [`STALL_MS_COSTLY`], bytes: writes at that rate
/// fill any memory soon.
pub(super) const STALL_BYTES_MAX: u64 = 128 << 20;

/// For how long a core may take nothing while so much memory is kept for it, milliseconds.
const fn stall_timeout_ms(kept_bytes: u64) -> u64 {
    match kept_bytes {
        ..STALL_BYTES => STALL_MS,
        STALL_BYTES..STALL_BYTES_MAX => STALL_MS_COSTLY,
        STALL_BYTES_MAX.. => STALL_MS_URGENT,
    }
}

/// One client core's lanes and overflow queue.
#[derive(Debug)]
pub(super) struct CorePort {
    pub(super) lanes: CoreLanes,
    /// Deliveries that did not fit into the lane. While any core has some, no submission is taken, so this holds at
    /// most what was already proposed, or proposed by the leader until the core is evicted.
    overflow: VecDeque<Delivery>,
    /// Deliveries that were pushed into the lane.
    pushed: u64,
    /// How many of them had been taken at the last check.
    taken: u64,
    /// The applied bytes when it was last seen to take something, or had nothing to take.
    taken_at_bytes: u64,
    /// Places in its lane that it has not reached, oldest first: a count of deliveries, and the applied bytes when they were made.
    marks: VecDeque<(u64, u64)>,
    /// The applied bytes at the last mark that it has passed.
    passed_bytes: u64,
    /// For how long it has taken nothing since it was woken for that, milliseconds.
    stalled_ms: Option<u64>,
    /// When its lane of touches had something last, milliseconds of the server's clock.
    pub(super) touched_ms: u64,
    /// Whether this turn pushed something that the core must see at once.
    pub(super) must_wake: bool,
    /// The core has not yet confirmed that it closed its connections. Until then its requests belong to the previous
    /// role.
    pub(super) awaits_quiet: bool,
    eviction: Option<Eviction>,
}

/// The state of an evicted core.
#[derive(Clone, Copy, Debug)]
struct Eviction {
    /// Its lane holds the order to start over.
    is_notified: bool,
    /// Old versions are kept for it, since so many bytes of transactions were applied.
    keeps_since_bytes: Option<u64>,
}

impl CorePort {
    pub(super) fn new(lanes: CoreLanes) -> Self {
        Self {
            lanes,
            overflow: VecDeque::new(),
            pushed: 0,
            taken: 0,
            taken_at_bytes: 0,
            marks: VecDeque::new(),
            passed_bytes: 0,
            stalled_ms: None,
            touched_ms: 0,
            must_wake: false,
            awaits_quiet: false,
            eviction: None,
        }
    }

    /// Adds a delivery after all earlier ones.
    pub(super) fn push(&mut self, delivery: Delivery) {
        if self.is_evicted() {
            return;
        }
        if !self.overflow.is_empty() && !Mutation::LaneOvertaken.is_on() {
            self.overflow.push_back(delivery);
        } else if let Err(delivery) = self.push_to_lane(delivery) {
            self.overflow.push_back(delivery);
        }
        self.publish_debt();
    }

    /// Adds a delivery that a client waits for.
    pub(super) fn push_and_wake(&mut self, delivery: Delivery) {
        self.push(delivery);
        self.must_wake = true;
    }

    /// Marks a lane that lacks transactions which clients of other cores may have seen. Its core takes no request
    /// meanwhile.
    fn publish_debt(&self) {
        if self.overflow.is_empty() && !self.is_evicted() {
            self.lanes.deliveries.pay();
        } else {
            self.lanes.deliveries.owe();
        }
    }

    fn push_to_lane(&mut self, delivery: Delivery) -> Result<(), Delivery> {
        self.lanes.deliveries.push(delivery)?;
        self.pushed += 1;
        Ok(())
    }

    pub(super) const fn is_evicted(&self) -> bool {
        self.eviction.is_some()
    }

    pub(super) fn overflow_count(&self) -> usize {
        self.overflow.len()
    }

    /// Moves the overflow into the lane as far as it fits now; whether any did.
    pub(super) fn push_overflow(&mut self) -> bool {
        let mut moved = false;
        while let Some(delivery) = self.overflow.pop_front() {
            if let Err(delivery) = self.push_to_lane(delivery) {
                self.overflow.push_front(delivery);
                break;
            }
            self.must_wake = true;
            moved = true;
        }
        if moved {
            self.publish_debt();
        }
        moved
    }

    /// At a check: the memory of the transactions that wait in its lane, which is bounded in batches only. A core that sleeps
    /// through a quarter of `bytes_max` is woken.
    pub(super) fn lag_bytes(&mut self, applied_bytes: u64, bytes_max: u64) -> u64 {
        let taken = self.pushed - self.lanes.deliveries.len() as u64;
        let made = if self.is_evicted() { taken } else { self.pushed + self.overflow.len() as u64 };
        if made == taken {
            self.marks.clear();
            self.passed_bytes = applied_bytes;
        } else if self.marks.back().is_none_or(|(last, _)| *last < made) {
            self.marks.push_back((made, applied_bytes));
        }
        while let Some((_, bytes)) = self.marks.pop_front_if(|(made, _)| *made <= taken) {
            self.passed_bytes = bytes;
        }
        let lag_bytes = applied_bytes - self.passed_bytes;
        self.must_wake |= lag_bytes >= bytes_max / 4;
        lag_bytes
    }

    /// Whether it has taken nothing for too long, at a check that is so much later than the last one. A core that has something
    /// to take, and may be asleep because no client waits for that, is woken.
    pub(super) fn is_stalled(&mut self, elapsed_ms: u64, applied_bytes: u64) -> bool {
        let waiting = self.lanes.deliveries.len() as u64;
        let taken = self.pushed - waiting;
        if waiting == 0 || taken != self.taken {
            (self.taken, self.taken_at_bytes, self.stalled_ms) = (taken, applied_bytes, None);
            return false;
        }
        self.must_wake = true;
        let is_tolerated = Mutation::CoreAwaited.is_on() || Mutation::OverflowUnbounded.is_on();
        let stalled_ms = self.stalled_ms.map_or(0, |before_ms| before_ms + elapsed_ms);
        self.stalled_ms = Some(stalled_ms);
        stalled_ms >= stall_timeout_ms(applied_bytes - self.taken_at_bytes) && !is_tolerated
    }

    /// Evicts core `index`; returns the deliveries that it will never see.
    #[cold]
    pub(super) fn evict(&mut self, index: u16, tree: &Tree, applied_bytes: u64) -> VecDeque<Delivery> {
        let rests = tree.forsake(index);
        let mut undelivered = std::mem::take(&mut self.overflow);
        if rests {
            // Take back the unread deliveries. A core in the middle of a turn may still read them, and gets the
            // eviction notice afterwards.
            undelivered.extend(std::iter::from_fn(|| self.lanes.deliveries.take_back()));
        }
        self.awaits_quiet = true;
        self.eviction =
            Some(Eviction { is_notified: false, keeps_since_bytes: (!rests).then_some(applied_bytes) });
        self.publish_debt();
        log::error!(
            "client core {index} has not run for {} ms, and {} MiB are kept for it: going on without it. Its clients have to \
             reconnect. Check that its thread gets a CPU (priorities, CPU sets, a debugger)",
            self.stalled_ms.unwrap_or_default(),
            (applied_bytes - self.taken_at_bytes) >> 20
        );
        undelivered
    }

    /// Once a turn, for an evicted core. `Some` once no more can be kept for it: whether the pipeline must wait for it.
    pub(super) fn watch_evicted(
        &mut self,
        index: u16,
        tree: &Tree,
        applied_bytes: u64,
        kept_bytes_max: u64,
    ) -> Option<bool> {
        let eviction = self.eviction.as_mut()?;
        if !eviction.is_notified && self.lanes.deliveries.push(Delivery::StartOver).is_ok() {
            eviction.is_notified = true;
            self.pushed += 1;
            self.must_wake = true;
        }
        if applied_bytes - eviction.keeps_since_bytes? < kept_bytes_max {
            return None;
        }
        let rests = tree.forsake(index);
        if rests {
            *eviction = Eviction { is_notified: false, keeps_since_bytes: None };
        }
        Some(!rests)
    }

    /// Readmits a core that runs again and has closed its connections. Returns false if it is not evicted, as after a
    /// duplicate notice.
    pub(super) fn readmit(&mut self, applied_bytes: u64) -> bool {
        let was_evicted = self.eviction.take().is_some();
        if was_evicted {
            self.awaits_quiet = false;
            (self.taken_at_bytes, self.stalled_ms) = (applied_bytes, None);
        }
        was_evicted
    }

    pub(super) fn check(&self) {
        assert!(self.taken <= self.pushed);
        assert!(!self.is_evicted() || self.overflow.is_empty(), "nothing is kept for an evicted core");
    }
}
