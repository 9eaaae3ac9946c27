//! Delays replies briefly on a busy core, so that several replies to one connection leave in one send.
//!
//! One network round trip costs as much CPU as 30 reads. Without lingering, a client that pipelines reads and writes
//! receives many small sends and responds with as many, and the kernel takes most of the CPU (docs/internals/design-decisions.md,
//! "Client cores"). A lightly loaded core sends at once, and events never linger.
//!
//! No ordering guarantee depends on this: to the core's state it looks like a slow socket.

use crate::{
    clients::{
        connection::{Connections, Phase},
        flow::load::Load,
    },
    runtime::reply_address::ConnectionId,
};
use std::collections::VecDeque;

/// The longest delay of a reply, nanoseconds: about two log flushes under load. A slow disk does not extend it.
const LINGER_NS_MAX: u64 = 2_000_000;

/// Replies linger only if the core's other connections have this many unanswered requests. At a latency of 1
/// ms, that is a rate of 250,000 writes a second.
pub(crate) const CROWD_REQUESTS: usize = 256;

/// Output of this size is sent at once.
const SEND_AT_ONCE_BYTES: usize = 8 << 10;

/// Whether a connection's output should wait for the replies to its outstanding requests.
#[inline]
pub(crate) fn may_linger(connections: &mut Connections, load: &Load, id: ConnectionId) -> bool {
    let requests = load.requests();
    requests > CROWD_REQUESTS
        && connections.get(id).is_some_and(|connection| {
            connection.phase() == Phase::Serving
                && !connection.outstanding.is_empty()
                && requests - connection.outstanding.len() >= CROWD_REQUESTS
                && !connection.output.has_unsent_event
                && !connection.hold.is_waiting()
                && (1..SEND_AT_ONCE_BYTES).contains(&connection.output.len())
        })
}

/// The connections whose replies are being delayed. It reads no clock.
#[derive(Debug, Default)]
pub(crate) struct Lingering {
    /// For each connection slot, when its replies are due. 0 if none are delayed.
    due_ns: Vec<u64>,
    /// Oldest first. Includes stale entries, at most one for each send in the last [`LINGER_NS_MAX`].
    queue: VecDeque<(ConnectionId, u64)>,
}

impl Lingering {
    /// Starts the connection's delay at `now_ns`, unless it has started already.
    pub(crate) fn delay(&mut self, id: ConnectionId, now_ns: u64) {
        let slot = id.slot as usize;
        if self.due_ns.len() <= slot {
            self.due_ns.resize(slot + 1, 0);
        }
        if self.due_ns[slot] == 0 {
            self.due_ns[slot] = now_ns + LINGER_NS_MAX;
            self.queue.push_back((id, self.due_ns[slot]));
        }
    }

    /// Cancels the delay, because the connection was flushed or closed.
    pub(crate) fn forget(&mut self, id: ConnectionId) {
        if let Some(due_ns) = self.due_ns.get_mut(id.slot as usize) {
            *due_ns = 0;
        }
    }

    pub(crate) fn next_due_ns(&mut self) -> Option<u64> {
        while self.queue.pop_front_if(|(id, due_ns)| self.due_ns[id.slot as usize] != *due_ns).is_some() {}
        self.queue.front().map(|(_, due_ns)| *due_ns)
    }

    pub(crate) fn take_due(&mut self, now_ns: u64) -> Option<ConnectionId> {
        self.next_due_ns().filter(|due_ns| *due_ns <= now_ns)?;
        let (id, _) = self.queue.pop_front()?;
        self.forget(id);
        Some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(slot: u32) -> ConnectionId {
        ConnectionId { core: 0, slot, generation: 0 }
    }

    /// Danger: each new reply extends the delay, so that none is sent; or the core wakes for replies that
    /// were sent.
    #[test]
    fn oldest_reply_sets_deadline() {
        let mut lingering = Lingering::default();
        for (slot, now_ns) in [(7, 10), (3, 20), (7, 30), (5, 40)] {
            lingering.delay(id(slot), now_ns);
        }
        assert_eq!(lingering.take_due(LINGER_NS_MAX + 9), None);
        assert_eq!(lingering.take_due(LINGER_NS_MAX + 10), Some(id(7)));
        lingering.forget(id(3));
        lingering.delay(id(3), 50);
        assert_eq!(lingering.next_due_ns(), Some(LINGER_NS_MAX + 40));
        let rest: Vec<_> = std::iter::from_fn(|| lingering.take_due(u64::MAX)).collect();
        assert_eq!((rest, lingering.next_due_ns()), (vec![id(5), id(3)], None));
    }
}
