//! Closes connections that have been idle for too long, whose lease has expired, or whose clients use
//! ClickHouse Keeper's writes, which the new leader lacks. Runs several times per tick.

use crate::{
    clients::{
        connection::{Connection, Connections, Phase, close::Disconnect},
        context::CoreContext,
        replies::ReplyWriter,
    },
    runtime::lease::Lease,
};
use zkfast_mutation::Mutation;
use zkfast_wire::keeper::Features;

/// Whether the server's lease still covers a session with this timeout. Other servers then cannot expire the
/// session before its client is disconnected.
pub(crate) fn has_lease(lease: &Lease, now_ms: u64, timeout_ms: i32) -> bool {
    !lease.is_over(now_ms, timeout_ms) || Mutation::LeaseIgnored.is_on() || Mutation::DiskAwaited.is_on()
}

/// A session cannot expire within its first timeout, so its creation counts as a lease. The server's own
/// first lease can come later than that commit, if a reconfig has changed the quorum that must confirm it.
fn is_session_new(connection: &Connection, now_ms: u64) -> bool {
    let age_ms = now_ms.saturating_sub(connection.activity.accepted_ms);
    connection.has_created_session && age_ms < u64::from(connection.timeout_ms.unsigned_abs()) / 2
}

/// Closes the connections whose `idle_until_ms` has passed, and those whose [`Lease`] is over (S13, S14, R9).
/// Visiting all connections a few times per tick is cheaper than a timer for each.
pub(crate) fn close_idle(
    context: &CoreContext,
    connections: &mut Connections,
    replies: &mut ReplyWriter,
    idle_from_ms: u64,
) {
    let now_ms = context.clock.now_ms();
    let (sessionless_ms, lease) = (context.config.timeouts.sessionless_ms, context.lease());
    for connection in connections.iter() {
        connection.activity.last_io_ms = connection.activity.last_io_ms.max(idle_from_ms);
        let has_lease = connection.phase() != Phase::Serving
            || has_lease(lease, now_ms, connection.timeout_ms)
            || is_session_new(connection, now_ms);
        let has_lost_keeper_writes = connection.phase() == Phase::Serving
            && connection.keeper_features().has(Features::WRITES)
            && !context.registry().keeper().features().has(Features::WRITES);
        if has_lease && !has_lost_keeper_writes && now_ms < connection.idle_until_ms(sessionless_ms) {
            continue;
        }
        let reason = match connection.phase() {
            _ if !has_lease => Disconnect::NoLease,
            _ if has_lost_keeper_writes => Disconnect::KeeperWritesLost,
            Phase::Finishing => Disconnect::Idle { detail: "it does not take its last answers" },
            Phase::Serving => {
                Disconnect::Idle { detail: "nothing came or went for longer than its session's timeout" }
            }
            _ => Disconnect::NoSession,
        };
        replies.disconnect(connection, reason);
    }
}
