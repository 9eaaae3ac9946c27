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

/// From a client core to the pipeline.
#[derive(Debug)]
pub enum Submission {
    /// A client without a session: create one (C8). Answered by a step whose answer is
    /// `Answer::SessionCreated`; the header's session (in the step's `opened_session`) is the new id.
    OpenSession {
        /// The requesting connection.
        connection: ConnectionId,
        /// Negotiated timeout, milliseconds.
        timeout_ms: i32,
    },
    /// A client that names its session (C9). Answered by `Delivery::Resumed` or `Delivery::Refused`.
    ResumeSession {
        /// The requesting connection.
        connection: ConnectionId,
        /// The session that it claims.
        session: SessionId,
        /// The password that it shows; the client core refuses any length other than 16.
        password: [u8; 16],
        /// Re-negotiated timeout, milliseconds.
        timeout_ms: i32,
    },
    /// A client has seen a history that is gone. If its session has ended, the answer is `Delivery::Refused`.
    /// Otherwise the connection is closed, and the session is neither moved nor touched.
    CheckStranded {
        /// The requesting connection.
        connection: ConnectionId,
        /// The session that it claims.
        session: SessionId,
        /// The password that it shows.
        password: [u8; 16],
    },
    /// A request that becomes a transaction. Answered by a step, whatever its outcome.
    Write(Write),
    /// `sync`: answered by `Delivery::Synced` after everything proposed before it (S23).
    Sync {
        /// The reply address.
        reply_to: ReplyAddress,
        /// On behalf of which session.
        session: SessionId,
    },
    /// `getEphemerals` (OP25): answered by `Delivery::Ephemerals`.
    GetEphemerals {
        /// The reply address.
        reply_to: ReplyAddress,
        /// The session that owns the nodes.
        session: SessionId,
        /// Plain string prefix; empty for all.
        prefix: Box<str>,
    },
    /// Sessions that sent a packet since the last touch of this core (S5).
    Touch(Vec<Touched>),
    /// The connection is gone without closing its session: the session lives on until it expires (R13).
    Gone {
        /// The closed connection.
        connection: ConnectionId,
        /// Its session.
        session: SessionId,
        /// The connection's last packet, if it arrived after this core's last touch.
        heard: Option<Touched>,
    },
    /// The connection is closed, in response to `CloseReason::SessionMoved`. It sends nothing more.
    Closed {
        /// The closed connection.
        connection: ConnectionId,
    },
    /// A four-letter word needs rows from every core: pass it round.
    Gather(Arc<Gather>),
    /// The last core has added its rows.
    Gathered(Arc<Gather>),
    /// A request for read access to the tree.
    Lend(Arc<ReadHandleRequest>),
    /// The core has closed its clients' connections, in response to `Delivery::StopServing`. Later
    /// submissions are for requests received after that.
    Quiet,
    /// Like `Quiet`, from a core that was evicted (`Delivery::StartOver`): it needs another reader.
    StartedOver,
}

/// A request that becomes a transaction.
#[derive(Clone, Debug)]
pub struct Write {
    /// The reply address.
    pub reply_to: ReplyAddress,
    /// On behalf of which session.
    pub session: SessionId,
    /// Kind of request; `OpCode::is_write` holds.
    pub op: OpCode,
    /// The request's body, without its header, still encoded.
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
