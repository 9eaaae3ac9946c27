//! The serving modes of a client core, and the transitions between them.

/// The serving mode of a client core.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ServingMode {
    /// Clients read and write: always on a standalone server, and on a member that has a role.
    ReadWrite,
    /// Clients may only read (S16).
    ReadOnly,
    /// No sessions: this member has no role.
    NotServing,
    /// No sessions, and the tree keeps nothing for this core's reader. The core waits for a new one.
    Evicted,
    /// The server stops. No other mode follows.
    Stopping,
}

impl ServingMode {
    /// Whether clients may have sessions.
    pub(crate) fn is_serving(self) -> bool {
        matches!(self, Self::ReadWrite | Self::ReadOnly)
    }

    /// Changes to `next`, unless the server stops.
    pub(crate) fn enter(&mut self, next: Self) {
        if *self != Self::Stopping {
            *self = next;
        }
    }

    /// Ends all sessions. An evicted core stays evicted.
    pub(crate) fn stop_serving(&mut self) {
        if self.is_serving() {
            *self = Self::NotServing;
        }
    }

    /// The core has a new reader.
    pub(crate) fn end_eviction(&mut self) {
        if *self == Self::Evicted {
            *self = Self::NotServing;
        }
    }
}
