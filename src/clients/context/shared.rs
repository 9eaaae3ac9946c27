//! The state shared by all client cores: connection counts (rows R3, R4), server-wide limits, the lease and the metrics.

use super::{admission::Admission, ahead::AheadClients};
use crate::{
    clients::{
        ConnectionLimits, connection::close::Disconnect, flow::schedule::Schedules, memory::ledger::Ledger,
    },
    metrics::{MetricsRegistry, mutex::locked},
    runtime::{departures::Departures, gather::Gather, lease::Lease, reloads::Reloads},
};
use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Mutex, Weak, atomic::AtomicUsize},
};
use zkfast_config::protection::ConnectionThrottle;

/// The longest time for which a listing of watches or sessions delays the next. It may be stuck on a stalled
/// core.
const LISTING_MS_MAX: u64 = 10_000;

/// Connections that are still accepted when memory is too short for more, for probes and operators.
const SPARE_CONNECTIONS: u32 = 64;

/// Connections that an address may have in any case, so that one client cannot use up the spare ones.
const SPARE_PER_HOST: u32 = 4;

/// The state shared by the client cores. Ordinary requests do not access it.
#[derive(Debug)]
pub struct SharedCoreState {
    /// Metrics of all cores, for four-letter commands.
    pub registry: Arc<MetricsRegistry>,
    /// The throttle for session handshakes (R7).
    pub(crate) admission: Admission,
    /// The lease under which this server answers clients.
    pub lease: Arc<Lease>,
    /// For `maxClientRequestsPerSecond`.
    pub(crate) schedules: Schedules,
    /// Bytes of large requests in the server (R2); untouched while there are none.
    pub(super) large_request_bytes: AtomicUsize,
    pub(crate) ledger: Arc<Ledger>,
    pub(crate) reloads: Reloads,
    pub(crate) departures: Arc<Departures>,
    /// The clients that have seen a newer zxid than this server. Each attempt may reach another core.
    pub(crate) ahead: Mutex<AheadClients>,
    counts: Mutex<ConnectionCounts>,
    /// The last listing of watches or sessions, and when it began.
    listing: Mutex<(Weak<Gather>, u64)>,
}

#[derive(Debug, Default)]
struct ConnectionCounts {
    all: u32,
    /// The lowest value of `all` since a connection was last accepted with memory free.
    before_shortage: u32,
    by_host: HashMap<IpAddr, u32>,
    by_core: Vec<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Refused {
    /// `maxClientCnxns` (R3).
    #[error("there are {0} connections from this address already; the limit is maxClientCnxns")]
    Host(u32),
    /// `maxCnxns` (R4).
    #[error("there are {0} connections already; the limit is maxCnxns")]
    All(u32),
    /// The limit on open files (R6).
    #[error(
        "the limit on open files of this process allows only {0} connections; raise it (ulimit -n, or \
         LimitNOFILE= of its service)"
    )]
    Files(u32),
}

impl Refused {
    pub(crate) fn reason(&self) -> Disconnect<'_> {
        match self {
            Self::Host(_) => Disconnect::HostLimit { limit: self },
            Self::All(_) => Disconnect::ServerLimit { limit: self },
            Self::Files(_) => Disconnect::FileLimit { limit: self },
        }
    }
}

impl SharedCoreState {
    /// The state before the first connection.
    pub fn new(registry: Arc<MetricsRegistry>, throttle: ConnectionThrottle, lease: Arc<Lease>) -> Self {
        let admission = Admission::new(throttle, u64::from(std::process::id()));
        Self {
            ledger: Arc::new(Ledger::new(Arc::clone(registry.memory_facts()))),
            registry,
            admission,
            lease,
            reloads: Reloads::default(),
            departures: Arc::default(),
            schedules: Schedules::default(),
            large_request_bytes: AtomicUsize::new(0),
            ahead: Mutex::default(),
            counts: Mutex::default(),
            listing: Mutex::default(),
        }
    }

    /// Whether the listing of watches or sessions in `gather` may begin. The server makes one at a time, and
    /// a listing ends when its `Gather` is dropped.
    pub(crate) fn begin_listing(&self, gather: &Arc<Gather>, now_ms: u64) -> bool {
        let mut last = locked(&self.listing);
        let may_begin = last.0.strong_count() == 0 || now_ms >= last.1 + LISTING_MS_MAX;
        if may_begin {
            *last = (Arc::downgrade(gather), now_ms);
        }
        may_begin
    }

    /// Whether memory allows a connection from `host`. If the ledger `lacks_room`, only spare ones are left.
    pub(crate) fn has_memory_for(&self, host: IpAddr, lacks_room: bool) -> bool {
        let mut counts = locked(&self.counts);
        counts.before_shortage = if lacks_room { counts.before_shortage.min(counts.all) } else { counts.all };
        counts.all < counts.before_shortage + SPARE_CONNECTIONS
            || counts.by_host.get(&host).is_none_or(|own| *own < SPARE_PER_HOST)
    }

    pub(crate) fn connection_count(&self) -> u32 {
        locked(&self.counts).all
    }

    /// Why new connections are refused, apart from the limit for each address.
    pub(crate) fn refusal_reason(&self, limits: ConnectionLimits, lacks_room: bool) -> Option<&'static str> {
        let counts = locked(&self.counts);
        if (limits.total > 0 && counts.all >= limits.total) || counts.all >= limits.by_files {
            return Some("This server has reached maxCnxns or its limit on open files");
        }
        (lacks_room && counts.all >= counts.before_shortage + SPARE_CONNECTIONS)
            .then_some("This server is short of memory")
    }

    /// Counts a new connection from `host`, unless a limit is reached.
    pub(crate) fn add_connection(&self, host: IpAddr, limits: ConnectionLimits) -> Result<(), Refused> {
        let mut counts = locked(&self.counts);
        if limits.total > 0 && counts.all >= limits.total {
            return Err(Refused::All(counts.all));
        }
        if counts.all >= limits.by_files {
            return Err(Refused::Files(limits.by_files));
        }
        let host_count = counts.by_host.get(&host).copied().unwrap_or(0);
        if limits.per_host > 0 && host_count >= limits.per_host {
            return Err(Refused::Host(host_count));
        }
        counts.all += 1;
        counts.by_host.insert(host, host_count + 1);
        Ok(())
    }

    /// Assigns a connection to the eligible core with the fewest connections. If no core is eligible, all
    /// are.
    pub(crate) fn assign_core(&self, cores: usize, is_eligible: impl Fn(usize) -> bool) -> usize {
        let mut counts = locked(&self.counts);
        counts.by_core.resize(cores, 0);
        let fewest = |core: &usize| (!is_eligible(*core), counts.by_core[*core]);
        let core = (0..cores).min_by_key(fewest).expect("there is one client core at least");
        counts.by_core[core] += 1;
        core
    }

    /// Reverses [`Self::assign_core`].
    pub(crate) fn release_core(&self, core: usize) {
        let mut counts = locked(&self.counts);
        counts.by_core[core] -= 1;
    }

    pub(crate) fn remove_connection(&self, host: IpAddr) {
        let mut counts = locked(&self.counts);
        counts.all -= 1;
        let host_count = counts.by_host.get_mut(&host).expect("each connection was counted");
        *host_count -= 1;
        if *host_count == 0 {
            counts.by_host.remove(&host);
        }
    }
}
