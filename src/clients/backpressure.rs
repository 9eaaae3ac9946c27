//! Counts a client core's unanswered requests, and queues the connections whose input is held back (rows R5, R9).
//!
//! `throttle` decides when a connection is held, and `demand` decides which reads are expensive.

use super::{fair_share::FairShare, progress::TransferProgress};
use crate::runtime::messages::ConnectionId;
use std::collections::{BTreeMap, VecDeque};
use zkfast_config::limits;

/// The resource that makes a read expensive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Demand {
    /// Memory for a long reply.
    Value,
    /// Time, and memory for a long list.
    List,
    /// Time, and memory for a long reply.
    Batch,
    /// Time alone.
    Walk,
    /// Several turns, during which old versions are kept.
    Count,
}

/// A large request that is partly read. All of it is counted already, so that it can always be completed.
#[derive(Debug)]
struct LargeFrame {
    bytes: usize,
    progress: TransferProgress,
}

/// Whether the input of one connection is held back.
#[derive(Debug, Default)]
pub(super) struct Hold {
    is_held: bool,
    /// Since when, nanoseconds of the server's clock; 0 while its input is taken in as it comes.
    since_ns: u64,
    /// Set during a release if the input was held for longer than `throttled_op_wait_time` (R8).
    is_overdue: bool,
    large_frame: Option<Box<LargeFrame>>,
}

impl Hold {
    pub(super) fn is_held(&self) -> bool {
        self.is_held
    }

    pub(super) fn is_overdue(&self) -> bool {
        self.is_overdue
    }

    /// The length of the large request with which its input begins, if that is counted.
    pub(super) fn large_frame_bytes(&self) -> Option<usize> {
        self.large_frame.as_ref().map(|frame| frame.bytes)
    }

    /// The length and progress of the partly read large request.
    pub(super) fn large_frame(&mut self) -> Option<(usize, &mut TransferProgress)> {
        self.large_frame.as_mut().map(|frame| (frame.bytes, &mut frame.progress))
    }

    /// Lets the connection go on. Returns for how many milliseconds it was held.
    pub(super) fn release(&mut self, now_ns: u64, overdue_ms: Option<u64>) -> u64 {
        let held_ms = now_ns.saturating_sub(self.since_ns) / 1_000_000;
        self.is_held = false;
        self.is_overdue = overdue_ms.is_some_and(|most| held_ms > most);
        held_ms
    }
}

/// Set in `deferred` when long reads have used up their time slice.
const SHORT_READS_ONLY: u8 = 1 << 7;

/// The load of one client core, and the connections that wait because of it.
#[derive(Debug, Default)]
pub(super) struct Backpressure {
    requests: usize,
    /// Bytes of request bodies and of partly read large frames.
    bytes: usize,
    bytes_max: usize,
    pub(super) share: FairShare,
    held: VecDeque<ConnectionId>,
    /// Connections that are held until a time, by that time and their slots.
    delayed: BTreeMap<(u64, u32), ConnectionId>,
    /// Held connections that got something done in this round of releases. They go to the end of the queue.
    served: Vec<ConnectionId>,
    /// A bit for each [`Demand`] for which a read waits, and [`SHORT_READS_ONLY`].
    deferred: u8,
    /// Time of the long reads of this turn, nanoseconds.
    long_reads_ns: u64,
    /// Counts down after long reads have had their time: 3 in that turn, 2 in the turn for the others, 1 in which they go on.
    short_turns: u8,
    /// Connections whose sockets may be read again.
    rearmed: Vec<ConnectionId>,
}

impl Backpressure {
    /// For at most `bytes_max` of requests.
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// Unanswered requests.
    pub(super) fn requests(&self) -> usize {
        self.requests
    }

    /// Whether there is memory for one more request of any size.
    pub(super) fn has_space(&self) -> bool {
        self.bytes < self.bytes_max
    }

    /// Counts a request of `bytes`, of which a connection has sent the beginning.
    pub(super) fn begin_large_frame(&mut self, hold: &mut Hold, bytes: usize) {
        assert!(hold.large_frame.is_none(), "frames come one after the other");
        self.bytes += bytes;
        hold.large_frame = Some(Box::new(LargeFrame { bytes, progress: TransferProgress::default() }));
    }

    /// Stops counting a large frame, because it was handled or its connection closed.
    pub(super) fn end_large_frame(&mut self, hold: &mut Hold) {
        self.bytes -= hold.large_frame.take().map_or(0, |frame| frame.bytes);
    }

    /// Whether [`Self::defers`] may be true though there is memory.
    pub(super) fn is_tight(&self) -> bool {
        self.deferred != 0
    }

    /// Whether a read with this demand must wait. It does not overtake one that waits already.
    pub(super) fn defers(&mut self, demand: Demand, lacks_memory: bool) -> bool {
        let own = 1 << demand as u8;
        let reasons = if demand == Demand::Value { own } else { own | SHORT_READS_ONLY };
        let is_deferred = lacks_memory || self.deferred & reasons != 0;
        if is_deferred {
            self.deferred |= own;
        }
        is_deferred
    }

    /// A read that is not short has taken `ns`. After too many, the rest of this turn and the next are for other requests.
    pub(super) fn add_read_time(&mut self, ns: u64) {
        self.long_reads_ns += ns;
        if self.long_reads_ns > limits::LONG_READS_NS_PER_TURN {
            self.short_turns = 3;
            self.deferred |= SHORT_READS_ONLY;
        }
    }

    /// At the end of a turn, before the held connections are tried in their order.
    pub(super) fn begin_releases(&mut self) {
        self.deferred &= SHORT_READS_ONLY;
    }

    /// Moves the connections that were served to the end of the queue.
    pub(super) fn end_releases(&mut self) {
        self.held.extend(self.served.drain(..));
    }

    /// The turn is over.
    pub(super) fn end_turn(&mut self) {
        self.long_reads_ns = 0;
        if self.short_turns > 0 {
            self.short_turns -= 1;
            if self.short_turns <= 1 {
                self.deferred &= !SHORT_READS_ONLY;
            }
        }
    }

    /// Whether a read may be waiting for nothing but a later turn.
    pub(super) fn awaits_turn(&self) -> bool {
        self.short_turns > 0 && !self.held.is_empty()
    }

    pub(super) fn add_request(&mut self, body_bytes: usize) {
        self.requests += 1;
        self.bytes += body_bytes;
    }

    pub(super) fn remove_request(&mut self, body_bytes: usize) {
        self.requests -= 1;
        self.bytes -= body_bytes;
    }

    /// Holds a connection's input back until the end of a turn.
    pub(super) fn hold(&mut self, id: ConnectionId, hold: &mut Hold, now_ns: u64) {
        if !hold.is_held {
            hold.is_held = true;
            if hold.since_ns == 0 {
                hold.since_ns = now_ns;
            }
            self.held.push_back(id);
        }
    }

    /// As [`Self::hold`], for a connection that has used up its time slice. That is no overload, so its wait starts again (R8).
    pub(super) fn preempt(&mut self, id: ConnectionId, hold: &mut Hold, now_ns: u64) {
        if !hold.is_held {
            hold.since_ns = 0;
        }
        self.hold(id, hold, now_ns);
    }

    /// Holds a connection's input back until `due_ns`. One that is held already is retried sooner.
    pub(super) fn delay(&mut self, id: ConnectionId, hold: &mut Hold, due_ns: u64) {
        if !hold.is_held {
            // The wait that counts as overload begins then (R8).
            (hold.is_held, hold.since_ns) = (true, due_ns);
            self.delayed.insert((due_ns, id.slot), id);
        }
    }

    /// Ends the delay of a connection that has closed.
    pub(super) fn forget_delay(&mut self, id: ConnectionId, hold: &Hold) {
        self.delayed.remove(&(hold.since_ns, id.slot));
    }

    /// When the next delay ends, nanoseconds of the server's clock.
    pub(super) fn next_due_ns(&self) -> Option<u64> {
        self.delayed.first_key_value().map(|((due_ns, _), _)| *due_ns)
    }

    /// Queues the connections whose delays have ended for a retry.
    pub(super) fn end_delays(&mut self, now_ns: u64) {
        while let Some(first) = self.delayed.first_entry().filter(|first| first.key().0 <= now_ns) {
            self.held.push_back(first.remove());
        }
    }

    pub(super) fn held_count(&self) -> usize {
        self.held.len()
    }

    /// Reorders the held connections, smallest key first. Equal keys keep their order.
    pub(super) fn sort_held(&mut self, mut key: impl FnMut(ConnectionId) -> usize) {
        self.held.make_contiguous().sort_by_cached_key(|id| key(*id));
    }

    /// The next connection to try again: [`Hold::release`], then [`Self::end_release`].
    pub(super) fn pop_held(&mut self) -> Option<ConnectionId> {
        self.held.pop_front()
    }

    /// Ends the retry of a held connection.
    pub(super) fn end_release(&mut self, id: ConnectionId, hold: &mut Hold, was_served: bool) {
        hold.is_overdue = false;
        if !hold.is_held {
            hold.since_ns = 0;
            self.rearm(id);
        } else if was_served {
            self.served.extend(self.held.pop_back_if(|last| *last == id));
        }
    }

    /// The connection's socket may be read again.
    pub(super) fn rearm(&mut self, id: ConnectionId) {
        self.rearmed.push(id);
    }

    pub(super) fn take_rearmed(&mut self, out: &mut Vec<ConnectionId>) {
        out.append(&mut self.rearmed);
    }
}
