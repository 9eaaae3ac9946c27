//! The pipeline's end of one client core's lanes, and the eviction of a stalled core.
//!
//! A core whose thread gets no CPU does not read its lane. Its deliveries are kept, and writes go on until those fill their
//! memory budget. Only then is the core evicted, and never before [`STALL_MS`]. It gets no more deliveries, and its sessions expire
//! or resume on other cores. When it runs again, it closes its connections and restarts with a new reader.
//!
//! A core that stalled during a turn may be reading the tree, so old versions are retained for it, up to a budget.
//! Beyond that the pipeline waits and sends nothing. The rest of the ensemble continues, and clients move there
//! ([`Lease`](crate::runtime::lease::Lease)).

use crate::{pipeline::options::PipelineLanes, runtime::delivery::Delivery};
use std::collections::VecDeque;
use zkfast_mutation::Mutation;
use zkfast_tree::Tree;

/// The longest pause of a core that disconnects nobody, even if writes must wait for it. It is below the usual `syncLimit`.
pub(super) const STALL_MS: u64 = 4000;

/// A pause is logged from this length on.
const LOGGED_MS: u64 = 1000;

/// Writes wait once a paused core's overflow is so many times as long as its lane.
pub(super) const OVERFLOW_LANES: usize = 16;

/// One client core's lanes and overflow queue.
#[derive(Debug)]
pub(super) struct CorePort {
    pub(super) lanes: PipelineLanes,
    /// Deliveries that did not fit into the lane. See [`Self::is_full`].
    overflow: VecDeque<Delivery>,
    /// Deliveries that were pushed into the lane.
    pushed: u64,
    /// How many of them had been taken at the last check.
    taken: u64,
    /// The positions in the lane that the core has not reached, oldest first. Each is a count of deliveries,
    /// and the applied bytes at that time.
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
    pub(super) fn new(lanes: PipelineLanes) -> Self {
        Self {
            lanes,
            overflow: VecDeque::new(),
            pushed: 0,
            taken: 0,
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

    /// Whether no submission should be taken. A core that runs must be able to catch up, because it takes no requests until then.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        let lane = &self.lanes.deliveries;
        !self.overflow.is_empty()
            && (self.stalled_ms.is_none()
                || self.overflow.len() >= OVERFLOW_LANES * (lane.len() + lane.room()))
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.stalled_ms >= Some(STALL_MS)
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

    /// Measures a pause, at a check that is so much later than the last one. A core that has something to take, and may be asleep
    /// because no client waits for that, is woken.
    pub(super) fn watch_progress(&mut self, index: u16, elapsed_ms: u64) {
        let waiting = self.lanes.deliveries.len() as u64;
        let (taken, before_ms) = (self.pushed - waiting, self.stalled_ms.take());
        if std::mem::replace(&mut self.taken, taken) == taken && waiting > 0 {
            self.must_wake = true;
            self.stalled_ms = Some(before_ms.map_or(0, |before_ms| before_ms + elapsed_ms));
        }
        if before_ms < Some(LOGGED_MS) && self.stalled_ms >= Some(LOGGED_MS) {
            log::warn!(
                "client core {index} is paused or busy: its clients have waited for {LOGGED_MS} ms. No data is affected. If this \
                 repeats, check CPU throttling and swap"
            );
        }
    }

    /// Whether the core is stalled, and its memory is needed. After a role has ended it may hold a whole tree, and has no clients
    /// to keep.
    pub(super) fn must_evict(&self, applied_bytes: u64, bytes_max: u64) -> bool {
        self.is_stalled()
            && (self.is_full() || self.awaits_quiet || applied_bytes - self.passed_bytes >= bytes_max)
            && !(Mutation::CoreAwaited.is_on() || Mutation::OverflowUnbounded.is_on())
    }

    /// Evicts core `index`; returns the deliveries that it will never see.
    #[cold]
    pub(super) fn evict(&mut self, index: u16, tree: &Tree, applied_bytes: u64) -> VecDeque<Delivery> {
        let is_idle = tree.evict(index);
        let mut undelivered = std::mem::take(&mut self.overflow);
        if is_idle {
            // Take back the unread deliveries. A core in the middle of a turn may still read them, and gets the
            // eviction notice afterwards.
            undelivered.extend(std::iter::from_fn(|| self.lanes.deliveries.take_back()));
        }
        self.awaits_quiet = true;
        self.eviction =
            Some(Eviction { is_notified: false, keeps_since_bytes: (!is_idle).then_some(applied_bytes) });
        self.publish_debt();
        log::error!(
            "client core {index} has not run for {} ms, and {} MiB are kept for it: going on without it. Its clients have to \
             reconnect. Check that its thread gets a CPU (priorities, CPU sets, a debugger)",
            self.stalled_ms.unwrap_or_default(),
            (applied_bytes - self.passed_bytes) >> 20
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
        let is_idle = tree.evict(index);
        if is_idle {
            *eviction = Eviction { is_notified: false, keeps_since_bytes: None };
        }
        Some(!is_idle)
    }

    /// Reinstates a core that runs again and has closed its connections. Returns false if it is not evicted,
    /// as after a duplicate notice.
    pub(super) fn reinstate(&mut self, applied_bytes: u64) -> bool {
        let was_evicted = self.eviction.take().is_some();
        if was_evicted {
            self.awaits_quiet = false;
            (self.passed_bytes, self.stalled_ms) = (applied_bytes, None);
        }
        was_evicted
    }

    pub(super) fn check(&self) {
        assert!(self.taken <= self.pushed);
        assert!(!self.is_evicted() || self.overflow.is_empty(), "nothing is kept for an evicted core");
    }
}
