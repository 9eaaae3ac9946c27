//! `zkfast sessions`: lists the sessions of an ensemble, and closes them, through the members' AdminServers.

use super::{
    arguments::{AdminAccess, ListSelection, SessionsVerb},
    discovery,
    remote::{CommandFailure, Remote, with_advice},
};
use crate::{
    connection::ConnectionOptions, error::ToolError, files::output::Printer, status::cluster_status,
    text::table::render,
};
use hyper::StatusCode;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{collections::BTreeSet, process::ExitCode};
use zkfast_host::{
    admin::{
        routes::{CLOSE_SESSION, SESSIONS},
        session_list::{
            AddressRanking, ClientFilter, LIMIT_MAX, ListedAddress, ListedConnection, ListedSession,
            SessionOrder, SessionRanking,
        },
    },
    parallel::in_parallel,
    text::printable,
};
use zkfast_wire::SessionId;

/// The exit code of a listing that lacks the connections of some member.
const INCOMPLETE: u8 = 3;

pub(crate) fn run(verb: &SessionsVerb) -> Result<ExitCode, ToolError> {
    match verb {
        SessionsVerb::List { selection, access } => list(access, selection),
        SessionsVerb::Close { ids, access } => close(access, ids),
    }
}

/// Connection options for the members that are not in `known`. `None` if there are none, or if the user has
/// named AdminServers and no client ports.
fn other_members(connection: &ConnectionOptions, known: &BTreeSet<i64>) -> Option<ConnectionOptions> {
    if connection.uses_admin_server_option() {
        return None;
    }
    let members = discovery::reachable_members(connection);
    let others = members.iter().filter(|member| !known.contains(&member.target.id.0));
    let addresses: Vec<String> = others.map(cluster_status::address).collect();
    (!addresses.is_empty()).then(|| discovery::with_servers(connection, addresses))
}

fn explain((status, reason): CommandFailure) -> String {
    if status == Some(StatusCode::METHOD_NOT_ALLOWED) || reason.contains("Unknown command") {
        format!("{reason} (this server is Apache's or an older zkfast)")
    } else {
        reason
    }
}

#[derive(Serialize)]
struct ListJson<'a> {
    #[serde(flatten)]
    rows: ListedRows,
    is_cut: bool,
    missing_servers: &'a [i64],
}

#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum ListedRows {
    Sessions(Vec<ListedSession>),
    Addresses(Vec<ListedAddress>),
}

#[derive(Serialize)]
struct CloseJson<'a> {
    closed: &'a [String],
    failed: &'a [FailedClose],
}

#[derive(Serialize)]
struct FailedClose {
    session: String,
    errors: Vec<String>,
}

struct MergedListing {
    filter: ClientFilter,
    sessions: SessionRanking,
    /// `None` without `--by-address`.
    addresses: Option<AddressRanking>,
    /// Whether a member has left out rows because of the limit.
    is_cut: bool,
    /// The ids of the servers that have replied, and of all members that their replies name.
    answered: BTreeSet<i64>,
    members: BTreeSet<i64>,
    failures: BTreeSet<String>,
}

impl MergedListing {
    /// Queries all servers in parallel, because each measures its request rates for 1 s before it replies.
    fn query_all(&mut self, connection: &ConnectionOptions, target: &str) -> Result<(), ToolError> {
        for outcome in in_parallel(Remote::one_per_server(connection)?, |remote| remote.query(target)) {
            match outcome {
                Ok(reply) => self.add(&reply),
                Err(failure) => _ = self.failures.insert(explain(failure)),
            }
        }
        Ok(())
    }

    fn add(&mut self, reply: &Value) {
        let (name, cut_name) = if self.addresses.is_some() {
            ("addresses", "are_addresses_cut")
        } else {
            ("sessions", "is_cut")
        };
        let (Some(server), Some(rows)) = (reply["server_id"].as_i64(), reply[name].as_array()) else {
            self.failures
                .insert(format!("a server's answer lists no {name}: it is no AdminServer of this release"));
            return;
        };
        let is_new = self.answered.insert(server);
        self.members.extend(reply["members"].as_array().into_iter().flatten().filter_map(Value::as_i64));
        self.is_cut |= reply[cut_name] == true;
        if let Some(addresses) = &mut self.addresses {
            // A member that is named twice must not count twice.
            let rows = rows.iter().filter(|_| is_new).filter_map(|row| ListedAddress::deserialize(row).ok());
            rows.for_each(|row| addresses.add(row.address, row.load));
        } else {
            let rows = rows.iter().filter_map(|row| ListedSession::deserialize(row).ok());
            rows.filter(|row| self.filter.selects_row(row)).for_each(|row| self.sessions.add(row));
        }
    }

    fn missing(&self) -> Vec<i64> {
        self.members.difference(&self.answered).copied().collect()
    }
}

fn list(access: &AdminAccess, selection: &ListSelection) -> Result<ExitCode, ToolError> {
    let ListSelection { sort, limit, ref filter, by_address } = *selection;
    let (limit, filter) = (usize::from(limit), filter.as_deref().unwrap_or_default());
    let order = sort.unwrap_or(if by_address { SessionOrder::Opened } else { SessionOrder::Rate });
    let order =
        order.check(by_address).map_err(|words| ToolError::Usage(format!("{words}; see --by-address")))?;
    // With --by-address, the rows of all members are summed, so each member must return all of its rows.
    let (key, member_limit) = if by_address { ("addresses", LIMIT_MAX) } else { ("sort", limit) };
    let encoded = utf8_percent_encode(filter, NON_ALPHANUMERIC);
    let target =
        format!("{}?{key}={}&limit={member_limit}&filter={encoded}", access.path_of(SESSIONS), order.name());
    let mut listing = MergedListing {
        filter: ClientFilter::new(filter),
        sessions: SessionRanking::new(order, limit),
        addresses: by_address.then(AddressRanking::default),
        is_cut: false,
        answered: BTreeSet::new(),
        members: BTreeSet::new(),
        failures: BTreeSet::new(),
    };
    let mut printer = Printer::new(access.format);
    printer.stage("querying the servers", None);
    listing.query_all(&access.connection, &target)?;
    if (listing.answered.is_empty() || !listing.missing().is_empty())
        && let Some(others) = other_members(&access.connection, &listing.answered)
    {
        listing.query_all(&others, &target)?;
    }
    let (missing, failures) = (listing.missing(), Vec::from_iter(listing.failures));
    if listing.answered.is_empty() {
        return Err(ToolError::Failed(format!(
            "no server has listed its sessions.\n{}",
            with_advice(&failures, "\n")
        )));
    }
    let (name, text, rows, is_cut) = if let Some(addresses) = listing.addresses {
        let (rows, is_cut) = addresses.finish(order, limit);
        ("addresses", address_table(&rows), ListedRows::Addresses(rows), is_cut)
    } else {
        let (rows, is_cut) = listing.sessions.finish();
        ("sessions", session_table(&rows), ListedRows::Sessions(rows), is_cut)
    };
    let is_cut = is_cut || listing.is_cut;
    printer.result(text.trim_end(), &ListJson { rows, is_cut, missing_servers: &missing })?;
    if is_cut {
        printer
            .note(format_args!("these are the first {limit} {name} by {}; --limit shows more", order.name()));
    }
    if !failures.is_empty() {
        printer.note(format_args!("warning: {}", with_advice(&failures, "\n")));
    }
    for server in &missing {
        printer.note(format_args!(
            "warning: server {server} has not listed its connections, so the addresses, identities, rates and watches of its \
             clients are missing. If it runs zkfast on another host, set admin.serverAddress there, and name it in --server or \
             --admin-server"
        ));
    }
    Ok(if missing.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(INCOMPLETE) })
}

fn address_table(rows: &[ListedAddress]) -> String {
    let head = ["ADDRESS", "CONNECTIONS", "OPENED/S", "REQUESTS/S", "BYTES/S", "WATCHES", "EPHEMERALS"];
    let line = |ListedAddress { address, load }: &ListedAddress| {
        [
            address.to_string(),
            load.connections.to_string(),
            load.opened_per_second.to_string(),
            load.requests_per_second.to_string(),
            load.bytes_per_second.to_string(),
            load.watches.to_string(),
            load.ephemerals.to_string(),
        ]
    };
    render("", &Vec::from_iter([head.map(str::to_owned)].into_iter().chain(rows.iter().map(line))))
}

fn session_table(rows: &[ListedSession]) -> String {
    let head =
        ["SESSION", "SERVER", "ADDRESS", "REQUESTS/S", "BYTES/S", "WATCHES", "EPHEMERALS", "IDENTITIES"];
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
            cell(|found| found.bytes_per_second.to_string()),
            cell(|found| found.watches.to_string()),
            row.ephemerals.to_string(),
            cell(|found| printable(&found.identities.join(" "))),
        ]
    };
    render("", &Vec::from_iter([head.map(str::to_owned)].into_iter().chain(rows.iter().map(line))))
}

fn close(access: &AdminAccess, ids: &[SessionId]) -> Result<ExitCode, ToolError> {
    let named = Remote::one_per_server(&access.connection)?;
    let mut others = None;
    let (mut closed, mut failed) = (Vec::new(), Vec::new());
    let mut printer = Printer::new(access.format);
    printer.stage("closing the sessions", None);
    for id in ids {
        let target = format!("{}?session={id}", access.path_of(CLOSE_SESSION));
        let mut failures = Vec::new();
        let mut is_closed = close_through(&named, &target, &mut failures);
        // Any zkfast member can close a global session, but only the owning server can close a local session.
        if !is_closed {
            if others.is_none() {
                let found = other_members(&access.connection, &BTreeSet::new());
                others = Some(found.as_ref().map(Remote::one_per_server).transpose()?.unwrap_or_default());
            }
            let is_new = |other: &&Remote| named.iter().all(|remote| remote.url() != other.url());
            is_closed = close_through(others.iter().flatten().filter(is_new), &target, &mut failures);
        }
        if is_closed {
            closed.push(id.to_string());
        } else {
            printer.note(format_args!("session {id} was not closed.\n{}", with_advice(&failures, "\n")));
            failed.push(FailedClose { session: id.to_string(), errors: failures });
        }
    }
    if !closed.is_empty() || access.format.is_json() {
        let lines: Vec<String> = closed.iter().map(|id| format!("Closed session {id}.")).collect();
        printer.result(&lines.join("\n"), &CloseJson { closed: &closed, failed: &failed })?;
    }
    Ok(if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Tries the servers in turn until one has closed the session. Returns whether one has.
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
