//! Every reason for which a client's connection ends, and the one function that counts and logs it.
//!
//! A connection's phase is private, and only [`Connection::close`] makes it an ending one. A socket that
//! never becomes a connection goes through [`refuse`]. Both call [`record`].
//!
//! Each connection counts once in the metric `client_disconnects`, under its first reason. If it was to end
//! after its output, a second reason can still end it at once. That reason is logged, and moves only the
//! counters in its row.
//!
//! A row of the table below has the key in that metric, the log level, further metrics to increment
//! ([`Tally`]) and the log text. Closes that come in thousands are logged at DEBUG, because their common
//! cause has a line of its own.
//!
//! The doc comment of each reason is its row in docs/reference/metrics.md, with the operator's action after
//! "Fix:". `tests/project/docs/reasons.rs` generates the table.
//!
//! The logger limits the lines of each log statement. Every function on the way to `record` therefore has
//! `#[track_caller]`, so that a flood for one reason does not hide the others.

use super::{Connection, Phase};
use crate::metrics::{CoreCounters, limited::Limited};
use log::Level;
use std::{fmt, net::SocketAddr};
use zkfast_wire::{Id, SessionId, Zxid};

/// A part of a log text that only the caller knows.
type Detail<'a> = &'a dyn fmt::Display;

macro_rules! disconnects {
    ($(
        $(#[$doc:meta])*
        $variant:ident $({ $($field:ident: $type:ty),* })? = $name:literal, $level:ident, [$($tally:ident),*],
            $text:literal;
    )*) => {
        /// Why a client's connection ends.
        #[derive(Clone, Copy)]
        pub(crate) enum Disconnect<'a> {
            $($(#[$doc])* $variant $({ $($field: $type),* })?,)*
        }

        impl Disconnect<'_> {
            /// The names in the metric `client_disconnects`, in the order of the variants.
            pub(crate) const NAMES: &'static [&'static str] = &[$($name),*];

            pub(crate) const fn name(self) -> &'static str {
                Self::NAMES[self.row().0]
            }

            /// The index in `NAMES`, the log level and the further counters.
            const fn row(self) -> (usize, Level, &'static [Tally]) {
                enum Index {
                    $($variant,)*
                }
                match self {
                    $(Self::$variant { .. } => {
                        (Index::$variant as usize, Level::$level, &[$(Tally::$tally),*])
                    })*
                }
            }

            fn text(self, client: &str) -> String {
                match self {
                    $(Self::$variant $({ $($field),* })? => format!($text, client = client),)*
                }
            }
        }
    };
}

disconnects! {
    // The client ends it.

    /// The client has closed or reset its socket.
    /// Fix: If the count jumps, look for clients that time out or crash.
    ClientClosed = "client_closed", Trace, [], "{client} has closed its connection.";
    /// The client has ended its session (C24).
    CloseSession = "close_session", Trace, [], "Closing {client}: it has closed its session.";
    /// A four-letter command, or a tool's request for the AdminServer's address, is answered.
    CommandAnswered = "command_answered", Trace, [], "Closing {client}: its command is answered.";
    /// The server cannot send to the client, which is usually gone.
    /// Fix: If the count jumps, check the network.
    SendFailed = "send_failed", Debug, [], "Closing {client}: sending to its socket has failed.";
    /// The client's input has ended within a request. Fix: Check that client and any proxy.
    PartialFrame { bytes: usize } = "partial_frame", Warn, [],
        "{client} ended in the middle of a frame, after {bytes} of its bytes; closed.";

    // The socket is not accepted.

    /// The client's address has `maxClientCnxns` connections (R3).
    /// Fix: Look for a connection leak, or raise that key.
    HostLimit { limit: Detail<'a> } = "host_limit", Warn, [Rejected], "Refusing {client}: {limit}.";
    /// The server has `maxCnxns` connections (R4). Fix: Raise that key, or add servers.
    ServerLimit { limit: Detail<'a> } = "server_limit", Warn, [Rejected], "Refusing {client}: {limit}.";
    /// The process has reached its limit on open files (R6). Fix: Raise `ulimit -n`.
    FileLimit { limit: Detail<'a> } = "file_limit", Warn, [Rejected], "Refusing {client}: {limit}.";
    /// There is no [memory](docs/reference/limits.md#memory) for a further connection.
    /// Fix: Close idle connections, or raise `memoryLimit`.
    ConnectionMemory = "connection_memory", Warn, [Rejected],
        "Refusing {client}: the server is short of memory. Close idle connections, or raise memoryLimit.";
    /// The TLS handshake has failed or timed out.
    /// Fix: See [Refused connections](docs/reference/security.md#refused-connections).
    TlsHandshake { error: Detail<'a> } = "tls_handshake", Warn, [BadHandshake],
        "Unsuccessful handshake with {client}: {error}. The connection is closed; check that client's TLS \
         settings.";
    /// The kernel refuses to watch the socket. Fix: Raise `fs.epoll.max_user_watches`.
    SocketSetup { error: Detail<'a> } = "socket_setup", Warn, [Dropped],
        "Closing {client}: cannot add its socket to epoll: {error}.";

    // The first bytes are wrong.

    /// The client speaks HTTP. Fix: Correct its port.
    Http = "http", Warn, [Dropped, BadHandshake],
        "{client} sent HTTP to the client port; closed. HTTP is served on admin.serverPort.";
    /// The client speaks TLS on a plain port. Fix: Correct its port.
    UnexpectedTls = "unexpected_tls", Warn, [Dropped, BadHandshake],
        "{client} speaks TLS to the plain client port; closed. TLS clients belong on secureClientPort.";
    /// The client speaks another protocol. Fix: Look for a port scanner.
    UnknownProtocol { problem: Detail<'a> } = "unknown_protocol", Warn, [Dropped, BadHandshake],
        "{client} {problem}; closed.";
    /// The client has no session after `nio.sessionlessCnxnTimeout` (S14).
    /// Fix: Look for probes that leave their connections open.
    NoSession = "no_session", Info, [Dropped, Sessionless],
        "Closing {client}: no session was asked for in time.";

    // The client gets no session.

    /// This member has no role in its ensemble.
    /// Fix: See [There is no leader](docs/runbooks.md#there-is-no-leader).
    NotServing = "not_serving", Debug, [Rejected],
        "Closing {client}: this server has no role in its ensemble now.";
    /// This member is read-only, and the client does not accept that (C7). Fix: Restore the quorum.
    NeedsWrites = "needs_writes", Info, [Rejected],
        "Refusing session request for not-read-only client {client}.";
    /// A read-only member cannot create the session (S16). Fix: Restore the quorum.
    ReadOnlyCreate = "read_only_create", Info, [],
        "Closing {client}: this server is read-only now, and cannot create a session.";
    /// A read-only member cannot resume the session. Fix: Restore the quorum.
    ReadOnlyResume = "read_only_resume", Info, [Dropped],
        "Closing {client}: this server is read-only now, and cannot ask for its session.";
    /// The client has seen a newer zxid than this server (C6).
    /// Fix: Check whether the server lags or has
    /// [lost data](docs/reference/limits.md#clients-of-a-rebuilt-ensemble).
    ClientAhead { seen: Zxid, newest: Zxid } = "client_ahead", Info, [Rejected],
        "Closing {client}: it has seen zxid {seen}, this server has only seen {newest}. If no server has that \
         zxid, check that the data directories are mounted. If they were reset on purpose, restart the client, or \
         set expireClientsAhead=true.";
    /// Sessions are requested faster than `connection_throttle_tokens` allows (R7).
    /// Fix: Raise that key, or let the clients retry.
    Throttled = "throttled", Debug, [Rejected],
        "Closing {client}: more sessions at once than connection_throttle_tokens.";
    /// The session to resume has ended, or the password is wrong (C10).
    /// Fix: See [Sessions expire](docs/runbooks.md#sessions-expire).
    UnknownSession = "unknown_session", Info, [],
        "Refusing the session that {client} wants to resume: unknown, expired or wrong password.";
    /// The server cannot tell yet whether the session to resume has ended. The client retries.
    Undecided = "undecided", Info, [Dropped],
        "Closing {client}: it is not decided yet whether its session goes on.";
    /// The log has no room for the session's creation or move.
    /// Fix: [Free disk space](docs/runbooks.md#the-disk-is-full-or-nearly-full).
    DiskFull = "disk_full", Info, [Dropped],
        "Closing {client}: its session cannot be made, because the log's disk is full or its files are lost.";

    // Authentication.

    /// An authentication has an unknown scheme, or adds too many identities.
    /// Fix: Check the client's credentials.
    AuthFailed { cause: Detail<'a> } = "auth_failed", Warn, [Dropped, AuthFailed],
        "Closing {client}: {cause}.";
    /// A SASL login has failed. Fix: Check the client's credentials.
    SaslFailed { cause: Detail<'a> } = "sasl_failed", Warn, [Dropped, AuthFailed],
        "Client {client} failed to SASL authenticate: {cause}.";
    /// Too many Kerberos tokens await verification. The client retries. Fix: Check the CPU.
    KerberosBusy = "kerberos_busy", Warn, [Dropped],
        "Client {client} failed to SASL authenticate: too many wait for Kerberos.";
    /// A reload has removed the client's user from the [JAAS file](docs/reference/security.md#jaas-files).
    /// Fix: Stop that client, or give it another user.
    UserRemoved = "user_removed", Info, [Dropped], "Closing {client}: its user was removed from the JAAS file.";
    /// The client has not authenticated as `enforce.auth.schemes` requires (A18).
    /// Fix: Give the client credentials.
    AuthRequired = "auth_required", Warn, [Dropped],
        "Closing {client}: it has not authenticated, as enforce.auth.schemes asks.";
    /// The client expects another `ensembleAuthName` (A11). Fix: Correct its connect string.
    WrongEnsemble { name: &'a str } = "wrong_ensemble", Warn, [Dropped, WrongEnsemble],
        "Closing {client}: it expects the ensemble {name:?}.";

    // A request is refused.

    /// A request cannot be decoded. Fix: Check the client's library and network.
    Malformed { problem: Detail<'a> } = "malformed", Warn, [Dropped], "Closing {client}: {problem}.";
    /// The requested operation is not available (C25). Fix: Check the client's library.
    // A warning has named the operation when it arrived.
    UnknownOperation = "unknown_operation", Debug, [Dropped],
        "Closing {client}: it has asked for an operation that is not available.";
    /// A [request is too large](docs/reference/limits.md#oversized-requests) (R1).
    /// Fix: Split it, or raise `jute.maxbuffer` on all servers and clients.
    Oversized { request: Detail<'a> } = "oversized", Warn, [Dropped, TooLarge],
        "Closing {client}: {request}. The limit is jute.maxbuffer, to be raised here and in the client.";
    /// The large requests of all clients would exceed `largeRequestMaxBytes` (R2).
    /// Fix: Reduce the load, or raise that key.
    LargeRequests { bytes: usize } = "large_requests", Warn, [Dropped, TooLarge],
        "Closing {client}: with its request of {bytes} bytes, the large requests in progress would exceed \
         largeRequestMaxBytes.";
    /// With `request_stale_latency_check`, requests have waited for longer than the session's timeout (R8).
    /// Fix: Find out [why they wait](docs/reference/metrics.md#why-requests-wait).
    // Later requests must not run without them.
    StaleRequests { held_ms: u64, timeout_ms: i32 } = "stale_requests", Warn, [Dropped, Stale],
        "Closing {client}: its requests were held back for {held_ms} ms, its timeout is {timeout_ms} ms \
         (request_stale_latency_check).";
    /// Input in ClickHouse Keeper's framing cannot be decoded. Fix: Check the client's network.
    KeeperFraming { error: Detail<'a> } = "keeper_framing", Warn, [Dropped],
        "Closing {client}: {error}. The request was not executed. Check that ClickHouse client and its \
         network.";
    /// A request in that framing is too large. Fix: Split it, or raise `jute.maxbuffer`.
    KeeperOversized { error: Detail<'a> } = "keeper_oversized", Warn, [Dropped, TooLarge],
        "Closing {client}: {error}. The request was not executed. Check that ClickHouse client and its \
         network.";

    // The session ends or moves.

    /// The session has expired, or an operator has closed it (R13).
    /// Fix: See [Sessions expire](docs/runbooks.md#sessions-expire).
    SessionEnded = "session_ended", Debug, [Dropped], "Closing {client}: its session has ended.";
    /// A local session has expired (S15). Fix: See [Sessions expire](docs/runbooks.md#sessions-expire).
    LocalSessionExpired = "local_session_expired", Info, [Dropped],
        "Closing {client}: its local session has expired.";
    /// The session has another connection, here or on another server (C12, C28).
    /// Fix: If the count keeps rising, find out why clients reconnect.
    SessionMoved { detail: &'a str } = "session_moved", Info, [Dropped],
        "Closing {client}: its session {detail}.";
    /// The connection was silent for the session's timeout (S13), or its last output is not read.
    /// Fix: See [Sessions expire](docs/runbooks.md#sessions-expire).
    Idle { detail: &'a str } = "idle", Info, [Dropped], "Closing {client}: {detail}.";

    // The ensemble changes.

    /// This member has lost its role, and [cannot keep its clients](docs/reference/limits.md#leader-changes)
    /// (Q59).
    /// Fix: See [The leader changes often](docs/runbooks.md#the-leader-changes-often).
    RoleLost = "role_lost", Debug, [Dropped], "Closing {client}: this server has stopped serving.";
    /// The server's [lease](docs/reference/limits.md#leases) has expired.
    /// Fix: Check the network between the servers.
    NoLease = "no_lease", Info, [Dropped],
        "Closing {client}: the ensemble has not confirmed this server for half of the session's timeout, so \
         the client must find another server.";
    /// The leader has not ordered a request of the client. Fix: Read the leader's log.
    SkippedByLeader = "skipped_by_leader", Info, [Dropped],
        "Closing {client}: the leader did not order what it asked.";
    /// The client uses ClickHouse Keeper's writes, which the new leader lacks.
    /// Fix: Give all members the same release and configuration.
    KeeperWritesLost = "keeper_writes_lost", Info, [Dropped],
        "Closing {client}: it was offered ClickHouse Keeper's writes, which the new leader does not have.";

    // Memory is short (R9).

    /// Memory is short, and the client is slow to read or send.
    /// Fix: Check that client and its network, or raise `memoryLimit`.
    // Of the slow clients, this one holds the most buffers.
    BufferMemory { held: Detail<'a> } = "buffer_memory", Warn, [Dropped, Memory],
        "Closing {client}: the server is short of memory, its client does not read its replies or finish its \
         request, and this connection is among the largest: {held}. It can reconnect with its session. Check \
         that client for a leak, pauses or a slow network, or raise memoryLimit.";
    /// Memory is short, and this connection has the most watches.
    /// Fix: Check that client for a leak, or raise `memoryLimit`.
    WatchMemory { held: Detail<'a> } = "watch_memory", Warn, [Dropped, Memory],
        "Closing {client}: the server is short of memory, its watches do not fit beside the tree, and this \
         connection is among the largest: {held}. It can reconnect with its session. Check that client for a \
         leak, pauses or a slow network, or raise memoryLimit.";
    /// The watches that the client restores do not fit.
    /// Fix: Check that client for a leak, or raise `memoryLimit`.
    RestoreMemory { watches: usize } = "restore_memory", Warn, [Dropped, Memory],
        "Closing {client}: the server is short of memory, and the {watches} watches that it restores do not \
         fit. It can try another server with its session. Check that client for a leak, delete znodes, or \
         raise memoryLimit.";
    /// The reply to a large read does not fit, and cannot wait because a write follows.
    /// Fix: Look for slow clients, or raise `memoryLimit`.
    ReadMemory = "read_memory", Warn, [Dropped, Memory],
        "Closing {client}: the server is short of memory, and its large reads between two writes cannot \
         wait. It can reconnect with its session. Look for clients that read slowly, or raise memoryLimit.";
    /// Memory is short, and the client reads a long list slowly.
    /// Fix: Check that client, or raise `memoryLimit`.
    // A list that is sent in pieces keeps old versions of znodes.
    ListMemory = "list_memory", Warn, [Dropped, Memory],
        "Closing {client}: the server is short of memory, and keeps old versions of znodes while this client \
         reads a long list of children. It can reconnect with its session. Check that client for pauses or a \
         slow network, or raise memoryLimit.";

    // This server.

    /// An operator has shed connections.
    Shed = "shed", Debug, [Dropped], "Closing {client}: an operator sheds connections.";
    /// The client's core has [not run for a long time](docs/reference/limits.md#stalled-threads).
    /// Fix: See [A thread gets no CPU](docs/runbooks.md#a-thread-gets-no-cpu).
    CoreStalled = "core_stalled", Debug, [Dropped], "Closing {client}: its client core has stalled.";
    /// The server stops.
    Shutdown = "shutdown", Debug, [], "Closing {client}: the server stops.";
    /// A write was applied before an earlier read was answered. No wrong reply was sent.
    /// Fix: Report this fault of zkfast.
    OrderViolated = "order_violated", Error, [Dropped],
        "Closing {client}: one of its writes was applied before an earlier read was answered. No wrong reply \
         was sent, and the client can reconnect with its session. This is a fault of zkfast; please report \
         it.";
}

/// A metric that counts a group of reasons.
#[derive(Clone, Copy)]
enum Tally {
    /// `connection_rejected`
    Rejected,
    /// `connection_drop_count`
    Dropped,
    /// `unsuccessful_handshake`
    BadHandshake,
    /// `sessionless_connections_expired`
    Sessionless,
    /// `auth_failed_count`
    AuthFailed,
    /// `ensemble_auth_fail`
    WrongEnsemble,
    /// `large_requests_rejected`
    TooLarge,
    /// `stale_requests_dropped`
    Stale,
    /// `client_memory_disconnects`. Its key is the client's name, which the log line then has too.
    Memory,
}

/// When the socket is closed.
#[derive(Clone, Copy)]
pub(crate) enum Closing {
    /// At the end of the turn. Unsent output is lost.
    AtOnce,
    /// When the output is sent. The idle timeout restarts at `now_ms` of the server's clock.
    AfterOutput { now_ms: u64 },
}

impl Connection {
    /// Stops handling the connection's input, and marks it for closing. Does nothing if it would close as
    /// soon without this call. The caller schedules the flush that closes the socket.
    #[track_caller]
    pub(crate) fn close(&mut self, counters: &CoreCounters, reason: Disconnect<'_>, when: Closing) {
        let was_closing = self.is_ending();
        match (self.phase, when) {
            (Phase::Dead, _) | (Phase::Finishing, Closing::AfterOutput { .. }) => return,
            (_, Closing::AtOnce) => self.phase = Phase::Dead,
            (_, Closing::AfterOutput { now_ms }) => {
                self.phase = Phase::Finishing;
                self.activity.last_io_ms = now_ms;
            }
        }
        self.end_reason.get_or_insert(reason.row().0 as u8);
        self.input = Vec::new();
        let (peer, session, identities) = (self.peer, self.session, &self.identities[..]);
        record(counters, reason, Client { peer, session, identities, was_closing, line: LogLine::Always });
    }

    /// The name of the first reason for which it was closed.
    pub(crate) fn end_reason(&self) -> Option<&'static str> {
        self.end_reason.map(|index| Disconnect::NAMES[usize::from(index)])
    }
}

/// Records the end of a socket that has no [`Connection`]. The caller drops the socket.
#[track_caller]
pub(crate) fn refuse(counters: &CoreCounters, peer: SocketAddr, reason: Disconnect<'_>, line: LogLine) {
    let client = Client { peer, session: SessionId(0), identities: &[], was_closing: false, line };
    record(counters, reason, client);
}

#[derive(Clone, Copy)]
pub(crate) enum LogLine {
    Always,
    /// The caller has a `LogThrottle`, and this is the result of its `allow`.
    Throttled(Option<u64>),
}

struct Client<'a> {
    peer: SocketAddr,
    session: SessionId,
    identities: &'a [Id<'static>],
    /// The connection was to close after its output, and is counted already. It now loses that output.
    was_closing: bool,
    line: LogLine,
}

/// Counts and logs a close.
#[track_caller]
#[inline(never)]
fn record(counters: &CoreCounters, reason: Disconnect<'_>, client: Client<'_>) {
    let (index, mut level, tallies) = reason.row();
    if client.was_closing {
        // No metric shows this reason, so the log must.
        level = level.min(Level::Info);
    } else {
        counters.disconnects.increment(index);
    }
    let mut limited_name = None;
    for tally in tallies {
        match tally {
            Tally::Rejected => counters.connections_rejected.increment(),
            Tally::Dropped => counters.connections_dropped.increment(),
            Tally::BadHandshake => counters.unsuccessful_handshakes.increment(),
            Tally::Sessionless => counters.sessionless_expired.increment(),
            Tally::AuthFailed => counters.auth_failed.increment(),
            Tally::WrongEnsemble => counters.ensemble_names_wrong.increment(),
            Tally::TooLarge => counters.large_requests_rejected.increment(),
            Tally::Stale => counters.stale_requests_dropped.increment(),
            Tally::Memory => {
                limited_name = Some(counters.limited.add(Limited::Disconnected, client.identities, 1));
            }
        }
    }
    if !log::log_enabled!(level) {
        return;
    }
    let mut name = client.peer.to_string();
    if client.session != SessionId(0) {
        name += &format!(" (session {})", client.session);
    }
    name.extend(limited_name.map(|limited_name| format!(", client {limited_name}")));
    match client.line {
        LogLine::Always => {}
        LogLine::Throttled(Some(suppressed)) => name += &format!(" ({suppressed} more since the last line)"),
        LogLine::Throttled(None) => return,
    }
    log::log!(level, "{}", reason.text(&name));
}
