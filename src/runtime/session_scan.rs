//! The operator's tasks that travel round the client cores in a [`Gather`](super::gather::Gather): listing sessions, shedding
//! connections, and reserving a session that is to be closed.
//!
//! The AdminServer requests a listing one [`ScanPiece`] at a time. The cores and the pipeline keep no state between two pieces.

use super::reply_address::ConnectionId;
use crate::metrics::mutex::locked;
use std::{
    net::SocketAddr,
    ops::Range,
    sync::{
        Arc, Mutex, MutexGuard, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};
use zkfast_wire::{Id, SessionId};

/// The connection slots of each core, and the sessions of the tree, that one piece covers.
const PIECE_ROWS: usize = 1024;

/// A task of the AdminServer for all client cores.
#[derive(Debug)]
pub(crate) enum OperatorTask {
    /// Collect one piece of the listing of sessions.
    Scan(Arc<ScanPiece>),
    /// Close each connection with this probability, and count the closed ones.
    Shed { percentage: u8, count: Arc<AtomicUsize> },
    /// Keep the session's client from resuming it on this server, until the reservation is dropped.
    Reserve(Weak<SessionReservation>),
}

/// A session that the AdminServer is about to resume and close. Without a reservation:
///
/// 1. The AdminServer's resumption disconnects the client, and waits for the client's earlier writes.
/// 2. The client reconnects at once, and its resumption disconnects the AdminServer. 3. Each retry ends in the same way.
#[derive(Debug)]
pub(crate) struct SessionReservation {
    pub(crate) session: SessionId,
    /// The only password that resumes the session meanwhile.
    pub(crate) password: [u8; 16],
}

/// A session, as the listing collects it.
#[derive(Debug)]
pub(crate) struct ScannedSession {
    pub(crate) id: SessionId,
    pub(crate) timeout_ms: i32,
    /// Zero until the pipeline has counted them.
    pub(crate) ephemerals: usize,
    /// `None` if the session has no connection to this server.
    pub(crate) connection: Option<ScannedConnection>,
}

/// The connection of a [`ScannedSession`].
#[derive(Debug)]
pub(crate) struct ScannedConnection {
    pub(crate) id: ConnectionId,
    pub(crate) peer: SocketAddr,
    /// These include the hashes of passwords.
    pub(crate) identities: Arc<[Id<'static>]>,
    /// Packets received.
    pub(crate) received: u64,
    pub(crate) watches: usize,
}

/// One piece of a listing.
#[derive(Debug)]
pub(crate) struct ScanPiece {
    number: usize,
    has_more: AtomicBool,
    rows: Mutex<Vec<ScannedSession>>,
}

impl ScanPiece {
    /// An empty piece. The first has the number 0.
    pub(crate) fn new(number: usize) -> Self {
        Self { number, has_more: AtomicBool::new(false), rows: Mutex::default() }
    }

    /// The indices that this piece covers in a table of `length` entries. Notes whether the table has entries after them.
    pub(crate) fn claim_range(&self, length: usize) -> Range<usize> {
        let (start, end) = (self.number * PIECE_ROWS, (self.number + 1) * PIECE_ROWS);
        self.has_more.fetch_or(length > end, Relaxed);
        start.min(length)..end.min(length)
    }

    /// Whether another piece is needed.
    pub(crate) fn has_more(&self) -> bool {
        self.has_more.load(Relaxed)
    }

    pub(crate) fn rows(&self) -> MutexGuard<'_, Vec<ScannedSession>> {
        locked(&self.rows)
    }
}
