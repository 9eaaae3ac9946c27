//! Messages between the cores: the only place where the pipeline and the client cores meet.
//!
//! A client core sends `Submission`s up its lane (`submission.rs`); the pipeline answers with `Delivery`s
//! down each core's lane (`delivery.rs`). This file has their contents. Both lanes keep their order, and that
//! order is what makes session order and "watch before data" hold: a client core processes deliveries in the
//! order in which they were sent.

pub use super::reply_address::{ConnectionId, ReplyAddress};
pub use crate::compat::messages::{CloseReason, Delivery, Submission};
use bytes::Bytes;
use std::sync::Arc;
use zkfast_tree::{Answer, Changes, Draft, MultiAnswer};
use zkfast_wire::{ErrorCode, Id, OpCode, SessionId, Zxid};

/// A request that becomes a transaction.
#[derive(Clone, Debug)]
pub struct Write {
    /// The reply address.
    pub asker: ReplyAddress,
    /// On behalf of which session.
    pub session: SessionId,
    /// Kind of request; `OpCode::is_write` holds.
    pub op: OpCode,
    /// The request's body, behind its header, still encoded.
    pub body: Bytes,
    /// Identities of the connection when the request was read (G16).
    pub identities: Arc<[Id<'static>]>,
    /// The client core's draft of the request. Without one the pipeline does that itself.
    pub draft: Option<Draft>,
}

/// A session from which a packet was received.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Touched {
    /// The connection that received the packet. A connection that the session has left no longer determines its timeout.
    pub connection: ConnectionId,
    /// The session.
    pub session: SessionId,
    /// Timeout of that connection, milliseconds.
    pub timeout_ms: i32,
    /// When its last packet came, milliseconds of the server's monotonic clock.
    pub at_ms: u64,
    /// Whether this is a copy of the touch in `Submission::Gone`. The copy counts only if it arrives first:
    /// afterwards the session may have had other connections.
    pub is_copy: bool,
}

/// Whether a write was refused because its session moved to another server; Apache's leader refuses a multi part by part.
pub fn says_moved(answer: &Answer) -> bool {
    const MOVED: ErrorCode = ErrorCode::SESSION_MOVED;
    match answer {
        Answer::Error(code) => *code == MOVED,
        Answer::Multi(parts) => {
            parts.iter().any(|part| matches!(part, MultiAnswer::Error(code) if *code == MOVED))
        }
        _ => false,
    }
}

/// Transactions committed together.
#[derive(Debug)]
pub struct CommitBatch {
    /// In zxid order, never empty.
    pub steps: Vec<Step>,
}

impl CommitBatch {
    /// The view that a core has when it has walked the whole batch.
    ///
    /// # Panics
    /// If the batch is empty, which the pipeline never sends.
    pub fn through(&self) -> Zxid {
        self.steps.last().expect("a commit batch is never empty").zxid
    }
}

/// One transaction, in the order in which a client core must process it: the events of `changes`, then `answer`, then the reads
/// that waited for it, at view `zxid`.
#[derive(Debug)]
pub struct Step {
    /// Place in the order.
    pub zxid: Zxid,
    /// The changes, for the watches.
    pub changes: Changes,
    /// The answer for the connection that asked, if it came from a client of this server.
    pub answer: Option<(ReplyAddress, Answer)>,
    /// The session that this transaction made, if any.
    pub opened_session: Option<SessionId>,
    /// The session that this transaction ended, if any: its connection closes after the answer.
    pub closed_session: Option<SessionId>,
}
