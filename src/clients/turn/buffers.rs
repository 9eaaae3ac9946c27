//! Measures the memory of a client core's connections, and closes stalled or excess ones while it exceeds the budget.

use super::{ClientCore, socket};
use crate::{
    clients::{blocks::Pool, socket_memory},
    metrics::limited::Limited,
    runtime::messages::ConnectionId,
};
use std::cmp::Reverse;
use zkfast_config::limits;

/// Milliseconds for which a new connection is not closed in favour of another: enough for a probe or a shell command.
const NEW_CONNECTION_MS: u64 = 2000;

impl ClientCore {
    /// Keeps memory free for new clients, at the cost of the addresses with the most connections. Their newest connections are
    /// closed first, so that clients that reconnect do not displace long-established ones.
    pub(super) fn close_excess_connections(&mut self, now_ms: u64) {
        let most = self.core.context.config.buffers.connections_max(self.core.context.registry());
        let Some(ceiling) = self.core.context.shared.host_ceiling(most) else { return };
        let mut candidates: Vec<_> = (self.core.connections.iter())
            .map(|connection| (now_ms.saturating_sub(connection.activity.accepted_ms()), connection.id))
            .filter(|(age_ms, _)| *age_ms >= NEW_CONNECTION_MS)
            .collect();
        candidates.sort_unstable_by_key(|(age_ms, _)| *age_ms);
        for (_, id) in candidates {
            if let Some(socket) = socket(&mut self.sockets, id)
                && self.core.context.shared.must_give_way(socket.host, ceiling, most)
                && let Some(connection) = self.core.connections.get(id)
            {
                let counters = &self.core.context.counters;
                counters.connections_dropped.increment();
                let client = counters.limited.add(Limited::Disconnected, &connection.identities, 1);
                self.core.request_log.warn_refused(
                    now_ms,
                    format_args!(
                        "Closing {}, client {client}: memoryLimit allows {most} connections beside the present tree, and its \
                         address is among those with the most. It can reconnect with its session. Close idle connections, \
                         delete znodes, or raise memoryLimit.",
                        connection.name()
                    ),
                );
                socket.discard_on_close();
                self.close(id);
            }
        }
    }

    #[cold]
    pub(super) fn measure_sockets(&mut self) {
        let (now_ms, was_short) = (self.core.context.config.clock.now_ms(), self.memory.is_short());
        // Large reads of other clients wait for the replies that the sockets do not take.
        let is_urgent = self.core.replies.blocks().is_full(Pool::Replies);
        let timeout_ms = if is_urgent { limits::STALLED_MS_URGENT } else { limits::STALLED_MS };
        let (mut used_bytes, mut stalled) = (0, Vec::new());
        for socket in self.sockets.iter_mut().flatten() {
            let other_bytes = || self.core.connections.get(socket.id).map_or(0, |own| own.buffered_bytes());
            if let Some((bytes, stalled_ms)) =
                socket.usage.measure(&socket.stream, was_short, now_ms, other_bytes)
            {
                used_bytes += bytes;
                stalled.extend((stalled_ms >= timeout_ms).then_some((bytes, stalled_ms, socket.id)));
            }
        }
        let allowance_bytes = socket_memory::allowance_bytes(&self.core.context);
        if used_bytes > allowance_bytes {
            stalled.sort_by_key(|(bytes, ..)| Reverse(*bytes));
            for (bytes, stalled_ms, id) in stalled {
                if used_bytes <= allowance_bytes / 2 {
                    break;
                }
                used_bytes -= bytes;
                self.close_for_memory(id, bytes, stalled_ms);
            }
        }
        self.memory.settle(&self.core.context, used_bytes, allowance_bytes);
        if was_short && !self.memory.is_short() {
            // The kernel reports these sockets as writable again.
            for socket in self.sockets.iter_mut().flatten() {
                socket.usage.set_narrowed(&socket.stream, false);
            }
        }
    }

    fn close_for_memory(&mut self, id: ConnectionId, bytes: usize, stalled_ms: u64) {
        let (Some(socket), Some(connection)) = (socket(&mut self.sockets, id), self.core.connections.get(id))
        else {
            return;
        };
        let counters = &self.core.context.counters;
        counters.connections_dropped.increment();
        let client = counters.limited.add(Limited::Disconnected, &connection.identities, 1);
        log::warn!(
            "Closing {}, client {client}: its buffers hold {} KiB, little or nothing has moved for {stalled_ms} ms, and \
             the memory for connections is used up. It can reconnect with its session. Check that client for pauses or a \
             slow network, or raise memoryLimit.",
            connection.name(),
            bytes >> 10
        );
        socket.discard_on_close();
        self.close(id);
    }
}
