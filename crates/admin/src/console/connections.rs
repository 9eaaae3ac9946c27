//! The console's list of connections. The server filters and truncates it, so that the page can poll it even
//! with 100,000 connections.

use crate::{
    Service,
    metrics::snapshot::ConnectionStatus,
    sessions::{address_of, names, scan},
};
use serde::Serialize;
use std::cmp::Reverse;
use zkfast_host::admin::session_list::{ClientFilter, LIMIT_DEFAULT};

/// A session's latencies are its last, minimum, mean and maximum.
const MEAN_LATENCY: usize = 2;

#[derive(Serialize)]
pub(super) struct BusiestConnections {
    connections: Vec<ConnectionRow>,
    connection_count: u64,
}

/// A `Connection` of `replies.d.ts`.
#[derive(Serialize)]
struct ConnectionRow {
    address: String,
    outstanding: u64,
    received: u64,
    sent: u64,
    session: Option<SessionFields>,
}

#[derive(Serialize)]
struct SessionFields {
    id: String,
    established_ms: i64,
    timeout_ms: u32,
    mean_latency_ms: u64,
    last_operation: &'static str,
}

/// The busiest connections that `filter` selects, and the number of all that it selects. Only a caller who
/// may see the users can filter by them.
pub(super) async fn list(
    service: &Service,
    filter: &str,
    may_see_users: bool,
) -> Result<BusiestConnections, String> {
    let (filter, mut rows, mut count) = (ClientFilter::new(filter), Vec::new(), 0_u64);
    let keep_busiest = |rows: &mut Vec<ConnectionStatus>| {
        rows.sort_unstable_by_key(|row| (Reverse((row.outstanding, row.received)), row.peer));
        rows.truncate(LIMIT_DEFAULT);
    };
    scan(service, |row| {
        let Some(found) = row.connection else { return };
        let users = if may_see_users { names(&found.identities) } else { Vec::new() };
        let peer = address_of(&found);
        if filter.selects(row.id, Some(peer), &users) {
            count += 1;
            rows.push(ConnectionStatus { peer, ..found.status });
        }
        if rows.len() == 2 * LIMIT_DEFAULT {
            keep_busiest(&mut rows);
        }
    })
    .await?;
    keep_busiest(&mut rows);
    let connections = rows.into_iter().map(|row| ConnectionRow {
        address: row.peer.to_string(),
        outstanding: row.outstanding,
        received: row.received,
        sent: row.sent,
        session: row.session.map(|session| SessionFields {
            id: session.id.to_string(),
            established_ms: session.established_ms,
            timeout_ms: session.timeout_ms,
            mean_latency_ms: session.latency_ms[MEAN_LATENCY],
            last_operation: session.last_operation,
        }),
    });
    Ok(BusiestConnections { connections: connections.collect(), connection_count: count })
}
