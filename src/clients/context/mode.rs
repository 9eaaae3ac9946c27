//! The serving modes of a client core, and the transitions between them.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ServingMode {
    /// Clients read and write: always on a standalone server, and on a member that has a role.
    ReadWrite,
    /// Clients may only read (S16).
    ReadOnly,
    /// No sessions: this member has no role.
    NotServing,
    /// No sessions: the core has stalled, so the tree no longer keeps versions for its reader. It waits for a
    /// new one.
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

    /// Changes to `NotServing` if clients were served. An evicted core stays evicted.
    pub(crate) fn stop_serving(&mut self) {
        if self.is_serving() {
            *self = Self::NotServing;
        }
    }

    /// Leaves `Evicted`, because the core has a new reader.
    pub(crate) fn end_eviction(&mut self) {
        if *self == Self::Evicted {
            *self = Self::NotServing;
        }
    }
}
