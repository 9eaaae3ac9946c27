//! The command `sessions`: the top sessions in a chosen order, such as by request rate. It is zkfast's own.
//!
//! Every server has all global sessions and their ephemerals. It has the address, identities, request rate and watches only of
//! those that are connected to it.
//!
//! The rates come from two scans of the connections, and from the connections that end between them. A
//! listing holds three counters for each connection, a row for each address and twice the requested rows.
//! One listing runs at a time.

use super::{
    Service,
    commands::NOT_SERVING,
    content::{Answer, HttpError, text},
    guard::HttpCall,
    query::Query,
};
use crate::{
    metrics::four_letter::Word,
    runtime::{
        reply_address::ConnectionId,
        session_scan::{EndedConnections, OperatorTask, ScanPiece, ScannedConnection, ScannedSession},
    },
};
use hyper::StatusCode;
use serde::Serialize;
use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};
use zkfast_host::admin::{
    routes::SESSIONS,
    session_list::{
        AddressLoad, AddressRanking, ClientFilter, LIMIT_DEFAULT, LIMIT_MAX, ListedConnection, ListedSession,
        SessionOrder, SessionRanking, per_second,
    },
};
use zkfast_wire::{Ensemble, Id};

/// The time over which requests are counted.
const RATE_WINDOW: Duration = Duration::from_secs(1);
/// Clients choose their identities, so a row shows only so many, and so many characters of each.
const IDENTITIES_MAX: usize = 8;
const IDENTITY_CHARS_MAX: usize = 128;

/// `GET /commands/sessions?sort=rate&limit=100&filter=TEXT&addresses=opened`. Identities are not public, so
/// the caller must be an administrator.
pub(crate) async fn answer(call: HttpCall<'_>) -> Result<Answer, HttpError> {
    call.administrator().await?;
    let wanted = WantedListing::parse(call.query).map_err(|message| (StatusCode::BAD_REQUEST, message))?;
    let body =
        list(call.service, &wanted).await.map_err(|message| (StatusCode::SERVICE_UNAVAILABLE, message))?;
    Ok(text(StatusCode::OK, "application/json", body))
}

struct WantedListing {
    order: SessionOrder,
    /// `None` if no addresses are wanted.
    address_order: Option<SessionOrder>,
    limit: usize,
    filter: ClientFilter,
}

impl WantedListing {
    fn parse(query: &Query) -> Result<Self, String> {
        let order = |name, is_by_address| {
            let parse = |text: &str| Ok::<_, String>(text.parse::<SessionOrder>()?.check(is_by_address)?);
            query.get(name).map(parse).transpose()
        };
        let limit = query.get("limit").map_or(Some(LIMIT_DEFAULT), |text| text.parse().ok());
        let limit = limit.filter(|limit| (1..=LIMIT_MAX).contains(limit));
        Ok(Self {
            order: order("sort", false)?.unwrap_or_default(),
            address_order: order("addresses", true)?,
            limit: limit.ok_or_else(|| format!("limit must be a number from 1 to {LIMIT_MAX}"))?,
            filter: ClientFilter::new(query.get("filter").unwrap_or_default()),
        })
    }
}

/// The counters of each connection when it was last seen: opened sessions, requests and bytes.
#[derive(Default)]
struct LastCounters(HashMap<ConnectionId, [u64; 3]>);

impl LastCounters {
    /// The connection's new sessions, requests and bytes since it was last seen, or else since it began.
    fn advance(&mut self, connection: &ScannedConnection) -> [u64; 3] {
        let now =
            [connection.has_opened_session.into(), connection.status.received, connection.traffic_bytes];
        let before = self.0.insert(connection.id, now).unwrap_or_default();
        // The count of requests starts again after `crst`.
        std::array::from_fn(|at| now[at].checked_sub(before[at]).unwrap_or(now[at]))
    }
}

async fn list(service: &Service, wanted: &WantedListing) -> Result<String, String> {
    let _lock = service.session_listing.lock().await;
    let status = service.setup.registry.status(Word::Ruok);
    let server = status.settings.server_id.0;
    let (mut last_counters, begun) = (LastCounters::default(), Instant::now());
    scan(service, |row| row.connection.iter().for_each(|found| _ = last_counters.advance(found))).await?;
    // Collect ended connections only after the first scan. One that the scan has not seen would count with
    // all requests since it was opened.
    let ended = Arc::new(EndedConnections::default());
    if wanted.address_order.is_some() {
        service.run_task(OperatorTask::ReportEnds(Arc::downgrade(&ended))).await?;
    }
    tokio::time::sleep(RATE_WINDOW.saturating_sub(begun.elapsed())).await;
    let seconds = begun.elapsed().as_secs_f64();
    let mut sessions = SessionRanking::new(wanted.order, wanted.limit);
    let mut addresses = AddressRanking::default();
    let mut add = |row: ScannedSession, is_open: bool| {
        let (timeout_ms, ephemerals) = (row.timeout_ms.unsigned_abs().into(), row.ephemerals as u64);
        let listed = |connection| ListedSession { id: row.id, timeout_ms, ephemerals, connection };
        let Some(found) = &row.connection else {
            if wanted.filter.selects(row.id, None, &[]) {
                sessions.add(listed(None));
            }
            return;
        };
        let (address, identities, watches) =
            (address_of(found), names(&found.identities), found.watches as u64);
        if !wanted.filter.selects(row.id, Some(address), &identities) {
            return;
        }
        let [opened, requests, bytes] = last_counters.advance(found);
        let load = AddressLoad {
            connections: is_open.into(),
            opened_per_second: opened,
            requests_per_second: requests,
            bytes_per_second: bytes,
            watches,
            ephemerals: if found.is_serving { ephemerals } else { 0 },
        };
        addresses.add(address.ip(), load);
        if found.is_serving {
            sessions.add(listed(Some(ListedConnection {
                server,
                address,
                identities,
                requests_per_second: per_second(requests, seconds),
                bytes_per_second: per_second(bytes, seconds),
                watches,
            })));
        }
    };
    scan(service, |row| add(row, true)).await?;
    ended.take().into_iter().for_each(|row| add(row, false));
    let ensemble = status.quorum.and_then(|quorum| Ensemble::parse(&quorum.membership).ok());
    let members: Vec<i64> = ensemble.iter().flat_map(|all| &all.members).map(|member| member.id.0).collect();
    let (rows, is_cut) = sessions.finish();
    let mut lists = json_list("sessions", "is_cut", is_cut, &rows);
    if let Some(order) = wanted.address_order {
        addresses.divide_rates(seconds);
        let (rows, is_cut) = addresses.finish(order, wanted.limit);
        lists += &json_list("addresses", "are_addresses_cut", is_cut, &rows);
    }
    Ok(format!(
        "{{\"server_id\":{server},\"members\":{members:?},\"is_console_writable\":{},{lists}\
         \"command\":\"{SESSIONS}\",\"error\":null}}\n",
        service.cfg.admin.is_writable,
    ))
}

/// The two fields of a list, with one row on each line.
fn json_list(name: &str, cut_name: &str, is_cut: bool, rows: &[impl Serialize]) -> String {
    let rows = rows.iter().map(|row| serde_json::to_string(row).expect("all keys are strings"));
    let rows = Vec::from_iter(rows).join(",\n");
    format!("\"{cut_name}\":{is_cut},\"{name}\":[\n{rows}\n],")
}

/// Visits every session and every connection, one piece at a time.
pub(crate) async fn scan(service: &Service, mut visit: impl FnMut(ScannedSession)) -> Result<(), String> {
    for number in 0.. {
        let piece = Arc::new(ScanPiece::new(number));
        service.run_task(OperatorTask::Scan(Arc::clone(&piece))).await?;
        piece.rows().drain(..).for_each(&mut visit);
        if !piece.has_more() {
            break;
        }
    }
    // A server that has lost its role has closed its connections, and its tree may be out of date.
    if service.setup.registry.is_serving() { Ok(()) } else { Err(NOT_SERVING.to_owned()) }
}

/// The client's address, as IPv4 if it is one.
pub(crate) fn address_of(connection: &ScannedConnection) -> SocketAddr {
    SocketAddr::new(connection.status.peer.ip().to_canonical(), connection.status.peer.port())
}

/// The identities as `scheme:name`, without the hashes of passwords, and without the address that every client has.
pub(crate) fn names(identities: &[Id<'_>]) -> Vec<String> {
    let name = |id: &Id<'_>| {
        let name = match &*id.scheme {
            "super" => return "super".to_owned(),
            "digest" => id.id.split(':').next().unwrap_or_default(),
            _ => &id.id,
        };
        match name.char_indices().nth(IDENTITY_CHARS_MAX) {
            Some((end, _)) => format!("{}:{}...", id.scheme, &name[..end]),
            None => format!("{}:{name}", id.scheme),
        }
    };
    let mut authenticated = identities.iter().filter(|id| id.scheme != "ip");
    let mut names: Vec<String> = authenticated.by_ref().take(IDENTITIES_MAX).map(name).collect();
    names.extend(authenticated.next().map(|_| "...".to_owned()));
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a hash is shown, from which the password can be guessed offline; or a client makes its row megabytes long.
    #[test]
    fn identities_have_no_hashes_and_are_bounded() {
        let ids = [("ip", "::1"), ("digest", "ann:aGFzaA=="), ("super", ""), ("x509", "CN=a:b")];
        assert_eq!(
            names(&ids.map(|(scheme, id)| Id::new(scheme, id))),
            ["digest:ann", "super", "x509:CN=a:b"]
        );
        let long = "ü".repeat(1000);
        let mut expected = vec![format!("sasl:{}...", "ü".repeat(IDENTITY_CHARS_MAX)); IDENTITIES_MAX];
        expected.push("...".to_owned());
        assert_eq!(names(&vec![Id::new("sasl", &long); 100]), expected);
    }
}
