//! A client core's part in the operator's tasks: listing sessions, and shedding connections.

use crate::{
    clients::{
        connection::{Connections, Phase, close::Disconnect},
        replies::ReplyWriter,
        watches::registry::WatchRegistry,
    },
    runtime::session_scan::{ScanPiece, ScannedConnection, ScannedSession},
};
use std::sync::Arc;

#[cold]
pub(super) fn scan(connections: &mut Connections, watches: &WatchRegistry, piece: &ScanPiece) {
    let slots = piece.claim_range(connections.slot_count());
    let row = |slot: usize| {
        let connection = connections.at(slot as u32).filter(|found| found.phase() == Phase::Serving)?;
        Some(ScannedSession {
            id: connection.session,
            timeout_ms: connection.timeout_ms,
            ephemerals: 0,
            connection: Some(ScannedConnection {
                id: connection.id,
                peer: connection.peer,
                identities: Arc::clone(&connection.identities),
                received: connection.stats.received,
                watches: watches.table().count_of(connection.id.slot),
            }),
        })
    };
    let rows: Vec<_> = slots.filter_map(row).collect();
    piece.rows().extend(rows);
}

/// Decides for each connection by itself, as Apache does (`ServerCnxnFactory.shedConnections`). The sessions stay.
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
