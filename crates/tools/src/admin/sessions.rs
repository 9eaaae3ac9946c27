//! `zkfast sessions`: lists the sessions of an ensemble, and closes them, through the members' AdminServers.

use super::{
    arguments::{AdminAccess, SessionsArguments, SessionsVerb},
    discovery,
    remote::{CommandFailure, NEEDS_ADMINISTRATOR, Remote},
};
use crate::{
    connection::ConnectionOptions, error::ToolError, files::output::Printer, status::cluster_status,
    text::table::render,
};
use hyper::StatusCode;
use serde_json::{Value, json};
use std::{collections::BTreeSet, process::ExitCode};
use zkfast_host::{
    admin::{
        routes::{CLOSE_SESSION, SESSIONS},
        session_list::{ListedConnection, ListedSession, SessionOrder, SessionRanking},
    },
    parallel::in_parallel,
    text::printable,
};
use zkfast_wire::SessionId;

/// The exit code of a listing that lacks the connections of some member.
const INCOMPLETE: u8 = 3;

/// # Errors
/// No server has answered, or the options are unusable.
pub(crate) fn run(arguments: &SessionsArguments) -> Result<ExitCode, ToolError> {
    match &arguments.verb {
        SessionsVerb::List { sort, limit, access } => list(access, *sort, (*limit).into()),
        SessionsVerb::Close { ids, access } => close(access, ids),
    }
}

/// The members beside `known`, if the servers were named by their client addresses and there are any.
fn other_members(connection: &ConnectionOptions, known: &BTreeSet<i64>) -> Option<ConnectionOptions> {
    if connection.names_admin_servers() {
        return None;
    }
    let members = discovery::reachable_members(connection);
    let others = members.iter().filter(|member| !known.contains(&member.target.id.0));
    let addresses: Vec<String> = others.map(cluster_status::address).collect();
    (!addresses.is_empty()).then(|| discovery::with_servers(connection, addresses))
}

fn explain((status, reason): CommandFailure) -> String {
    match status {
        Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
            format!("{reason}.\n{NEEDS_ADMINISTRATOR}")
        }
        _ if status == Some(StatusCode::METHOD_NOT_ALLOWED) || reason.contains("Unknown command") => {
            format!("{reason} (this server is Apache's or an older zkfast)")
        }
        _ => reason,
    }
}

/// The replies of the members, merged.
struct MergedListing {
    ranking: SessionRanking,
    is_cut: bool,
    answered: BTreeSet<i64>,
    members: BTreeSet<i64>,
    failures: BTreeSet<String>,
}

impl MergedListing {
    /// Asks all servers at once, because each counts requests for a second.
    fn ask(&mut self, connection: &ConnectionOptions, target: &str) -> Result<(), ToolError> {
        for outcome in in_parallel(Remote::each(connection)?, |remote| remote.query(target)) {
            match outcome {
                Ok(reply) => self.add(&reply),
                Err(failure) => _ = self.failures.insert(explain(failure)),
            }
        }
        Ok(())
    }

    fn add(&mut self, reply: &Value) {
        let (Some(server), Some(rows)) = (reply["server_id"].as_i64(), reply["sessions"].as_array()) else {
            self.failures.insert("a server's answer lists no sessions: it is no AdminServer".to_owned());
            return;
        };
        self.answered.insert(server);
        self.members.extend(reply["members"].as_array().into_iter().flatten().filter_map(Value::as_i64));
        self.is_cut |= reply["is_cut"] == true;
        rows.iter().filter_map(ListedSession::from_json).for_each(|row| self.ranking.add(row));
    }

    fn missing(&self) -> Vec<i64> {
        self.members.difference(&self.answered).copied().collect()
    }
}

fn list(access: &AdminAccess, order: SessionOrder, limit: usize) -> Result<ExitCode, ToolError> {
    let target = format!("{}?sort={}&limit={limit}", access.path_of(SESSIONS), order.name());
    let mut listing = MergedListing {
        ranking: SessionRanking::new(order, limit),
        is_cut: false,
        answered: BTreeSet::new(),
        members: BTreeSet::new(),
        failures: BTreeSet::new(),
    };
    listing.ask(&access.connection, &target)?;
    if (listing.answered.is_empty() || !listing.missing().is_empty())
        && let Some(others) = other_members(&access.connection, &listing.answered)
    {
        listing.ask(&others, &target)?;
    }
    let (missing, failures) = (listing.missing(), Vec::from_iter(listing.failures));
    if listing.answered.is_empty() {
        return Err(ToolError::Failed(format!(
            "no server has listed its sessions.\n{}",
            failures.join("\n")
        )));
    }
    let (rows, is_cut) = listing.ranking.finish();
    let is_cut = is_cut || listing.is_cut;
    let sessions: Vec<Value> = rows.iter().map(ListedSession::to_json).collect();
    let mut printer = Printer::new(access.format);
    let fields = json!({ "sessions": sessions, "is_cut": is_cut, "missing_servers": missing });
    printer.result(table(&rows).trim_end(), &fields)?;
    if is_cut {
        printer.note(format_args!(
            "these are the first {limit} sessions by {}; --limit shows more",
            order.name()
        ));
    }
    failures.iter().for_each(|failure| printer.note(format_args!("warning: {failure}")));
    for server in &missing {
        printer.note(format_args!(
            "warning: server {server} has not listed its connections, so its sessions are shown without address, identities, rate \
             and watches. If it runs zkfast on another host, set admin.serverAddress there, and name it in --server or \
             --admin-server"
        ));
    }
    Ok(if missing.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(INCOMPLETE) })
}

fn table(rows: &[ListedSession]) -> String {
    let head = ["SESSION", "SERVER", "ADDRESS", "REQUESTS/S", "WATCHES", "EPHEMERALS", "IDENTITIES"];
    let line = |row: &ListedSession| {
        let cell = |text: fn(&ListedConnection) -> String| {
            row.connection
                .as_ref()
                .map(text)
                .filter(|text| !text.is_empty())
                .unwrap_or_else(|| "-".to_owned())
        };
        [
            row.id.to_string(),
            cell(|found| found.server.to_string()),
            cell(|found| found.address.to_string()),
            cell(|found| found.requests_per_second.to_string()),
            cell(|found| found.watches.to_string()),
            row.ephemerals.to_string(),
            cell(|found| printable(&found.identities.join(" "))),
        ]
    };
    render("", &Vec::from_iter([head.map(str::to_owned)].into_iter().chain(rows.iter().map(line))))
}

fn close(access: &AdminAccess, ids: &[SessionId]) -> Result<ExitCode, ToolError> {
    let named = Remote::each(&access.connection)?;
    let mut others = None;
    let (mut closed, mut failed) = (Vec::new(), Vec::new());
    let mut printer = Printer::new(access.format);
    for id in ids {
        let target = format!("{}?session={id}", access.path_of(CLOSE_SESSION));
        let mut failures = Vec::new();
        let mut is_closed = close_through(&named, &target, &mut failures);
        // Any zkfast member closes a global session, but only its own server has a local one.
        if !is_closed {
            if others.is_none() {
                let found = other_members(&access.connection, &BTreeSet::new());
                others = Some(found.as_ref().map(Remote::each).transpose()?.unwrap_or_default());
            }
            let is_new = |other: &&Remote| named.iter().all(|remote| remote.url() != other.url());
            is_closed = close_through(others.iter().flatten().filter(is_new), &target, &mut failures);
        }
        if is_closed {
            closed.push(id.to_string());
        } else {
            printer.note(format_args!("session {id} was not closed.\n{}", failures.join("\n")));
            failed.push(json!({ "session": id.to_string(), "errors": failures }));
        }
    }
    if !closed.is_empty() || access.format.is_json() {
        let lines: Vec<String> = closed.iter().map(|id| format!("Closed session {id}.")).collect();
        printer.result(&lines.join("\n"), &json!({ "closed": closed, "failed": failed }))?;
    }
    Ok(if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Asks the servers in turn until one has closed the session. Returns whether one has.
fn close_through<'a>(
    remotes: impl IntoIterator<Item = &'a Remote>,
    target: &str,
    failures: &mut Vec<String>,
) -> bool {
    for remote in remotes {
        match remote.post(target) {
            Ok(reply) if reply["session"].is_string() => return true,
            Ok(_) => failures.push(format!("{}: this is no AdminServer", remote.url())),
            Err(failure) => failures.push(explain(failure)),
        }
    }
    false
}
