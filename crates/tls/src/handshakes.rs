//! Runs TLS handshakes on separate threads. A signature takes 1,000 times as long as a read of the tree, so
//! the threads that serve clients must not wait for it.
//!
//! Each thread runs one step at a time and prefers handshakes in progress to new ones, so in a reconnect storm some clients
//! finish early instead of all timing out. A client has 10 s, not counting time spent waiting for this server. Concurrent
//! handshakes are limited; the code that submits connections must keep the others waiting.

use crate::{
    channel::{Channel, ChannelState},
    credentials::Credentials,
    hello::HANDSHAKE,
    hosts::{self, HostCheck},
    identity::x509::Certificate,
    reasons::reason,
    stream::{self, Descriptor, Stream, WATCHED},
};
use crossbeam::queue::ArrayQueue;
use rustix::{
    event::{
        EventfdFlags,
        epoll::{self, EventData, EventFlags},
        eventfd,
    },
    io::Errno,
    net::{RecvFlags, Shutdown, recv, shutdown},
};
use rustls::Error;
use std::{
    collections::{HashMap, VecDeque},
    io,
    mem::MaybeUninit,
    net::SocketAddr,
    os::fd::{AsFd, OwnedFd},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    task::Poll,
    time::{Duration, Instant},
};

/// Concurrent handshakes of one thread. Each takes a few KiB. Further clients wait in the kernel's queue.
const HANDSHAKES_MAX: usize = 1024;

/// One thread completes about 1,000 handshakes a second with an RSA key, and many more with an EC key.
const THREADS_MAX: usize = 8;

/// How long a client may leave this server waiting during its handshake, in all (Netty's default).
const TIMEOUT: Duration = Duration::from_secs(10);

/// How long a rejected client has to read the alert.
const ALERT_TIMEOUT: Duration = Duration::from_secs(1);

/// The interval between checks for timed-out handshakes.
const TIMEOUT_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Gives a handshake thread a third of the scheduler weight of other threads, so that established clients have priority.
const NICE: i32 = 5;

/// Concurrent reverse DNS lookups of one thread, each on an extra thread. Further clients are refused.
const LOOKUPS_MAX: usize = 64;

/// The epoll token of the eventfd. No connection has it.
const WAKE_TOKEN: u64 = u64::MAX;

/// How a connection begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Opening {
    /// With TLS.
    Secure,
    /// TLS or plain, detected from the first byte.
    Either,
}

/// A client whose handshake succeeded.
#[derive(Debug)]
pub struct Greeted {
    /// The connection after the handshake.
    pub stream: Stream,
    /// The subject of its certificate, if it has presented one.
    pub subject: Option<String>,
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The client's first byte does not begin a TLS handshake.
    #[error("it does not speak TLS")]
    Plain,
    /// The handshake timed out.
    #[error("it took too long")]
    Slow,
    /// The peer disconnected.
    #[error("it went away")]
    Gone,
    /// rustls refused the client, for example for lack of a common version or a trusted certificate.
    #[error("{}", reason(.0))]
    Refused(Error),
    /// The peer's certificate names none of these hosts: its address and its reverse DNS name.
    #[error("its certificate {}", hosts::not_named(.0))]
    OtherHost(Vec<String>),
    /// The system is out of resources.
    #[error("{0}")]
    System(io::Error),
}

/// A callback that receives the tag and the result of each handshake. It runs on the handshake threads and must not block.
pub type OnFinished<G> = Arc<dyn Fn(G, Result<Greeted, HandshakeError>) + Send + Sync>;

/// The handshake thread pool. `G` is a *tag*: the submitter's own data for a connection, which comes back
/// with the result. Dropping it stops the threads and closes their connections.
#[derive(Debug)]
pub struct Handshakes<G> {
    queues: Vec<Arc<WorkQueue<G>>>,
}

/// The input queue of one handshake thread.
#[derive(Debug)]
struct WorkQueue<G> {
    waiting: ArrayQueue<(OwnedFd, Opening, G)>,
    wake_event: OwnedFd,
    /// The number of connections that are queued or in progress.
    callers: AtomicUsize,
    /// The number of connections that wait for a reverse DNS lookup.
    lookups: AtomicUsize,
    is_closed: AtomicBool,
}

impl<G: Send + 'static> Handshakes<G> {
    /// Starts the threads. `detection_timeout` limits the wait for a client's first byte where TLS is
    /// optional.
    ///
    /// # Errors
    /// If the system has no thread or file descriptor left.
    pub fn start(
        credentials: Credentials,
        detection_timeout: Duration,
        on_finished: &OnFinished<G>,
    ) -> io::Result<Self> {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        let mut queues = Vec::new();
        for index in 0..(cpus / 2).clamp(1, THREADS_MAX) {
            let queue = Arc::new(WorkQueue {
                waiting: ArrayQueue::new(HANDSHAKES_MAX),
                wake_event: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
                callers: AtomicUsize::new(0),
                lookups: AtomicUsize::new(0),
                is_closed: AtomicBool::new(false),
            });
            let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
            epoll::add(&epoll, &queue.wake_event, EventData::new_u64(WAKE_TOKEN), EventFlags::IN)?;
            let worker = HandshakeThread {
                queue: Arc::clone(&queue),
                credentials: credentials.clone(),
                detection_timeout,
                on_finished: Arc::clone(on_finished),
                epoll,
                callers: HashMap::new(),
                last_token: 0,
                in_progress: VecDeque::new(),
                unstarted: VecDeque::new(),
                last_timeout_check: Instant::now(),
                buffer: vec![0; 16 << 10].into_boxed_slice(),
            };
            std::thread::Builder::new().name(format!("handshake-{index}")).spawn(move || worker.run())?;
            queues.push(queue);
        }
        Ok(Self { queues })
    }

    /// The number of connections in the pool.
    pub fn count(&self) -> usize {
        self.queues.iter().map(|queue| queue.callers.load(SeqCst)).sum()
    }

    /// Whether one more connection can be submitted.
    pub fn has_room(&self) -> bool {
        self.queues.iter().any(|queue| queue.callers.load(SeqCst) < HANDSHAKES_MAX)
    }

    /// Submits a connection, whose socket must not block, to the thread that has the fewest.
    ///
    /// # Panics
    /// If the pool is full: check [`Self::has_room`] first.
    pub fn submit(&self, socket: OwnedFd, opening: Opening, caller: G) {
        let queue =
            self.queues.iter().min_by_key(|queue| queue.callers.load(SeqCst)).expect("one thread at least");
        queue.callers.fetch_add(1, SeqCst);
        assert!(queue.waiting.push((socket, opening, caller)).is_ok(), "the caller has checked has_room");
        queue.wake();
    }
}

impl<G> WorkQueue<G> {
    /// Reports a handshake's result and releases its slot.
    fn report(&self, on_finished: &OnFinished<G>, tag: G, outcome: Result<Greeted, HandshakeError>) {
        self.callers.fetch_sub(1, SeqCst);
        on_finished(tag, outcome);
    }

    fn wake(&self) {
        // An eventfd write fails only after 2^64 - 2 unread wakeups.
        let _ = rustix::io::write(&self.wake_event, &1u64.to_ne_bytes());
    }
}

impl<G> Drop for Handshakes<G> {
    fn drop(&mut self) {
        for queue in &self.queues {
            queue.is_closed.store(true, SeqCst);
            queue.wake();
        }
    }
}

/// Maximum bytes received in a handshake: four times the maximum size of its two long messages.
const RECEIVED_BYTES_MAX: usize = 512 << 10;

/// A client with a handshake in progress.
struct Caller<G> {
    socket: OwnedFd,
    /// The tag submitted with the connection; `None` once the client is rejected and only stays to read the alert.
    tag: Option<G>,
    /// `None` until its first byte has come.
    channel: Option<Box<Channel>>,
    opening: Opening,
    /// The client's remaining time. `waiting_since` is when the server began to wait for the client, or
    /// `None` while the client waits for the server.
    timeout: Duration,
    waiting_since: Option<Instant>,
    /// epoll has reported that the client has disconnected.
    is_gone: bool,
    received_bytes: usize,
}

/// The state of one handshake thread.
struct HandshakeThread<G> {
    queue: Arc<WorkQueue<G>>,
    credentials: Credentials,
    detection_timeout: Duration,
    on_finished: OnFinished<G>,
    epoll: OwnedFd,
    /// The connections, by their epoll token. Tokens count up, and are never reused.
    callers: HashMap<u64, Caller<G>>,
    last_token: u64,
    /// Connections with input to process; handshakes in progress come before new ones.
    in_progress: VecDeque<u64>,
    unstarted: VecDeque<u64>,
    last_timeout_check: Instant,
    buffer: Box<[u8]>,
}

impl<G: Send + 'static> HandshakeThread<G> {
    fn run(mut self) {
        // On Linux this affects only the calling thread. If it fails, handshakes compete with established clients for CPU time.
        let _ = rustix::process::nice(NICE);
        while !self.queue.is_closed.load(SeqCst) {
            self.wait();
            self.take_new();
            if let Some(token) = self.in_progress.pop_front().or_else(|| self.unstarted.pop_front()) {
                self.step(token);
            }
            self.end_timed_out();
        }
    }

    /// Waits for connections to become readable, and queues them.
    fn wait(&mut self) {
        let zero = rustix::time::Timespec { tv_sec: 0, tv_nsec: 0 };
        let interval = rustix::time::Timespec { tv_nsec: TIMEOUT_CHECK_INTERVAL.as_nanos() as i64, ..zero };
        let limit = match (self.in_progress.is_empty() && self.unstarted.is_empty(), self.callers.is_empty())
        {
            (false, _) => Some(&zero),
            (true, false) => Some(&interval),
            (true, true) => None,
        };
        let mut events = [const { MaybeUninit::uninit() }; 256];
        let events = match epoll::wait(&self.epoll, &mut events, limit) {
            Ok((events, _)) => events,
            Err(Errno::INTR) => &mut [],
            Err(error) => panic!("handshakes cannot be waited for: {error}"),
        };
        for event in events {
            let (token, flags) = (event.data.u64(), event.flags);
            if token == WAKE_TOKEN {
                // The waking thread has queued its work before it writes to the eventfd.
                let _ = rustix::io::read(&self.queue.wake_event, &mut [0; 8]);
                continue;
            }
            let Some(caller) = self.callers.get_mut(&token) else { continue };
            caller.is_gone |= flags.intersects(EventFlags::RDHUP | EventFlags::HUP | EventFlags::ERR);
            // A connection that is already queued is drained when its turn comes.
            if let Some(since) = caller.waiting_since.take() {
                caller.timeout = caller.timeout.saturating_sub(since.elapsed());
                if caller.channel.is_some() { &mut self.in_progress } else { &mut self.unstarted }
                    .push_back(token);
            }
        }
    }

    fn take_new(&mut self) {
        while let Some((socket, opening, tag)) = self.queue.waiting.pop() {
            self.last_token += 1;
            let token = EventData::new_u64(self.last_token);
            if let Err(error) = epoll::add(&self.epoll, &socket, token, WATCHED) {
                self.queue.report(&self.on_finished, tag, Err(HandshakeError::System(error.into())));
                continue;
            }
            let timeout = if opening == Opening::Either { self.detection_timeout } else { TIMEOUT };
            let waiting_since = Some(Instant::now());
            let caller = Caller {
                socket,
                tag: Some(tag),
                channel: None,
                opening,
                timeout,
                waiting_since,
                is_gone: false,
                received_bytes: 0,
            };
            self.callers.insert(self.last_token, caller);
        }
    }

    fn step(&mut self, token: u64) {
        let Some(caller) = self.callers.get_mut(&token) else { return };
        match caller.step(&self.credentials, &mut self.buffer) {
            Ok(Poll::Pending) => caller.waiting_since = Some(Instant::now()),
            result => self.finish(token, result.map(drop)),
        }
    }

    /// Ends a handshake: hands the connection over, or rejects it.
    fn finish(&mut self, token: u64, result: Result<(), HandshakeError>) {
        let Some(mut caller) = self.callers.remove(&token) else { return };
        let Some(tag) = caller.tag.take() else {
            self.queue.callers.fetch_sub(1, SeqCst);
            return;
        };
        match result {
            Ok(()) => {
                let Caller { socket, channel, .. } = caller;
                // Otherwise this thread would keep receiving the socket's events.
                epoll::delete(&self.epoll, &socket).expect("it was added");
                let certificate = channel.as_ref().and_then(|channel| channel.certificate());
                let subject = certificate.and_then(|der| Certificate::parse(der)?.subject_name());
                let checks = self.credentials.keys().hosts;
                let to_check =
                    certificate.filter(|_| checks.of_callers && checks.looks_up).map(|der| der.to_vec());
                let stream = match channel {
                    None => Stream::plain(socket),
                    Some(channel) => Stream::secure(socket, channel),
                };
                let greeted = Greeted { stream, subject };
                match to_check {
                    None => self.queue.report(&self.on_finished, tag, Ok(greeted)),
                    Some(certificate) => self.check_host(tag, greeted, certificate),
                }
            }
            Err(error) => {
                // Closing a socket with unread input resets the connection, and the alert could be lost.
                let may_read = matches!(error, HandshakeError::Refused(_));
                (self.on_finished)(tag, Err(error));
                if may_read && shutdown(&caller.socket, Shutdown::Write).is_ok() {
                    (caller.timeout, caller.waiting_since) = (ALERT_TIMEOUT, Some(Instant::now()));
                    self.callers.insert(token, caller);
                } else {
                    self.queue.callers.fetch_sub(1, SeqCst);
                }
            }
        }
    }

    /// Hands a connection over if its certificate names its address or its reverse DNS name.
    fn check_host(&self, tag: G, greeted: Greeted, certificate: Vec<u8>) {
        let Some(host) = host_check(&greeted.stream, &self.credentials) else {
            return self.queue.report(&self.on_finished, tag, Err(HandshakeError::Gone));
        };
        match host.find(&certificate) {
            Ok(()) => self.queue.report(&self.on_finished, tag, Ok(greeted)),
            Err(_) => self.look_up(tag, greeted, certificate, HostCheck { looks_up: true, ..host }),
        }
    }

    /// Checks the reverse DNS name on another thread, because a resolver may hang for 30 s.
    fn look_up(&self, tag: G, greeted: Greeted, certificate: Vec<u8>, host: HostCheck) {
        let (queue, on_finished) = (Arc::clone(&self.queue), Arc::clone(&self.on_finished));
        // Send the tag only after the thread has started: if spawning fails, the tag is needed here to report the error.
        let (sender, tags) = std::sync::mpsc::channel();
        let work = move || {
            let checked = host.find(&certificate).map_err(HandshakeError::OtherHost);
            queue.lookups.fetch_sub(1, SeqCst);
            queue.report(&on_finished, tags.recv().expect("it follows"), checked.map(|()| greeted));
        };
        let started = match self.queue.lookups.fetch_add(1, SeqCst) {
            ..LOOKUPS_MAX => std::thread::Builder::new().name("lookup".to_owned()).spawn(work),
            _ => Err(io::Error::other("too many lookups of addresses hang")),
        };
        match started {
            Ok(_) => sender.send(tag).expect("the thread waits for it"),
            Err(error) => {
                self.queue.lookups.fetch_sub(1, SeqCst);
                self.queue.report(&self.on_finished, tag, Err(HandshakeError::System(error)));
            }
        }
    }

    /// Ends the handshakes that have timed out.
    fn end_timed_out(&mut self) {
        if self.last_timeout_check.elapsed() < TIMEOUT_CHECK_INTERVAL {
            return;
        }
        self.last_timeout_check = Instant::now();
        let is_late =
            |caller: &Caller<G>| caller.waiting_since.is_some_and(|since| since.elapsed() > caller.timeout);
        let late: Vec<u64> =
            self.callers.iter().filter(|(_, caller)| is_late(caller)).map(|(token, _)| *token).collect();
        for token in late {
            self.finish(token, Err(HandshakeError::Slow));
        }
    }
}

/// A check of the caller's address, without a lookup; `None` if the caller is gone.
fn host_check(socket: impl AsFd, credentials: &Credentials) -> Option<HostCheck> {
    let address = SocketAddr::try_from(rustix::net::getpeername(socket).ok()??).ok()?.ip();
    Some(HostCheck { looks_up: false, ..credentials.host_check(address, &[]) })
}

impl<G> Caller<G> {
    /// Processes the client's input and sends the response. Pending while the handshake needs more input.
    fn step(&mut self, credentials: &Credentials, buffer: &mut [u8]) -> Result<Poll<()>, HandshakeError> {
        if self.channel.is_none() && self.tag.is_some() {
            let mut first = [0];
            match recv(&self.socket, &mut first, RecvFlags::DONTWAIT | RecvFlags::PEEK) {
                Ok((1, _)) => {}
                Err(Errno::AGAIN | Errno::INTR) => return Ok(Poll::Pending),
                _ => return Err(HandshakeError::Gone),
            }
            match (first, self.opening) {
                ([HANDSHAKE], _) => {}
                (_, Opening::Either) => return Ok(Poll::Ready(())),
                (_, Opening::Secure) => return Err(HandshakeError::Plain),
            }
            // In a reconnect storm, many clients disconnect before their turn.
            if self.is_gone {
                return Err(HandshakeError::Gone);
            }
            // A check that needs a DNS lookup comes after the handshake, because this thread must not block.
            let checks = credentials.keys().hosts;
            let check = || host_check(&self.socket, credentials).ok_or(HandshakeError::Gone);
            let host = (checks.of_callers && !checks.looks_up).then(check).transpose()?;
            let channel = credentials.accept(host).map_err(HandshakeError::Refused)?;
            self.channel = Some(Box::new(channel));
            self.timeout = TIMEOUT;
        }
        loop {
            let count = match recv(&self.socket, &mut *buffer, RecvFlags::DONTWAIT) {
                Ok((0, _)) => return Err(HandshakeError::Gone),
                Ok((count, _)) => count,
                Err(Errno::AGAIN) if self.send_unsent() => return Ok(Poll::Pending),
                Err(Errno::INTR) => continue,
                Err(_) => return Err(HandshakeError::Gone),
            };
            // Limit the input: while a client keeps sending, its timeout is paused and no other client is served.
            self.received_bytes += count;
            if self.received_bytes > RECEIVED_BYTES_MAX {
                return Err(HandshakeError::Slow);
            }
            let Some(channel) = self.channel.as_mut().filter(|_| self.tag.is_some()) else {
                // The client was rejected; discard its input.
                continue;
            };
            let state = channel.handshake(&buffer[..count]);
            let is_sent = self.send_unsent();
            match state {
                Err(error) => return Err(HandshakeError::Refused(error)),
                Ok(_) if !is_sent => return Err(HandshakeError::Gone),
                Ok(ChannelState::Open | ChannelState::Closed) => return Ok(Poll::Ready(())),
                Ok(ChannelState::Handshaking) => {}
            }
        }
    }

    /// Sends as much pending output as the socket accepts. False if the connection is broken.
    fn send_unsent(&mut self) -> bool {
        let Some(channel) = &mut self.channel else { return true };
        stream::send_unsent(&mut Descriptor::new(&self.socket), channel)
    }
}
