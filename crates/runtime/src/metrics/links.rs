//! Metrics of the connections between the servers of an ensemble: plain values, collected on request.

use std::net::SocketAddr;
use zkfast_wire::ServerId;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Traffic {
    pub packets_received: u64,
    /// Packets added to the send queue.
    pub packets_sent: u64,
    /// Without the bytes of snapshots.
    pub bytes_received: u64,
    /// Bytes written to the socket.
    pub bytes_sent: u64,
}

/// One connection between a leader and a learner.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LinkMetrics {
    /// The connection's number on this server.
    pub link: u64,
    /// The peer's server id, if it has sent one.
    pub server: Option<ServerId>,
    pub address: SocketAddr,
    /// Whether the peer is the leader, to which this server has connected.
    pub is_leader: bool,
    /// Milliseconds since the connection was established.
    pub up_ms: u64,
    pub traffic: Traffic,
    /// Packets that wait to be written (`learner_handler_qp_size`).
    pub queued_packets: u64,
    pub queued_bytes: u64,
    /// Whether history or a snapshot is being sent.
    pub is_transferring: bool,
}

/// The election connection with one server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerMetrics {
    pub server: ServerId,
    pub is_up: bool,
    /// How often a connection was established.
    pub connects: u64,
    /// The sum over all its connections.
    pub votes_sent: u64,
    /// Why the server is unreachable, if a connection attempt failed.
    pub error: Option<String>,
}

/// Connections closed by this server, by reason, since start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LinkFailureCounts {
    /// Learners whose send queue overflowed.
    pub overflows: u64,
    /// Malformed or oversized packets, messages or greetings.
    pub garbage: u64,
    /// Incoming connections refused because there were too many.
    pub refused: u64,
    /// Incoming election connections that did not send their server id in time.
    pub silent: u64,
    /// Transfers of history or snapshots that the sender or the receiver could not read.
    pub failed_transfers: u64,
}
