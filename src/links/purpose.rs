//! What a connection is for: the port that it came to, or who dialled it.

use zkfast_wire::ServerId;

/// Which connections come in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Port {
    Election,
    Quorum,
    /// `observerMasterPort`.
    Observers,
}

impl Port {
    pub(super) const fn purpose(self) -> &'static str {
        match self {
            Self::Election => "election connections",
            Self::Quorum => "learners",
            Self::Observers => "observers",
        }
    }

    /// Which of the ports of a server.N line it is, or takes its host from.
    pub(super) const fn place(self) -> &'static str {
        match self {
            Self::Election => "second",
            Self::Quorum | Self::Observers => "first",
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
