//! The guard's second thread: queues for the lock, confirms it periodically and releases it.
//!
//! This thread may block on the network or on DNS for any time. So it only sends reports, and the guard's
//! main thread enforces the deadlines. `mod.rs` describes the guard. `deadline.rs` defines a *round*, and how
//! it proves that the session is alive.

use super::{
    arguments::LockArguments,
    deadline::{SessionDeadline, TouchLog, now},
    outcome::report,
    processes::SignalInbox,
    queue::{self, QueuePosition},
};
use crate::{
    connection::ClientSettings,
    inherited_acl::{self, InheritError},
};
use std::{
    io::{self, IsTerminal},
    sync::mpsc::{Receiver, Sender, TryRecvError},
    time::{Duration, Instant},
};
use zkfast_client::{
    Acl, Client, ClientError, ClientEvent, ClientState, ConnectString, CreateMode, ErrorCode, MultiWrite,
    Request, Zxid, path,
};
use zkfast_config::StartError;

/// How soon an idle thread notices that it must release the lock.
const RELEASE_POLL: Duration = Duration::from_millis(50);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Which lock to acquire, and how to reach it.
pub(super) struct LockRequest {
    path: String,
    servers: ConnectString,
    settings: ClientSettings,
    digest: Option<String>,
    timeout: Option<Duration>,
    session_timeout: Duration,
    /// The data of the znodes, for operators.
    owner: String,
}

impl LockRequest {
    pub(super) fn new(arguments: &LockArguments) -> Result<Self, StartError> {
        let mut settings = arguments.connection.client_settings(None)?;
        settings.options.session.timeout_ms = i32::from(arguments.session_timeout) * 1000;
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        Ok(Self {
            path: arguments.path.clone(),
            servers: arguments.connection.servers()?,
            settings,
            digest: arguments.connection.digest()?,
            timeout: arguments.timeout.or(arguments.nonblock.then_some(Duration::ZERO)),
            session_timeout: Duration::from_secs(arguments.session_timeout.into()),
            owner: format!("{host} pid {}", std::os::unix::process::parent_id()),
        })
    }
}

#[derive(Clone)]
pub(super) struct HeldLock {
    /// The paths of the session's znodes, in the order of the queue.
    pub(super) nodes: [String; 2],
    /// The czxid of both znodes. A sequence number would restart when the parent is deleted.
    pub(super) token: Zxid,
    pub(super) deadline: SessionDeadline,
}

/// A message to the guard.
pub(super) enum LockNews {
    /// The lock was acquired, or confirmed again.
    Held(HeldLock),
    /// Another client held the lock when the timeout ended.
    Busy,
    /// Why the lock cannot be acquired, or is lost.
    Failed(String),
}

/// The thread's ends of its channels. The guard drops the other end of `release` to release the lock.
pub(super) struct GuardLink {
    pub(super) news: Sender<LockNews>,
    pub(super) release: Receiver<()>,
}

impl GuardLink {
    fn send(&self, news: LockNews) {
        let _ = self.news.send(news);
        SignalInbox::wake();
    }

    fn is_released(&self) -> bool {
        self.release.try_recv() == Err(TryRecvError::Disconnected)
    }
}

/// Returns when the guard has released the lock and the session has ended.
pub(super) fn run(request: &LockRequest, link: &GuardLink) {
    let mut contender = LockContender::new(request, link);
    match contender.acquire() {
        Some(LockNews::Held(lock)) => contender.hold(&lock),
        Some(failure) => link.send(failure),
        None => {}
    }
    let _ = link.release.recv();
    contender.close();
}

/// One ZooKeeper session that waits for the lock or holds it.
struct LockContender<'a> {
    request: &'a LockRequest,
    link: &'a GuardLink,
    client: Client,
    is_logged_in: bool,
    /// The requests that have renewed the session. They determine the earliest time at which it can expire.
    touches: TouchLog,
    /// The time of the handshake of the connection that `touches` describes. It identifies that connection.
    handshake_at: Option<Instant>,
}

impl<'a> LockContender<'a> {
    fn new(request: &'a LockRequest, link: &'a GuardLink) -> Self {
        let client = request.settings.client(request.servers.clone());
        Self { request, link, client, is_logged_in: false, touches: TouchLog::new(), handshake_at: None }
    }

    /// `None` if the guard no longer wants the lock.
    fn acquire(&mut self) -> Option<LockNews> {
        let began = Instant::now();
        let timeout = self.request.timeout.unwrap_or(Duration::MAX);
        // Limit the retries until the first connection. A mistyped address must not block a script forever.
        let mut retry_limit = self.request.timeout.unwrap_or(self.request.session_timeout);
        let mut has_warned = false;
        // A line and no spinner, which would overwrite the prompt for as long as a background job waits.
        let mut must_announce_wait = io::stderr().is_terminal();
        while !self.link.is_released() {
            let outcome = self.try_acquire();
            if self.handshake_at.is_some() {
                retry_limit = timeout;
            }
            let waited = began.elapsed();
            match outcome {
                Ok(LockNews::Busy) if waited < timeout => {
                    if std::mem::take(&mut must_announce_wait) {
                        report(format!("another client holds the lock {}. Waiting.", self.request.path));
                    }
                    self.await_event(timeout - waited);
                }
                Ok(LockNews::Held(lock)) if !lock.deadline.leaves_time_to_start() => {
                    if waited >= timeout {
                        let cause = "the servers reply too slowly. Raise --session-timeout";
                        return Some(LockNews::Failed(cause.to_owned()));
                    }
                    self.await_event(timeout - waited);
                }
                Ok(news) => return Some(news),
                // Our znode or its parent was deleted between two requests.
                Err(ClientError::Refused(ErrorCode::NO_NODE)) => self.pause(),
                Err(error) if waited >= retry_limit || !self.may_retry(&error) => {
                    return Some(LockNews::Failed(explain(&error)));
                }
                Err(error) => {
                    if matches!(error, ClientError::Unreachable(_)) && !has_warned {
                        report(format!("{error}. Retrying."));
                        has_warned = true;
                    }
                    if self.client.state() == ClientState::Expired {
                        *self = Self::new(self.request, self.link);
                    }
                    self.pause();
                }
            }
        }
        None
    }

    fn may_retry(&self, error: &ClientError) -> bool {
        let transient = [ErrorCode::SESSION_EXPIRED, ErrorCode::SESSION_MOVED, ErrorCode::THROTTLED_OP];
        self.client.state() != ClientState::AuthFailed
            && error.code().is_none_or(|code| transient.contains(&code))
    }

    /// One attempt to acquire the lock. It starts by listing the children, so it can be repeated after any
    /// failure. If it returns `Busy`, a watch is set on the znode that blocks it.
    fn try_acquire(&mut self) -> Result<LockNews, ClientError> {
        let parent = self.request.path.as_str();
        loop {
            let children = match self.round(|client| client.children(parent, false)) {
                Err(ClientError::Refused(ErrorCode::NO_NODE)) => {
                    if self.client.exists("/", false) == Ok(None) {
                        let chroot = &self.request.servers.chroot;
                        return Ok(LockNews::Failed(format!("the chroot {chroot} does not exist")));
                    }
                    // Create a persistent znode and no container: kazoo creates a lock's znode only once, and
                    // fails if it disappears later.
                    match inherited_acl::create(&mut self.client, parent, Some(b"")) {
                        Ok(()) => continue,
                        Err(InheritError::Request(error, _)) => return Err(error),
                        Err(InheritError::Hidden(message)) => return Ok(LockNews::Failed(message)),
                    }
                }
                outcome => outcome?.0,
            };
            let prefixes = queue::prefixes(self.client.granted().session);
            match queue::position(&children, &prefixes) {
                QueuePosition::Absent => {
                    let nodes = prefixes.map(|prefix| path::child(parent, &prefix));
                    let owner = Some(self.request.owner.as_bytes());
                    // The next contender needs READ to watch a znode, whichever identity it has.
                    let creates = nodes.iter().fold(MultiWrite::new(), |multi, node| {
                        multi.create(node, owner, &[Acl::READ_ONLY], CreateMode::EphemeralSequential)
                    });
                    match self.client.multi(creates).map_err(ClientError::from) {
                        // The parent's path is valid, so only the sequence number can be the cause.
                        Err(ClientError::Refused(ErrorCode::BAD_ARGUMENTS)) => return Ok(counter_overflow()),
                        created => _ = created?,
                    }
                }
                QueuePosition::Incomplete => {
                    // The remaining znode blocks the queue, and deleting it would need DELETE permission.
                    self.client.call(Request::CloseSession)?;
                    *self = Self::new(self.request, self.link);
                }
                QueuePosition::Behind(name) => {
                    if self.watch_contender(parent, name)? {
                        return Ok(LockNews::Busy);
                    }
                }
                QueuePosition::First(names) => {
                    if let Some((folder, rival)) = self.find_rival(&children)? {
                        if self.watch_contender(&folder, &rival)? {
                            return Ok(LockNews::Busy);
                        }
                        continue;
                    }
                    let nodes = names.map(|name| path::child(parent, name));
                    let token = self.watch_own(&nodes)?;
                    let deadline = self.confirm(&nodes)?;
                    return Ok(LockNews::Held(HeldLock { nodes, token, deadline }));
                }
                QueuePosition::Unordered => return Ok(counter_overflow()),
            }
        }
    }

    /// Finds a contender whose lock recipe ignores our place in the queue, so that it may hold the lock even
    /// with a newer znode. Returns its parent and its name.
    fn find_rival(&mut self, children: &[String]) -> Result<Option<(String, String)>, ClientError> {
        let parent = self.request.path.as_str();
        for name in children.iter().filter(|name| queue::may_overtake(name)) {
            // A persistent znode is no contender, but may be another lock that is named after a hash.
            match self.client.exists(&path::child(parent, name), false) {
                Ok(Some(stat)) if stat.ephemeral_owner.0 == 0 => {}
                _ => return Ok(Some((parent.to_owned(), name.clone()))),
            }
        }
        let [_, leases] = queue::SEMAPHORE_FOLDERS;
        if !children.iter().any(|name| name == leases) {
            return Ok(None);
        }
        // List `locks` before `leases`, so that a contender that moves from one to the other is not missed.
        for folder in queue::SEMAPHORE_FOLDERS.map(|folder| path::child(parent, folder)) {
            let names = match self.client.children(&folder, false) {
                Err(ClientError::Refused(ErrorCode::NO_NODE)) => continue,
                Err(error @ ClientError::Refused(ErrorCode::NO_AUTH)) => {
                    report(format!("cannot list {folder}, where a Curator semaphore may hold the lock."));
                    return Err(error);
                }
                outcome => outcome?.0,
            };
            if let Some(name) = names.into_iter().find(|name| queue::is_of_semaphore(name)) {
                return Ok(Some((folder, name)));
            }
        }
        Ok(None)
    }

    /// Returns whether the contender still exists. If its ACL forbids a watch, its parent is watched.
    fn watch_contender(&mut self, parent: &str, name: &str) -> Result<bool, ClientError> {
        match self.client.get(&path::child(parent, name), true) {
            Err(ClientError::Refused(ErrorCode::NO_NODE)) => Ok(false),
            Err(ClientError::Refused(ErrorCode::NO_AUTH)) => {
                let (children, _) = self.client.children(parent, true)?;
                Ok(children.iter().any(|child| child == name))
            }
            outcome => outcome.map(|_| true),
        }
    }

    /// Confirms the lock in each round, until the guard releases it or it is lost.
    fn hold(&mut self, lock: &HeldLock) {
        let mut outcome = Ok(lock.deadline);
        let cause = loop {
            match outcome {
                Ok(deadline) => {
                    self.link.send(LockNews::Held(HeldLock { deadline, ..lock.clone() }));
                    self.await_event(Duration::MAX);
                }
                Err(ClientError::Refused(ErrorCode::NO_NODE)) => {
                    break format!("{} was deleted", lock.nodes.join(" or "));
                }
                Err(error) if self.client.state().has_ended() => break error.to_string(),
                Err(_) => self.pause(),
            }
            if self.link.is_released() {
                return;
            }
            outcome = self.connect().and_then(|()| {
                // A local read detects a deletion without waiting for a commit, and renews the watches.
                self.watch_own(&lock.nodes)?;
                self.confirm(&lock.nodes)
            });
        };
        self.link.send(LockNews::Failed(cause));
    }

    /// Watches the session's znodes, and returns their czxid.
    fn watch_own(&mut self, [first, second]: &[String; 2]) -> Result<Zxid, ClientError> {
        self.client.get(second, true)?;
        Ok(self.client.get(first, true)?.1.czxid)
    }

    /// Confirms the lock by committing a multi that changes nothing and fires no watch.
    fn confirm(&mut self, [first, second]: &[String; 2]) -> Result<SessionDeadline, ClientError> {
        self.round(|client| Ok(client.multi(MultiWrite::new().check(first, -1).check(second, -1))?))?;
        Ok(self.touches.record_commit())
    }

    /// Sends a `sync` and then `request`, on one connection.
    fn round<T>(
        &mut self,
        request: impl FnOnce(&mut Client) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        self.connect()?;
        let sent_at = now();
        self.client.sync(&self.request.path)?;
        let reply = request(&mut self.client)?;
        if self.handshake_at != Some(self.client.handshake_at()) {
            return Err(ClientError::NotConnected);
        }
        self.touches.record_round(sent_at..now());
        Ok(reply)
    }

    fn connect(&mut self) -> Result<(), ClientError> {
        let (began_at, began) = (now(), Instant::now());
        self.client.wait_connected(Duration::ZERO)?;
        let handshake = self.client.handshake_at();
        if self.handshake_at.replace(handshake) != Some(handshake) {
            let timeout = Duration::from_millis(self.client.granted().timeout_ms.unsigned_abs().into());
            // A handshake from before this call proves nothing: the machine may have been suspended since.
            let sent_at = handshake.checked_duration_since(began).map(|delay| began_at + delay);
            self.touches.record_handshake(sent_at.unwrap_or_default(), timeout);
            // These timeouts leave time to skip two unresponsive servers before the command must end.
            self.client.set_timeouts(timeout / 8, timeout / 6);
        }
        if let Some(digest) = self.request.digest.as_ref().filter(|_| !self.is_logged_in) {
            self.client.add_auth("digest", Some(digest.as_bytes()))?;
            self.is_logged_in = true;
        }
        Ok(())
    }

    /// Waits for a watch, a disconnect, the release or the next round, but at most for `limit`.
    fn await_event(&mut self, limit: Duration) {
        let end = now() + limit.min(self.touches.interval());
        while now() < end && self.client.state().is_connected() && !self.link.is_released() {
            let event = self.client.next_event(end.saturating_sub(now()).min(RELEASE_POLL));
            if matches!(event, Some(ClientEvent::Node { .. })) {
                return;
            }
        }
    }

    /// Discards events, because the next attempt reads the current state.
    fn pause(&mut self) {
        while self.client.take_event().is_some() {}
        let _ = self.link.release.recv_timeout(RETRY_PAUSE);
    }

    /// Deletes the session's znodes. It retries through a leader change, until the guard exits.
    fn close(&mut self) {
        while self.handshake_at.is_some() && !self.client.state().has_ended() {
            if self.client.call(Request::CloseSession).is_err() {
                // No event announces a new leader.
                std::thread::sleep(RETRY_PAUSE);
            }
        }
    }
}

fn explain(error: &ClientError) -> String {
    match error.code() {
        Some(ErrorCode::NO_AUTH) => format!("{error}. Log in as a user with READ and CREATE permission"),
        _ => error.to_string(),
    }
}

fn counter_overflow() -> LockNews {
    LockNews::Failed(
        "its sequence counter has overflowed. Use another path, or recreate the znode while it has no children".to_owned(),
    )
}
