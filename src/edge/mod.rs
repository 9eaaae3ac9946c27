//! The client cores: sockets, sessions' queues, reads and watches.
//!
//! [`core::Core`] is the state of one client core; it knows no socket, so tests drive it with bytes and a pipeline of
//! their own. [`ClientCore`] moves the bytes between it and the sockets, in turns of one thread over one epoll
//! instance; `door` lets connections in, `accept` hands them out. Nothing here is shared with another core but the lanes, the
//! counters and [`EdgeShared`].
//!
//! Absent on purpose: locks on the request path, timers per connection, and any knowledge of how an order is reached.

mod accept;
pub mod admission;
mod ahead;
mod answers;
mod audit;
mod auth;
pub mod census;
mod chunks;
mod connection;
pub mod core;
mod deliver;
mod dispatch;
mod door;
mod events;
mod handshake;
mod linger;
mod lists;
mod login;
mod lookout;
mod out_buffer;
mod outstanding;
mod reads;
mod replies;
mod slow;
mod socket;
mod sweep;
mod throttle;
mod tickets;
mod turn;
mod uplink;
pub mod watches;
mod words;

#[cfg(test)]
mod order_tests;

pub use accept::{Arrivals, Entrance, Reception};
pub use auth::digest_identity;
pub use census::EdgeShared;
pub use connection::Phase;
pub use door::Door;
pub use turn::ClientCore;

use crate::{
    config::{Whitelist, ZooCfg, limits, protection::Protection},
    cores::{
        audit::AuditSender,
        clock::Clock,
        lanes::{BellEnd, LaneReceiver, LaneSender},
        messages::{Delivery, Submission, Touched},
        stage_times::StageTimes,
    },
    status::{CoreCounters, environment},
};
use std::{sync::Arc, time::Duration};
use zkfast_sasl::{Acceptor, Naming};
use zkfast_tree::{Reader, acl};
use zkfast_wire::{Acl, Id, Perms};

/// Everything that a client core is made of.
pub struct EdgeCore {
    /// Its index, from 0.
    pub index: u16,
    /// What all client cores know.
    pub options: Arc<EdgeOptions>,
    /// Where it finds its new connections.
    pub arrivals: Arrivals,
    /// Its view of the tree.
    pub reader: Reader,
    /// To the pipeline.
    pub submissions: LaneSender<Submission>,
    /// To the pipeline: of which sessions this core has heard.
    pub touches: LaneSender<Vec<Touched>>,
    /// From the pipeline.
    pub deliveries: LaneReceiver<Delivery>,
    /// What the pipeline rings when this core sleeps.
    pub bell: BellEnd,
    /// Its figures.
    pub counters: Arc<CoreCounters>,
    /// What the client cores share.
    pub shared: Arc<EdgeShared>,
}

/// How clients log in by SASL, and who they are then.
#[derive(Clone, Debug)]
pub struct Logins {
    /// Judges their tokens.
    pub acceptor: Acceptor,
    /// Makes an identity of what they have proved.
    pub naming: Naming,
    /// Identities that may do everything (A7).
    pub super_users: Vec<String>,
    /// `allowSaslFailedClients` (A20).
    pub allows_failed: bool,
}

/// What a client core needs to know of the configuration.
#[derive(Clone, Debug)]
pub struct EdgeOptions {
    /// Number of client cores.
    pub client_cores: usize,
    /// Whether clients are served from the start. A member of an ensemble waits until it has a role.
    pub serves_from_start: bool,
    /// Whether a core may look for requests for a moment before it sleeps: it has a CPU and a thread of its own.
    pub looks_out: bool,
    /// The server's monotonic clock.
    pub clock: Clock,
    /// Length of a tick, milliseconds.
    pub tick_ms: u32,
    /// `jute.maxbuffer`, bytes (R1).
    pub frame_bytes_limit: usize,
    /// Shortest session timeout, milliseconds (C5).
    pub session_timeout_ms_min: i32,
    /// Longest session timeout, milliseconds.
    pub session_timeout_ms_max: i32,
    /// `maxClientCnxns`: connections of one address, 0 for any number (R3).
    pub connections_per_host_limit: u32,
    /// `maxCnxns`: connections in all, 0 for any number (R4).
    pub connections_limit: u32,
    /// Connections in all for which there are file descriptors (R6).
    pub connections_by_files: u32,
    /// How long a connection may be without a session, milliseconds (S14).
    pub sessionless_timeout_ms: u64,
    /// Unanswered requests that one core holds (O40).
    pub outstanding_limit: usize,
    /// Which four-letter words are answered.
    pub whitelist: Whitelist,
    /// `skipACL=yes` (A17).
    pub skip_acl: bool,
    /// `user:digest` of the one who may do everything (A6).
    pub super_digest: Option<String>,
    /// The subject of the certificate of whom that is true too (A7).
    pub super_subject: Option<String>,
    /// `None` without SASL.
    pub logins: Option<Logins>,
    /// `letAnySaslUserDoX` (A10).
    pub sasl_anybody: Option<String>,
    /// How long a client may say nothing where it need not speak TLS.
    pub detection_timeout: Duration,
    /// What holds clients back.
    pub protection: Protection,
    /// Where writes are told of, if anywhere.
    pub audit: Option<AuditSender>,
    /// `request.warningthresholdms`, in nanoseconds: a request that took longer is told of.
    pub slow_request_ns: u64,
    /// What the pipeline noted of transactions, for those.
    pub trail: Option<Arc<StageTimes>>,
}

impl EdgeOptions {
    /// Whether `list` gives one of `identities` one of the permissions `wanted` (A14).
    fn allows(&self, list: &[Acl<'_>], wanted: Perms, identities: &[Id<'_>]) -> bool {
        self.skip_acl
            || acl::allowed(list, wanted, identities)
            || acl::allowed_any_sasl(self.sasl_anybody.as_deref(), list, wanted, identities)
    }

    /// From the configuration.
    pub fn new(cfg: &ZooCfg, client_cores: usize, looks_out: bool, clock: Clock) -> Self {
        let ms = |value: u32| i32::try_from(value).unwrap_or(i32::MAX);
        Self {
            client_cores,
            serves_from_start: !cfg.is_distributed(),
            looks_out,
            clock,
            tick_ms: cfg.tick_ms,
            frame_bytes_limit: cfg.frame_bytes_limit as usize,
            session_timeout_ms_min: ms(cfg.session_timeout_ms_min),
            session_timeout_ms_max: ms(cfg.session_timeout_ms_max),
            connections_per_host_limit: cfg.connections_per_host_limit,
            connections_limit: cfg.connections_limit,
            connections_by_files: connections_by_files(environment::max_files(), client_cores),
            sessionless_timeout_ms: cfg.sessionless_timeout_ms.into(),
            outstanding_limit: outstanding_limit(cfg, client_cores),
            whitelist: cfg.whitelist.clone(),
            skip_acl: cfg.skip_acl,
            super_digest: cfg.super_digest.clone(),
            super_subject: cfg.tls.super_user.clone(),
            detection_timeout: Duration::from_millis(cfg.tls.keys.detection_timeout_ms.into()),
            protection: cfg.protection.clone(),
            logins: None,
            sasl_anybody: cfg.sasl.anybody.clone(),
            audit: None,
            slow_request_ns: match cfg.reports.slow_request_ms {
                0 => u64::MAX,
                ms => u64::from(ms) * 1_000_000,
            },
            trail: None,
        }
    }
}

/// What a limit of `files` open files leaves for connections, at least one.
fn connections_by_files(files: u64, client_cores: usize) -> u32 {
    let reserved = limits::FILES_RESERVED + limits::FILES_PER_CORE * client_cores as u64;
    u32::try_from(files.saturating_sub(reserved).max(1)).unwrap_or(u32::MAX)
}

/// Unanswered requests that one client core holds: its share of `request_throttle_max_requests` (R8), if the operator
/// set that, and no more than `globalOutstandingLimit` (O40).
fn outstanding_limit(cfg: &ZooCfg, client_cores: usize) -> usize {
    let share = cfg.protection.requests_max.map_or(usize::MAX, |most| most.div_ceil(client_cores));
    share.min(cfg.outstanding_limit as usize)
}
