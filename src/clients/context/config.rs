//! The part of the configuration that the client cores use.

use super::reporting::session_log::SessionRecorder;
use crate::{
    metrics::{MetricsRegistry, environment},
    runtime::{audit::AuditSender, clock::Clock, stage_times::StageTimes},
};
use std::{sync::Arc, time::Duration};
use zkfast_config::{
    Config, MemoryBudget, Whitelist,
    access::Logins,
    limits,
    protection::{MultiReadLimits, Protection},
};
use zkfast_tree::acl;
use zkfast_wire::{Acl, Id, Perms};

/// The configuration of a client core. Each core has its own copy.
#[derive(Clone, Debug)]
pub struct CoreConfig {
    pub(crate) client_cores: usize,
    /// Whether clients are served from the start. A member of an ensemble waits until it has a role.
    pub serves_from_start: bool,
    /// Whether a core may busy-poll for a moment before it sleeps. That needs a CPU and a thread of its own.
    pub busy_polls: bool,
    /// The server's monotonic clock.
    pub clock: Clock,
    /// Length of a tick, milliseconds.
    pub tick_ms: u32,
    /// `jute.maxbuffer`, bytes (R1).
    pub(crate) frame_bytes_limit: usize,
    /// Unanswered requests that one core holds (O40).
    pub outstanding_limit: usize,
    /// Memory for requests and replies.
    pub buffers: BufferLimits,
    /// Timeouts of sessions and connections.
    pub timeouts: ClientTimeouts,
    pub(crate) connection_limits: ConnectionLimits,
    pub(crate) whitelist: Whitelist,
    /// Authentication and ACLs.
    pub access: AccessRules,
    /// Throttles and enforced authentication.
    pub protection: Protection,
    /// The audit log and slow requests.
    pub(crate) reporting: RequestReporting,
    pub(crate) multi_read: MultiReadLimits,
    /// `answerOversizedRequests`.
    pub(crate) answers_oversized: bool,
    /// `expireClientsAhead`.
    pub(crate) expires_ahead: bool,
}

/// The shortest lane to the pipeline. It holds the submissions for 4 turns of the pipeline.
const LANE_SLOTS_MIN: usize = 4 * limits::SUBMITS_PER_TURN;

/// The memory of an unanswered request apart from its body: its draft, its transaction, and its entries in
/// queues.
pub(in crate::clients) const REQUEST_BYTES: usize = 1 << 10;

/// Memory of one client core for requests and replies.
#[derive(Clone, Copy, Debug)]
pub struct BufferLimits {
    /// Bytes of writes that wait for the pipeline. This bounds how long the next write waits.
    pub request_bytes: usize,
    /// Bytes of requests that are accepted even while memory is low, because reading them frees the kernel's
    /// buffers. Thousands of clients may wait for this room, and each keeps its part for a few round trips.
    pub(crate) request_bytes_min: usize,
    /// Bytes of output that are kept for reuse after they were sent: cached lists, cached values and freed buffers.
    pub(crate) output_bytes: usize,
    /// The whole server's budget.
    pub(in crate::clients) budget: MemoryBudget,
}

impl BufferLimits {
    /// One core's part of the budget. However many cores there are, each gets at least 3 MiB. It can then
    /// work on two requests of the default `jute.maxbuffer` while the pool has room.
    pub(crate) fn new(budget: MemoryBudget, client_cores: usize) -> Self {
        let request_bytes = (budget.request_bytes() / client_cores).min(limits::OUTSTANDING_BYTES_PER_CORE);
        Self {
            request_bytes: request_bytes.max(3 << 20),
            request_bytes_min: (request_bytes / 8).max(256 << 10),
            output_bytes: budget.connection_buffer_bytes().min(limits::OUTPUT_BYTES) / client_cores,
            budget,
        }
    }
}

/// Timeouts of sessions and connections.
#[derive(Clone, Copy, Debug)]
pub struct ClientTimeouts {
    /// The bounds of a negotiated session timeout (C5).
    pub session_ms_min: i32,
    pub session_ms_max: i32,
    /// How long a connection may be without a session, milliseconds (S14).
    pub(crate) sessionless_ms: u64,
    /// How long a client may send nothing on a port where TLS is optional.
    pub(crate) tls_detection: Duration,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectionLimits {
    /// `maxClientCnxns`: connections of one address, 0 for any number (R3).
    pub(crate) per_host: u32,
    /// `maxCnxns`: connections in all, 0 for any number (R4).
    pub(crate) total: u32,
    /// The number of connections that the limit on open files allows (R6).
    pub(crate) by_files: u32,
}

/// How clients authenticate, and which of them bypass ACLs.
#[derive(Clone, Debug)]
pub struct AccessRules {
    /// `skipACL=yes` (A17).
    pub skip_acl: bool,
    /// `user:digest` of the super user (A6).
    pub(crate) super_digest: Option<String>,
    /// The subject of the super user's certificate (A7).
    pub(crate) super_subject: Option<String>,
    /// `None` without SASL.
    pub(crate) logins: Option<Logins>,
    /// `letAnySaslUserDoX` (A10).
    pub(crate) any_sasl_user: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct RequestReporting {
    pub(crate) audit: Option<AuditSender>,
    /// `request.warningthresholdms`, in nanoseconds: a request that took longer is logged.
    pub(crate) slow_request_ns: u64,
    /// The pipeline's timestamps of transactions, for the lines of slow requests.
    pub(crate) stage_times: Option<Arc<StageTimes>>,
    /// The log of the sessions that write, for `zkfast history`.
    pub(crate) sessions: Option<SessionRecorder>,
}

impl CoreConfig {
    /// From `zoo.cfg`, without SASL, audit log and stage timestamps: the caller adds those.
    pub fn new(cfg: &Config, client_cores: usize, busy_polls: bool, clock: Clock) -> Self {
        let ms = |value: u32| i32::try_from(value).unwrap_or(i32::MAX);
        Self {
            client_cores,
            serves_from_start: !cfg.is_distributed(),
            busy_polls,
            clock,
            tick_ms: cfg.sessions.tick_ms,
            frame_bytes_limit: cfg.limits.frame_bytes as usize,
            outstanding_limit: outstanding_limit(cfg, client_cores),
            buffers: BufferLimits::new(cfg.memory_limit.budget(), client_cores),
            timeouts: ClientTimeouts {
                session_ms_min: ms(cfg.sessions.timeout_ms_min),
                session_ms_max: ms(cfg.sessions.timeout_ms_max),
                sessionless_ms: cfg.sessions.sessionless_timeout_ms.into(),
                tls_detection: Duration::from_millis(cfg.tls.keys.detection_timeout_ms.into()),
            },
            connection_limits: ConnectionLimits {
                per_host: cfg.limits.connections_per_host,
                total: cfg.limits.connections,
                by_files: connections_by_files(environment::max_files(), client_cores),
            },
            whitelist: cfg.whitelist.clone(),
            access: AccessRules {
                skip_acl: cfg.access.skip_acl,
                super_digest: cfg.access.super_digest.clone(),
                super_subject: cfg.tls.super_user.clone(),
                logins: None,
                any_sasl_user: cfg.sasl.anybody.clone(),
            },
            protection: cfg.protection.clone(),
            multi_read: cfg.limits.multi_read,
            answers_oversized: cfg.limits.answers_oversized,
            expires_ahead: cfg.sessions.expires_ahead,
            reporting: RequestReporting {
                audit: None,
                slow_request_ns: match cfg.reports.slow_request_ms {
                    0 => u64::MAX,
                    ms => u64::from(ms) * 1_000_000,
                },
                stage_times: None,
                sessions: None,
            },
        }
    }

    /// Takes the settings that need no restart from `cfg`.
    pub(in crate::clients) fn reload(&mut self, cfg: &Config) {
        let new = Self::new(cfg, self.client_cores, self.busy_polls, self.clock);
        self.outstanding_limit = new.outstanding_limit;
        self.buffers = new.buffers;
        self.connection_limits = new.connection_limits;
        self.whitelist = new.whitelist;
        self.protection.client_limits = new.protection.client_limits;
        self.protection.requests_max = new.protection.requests_max;
        self.reporting.slow_request_ns = new.reporting.slow_request_ns;
    }

    /// The length of a core's lane to the pipeline. Even an empty lane takes 200 bytes for each slot.
    pub(crate) fn submit_lane_slots(&self) -> usize {
        fitting_requests(self.buffers.budget, self.client_cores)
            .clamp(LANE_SLOTS_MIN, limits::SUBMIT_LANE_SLOTS)
    }

    /// The longest multiRead in ClickHouse Keeper's form, bytes. It may exceed `jute.maxbuffer`, because
    /// reads never reach the log.
    pub(in crate::clients) fn keeper_request_bytes(&self, registry: &MetricsRegistry) -> usize {
        let unused =
            self.buffers.budget.tree_bytes().saturating_sub(registry.memory_facts().pipeline.tree.get());
        // A decoded request takes several times its size.
        let bytes = (self.buffers.request_bytes / 2).max(unused as usize / self.client_cores / 8);
        bytes.min(limits::KEEPER_READ_REQUEST_BYTES).max(self.frame_bytes_limit)
    }
}

impl AccessRules {
    /// Whether `list` gives one of `identities` one of the permissions `wanted` (A14).
    pub(in crate::clients) fn allows(&self, list: &[Acl<'_>], wanted: Perms, identities: &[Id<'_>]) -> bool {
        self.skip_acl
            || acl::allowed(list, wanted, identities)
            || acl::allowed_any_sasl(self.any_sasl_user.as_deref(), list, wanted, identities)
    }
}

/// The number of connections that a limit of `files` open files allows, at least one.
fn connections_by_files(files: u64, client_cores: usize) -> u32 {
    let reserved = limits::FILES_RESERVED + limits::FILES_PER_CORE * client_cores as u64;
    u32::try_from(files.saturating_sub(reserved).max(1)).unwrap_or(u32::MAX)
}

/// Unanswered requests that one client core holds: its part of `request_throttle_max_requests` (R8), if the
/// operator set that, and no more than `globalOutstandingLimit` (O40) or its part of the pool.
fn outstanding_limit(cfg: &Config, client_cores: usize) -> usize {
    let part = cfg.protection.requests_max.map_or(usize::MAX, |most| most.div_ceil(client_cores));
    part.min(cfg.limits.outstanding as usize).min(fitting_requests(cfg.memory_limit.budget(), client_cores))
}

/// The requests that fit into one core's part of the pool.
fn fitting_requests(budget: MemoryBudget, client_cores: usize) -> usize {
    budget.pool_bytes() / client_cores / REQUEST_BYTES
}
