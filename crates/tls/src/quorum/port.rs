//! The ports on which a server accepts other servers.

/// The port on which a connection is accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Port {
    /// The second port of a `server.N` line.
    Election,
    /// The first port of a `server.N` line.
    Quorum,
    /// `observerMasterPort`.
    Observers,
}

impl Port {
    /// What the port accepts, for messages.
    pub const fn purpose(self) -> &'static str {
        match self {
            Self::Election => "election connections",
            Self::Quorum => "learners",
            Self::Observers => "observers",
        }
    }

    /// The position of this port in a `server.N` line, for messages. `observerMasterPort` uses the host of
    /// the first port.
    pub const fn place(self) -> &'static str {
        match self {
            Self::Election => "second",
            Self::Quorum | Self::Observers => "first",
        }
    }
}
