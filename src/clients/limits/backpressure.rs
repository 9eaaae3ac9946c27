//! Counts a client core's unanswered requests, and queues the connections whose input is held back (rows R5, R9).
//!
//! `throttle` decides when a connection is held, and `demand` decides which reads are expensive.

use super::fair_share::FairShare;
use crate::runtime::messages::ConnectionId;
use std::collections::{BTreeMap, VecDeque};
use zkfast_config::limits;

/// The resource that makes a read expensive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Demand {
    /// Memory alone.
    Value,
    /// Time within one turn.
    Walk,
    /// Several turns, during which old versions are kept.
    Pieces,
}

/// Bytes of requests that a core accepts even while memory is low. Reading them frees the kernel's buffers.
const REQUEST_BYTES_MIN: usize = 256 << 10;

/// The memory that a connection waits for.
#[derive(Debug)]
struct MemoryWait {
    bytes: usize,
    /// When the wait is overdue, milliseconds of the server's clock.
    due_ms: Option<u64>,
}

/// Whether the input of one connection is held back.
#[derive(Debug, Default)]
pub(crate) struct Hold {
    is_held: bool,
    /// Since when, nanoseconds of the server's clock; 0 while its input is taken in as it comes.
    since_ns: u64,
    /// Set during a release if the input was held for longer than `throttled_op_wait_time` (R8).
    is_overdue: bool,
    /// Set while a read is answered that a write of its session follows, and that therefore cannot wait (S18).
    pub(crate) is_before_write: bool,
    /// The length of a large request that is partly read, or 0. All of it is charged already, so that it can be completed.
    large_frame_bytes: u32,
    memory_wait: Option<Box<MemoryWait>>,
}

impl Hold {
    pub(crate) fn is_held(&self) -> bool {
        self.is_held
    }

    pub(crate) fn is_overdue(&self) -> bool {
        self.is_overdue
    }

    /// The length of the large request with which its input begins, if that is counted.
    pub(crate) fn large_frame_bytes(&self) -> Option<usize> {
        (self.large_frame_bytes > 0).then_some(self.large_frame_bytes as usize)
    }

    /// The bytes of memory that the connection waits for, or 0.
    pub(crate) fn wanted_bytes(&self) -> usize {
        self.memory_wait.as_ref().map_or(0, |wait| wait.bytes)
    }

    /// As [`Self::wanted_bytes`], but 0 until the wait is overdue.
    pub(crate) fn overdue_bytes(&self, now_ms: impl FnOnce() -> u64) -> usize {
        let overdue =
            self.memory_wait.as_ref().filter(|wait| wait.due_ms.is_some_and(|due_ms| now_ms() >= due_ms));
        overdue.map_or(0, |wait| wait.bytes)
    }

    /// Begins or continues a wait. The first `due_ms` is kept.
    pub(crate) fn wait_for_memory(&mut self, bytes: usize, due_ms: Option<u64>) {
        let wait = self.memory_wait.get_or_insert_with(|| Box::new(MemoryWait { bytes, due_ms }));
        (wait.bytes, wait.due_ms) = (bytes, wait.due_ms.or(due_ms));
    }

    pub(crate) fn end_memory_wait(&mut self) {
        self.memory_wait = None;
    }

    /// Lets the connection go on. Returns for how many milliseconds it was held.
    pub(crate) fn release(&mut self, now_ns: u64, overdue_ms: Option<u64>) -> u64 {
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
pub(crate) struct Backpressure {
    requests: usize,
    /// Bytes of request bodies and of partly read large frames.
    bytes: usize,
    /// The part of them that waits for the pipeline.
    write_bytes: usize,
    write_bytes_max: usize,
    pub(crate) share: FairShare,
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
    pub(crate) fn new(write_bytes_max: usize) -> Self {
        Self { write_bytes_max, ..Self::default() }
    }

    pub(crate) fn set_write_bytes_max(&mut self, bytes: usize) {
        self.write_bytes_max = bytes;
    }

    /// Unanswered requests.
    pub(crate) fn requests(&self) -> usize {
        self.requests
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether a large request may begin although memory is low.
    pub(crate) fn is_nearly_empty(&self) -> bool {
        self.bytes < REQUEST_BYTES_MIN
    }

    /// Whether the queue to the pipeline takes one more request of any size.
    pub(crate) fn has_space(&self, is_low: bool) -> bool {
        self.write_bytes < REQUEST_BYTES_MIN || !is_low && self.write_bytes < self.write_bytes_max
    }

    /// Counts a request of `bytes`, of which a connection has sent the beginning.
    pub(crate) fn begin_large_frame(&mut self, hold: &mut Hold, bytes: usize) {
        assert!(hold.large_frame_bytes == 0, "frames come one after the other");
        self.bytes += bytes;
        hold.large_frame_bytes = u32::try_from(bytes).expect("jute.maxbuffer is below 4 GiB");
        hold.end_memory_wait();
    }

    /// Stops counting a large frame, because it was handled or its connection closed.
    pub(crate) fn end_large_frame(&mut self, hold: &mut Hold) {
        self.bytes -= std::mem::take(&mut hold.large_frame_bytes) as usize;
    }

    /// Whether [`Self::defers`] may be true for a read that is not blocked.
    pub(crate) fn is_tight(&self) -> bool {
        self.deferred != 0
    }

    /// Whether a read with this demand must wait. It does not overtake one that waits already.
    pub(crate) fn defers(&mut self, demand: Demand, is_blocked: bool) -> bool {
        let own = 1 << demand as u8;
        let is_deferred = is_blocked || self.deferred & (own | SHORT_READS_ONLY) != 0;
        if is_deferred {
            self.deferred |= own;
        }
        is_deferred
    }

    /// A read that is not short has taken `ns`. After too many, the rest of this turn and the next are for other requests.
    pub(crate) fn add_read_time(&mut self, ns: u64) {
        self.long_reads_ns += ns;
        if self.long_reads_ns > limits::LONG_READS_NS_PER_TURN {
            self.short_turns = 3;
            self.deferred |= SHORT_READS_ONLY;
        }
    }

    /// At the end of a turn, before the held connections are tried in their order.
    pub(crate) fn begin_releases(&mut self) {
        self.deferred &= SHORT_READS_ONLY;
    }

    /// Moves the connections that were served to the end of the queue.
    pub(crate) fn end_releases(&mut self) {
        self.held.extend(self.served.drain(..));
    }

    /// The turn is over.
    pub(crate) fn end_turn(&mut self) {
        self.long_reads_ns = 0;
        if self.short_turns > 0 {
            self.short_turns -= 1;
            if self.short_turns <= 1 {
                self.deferred &= !SHORT_READS_ONLY;
            }
        }
    }

    /// Whether a read may be waiting for nothing but a later turn.
    pub(crate) fn awaits_turn(&self) -> bool {
        self.short_turns > 0 && !self.held.is_empty()
    }

    pub(crate) fn add_request(&mut self, body_bytes: usize, is_write: bool) {
        self.requests += 1;
        self.bytes += body_bytes;
        if is_write {
            self.write_bytes += body_bytes;
            self.share.add_write();
        }
    }

    pub(crate) fn remove_request(&mut self, body_bytes: usize, is_write: bool) {
        self.requests -= 1;
        self.bytes -= body_bytes;
        if is_write {
            self.write_bytes -= body_bytes;
            self.share.remove_write();
        }
    }

    /// Holds a connection's input back until the end of a turn.
    pub(crate) fn hold(&mut self, id: ConnectionId, hold: &mut Hold, now_ns: u64) {
        if !hold.is_held {
            hold.is_held = true;
            if hold.since_ns == 0 {
                hold.since_ns = now_ns;
            }
            self.held.push_back(id);
        }
    }

    /// As [`Self::hold`], for a connection that has used up its time slice. That is no overload, so its wait starts again (R8).
    pub(crate) fn preempt(&mut self, id: ConnectionId, hold: &mut Hold, now_ns: u64) {
        if !hold.is_held {
            hold.since_ns = 0;
        }
        self.hold(id, hold, now_ns);
    }

    /// Holds a connection's input back until `due_ns`. One that is held already is retried sooner.
    pub(crate) fn delay(&mut self, id: ConnectionId, hold: &mut Hold, due_ns: u64) {
        if !hold.is_held {
            // The wait that counts as overload begins then (R8).
            (hold.is_held, hold.since_ns) = (true, due_ns);
            self.delayed.insert((due_ns, id.slot), id);
        }
    }

    /// Ends the delay of a connection that has closed.
    pub(crate) fn forget_delay(&mut self, id: ConnectionId, hold: &Hold) {
        self.delayed.remove(&(hold.since_ns, id.slot));
    }

    /// When the next delay ends, nanoseconds of the server's clock.
    pub(crate) fn next_due_ns(&self) -> Option<u64> {
        self.delayed.first_key_value().map(|((due_ns, _), _)| *due_ns)
    }

    /// Queues the connections whose delays have ended for a retry.
    pub(crate) fn end_delays(&mut self, now_ns: u64) {
        while let Some(first) = self.delayed.first_entry().filter(|first| first.key().0 <= now_ns) {
            self.held.push_back(first.remove());
        }
    }

    pub(crate) fn held_count(&self) -> usize {
        self.held.len()
    }

    /// The next connection to try again: [`Hold::release`], then [`Self::end_release`].
    pub(crate) fn pop_held(&mut self) -> Option<ConnectionId> {
        self.held.pop_front()
    }

    /// Leaves the retry of a connection from [`Self::pop_held`] to the next turn.
    pub(crate) fn postpone(&mut self, id: ConnectionId) {
        self.held.push_back(id);
        self.short_turns = self.short_turns.max(2);
    }

    /// Ends the retry of a held connection.
    pub(crate) fn end_release(&mut self, id: ConnectionId, hold: &mut Hold, was_served: bool) {
        hold.is_overdue = false;
        if !hold.is_held {
            hold.since_ns = 0;
            hold.end_memory_wait();
            self.rearm(id);
        } else if was_served {
            self.served.extend(self.held.pop_back_if(|last| *last == id));
        }
    }

    /// The connection's socket may be read again.
    pub(crate) fn rearm(&mut self, id: ConnectionId) {
        self.rearmed.push(id);
    }

    pub(crate) fn take_rearmed(&mut self, out: &mut Vec<ConnectionId>) {
        out.append(&mut self.rearmed);
    }
}
