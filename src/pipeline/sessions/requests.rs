//! Client requests that wait for an answer.
//!
//! Most requests are answered by the step of their transaction. The others are queued as a [`LaterAnswer`]. A
//! [`PendingRequest`] holds a request so that it can be resubmitted after a leader change.

use crate::runtime::{
    read_handle::ReadHandleRequest,
    reply_address::{ConnectionId, ReplyAddress},
    submission::Write,
};
use bytes::{Bytes, BytesMut};
use std::sync::Arc;
use zkfast_wire::{
    ErrorCode, OpCode, SessionId, TxnHeader, Xid, jute,
    quorum::{BorrowedRequest, ForwardedRequest, LEASE_SESSION},
};

/// The reply address of an internal sync. An Apache master matches requests to transactions by session and xid,
/// and no transaction has this xid.
const NO_CLIENT: ReplyAddress =
    ReplyAddress { connection: ConnectionId { core: 0, slot: u32::MAX, generation: 0 }, xid: Xid(-1) };

/// A write as the leader receives it.
pub(in crate::pipeline) fn request_of(write: &Write) -> BorrowedRequest<'_> {
    let Write { reply_to, session, op, body, identities, .. } = write;
    BorrowedRequest { session: *session, cxid: reply_to.xid.0, op: op.to_i32(), body, identities }
}

/// A request that this server issues itself, so it has no identities.
pub(in crate::pipeline) fn own_request(
    session: SessionId,
    cxid: i32,
    op: i32,
    body: Bytes,
) -> ForwardedRequest {
    ForwardedRequest { session, cxid, op, body, identities: Vec::new() }
}

/// An unanswered client request.
#[derive(Clone, Debug)]
pub(in crate::pipeline) enum PendingRequest {
    /// A client's write.
    Write(Write),
    /// A new session, by the id that this server gave it.
    Open { session: SessionId, connection: ConnectionId, timeout_ms: i32 },
    /// A local session becomes global (S15). No client waits for a reply.
    Upgrade { session: SessionId, timeout_ms: i32 },
    /// A client resumes its session. The password has been verified.
    Resume { session: SessionId, connection: ConnectionId, timeout_ms: i32 },
    /// A request that needs no transaction.
    Later(LaterAnswer),
}

impl PendingRequest {
    /// The reply address, if a client waits for the request.
    pub(in crate::pipeline) fn reply_to(&self) -> Option<ReplyAddress> {
        match self {
            Self::Write(write) => Some(write.reply_to),
            Self::Open { connection, .. } | Self::Resume { connection, .. } => {
                Some(ReplyAddress { connection: *connection, xid: Xid(0) })
            }
            Self::Later(answer) => Some(answer.reply_to()),
            Self::Upgrade { .. } => None,
        }
    }

    /// Whether the transaction has this request's session and xid, and a kind that can answer it.
    pub(in crate::pipeline) fn matches(&self, header: &TxnHeader) -> bool {
        let (is_kind, session, cxid) = match self {
            // Any server may close a session, and the cxid may match an unrelated request here.
            Self::Write(Write { op, session, reply_to, .. }) => {
                (header.kind != OpCode::CloseSession || *op == OpCode::CloseSession, session, reply_to.xid.0)
            }
            // The kind matters, because a closeSession for an expiry has the cxid 0 too.
            Self::Open { session, .. } | Self::Upgrade { session, .. } => {
                (matches!(header.kind, OpCode::CreateSession | OpCode::Error), session, 0)
            }
            Self::Resume { .. } | Self::Later(_) => return false,
        };
        is_kind && (*session, cxid) == (header.session, header.cxid)
    }

    /// The size of the request's body. That of a createSession is its 4-byte timeout.
    pub(in crate::pipeline) fn body_bytes(&self) -> usize {
        if let Self::Write(write) = self { write.body.len() } else { 4 }
    }

    /// Encodes the request for the leader.
    pub(in crate::pipeline) fn to_request(&self) -> Box<ForwardedRequest> {
        Box::new(match self {
            Self::Write(write) => request_of(write).into_owned(),
            Self::Open { session, timeout_ms, .. } | Self::Upgrade { session, timeout_ms } => {
                let body = Bytes::copy_from_slice(&timeout_ms.to_be_bytes());
                own_request(*session, 0, OpCode::CreateSession.to_i32(), body)
            }
            Self::Resume { .. } | Self::Later(_) => {
                unreachable!("only a request that becomes a transaction is forwarded")
            }
        })
    }
}

/// An answer that is sent after those to all earlier requests. It is built from the tree at that point.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::pipeline) enum LaterAnswer {
    /// Answers a `sync`.
    Synced { reply_to: ReplyAddress, session: SessionId },
    /// The session is resumed on this connection. The client must see the results of all its earlier requests.
    Resumed { connection: ConnectionId, session: SessionId, timeout_ms: i32 },
    /// The session cannot be resumed, because its close is ordered.
    Ended { connection: ConnectionId, session: SessionId },
    /// Answers a getEphemerals with this prefix.
    Ephemerals { reply_to: ReplyAddress, session: SessionId, prefix: Box<str> },
    /// Answers the close of a local session (S15).
    LocalClosed { reply_to: ReplyAddress, session: SessionId },
    /// Fails a request that does not become a transaction.
    Failed { reply_to: ReplyAddress, code: ErrorCode },
    /// An internal sync, which reveals the requests that the leader refused or dropped. No client gets an answer.
    Doubt { session: SessionId },
    /// Answers the `sync` of a backup, which has no session.
    BackupSynced(Arc<ReadHandleRequest>),
}

impl LaterAnswer {
    /// The reply address. The xid is 0 if the answer belongs to a handshake.
    pub(in crate::pipeline) fn reply_to(&self) -> ReplyAddress {
        match self {
            Self::Synced { reply_to, .. }
            | Self::Ephemerals { reply_to, .. }
            | Self::LocalClosed { reply_to, .. }
            | Self::Failed { reply_to, .. } => *reply_to,
            Self::Resumed { connection, .. } | Self::Ended { connection, .. } => {
                ReplyAddress { connection: *connection, xid: Xid(0) }
            }
            Self::Doubt { .. } | Self::BackupSynced(_) => NO_CLIENT,
        }
    }

    /// The session for which a learner must first sync with the leader (S23). `None` if the answer only waits for this
    /// server's requests.
    pub(in crate::pipeline) fn sync_session(&self) -> Option<SessionId> {
        match self {
            Self::Synced { session, .. }
            | Self::Resumed { session, .. }
            | Self::Ended { session, .. }
            | Self::Doubt { session } => Some(*session),
            Self::BackupSynced(_) => Some(LEASE_SESSION),
            Self::Ephemerals { .. } | Self::LocalClosed { .. } | Self::Failed { .. } => None,
        }
    }

    /// Encodes the sync for the leader, which ignores the path.
    pub(in crate::pipeline) fn to_sync(&self) -> Box<ForwardedRequest> {
        let mut body = BytesMut::with_capacity(8);
        jute::put_text(&mut body, "/");
        let session = self.sync_session().expect("only an answer that needs a sync is encoded as one");
        Box::new(own_request(session, self.reply_to().xid.0, ForwardedRequest::SYNC, body.freeze()))
    }
}
