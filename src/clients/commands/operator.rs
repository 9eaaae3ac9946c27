//! A client core's part in the operator's tasks: listing sessions, and shedding connections.

use crate::{
    clients::{
        connection::{Connection, Connections, Phase, close::Disconnect},
        replies::ReplyWriter,
        watches::registry::WatchRegistry,
    },
    metrics::{
        four_letter,
        snapshot::{ConnectionStatus, SessionStatus},
    },
    runtime::session_scan::{ScanPiece, ScannedConnection, ScannedSession},
};
use std::sync::Arc;
use zkfast_wire::{OpCode, SessionId};

/// The bits of Java's `SelectionKey`, which `cons` shows as a connection's interest set.
const OP_READ: u32 = 1;
const OP_WRITE: u32 = 4;

/// Adds a row to `piece` for each connection in the range of slots that the piece covers.
#[cold]
pub(super) fn scan(connections: &mut Connections, watches: &WatchRegistry, piece: &ScanPiece) {
    let slots = piece.claim_range(connections.slot_count());
    let rows: Vec<_> = slots
        .filter_map(|slot| Some(row(connections.at(slot as u32)?, watches.table().count_of(slot as u32))))
        .collect();
    piece.rows().extend(rows);
}

/// The row of one connection, which has this number of watches.
#[cold]
pub(crate) fn row(connection: &Connection, watches: usize) -> ScannedSession {
    ScannedSession {
        id: connection.session,
        timeout_ms: connection.timeout_ms,
        ephemerals: 0,
        connection: Some(ScannedConnection {
            id: connection.id,
            status: status(connection),
            is_serving: connection.phase() == Phase::Serving,
            has_opened_session: connection.session != SessionId(0) && connection.resumed.is_none(),
            identities: Arc::clone(&connection.identities),
            traffic_bytes: connection.traffic_bytes,
            watches,
        }),
    }
}

/// Closes each connection with a probability of `percentage`, as Apache does
/// (`ServerCnxnFactory.shedConnections`). The sessions stay. Returns the number of closed connections.
#[cold]
pub(super) fn shed(connections: &mut Connections, replies: &mut ReplyWriter, percentage: u8) -> usize {
    let mut count = 0;
    for connection in connections.iter().filter(|connection| !connection.is_ending()) {
        if fastrand::u8(..100) < percentage {
            replies.disconnect(connection, Disconnect::Shed);
            count += 1;
        }
    }
    count
}

/// The connection's line in `cons`.
pub(super) fn status(connection: &Connection) -> ConnectionStatus {
    let stats = &connection.stats;
    let ms = |ns: u64| ns / 1_000_000;
    ConnectionStatus {
        peer: connection.peer,
        interest: match (connection.phase(), connection.output.is_empty()) {
            (Phase::Collecting | Phase::Finishing | Phase::Dead, _) => 0,
            (_, true) => OP_READ,
            (_, false) => OP_READ | OP_WRITE,
        },
        outstanding: connection.outstanding.len() as u64,
        received: stats.received,
        sent: stats.sent,
        is_secure: connection.is_secure,
        session: (connection.session != SessionId(0)).then(|| SessionStatus {
            id: connection.session,
            last_operation: OpCode::from_i32(stats.last_op).map_or("NA", four_letter::operation_name),
            established_ms: connection.activity.accepted_wall_ms,
            timeout_ms: connection.timeout_ms.unsigned_abs(),
            last_xid: stats.last_cxid.into(),
            last_zxid: stats.last_zxid,
            last_response_ms: ms(stats.last_response_ns),
            latency_ms: [
                ms(stats.last_latency_ns),
                ms(stats.min_latency_ns),
                ms(stats.latency_sum_ns.checked_div(stats.latency_count).unwrap_or(0)),
                ms(stats.max_latency_ns),
            ],
        }),
    }
}
