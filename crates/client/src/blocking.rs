//! The blocking client: drives a [`ClientSession`] over a socket on the caller's thread.
//!
//! The socket is non-blocking and polled in both directions, so any number of requests can be in flight without both ends waiting
//! to write.

use crate::{
    addresses::AddressPreference,
    connect_string::{ConnectString, ServerAddress},
    error::{ClientError, ConnectionError},
    event::{ClientEvent, ClientState},
    login::SaslLogin,
    long_reply::ReplyLimit,
    path,
    session::{ClientSession, PendingReply, Response, SessionOptions},
    stream::{ClientStream, READ_BYTES_MIN},
};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustls::{ClientConfig, ClientConnection, pki_types::ServerName};
use std::{
    borrow::Cow,
    fmt,
    hash::{BuildHasher, RandomState},
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    os::fd::AsFd,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};
use zkfast_sasl::Initiator;
use zkfast_wire::{
    ConnectResponse, OpCode, Request, Zxid,
    keeper::{Features, KeeperOperation, KeeperRequest},
    request::PathWatch,
    watch::WatcherKind,
};

/// The pause after all servers have failed. It doubles with each round, from the minimum to the maximum.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(20);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The most socket reads in one [`Client::upkeep`], so that a flood of events cannot hold the client's lock.
const UPKEEP_READS_MAX: usize = 64;
/// The most memory for the names of one parent that [`crate::ChildNames`] holds at a time.
const PAGE_BYTES_MAX: usize = 128 << 20;
/// The most memory with which a walk reads ahead. Only deep trees need it: each level takes a round trip, so
/// many branches must be read side by side.
const READ_AHEAD_BYTES_MAX: usize = 128 << 20;
/// The flags of the create modes that append a sequence number: persistent, ephemeral and TTL.
const SEQUENTIAL_FLAGS: [i32; 3] = [2, 3, 6];

/// How a [`Client`] connects.
#[derive(Clone, Debug, Default)]
pub struct ClientOptions {
    /// Timeouts.
    pub session: SessionOptions,
    /// The TLS configuration. `None` for plain text.
    pub tls: Option<Arc<ClientConfig>>,
    /// The name that the servers' certificates must have. Default: each server's host.
    pub tls_name: Option<ServerName<'static>>,
    /// The credentials for a SASL login on each connection.
    pub sasl: Option<Initiator>,
    /// The servers' Kerberos principal, in which `_HOST` stands for each server's host. Default `zookeeper/_HOST`.
    pub sasl_service: Option<String>,
    /// Turns a server's host into what `_HOST` stands for, such as its canonical name. Default: the host as it is.
    pub sasl_host: Option<fn(&str) -> String>,
}

/// A socket of any kind.
trait Duplex: Read + Write + AsFd + Send + fmt::Debug {}

impl<S: Read + Write + AsFd + Send + fmt::Debug> Duplex for S {}

/// A session with blocking calls.
///
/// Nothing happens between calls: a caller that is idle for a third of the session timeout must call [`Client::next_event`] or
/// [`Client::keep_alive`]. After a lost connection the next call connects again, with the same session, credentials and watches.
/// No request is ever sent twice. Dropping the client leaves the session to expire; [`Client::close`] ends it.
/// [`crate::LiveClient`] pings and closes by itself.
pub struct Client {
    session: ClientSession,
    /// For TLS and SASL. The current timeouts are those of `session`.
    options: ClientOptions,
    /// Empty if the caller supplied the socket.
    servers: Vec<ServerAddress>,
    next_server: usize,
    address_preference: AddressPreference,
    pub(crate) chroot: String,
    stream: Option<ClientStream<Box<dyn Duplex>>>,
    buffer: Vec<u8>,
    next_connect_at: Instant,
    retry_pause: Duration,
    handshake_at: Instant,
    /// ClickHouse Keeper's feature flags on the current connection, once they are read.
    pub(crate) keeper_features: Option<Features>,
    /// The memory for one page of the names of a znode's children.
    pub(crate) page_bytes: usize,
    /// The memory for the nodes that a walk has read and not visited.
    pub(crate) read_ahead_bytes: usize,
}

impl Client {
    /// A client that connects at its first call, to a server picked at random.
    pub fn new(servers: ConnectString, options: ClientOptions) -> Self {
        let now = Instant::now();
        Self {
            session: ClientSession::new(options.session.clone(), now),
            options,
            next_server: RandomState::new().hash_one(()) as usize % servers.servers.len().max(1),
            address_preference: AddressPreference::default(),
            servers: servers.servers,
            chroot: servers.chroot,
            stream: None,
            buffer: vec![0; READ_BYTES_MIN],
            next_connect_at: now,
            retry_pause: RETRY_PAUSE_MIN,
            handshake_at: now,
            keeper_features: None,
            page_bytes: PAGE_BYTES_MAX,
            read_ahead_bytes: READ_AHEAD_BYTES_MAX,
        }
    }

    /// Sets which addresses of a server's name later connections try. By default, IPv4 comes first.
    pub fn set_address_preference(&mut self, preference: AddressPreference) {
        self.address_preference = preference;
    }

    /// Opens a session, trying each server once. Fails as [`Client::wait_connected`] does.
    pub fn connect(servers: ConnectString, options: ClientOptions) -> Result<Self, ClientError> {
        let mut client = Self::new(servers, options);
        client.wait_connected(Duration::ZERO)?;
        Ok(client)
    }

    /// Opens a session over a connected socket of any kind, and never reconnects. `host` names the server for
    /// TLS and Kerberos. Fails if the handshake or the login does.
    pub fn over(
        socket: impl Read + Write + AsFd + Send + fmt::Debug + 'static,
        host: &str,
        options: ClientOptions,
    ) -> Result<Self, ConnectionError> {
        let mut client = Self::new(ConnectString { servers: Vec::new(), chroot: "/".to_owned() }, options);
        client.handshake(Box::new(socket), host)?;
        Ok(client)
    }

    /// The state of the session, as of the last call.
    pub fn state(&self) -> ClientState {
        self.session.state()
    }

    /// The session's id, password and negotiated timeout; zeros before the first connection.
    pub fn granted(&self) -> &ConnectResponse {
        self.session.granted()
    }

    /// The newest transaction that any reply has shown.
    pub fn last_zxid(&self) -> Zxid {
        self.session.last_zxid()
    }

    /// When the latest handshake began. The value changes with each connection.
    pub fn handshake_at(&self) -> Instant {
        self.handshake_at
    }

    /// Replaces two of the [`SessionOptions`], for a caller that derives them from the negotiated timeout.
    pub fn set_timeouts(&mut self, connect_timeout: Duration, reply_timeout: Duration) {
        self.session.options.connect_timeout = connect_timeout;
        self.session.options.reply_timeout = Some(reply_timeout);
    }

    /// Lowers the memory for the names of one parent that [`crate::ChildNames`] holds at a time. A walk
    /// reads ahead with at most a quarter of `bytes`.
    pub fn set_page_bytes(&mut self, bytes: usize) {
        self.page_bytes = bytes.min(PAGE_BYTES_MAX);
        self.read_ahead_bytes = (bytes / 4).min(READ_AHEAD_BYTES_MAX);
    }

    /// Requests the children of `path` that sort after the name `after`, as many as fit into a page.
    pub(crate) fn submit_page(&mut self, path: &str, watch: bool, after: Option<&[u8]>) -> PendingReply {
        let pending = self.submit(Request::GetChildren2(PathWatch { path: path.into(), watch }));
        let limit = ReplyLimit::Page { after: after.map(<[u8]>::to_vec), bytes_max: self.page_bytes };
        self.session.limit_reply(&pending, limit);
        pending
    }

    /// Connects unless connected. Tries every server once, and goes on trying for `timeout`.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`]; [`ClientError::Connection`] if a server ends the session; [`ClientError::NotConnected`] if
    /// it had ended before.
    pub fn wait_connected(&mut self, timeout: Duration) -> Result<(), ClientError> {
        if self.state().is_connected() {
            return Ok(());
        }
        let began = Instant::now();
        loop {
            let outcome = self.try_servers();
            let left = timeout.saturating_sub(began.elapsed());
            if left.is_zero() || !matches!(outcome, Err(ClientError::Unreachable(_))) {
                return outcome;
            }
            thread::sleep(self.next_connect_at.saturating_duration_since(Instant::now()).min(left));
        }
    }

    /// Queues a request, to be sent when the client next waits. Its paths are checked, and moved under the chroot.
    pub fn submit(&mut self, mut request: Request<'_>) -> PendingReply {
        match to_server_paths(&mut request, &self.chroot) {
            Ok(()) => self.submit_verbatim(&request),
            Err(error) => PendingReply::failed(error),
        }
    }

    /// As [`Client::submit`], with the paths sent as they are.
    pub fn submit_verbatim(&mut self, request: &Request<'_>) -> PendingReply {
        match self.wait_connected(Duration::ZERO) {
            Ok(()) => self.session.submit(request, Instant::now()),
            Err(error) => PendingReply::failed(error),
        }
    }

    /// As [`Client::submit`], for a Keeper operation that the current connection offers. It never reconnects,
    /// because the next server may lack the operation. A long reply fails like a refusal, because decoding it
    /// takes several times its size.
    pub(crate) fn submit_keeper(&mut self, mut operation: KeeperOperation<'_>) -> PendingReply {
        match to_server_paths(&mut operation.request, &self.chroot) {
            Ok(()) => {
                let (op, request) = (operation.request.op(), KeeperRequest::Alone(operation));
                let pending =
                    self.session.enqueue_encoded(op, None, |out| request.encode(out), Instant::now());
                self.session.limit_reply(&pending, ReplyLimit::WholeBody(self.page_bytes / 4));
                pending
            }
            Err(error) => PendingReply::failed(error),
        }
    }

    /// Connects if needed, and queues a request whose body the caller encodes
    /// ([`ClientSession::submit_raw`]).
    pub fn submit_raw(&mut self, op: OpCode, body: impl FnOnce(&mut Vec<u8>)) -> PendingReply {
        match self.wait_connected(Duration::ZERO) {
            Ok(()) => self.session.submit_raw(op, body, Instant::now()),
            Err(error) => PendingReply::failed(error),
        }
    }

    /// Waits for the reply to a request of this client. The server's error code is in the [`Response`].
    ///
    /// # Errors
    /// If the request was not sent, or the connection ended before its reply.
    pub fn wait(&mut self, pending: PendingReply) -> Result<Response, ClientError> {
        loop {
            if let Some(outcome) = pending.take() {
                return outcome;
            }
            if self.stream.is_none() {
                return Err(ClientError::NotConnected);
            }
            // A failure completes every pending reply.
            let _ = self.turn(Duration::MAX);
        }
    }

    /// Calls [`Client::submit`] and then [`Client::wait`], whose errors it returns.
    pub fn call(&mut self, request: Request<'_>) -> Result<Response, ClientError> {
        let pending = self.submit(request);
        self.wait(pending)
    }

    /// The oldest event that has already arrived. Does no I/O.
    pub fn take_event(&mut self) -> Option<ClientEvent> {
        let mut event = self.session.next_event()?;
        if let ClientEvent::Node { path, .. } | ClientEvent::WatchRemoved(_, path) = &mut event {
            *path = self.client_path(path).to_owned();
        }
        Some(event)
    }

    /// Waits up to `timeout` for an event, pinging and reconnecting as needed. An attempt to connect can take longer.
    /// Returns `None` at once if the session has ended and no event is left.
    pub fn next_event(&mut self, timeout: Duration) -> Option<ClientEvent> {
        let began = Instant::now();
        let mut is_first = true;
        loop {
            if let Some(event) = self.take_event() {
                return Some(event);
            }
            let left = timeout.saturating_sub(began.elapsed());
            if !std::mem::take(&mut is_first) && left.is_zero() {
                return None;
            }
            // Failures show as events.
            if self.stream.is_some() {
                let _ = self.turn(left);
            } else if self.state().has_ended() || self.servers.is_empty() {
                return None;
            } else if let Some(pause) = self.next_connect_at.checked_duration_since(Instant::now()) {
                thread::sleep(pause.min(left));
            } else {
                let _ = self.try_servers();
            }
        }
    }

    /// Sends what is queued, and a ping if one is due. Does not read, wait or reconnect.
    pub fn keep_alive(&mut self) {
        self.session.ping_if_due(Instant::now());
        // A broken socket shows at the next read, after the replies that did arrive.
        let _ = self.send();
    }

    /// Pings, queues the events that have arrived, and reconnects if an attempt is due. Failures show as events.
    pub(crate) fn upkeep(&mut self) {
        for _ in 0..UPKEEP_READS_MAX {
            if self.stream.is_none() || self.turn(Duration::ZERO) != Ok(true) {
                break;
            }
        }
        if self.stream.is_none() && Instant::now() >= self.next_connect_at {
            let _ = self.try_servers();
        }
    }

    /// Forgets watches without telling a server, so that the next connection does not set them. Returns whether there were any.
    pub fn forget_watches(&mut self, path: &str, kind: WatcherKind) -> bool {
        self.session.forget_watches(kind, &path::under(&self.chroot, path))
    }

    /// Ends the session and deletes its ephemeral nodes. If no server is connected, the session is left to expire.
    pub fn close(&mut self) {
        let pending = self.session.submit(&Request::CloseSession, Instant::now());
        let _ = self.wait(pending);
        self.session.abandon();
        self.stream = None;
    }

    /// Removes the chroot from a path in a reply.
    pub fn client_path<'a>(&self, server_path: &'a str) -> &'a str {
        path::relative(&self.chroot, server_path).unwrap_or(server_path)
    }

    /// Tries all addresses of all servers once, until one accepts the session.
    fn try_servers(&mut self) -> Result<(), ClientError> {
        if self.state().has_ended() || self.servers.is_empty() {
            return Err(ClientError::NotConnected);
        }
        let mut attempts = Vec::new();
        for _ in 0..self.servers.len() {
            let server = self.servers[self.next_server].clone();
            self.next_server = (self.next_server + 1) % self.servers.len();
            match self.try_server(&server) {
                Ok(()) => {
                    // A server that accepts and then drops every connection must not make the client spin.
                    self.next_connect_at = Instant::now() + RETRY_PAUSE_MIN;
                    self.retry_pause = RETRY_PAUSE_MIN;
                    return Ok(());
                }
                Err(error) if self.state().has_ended() => return Err(ClientError::Connection(error)),
                Err(error) => attempts.push((server.to_string(), error)),
            }
        }
        self.next_connect_at = Instant::now() + self.retry_pause;
        self.retry_pause = (self.retry_pause * 2).min(RETRY_PAUSE_MAX);
        Err(ClientError::Unreachable(attempts))
    }

    /// Tries each address of the server. A handshake's error is preferred to a failed connect, as it has more
    /// detail.
    fn try_server(&mut self, server: &ServerAddress) -> Result<(), ConnectionError> {
        let mut failure = None;
        for address in self.address_preference.resolve(&server.host, server.port)? {
            match dial(address, self.session.options.connect_timeout) {
                Ok(socket) => match self.handshake(Box::new(socket), &server.host) {
                    Err(error) if !self.state().has_ended() => failure = Some(error),
                    outcome => return outcome,
                },
                Err(error) => failure = failure.or(Some(error.into())),
            }
        }
        Err(failure.unwrap_or_else(|| io::Error::other("the name has no address").into()))
    }

    fn handshake(&mut self, socket: Box<dyn Duplex>, host: &str) -> Result<(), ConnectionError> {
        rustix::io::ioctl_fionbio(&socket, true).map_err(io::Error::from)?;
        let tls = self.options.tls.as_ref().map(|config| {
            let name = self.options.tls_name.clone().map_or_else(|| host.to_owned().try_into(), Ok);
            ClientConnection::new(Arc::clone(config), name.map_err(io::Error::other)?)
                .map_err(io::Error::other)
        });
        let stream = ClientStream::new(socket, tls.transpose()?);
        let sasl_host = self.options.sasl_host.map_or_else(|| host.to_owned(), |name_of| name_of(host));
        let service =
            self.options.sasl_service.as_deref().unwrap_or("zookeeper/_HOST").replace("_HOST", &sasl_host);
        let login = self.options.sasl.as_ref().map(|initiator| SaslLogin::begin(initiator, &service));
        let login = login.transpose().inspect_err(|error| self.session.disconnect(error))?;
        (self.stream, self.keeper_features) = (Some(stream), None);
        self.handshake_at = Instant::now();
        self.session.connect(login, self.handshake_at);
        while !self.state().is_connected() {
            self.turn(Duration::MAX)?;
        }
        Ok(())
    }

    /// Sends and receives once, waiting up to `timeout` for input. Returns whether any bytes were read. An
    /// error closes the connection.
    fn turn(&mut self, timeout: Duration) -> Result<bool, ConnectionError> {
        self.exchange(timeout).inspect_err(|error| {
            self.stream = None;
            self.session.disconnect(error);
        })
    }

    fn exchange(&mut self, timeout: Duration) -> Result<bool, ConnectionError> {
        self.session.ping_if_due(Instant::now());
        let sending = self.send();
        // Read before a failed send is reported: the server's last reply may explain why it closed the
        // connection.
        if self.receive()? {
            return Ok(true);
        }
        let is_all_sent = sending?;
        let now = Instant::now();
        let timeout = timeout.min(self.session.tick(now)?.saturating_duration_since(now));
        let Some(stream) = &self.stream else { return Ok(false) };
        let wants_write = !is_all_sent || !self.session.output().is_empty();
        let flags = if wants_write { PollFlags::IN | PollFlags::OUT } else { PollFlags::IN };
        match poll(&mut [PollFd::new(&stream.socket, flags)], Timespec::try_from(timeout).ok().as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => Ok(false),
            Err(error) => Err(io::Error::from(error).into()),
        }
    }

    /// Sends as much output as the socket accepts. Returns whether that was all of it.
    fn send(&mut self) -> io::Result<bool> {
        let Some(stream) = &mut self.stream else { return Ok(true) };
        while !self.session.output().is_empty() {
            match stream.write(self.session.output()) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => self.session.sent(count),
                Err(error) => return false_if_transient(error),
            }
        }
        stream.flush().map_or_else(false_if_transient, |()| Ok(true))
    }

    /// Reads the socket once. Returns whether any bytes had arrived.
    fn receive(&mut self) -> Result<bool, ConnectionError> {
        let Some(stream) = &mut self.stream else { return Ok(false) };
        match stream.read(&mut self.buffer) {
            Ok(0) => Err(ConnectionError::Closed),
            Ok(count) => self.session.receive(&self.buffer[..count], Instant::now()).map(|()| true),
            Err(error) => Ok(false_if_transient(error)?),
        }
    }
}

/// Omits the session, which holds passwords.
impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("servers", &self.servers).field("state", &self.state()).finish()
    }
}

/// Turns an error that only means "try again" into `Ok(false)`.
fn false_if_transient(error: io::Error) -> io::Result<bool> {
    match error.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted => Ok(false),
        _ => Err(error),
    }
}

fn dial(address: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let socket = TcpStream::connect_timeout(&address, timeout)?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// Validates the paths of a request, and prepends the chroot to them.
fn to_server_paths(request: &mut Request<'_>, chroot: &str) -> Result<(), ClientError> {
    let (path, is_sequential) = match request {
        Request::Multi(parts) | Request::MultiRead(parts) => {
            return parts.iter_mut().try_for_each(|part| to_server_paths(part, chroot));
        }
        Request::Create(_, create) => (&mut create.path, SEQUENTIAL_FLAGS.contains(&create.flags)),
        Request::Delete(node) | Request::Check(node) => (&mut node.path, false),
        Request::Exists(read)
        | Request::GetData(read)
        | Request::GetChildren(read)
        | Request::GetChildren2(read) => (&mut read.path, false),
        Request::SetData(set) => (&mut set.path, false),
        Request::SetAcl(set) => (&mut set.path, false),
        Request::GetAcl(path)
        | Request::GetAllChildrenNumber(path)
        | Request::Sync(Some(path))
        | Request::GetEphemerals(Some(path))
        | Request::CheckWatches(path, _)
        | Request::RemoveWatches(path, _)
        | Request::AddWatch(path, _) => (path, false),
        Request::Sync(None)
        | Request::GetEphemerals(None)
        | Request::Ping
        | Request::Auth(_)
        | Request::SetWatches(_)
        | Request::Sasl(_)
        | Request::WhoAmI
        | zkfast_wire::system_write!() => return Ok(()),
    };
    // The server appends a number to a sequential name, which may therefore be empty.
    if is_sequential { path::validate(&format!("{path}1")) } else { path::validate(path) }?;
    if chroot != "/" {
        *path = Cow::Owned(if is_sequential { format!("{chroot}{path}") } else { path::under(chroot, path) });
    }
    Ok(())
}
