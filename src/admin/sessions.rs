//! The command `sessions`: the first sessions in some order. It is zkfast's own.
//!
//! Every server has all global sessions and their ephemerals. It has the address, identities, request rate and watches only of
//! those that are connected to it.
//!
//! The request rate comes from two scans of the connections, so requests pay nothing for it. A listing holds one counter for each
//! connection and twice the requested rows, and one listing runs at a time.

use super::{
    Service,
    commands::{NOT_SERVING, refusal},
    content::{Answer, json, text},
    guard::HttpCall,
};
use crate::{
    metrics::four_letter::Word,
    runtime::session_scan::{OperatorTask, ScanPiece, ScannedSession},
};
use hyper::StatusCode;
use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};
use zkfast_host::admin::{
    routes::SESSIONS,
    session_list::{LIMIT_DEFAULT, LIMIT_MAX, ListedConnection, ListedSession, SessionOrder, SessionRanking},
};
use zkfast_wire::{Ensemble, Id};

/// The time over which requests are counted.
const RATE_WINDOW: Duration = Duration::from_secs(1);
/// Clients choose their identities, so a row shows only so many, and so many characters of each.
const IDENTITIES_MAX: usize = 8;
const IDENTITY_CHARS_MAX: usize = 128;

/// `GET /commands/sessions?sort=rate&limit=100`. Identities are not public, so the caller must be an administrator.
pub(super) async fn answer(call: HttpCall<'_>) -> Answer {
    let HttpCall { service, query, .. } = call;
    let refuse = |status, words: String| json(status, &refusal(SESSIONS, words));
    if let Err((status, words)) = call.administrator().await {
        return refuse(status, words.to_owned());
    }
    let order = match query.get("sort").map_or(Ok(SessionOrder::default()), str::parse) {
        Ok(order) => order,
        Err(words) => return refuse(StatusCode::BAD_REQUEST, words),
    };
    let limit = query.get("limit").map_or(Some(LIMIT_DEFAULT), |text| text.parse().ok());
    let Some(limit) = limit.filter(|limit| (1..=LIMIT_MAX).contains(limit)) else {
        return refuse(StatusCode::BAD_REQUEST, format!("limit must be a number from 1 to {LIMIT_MAX}"));
    };
    match list(service, SessionRanking::new(order, limit)).await {
        Ok(body) => text(StatusCode::OK, "application/json", body),
        Err(words) => refuse(StatusCode::SERVICE_UNAVAILABLE, words),
    }
}

async fn list(service: &Service, mut ranking: SessionRanking) -> Result<String, String> {
    let _turn = service.session_listing.lock().await;
    let status = service.sources.board.status(Word::Ruok);
    let server = status.settings.server_id.0;
    let (mut earlier, begun) = (HashMap::new(), Instant::now());
    scan(service, |row| earlier.extend(row.connection.map(|found| (found.id, found.received)))).await?;
    tokio::time::sleep(RATE_WINDOW.saturating_sub(begun.elapsed())).await;
    let seconds = begun.elapsed().as_secs_f64();
    scan(service, |row| {
        let connection = row.connection.map(|found| {
            // The count starts again after `crst`.
            let before = earlier.get(&found.id).filter(|before| **before <= found.received);
            ListedConnection {
                server,
                address: SocketAddr::new(found.peer.ip().to_canonical(), found.peer.port()),
                identities: names(&found.identities),
                requests_per_second: ((found.received - before.unwrap_or(&0)) as f64 / seconds).round()
                    as u64,
                watches: found.watches as u64,
            }
        });
        let (timeout_ms, ephemerals) = (row.timeout_ms.unsigned_abs().into(), row.ephemerals as u64);
        ranking.add(ListedSession { id: row.id, timeout_ms, ephemerals, connection });
    })
    .await?;
    let ensemble = status.quorum.and_then(|quorum| Ensemble::parse(&quorum.membership).ok());
    let members: Vec<i64> = ensemble.iter().flat_map(|all| &all.members).map(|member| member.id.0).collect();
    let (rows, is_cut) = ranking.finish();
    // Row by row: a tree of values for all rows would take ten times the memory of the text.
    let rows: Vec<String> = rows.into_iter().map(|row| row.to_json().to_string()).collect();
    Ok(format!(
        "{{\"server_id\":{server},\"members\":{members:?},\"is_console_writable\":{},\"is_cut\":{is_cut},\"sessions\":[\n{}\n],\
         \"command\":\"{SESSIONS}\",\"error\":null}}\n",
        service.keys.is_writable,
        rows.join(",\n")
    ))
}

/// Visits every session, one piece at a time.
async fn scan(service: &Service, mut visit: impl FnMut(ScannedSession)) -> Result<(), String> {
    for number in 0.. {
        let piece = Arc::new(ScanPiece::new(number));
        service.run_task(OperatorTask::Scan(Arc::clone(&piece))).await?;
        piece.rows().drain(..).for_each(&mut visit);
        if !piece.has_more() {
            break;
        }
    }
    // A server that has lost its role has closed its connections, and its tree may be out of date.
    if service.sources.board.is_serving() { Ok(()) } else { Err(NOT_SERVING.to_owned()) }
}

/// The identities as `scheme:name`, without the hashes of passwords, and without the address that every client has.
fn names(identities: &[Id<'_>]) -> Vec<String> {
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
    let mut proved = identities.iter().filter(|id| id.scheme != "ip");
    let mut names: Vec<String> = proved.by_ref().take(IDENTITIES_MAX).map(name).collect();
    names.extend(proved.next().map(|_| "...".to_owned()));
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
