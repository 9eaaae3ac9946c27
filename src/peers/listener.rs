//! Listening sockets of the election port and the quorum port, and the retries while a port is in use (row
//! Q17).
//!
//! Both are bound as soon as the links are opened: a learner may finish the election before its leader does,
//! and then waits on an open link instead of being refused. Apache binds its quorum port when it leads. While
//! another process has the quorum port, the election port refuses connections: otherwise this server could be
//! elected while no learner can reach it.

use super::{
    LinkError,
    context::{LinkContext, SocketOwner},
    names::{LookupResult, in_zone},
    poller::Token,
};
use socket2::{Domain, Protocol, Socket, Type};
use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream},
    time::{Duration, Instant},
};
use zkfast_config::{ensemble::HostPort, limits};
use zkfast_tls::quorum::port::Port;

/// The interval between attempts to bind a port, as in Apache.
const BIND_RETRY: Duration = Duration::from_secs(1);

/// How long the start waits for the lookup of this server's own name; after that it goes on without.
const OWN_NAME_LIMIT: Duration = Duration::from_secs(5);

/// The interval between warnings while this server's own name does not resolve.
const NAME_WARNING_INTERVAL: Duration = Duration::from_secs(60);

const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

enum State {
    /// Bound but refusing connections: the state of an election port until the quorum port is bound too.
    Reserved(Socket),
    /// Accepting connections. `paused_until` is set after an accept has failed for lack of file descriptors.
    Listening { socket: TcpListener, token: Token, paused_until: Option<Instant> },
    /// Not bound. The next attempt is at this time.
    Waiting(Instant),
    /// Not bound. This server's host name is being resolved.
    LookingUp,
}

pub(super) struct Listener {
    pub(super) port: Port,
    /// The position in `Links::listeners`.
    index: usize,
    address: HostPort,
    state: State,
    failed_binds: u32,
    last_logged_error: String,
    next_name_warning_at: Option<Instant>,
}

impl Listener {
    /// Creates a listener that the next [`advance`](Self::advance) binds, so that the caller waits for no
    /// lookup.
    pub(super) fn new(index: usize, port: Port, address: HostPort, context: &LinkContext) -> Self {
        Self {
            port,
            index,
            address,
            state: State::Waiting(context.now),
            failed_binds: 0,
            last_logged_error: String::new(),
            next_name_warning_at: None,
        }
    }

    /// Binds a port, or schedules a retry.
    ///
    /// # Errors
    /// If binding fails and only one attempt is allowed.
    pub(super) fn open(
        index: usize,
        port: Port,
        address: HostPort,
        context: &mut LinkContext,
    ) -> Result<Self, LinkError> {
        let mut listener = Self::new(index, port, address, context);
        let found = if context.options.listen_on_all {
            Ok(vec![Ipv6Addr::UNSPECIFIED.into()])
        } else {
            context.lookups.resolve_and_wait(&listener.address.host, OWN_NAME_LIMIT)
        };
        listener.bind(&found, context)?;
        Ok(listener)
    }

    pub(super) fn is_at(&self, port: Port, number: u16) -> bool {
        self.port == port && self.address.port == number
    }

    pub(super) fn is_bound(&self) -> bool {
        matches!(self.state, State::Reserved(_) | State::Listening { .. })
    }

    /// When [`advance`](Self::advance) must be called next.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        match self.state {
            State::Waiting(at) => Some(at),
            State::Listening { paused_until, .. } => paused_until,
            State::Reserved(_) | State::LookingUp => None,
        }
    }

    /// Retries binding or accepting, if that is due.
    pub(super) fn advance(&mut self, context: &mut LinkContext) -> Result<(), LinkError> {
        if self.next_deadline().is_none_or(|at| context.now < at) {
            return Ok(());
        }
        if let State::Listening { socket, token, paused_until } = &mut self.state {
            let watched = context.poller.add_again(socket, *token);
            *paused_until = watched.is_err().then_some(context.now + ACCEPT_PAUSE);
            return Ok(());
        }
        if context.options.listen_on_all {
            return self.bind(&Ok(vec![Ipv6Addr::UNSPECIFIED.into()]), context);
        }
        match context.lookups.resolve(&self.address.host) {
            Some(found) => self.bind(&found, context),
            None => {
                self.state = State::LookingUp;
                Ok(())
            }
        }
    }

    /// Handles a finished lookup, which may be for this listener's host.
    pub(super) fn name_found(
        &mut self,
        host: &str,
        found: &LookupResult,
        context: &mut LinkContext,
    ) -> Result<(), LinkError> {
        if matches!(self.state, State::LookingUp) && self.address.host == host {
            return self.bind(found, context);
        }
        Ok(())
    }

    fn bind(&mut self, found: &LookupResult, context: &mut LinkContext) -> Result<(), LinkError> {
        let addresses = match found {
            Ok(addresses) => addresses,
            // Nothing can be bound yet. The DNS record of this server may be created later.
            Err(reason) => {
                self.log_name_failure(reason, context);
                self.state = State::Waiting(context.now + BIND_RETRY);
                return Ok(());
            }
        };
        match self.try_bind(addresses) {
            Ok(socket) => {
                self.state = State::Reserved(socket);
                match self.port {
                    Port::Election => Ok(()),
                    Port::Quorum | Port::Observers => self.start_listening(context),
                }
            }
            Err(reason) => self.bind_failed(reason, context),
        }
    }

    /// Starts listening once the port is bound. An election port listens only after a quorum port is bound, because a reachable
    /// server may be elected.
    ///
    /// # Errors
    /// If another process listens on the port by now, and no retry is left.
    pub(super) fn start_listening(&mut self, context: &mut LinkContext) -> Result<(), LinkError> {
        let socket = match std::mem::replace(&mut self.state, State::LookingUp) {
            State::Reserved(socket) => socket,
            other => {
                self.state = other;
                return Ok(());
            }
        };
        let listening = socket.listen(limits::LINK_BACKLOG).and_then(|()| {
            let socket = TcpListener::from(socket);
            context.watch(&socket, SocketOwner::Listener(self.index)).map(|token| (socket, token))
        });
        match listening {
            Ok((socket, token)) => {
                let at = socket.local_addr().map_or(self.address.to_string(), |address| address.to_string());
                log::info!("listening on {at} for {}", self.port.purpose());
                self.state = State::Listening { socket, token, paused_until: None };
                self.failed_binds = 0;
                self.last_logged_error.clear();
                self.next_name_warning_at = None;
                Ok(())
            }
            Err(error) => self.bind_failed(error.to_string(), context),
        }
    }

    fn bind_failed(&mut self, reason: String, context: &LinkContext) -> Result<(), LinkError> {
        if self.port == Port::Observers {
            // Not fatal: the ensemble needs this server as a voter more than observers need it as an observer master.
            if self.last_logged_error != reason {
                log::warn!(
                    "cannot listen on {} for observers: {reason}; trying every second. Until then they learn from other servers. Give \
                     each voter an address of its own, or choose another observerMasterPort",
                    self.address
                );
            }
            (self.last_logged_error, self.state) = (reason, State::Waiting(context.now + BIND_RETRY));
            return Ok(());
        }
        self.failed_binds += 1;
        let tries_max = context.options.bind_tries_max;
        if tries_max > 0 && self.failed_binds >= tries_max {
            return Err(LinkError::Bind {
                me: context.options.me,
                place: self.port.place(),
                address: self.address.clone(),
                purpose: self.port.purpose(),
                tries: self.failed_binds,
                reason,
            });
        }
        if self.last_logged_error != reason {
            let (address, purpose) = (&self.address, self.port.purpose());
            log::warn!(
                "cannot listen on {address} for {purpose} yet: {reason}; trying every second. Until then this server takes \
                 no part in elections. Free the port, or correct this server's line"
            );
            self.last_logged_error = reason;
        }
        self.state = State::Waiting(context.now + BIND_RETRY);
        Ok(())
    }

    /// Logs the lookup failure when it first occurs, then at long intervals.
    fn log_name_failure(&mut self, reason: &str, context: &LinkContext) {
        if self.next_name_warning_at.is_some_and(|at| context.now < at) {
            return;
        }
        self.next_name_warning_at = Some(context.now + NAME_WARNING_INTERVAL);
        let (me, address, purpose) = (context.options.me, &self.address, self.port.purpose());
        log::warn!(
            "cannot listen on {address} for {purpose} yet: the host of this server's own line server.{me} has no address: \
             {reason}; looking it up every second. Until then this server connects to no other. With quorumListenOnAllIPs=true \
             it does not need the name"
        );
    }

    fn try_bind(&self, addresses: &[IpAddr]) -> Result<Socket, String> {
        let mut last = String::new();
        for address in addresses {
            match reserve(in_zone(&self.address, *address)) {
                Ok(socket) => return Ok(socket),
                Err(error) => last = format!("{}: {error}", SocketAddr::new(*address, self.address.port)),
            }
        }
        Err(last)
    }

    /// Accepts pending connections, a bounded number per turn.
    pub(super) fn accept(&mut self, context: &mut LinkContext, mut take: impl FnMut(TcpStream, SocketAddr)) {
        let State::Listening { socket, paused_until: pause @ None, .. } = &mut self.state else { return };
        for _ in 0..limits::LINK_ACCEPTS_PER_TURN {
            match socket.accept() {
                Ok((stream, address)) => {
                    self.last_logged_error.clear();
                    take(stream, address);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                // The peer closed the connection before it was accepted.
                Err(error)
                    if matches!(
                        error.kind(),
                        io::ErrorKind::ConnectionAborted | io::ErrorKind::Interrupted
                    ) => {}
                // Out of descriptors or memory: pending connections are accepted once resources are available.
                Err(error) => {
                    let message = error.to_string();
                    if self.last_logged_error != message {
                        log::error!("cannot accept {} on {}: {error}", self.port.purpose(), self.address);
                        self.last_logged_error = message;
                    }
                    // A listener with connections in its backlog stays "ready": without a pause this would be reported
                    // without end.
                    context.poller.remove(&*socket);
                    *pause = Some(context.now + ACCEPT_PAUSE);
                    return;
                }
            }
        }
    }

    pub(super) fn close(self, context: &mut LinkContext) {
        if let State::Listening { socket, token, .. } = self.state {
            context.unwatch(&socket, token);
        }
    }
}

/// Binds a socket without listening. As in Java, a wildcard address covers IPv6 and IPv4, or only IPv4 on a
/// host without IPv6.
fn reserve(address: SocketAddr) -> io::Result<Socket> {
    let port = address.port();
    if !address.ip().is_unspecified() {
        return bind_socket(address);
    }
    bind_socket((Ipv6Addr::UNSPECIFIED, port).into()).or_else(|error| {
        let is_in_use = error.kind() == io::ErrorKind::AddrInUse;
        if is_in_use { Err(error) } else { bind_socket((Ipv4Addr::UNSPECIFIED, port).into()) }
    })
}

fn bind_socket(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        socket.set_only_v6(!address.ip().is_unspecified())?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}
