//! `zkfast handover`: finds the leader among the named members, and requests that it hand leadership over.

use super::{
    arguments::AdminAccess,
    discovery,
    remote::{Remote, with_advice},
};
use crate::{
    connection::ConnectionOptions, error::ToolError, files::output::Printer, status::cluster_status,
};
use hyper::StatusCode;
use serde::Serialize;
use std::process::ExitCode;
use zkfast_host::admin::routes::HANDOVER;

pub(crate) fn run(access: &AdminAccess) -> Result<ExitCode, ToolError> {
    let mut printer = Printer::new(access.format);
    printer.stage("handing over", None);
    let leader = hand_over(access, true)?;
    printer.result(&format!("Server {leader} leads now."), &NewLeader { leader })?;
    Ok(ExitCode::SUCCESS)
}

/// The leader's client address, if the servers were named by their client addresses.
fn find_leader(connection: &ConnectionOptions) -> Option<String> {
    // A stop hook names no server, or a host without a port. On a follower it must not move leadership, so
    // the leader is searched only if an address has a port.
    let has_port =
        |server: &str| server.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    connection
        .named_servers()
        .filter(|named| *named == connection.admin_addresses() && named.split(',').any(has_port))?;
    let members = discovery::reachable_members(connection);
    members.iter().find(|member| member.role() == "leader").map(cluster_status::address)
}

#[derive(Serialize)]
struct NewLeader {
    leader: i64,
}

/// Posts the command to each named server until one accepts it. If all are followers and `may_search` is set,
/// finds the leader and posts the command there. Returns the id of the new leader.
fn hand_over(arguments: &AdminAccess, may_search: bool) -> Result<i64, ToolError> {
    let mut remote = Remote::new(&arguments.connection)?;
    let target = arguments.path_of(HANDOVER);
    // A follower replies with 409 Conflict.
    let (mut reasons, mut followers, mut is_refused) = (Vec::new(), 0, false);
    for _ in 0..remote.server_count() {
        match remote.post(&target).map(|fields| fields["leader_id"].as_i64()) {
            Ok(Some(leader)) => return Ok(leader),
            Ok(None) => reasons.push("a server's answer names no leader: it is no AdminServer".to_owned()),
            Err((Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN), reason)) => {
                is_refused = true;
                reasons.push(reason);
            }
            Err((Some(StatusCode::METHOD_NOT_ALLOWED), reason)) => {
                reasons.push(format!("{reason} (this server cannot hand over: it is Apache's or an older zkfast. Restart it instead)"));
            }
            // This server was the leader. Trying further servers could make its successor hand over too.
            Err((Some(StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT), reason)) => {
                return Err(ToolError::Failed(reason));
            }
            Err((status, reason)) => {
                followers += usize::from(status == Some(StatusCode::CONFLICT));
                reasons.push(reason);
            }
        }
        remote.next_server();
    }
    // Search only if all servers have replied as followers. One without a reply may have handed over.
    if may_search
        && followers == remote.server_count()
        && let Some(leader) = find_leader(&arguments.connection)
    {
        let connection = discovery::with_servers(&arguments.connection, vec![leader]);
        return hand_over(&AdminAccess { connection, ..arguments.clone() }, false);
    }
    if is_refused {
        return Err(ToolError::Failed(with_advice(&reasons, "\n")));
    }
    Err(ToolError::Failed(format!(
        "no leader has handed over. --server must include the leader, or be the client address of one running member.\n{}",
        reasons.join("\n")
    )))
}
