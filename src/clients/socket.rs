//! A client's socket as the epoll loop tracks it.

use super::socket_memory::SocketUsage;
use crate::runtime::messages::ConnectionId;
use std::{net::IpAddr, time::Duration};
use zkfast_tls::Stream;

/// A client's stream with its place among the others of its core.
pub(super) struct Socket {
    pub(super) stream: Stream,
    /// The client's address, for the connection counts.
    pub(super) host: IpAddr,
    pub(super) id: ConnectionId,
    pub(super) usage: SocketUsage,
    /// Whether the socket is in the read queue.
    is_queued: bool,
}

impl Socket {
    pub(super) fn new(mut stream: Stream, host: IpAddr, id: ConnectionId) -> Self {
        stream.end_records_at_messages();
        Self { stream, host, id, usage: SocketUsage::default(), is_queued: false }
    }

    /// Whether the socket must be queued, which is noted: there may be something to read, and it is not queued yet.
    pub(super) fn must_queue(&mut self) -> bool {
        self.stream.has_input() && !std::mem::replace(&mut self.is_queued, true)
    }

    /// Makes the close a reset. After an ordinary close the kernel would keep the unsent output for minutes.
    pub(super) fn discard_on_close(&self) {
        // If it fails the connection closes in the ordinary way.
        let _ = socket2::SockRef::from(&self.stream).set_linger(Some(Duration::ZERO));
    }

    /// Records that the socket has left the read queue.
    pub(super) fn unqueue(&mut self) {
        self.is_queued = false;
    }
}
