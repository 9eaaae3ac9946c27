//! Enforces `maxClientRequestsPerSecond` by delay.
//!
//! All connections of a client share one schedule (the generic cell rate algorithm). A request takes the next free time in
//! it, and stays in its connection's input until then. After a pause a client may send one second's requests at once.
//!
//! Pings wait after a delayed request, so the replies must show the client that the server is alive. No request is therefore
//! delayed for more than 1/6 of its session's timeout, even if the client exceeds its limit that way.

use super::schedule::SECOND_NS;
use crate::{
    clients::{connection::Connection, context::CoreContext},
    metrics::limited::{self, Limited},
};
use std::num::NonZeroU32;

/// The shortest delay. At high rates several requests then run after one wake-up.
const DELAY_NS_MIN: u64 = 2_000_000;

/// How often a connection that is being delayed is logged.
const LOG_INTERVAL_NS: u64 = 60 * SECOND_NS;

/// Whether the request at the start of the connection's input must wait. If so, call this again at
/// `RateLimitState::due_ns`.
pub(crate) fn must_wait(context: &CoreContext, connection: &mut Connection, rate: NonZeroU32) -> bool {
    let (now_ns, identities) = (context.clock.now_ns(), &connection.identities);
    let state = connection.rate_limit.get_or_insert_default();
    if let Some(due_ns) = state.due_ns {
        state.due_ns = state.due_ns.filter(|_| now_ns < due_ns);
        return state.due_ns.is_some();
    }
    if state.identity_count != identities.len() {
        let is_super = identities.iter().any(|id| id.scheme == "super");
        let client = limited::client_of(identities).filter(|_| !is_super);
        state.schedule = client.map(|client| context.shared.schedules.for_client(client, now_ns));
        state.identity_count = identities.len();
    }
    let Some(schedule) = &state.schedule else { return false };
    // No delay exceeds 1/6 of the session timeout.
    let latest_ns = now_ns + u64::from(connection.timeout_ms.unsigned_abs()) * 1_000_000 / 6;
    let due_ns = schedule.reserve(rate, now_ns, latest_ns).unwrap_or(latest_ns);
    if due_ns <= now_ns {
        return false;
    }
    state.due_ns = Some(due_ns.max(now_ns + DELAY_NS_MIN));
    let client = context.counters.limited.add(Limited::RequestDelayed, identities, 1);
    if now_ns >= state.next_log_ns {
        state.next_log_ns = now_ns + LOG_INTERVAL_NS;
        log::info!(
            "Delaying requests of {}: {client} sends more than maxClientRequestsPerSecond={rate}.",
            connection.name()
        );
    }
    true
}
