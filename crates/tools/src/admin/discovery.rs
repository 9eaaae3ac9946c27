//! Finds the other members of an ensemble from the client address of one.

use crate::{connection::ConnectionOptions, members};
use zkfast_host::{
    launch::address::{look_up, reachable},
    status::cluster::MemberStatus,
};

/// The members whose client address is usable from this host. Empty unless one of the named addresses is the
/// client port of a running member.
pub(super) fn reachable_members(connection: &ConnectionOptions) -> Vec<MemberStatus> {
    let cluster = connection.admin_digest().ok().and_then(|digest| members::probe(connection, digest).ok());
    let is_loopback = |host: &str| {
        look_up(host, 0).into_iter().flatten().any(|address| reachable(address).ip().is_loopback())
    };
    let is_ensemble_local =
        connection.servers().is_ok_and(|named| named.servers.iter().all(|server| is_loopback(&server.host)));
    let mut members = cluster.map(|(cluster, _)| cluster.members).unwrap_or_default();
    // A loopback address in the configuration of another host would lead to a different ensemble.
    members.retain(|member| {
        member.target.address.as_ref().is_some_and(|address| is_ensemble_local || !is_loopback(&address.host))
    });
    members
}

/// The same credentials, for the servers at these client addresses.
pub(super) fn with_servers(connection: &ConnectionOptions, server: Vec<String>) -> ConnectionOptions {
    ConnectionOptions { server, admin_server: Vec::new(), ..connection.clone() }
}
