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

/// The longest stall that never evicts a core, even if writes must wait. It is below the usual `syncLimit`.
pub(super) const STALL_MS: u64 = 4000;

/// A pause is logged from this length on.
const LOGGED_MS: u64 = 1000;

/// Writes wait once a paused core's overflow is so many times as long as its lane.
pub(super) const OVERFLOW_LANES: usize = 16;

#[derive(Debug)]
pub(super) struct CorePort {
    pub(super) lanes: PipelineLanes,
    overflow: VecDeque<Delivery>,
    pushed_count: u64,
    /// How many of the pushed deliveries had been taken at the last check.
    taken: u64,
    /// The positions in the lane that the core has not reached, oldest first. Each is a count of deliveries,
    /// and the applied bytes at that time.
    marks: VecDeque<(u64, u64)>,
    /// The applied bytes at the last mark that it has passed.
    passed_bytes: u64,
    /// For how long the core has taken no delivery although it was woken, in milliseconds.
    stalled_ms: Option<u64>,
    /// When the core's last touches were taken, in milliseconds of the server's clock.
    pub(super) touched_ms: u64,
    /// Whether this turn pushed something that the core must see at once.
    pub(super) must_wake: bool,
    /// The core has not yet confirmed that it closed its connections. Until then its requests belong to the previous
    /// role.
    pub(super) awaits_stop_ack: bool,
    eviction: Option<Eviction>,
}

#[derive(Clone, Copy, Debug)]
struct Eviction {
    /// Whether `Delivery::StartOver` is in the core's lane.
    is_notified: bool,
    /// Set while old versions are kept for the core: the applied bytes at its eviction.
    keeps_since_bytes: Option<u64>,
}

impl CorePort {
    pub(super) fn new(lanes: PipelineLanes) -> Self {
        Self {
            lanes,
            overflow: VecDeque::new(),
            pushed_count: 0,
            taken: 0,
            marks: VecDeque::new(),
            passed_bytes: 0,
            stalled_ms: None,
            touched_ms: 0,
            must_wake: false,
            awaits_stop_ack: false,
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
        self.publish_completeness();
    }

    /// Adds a delivery that a client waits for.
    pub(super) fn push_and_wake(&mut self, delivery: Delivery) {
        self.push(delivery);
        self.must_wake = true;
    }

    /// Marks the lane as incomplete while it lacks transactions that clients of other cores may have seen.
    /// Its core takes no request until the mark is cleared.
    fn publish_completeness(&self) {
        if self.overflow.is_empty() && !self.is_evicted() {
            self.lanes.deliveries.mark_complete();
        } else {
            self.lanes.deliveries.mark_incomplete();
        }
    }

    fn push_to_lane(&mut self, delivery: Delivery) -> Result<(), Delivery> {
        self.lanes.deliveries.push(delivery)?;
        self.pushed_count += 1;
        Ok(())
    }

    pub(super) const fn is_evicted(&self) -> bool {
        self.eviction.is_some()
    }

    pub(super) fn overflow_count(&self) -> usize {
        self.overflow.len()
    }

    /// Whether writes must pause for the overflow. Any overflow counts for a running core, because that core
    /// takes no requests until it has caught up. A stalled core may have [`OVERFLOW_LANES`].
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

    /// Moves as much overflow into the lane as fits. Returns whether any delivery moved.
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
            self.publish_completeness();
        }
        moved
    }

    /// The memory of the transactions that the core has not taken yet. The lane bounds only their batches,
    /// not their bytes. A sleeping core is woken at 1/4 of `bytes_max`.
    pub(super) fn lag_bytes(&mut self, applied_bytes: u64, bytes_max: u64) -> u64 {
        let taken = self.pushed_count - self.lanes.deliveries.len() as u64;
        let issued = if self.is_evicted() { taken } else { self.pushed_count + self.overflow.len() as u64 };
        if issued == taken {
            self.marks.clear();
            self.passed_bytes = applied_bytes;
        } else if self.marks.back().is_none_or(|(last, _)| *last < issued) {
            self.marks.push_back((issued, applied_bytes));
        }
        while let Some((_, bytes)) = self.marks.pop_front_if(|(issued, _)| *issued <= taken) {
            self.passed_bytes = bytes;
        }
        let lag_bytes = applied_bytes - self.passed_bytes;
        self.must_wake |= lag_bytes >= bytes_max / 4;
        lag_bytes
    }

    /// Measures a stall, `elapsed_ms` after the last check. A core that has made no progress is woken,
    /// because it may merely sleep through deliveries for which no client waits.
    pub(super) fn watch_progress(&mut self, index: u16, elapsed_ms: u64) {
        let waiting = self.lanes.deliveries.len() as u64;
        let (taken, before_ms) = (self.pushed_count - waiting, self.stalled_ms.take());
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

    /// Whether the core is stalled, and its memory is needed. After a role has ended, the core may hold a
    /// whole old tree, and has no clients to lose.
    pub(super) fn must_evict(&self, applied_bytes: u64, bytes_max: u64) -> bool {
        self.is_stalled()
            && (self.is_full() || self.awaits_stop_ack || applied_bytes - self.passed_bytes >= bytes_max)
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
        self.awaits_stop_ack = true;
        self.eviction =
            Some(Eviction { is_notified: false, keeps_since_bytes: (!is_idle).then_some(applied_bytes) });
        self.publish_completeness();
        log::error!(
            "client core {index} has not run for {} ms, and {} MiB are kept for it: going on without it. Its clients have to \
             reconnect. Check that its thread gets a CPU (priorities, CPU sets, a debugger)",
            self.stalled_ms.unwrap_or_default(),
            (applied_bytes - self.passed_bytes) >> 20
        );
        undelivered
    }

    /// Notifies an evicted core, and limits the old versions that are kept for it. Once they have reached the
    /// limit, returns whether the pipeline must wait for the core. Called once a turn.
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
            self.pushed_count += 1;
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

    /// Reinstates an evicted core that runs again and has closed its connections.
    pub(super) fn reinstate(&mut self, applied_bytes: u64) {
        self.eviction = None;
        self.awaits_stop_ack = false;
        (self.passed_bytes, self.stalled_ms) = (applied_bytes, None);
    }

    pub(super) fn check(&self) {
        assert!(self.taken <= self.pushed_count);
        assert!(!self.is_evicted() || self.overflow.is_empty(), "nothing is kept for an evicted core");
    }
}
