//! The operator's tasks that visit all client cores in a [`Gather`](super::gather::Gather): listing sessions,
//! shedding connections, and reserving a session that is to be closed.
//!
//! The AdminServer requests a listing one [`ScanPiece`] at a time. The cores and the pipeline keep no state
//! between two pieces.

use super::reply_address::ConnectionId;
use crate::metrics::{mutex::locked, snapshot::ConnectionStatus};
use std::{
    ops::Range,
    sync::{
        Arc, Mutex, MutexGuard, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};
use zkfast_wire::{Id, SessionId};

/// One piece covers this many connection slots of each core, and this many sessions of the tree.
const PIECE_ROWS: usize = 1024;
/// The memory for the connections that end during one listing: about 25,000 of them.
const ENDED_BYTES_MAX: usize = 8 << 20;

/// A task of the AdminServer for all client cores.
#[derive(Debug)]
pub enum OperatorTask {
    /// Collect one piece of the listing of sessions.
    Scan(Arc<ScanPiece>),
    /// Add each connection that ends to this list, until the list is dropped.
    ReportEnds(Weak<EndedConnections>),
    /// Close each connection with this probability, and count the closed ones.
    Shed { percentage: u8, count: Arc<AtomicUsize> },
    /// Keep the session's client from resuming it on this server, until the reservation is dropped.
    Reserve(Weak<SessionReservation>),
}

/// A session that the AdminServer is about to resume and close. Without a reservation:
///
/// 1. The AdminServer's resumption disconnects the client, and waits for the client's earlier writes.
/// 2. The client reconnects at once, and its resumption disconnects the AdminServer.
/// 3. Each retry ends in the same way.
#[derive(Debug)]
pub struct SessionReservation {
    pub session: SessionId,
    /// The only password that resumes the session meanwhile.
    pub password: [u8; 16],
}

/// A session, as the listing collects it. A connection without a session has a row too, with the id 0.
#[derive(Debug)]
pub struct ScannedSession {
    pub id: SessionId,
    pub timeout_ms: i32,
    /// Zero until the pipeline has counted them.
    pub ephemerals: usize,
    /// `None` if the session has no connection to this server.
    pub connection: Option<ScannedConnection>,
}

#[derive(Debug)]
pub struct ScannedConnection {
    pub id: ConnectionId,
    pub status: ConnectionStatus,
    /// False before its handshake and while it closes. Its session then has another row, if it exists.
    pub is_serving: bool,
    /// Whether its session was new, and not resumed.
    pub has_opened_session: bool,
    /// These include the hashes of passwords.
    pub identities: Arc<[Id<'static>]>,
    /// Received and sent.
    pub traffic_bytes: u64,
    pub watches: usize,
}

/// The connections that have ended during a listing, and their memory in bytes. No scan would find a client
/// that uses each connection for a few milliseconds.
#[derive(Debug, Default)]
pub struct EndedConnections(Mutex<(Vec<ScannedSession>, usize)>);

impl EndedConnections {
    /// Adds a row, unless that would exceed `ENDED_BYTES_MAX`.
    pub fn push(&self, row: ScannedSession) {
        let identities = row.connection.iter().flat_map(|found| found.identities.iter());
        let identity_bytes: usize = identities.map(|id| size_of_val(id) + id.id.len()).sum();
        let bytes = size_of_val(&row) + identity_bytes;
        let (rows, used_bytes) = &mut *locked(&self.0);
        if *used_bytes + bytes <= ENDED_BYTES_MAX {
            *used_bytes += bytes;
            rows.push(row);
        }
    }

    pub fn take(&self) -> Vec<ScannedSession> {
        std::mem::take(&mut locked(&self.0).0)
    }
}

#[derive(Debug)]
pub struct ScanPiece {
    number: usize,
    has_more: AtomicBool,
    rows: Mutex<Vec<ScannedSession>>,
}

impl ScanPiece {
    /// An empty piece. The first has the number 0.
    pub fn new(number: usize) -> Self {
        Self { number, has_more: AtomicBool::new(false), rows: Mutex::default() }
    }

    /// The indices that this piece covers in a table of `length` entries. Notes whether the table has entries after them.
    pub fn claim_range(&self, length: usize) -> Range<usize> {
        let (start, end) = (self.number * PIECE_ROWS, (self.number + 1) * PIECE_ROWS);
        self.has_more.fetch_or(length > end, Relaxed);
        start.min(length)..end.min(length)
    }

    /// Whether another piece is needed.
    pub fn has_more(&self) -> bool {
        self.has_more.load(Relaxed)
    }

    pub fn rows(&self) -> MutexGuard<'_, Vec<ScannedSession>> {
        locked(&self.rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: short connections with long names fill the memory, or displace those of other clients.
    #[test]
    fn ended_connections_are_bounded() {
        let row = |name_bytes: usize| ScannedSession {
            id: SessionId(1),
            timeout_ms: 0,
            ephemerals: 0,
            connection: Some(ScannedConnection {
                id: ConnectionId { core: 0, slot: 0, generation: 0 },
                status: ConnectionStatus::unused(1),
                is_serving: false,
                has_opened_session: true,
                identities: Arc::new([Id::new("digest", &"a".repeat(name_bytes)).into_owned()]),
                traffic_bytes: 0,
                watches: 0,
            }),
        };
        for (name_bytes, count, kept) in [(1 << 20, 20, 8..9), (10, 100_000, 25_000..50_000)] {
            let ended = EndedConnections::default();
            (0..count).for_each(|_| ended.push(row(name_bytes)));
            ended.push(row(10));
            let count = ended.take().len();
            assert!(kept.contains(&count), "{count} rows of {name_bytes} bytes");
        }
    }
}
