//! One session, without I/O: handshake, login, requests in order, pings, and the state that is sent again after a
//! reconnect.
//!
//! The driver opens a transport and calls [`ClientSession::connect`]. It then sends [`ClientSession::output`], passes received
//! bytes to [`ClientSession::receive`], and calls [`ClientSession::tick`] at the time it requested. After an error from either, or
//! from the transport, it calls [`ClientSession::disconnect`]. Paths are the server's: the driver handles any chroot.

use crate::{
    error::{ClientError, ConnectionError},
    event::{ClientEvent, ClientState},
    login::SaslLogin,
    long_reply::{LongReply, ReplyLimit},
    watches::{WatchChange, WatchSet},
};
use std::{
    borrow::Cow,
    collections::VecDeque,
    mem,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};
use zkfast_wire::{
    ConnectRequest, ConnectResponse, Decoder, ErrorCode, OpCode, Reply, ReplyHeader, Request, WatcherEvent,
    Xid, Zxid, frame, request::AuthRequest, watch::WatcherKind,
};

/// The longest reply: the names of some millions of children.
const REPLY_BYTES_MAX: usize = 256 << 20;
/// A reply of this size or more keeps the input buffer instead of being copied. No socket read returns more.
const LARGE_REPLY_BYTES: usize = 1 << 20;
/// The length and the header of a reply.
const REPLY_START_BYTES: usize = frame::LENGTH_BYTES + ReplyHeader::ENCODED_BYTES;
/// The longest reply to the handshake, which has 37 bytes. This detects a web server at once.
const HANDSHAKE_BYTES_MAX: usize = 1 << 10;
/// Watch events that may wait to be taken. Further ones are counted in [`ClientEvent::Dropped`].
const EVENTS_MAX: usize = 1 << 16;
/// The longest time between two pings, however long the session timeout is (`ClientCnxn`).
const PING_INTERVAL_MAX: Duration = Duration::from_secs(10);

/// The options for opening a session.
#[derive(Clone, Debug)]
pub struct SessionOptions {
    /// The session timeout to ask for, in milliseconds. Default 30,000.
    pub timeout_ms: i32,
    /// Whether to accept a read-only server, which has no quorum. Default false.
    pub accepts_read_only: bool,
    /// How long a server may take to accept a connection, and for each step of the handshake. Default 5 s.
    pub connect_timeout: Duration,
    /// How long a server may be silent while a reply is awaited. Default: two thirds of the negotiated
    /// session timeout, which leaves time to move to another server.
    pub reply_timeout: Option<Duration>,
}

impl Default for SessionOptions {
    fn default() -> Self {
        Self {
            timeout_ms: 30_000,
            accepts_read_only: false,
            connect_timeout: Duration::from_secs(5),
            reply_timeout: None,
        }
    }
}

/// The server's reply to one request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Response {
    /// The request's operation.
    pub op: OpCode,
    /// The last transaction that the server had applied.
    pub zxid: Zxid,
    /// Success, or why there is no body.
    pub code: ErrorCode,
    /// The bytes after the header.
    pub body: Vec<u8>,
}

impl Response {
    /// Decodes the body.
    ///
    /// # Errors
    /// [`ClientError::Refused`] if the code is not success; [`ConnectionError::Protocol`] if the body is malformed.
    pub fn reply(&self) -> Result<Reply<'_>, ClientError> {
        if !self.code.is_ok() {
            return Err(ClientError::Refused(self.code));
        }
        Ok(Reply::decode(self.op, &mut Decoder::new(&self.body))?)
    }
}

/// A handle that receives the outcome of a request. Dropping it discards the reply.
#[derive(Debug)]
pub struct PendingReply(Arc<Mutex<Option<Result<Response, ClientError>>>>);

impl PendingReply {
    pub(crate) fn failed(error: ClientError) -> Self {
        Self(Arc::new(Mutex::new(Some(Err(error)))))
    }

    /// The outcome, once. `None` while the request is in flight.
    pub fn take(&self) -> Option<Result<Response, ClientError>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    fn complete(self, outcome: Result<Response, ClientError>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(outcome);
    }
}

#[derive(Debug)]
struct InFlight {
    xid: Xid,
    op: OpCode,
    watch: Option<WatchChange>,
    limit: Option<ReplyLimit>,
    reply: PendingReply,
}

/// The stage of the current connection.
#[derive(Debug)]
enum Phase {
    Down,
    /// The login and its first token wait for the server's ConnectResponse.
    Handshake(Option<(SaslLogin, Vec<u8>)>),
    Login(SaslLogin),
    Ready,
}

/// A session, across all the connections that carry it.
#[derive(Debug)]
pub struct ClientSession {
    pub(crate) options: SessionOptions,
    state: ClientState,
    phase: Phase,
    granted: ConnectResponse,
    /// A session from a read-only server exists on that server alone, and is not offered to the next.
    has_global_session: bool,
    last_zxid: Zxid,
    next_xid: i32,
    /// Oldest first: replies come in the order of the requests.
    in_flight: VecDeque<InFlight>,
    /// Replies to auth requests may overtake other replies, so they have a queue of their own. `None` for
    /// credentials that are sent again after a reconnect.
    auths_in_flight: VecDeque<Option<PendingReply>>,
    pings_in_flight: usize,
    credentials: Vec<(String, Option<Vec<u8>>)>,
    watches: WatchSet,
    events: VecDeque<ClientEvent>,
    output: Vec<u8>,
    output_sent: usize,
    input: Vec<u8>,
    /// The reply that `input` continues, if it exceeds its limit.
    long_reply: Option<LongReply>,
    last_sent: Instant,
    last_received: Instant,
    /// Since when at least one reply has been awaited without a break.
    awaited_since: Instant,
}

impl ClientSession {
    /// A session that no server knows yet.
    pub fn new(options: SessionOptions, now: Instant) -> Self {
        Self {
            options,
            state: ClientState::Disconnected,
            phase: Phase::Down,
            granted: ConnectResponse::refused(None),
            has_global_session: false,
            last_zxid: Zxid::ZERO,
            next_xid: 1,
            in_flight: VecDeque::new(),
            auths_in_flight: VecDeque::new(),
            pings_in_flight: 0,
            credentials: Vec::new(),
            watches: WatchSet::default(),
            events: VecDeque::new(),
            output: Vec::new(),
            output_sent: 0,
            input: Vec::new(),
            long_reply: None,
            last_sent: now,
            last_received: now,
            awaited_since: now,
        }
    }

    /// The state of the session.
    pub fn state(&self) -> ClientState {
        self.state
    }

    /// The session's id, password and negotiated timeout; zeros before the first handshake.
    pub fn granted(&self) -> &ConnectResponse {
        &self.granted
    }

    /// The newest transaction that any reply has shown.
    pub fn last_zxid(&self) -> Zxid {
        self.last_zxid
    }

    /// Starts the handshake on a new transport. `login` is from [`SaslLogin::begin`].
    ///
    /// # Panics
    /// If the session has ended, or still has a transport.
    pub fn connect(&mut self, login: Option<(SaslLogin, Vec<u8>)>, now: Instant) {
        assert!(!self.state.has_ended());
        assert!(matches!(self.phase, Phase::Down));
        let known = if self.has_global_session { self.granted } else { ConnectResponse::refused(None) };
        let hello = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: self.last_zxid,
            timeout_ms: self.options.timeout_ms,
            session: known.session,
            password: &known.password,
            read_only: Some(self.options.accepts_read_only),
        };
        frame::write(&mut self.output, |out| hello.encode(out));
        self.phase = Phase::Handshake(login);
        (self.last_sent, self.last_received, self.awaited_since) = (now, now, now);
    }

    /// Records that the transport has closed. Requests in flight fail with `cause`, which may also end the
    /// session.
    pub fn disconnect(&mut self, cause: &ConnectionError) {
        self.phase = Phase::Down;
        (self.output, self.output_sent, self.input) = (Vec::new(), 0, Vec::new());
        self.long_reply = None;
        self.pings_in_flight = 0;
        let requests = self.in_flight.drain(..).map(|request| request.reply);
        for reply in requests.chain(self.auths_in_flight.drain(..).flatten()) {
            reply.complete(Err(ClientError::Connection(cause.clone())));
        }
        self.change_state(match cause {
            ConnectionError::SessionExpired => ClientState::Expired,
            ConnectionError::AuthFailed(_) => ClientState::AuthFailed,
            _ => ClientState::Disconnected,
        });
    }

    /// Ends the session on this side. Unless the server has answered closeSession, it keeps the session until its timeout.
    pub fn abandon(&mut self) {
        self.change_state(ClientState::Closed);
        self.disconnect(&ConnectionError::Closed);
    }

    /// Queues a request. It fails at once with [`ClientError::NotConnected`] unless the session is connected.
    pub fn submit(&mut self, request: &Request<'_>, now: Instant) -> PendingReply {
        if let Request::Auth(auth) = request {
            let credential = (auth.scheme.to_string(), auth.auth.map(<[u8]>::to_vec));
            if self.state.is_connected() && !self.credentials.contains(&credential) {
                self.credentials.push(credential);
            }
        }
        self.enqueue(request.op(), WatchChange::of(request), |out| request.encode(out), now)
    }

    /// Queues a request whose body the caller encodes. Watches and credentials set this way last for one connection.
    pub fn submit_raw(&mut self, op: OpCode, body: impl FnOnce(&mut Vec<u8>), now: Instant) -> PendingReply {
        self.enqueue(op, None, body, now)
    }

    /// Limits the reply to a request that was just queued.
    pub(crate) fn limit_reply(&mut self, pending: &PendingReply, limit: ReplyLimit) {
        let request = self.in_flight.back_mut().filter(|request| Arc::ptr_eq(&request.reply.0, &pending.0));
        if let Some(request) = request {
            request.limit = Some(limit);
        }
    }

    /// Forgets watches without telling a server, and returns whether there were any.
    pub fn forget_watches(&mut self, kind: WatcherKind, path: &str) -> bool {
        let removed = self.watches.remove(kind, path);
        self.events.extend(removed.iter().map(|watch| ClientEvent::WatchRemoved(*watch, path.to_owned())));
        !removed.is_empty()
    }

    /// The oldest event that has not been taken.
    pub fn next_event(&mut self) -> Option<ClientEvent> {
        self.events.pop_front()
    }

    /// The bytes to send.
    pub fn output(&self) -> &[u8] {
        &self.output[self.output_sent..]
    }

    /// The first `count` bytes of [`Self::output`] have been sent.
    pub fn sent(&mut self, count: usize) {
        self.output_sent += count;
        if self.output_sent > self.output.len() / 2 {
            self.output.drain(..mem::take(&mut self.output_sent));
        }
    }

    /// Handles bytes from the server, which may end within a frame. After an error, drop the connection.
    pub fn receive(&mut self, bytes: &[u8], now: Instant) -> Result<(), ConnectionError> {
        self.last_received = now;
        let mut input = mem::take(&mut self.input);
        input.extend_from_slice(bytes);
        let mut taken = 0;
        loop {
            let is_limited = self.in_flight.front().is_some_and(|request| request.limit.is_some());
            if is_limited && self.long_reply.is_none() {
                let Some(start) = input[taken..].first_chunk() else { break };
                self.long_reply = self.long_reply_of(start)?;
                taken += self.long_reply.as_ref().map_or(0, |_| REPLY_START_BYTES);
            }
            if let Some(reply) = &mut self.long_reply {
                taken += reply.take(&input[taken..])?;
                let Some(reply) = self.long_reply.take_if(|reply| reply.is_complete()) else { break };
                let (header, body) = reply.finish();
                self.receive_reply(header, Cow::Owned(body))?;
                continue;
            }
            let limit =
                if matches!(self.phase, Phase::Handshake(_)) { HANDSHAKE_BYTES_MAX } else { REPLY_BYTES_MAX };
            let cut = frame::cut(&input[taken..], limit);
            let Some(payload) = cut.map_err(|error| ConnectionError::Protocol(error.to_string()))? else {
                break;
            };
            let start = taken + frame::LENGTH_BYTES;
            taken = start + payload.len();
            if payload.len() < LARGE_REPLY_BYTES || !matches!(self.phase, Phase::Ready) {
                self.receive_frame(payload, now)?;
                continue;
            }
            // A large reply keeps the buffer, instead of getting a copy.
            let header = ReplyHeader::decode(&mut Decoder::new(payload))?;
            let rest = input.split_off(mem::take(&mut taken));
            let mut body = mem::replace(&mut input, rest);
            body.drain(..start + ReplyHeader::ENCODED_BYTES);
            self.receive_reply(header, Cow::Owned(body))?;
        }
        input.drain(..taken);
        // Reserve the space for a large reply at once, because each growth would copy the buffer.
        let awaited_bytes = frame::length(&input).map_or(0, |length| length.unsigned_abs() as usize);
        if awaited_bytes >= LARGE_REPLY_BYTES && input.len() >= REPLY_START_BYTES && self.long_reply.is_none()
        {
            input.reserve_exact((awaited_bytes + LARGE_REPLY_BYTES).saturating_sub(input.len()));
        }
        self.input = input;
        Ok(())
    }

    /// The reply that begins with `start`, if it exceeds the limit of the oldest request.
    fn long_reply_of(&self, start: &[u8; REPLY_START_BYTES]) -> Result<Option<LongReply>, ConnectionError> {
        let mut decoder = Decoder::new(start);
        let frame_bytes = decoder.i32("the length of a reply")?.max(0) as usize;
        let body_bytes = frame_bytes.saturating_sub(ReplyHeader::ENCODED_BYTES);
        let header = ReplyHeader::decode(&mut decoder)?;
        let request =
            self.in_flight.front().filter(|request| request.xid == header.xid && header.err.is_ok());
        let limit =
            request.and_then(|request| request.limit.as_ref()).filter(|limit| !limit.allows(body_bytes));
        Ok(limit.map(|limit| LongReply::new(header, body_bytes, limit.clone())))
    }

    /// Queues a ping if the session would otherwise be silent for too long, and returns when the next one is due.
    pub fn ping_if_due(&mut self, now: Instant) -> Instant {
        let interval = (self.timeout() / 3).min(PING_INTERVAL_MAX);
        if !matches!(self.phase, Phase::Ready) {
            return now + PING_INTERVAL_MAX;
        }
        if now >= self.last_sent + interval {
            self.note_sending(now);
            Request::Ping.write(Xid::PING, &mut self.output);
            self.pings_in_flight += 1;
        }
        self.last_sent + interval
    }

    /// Pings, and fails with [`ConnectionError::Timeout`] if the server has been silent for too long. Returns
    /// when to call again. Pass all received bytes to [`Self::receive`] first.
    pub fn tick(&mut self, now: Instant) -> Result<Instant, ConnectionError> {
        let next_ping = self.ping_if_due(now);
        if !self.awaits_reply() {
            return Ok(next_ping);
        }
        let silent_since = self.last_received.max(self.awaited_since);
        let deadline = match (&self.phase, self.options.reply_timeout) {
            (Phase::Ready, Some(timeout)) => silent_since + timeout,
            // If the caller was idle for long, the time without a request does not count as the server's
            // silence.
            (Phase::Ready, None) => {
                (self.last_received + self.timeout() * 2 / 3).max(self.awaited_since + self.timeout() / 3)
            }
            _ => silent_since + self.options.connect_timeout,
        };
        if now >= deadline {
            let (waited, partial_bytes) = (deadline - silent_since, self.input.len());
            return Err(ConnectionError::Timeout { waited, partial_bytes });
        }
        Ok(deadline.min(next_ping))
    }

    fn timeout(&self) -> Duration {
        Duration::from_millis(self.granted.timeout_ms.unsigned_abs().into())
    }

    fn awaits_reply(&self) -> bool {
        matches!(self.phase, Phase::Handshake(_) | Phase::Login(_))
            || self.in_flight.len() + self.auths_in_flight.len() + self.pings_in_flight > 0
    }

    fn note_sending(&mut self, now: Instant) {
        if !self.awaits_reply() {
            self.awaited_since = now;
        }
        self.last_sent = now;
    }

    fn change_state(&mut self, state: ClientState) {
        if self.state != state && !self.state.has_ended() {
            self.state = state;
            self.events.push_back(ClientEvent::State(state));
        }
    }

    fn take_xid(&mut self) -> Xid {
        let xid = self.next_xid;
        // Negative numbers have fixed meanings (ZOOKEEPER-3253).
        self.next_xid = xid.checked_add(1).unwrap_or(1);
        Xid(xid)
    }

    fn enqueue(
        &mut self,
        op: OpCode,
        watch: Option<WatchChange>,
        body: impl FnOnce(&mut Vec<u8>),
        now: Instant,
    ) -> PendingReply {
        let request = |out: &mut Vec<u8>| {
            out.extend(op.to_i32().to_be_bytes());
            body(out);
        };
        self.enqueue_encoded(op, watch, request, now)
    }

    /// `request` writes the operation's number and its body. The number may be that of an extension of `op`.
    pub(crate) fn enqueue_encoded(
        &mut self,
        op: OpCode,
        watch: Option<WatchChange>,
        request: impl FnOnce(&mut Vec<u8>),
        now: Instant,
    ) -> PendingReply {
        if !self.state.is_connected() {
            return PendingReply::failed(ClientError::NotConnected);
        }
        self.note_sending(now);
        let xid = match op {
            OpCode::Ping => Xid::PING,
            OpCode::Auth => Xid::AUTH,
            _ => self.take_xid(),
        };
        frame::write(&mut self.output, |out| {
            out.extend(xid.0.to_be_bytes());
            request(out);
        });
        let slot = Arc::default();
        let reply = PendingReply(Arc::clone(&slot));
        match op {
            OpCode::Auth => self.auths_in_flight.push_back(Some(reply)),
            _ => self.in_flight.push_back(InFlight { xid, op, watch, limit: None, reply }),
        }
        PendingReply(slot)
    }

    fn receive_frame(&mut self, payload: &[u8], now: Instant) -> Result<(), ConnectionError> {
        let mut decoder = Decoder::new(payload);
        let login_step = match mem::replace(&mut self.phase, Phase::Down) {
            Phase::Down => return Ok(()),
            Phase::Ready => {
                self.phase = Phase::Ready;
                return self.receive_reply(ReplyHeader::decode(&mut decoder)?, decoder.rest().into());
            }
            Phase::Handshake(_) if payload.len() == ReplyHeader::ENCODED_BYTES => {
                return Err(ConnectionError::NoSession(ReplyHeader::decode(&mut decoder)?.err));
            }
            Phase::Handshake(login) => {
                let granted = ConnectResponse::decode(&mut decoder)?;
                if granted.timeout_ms <= 0 {
                    return Err(ConnectionError::SessionExpired);
                }
                self.granted = granted;
                self.has_global_session |= granted.read_only != Some(true);
                login
            }
            Phase::Login(mut login) => {
                let header = ReplyHeader::decode(&mut decoder)?;
                let Some(token) = login.step(header.err, decoder.rest())? else {
                    self.become_ready(now);
                    self.events.push_back(ClientEvent::LoggedIn);
                    return Ok(());
                };
                Some((login, token))
            }
        };
        match login_step {
            Some((login, token)) => {
                Request::Sasl(Some(&token)).write(self.take_xid(), &mut self.output);
                self.phase = Phase::Login(login);
            }
            None => self.become_ready(now),
        }
        Ok(())
    }

    /// Ends the handshake, and restores credentials and watches. The credentials go first, because the server
    /// checks them when it sets the watches.
    fn become_ready(&mut self, now: Instant) {
        self.phase = Phase::Ready;
        self.note_sending(now);
        for (scheme, auth) in &self.credentials {
            let request = AuthRequest { scheme: scheme.into(), auth: auth.as_deref() };
            Request::Auth(request).write(Xid::AUTH, &mut self.output);
            self.auths_in_flight.push_back(None);
        }
        for request in self.watches.requests(self.last_zxid) {
            request.write(Xid::SET_WATCHES, &mut self.output);
        }
        self.change_state(match self.granted.read_only {
            Some(true) => ClientState::ConnectedReadOnly,
            _ => ClientState::Connected,
        });
    }

    fn receive_reply(&mut self, header: ReplyHeader, body: Cow<'_, [u8]>) -> Result<(), ConnectionError> {
        let ReplyHeader { xid, zxid, err: code } = header;
        let oldest = self.in_flight.front().map(|request| request.xid);
        match xid {
            Xid::NOTIFICATION => self.receive_event(&WatcherEvent::decode(&mut Decoder::new(&body))?, zxid),
            Xid::SET_WATCHES => {}
            // The reply to a ping of the caller is handled like that to any other request, below.
            Xid::PING if oldest != Some(xid) => self.pings_in_flight = self.pings_in_flight.saturating_sub(1),
            Xid::AUTH if !code.is_ok() => {
                return Err(ConnectionError::AuthFailed(format!(
                    "the server refuses the credentials ({code})"
                )));
            }
            Xid::AUTH => {
                if let Some(reply) = self.auths_in_flight.pop_front().flatten() {
                    reply.complete(Ok(Response { op: OpCode::Auth, zxid, code, body: Vec::new() }));
                }
            }
            _ => {
                let Some(request) = self.in_flight.pop_front_if(|request| request.xid == xid) else {
                    return Err(ConnectionError::Protocol(format!(
                        "request {} is not the next in order",
                        xid.0
                    )));
                };
                self.last_zxid = self.last_zxid.max(zxid);
                match request.watch {
                    Some(WatchChange::Add(list, path)) => self.watches.add(list, path, code),
                    Some(WatchChange::Remove(kind, path)) if code.is_ok() => {
                        self.forget_watches(kind, &path);
                    }
                    Some(WatchChange::Remove(..)) | None => {}
                }
                if request.op == OpCode::CloseSession {
                    self.change_state(ClientState::Closed);
                }
                request.reply.complete(Ok(Response { op: request.op, zxid, code, body: body.into_owned() }));
            }
        }
        Ok(())
    }

    fn receive_event(&mut self, event: &WatcherEvent<'_>, zxid: Zxid) {
        self.watches.fired(event.kind, &event.path);
        if self.events.len() < EVENTS_MAX {
            self.events.push_back(ClientEvent::Node { kind: event.kind, path: event.path.to_string(), zxid });
        } else if let Some(ClientEvent::Dropped(count)) = self.events.back_mut() {
            *count += 1;
        } else {
            self.events.push_back(ClientEvent::Dropped(1));
        }
    }
}
