//! Session states and the events that a session delivers.

use zkfast_wire::{EventKind, Zxid};

/// The state of a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientState {
    /// Not connected yet, or not at present. The session may still be alive on the servers.
    Disconnected,
    /// Connected and logged in.
    Connected,
    /// Connected to a server that has no quorum and serves reads only.
    ConnectedReadOnly,
    /// The servers have expired the session.
    Expired,
    /// A login or credentials were refused.
    AuthFailed,
    /// The client has closed the session.
    Closed,
}

impl ClientState {
    /// Whether requests can be sent now.
    pub fn is_connected(self) -> bool {
        matches!(self, Self::Connected | Self::ConnectedReadOnly)
    }

    /// Whether the session is over for good.
    pub fn has_ended(self) -> bool {
        matches!(self, Self::Expired | Self::AuthFailed | Self::Closed)
    }
}

/// The kind of a watch that the client removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RemovedWatch {
    /// Set by `getData` or `exists`.
    Data,
    /// Set by `getChildren`.
    Children,
    /// Set by `addWatch`, recursive or not.
    Persistent,
}

/// Something that happened to the session or to a watched path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClientEvent {
    /// The session entered this state.
    State(ClientState),
    /// A SASL login succeeded.
    LoggedIn,
    /// A watch fired.
    Node {
        /// The type of event.
        kind: EventKind,
        /// The path of the node.
        path: String,
        /// The transaction that caused the event; -1 from Apache before 3.9, and for a change missed while
        /// disconnected.
        zxid: Zxid,
    },
    /// The client removed a watch on this path.
    WatchRemoved(RemovedWatch, String),
    /// This many watch events were discarded here, because too many were waiting to be taken.
    Dropped(u64),
}
