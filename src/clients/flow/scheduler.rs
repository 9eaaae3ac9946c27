//! Keeps the waiting connections of a client core, and shares the core's time among them (rows R5, R9).
//!
//! At the end of each turn the connections are retried, starting with the one that was served least recently.
//! A retry runs the gate again, so nothing needs to report the end of a wait. Only a rate limit has a timer.

use super::{
    bounds,
    gate::LongReadTurn,
    hold::{Hold, WaitSeries},
    wait::Wait,
};
use crate::{metrics::CoreCounters, runtime::reply_address::ConnectionId};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

/// A wait that begins. Times are nanoseconds of the server's clock.
#[derive(Clone, Copy)]
pub(crate) struct NewWait {
    pub(crate) reason: Wait,
    pub(crate) now_ns: u64,
    /// When the wait ends, for [`Wait::RateLimit`].
    pub(crate) due_ns: Option<u64>,
}

/// The waiting connections of one client core. Each is in `queue`, `served` or `timers`, once.
#[derive(Debug)]
pub(crate) struct Scheduler {
    counters: Arc<CoreCounters>,
    /// The connections to retry. Includes connections that have closed since.
    queue: VecDeque<ConnectionId>,
    /// Connections that made progress in this round of retries, and wait again. They go to the end of the
    /// queue.
    served: Vec<ConnectionId>,
    /// The rate-limited connections, by due time and slot.
    timers: BTreeMap<(u64, u32), ConnectionId>,
    /// The number of waiting connections, by reason.
    waiting: [u32; Wait::NAMES.len()],
    /// The number of connections whose wait needs only a later turn.
    awaiting_turns: u32,
    /// The last round of retries was cut short, or its progress may have ended other waits.
    is_round_due: bool,
    long_reads_ns_in_turn: u64,
    /// Counts down to 0, and includes the present turn.
    turns_without_long_reads: u8,
    /// Connections that have stopped waiting, so that their sockets may be read again.
    pub(crate) ready_for_input: Vec<ConnectionId>,
}

impl Scheduler {
    pub(crate) fn new(counters: Arc<CoreCounters>) -> Self {
        counters.waits.set_names(Wait::NAMES);
        Self {
            counters,
            queue: VecDeque::new(),
            served: Vec::new(),
            timers: BTreeMap::new(),
            waiting: [0; _],
            awaiting_turns: 0,
            is_round_due: false,
            long_reads_ns_in_turn: 0,
            turns_without_long_reads: 0,
            ready_for_input: Vec::new(),
        }
    }

    /// Makes a connection wait, outside a retry. If it is due for a retry already, its first reason stays.
    pub(crate) fn park(&mut self, id: ConnectionId, hold: &mut Hold, wait: NewWait) {
        if hold.is_waiting() {
            // A queued read must not wait for the rate limit of a later request.
            let cancelled = self.cancel_timer(id, hold);
            return self.queue.extend(cancelled);
        }
        hold.series = Some(Box::new(WaitSeries {
            reason: wait.reason,
            reason_since_ns: wait.now_ns,
            is_being_retried: false,
            overload_since_ns: wait.due_ns.unwrap_or(wait.now_ns),
            input_since_ns: wait.now_ns,
            longest: (wait.reason, 0),
        }));
        self.counters.waits.increment(wait.reason as usize);
        self.insert(id, wait, false);
    }

    fn insert(&mut self, id: ConnectionId, wait: NewWait, was_served: bool) {
        self.waiting[wait.reason as usize] += 1;
        self.awaiting_turns += u32::from(wait.reason.needs_only_later_turn());
        match wait.due_ns {
            Some(due_ns) => drop(self.timers.insert((due_ns, id.slot), id)),
            None if was_served => self.served.push(id),
            None => self.queue.push_back(id),
        }
    }

    fn remove_from_counts(&mut self, reason: Wait) {
        self.waiting[reason as usize] -= 1;
        self.awaiting_turns -= u32::from(reason.needs_only_later_turn());
    }

    fn cancel_timer(&mut self, id: ConnectionId, hold: &Hold) -> Option<ConnectionId> {
        let series = hold.series.as_ref().filter(|series| series.reason == Wait::RateLimit)?;
        self.timers.remove(&(series.overload_since_ns, id.slot))
    }

    pub(crate) fn forget_closed(&mut self, id: ConnectionId, hold: &mut Hold) {
        self.cancel_timer(id, hold);
        hold.series.take().inspect(|series| self.remove_from_counts(series.reason));
    }

    /// When the next timer is due, nanoseconds of the server's clock.
    pub(crate) fn next_due_ns(&self) -> Option<u64> {
        self.timers.first_key_value().map(|((due_ns, _), _)| *due_ns)
    }

    pub(crate) fn queue_due_timers(&mut self, now_ns: u64) {
        while let Some(first) = self.timers.first_entry().filter(|first| first.key().0 <= now_ns) {
            self.queue.push_back(first.remove());
        }
    }

    /// The number of connections for the next round of retries.
    pub(crate) fn queued_count(&self) -> usize {
        self.queue.len()
    }

    /// Starts a round of retries. Returns its number of connections.
    pub(crate) fn begin_round(&mut self) -> usize {
        self.is_round_due = false;
        self.queue.len()
    }

    /// The next connection of the round. Pass it to [`Self::begin_retry`] or [`Self::skip`], unless it has
    /// closed.
    pub(crate) fn pop(&mut self) -> Option<ConnectionId> {
        self.queue.pop_front()
    }

    /// Leaves a connection's retry to the next turn.
    pub(crate) fn skip(&mut self, id: ConnectionId) {
        self.queue.push_back(id);
        self.is_round_due = true;
    }

    pub(crate) fn begin_retry(&mut self, hold: &mut Hold, now_ns: u64) {
        let series = hold.series.as_mut().expect("a queued connection waits");
        self.remove_from_counts(series.reason);
        series.is_being_retried = true;
        let waited_ns = now_ns.saturating_sub(series.reason_since_ns);
        if waited_ns >= series.longest.1 {
            series.longest = (series.reason, waited_ns);
        }
    }

    /// Ends a retry, after which the connection has to `wait` again, or goes on.
    pub(crate) fn end_retry(
        &mut self,
        id: ConnectionId,
        hold: &mut Hold,
        wait: Option<NewWait>,
        was_served: bool,
    ) {
        self.is_round_due |= was_served;
        let Some(wait) = wait else {
            assert!(hold.early_input.is_none(), "early input precedes the socket's");
            hold.series = None;
            hold.end_memory_wait();
            return self.ready_for_input.push(id);
        };
        let series = hold.series.as_mut().expect("its retry has begun");
        if was_served || series.reason != wait.reason {
            (series.reason, series.reason_since_ns) = (wait.reason, wait.now_ns);
            self.counters.waits.increment(wait.reason as usize);
        }
        // Neither a rate limit nor the end of a time slice is overload.
        if wait.due_ns.is_some() || matches!(wait.reason, Wait::TimeSlice | Wait::EarlyInput) {
            series.overload_since_ns = wait.due_ns.unwrap_or(wait.now_ns);
        }
        series.is_being_retried = false;
        self.insert(id, wait, was_served);
    }

    pub(crate) fn end_round(&mut self) {
        self.queue.extend(self.served.drain(..));
    }

    /// Adds the time of a long read. Once a turn's budget is used up, no long read begins in this turn or the
    /// next.
    pub(crate) fn add_read_time(&mut self, ns: u64) {
        self.long_reads_ns_in_turn += ns;
        if self.long_reads_ns_in_turn > bounds::long_reads_ns() {
            self.turns_without_long_reads = 2;
        }
    }

    /// The state of long reads for a connection. Unless it is being retried, it yields to the connections
    /// that wait.
    #[inline(always)]
    pub(crate) fn long_read_turn(&self, hold: &Hold, is_building: bool) -> LongReadTurn {
        let yields_to = |reason: Wait| self.waiting[reason as usize] > 0 && !hold.is_being_retried();
        LongReadTurn {
            is_paused: self.turns_without_long_reads > 0 || yields_to(Wait::LongReads),
            is_building: is_building || yields_to(Wait::LongList),
        }
    }

    pub(crate) fn end_turn(&mut self) {
        self.long_reads_ns_in_turn = 0;
        self.turns_without_long_reads = self.turns_without_long_reads.saturating_sub(1);
    }

    /// Whether a connection may be waiting for nothing but a later turn.
    pub(crate) fn awaits_turn(&self) -> bool {
        self.awaiting_turns > 0 || self.is_round_due && !self.queue.is_empty()
    }

    /// Asserts between two turns that exactly the waiting ones of `connections` will be retried, each once.
    pub(crate) fn check<'a>(&self, connections: impl Iterator<Item = (ConnectionId, &'a Hold)>) {
        let mut listed = Vec::from_iter(self.queue.iter().chain(self.timers.values()));
        let key = |id: &ConnectionId| (id.slot, id.generation);
        listed.sort_unstable_by_key(|id| key(id));
        assert!(listed.array_windows().all(|[one, next]| one != next), "a connection is listed twice");
        let mut waiting = [0; Wait::NAMES.len()];
        for (id, hold) in connections {
            let is_listed = listed.binary_search_by_key(&key(&id), |id| key(id)).is_ok();
            assert_eq!(is_listed, hold.is_waiting(), "{id:?}");
            assert!(hold.is_waiting() || hold.series.is_none() && hold.early_input.is_none(), "{id:?}");
            hold.reason().inspect(|reason| waiting[*reason as usize] += 1);
        }
        assert_eq!(waiting, self.waiting);
    }
}
