//! The purpose of an outgoing connection, which decides who gets the result of its dial.

use zkfast_wire::ServerId;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum DialOwner {
    /// The election connection with this peer.
    Peer(ServerId),
    /// This server's learner link to its leader or observer master.
    Learner,
    /// The probe of this voter's quorum port.
    Probe(ServerId),
}
