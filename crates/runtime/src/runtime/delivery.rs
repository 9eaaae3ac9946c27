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

#[derive(Debug)]
pub enum Delivery {
    /// Committed and applied transactions, in zxid order. All cores share the one allocation.
    Batch(Arc<CommitBatch>),
    /// A local session was created, without a transaction (S15).
    LocalOpened { connection: ConnectionId, session: SessionId, timeout_ms: i32 },
    /// The leader has confirmed that the session is alive, so its client may get the handshake reply. Its
    /// requests wait for the `Resumed` that follows.
    Revalidated { connection: ConnectionId, session: SessionId, timeout_ms: i32 },
    /// The session is alive and the password is correct. `Revalidated` may precede this.
    Resumed { connection: ConnectionId, session: SessionId, timeout_ms: i32 },
    /// The session cannot be resumed (C10).
    Refused { connection: ConnectionId },
    /// The answer to `sync`.
    Synced { reply_to: ReplyAddress },
    /// The answer to `getEphemerals`.
    Ephemerals { reply_to: ReplyAddress, paths: Arc<[Box<str>]> },
    /// A write could not become a transaction, because the log's disk is full. Reply with this code.
    Failed { reply_to: ReplyAddress, code: ErrorCode },
    /// Close this connection without a reply. The reason is logged and counted.
    Close { connection: ConnectionId, reason: CloseReason },
    /// This ensemble member starts serving clients, using this reader.
    Serve(Box<Reader>),
    /// This member has no leader and serves clients that accept read-only mode (S16), using this reader.
    ServeReadOnly(Box<Reader>),
    /// This server is read-only and creates no sessions: reply with error -119 instead (S16).
    NotReadOnly { connection: ConnectionId },
    /// A local session has ended, at its client's request (S15).
    LocalClosed { reply_to: ReplyAddress, session: SessionId },
    /// This member stops serving: close the clients' connections, refuse new ones, and answer
    /// `Submission::StopAck`.
    StopServing,
    /// The tree advanced while this server was not serving: advance the view, so that old versions can be
    /// freed.
    View(Zxid),
    /// The tree was replaced while not serving: use this reader.
    Tree(Box<Reader>),
    /// This core stalled for so long that the pipeline stopped sending it deliveries: close the clients'
    /// connections, and answer `Submission::StartedOver`.
    StartOver,
    /// Add this core's rows to the collector of a four-letter command.
    Gather(Arc<Gather>),
    /// All cores have added their rows: answer the four-letter command that this core received.
    Gathered(Arc<Gather>),
    /// The server stops: close the listeners and the connections, then end.
    Stop,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CloseReason {
    /// The session was resumed on another connection (C12). Answered by `Submission::Closed`.
    SessionMoved,
    /// The session cannot be created, because the log's disk is full.
    NoSpace,
    /// The session is global, and this server is read-only (S16).
    ReadOnly,
    /// A local session has expired (S15).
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
    /// The zxid of the last transaction: a core's view after it has handled the whole batch.
    #[inline]
    pub fn through(&self) -> Zxid {
        self.steps.last().expect("a commit batch is never empty").zxid
    }
}

/// One transaction. A client core must fire the watches for `changes`, then send `answer`, and then answer
/// the reads that waited for it, at view `zxid`.
#[derive(Debug)]
pub struct Step {
    pub zxid: Zxid,
    /// The changes that may fire watches.
    pub changes: Changes,
    /// The answer for the requester, if the request came from a client of this server.
    pub answer: Option<(ReplyAddress, Answer)>,
    /// The session that this transaction created, if any.
    pub opened_session: Option<SessionId>,
    /// The session that this transaction ended, if any: its connection closes after the answer.
    pub closed_session: Option<SessionId>,
}
