//! Limits watches by `maxSessionWatches` and by their share of the memory limit.
//!
//! A connection gets a new watch while its watches take less than four times the free part of the budget (the "dynamic
//! threshold" of network switches). One that leaks watches is refused at 80 % of the budget, and small users go on. If the
//! budget fills up all the same, the connection with the most is closed.

use super::{
    connection::{Connection, Connections},
    context::CoreContext,
    log_throttle::LogThrottle,
    reply_writer::ReplyWriter,
    watches::{Modes, WatchTable},
};
use crate::metrics::limited::Limited;
use std::num::NonZeroU32;
use zkfast_wire::ErrorCode;

/// A connection's watches may take so many times the free part of the budget.
const FREE_FACTOR: usize = 4;

/// The part of the budget that is kept free by closing connections.
const RESERVE_PARTS: usize = 16;

/// Growth of a core's table after which it reads the other cores' usage again.
const REVIEW_BYTES: usize = 64 << 10;

/// The limits of one client core.
#[derive(Debug)]
pub(super) struct WatchLimits {
    per_session: usize,
    /// The server's budget less what the other cores use, as of the last review.
    allowance_bytes: usize,
    review_at_bytes: usize,
    warnings: LogThrottle,
}

impl WatchLimits {
    pub(super) fn new(per_session: Option<NonZeroU32>) -> Self {
        Self {
            per_session: per_session.map_or(usize::MAX, |most| most.get() as usize),
            allowance_bytes: usize::MAX,
            review_at_bytes: 0,
            warnings: LogThrottle::default(),
        }
    }

    /// Whether the connection in `slot` may watch `path`. It may always renew a watch.
    #[inline]
    pub(super) fn allows(&self, table: &WatchTable, slot: u32, path: &str) -> bool {
        let free_bytes = self.allowance_bytes.saturating_sub(table.bytes());
        table.count_of(slot) < self.per_session
            && (table.bytes_of(slot) + path.len()) / FREE_FACTOR < free_bytes
            || table.contains(slot, path, Modes::ALL)
    }

    /// Counts and logs a watch that is not allowed. Returns the code for the reply.
    #[cold]
    pub(super) fn refuse(
        &mut self,
        context: &CoreContext,
        table: &WatchTable,
        connection: &Connection,
    ) -> ErrorCode {
        let client = context.counters.limited.add(Limited::WatchRefused, &connection.identities, 1);
        if self.warnings.allow(context.clock.now_ms()).is_some() {
            let count = table.count_of(connection.id.slot);
            let key = if count >= self.per_session { "maxSessionWatches" } else { "memoryLimit" };
            log::warn!(
                "Refusing new watches of {}, client {client}: it watches {count} paths, and {key} allows no more. Such \
                 requests fail with QuotaExceeded; its present watches stay. Check that client for a leak, or raise {key}.",
                connection.name()
            );
        }
        ErrorCode::QUOTA_EXCEEDED
    }

    /// Whether the watches that a reconnecting client restores exhaust the budget. They cannot be refused one by one,
    /// because the client would not learn of it.
    pub(super) fn is_exhausted_by(&self, table: &WatchTable, slot: u32) -> bool {
        table.bytes() > self.allowance_bytes && table.bytes_of(slot) > self.allowance_bytes / RESERVE_PARTS
    }

    pub(super) fn is_review_due(&self, table: &WatchTable) -> bool {
        table.bytes() >= self.review_at_bytes
    }

    /// Reads the budget and the other cores' usage. Returns whether this core must free memory.
    pub(super) fn review(&mut self, context: &CoreContext, table: &WatchTable) -> bool {
        let (own, budget) = (table.bytes(), context.config.buffers.client_bytes(context.registry()));
        context.counters.watch_memory_bytes.set(own as u64);
        let all: u64 = context.registry().cores().iter().map(|core| core.watch_memory_bytes.get()).sum();
        self.allowance_bytes = budget.saturating_sub(all as usize - own);
        let most = budget - budget / RESERVE_PARTS;
        let is_over = all as usize > most && own > most / context.config.client_cores;
        self.review_at_bytes = if is_over { 0 } else { own + REVIEW_BYTES };
        is_over
    }
}

/// Closes the connection whose watches take the most memory.
#[cold]
pub(super) fn close_largest(
    context: &CoreContext,
    table: &WatchTable,
    connections: &mut Connections,
    replies: &mut ReplyWriter,
) {
    if let Some(largest) = connections.iter().max_by_key(|connection| table.bytes_of(connection.id.slot)) {
        close(context, table, replies, largest);
    }
}

/// Closes a connection because of its watches.
#[cold]
pub(super) fn close(
    context: &CoreContext,
    table: &WatchTable,
    replies: &mut ReplyWriter,
    connection: &mut Connection,
) {
    if connection.is_dead() {
        return;
    }
    let client = context.counters.limited.add(Limited::Disconnected, &connection.identities, 1);
    log::warn!(
        "Closing {}, client {client}: its {} watches take {} KiB, and the memory for watches is used up. Its session \
         stays. Check that client for a leak, or raise memoryLimit.",
        connection.name(),
        table.count_of(connection.id.slot),
        table.bytes_of(connection.id.slot) >> 10
    );
    replies.disconnect(connection);
}
