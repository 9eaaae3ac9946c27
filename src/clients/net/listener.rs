//! Accepts connections on a client port and enforces the connection limits (rows R3, R4, R6, C30).
//!
//! The accept thread runs this, or else the only client core (`accept/mod.rs`).

use super::kernel_buffers;
use crate::{
    clients::{
        CoreConfig, SharedCoreState,
        connection::close::{self, Disconnect, LogLine},
        context::reporting::log_throttle::LogThrottle,
    },
    metrics::CoreCounters,
    runtime::reloads::Reloads,
};
use rustix::{
    io::Errno,
    net::{SocketFlags, acceptfrom_with, sockopt::set_tcp_nodelay},
};
use std::{
    collections::BTreeMap,
    net::{SocketAddr, TcpListener},
    os::fd::{AsRawFd, OwnedFd, RawFd},
    sync::Arc,
    time::Duration,
};

/// How long accepting pauses after an error such as "too many open files" (R6), and while all inboxes are full, milliseconds.
pub(crate) const ACCEPT_PAUSE_MS: u64 = 10;

pub(crate) enum AcceptOutcome {
    /// An accepted socket and its peer. The connection counts against the limits already.
    New(OwnedFd, SocketAddr),
    /// The client has disconnected already, or was refused. Others may be waiting.
    Gone,
    /// No connection is waiting.
    Empty,
    /// Accepting fails for now, and is retried after [`ACCEPT_PAUSE_MS`].
    Failed,
}

/// Accepts connections. A server has only one acceptor, because its counters allow only one writer.
#[derive(Debug)]
pub(crate) struct ClientAcceptor {
    pub(crate) config: CoreConfig,
    pub(crate) shared: Arc<SharedCoreState>,
    pub(crate) counters: Arc<CoreCounters>,
    /// By the name of the reason, so that one limit does not hide another.
    refusals: BTreeMap<&'static str, LogThrottle>,
    errors: LogThrottle,
    reloads: Reloads,
    /// The receive buffers that were set on listeners, by their descriptors.
    first_input_bytes: BTreeMap<RawFd, usize>,
}

impl ClientAcceptor {
    /// `counters` are written by no other thread.
    pub(crate) fn new(config: CoreConfig, shared: Arc<SharedCoreState>, counters: Arc<CoreCounters>) -> Self {
        counters.disconnects.set_names(Disconnect::NAMES);
        Self {
            config,
            reloads: shared.reloads.clone(),
            shared,
            counters,
            refusals: BTreeMap::new(),
            errors: LogThrottle::default(),
            first_input_bytes: BTreeMap::new(),
        }
    }

    /// Accepts the connection that has waited longest at `listener`, which does not block.
    pub(crate) fn accept(&mut self, listener: &TcpListener, now_ms: u64) -> AcceptOutcome {
        let (socket, address) = match acceptfrom_with(listener, SocketFlags::NONBLOCK | SocketFlags::CLOEXEC)
        {
            Ok(accepted) => accepted,
            // No connection is left, or the listener was shut down.
            Err(Errno::AGAIN | Errno::INVAL) => return AcceptOutcome::Empty,
            Err(Errno::INTR | Errno::CONNABORTED) => return AcceptOutcome::Gone,
            Err(error) => {
                if let Some(suppressed) = self.errors.allow(now_ms) {
                    log::warn!(
                        "Accepting connections fails ({suppressed} more since the last line): {error}."
                    );
                }
                return AcceptOutcome::Failed;
            }
        };
        // The kernel returns an IP address for every TCP connection.
        let Some(Ok(peer)) = address.map(SocketAddr::try_from) else { return AcceptOutcome::Gone };
        let host = peer.ip().to_canonical();
        if let Some(cfg) = self.reloads.take() {
            self.config.reload(&cfg);
        }
        let lacks_room = self.shared.ledger.lacks_connection_room(self.config.buffers.budget);
        if !self.shared.has_memory_for(host, lacks_room) {
            self.refuse(socket, peer, Disconnect::ConnectionMemory, now_ms);
            return AcceptOutcome::Gone;
        }
        if let Err(refused) = self.shared.add_connection(host, self.config.connection_limits) {
            self.refuse(socket, peer, refused.reason(), now_ms);
            return AcceptOutcome::Gone;
        }
        if let Err(error) = set_tcp_nodelay(&socket, true) {
            log::debug!("{peer}: TCP_NODELAY cannot be set: {error}.");
        }
        self.cap_next_sockets(listener);
        AcceptOutcome::New(socket, peer)
    }

    /// Sets the initial receive buffer of the listener's next sockets: the more connections, the smaller.
    /// They share twice the buffer pool, which is the pool itself and as much of the memory that is left for
    /// the kernel. Free memory does not count, because the tree may still grow.
    fn cap_next_sockets(&mut self, listener: &TcpListener) {
        let pool_bytes = self.config.buffers.budget.pool_bytes();
        let bytes = kernel_buffers::first_input_bytes(
            2 * pool_bytes / self.shared.connection_count().max(1) as usize,
        );
        let before = self.first_input_bytes.insert(listener.as_raw_fd(), bytes);
        if before.unwrap_or(kernel_buffers::INPUT_BYTES_DEFAULT) != bytes {
            kernel_buffers::set_first_input(listener, bytes);
        }
    }

    /// Refuses a connection with a TCP reset (R3), so that the client does not see a success followed by a
    /// close.
    fn refuse(&mut self, socket: OwnedFd, peer: SocketAddr, reason: Disconnect<'_>, now_ms: u64) {
        let line = LogLine::Throttled(self.refusals.entry(reason.name()).or_default().allow(now_ms));
        close::refuse(&self.counters, peer, reason, line);
        // If it fails the connection closes in the ordinary way.
        let _ = socket2::SockRef::from(&socket).set_linger(Some(Duration::ZERO));
    }
}

/// The listener of a client core that accepts its connections itself, and must never block. It is watched
/// edge-triggered.
pub(crate) struct OwnListener {
    pub(crate) acceptor: ClientAcceptor,
    pub(crate) listener: Arc<TcpListener>,
    /// When to call accept next, in milliseconds of the server's clock. `None` until epoll reports a
    /// connection.
    pub(crate) due_ms: Option<u64>,
}

impl OwnListener {
    /// As [`ClientAcceptor::accept`]; `Empty`, without a system call, unless it is due.
    pub(crate) fn accept(&mut self, now_ms: u64) -> AcceptOutcome {
        if self.due_ms.is_none_or(|due_ms| now_ms < due_ms) {
            return AcceptOutcome::Empty;
        }
        let found = self.acceptor.accept(&self.listener, now_ms);
        match found {
            AcceptOutcome::New(..) | AcceptOutcome::Gone => {}
            AcceptOutcome::Empty => self.due_ms = None,
            AcceptOutcome::Failed => self.due_ms = Some(now_ms + ACCEPT_PAUSE_MS),
        }
        found
    }
}
