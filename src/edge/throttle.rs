//! How much a client core takes in (rows R5, R9): whether one more request of a connection may be taken.
//!
//! Nothing is dropped and no queue grows without a bound: what cannot be taken stays in its socket. A connection whose
//! frames are held back is asked again at the end of each turn.

use super::{
    connection::{Connection, LoginStage},
    core::Core,
};
use crate::{config::limits, cores::messages::ConnectionId};
use zkfast_wire::RequestHeader;

const HEADER_BYTES: usize = RequestHeader::ENCODED_BYTES;

impl Core {
    /// Whether one more request of `connection` may be taken in now.
    pub(super) fn may_take(&self, connection: &Connection) -> bool {
        if !self.uplink.has_room()
            || self.downlink.is_lagging()
            || connection.output.unsent().len() >= limits::OUT_BUFFER_BYTES_PAUSE
            || matches!(connection.login, LoginStage::Verifying)
        {
            return false;
        }
        // As with Apache's globalOutstandingLimit, a connection that waits for nothing may always ask (O40).
        let own = connection.outstanding.len();
        own == 0
            || own < limits::OUTSTANDING_PER_CONNECTION
                && self.backpressure.requests() < self.config.outstanding_limit
                && self.backpressure.bytes() < limits::OUTSTANDING_BYTES_PER_CORE
    }

    /// R2: whether a large request may be taken in beside those that are in the server.
    pub(super) fn has_room_for_large(&self, bytes: usize) -> bool {
        // Looked at by its body, as it is counted; the header makes no difference at these sizes.
        let max = self.config.protection.large_requests_bytes_max;
        self.shared.take_large(bytes, max) && {
            self.shared.give_back_large(bytes);
            true
        }
    }

    /// Counts a request that begins to wait, if it is large.
    pub(super) fn take_large(&mut self, body_bytes: usize) {
        if self.config.protection.is_large(body_bytes + HEADER_BYTES) {
            self.shared.take_large(body_bytes, usize::MAX);
        }
    }

    /// Counts it out again.
    pub(super) fn give_back_large(&self, body_bytes: usize) {
        if self.config.protection.is_large(body_bytes + HEADER_BYTES) {
            self.shared.give_back_large(body_bytes);
        }
    }

    /// R2: closes, as Apache does.
    pub(super) fn refuse_large(&mut self, connection: &mut Connection, bytes: usize) {
        self.counters.large_requests_rejected.increment();
        self.counters.connections_dropped.increment();
        log::warn!(
            "Closing {}: a request of {bytes} bytes beside the large ones that are in the server would be more than \
             largeRequestMaxBytes.",
            connection.name()
        );
        connection.kill();
    }

    /// Remembers that input of `connection` waits.
    pub(super) fn hold(&mut self, connection: &mut Connection) {
        self.backpressure.hold(connection.id, &mut connection.hold, self.clock.now_ns());
    }

    /// The same for a connection that has used up its time slice.
    pub(super) fn preempt(&mut self, connection: &mut Connection) {
        self.backpressure.preempt(connection.id, &mut connection.hold, self.clock.now_ns());
    }

    /// Takes in what was held back, where the limits allow it now. Each held connection is tried once.
    pub(super) fn release_held(&mut self) {
        for _ in 0..self.backpressure.held_count() {
            let Some(id) = self.backpressure.pop_held() else { return };
            let Some(mut connection) = self.connections.borrow(id) else { continue };
            let held_ms =
                connection.hold.release(self.clock.now_ns(), self.config.protection.throttled_wait_ms);
            if self.config.protection.drops_stale && held_ms > u64::from(connection.timeout_ms.unsigned_abs())
            {
                self.drop_stale(&mut connection, held_ms);
                self.put_back(connection);
                continue;
            }
            // Reads that waited after a write may have found the out-buffer full: nothing else answers them.
            self.advance(&mut connection);
            if !connection.hold.is_held() {
                self.go_on(&mut connection);
            }
            self.backpressure.end_release(id, &mut connection.hold);
            self.put_back(connection);
        }
    }

    /// R8: nobody waits for the answers any more. The connection goes with its requests, as in Apache, so that none of
    /// its later ones is done without the earlier.
    fn drop_stale(&self, connection: &mut Connection, held_ms: u64) {
        self.counters.stale_requests_dropped.increment();
        self.counters.connections_dropped.increment();
        log::warn!(
            "Closing {}: its requests were held back for {held_ms} ms, its timeout is {} ms \
             (request_stale_latency_check).",
            connection.name(),
            connection.timeout_ms
        );
        connection.kill();
    }

    /// Connections whose sockets may be read again.
    pub fn take_rearmed(&mut self, out: &mut Vec<ConnectionId>) {
        self.backpressure.take_rearmed(out);
    }
}
