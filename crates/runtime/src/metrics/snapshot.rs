//! The server at one moment, as plain values: everything that status commands print.
//!
//! [`super::MetricsRegistry::status`] fills in the numbers. The lists of connections, watches and sessions
//! belong to the cores. The thread that answers a command requests those that the command
//! [needs](super::four_letter::Needs), and adds them.

use crate::memory::facts::SharedFacts;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;

use zkfast_host::status::obstacles::Obstacle;
use zkfast_tree::quota::NamespaceQuota;
use zkfast_wire::{OpCode, ServerId, SessionId, Zxid};

use super::counters::{BackupCounters, CoreCounters, PipelineCounters, STAGES};
use super::counts::{COUNTS, CountMetric, CountedBy};
use super::histogram::Reading;
use super::limited::LimitedSeries;
use super::links::LinkMetrics;
use super::namespaces::NamespaceTraffic;
use super::obstacles::Obstacles;
use super::operations::{OPERATIONS, READS};

/// The role that `srvr` and `zkServer.sh status` show.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Mode {
    #[default]
    Standalone,
    Leader,
    Follower,
    Observer,
    /// Serves reads without an ensemble.
    ReadOnly,
}

impl Mode {
    /// Apache's name for the role.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Standalone => "standalone",
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Observer => "observer",
            Self::ReadOnly => "read-only",
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct StatusSnapshot {
    /// False while looking for a leader, starting or stopping: most four-letter commands then return only a notice.
    pub serving: bool,
    pub mode: Mode,
    /// The last transaction applied.
    pub last_zxid: Zxid,
    /// Includes the znodes under /zookeeper.
    pub znodes: u64,
    pub ephemerals: u64,
    /// Bytes of paths and data.
    pub data_bytes: u64,
    pub sessions: u64,
    /// Sessions that only this server knows.
    pub local_sessions: u64,
    /// 1 while writes are refused because the log's disk is full, else 0.
    pub log_space_low: u64,
    /// This member has refused a leader that lacks its committed writes.
    pub has_diverged: bool,
    /// The tree is damaged, or differs from the leader's or the majority's.
    pub data_differs: bool,
    pub connections_open: u64,
    /// Client TLS handshakes in progress.
    pub tls_handshakes: u64,
    /// Requests received and not yet answered.
    pub outstanding: u64,
    pub watches_set: u64,
    pub uptime_ms: u64,
    /// The number of open file descriptors, and its limit.
    pub files: (u64, u64),
    /// Memory of the process, bytes: for `mntr`.
    pub resident_bytes: u64,
    pub memory: super::MemoryStatus,
    /// The file systems of the data directories.
    pub disks: Vec<DiskSpace>,
    /// New epochs that this member has joined since its start, after the first.
    pub leader_changes: u64,
    pub cores: Vec<CoreStatus>,
    /// CPU time in milliseconds by core. Empty without an HTTP port, whose thread reads it.
    pub core_cpu_ms: BTreeMap<String, u64>,
    /// Days until each certificate in use expires, by port and subject; negative after that.
    pub certificate_days: BTreeMap<String, f64>,
    /// The totals counted since the start or the last `srst`.
    pub totals: Totals,
    /// The last, smallest and largest reply in bytes, -1 if there was none.
    pub response_bytes: [i64; 3],
    /// The last, smallest and largest transaction in bytes, -1 if there was none.
    pub record_bytes: [i64; 3],
    pub settings: ConfStatus,
    /// Startup measurements, available once startup has finished.
    pub start: Option<StartStatus>,
    /// The bytes in `dataDir` and in `dataLogDir`: for `conf` and `dirs`.
    pub directory_bytes: (u64, u64),
    /// Quotas by the first component of their paths: for `mntr`.
    pub quotas: BTreeMap<String, NamespaceQuota>,
    pub quorum: Option<QuorumStatus>,
    /// All connections: for `stat` and `cons`.
    pub connections: Vec<ConnectionStatus>,
    /// Why members could not lead.
    pub obstacles: Obstacles,
    /// Sessions and ephemerals: for `dump`.
    pub sessions_dump: SessionsDump,
    /// Digests of the tree, each with the zxid after which it was computed, oldest first: for `hash`.
    pub digests: Vec<(Zxid, i64)>,
    /// The mask last set by `stmk`.
    pub trace_mask: i64,
    /// The features of ClickHouse Keeper that the server offers at present.
    pub keeper_features: zkfast_wire::keeper::Features,
}

impl StatusSnapshot {
    /// `None` unless this server is a voter.
    pub fn voter_obstacles(&self) -> Option<&Obstacles> {
        self.quorum.as_ref().filter(|quorum| !quorum.observes).map(|_| &self.obstacles)
    }

    /// Why this server or another voter could not lead.
    pub fn obstacles(&self) -> Vec<Obstacle> {
        self.voter_obstacles().map(|found| found.described(self.settings.server_id)).unwrap_or_default()
    }
}

#[derive(Clone, Copy, Debug)]
pub struct DiskSpace {
    /// `data` for `dataDir`, `log` for `dataLogDir`.
    pub directory: &'static str,
    /// The bytes still available to the server.
    pub free_bytes: u64,
    pub total_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct CoreStatus {
    pub connections: u64,
    /// Requests received and not yet answered.
    pub outstanding: u64,
    /// Packets received since the start.
    pub received: u64,
}

/// The configuration as `conf` shows it.
#[derive(Clone, Debug, Default)]
pub struct ConfStatus {
    /// Port for clients, -1 if there is none.
    pub client_port: i32,
    /// The TLS port for clients, -1 if there is none.
    pub secure_port: i32,
    /// Absolute, `version-2` included.
    pub data_dir: PathBuf,
    /// Absolute, `version-2` included.
    pub data_log_dir: PathBuf,
    pub tick_ms: u32,
    /// Per client address, 0 is unlimited.
    pub connections_per_host_limit: u32,
    pub session_timeout_ms_min: u32,
    pub session_timeout_ms_max: u32,
    /// -1 means the system's default.
    pub client_listen_backlog: i32,
    /// `myid`, 0 for a standalone server.
    pub server_id: ServerId,
}

/// Measurements of loading the state at startup.
#[derive(Clone, Copy, Debug)]
pub struct StartStatus {
    /// The total load time in milliseconds.
    pub total_ms: u64,
    /// The snapshot alone, milliseconds.
    pub snapshot_ms: u64,
    /// Log transactions replayed after the snapshot.
    pub records: u64,
}

/// The role as monitoring sees it. A member is `looking` until it has a leader and that leader has a quorum.
pub fn server_state(mode: Mode, quorum: Option<&QuorumStatus>) -> &'static str {
    match quorum {
        Some(quorum) if mode != Mode::ReadOnly && !quorum.peer_state.ends_with("broadcast") => "looking",
        _ => mode.name(),
    }
}

/// The status specific to an ensemble member.
#[derive(Clone, Debug, Default)]
pub struct QuorumStatus {
    /// Such as `leading - broadcast` or `following - synchronization - diff`.
    pub peer_state: String,
    /// The number of voters.
    pub quorum_size: u64,
    pub init_limit_ticks: u32,
    pub sync_limit_ticks: u32,
    /// Ports of the elections, joined with `|` if there are several.
    pub election_ports: String,
    /// Ports of the learner links, joined with `|` if there are several.
    pub quorum_ports: String,
    /// Whether this server is an observer.
    pub observes: bool,
    /// The configuration text (row Q60).
    pub membership: String,
    pub synced_observers: u64,
    pub leader: Option<LeaderStatus>,
    /// The leader, which may be this server.
    pub led_by: Option<ServerId>,
    /// Whether observers connect to followers, so that the leader does not see them.
    pub has_observer_masters: bool,
    /// As an observer: the server to which it is connected.
    pub observed: Option<ServerId>,
    /// Its learner connections, as leader or learner.
    pub links: Vec<LinkMetrics>,
    /// The number of times that this server began to look for a leader.
    pub searches: u64,
    /// Election durations: from startup or the loss of a role until the next role was established.
    pub elections: Spans,
    /// Durations of the elections that this server won.
    pub elections_won: Spans,
    /// Learners that were synchronized with DIFF or TRUNC.
    pub diffs_sent: u64,
    /// Learners that were sent a snapshot.
    pub snapshots_sent: u64,
    /// Requests from learners to revalidate a session.
    pub revalidations: u64,
    /// The epoch that this server has accepted last.
    pub epoch: i64,
    /// As a follower: the time from being accepted by the leader until being in sync.
    pub follower_syncs: Spans,
    /// The same as an observer.
    pub observer_syncs: Spans,
    /// The number of concurrent DIFF transfers, sampled when one starts or ends.
    pub diffs_at_a_time: Reading,
    /// The same for snapshot transfers.
    pub snapshots_at_a_time: Reading,
    /// Measurements of each learner, and of this server's own acknowledgements, while it led.
    pub learners: Vec<LearnerStatus>,
}

/// A leader's measurements of one server.
#[derive(Clone, Debug, Default)]
pub struct LearnerStatus {
    pub server: ServerId,
    /// Packets queued for its socket, sampled at each send.
    pub queued_packets: Reading,
    /// Milliseconds in the send queue, sampled for 1 in 1000 packets.
    pub queue_ms: Reading,
    /// Milliseconds from ordering a transaction to its acknowledgement, sampled for 1 in 1000 transactions.
    pub ack_ms: Reading,
    /// The number of transactions that it has not acknowledged, if it is a follower.
    pub behind: Option<u64>,
}

/// A summary of durations.
#[derive(Clone, Copy, Debug, Default)]
pub struct Spans {
    pub count: u64,
    pub sum_ms: u64,
    /// 0 if there was none.
    pub min_ms: u64,
    pub max_ms: u64,
}

impl Spans {
    pub fn note(&mut self, ms: u64) {
        self.min_ms = if self.count == 0 { ms } else { self.min_ms.min(ms) };
        self.max_ms = self.max_ms.max(ms);
        self.count += 1;
        self.sum_ms += ms;
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct LeaderStatus {
    pub learners: u64,
    /// Followers in sync, voting or not.
    pub synced_followers: u64,
    /// Those of them that do not vote in the current configuration.
    pub synced_non_voting_followers: u64,
    /// `sync` requests that wait.
    pub pending_syncs: u64,
    /// Milliseconds since it began to lead.
    pub leader_uptime_ms: u64,
}

#[derive(Clone, Debug)]
pub struct ConnectionStatus {
    pub peer: SocketAddr,
    /// Java's interest ops: 1 for reading, 4 for writing, 0 for a connection that sent a four-letter command.
    pub interest: u32,
    /// Requests not yet answered.
    pub outstanding: u64,
    /// Packets, as is `sent`.
    pub received: u64,
    pub sent: u64,
    pub is_secure: bool,
    /// The session's status, once there is a session.
    pub session: Option<SessionStatus>,
}

#[derive(Clone, Debug)]
pub struct SessionStatus {
    pub id: SessionId,
    /// The [abbreviation](super::four_letter::operation_name) of the last operation.
    pub last_operation: &'static str,
    /// When this connection was made, in milliseconds since 1970.
    pub established_ms: i64,
    pub timeout_ms: u32,
    /// Last xid that the client chose; negative ones are not shown.
    pub last_xid: i64,
    /// Zxid of the last reply; -1 before the first.
    pub last_zxid: Zxid,
    /// When the last reply was written, in milliseconds of the monotonic clock.
    pub last_response_ms: u64,
    /// Latency in milliseconds: last, minimum, mean, maximum.
    pub latency_ms: [u64; 4],
}

/// Sessions and ephemerals for `dump`.
#[derive(Clone, Debug, Default)]
pub struct SessionsDump {
    /// On a learner, which expires no sessions: the ensemble's sessions and their timeouts in milliseconds.
    pub global: Option<Vec<(SessionId, i32)>>,
    /// When buckets of sessions expire, in milliseconds since 1970, and their sessions. Soonest first.
    pub expiring: Vec<(i64, Vec<SessionId>)>,
    /// Ephemeral paths by session.
    pub ephemerals: Vec<(SessionId, Vec<String>)>,
}

/// The growth of each counter after `earlier`.
fn growth_since<K: Ord + Clone>(now: &BTreeMap<K, u64>, earlier: &BTreeMap<K, u64>) -> BTreeMap<K, u64> {
    let before = |key| earlier.get(key).copied().unwrap_or(0);
    now.iter().map(|(key, count)| (key.clone(), count.saturating_sub(before(key)))).collect()
}

/// All monotonic metrics. `srst` resets them by subtracting an earlier `Totals`.
#[derive(Clone, Debug, Default)]
pub struct Totals {
    /// In the order of [`COUNTS`]. Empty in the default value, which means all zeros.
    counts: Vec<u64>,
    /// Requests without failed writes, in the order of [`OpCode::ALL`].
    pub requests: [u64; OpCode::ALL.len()],
    /// TTL nodes created and deleted.
    pub ttl_changes: [u64; 2],
    /// Latency of reads in nanoseconds.
    pub read_latency: Reading,
    /// Latency of writes in nanoseconds.
    pub update_latency: Reading,
    /// Latencies in nanoseconds, in the order of [`OPERATIONS`].
    pub operation_latencies: [Reading; OPERATIONS.len()],
    /// The stage latencies of sampled writes, in the order of [`STAGES`], in milliseconds.
    pub stages: [Reading; STAGES.len()],
    /// Flushes in nanoseconds.
    pub flush_latency: Reading,
    /// Records per flush.
    pub flush_records: Reading,
    /// Snapshots in nanoseconds.
    pub snapshot_latency: Reading,
    /// In the order of `PipelineCounters::latencies`, milliseconds.
    pub transaction_latencies: [Reading; 5],
    /// Requests refused because of a hard quota, by the first component of the quota's path.
    pub quota_refusals: BTreeMap<String, u64>,
    /// Reads and writes by the first component of their paths.
    pub namespaces: BTreeMap<String, [NamespaceTraffic; 2]>,
    /// For how long writes were paused, by reason, in milliseconds.
    pub write_pauses: BTreeMap<&'static str, u64>,
    /// How often connections began to wait, by reason.
    pub waits: BTreeMap<&'static str, u64>,
    /// How many connections have ended, by reason.
    pub disconnects: BTreeMap<&'static str, u64>,
    /// How often clients were limited.
    pub limited: BTreeMap<LimitedSeries, u64>,
    /// The current memory of watches, of connections' buffers, and of clients in total. `srst` keeps these.
    pub client_bytes: [u64; 3],
    /// The present memory of the tree, with the old versions that snapshots retain.
    pub stored_bytes: u64,
    /// The longest turn of the pipeline, and of any client core.
    pub turn_max_ms: [u64; 2],
    /// This field and the next two copy the gauges of [`PipelineCounters`]. `srst` keeps them too.
    pub extremes: [u64; 3],
    pub frame_bytes_limit: u64,
    pub last_backup_seconds: u64,
}

impl Totals {
    /// Adds up the counts of all cores since the process started.
    pub fn read<'a>(
        cores: impl Iterator<Item = &'a CoreCounters>,
        pipeline: &PipelineCounters,
        backup: &BackupCounters,
        memory: &SharedFacts,
    ) -> Self {
        let initial = |metric: &CountMetric| match metric.by {
            CountedBy::Cores(_) => 0,
            CountedBy::Server(read) => read(pipeline, backup),
        };
        let mut totals = Self {
            counts: COUNTS.iter().map(initial).collect(),
            flush_latency: pipeline.flush_latency.read(),
            flush_records: pipeline.flush_records.read(),
            snapshot_latency: pipeline.snapshot_latency.read(),
            transaction_latencies: pipeline.latencies().map(|latency| latency.read()),
            quota_refusals: pipeline.quota_refusals.read(),
            ttl_changes: pipeline.ttl_changes.each_ref().map(|gauge| gauge.get()),
            extremes: pipeline.extremes.each_ref().map(|gauge| gauge.get()),
            stored_bytes: memory.pipeline.tree.get() + pipeline.memory.pinned_bytes.get(),
            turn_max_ms: [pipeline.turn_max_ms.load(Relaxed), 0],
            frame_bytes_limit: pipeline.frame_bytes_limit.get(),
            last_backup_seconds: pipeline.last_backup_seconds.get(),
            ..Self::default()
        };
        pipeline.write_pauses.add_to(&mut totals.write_pauses);
        pipeline.limited.add_to(&mut totals.limited);
        for core in cores {
            core.namespaces.add_to(&mut totals.namespaces);
            core.waits.add_to(&mut totals.waits);
            core.disconnects.add_to(&mut totals.disconnects);
            core.limited.add_to(&mut totals.limited);
            totals.turn_max_ms[1] = totals.turn_max_ms[1].max(core.turn_max_ms.load(Relaxed));
            totals.client_bytes[0] += core.watch_memory_bytes.get();
            totals.client_bytes[1] += core.socket_memory_bytes.get();
            totals.client_bytes[2] += core.charged_bytes.get();
            for (total, count) in totals.counts.iter_mut().zip(COUNTS) {
                if let CountedBy::Cores(read) = count.by {
                    *total += read(core);
                }
            }
            for (all, one) in totals.operation_latencies.iter_mut().zip(core.latencies.read()) {
                all.add(&one);
            }
            totals.requests.iter_mut().zip(core.latencies.counts()).for_each(|(all, one)| *all += one);
            totals.stages.iter_mut().zip(&core.stages).for_each(|(all, one)| all.add(&one.read()));
        }
        let (reads, writes) = totals.operation_latencies.split_at(READS);
        reads.iter().for_each(|one| totals.read_latency.add(one));
        writes.iter().for_each(|one| totals.update_latency.add(one));
        totals
    }

    /// The totals counted after `earlier`.
    pub fn since(&self, earlier: &Self) -> Self {
        let mut counts = self.counts.clone();
        for (count, before) in counts.iter_mut().zip(&earlier.counts) {
            *count = count.wrapping_sub(*before);
        }
        let mut namespaces = self.namespaces.clone();
        for (name, directions) in &mut namespaces {
            let before = earlier.namespaces.get(name).copied().unwrap_or_default();
            for (now, then) in directions.as_flattened_mut().iter_mut().zip(before.as_flattened()) {
                *now = now.saturating_sub(*then);
            }
        }
        let mut limited = self.limited.clone();
        for (series, count) in &mut limited {
            // A counter that was evicted meanwhile has restarted from 0.
            *count = count.checked_sub(earlier.limited.get(series).copied().unwrap_or(0)).unwrap_or(*count);
        }
        Self {
            counts,
            waits: growth_since(&self.waits, &earlier.waits),
            write_pauses: growth_since(&self.write_pauses, &earlier.write_pauses),
            disconnects: growth_since(&self.disconnects, &earlier.disconnects),
            requests: std::array::from_fn(|at| self.requests[at].saturating_sub(earlier.requests[at])),
            ttl_changes: [0, 1].map(|at| self.ttl_changes[at].saturating_sub(earlier.ttl_changes[at])),
            namespaces,
            limited,
            read_latency: self.read_latency.since(&earlier.read_latency),
            update_latency: self.update_latency.since(&earlier.update_latency),
            flush_latency: self.flush_latency.since(&earlier.flush_latency),
            flush_records: self.flush_records.since(&earlier.flush_records),
            snapshot_latency: self.snapshot_latency.since(&earlier.snapshot_latency),
            transaction_latencies: each_since(&self.transaction_latencies, &earlier.transaction_latencies),
            operation_latencies: each_since(&self.operation_latencies, &earlier.operation_latencies),
            stages: each_since(&self.stages, &earlier.stages),
            quota_refusals: growth_since(&self.quota_refusals, &earlier.quota_refusals),
            // The rest are gauges.
            ..*self
        }
    }

    pub fn received(&self) -> u64 {
        self.count("packets_received")
    }

    pub fn sent(&self) -> u64 {
        self.count("packets_sent")
    }

    /// The count with this name. Panics unless [`COUNTS`] has the name.
    pub fn count(&self, name: &str) -> u64 {
        self.counters().find(|(own, _)| *own == name).expect("a name in the table of counts").1
    }

    /// All counters with their names.
    pub fn counters(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = self.counts.iter().copied().chain(std::iter::repeat(0));
        COUNTS.iter().map(|metric| metric.name).zip(counts)
    }

    /// Latency of all requests in nanoseconds.
    pub fn latency(&self) -> Reading {
        let mut all = self.read_latency.clone();
        all.add(&self.update_latency);
        all
    }
}

fn each_since<const N: usize>(now: &[Reading; N], earlier: &[Reading; N]) -> [Reading; N] {
    std::array::from_fn(|index| now[index].since(&earlier[index]))
}
