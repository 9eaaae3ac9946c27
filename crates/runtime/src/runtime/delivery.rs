//! The messages from the pipeline to a client core.
//!
//! A core handles its deliveries in the order in which they were sent. That keeps a session's replies in
//! order, and puts a watch event before any reply that shows its change.

use super::{
    gather::Gather,
    reply_address::{ConnectionId, ReplyAddress},
};
use std::sync::Arc;
use zkfast_tree::{Answer, Changes, MultiAnswer, Reader};
use zkfast_wire::{ErrorCode, SessionId, Zxid};

/// From the pipeline to a client core.
#[derive(Debug)]
pub enum Delivery {
    /// Transactions that have been committed and applied, in zxid order. Every core gets the same allocation.
    Batch(Arc<CommitBatch>),
    /// A local session is created, without a transaction (S15).
    LocalOpened {
        /// The requesting connection.
        connection: ConnectionId,
        /// The session.
        session: SessionId,
        /// Its timeout, milliseconds.
        timeout_ms: i32,
    },
    /// The leader has found the session alive, so its client may get the handshake. Its requests wait for the
    /// `Resumed` that follows.
    Revalidated {
        /// The requesting connection.
        connection: ConnectionId,
        /// The session.
        session: SessionId,
        /// Its timeout, milliseconds.
        timeout_ms: i32,
    },
    /// The session is alive and the password right. `Revalidated` may precede it.
    Resumed {
        /// The requesting connection.
        connection: ConnectionId,
        /// The session.
        session: SessionId,
        /// Its timeout, milliseconds.
        timeout_ms: i32,
    },
    /// The session cannot be resumed (C10).
    Refused {
        /// The requesting connection.
        connection: ConnectionId,
    },
    /// `sync` is answered.
    Synced {
        /// The reply address.
        reply_to: ReplyAddress,
    },
    /// `getEphemerals` is answered.
    Ephemerals {
        /// The reply address.
        reply_to: ReplyAddress,
        /// The paths.
        paths: Arc<[Box<str>]>,
    },
    /// A write that could not become a transaction (the log's disk is full): answer it with this code.
    Failed {
        /// The reply address.
        reply_to: ReplyAddress,
        /// The reply's code.
        code: ErrorCode,
    },
    /// Close this connection without a reply.
    Close {
        /// The connection to close.
        connection: ConnectionId,
        /// Why, for the log line and the counters.
        reason: CloseReason,
    },
    /// This ensemble member starts serving clients, using this reader.
    Serve(Box<Reader>),
    /// This member has no leader and serves clients that accept read-only mode (S16), using this reader.
    ServeReadOnly(Box<Reader>),
    /// This server is read-only and creates no sessions: reply with error -119 instead (S16).
    NotReadOnly {
        /// The requesting connection.
        connection: ConnectionId,
    },
    /// A local session has ended, at its client's request (S15).
    LocalClosed {
        /// The reply address.
        reply_to: ReplyAddress,
        /// The session.
        session: SessionId,
    },
    /// This member stops serving: close the clients' connections, refuse new ones, and answer
    /// `Submission::Quiet`.
    StopServing,
    /// The state advanced while not serving: advance the view, so that old versions can be freed.
    View(Zxid),
    /// The tree was replaced while not serving: use this reader.
    Tree(Box<Reader>),
    /// This core stalled for so long that the pipeline stopped sending it deliveries: close the clients'
    /// connections, and answer `Submission::StartedOver`.
    StartOver,
    /// Add your rows.
    Gather(Arc<Gather>),
    /// Your four-letter word has all its rows.
    Gathered(Arc<Gather>),
    /// The server stops: close the listeners and the connections, then end.
    Stop,
}

/// Why the pipeline wants a connection closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CloseReason {
    /// The same session came in on another connection (C12). Answered by `Submission::Closed`.
    SessionMoved,
    /// The session cannot be created, because the log's disk is full.
    NoSpace,
    /// A session of the whole ensemble, and this server is read-only (S16).
    ReadOnly,
    /// A session that only this server knew has expired (S15).
    LocalExpired,
    /// The session was considered ended but still exists: the client must retry.
    Undecided,
    /// The leader has not ordered the connection's request and never will: the session moved to another
    /// server (C28), or the leader skipped the request. Earlier replies are still sent.
    PassedOver,
}

/// Whether a write was refused because its session moved to another server; Apache's leader refuses a multi part by part.
#[inline]
pub fn is_session_moved(answer: &Answer) -> bool {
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
    #[inline]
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
    /// The answer for the requester, if the request came from a client of this server.
    pub answer: Option<(ReplyAddress, Answer)>,
    /// The session that this transaction created, if any.
    pub opened_session: Option<SessionId>,
    /// The session that this transaction ended, if any: its connection closes after the answer.
    pub closed_session: Option<SessionId>,
}
