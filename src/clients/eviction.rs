//! Measures a client core's connections for the ledger, and closes the largest holders when memory is exhausted (row R9).

use super::{
    connection::{CONNECTION_BYTES, Connection, Phase, TLS_CONNECTION_BYTES},
    intake,
};
use crate::{
    clients::{core::Core, flow::bounds},
    metrics::limited::Limited,
    runtime::messages::ConnectionId,
};

/// Among equal holders the newest connection is closed first, unless it is younger than this: enough for a probe or a command.
const NEW_CONNECTION_MS: u64 = 2000;

/// The table space of this many watches is worth waiting for: only a later review frees it.
const MANY_WATCHES: usize = 1024;

/// The memory of one connection.
struct Holder {
    id: ConnectionId,
    bytes: usize,
    /// `bytes`, and as many more per second for which its client has left output unread or a request
    /// unfinished. Otherwise many dead clients would displace a healthy one that is slightly larger.
    weight: usize,
    /// The part of `bytes` that is in `Core::measured_bytes`.
    measured_bytes: usize,
    age_ms: u64,
}

impl Holder {
    fn is_stalled(&self) -> bool {
        self.weight > self.bytes
    }
}

/// Since when the client has left output unread, or a large request unfinished. `is_full` is the state of its
/// socket.
fn stalled_since_ms(connection: &Connection, is_full: bool) -> Option<u64> {
    if is_full && !connection.output.is_empty() {
        return Some(connection.activity.last_io_ms());
    }
    let awaits_rest = connection.hold.large_frame_bytes().is_some() && connection.wants_input();
    awaits_rest.then(|| connection.activity.last_active_ms())
}

impl Core {
    /// Updates the core's charge. `unsealed_bytes` are new output that is in no block yet.
    #[inline]
    pub(crate) fn update_charge(&self, unsealed_bytes: usize) {
        let counted = self.replies.blocks().used_bytes() + self.load.charged_bytes() + self.watches.bytes();
        self.context.memory.set_charge(counted + self.measured_bytes + unsealed_bytes);
    }

    /// Measures all connections, and disconnects as many as the ledger requires. Returns those; the caller closes their sockets.
    /// `measure_socket` returns the bytes in a socket's buffers, and whether the socket is full.
    #[cold]
    pub(crate) fn review_memory(
        &mut self,
        is_sweep: bool,
        measure_socket: impl FnMut(ConnectionId) -> (usize, bool),
    ) -> Vec<ConnectionId> {
        self.watches.compact(self.context.memory.margin_bytes() / 4 / self.context.config.client_cores);
        // A cached block leaves the ledger with its last user, and other cores then take its memory.
        self.replies.trim_caches();
        let (mut holders, mut evicted) = (self.measure(measure_socket), Vec::new());
        self.context.memory.note_connections(holders.len());
        self.update_charge(0);
        self.context.memory.report();
        let socket_bytes = self.context.counters.socket_memory_bytes.get() as usize;
        self.context.memory.note_in_transit(socket_bytes + self.load.bytes());
        // The watches of a closed connection are removed over several turns, which may free enough.
        if self.context.memory.must_evict(is_sweep) && !self.watches.is_freeing() {
            holders
                .sort_unstable_by_key(|one| (one.weight >> 12, one.age_ms >= NEW_CONNECTION_MS, !one.age_ms));
            let mut has_closed_stalled = false;
            while self.context.memory.must_evict(is_sweep)
                && self.context.memory.is_largest(holders.last().map_or(0, |holder| holder.weight))
                && let Some(holder) =
                    holders.pop_if(|holder| !has_closed_stalled || self.may_follow_stalled(holder))
            {
                has_closed_stalled |= holder.is_stalled();
                evicted.push(holder.id);
                if !self.evict(&holder) {
                    // Other cores must not take their own holders for the largest meanwhile.
                    holders.push(holder);
                    break;
                }
            }
        }
        let largest = holders.iter().map(|holder| holder.weight).max().unwrap_or(0);
        self.context.memory.end_review(if self.watches.is_freeing() { usize::MAX } else { largest });
        evicted
    }

    /// Whether to close `holder` in the review that has closed a stalled client. Unless memory is exhausted,
    /// the waiting requests first take turns with the memory of that client.
    fn may_follow_stalled(&self, holder: &Holder) -> bool {
        holder.is_stalled() || self.context.memory.left_bytes() < 0
    }

    fn measure(&mut self, mut measure_socket: impl FnMut(ConnectionId) -> (usize, bool)) -> Vec<Holder> {
        let (memory, mut buffered_bytes) = (&self.context.memory, 0);
        let now_ms = self.context.config.clock.now_ms();
        let holders = Vec::from_iter(self.connections.iter().map(|connection| {
            let (socket_bytes, is_full) = measure_socket(connection.id);
            let base_bytes = if connection.is_secure { TLS_CONNECTION_BYTES } else { CONNECTION_BYTES };
            let measured_bytes = base_bytes + socket_bytes + connection.buffered_bytes();
            buffered_bytes += measured_bytes - base_bytes;
            let watch_bytes = self.watches.table().bytes_of(connection.id.slot);
            let bytes = measured_bytes
                + connection.request_bytes()
                + connection.output.held_bytes(self.replies.blocks())
                + watch_bytes
                // A huge request does not displace clients that hold less than it needs.
                + memory.overdue_bytes(connection).saturating_sub(memory.margin_bytes());
            let age_ms = now_ms.saturating_sub(connection.activity.accepted_ms());
            let stalled_ms = now_ms.saturating_sub(stalled_since_ms(connection, is_full).unwrap_or(now_ms));
            // The reply to `mntr`, for example, is about to leave.
            let is_leaving =
                connection.phase == Phase::Finishing && !is_full && bytes < bounds::gather_bytes();
            let weight = if is_leaving { 0 } else { bytes + bytes / 1000 * stalled_ms as usize };
            Holder { id: connection.id, bytes, weight, measured_bytes, age_ms }
        }));
        self.measured_bytes = holders.iter().map(|holder| holder.measured_bytes).sum();
        self.measured_bytes += self.downlink.backlog.copied_bytes();
        let counters = &self.context.counters;
        counters.socket_memory_bytes.set(buffered_bytes as u64);
        let watch_bytes = self.watches.bytes();
        self.replies.note_freed((counters.watch_memory_bytes.get() as usize).saturating_sub(watch_bytes));
        counters.watch_memory_bytes.set(watch_bytes as u64);
        holders
    }

    /// Disconnects a holder. Returns whether the ledger already shows the whole effect.
    fn evict(&mut self, holder: &Holder) -> bool {
        let connection = self.connections.get(holder.id).expect("just measured");
        let watches = self.watches.table().count_of(holder.id.slot);
        if !connection.is_dead() {
            let client = self.context.counters.limited.add(Limited::Disconnected, &connection.identities, 1);
            log::warn!(
                "Closing {}, client {client}: the server is short of memory, and this connection is among the largest: {} KiB, with \
                 {watches} watches and {} KiB of unread output. It can reconnect with its session. Check that client for a leak, \
                 pauses or a slow network, or raise memoryLimit.",
                connection.name(),
                holder.bytes >> 10,
                connection.output.len() >> 10
            );
            self.replies.disconnect(connection);
        }
        let is_settled = watches < MANY_WATCHES && self.context.memory.overdue_bytes(connection) == 0;
        self.replies.discard(connection);
        self.load.forget_input(&mut connection.hold);
        intake::forget_outstanding(&self.context, &mut self.load, connection);
        let has_no_watches = self.watches.remove_connection(&self.reader, holder.id);
        self.measured_bytes -= holder.measured_bytes;
        self.update_charge(0);
        self.context.memory.report();
        is_settled && has_no_watches
    }
}
