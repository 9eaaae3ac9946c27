//! The messages from a client core to the pipeline. The pipeline answers with [deliveries](super::delivery).

use super::{
    gather::Gather,
    read_handle::ReadHandleRequest,
    reply_address::{ConnectionId, ReplyAddress},
};
use bytes::Bytes;
use std::sync::Arc;
use zkfast_tree::Draft;
use zkfast_wire::{Id, OpCode, SessionId};

#[derive(Debug)]
pub enum Submission {
    /// Create a session with this negotiated timeout (C8). Answered by a `Step` with
    /// `Answer::SessionCreated`, whose `opened_session` is the new id.
    OpenSession { connection: ConnectionId, timeout_ms: i32 },
    /// Resume a session, with a newly negotiated timeout (C9). The client core has refused a password of
    /// another length. Answered by `Delivery::Resumed` or `Delivery::Refused`.
    ResumeSession { connection: ConnectionId, session: SessionId, password: [u8; 16], timeout_ms: i32 },
    /// A client is *stranded*: it has seen transactions that the ensemble no longer has. If its session has
    /// ended, the answer is `Delivery::Refused`. Otherwise the connection is closed, and the session is
    /// neither moved nor touched.
    CheckStranded { connection: ConnectionId, session: SessionId, password: [u8; 16] },
    /// A request that becomes a transaction. Answered by a `Step`, whatever its outcome.
    Write(Write),
    /// `sync`: answered by `Delivery::Synced` after everything proposed before it (S23).
    Sync { reply_to: ReplyAddress, session: SessionId },
    /// `getEphemerals` (OP25): answered by `Delivery::Ephemerals` with the paths that begin with `prefix`.
    GetEphemerals { reply_to: ReplyAddress, session: SessionId, prefix: Box<str> },
    /// The sessions that sent a packet since this core's last `Touch` (S5).
    Touch(Vec<Touched>),
    /// The connection has ended without closing its session, which lives until it expires (R13). `heard` is
    /// the connection's last packet, if that arrived after this core's last `Touch`.
    Gone { connection: ConnectionId, session: SessionId, heard: Option<Touched> },
    /// The connection is closed, in response to `CloseReason::SessionMoved`. It sends nothing more.
    Closed { connection: ConnectionId },
    /// A four-letter command needs rows from every core: send its collector to all of them.
    Gather(Arc<Gather>),
    /// The last core has added its rows.
    Gathered(Arc<Gather>),
    /// A request for read access to the tree.
    ReadHandle(Arc<ReadHandleRequest>),
    /// The core has closed its clients' connections, in response to `Delivery::StopServing`. Later
    /// submissions are for requests received after that.
    StopAck,
    /// Like `StopAck`, from a core that was evicted (`Delivery::StartOver`): it needs another reader.
    StartedOver,
}

#[derive(Clone, Debug)]
pub struct Write {
    pub reply_to: ReplyAddress,
    pub session: SessionId,
    /// `OpCode::is_write` holds for it.
    pub op: OpCode,
    /// The request's body, without its header, still encoded.
    pub body: Bytes,
    /// Identities of the connection when the request was read (G16).
    pub identities: Arc<[Id<'static>]>,
    /// The part of the preparation that the client core has done. Without it, the pipeline does all of it.
    pub draft: Option<Draft>,
}

/// A session from which a packet was received.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Touched {
    /// The connection that received the packet. If the session has moved from it, its timeout is ignored.
    pub connection: ConnectionId,
    pub session: SessionId,
    /// Timeout of that connection, milliseconds.
    pub timeout_ms: i32,
    /// When its last packet came, milliseconds of the server's monotonic clock.
    pub at_ms: u64,
    /// Whether this is a copy of the touch in `Submission::Gone`. The copy counts only if it arrives first:
    /// afterwards the session may have had other connections.
    pub is_copy: bool,
}
