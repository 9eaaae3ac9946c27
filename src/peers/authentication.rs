//! Runs the TLS and SASL handshakes between servers on helper threads. A *caller* is an incoming connection,
//! and a *call* is an outgoing one.
//!
//! A connection is passed to its port only after authentication, so an unauthenticated one cannot displace another. Incoming and
//! outgoing handshakes use separate threads, so unknown peers cannot block outgoing connections. Threads are started on demand
//! and then kept.

use super::{options::LinkOptions, poller::Waker, purpose::DialOwner};
use crate::runtime::placement::HelperCpus;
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
        security::{Admitted, CallOptions, LinkSecurity, log_login},
    },
};
use zkfast_wire::vote::Greeting;

/// The limit on concurrent handshakes in each direction, one thread each. A further incoming connection closes the oldest one
/// from the address that has the most.
const HANDSHAKES_MAX: usize = 64;

const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The nice value of handshake threads. It gives them 1/3 of the pipeline's CPU weight.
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
    /// The SASL name of a caller that has logged in.
    login: Option<String>,
}

impl Opened {
    /// Wraps a socket on which no bytes have been exchanged yet.
    pub(super) fn new(socket: TcpStream, address: SocketAddr) -> Self {
        Self { stream: Arc::new(SharedStream::new(socket)), address, received: Vec::new(), login: None }
    }

    /// Logs the caller's login, if it has one. It is called only when the connection is used, so that probes
    /// are not logged.
    pub(super) fn log_login(&self) {
        self.login.as_deref().into_iter().for_each(log_login);
    }
}

/// An authenticated outgoing connection, or the address whose handshake failed.
pub(super) type CallOutcome = Result<Opened, (SocketAddr, io::Error)>;

/// The authentication result that is passed to the ports.
pub(super) enum FinishedHandshake {
    /// A caller on the election port.
    Voter(Greeting, Opened),
    /// A caller on the quorum port, or on that for observers.
    Learner(Port, Opened),
    /// The result of an outgoing handshake.
    Call(DialOwner, CallOutcome),
}

/// The side of a handshake. `members` are the members' host names, for verifying a caller.
enum Task {
    Accept { port: Port, members: Vec<String> },
    Call(CallOptions),
}

struct HandshakeJob {
    id: HandshakeId,
    stream: Arc<SharedStream>,
    task: Task,
    deadline: Instant,
}

/// A caller's greeting and login, and what was received after the handshake.
type HandshakeReport = (HandshakeId, io::Result<(Admitted, Vec<u8>)>);

/// A thread pool with one job queue. The threads exit when the queue closes.
struct HandshakePool {
    jobs: (Sender<HandshakeJob>, Receiver<HandshakeJob>),
    /// Jobs that wait or run.
    unfinished: Arc<AtomicUsize>,
    thread_count: usize,
}

impl HandshakePool {
    fn new() -> Self {
        Self { jobs: bounded(2 * HANDSHAKES_MAX), unfinished: Arc::default(), thread_count: 0 }
    }
}

pub(super) struct PeerAuthenticator {
    security: Arc<LinkSecurity>,
    helper_cpus: HelperCpus,
    waker: Waker,
    callers: BTreeMap<HandshakeId, (Port, Opened)>,
    calls: BTreeMap<HandshakeId, (DialOwner, Opened)>,
    for_callers: HandshakePool,
    for_calls: HandshakePool,
    /// Handshake results: one per job, so the job limit bounds this channel.
    reports: (Sender<HandshakeReport>, Receiver<HandshakeReport>),
    last_id: u64,
    pub(super) refused_count: u64,
    refusal_logged_at: Option<Instant>,
}

impl PeerAuthenticator {
    pub(super) fn new(security: Arc<LinkSecurity>, helper_cpus: HelperCpus, waker: Waker) -> Self {
        Self {
            security,
            helper_cpus,
            waker,
            callers: BTreeMap::new(),
            calls: BTreeMap::new(),
            for_callers: HandshakePool::new(),
            for_calls: HandshakePool::new(),
            reports: unbounded(),
            last_id: 0,
            refused_count: 0,
            refusal_logged_at: None,
        }
    }

    pub(super) fn start_incoming(&mut self, port: Port, opened: Opened, options: &LinkOptions) {
        if self.callers.len() >= HANDSHAKES_MAX {
            self.evict_caller();
        }
        let members = options.addresses.values().flatten().map(|address| address.host.clone()).collect();
        match self.submit(&opened, Task::Accept { port, members }, Instant::now() + options.greeting_limit) {
            Ok(id) => drop(self.callers.insert(id, (port, opened))),
            Err(error) => self.log_refusal(port, opened.address, &error),
        }
    }

    /// Closes the oldest caller of the IP address that has the most callers.
    fn evict_caller(&mut self) {
        let mut by_address = BTreeMap::new();
        for (id, (_, caller)) in &self.callers {
            by_address.entry(caller.address.ip()).or_insert((0, Reverse(*id))).0 += 1;
        }
        let (_, Reverse(oldest)) = by_address.into_values().max().expect("there are callers");
        let (port, caller) = self.callers.remove(&oldest).expect("found above");
        caller.stream.close();
        self.log_refusal(port, caller.address, &io::Error::other("too many peer handshakes are pending"));
    }

    pub(super) fn start_outgoing(
        &mut self,
        owner: DialOwner,
        opened: Opened,
        call_options: CallOptions,
        deadline: Instant,
    ) -> io::Result<HandshakeId> {
        let id = self.submit(&opened, Task::Call(call_options), deadline)?;
        self.calls.insert(id, (owner, opened));
        Ok(id)
    }

    /// Cancels an outgoing handshake; no result is reported for it.
    pub(super) fn cancel(&mut self, id: HandshakeId) {
        if let Some((_, call)) = self.calls.remove(&id) {
            call.stream.close();
        }
    }

    /// Queues a handshake, and starts another thread if all are busy.
    fn submit(&mut self, opened: &Opened, task: Task, deadline: Instant) -> io::Result<HandshakeId> {
        let pool = match task {
            Task::Accept { .. } => &mut self.for_callers,
            Task::Call(_) => &mut self.for_calls,
        };
        if pool.jobs.0.is_full() {
            return Err(io::Error::other("too many handshakes and logins are under way"));
        }
        if pool.unfinished.load(SeqCst) >= pool.thread_count && pool.thread_count < HANDSHAKES_MAX {
            let worker = HandshakeWorker {
                security: Arc::clone(&self.security),
                jobs: pool.jobs.1.clone(),
                unfinished: Arc::clone(&pool.unfinished),
                reports: self.reports.0.clone(),
                waker: self.waker.clone(),
            };
            self.helper_cpus.spawn("peer-proof", move || worker.run())?;
            pool.thread_count += 1;
        }
        self.last_id += 1;
        let id = HandshakeId(self.last_id);
        pool.unfinished.fetch_add(1, SeqCst);
        let job = HandshakeJob { id, stream: Arc::clone(&opened.stream), task, deadline };
        pool.jobs.0.try_send(job).expect("there was room, and nobody else sends");
        Ok(id)
    }

    /// The next finished handshake. A thread wakes the pipeline when there is one.
    pub(super) fn take_finished(&mut self) -> Option<FinishedHandshake> {
        loop {
            let (id, outcome) = self.reports.1.try_recv().ok()?;
            if let Some((owner, call)) = self.calls.remove(&id) {
                let outcome = outcome.map_err(|error| (call.address, error));
                return Some(FinishedHandshake::Call(
                    owner,
                    outcome.map(|(_, received)| Opened { received, ..call }),
                ));
            }
            let Some((port, caller)) = self.callers.remove(&id) else { continue };
            match outcome {
                Ok((Admitted { greeting, login, .. }, received)) => {
                    let opened = Opened { received, login, ..caller };
                    return Some(match greeting {
                        Some(greeting) => FinishedHandshake::Voter(greeting, opened),
                        None => FinishedHandshake::Learner(port, opened),
                    });
                }
                Err(error) if error.kind() == io::ErrorKind::NotConnected => {
                    log::debug!("{} disconnected before authenticating", caller.address)
                }
                Err(error) => self.log_refusal(port, caller.address, &error),
            }
        }
    }

    fn log_refusal(&mut self, port: Port, address: SocketAddr, error: &io::Error) {
        self.refused_count += 1;
        if self.refusal_logged_at.is_none_or(|at| at.elapsed() >= REFUSAL_LOG_INTERVAL) {
            self.refusal_logged_at = Some(Instant::now());
            // The error text may contain input from an untrusted peer.
            let reason: String =
                error.to_string().chars().filter(|char| !char.is_control()).take(500).collect();
            log::warn!(
                "refused {address} on the port for {}: {reason} ({} refused so far). If it is a member, compare ssl.quorum.* and quorum.auth.* on both servers",
                port.purpose(),
                self.refused_count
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

struct HandshakeWorker {
    security: Arc<LinkSecurity>,
    jobs: Receiver<HandshakeJob>,
    unfinished: Arc<AtomicUsize>,
    reports: Sender<HandshakeReport>,
    waker: Waker,
}

impl HandshakeWorker {
    fn run(self) {
        // On Linux this lowers only this thread's priority. If it fails, handshakes compete with the pipeline.
        let _ = rustix::process::nice(NICE);
        let mut scratch = vec![0; SharedStream::READ_BYTES_MIN];
        for HandshakeJob { id, stream, task, deadline } in &self.jobs {
            // Without TCP_NODELAY the handshake is only slower.
            let _ = stream.socket().set_nodelay(true);
            let mut exchange =
                Exchange { stream: &stream, deadline, received: Vec::new(), scratch: &mut scratch };
            let outcome = match task {
                // A rejected peer may read the reason; its response is ignored.
                Task::Accept { port, members } => self
                    .security
                    .identify(&mut exchange, port, &members)
                    .inspect_err(|_| drop(exchange.leave())),
                Task::Call(call_options) => {
                    self.security.call(&mut exchange, &call_options).map(|()| Admitted::default())
                }
            };
            let outcome = outcome.map(|peer| (peer, exchange.received));
            // From here on the connection ends when the pipeline drops it.
            drop(stream);
            self.unfinished.fetch_sub(1, SeqCst);
            if self.reports.send((id, outcome)).is_ok() {
                self.waker.wake();
            }
        }
    }
}
