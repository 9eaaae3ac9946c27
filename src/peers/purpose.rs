//! The purpose of an outgoing connection.

use zkfast_wire::ServerId;

/// The owner of a connection attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum DialOwner {
    /// The election connection with this peer.
    Peer(ServerId),
    /// This server, to learn from a leader.
    Learner,
    /// The probe of this voter's quorum port.
    Probe(ServerId),
}
