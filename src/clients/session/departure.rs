//! Describes a connection that has ended, for the log line of its session's expiry.

use super::auth::reveals_secret;
use crate::{
    clients::{
        connection::{Connection, close::Disconnect},
        context::CoreContext,
    },
    metrics::limited::author_names,
    runtime::departures::EndedConnection,
};
use std::net::SocketAddr;
use zkfast_wire::SessionId;

/// Records why and when the connection ended, unless its client closed the session or the server stops. Call
/// before the pipeline learns that the connection is gone.
pub(crate) fn record(context: &CoreContext, connection: &Connection) {
    let Some(reason) = connection.end_reason() else { return };
    let is_any_of = |reasons: &[Disconnect<'_>]| reasons.iter().any(|one| one.name() == reason);
    if connection.session == SessionId(0)
        || connection.outstanding.ends_with_close_session()
        || is_any_of(&[Disconnect::CloseSession, Disconnect::Shutdown])
    {
        return;
    }
    let algorithm = context.config.protection.digest_algorithm;
    let public_identities =
        Vec::from_iter(connection.identities.iter().filter(|id| !reveals_secret(id, algorithm)).cloned());
    let departure = EndedConnection {
        connection: connection.id,
        peer: SocketAddr::new(connection.peer.ip().to_canonical(), connection.peer.port()),
        user: author_names(&public_identities),
        timeout_ms: connection.timeout_ms,
        last_packet_ms: connection.activity.last_packet_ms,
        ended_ms: context.clock.now_ms(),
        reason,
    };
    let has_session_left = is_any_of(&[
        Disconnect::SessionEnded,
        Disconnect::LocalSessionExpired,
        Disconnect::SessionMoved { detail: "" },
    ]);
    context.shared.departures.connection_ended(connection.session, departure, !has_session_left);
}
