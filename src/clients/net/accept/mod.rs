//! The accept thread, which distributes new connections among the client cores.
//!
//! Each connection goes to the [`ClientInbox`] of the core with the fewest; a TLS connection goes there after its handshake.
//! SO_REUSEPORT is not used: its hash spreads 70 connections over 7 cores as unevenly as 6 to 16, a stalled core would still
//! get its part, and a second server could bind the same port.
//!
//! With one client core, no TLS and no reconfiguration there is no accept thread. That core accepts connections itself.

pub(in crate::clients) mod ports;

use super::{
    inbox::{Accepted, ClientInbox},
    listener::{ACCEPT_PAUSE_MS, AcceptOutcome, ClientAcceptor},
};
use crate::{
    clients::{
        ClientCore, CoreConfig,
        connection::close::{self, Disconnect, LogLine},
        context::reporting::log_throttle::LogThrottle,
        session::auth::x509_identities,
    },
    runtime::{lanes::Doorbell, memory},
};
use crossbeam::queue::SegQueue;
use ports::MovablePorts;
use rustix::{
    event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll},
    io::Errno,
};
use std::{
    io,
    net::{SocketAddr, TcpListener},
    os::fd::OwnedFd,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use zkfast_config::limits;
use zkfast_tls::{Credentials, Greeted, HandshakeError, Handshakes, OnFinished, Opening, Stream};

/// If a core takes no connection from its inbox for this long, its new connections go to other cores.
const STALL_MS: u64 = 1000;

/// How often to check for stalled cores while an inbox is not empty, and for room in a full handshake queue.
const CHECK_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

/// The accept thread's end of an inbox.
#[derive(Debug)]
struct InboxSender {
    inbox: ClientInbox,
    doorbell: Doorbell,
    /// The number of connections that were put into the inbox.
    given: u64,
    /// The number that had left the inbox at the last check, and since when that number has not changed.
    taken: u64,
    taken_since_ms: u64,
}

impl InboxSender {
    fn is_stalled(&self) -> bool {
        self.inbox.0.is_stalled.load(Relaxed)
    }

    /// Updates `taken`. Returns whether the core has taken no connection for [`STALL_MS`].
    fn detect_stall(&mut self, now_ms: u64) -> bool {
        let waiting = self.inbox.0.connections.len() as u64;
        let taken = self.given - waiting;
        if waiting == 0 || taken != self.taken {
            (self.taken, self.taken_since_ms) = (taken, now_ms);
            return false;
        }
        now_ms.saturating_sub(self.taken_since_ms) >= STALL_MS
    }
}

/// A port for clients.
#[derive(Clone, Debug)]
pub(crate) struct ClientPort {
    pub(crate) listener: Arc<TcpListener>,
    /// Whether TLS is required or optional on this port. `None` for a plain port.
    pub(crate) opening: Option<Opening>,
}

/// The peer and the result of each finished TLS handshake.
type FinishedHandshakes = SegQueue<(SocketAddr, Result<Greeted, HandshakeError>)>;

/// The threads that do TLS handshakes, and the queue of their results.
#[derive(Debug)]
struct PendingHandshakes {
    handshakes: Handshakes<SocketAddr>,
    finished: Arc<FinishedHandshakes>,
    /// An eventfd that is signalled for each finished handshake.
    wake_fd: Arc<OwnedFd>,
}

impl PendingHandshakes {
    fn open(credentials: Credentials, config: &CoreConfig) -> io::Result<Self> {
        let finished = Arc::new(FinishedHandshakes::new());
        let wake_fd = Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?);
        let on_finished: OnFinished<SocketAddr> = {
            let (finished, wake_fd) = (Arc::clone(&finished), Arc::clone(&wake_fd));
            Arc::new(move |peer, result| {
                finished.push((peer, result));
                // This fails only if the eventfd's counter overflows.
                let _ = rustix::io::write(&wake_fd, &1u64.to_ne_bytes());
            })
        };
        let handshakes = Handshakes::start(credentials, config.timeouts.tls_detection, &on_finished)?;
        Ok(Self { handshakes, finished, wake_fd })
    }
}

#[derive(Debug)]
pub(crate) struct AcceptThread {
    ports: Vec<ClientPort>,
    /// The source of new `ports`, after a reconfig has moved the client port.
    movable: Arc<MovablePorts>,
    pending: Option<PendingHandshakes>,
    senders: Vec<InboxSender>,
    acceptor: ClientAcceptor,
    tls_warnings: LogThrottle,
}

impl AcceptThread {
    /// Returns the accept loop to run on its own thread, or `None` if the only core accepts connections itself. `inboxes`
    /// are in the order of the cores. `credentials` are required if a port uses TLS.
    ///
    /// # Errors
    /// If a listener cannot be made non-blocking, or the system has no thread or file descriptor left.
    pub(crate) fn open(
        movable: Arc<MovablePorts>,
        credentials: Option<Credentials>,
        cores: &mut [ClientCore],
        inboxes: Vec<(ClientInbox, Doorbell)>,
        acceptor: ClientAcceptor,
    ) -> io::Result<Option<Self>> {
        let ports = movable.current();
        for port in &ports {
            ports::prepare(&port.listener)?;
        }
        if let ([core], [ClientPort { listener, opening: None }]) = (cores, &ports[..]) {
            return core.listen_on(acceptor, Arc::clone(listener)).map(|()| None);
        }
        let pending = credentials
            .map(|credentials| PendingHandshakes::open(credentials, &acceptor.config))
            .transpose()?;
        let sender =
            |(inbox, doorbell)| InboxSender { inbox, doorbell, given: 0, taken: 0, taken_since_ms: 0 };
        let senders = inboxes.into_iter().map(sender).collect();
        Ok(Some(Self { ports, movable, pending, senders, acceptor, tls_warnings: LogThrottle::default() }))
    }

    /// Accepts connections until the listeners are shut down.
    ///
    /// # Panics
    /// If `poll` fails with an error other than EINTR.
    pub(crate) fn run(mut self) {
        memory::stay_small();
        let clock = self.acceptor.config.clock;
        while self.is_open() {
            let has_waiting = self.senders.iter().any(|sender| !sender.inbox.0.connections.is_empty());
            let may_handshake = self.pending.as_ref().is_none_or(|pending| pending.handshakes.has_room());
            let timeout = (has_waiting || !may_handshake).then_some(&CHECK_INTERVAL);
            let ready = match self.wait(timeout, may_handshake) {
                Ok(ready) => ready,
                Err(Errno::INTR) => Vec::new(),
                Err(error) => panic!("the client port cannot be waited for: {error}"),
            };
            for port in ready {
                self.accept(&port, clock.now_ms());
            }
            self.take_finished_handshakes(clock.now_ms());
            self.reassign_stalled(clock.now_ms());
        }
    }

    /// Whether the server still listens. Switches to the new listeners if the port has moved.
    fn is_open(&mut self) -> bool {
        if ports::are_open(&self.ports) {
            return true;
        }
        let Some(moved) = self.movable.current_if_open() else { return false };
        self.ports = moved;
        true
    }

    /// Waits for a connection. Returns the ports that have one. TLS ports are left out unless
    /// `may_handshake`.
    fn wait(&self, limit: Option<&Timespec>, may_handshake: bool) -> Result<Vec<ClientPort>, Errno> {
        let open: Vec<&ClientPort> =
            self.ports.iter().filter(|port| may_handshake || port.opening.is_none()).collect();
        let wake_fd = self.pending.as_ref().map(|pending| PollFd::new(&pending.wake_fd, PollFlags::IN));
        let mut polled: Vec<PollFd<'_>> =
            open.iter().map(|port| PollFd::new(&port.listener, PollFlags::IN)).chain(wake_fd).collect();
        poll(&mut polled, limit)?;
        let is_ready = |(polled, _): &(&PollFd<'_>, _)| !polled.revents().is_empty();
        Ok(polled.iter().zip(open).filter(is_ready).map(|(_, port)| port.clone()).collect())
    }

    fn accept(&mut self, port: &ClientPort, now_ms: u64) {
        for _ in 0..limits::ACCEPTS_PER_TURN {
            if port.opening.is_some()
                && !self.pending.as_ref().is_some_and(|pending| pending.handshakes.has_room())
            {
                return;
            }
            let (socket, peer) = match self.acceptor.accept(&port.listener, now_ms) {
                AcceptOutcome::New(socket, peer) => (socket, peer),
                AcceptOutcome::Gone => continue,
                AcceptOutcome::Empty => return,
                AcceptOutcome::Failed => return std::thread::sleep(Duration::from_millis(ACCEPT_PAUSE_MS)),
            };
            match (port.opening, &self.pending) {
                (Some(opening), Some(pending)) => pending.handshakes.submit(socket, opening, peer),
                _ => self.hand_out(
                    Accepted { stream: Stream::plain(socket), peer, identities: Vec::new() },
                    now_ms,
                ),
            }
        }
    }

    fn take_finished_handshakes(&mut self, now_ms: u64) {
        let Some(pending) = &self.pending else { return };
        self.acceptor.counters.tls_handshakes.set(pending.handshakes.count() as u64);
        // Reset the eventfd before the queue is read, so that a handshake that ends later signals it again.
        let _ = rustix::io::read(&pending.wake_fd, &mut [0; 8]);
        let finished = Arc::clone(&pending.finished);
        while let Some((peer, result)) = finished.pop() {
            match result {
                Ok(Greeted { stream, subject }) => {
                    let identities = subject.map_or_else(Vec::new, |subject| {
                        x509_identities(subject, &self.acceptor.config.access)
                    });
                    if let Some(id) = identities.first() {
                        log::info!("Authenticated Id '{}' for scheme 'x509' ({peer}).", id.id);
                    }
                    self.hand_out(Accepted { stream, peer, identities }, now_ms);
                }
                Err(error) => {
                    let line = LogLine::Throttled(self.tls_warnings.allow(now_ms));
                    self.refuse(peer, Disconnect::TlsHandshake { error: &error }, line);
                }
            }
        }
    }

    /// Gives a connection to the core with the fewest connections, among those that are not stalled.
    fn hand_out(&mut self, mut accepted: Accepted, mut now_ms: u64) {
        loop {
            let core =
                self.acceptor.shared.assign_core(self.senders.len(), |core| !self.senders[core].is_stalled());
            let sender = &mut self.senders[core];
            if sender.inbox.0.connections.is_empty() {
                sender.taken_since_ms = now_ms;
            }
            match sender.inbox.0.connections.push(accepted) {
                Ok(()) => {
                    sender.given += 1;
                    sender.doorbell.ring();
                    return;
                }
                Err(back) => accepted = back,
            }
            // The inbox is full. Further connections wait in the listen backlog.
            self.acceptor.shared.release_core(core);
            std::thread::sleep(Duration::from_millis(ACCEPT_PAUSE_MS));
            now_ms = self.acceptor.config.clock.now_ms();
            self.reassign_stalled(now_ms);
            if !self.is_open() {
                return self.refuse(accepted.peer, Disconnect::Shutdown, LogLine::Always);
            }
        }
    }

    /// Stops counting a connection that will reach no core, and records the reason.
    #[track_caller]
    fn refuse(&self, peer: SocketAddr, reason: Disconnect<'_>, line: LogLine) {
        self.acceptor.shared.remove_connection(peer.ip().to_canonical());
        close::refuse(&self.acceptor.counters, peer, reason, line);
    }

    /// Moves the connections in the inboxes of stalled cores to other cores.
    fn reassign_stalled(&mut self, now_ms: u64) {
        for core in 0..self.senders.len() {
            let sender = &mut self.senders[core];
            if !sender.detect_stall(now_ms) {
                continue;
            }
            sender.inbox.0.is_stalled.store(true, Relaxed);
            if self.senders.iter().all(InboxSender::is_stalled) {
                // No other core could take them.
                continue;
            }
            while let Some(accepted) = self.senders[core].inbox.0.connections.pop() {
                self.acceptor.shared.release_core(core);
                self.hand_out(accepted, now_ms);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        clients::SharedCoreState,
        metrics::MetricsRegistry,
        runtime::{
            clock::Clock,
            lanes::{BellEnd, doorbell},
        },
    };
    use std::{net::TcpStream, path::Path};
    use zkfast_config::{Config, JavaFlags};

    struct Fixture {
        thread: AcceptThread,
        inboxes: Vec<ClientInbox>,
        address: SocketAddr,
        clients: Vec<TcpStream>,
        _bells: Vec<BellEnd>,
    }

    impl Fixture {
        fn new(cores: usize) -> Self {
            let cfg = Config::standalone(Path::new("/nowhere"), 0, &JavaFlags::default()).expect("defaults");
            let config = CoreConfig::new(&cfg, cores, false, Clock::start());
            let registry = Arc::new(MetricsRegistry::new(cores, &cfg, 0));
            let throttle = cfg.protection.connection_throttle;
            let shared = SharedCoreState::new(Arc::clone(&registry), throttle, Arc::default());
            let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
            let address = listener.local_addr().expect("its number");
            let inboxes: Vec<ClientInbox> = (0..cores).map(|_| ClientInbox::default()).collect();
            let (bells, ends): (Vec<_>, Vec<_>) = (0..cores).map(|_| doorbell().expect("a bell")).unzip();
            let thread = AcceptThread::open(
                Arc::new(MovablePorts::new(vec![ClientPort { listener: Arc::new(listener), opening: None }])),
                None,
                &mut [],
                inboxes.iter().cloned().zip(bells).collect(),
                ClientAcceptor::new(config, Arc::new(shared), registry.acceptor_counters()),
            );
            let thread = thread.expect("a listener").expect("several cores");
            Self { thread, inboxes, address, clients: Vec::new(), _bells: ends }
        }

        fn connect(&mut self, count: usize) {
            for _ in 0..count {
                self.clients.push(TcpStream::connect(self.address).expect("it listens"));
                let port = self.thread.ports[0].clone();
                self.thread.accept(&port, 0);
            }
        }

        fn waiting(&self) -> Vec<usize> {
            self.inboxes.iter().map(|inbox| inbox.0.connections.len()).collect()
        }
    }

    /// Danger: the cores are loaded unevenly, so that one of seven has a quarter of the clients.
    #[test]
    fn connections_are_balanced_across_cores() {
        let mut fixture = Fixture::new(7);
        fixture.connect(70);
        assert_eq!(fixture.waiting(), [10; 7]);
        // Two clients of one core leave, so that core gets the next two.
        for _ in 0..2 {
            let accepted = fixture.inboxes[3].take_connection().expect("one of ten");
            fixture.thread.acceptor.shared.remove_connection(accepted.peer.ip());
            fixture.thread.acceptor.shared.release_core(3);
        }
        fixture.connect(2);
        assert_eq!(fixture.waiting(), [10; 7]);
    }

    /// Danger: a core gets no CPU, and every new client that is given to it hangs.
    #[test]
    fn connections_of_stalled_core_are_reassigned() {
        let mut fixture = Fixture::new(2);
        fixture.connect(4);
        fixture.thread.reassign_stalled(1);
        while fixture.inboxes[1].take_connection().is_some() {}
        fixture.thread.reassign_stalled(STALL_MS - 1);
        assert_eq!(fixture.waiting(), [2, 0], "it may be busy");
        fixture.thread.reassign_stalled(STALL_MS);
        assert_eq!(fixture.waiting(), [0, 2]);
        fixture.connect(2);
        assert_eq!(fixture.waiting(), [0, 4], "it still does not run");
        assert!(fixture.inboxes[0].take_connection().is_none());
        fixture.connect(4);
        assert_eq!(fixture.waiting(), [4, 4], "it runs again, and has the fewest");
    }
}
