//! The keys of the client port, of sessions and of the tree. `row.rs` explains the syntax of `rows!`.

use super::parse::{
    Checked, bare_host, boolean, count, int, long, number, or_refuse, or_warn, port, without_brackets,
};
use super::row::{EITHER, FILE, FLAG, KeyReader, rows};
use super::{
    client_limits::{self, MultiReadLimits},
    protection,
};
use crate::{MemoryLimit, Whitelist, keys::member, limits, sources::settings::Origin};
use std::net::IpAddr;

rows! {
    CLIENT_PORT: Option<u16> = FILE "clientPort", or_refuse(port, None);
    CLIENT_HOST: Option<String> = FILE "clientPortAddress", client_host(), binds;
    LISTEN_BACKLOG: i32 = FILE "clientPortListenBacklog", or_warn(number, -1);
    IPV4_ONLY: bool = FLAG "java.net.preferIPv4Stack", boolean(false);
    PREFERS_IPV6: bool = FLAG "java.net.preferIPv6Addresses", boolean(false);
    TICK_MS: u32 = FILE "tickTime", or_refuse(tick_ms, 3000), listed;
    SESSION_MS_MIN: u32 = FILE "minSessionTimeout", timeout_ms(2), listed;
    SESSION_MS_MAX: u32 = FILE "maxSessionTimeout", timeout_ms(20), listed;
    SESSIONLESS_MS: u32 = EITHER "nio.sessionlessCnxnTimeout", int(10_000, 1);
    HOST_CONNECTIONS_MAX: i32 = FILE "maxClientCnxns", or_warn(number, 60), reloads, listed;
    CONNECTIONS_MAX: u32 = EITHER "maxCnxns", int(0, 0), reloads, listed;
    OUTSTANDING_MAX: u32 = EITHER "globalOutstandingLimit", outstanding(limits::OUTSTANDING_PER_CORE), reloads;
    // Apache's property has no prefix; zkfast accepts it in the file or as a flag, with or without the prefix.
    FRAME_BYTES: u32 = EITHER "jute.maxbuffer", frame_bytes(limits::FRAME_BYTES_DEFAULT), listed;
    WHITELIST: Whitelist = EITHER "4lw.commands.whitelist", whitelist(), reloads, listed_as "srvr", permits;
    MEMORY_LIMIT: MemoryLimit = EITHER "memoryLimit", memory_limit(), reloads, listed;
    EXTENDED_TYPES: bool = EITHER "extendedTypesEnabled", boolean(false);
    ENFORCE_QUOTA: bool = EITHER "enforceQuota", boolean(false);
    CONTAINER_CHECK_MS: u32 = FLAG "znode.container.checkIntervalMs", long(60_000, 1..=u32::MAX.into());
    CONTAINER_DELETES_MAX: u32 = FLAG "znode.container.maxPerMinute", long(10_000, 1..=u32::MAX.into());
    CONTAINER_UNUSED_MS: i64 = FLAG "znode.container.maxNeverUsedIntervalMs", long(0, 0..=u32::MAX.into());
}

/// The address of the plain client port.
#[derive(Clone, Debug)]
pub struct ListenKeys {
    /// `clientPort`, or the port in this server's line; 0 lets the system choose one.
    pub port: Option<u16>,
    /// `clientPortAddress`, or the client host in this server's line; `None` stands for all addresses.
    pub host: Option<String>,
    /// `clientPortAddress`, if `host` comes from the server line and is spelt differently. Both must resolve
    /// to one address.
    pub alternate_host: Option<String>,
    /// `-Djava.net.preferIPv4Stack`: no IPv6 for clients.
    pub ipv4_only: bool,
    /// `-Djava.net.preferIPv6Addresses`: a host name resolves to its first IPv6 address, not IPv4 address.
    pub prefers_ipv6: bool,
    /// `clientPortListenBacklog`; -1 if it is unset.
    pub backlog: i32,
}

impl ListenKeys {
    pub(crate) fn read(reader: &KeyReader) -> Self {
        Self {
            port: reader.get(CLIENT_PORT),
            host: reader.get(CLIENT_HOST),
            alternate_host: None,
            ipv4_only: reader.get(IPV4_ONLY),
            prefers_ipv6: reader.get(PREFERS_IPV6),
            backlog: reader.get(LISTEN_BACKLOG),
        }
    }
}

/// The tick and the timeouts of sessions.
#[derive(Clone, Debug)]
pub struct SessionKeys {
    pub tick_ms: u32,
    /// `minSessionTimeout`, 2 ticks unless set.
    pub timeout_ms_min: u32,
    /// `maxSessionTimeout`, 20 ticks unless set.
    pub timeout_ms_max: u32,
    /// `nio.sessionlessCnxnTimeout`: a connection that requests no session is closed after this long.
    pub sessionless_timeout_ms: u32,
    /// `expireClientsAhead`: a client that has seen a newer zxid than this server gets an expired session.
    pub expires_ahead: bool,
}

impl SessionKeys {
    pub(crate) fn read(reader: &KeyReader) -> Checked<Self> {
        let (tick_ms, min, max) =
            (reader.get(TICK_MS), reader.get(SESSION_MS_MIN), reader.get(SESSION_MS_MAX));
        if min > max {
            return Err(reader.error(
                if reader.has(SESSION_MS_MIN) { SESSION_MS_MIN.name } else { SESSION_MS_MAX.name },
                format!("minSessionTimeout is {min} ms, more than maxSessionTimeout, which is {max} ms"),
                format!("Unset, they are 2 and 20 times tickTime={tick_ms}. Set both so that min <= max."),
            ));
        }
        Ok(Self {
            tick_ms,
            timeout_ms_min: min,
            timeout_ms_max: max,
            sessionless_timeout_ms: reader.get(SESSIONLESS_MS),
            expires_ahead: reader.get(protection::EXPIRES_AHEAD),
        })
    }
}

#[derive(Clone, Debug)]
pub struct LimitKeys {
    /// `jute.maxbuffer`: bytes of the largest request packet.
    pub frame_bytes: u32,
    /// `answerOversizedRequests`: a larger request gets an error, and its connection stays open.
    pub answers_oversized: bool,
    /// `maxClientCnxns`: connections per client address; 0 is unlimited.
    pub connections_per_host: u32,
    /// `maxCnxns`: connections in all; 0 is unlimited.
    pub connections: u32,
    /// `globalOutstandingLimit`: unanswered requests of one client core. Above it, only connections without
    /// such a request are read (O40).
    pub outstanding: u32,
    pub multi_read: MultiReadLimits,
}

impl LimitKeys {
    pub(crate) fn read(reader: &KeyReader) -> Self {
        Self {
            frame_bytes: reader.get(FRAME_BYTES),
            answers_oversized: reader.get(client_limits::ANSWERS_OVERSIZED),
            connections_per_host: reader.get(HOST_CONNECTIONS_MAX).max(0).unsigned_abs(),
            connections: reader.get(CONNECTIONS_MAX),
            outstanding: reader.get(OUTSTANDING_MAX),
            multi_read: MultiReadLimits {
                operations: reader.get(client_limits::MULTI_READ_OPS),
                bytes: reader.get(client_limits::MULTI_READ_BYTES),
            },
        }
    }
}

/// The optional features of znodes.
#[derive(Clone, Debug)]
pub struct TreeKeys {
    /// `extendedTypesEnabled`: TTL nodes.
    pub extended_types: bool,
    /// `enforceQuota`: writes that exceed a hard quota are rejected.
    pub enforce_quota: bool,
    pub container_check_interval_ms: u32,
    pub container_deletes_per_minute_max: u32,
    /// `-Dznode.container.maxNeverUsedIntervalMs`; 0 keeps containers that never had a child.
    pub container_never_used_ms_max: i64,
}

impl TreeKeys {
    pub(crate) fn read(reader: &KeyReader) -> Self {
        Self {
            extended_types: reader.get(EXTENDED_TYPES),
            enforce_quota: reader.get(ENFORCE_QUOTA),
            container_check_interval_ms: reader.get(CONTAINER_CHECK_MS),
            container_deletes_per_minute_max: reader.get(CONTAINER_DELETES_MAX),
            container_never_used_ms_max: reader.get(CONTAINER_UNUSED_MS),
        }
    }
}

fn client_host(reader: &KeyReader, key: &str) -> Option<String> {
    let host = bare_host(reader, key);
    if host.is_some() && reader.get(CLIENT_PORT).is_none() {
        reader.warn(
            key,
            format!("{key} is set but clientPort is not. Add clientPort=2181, or remove the line."),
        );
    }
    host
}

/// An invalid tick stops the start, because leases depend on the session timeouts, which follow from the
/// tick. An invalid session timeout stops it too.
fn tick_ms(reader: &KeyReader, key: &str, default: u32) -> Checked<u32> {
    match count(reader, key, default)? {
        tick_ms @ 1..=limits::TICK_MS_MAX => Ok(tick_ms),
        tick_ms => Err(reader.error(
            key,
            format!("{key}={tick_ms} is not from 1 to {} ms", limits::TICK_MS_MAX),
            "Write the length of a tick in milliseconds, such as tickTime=2000.",
        )),
    }
}

fn timeout_ms(reader: &KeyReader, key: &str, default_ticks: u32) -> u32 {
    let default_ms = reader.get(TICK_MS) * default_ticks;
    reader.record(key, u32::try_from(or_refuse(reader, key, number, -1)).unwrap_or(default_ms))
}

fn frame_bytes(reader: &KeyReader, key: &str, default: u32) -> u32 {
    let bytes = long(reader, key, default, limits::FRAME_BYTES_MIN.into()..=limits::FRAME_BYTES_MAX.into());
    if reader.origin(key).is_some_and(|origin| !matches!(origin, Origin::Flag { name, .. } if name == key)) {
        reader.warn(key, format!(
            "{key}: obeyed here, but Apache ignores it in zoo.cfg and takes it only as -D{key} in JVMFLAGS; clients have a limit \
             of their own."
        ));
    }
    bytes
}

fn whitelist(reader: &KeyReader, key: &str) -> Whitelist {
    let whitelist = Whitelist::parse(reader.text(key), reader.get(member::READ_ONLY_MODE));
    let unknown: Vec<String> = whitelist.unknown().map(|word| format!("'{word}'")).collect();
    if !unknown.is_empty() {
        reader.warn(key, format!(
            "{key} allows {}, which is not a four-letter command. Write the commands with commas between them and nothing around \
             them, such as srvr,ruok,mntr.",
            unknown.join(" and ")
        ));
    }
    whitelist
}

/// Apache's default, which many files spell out, is treated as unset: it is meant for a whole server that processes each
/// connection's requests one at a time.
fn outstanding(reader: &KeyReader, key: &str, default: u32) -> u32 {
    const APACHE_DEFAULT: u32 = 1000;
    match int(reader, key, default, 1) {
        APACHE_DEFAULT => reader.record(key, default),
        chosen => chosen,
    }
}

fn memory_limit(reader: &KeyReader, key: &str) -> MemoryLimit {
    match or_refuse(reader, key, MemoryLimit::choose, MemoryLimit::of_host()) {
        as_written @ MemoryLimit::Configured(_) => as_written,
        other => reader.record(key, other),
    }
}

/// Parses `host` as an IP address, with or without brackets; `None` for a host name or an address with a
/// zone.
pub fn ip_literal(host: &str) -> Option<IpAddr> {
    without_brackets(host).parse().ok().map(|address: IpAddr| address.to_canonical())
}

/// Whether `host` is a wildcard, which stands for all addresses of the machine.
pub fn is_wildcard(host: &str) -> bool {
    ip_literal(host).is_some_and(|address| address.is_unspecified())
}
