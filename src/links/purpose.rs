//! What a connection is for: the port that it came to, or who dialled it.

use zkfast_wire::ServerId;

/// Which connections come in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Port {
    ElectionPort,
    QuorumPort,
}

impl Port {
    pub(super) const fn purpose(self) -> &'static str {
        match self {
            Self::ElectionPort => "election connections",
            Self::QuorumPort => "learners",
        }
    }

    /// Which of the ports of a server.N line it is.
    pub(super) const fn place(self) -> &'static str {
        match self {
            Self::ElectionPort => "second",
            Self::QuorumPort => "first",
        }
    }
}

/// Who wants to reach somebody.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum DialOwner {
    /// The election connection with this peer.
    Peer(ServerId),
    /// This server, to learn from a leader.
    Learner,
}
