//! What a client core holds of unanswered requests, and the connections whose input is held back (rows R5, R9).
//!
//! `throttle` decides when a connection is held.

use crate::cores::messages::ConnectionId;
use std::collections::VecDeque;

/// Whether the input of one connection is held back.
#[derive(Debug, Default)]
pub(super) struct Hold {
    is_held: bool,
    /// Since when, nanoseconds of the server's clock; 0 while its input is taken in as it comes.
    since_ns: u64,
    /// While what was held back is taken in: it was held for longer than `throttled_op_wait_time` (R8).
    is_overdue: bool,
}

impl Hold {
    pub(super) fn is_held(&self) -> bool {
        self.is_held
    }

    pub(super) fn is_overdue(&self) -> bool {
        self.is_overdue
    }

    /// Lets the connection go on. Returns for how many milliseconds it was held.
    pub(super) fn release(&mut self, now_ns: u64, overdue_ms: Option<u64>) -> u64 {
        let held_ms = now_ns.saturating_sub(self.since_ns) / 1_000_000;
        self.is_held = false;
        self.is_overdue = overdue_ms.is_some_and(|most| held_ms > most);
        held_ms
    }
}

/// The load of one client core, and the connections that wait because of it.
#[derive(Debug, Default)]
pub(super) struct Backpressure {
    requests: usize,
    /// Of their bodies.
    bytes: usize,
    held: VecDeque<ConnectionId>,
    /// Connections whose sockets may be read again.
    rearmed: Vec<ConnectionId>,
}

impl Backpressure {
    /// Unanswered requests.
    pub(super) fn requests(&self) -> usize {
        self.requests
    }

    /// Bytes of their bodies.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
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
        hold.since_ns = 0;
        self.hold(id, hold, now_ns);
    }

    pub(super) fn held_count(&self) -> usize {
        self.held.len()
    }

    /// The next connection to try again: [`Hold::release`], then [`Self::end_release`].
    pub(super) fn pop_held(&mut self) -> Option<ConnectionId> {
        self.held.pop_front()
    }

    /// The connection has gone on as far as it could.
    pub(super) fn end_release(&mut self, id: ConnectionId, hold: &mut Hold) {
        hold.is_overdue = false;
        if !hold.is_held {
            hold.since_ns = 0;
            self.rearm(id);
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
