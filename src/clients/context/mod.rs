//! The configuration, metrics, logs, clock and memory account that all parts of a client core use.

pub(crate) mod admission;
pub(super) mod ahead;
pub(super) mod cached_clock;
pub(super) mod config;
pub(super) mod intake;
pub(super) mod mode;
pub(super) mod reporting;
pub(super) mod shared;

use crate::{
    clients::{
        CoreConfig, SharedCoreState,
        connection::{
            Connection,
            close::{Closing, Disconnect},
        },
        memory::account::MemoryAccount,
    },
    metrics::{CoreCounters, MetricsRegistry},
    runtime::lease::Lease,
};
use cached_clock::CachedClock;
use std::sync::Arc;
use zkfast_wire::{OpCode, Xid, Zxid};

/// The parts of a core get this by shared reference, so only the core itself can refresh the clock.
pub(crate) struct CoreContext {
    pub(crate) config: CoreConfig,
    pub(crate) shared: Arc<SharedCoreState>,
    pub(crate) counters: Arc<CoreCounters>,
    pub(crate) clock: CachedClock,
    pub(crate) memory: MemoryAccount,
}

impl CoreContext {
    pub(crate) fn registry(&self) -> &MetricsRegistry {
        &self.shared.registry
    }

    pub(crate) fn lease(&self) -> &Lease {
        &self.shared.lease
    }

    /// Closes a connection without sending its output.
    #[track_caller]
    pub(crate) fn close(&self, connection: &mut Connection, reason: Disconnect<'_>) {
        connection.close(&self.counters, reason, Closing::AtOnce);
    }

    /// Closes a connection after its output is sent.
    #[track_caller]
    pub(crate) fn finish(&self, connection: &mut Connection, reason: Disconnect<'_>) {
        connection.close(&self.counters, reason, Closing::AfterOutput { now_ms: self.clock.now_ms() });
    }

    /// Adds the connection to the session log, which names the clients in `zkfast history`. Call before a
    /// write that follows `view`.
    #[cold]
    pub(crate) fn add_to_session_log(&self, connection: &mut Connection, view: Zxid) {
        connection.next_session_log_ns = self.config.reporting.sessions.as_ref().map_or(u64::MAX, |log| {
            self.clock.now_ns()
                + log.record((connection.session, view, connection.peer, Arc::clone(&connection.identities)))
        });
    }

    /// Records an answered request for `cons`. Returns its latency in nanoseconds.
    #[inline]
    pub(crate) fn note_answer(
        &self,
        connection: &mut Connection,
        view: Zxid,
        op: OpCode,
        xid: Xid,
        read_at_ns: u64,
    ) -> u64 {
        let latency_ns = self.clock.now_ns().saturating_sub(read_at_ns);
        connection.stats.note_reply(op.to_i32(), xid.0, view, latency_ns, self.clock.now_ns());
        latency_ns
    }
}
