//! Metrics of the connections between the servers of an ensemble: plain values, collected on request.

use std::net::SocketAddr;
use zkfast_wire::ServerId;

/// The traffic of one connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Traffic {
    /// Packets, or messages, received.
    pub packets_received: u64,
    /// Packets, or messages, handed to the queue.
    pub packets_sent: u64,
    /// Bytes received, those of a snapshot not counted.
    pub bytes_received: u64,
    /// Bytes written to the socket.
    pub bytes_sent: u64,
}

/// One learner connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LinkMetrics {
    /// Its number.
    pub link: u64,
    /// The peer's server id, if it has sent one.
    pub server: Option<ServerId>,
    /// Where the other end is.
    pub address: SocketAddr,
    /// Whether the other end is the leader that this server dialled.
    pub is_leader: bool,
    /// Milliseconds since it came up.
    pub up_ms: u64,
    /// The connection's traffic.
    pub traffic: Traffic,
    /// Packets that wait to be written (`learner_handler_qp_size`).
    pub queued_packets: u64,
    /// Bytes that wait to be written.
    pub queued_bytes: u64,
    /// Whether history or a snapshot is being sent.
    pub is_transferring: bool,
}

/// The election connection with one server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerMetrics {
    /// The server id.
    pub server: ServerId,
    /// Where it is connected.
    pub address: Option<SocketAddr>,
    /// Milliseconds since the connection came up; `None` if it is down.
    pub up_ms: Option<u64>,
    /// How often it came up.
    pub connects: u64,
    /// The traffic of all its connections.
    pub traffic: Traffic,
    /// Why the server is unreachable, if a connection attempt failed.
    pub trouble: Option<String>,
}

/// Connections closed by this server, by reason, since start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LinkTroubles {
    /// Learners that let their queue overflow.
    pub overflows: u64,
    /// Malformed or oversized packets, messages or greetings.
    pub garbage: u64,
    /// Callers refused because there were too many.
    pub refused: u64,
    /// Incoming election connections that did not send their server id in time.
    pub silent: u64,
    /// History or snapshots that could not be read, here or there.
    pub failed_transfers: u64,
}

/// All connections between this server and others.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LinksMetrics {
    /// Learner connections, oldest first.
    pub links: Vec<LinkMetrics>,
    /// Election connections, by server.
    pub peers: Vec<PeerMetrics>,
    /// The link errors.
    pub troubles: LinkTroubles,
}
