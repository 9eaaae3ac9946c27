//! Connections whose security handshake (`security`) is in progress, and the threads that run the handshakes.
//!
//! A connection is passed to its port only after authentication, so an unauthenticated one cannot displace another. Incoming and
//! outgoing handshakes use separate threads, so unknown peers cannot block outgoing connections. Threads are started on demand
//! and then kept.

use super::{options::LinkOptions, poller::Waker, purpose::DialOwner};
use crate::runtime::placement::Everywhere;
use crossbeam::channel::{Receiver, Sender, bounded, unbounded};
use std::{
    cmp::Reverse,
    collections::BTreeMap,
    io,
    net::{SocketAddr, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};
use zkfast_tls::{
    SharedStream,
    quorum::{
        exchange::Exchange,
        port::Port,
        security::{Admitted, Errand, LinkSecurity, log_login},
    },
};
use zkfast_wire::vote::Greeting;

/// The limit on concurrent handshakes in each direction, one thread each. A further incoming connection closes the oldest one
/// from the address that has the most.
const HANDSHAKES_MAX: usize = 64;

/// The least time between two log lines about callers that were refused.
const COMPLAINT_PAUSE: Duration = Duration::from_secs(1);

/// The scheduler gives such a thread a third of what it gives the pipeline.
const NICE: i32 = 5;

/// Identifies a handshake; never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct HandshakeId(u64);

/// A connection that needs no further authentication. It is not registered with epoll.
pub(super) struct Opened {
    pub(super) stream: Arc<SharedStream>,
    pub(super) address: SocketAddr,
    /// The bytes already read beyond the authentication exchange.
    pub(super) received: Vec<u8>,
    /// The name under which a caller has logged in.
    login: Option<String>,
}

impl Opened {
    /// Wraps a socket on which no bytes have been exchanged yet.
    pub(super) fn new(socket: TcpStream, address: SocketAddr) -> Self {
        Self { stream: Arc::new(SharedStream::new(socket)), address, received: Vec::new(), login: None }
    }

    /// Logs the caller's login, if it has one. That waits until the connection is used, so that a probe leaves no line.
    pub(super) fn log_login(&self) {
        self.login.as_deref().into_iter().for_each(log_login);
    }
}

/// An authenticated outgoing connection, or the address whose handshake failed.
pub(super) type CallOutcome = Result<Opened, (SocketAddr, io::Error)>;

/// The authentication result that is passed to the ports.
pub(super) enum Proved {
    /// A caller on the election port.
    Voter(Greeting, Opened),
    /// A caller on the quorum port, or on that for observers.
    Learner(Port, Opened),
    /// The result of an outgoing handshake.
    Call(DialOwner, CallOutcome),
}

enum Task {
    Accept { port: Port, members: Vec<String> },
    Call(Errand),
}

struct HandshakeJob {
    id: HandshakeId,
    stream: Arc<SharedStream>,
    task: Task,
    deadline: Instant,
}

/// A caller's greeting and login, and what was received after the handshake.
type Finding = (HandshakeId, io::Result<(Admitted, Vec<u8>)>);

/// A thread pool with one job queue. The threads exit when the queue closes.
struct Crew {
    jobs: (Sender<HandshakeJob>, Receiver<HandshakeJob>),
    /// Jobs that wait or run.
    unfinished: Arc<AtomicUsize>,
    threads: usize,
}

impl Crew {
    fn new() -> Self {
        Self { jobs: bounded(2 * HANDSHAKES_MAX), unfinished: Arc::default(), threads: 0 }
    }
}

pub(super) struct PeerAuthenticator {
    security: Arc<LinkSecurity>,
    threads: Everywhere,
    waker: Waker,
    callers: BTreeMap<HandshakeId, (Port, Opened)>,
    calls: BTreeMap<HandshakeId, (DialOwner, Opened)>,
    for_callers: Crew,
    for_calls: Crew,
    /// Handshake results: one per job, so the job limit bounds this channel.
    findings: (Sender<Finding>, Receiver<Finding>),
    last: u64,
    /// Callers that were refused since the start.
    pub(super) refused: u64,
    complained_at: Option<Instant>,
}

impl PeerAuthenticator {
    pub(super) fn new(security: Arc<LinkSecurity>, threads: Everywhere, waker: Waker) -> Self {
        Self {
            security,
            threads,
            waker,
            callers: BTreeMap::new(),
            calls: BTreeMap::new(),
            for_callers: Crew::new(),
            for_calls: Crew::new(),
            findings: unbounded(),
            last: 0,
            refused: 0,
            complained_at: None,
        }
    }

    /// Starts the handshake on an incoming connection.
    pub(super) fn accept(&mut self, port: Port, opened: Opened, options: &LinkOptions) {
        if self.callers.len() >= HANDSHAKES_MAX {
            self.make_room();
        }
        let members = options.addresses.values().flatten().map(|address| address.host.clone()).collect();
        match self.give(&opened, Task::Accept { port, members }, Instant::now() + options.greeting_limit) {
            Ok(id) => drop(self.callers.insert(id, (port, opened))),
            Err(error) => self.complain(port, opened.address, &error),
        }
    }

    fn make_room(&mut self) {
        let mut by_address = BTreeMap::new();
        for (id, (_, caller)) in &self.callers {
            by_address.entry(caller.address.ip()).or_insert((0, Reverse(*id))).0 += 1;
        }
        let (_, Reverse(oldest)) = by_address.into_values().max().expect("there are callers");
        let (port, caller) = self.callers.remove(&oldest).expect("found above");
        caller.stream.close();
        self.complain(port, caller.address, &io::Error::other("too many peer handshakes are pending"));
    }

    /// Starts the handshake on an outgoing connection.
    pub(super) fn call(
        &mut self,
        owner: DialOwner,
        opened: Opened,
        errand: Errand,
        deadline: Instant,
    ) -> io::Result<HandshakeId> {
        let id = self.give(&opened, Task::Call(errand), deadline)?;
        self.calls.insert(id, (owner, opened));
        Ok(id)
    }

    /// Cancels an outgoing handshake; no result is reported for it.
    pub(super) fn cancel(&mut self, id: HandshakeId) {
        if let Some((_, call)) = self.calls.remove(&id) {
            call.stream.close();
        }
    }

    fn give(&mut self, opened: &Opened, task: Task, deadline: Instant) -> io::Result<HandshakeId> {
        let crew = match task {
            Task::Accept { .. } => &mut self.for_callers,
            Task::Call(_) => &mut self.for_calls,
        };
        if crew.jobs.0.is_full() {
            return Err(io::Error::other("too many handshakes and logins are under way"));
        }
        if crew.unfinished.load(SeqCst) >= crew.threads && crew.threads < HANDSHAKES_MAX {
            let prover = Prover {
                security: Arc::clone(&self.security),
                jobs: crew.jobs.1.clone(),
                unfinished: Arc::clone(&crew.unfinished),
                findings: self.findings.0.clone(),
                waker: self.waker.clone(),
            };
            self.threads.spawn("peer-proof", move || prover.run())?;
            crew.threads += 1;
        }
        self.last += 1;
        let id = HandshakeId(self.last);
        crew.unfinished.fetch_add(1, SeqCst);
        let job = HandshakeJob { id, stream: Arc::clone(&opened.stream), task, deadline };
        crew.jobs.0.try_send(job).expect("there was room, and nobody else sends");
        Ok(id)
    }

    /// The next finished handshake. A thread wakes the pipeline when there is one.
    pub(super) fn take_finished(&mut self) -> Option<Proved> {
        loop {
            let (id, found) = self.findings.1.try_recv().ok()?;
            if let Some((owner, call)) = self.calls.remove(&id) {
                let found = found.map_err(|error| (call.address, error));
                return Some(Proved::Call(owner, found.map(|(_, received)| Opened { received, ..call })));
            }
            let Some((port, caller)) = self.callers.remove(&id) else { continue };
            match found {
                Ok((Admitted { greeting, login, .. }, received)) => {
                    let opened = Opened { received, login, ..caller };
                    return Some(match greeting {
                        Some(greeting) => Proved::Voter(greeting, opened),
                        None => Proved::Learner(port, opened),
                    });
                }
                Err(error) if error.kind() == io::ErrorKind::NotConnected => {
                    log::debug!("{} disconnected before authenticating", caller.address)
                }
                Err(error) => self.complain(port, caller.address, &error),
            }
        }
    }

    fn complain(&mut self, port: Port, address: SocketAddr, error: &io::Error) {
        self.refused += 1;
        if self.complained_at.is_none_or(|at| at.elapsed() >= COMPLAINT_PAUSE) {
            self.complained_at = Some(Instant::now());
            // The error text may contain input from an untrusted peer.
            let reason: String =
                error.to_string().chars().filter(|char| !char.is_control()).take(500).collect();
            log::warn!(
                "refused {address} on the port for {}: {reason} ({} refused so far). If it is a member, compare ssl.quorum.* and quorum.auth.* on both servers",
                port.purpose(),
                self.refused
            );
        }
    }
}

impl Drop for PeerAuthenticator {
    fn drop(&mut self) {
        self.callers.values().for_each(|(_, caller)| caller.stream.close());
        self.calls.values().for_each(|(_, call)| call.stream.close());
    }
}

/// A handshake worker thread.
struct Prover {
    security: Arc<LinkSecurity>,
    jobs: Receiver<HandshakeJob>,
    unfinished: Arc<AtomicUsize>,
    findings: Sender<Finding>,
    waker: Waker,
}

impl Prover {
    fn run(self) {
        // On Linux this lowers only this thread's priority. If it fails, handshakes compete with the pipeline.
        let _ = rustix::process::nice(NICE);
        let mut scratch = vec![0; SharedStream::READ_BYTES_MIN];
        for HandshakeJob { id, stream, task, deadline } in &self.jobs {
            // Without TCP_NODELAY the handshake is only slower.
            let _ = stream.socket().set_nodelay(true);
            let mut exchange =
                Exchange { stream: &stream, deadline, received: Vec::new(), scratch: &mut scratch };
            let found = match task {
                // A rejected peer may read the reason; its response is ignored.
                Task::Accept { port, members } => self
                    .security
                    .identify(&mut exchange, port, &members)
                    .inspect_err(|_| drop(exchange.leave())),
                Task::Call(errand) => {
                    self.security.call(&mut exchange, &errand).map(|()| Admitted::default())
                }
            };
            let found = found.map(|peer| (peer, exchange.received));
            // From here on the connection ends when the pipeline drops it.
            drop(stream);
            self.unfinished.fetch_sub(1, SeqCst);
            if self.findings.send((id, found)).is_ok() {
                self.waker.wake();
            }
        }
    }
}
