//! Keeps the queue of writes short while several clients write.
//!
//! Writes are ordered first come, first served, so a write waits for all that are in flight: 16 ms after 4,096 small ones.
//! A client core therefore has a window of writes in flight. While it is full, connections that have [`OWN_REQUESTS`] in
//! flight wait in their sockets and take turns, and the others overtake them. A client that writes alone has no window.

use crate::runtime::{delivery::Step, reply_address::ConnectionId};
use zkfast_mutation::client_core::Limit;

/// Requests that a connection may have in flight however full the window is. A write waits for this many of each busy connection.
pub(crate) const OWN_REQUESTS: usize = 16;

/// The window with a fast disk and network. The pipeline flushes this many small writes itself, without
/// waking a log thread. This window costs a bulk writer most of its rate, so it applies only for
/// [`CONTENDED_NS`] after another client's write.
pub(crate) const WINDOW_MIN: usize = 64;
pub(crate) const CONTENDED_NS: u64 = 20_000_000;

/// The growth of the window for each millisecond of latency: slow commits need more writes in flight for the
/// same rate. The pipeline orders far more writes in a millisecond, so the window's own delay does not
/// enlarge it.
const WINDOW_PER_MS: usize = 64;

/// The largest window, about Apache's default `globalOutstandingLimit`. It applies while the other clients write rarely.
pub(crate) const WINDOW_MAX: usize = 1024;

/// For how long the window applies after two clients have written.
pub(crate) const SHARED_NS: u64 = 10_000_000_000;

#[derive(Debug, Default)]
pub(crate) struct Fairness {
    /// The core's writes in flight.
    pub(super) writes: usize,
    /// The last connection that changed the tree, unless it was another server's.
    last_writer: Option<ConnectionId>,
    /// When the window ends: [`SHARED_NS`] after two clients were last seen to write.
    shared_until_ns: u64,
}

impl Fairness {
    /// Finds out from committed transactions whether several clients write, through any core or server.
    pub(crate) fn note_commits(&mut self, steps: &[Step], now_ns: u64) {
        // A second writer was seen a moment ago.
        if self.shared_until_ns > now_ns + SHARED_NS - CONTENDED_NS / 2 {
            return;
        }
        for step in steps.iter().filter(|step| !step.changes.is_empty()) {
            let writer = step.answer.as_ref().map(|(reply_to, _)| reply_to.connection);
            let before = std::mem::replace(&mut self.last_writer, writer);
            // A write without a reply address is another server's. Otherwise the connection must have
            // changed.
            if writer.is_none() || before.is_some() && before != writer {
                self.shared_until_ns = now_ns + SHARED_NS;
            }
        }
    }

    /// Whether a connection may add a request to its `in_flight` ones; `latency_ns` is that of its last reply.
    /// `outstanding_limit` is the core's; an operator who raises it above its default raises the largest window in proportion.
    #[inline]
    pub(crate) fn allows(
        &self,
        in_flight: usize,
        latency_ns: u64,
        now_ns: u64,
        outstanding_limit: usize,
    ) -> bool {
        if in_flight < Limit::OwnRequests.of(OWN_REQUESTS) || now_ns >= self.shared_until_ns {
            return true;
        }
        let latency_ms = (latency_ns / 1_000_000) as usize;
        let is_contended = self.shared_until_ns > now_ns + SHARED_NS - CONTENDED_NS;
        let base = if is_contended { WINDOW_MIN } else { WINDOW_MAX };
        let window = (base + WINDOW_PER_MS * latency_ms).min(WINDOW_MAX.max(outstanding_limit / 16));
        self.writes < Limit::WindowWrites.of(window)
    }
}
