//! The pipeline's settings, its lanes, and the interface to its disk.

use crate::{
    peers::{Links, PeerLinks},
    runtime::{
        audit::AuditSender,
        delivery::Delivery,
        lanes::{LaneReceiver, LaneSender},
        lease::Lease,
        stage_times::StageTimes,
        submission::{Submission, Touched},
    },
};
use std::{
    io,
    os::fd::RawFd,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use zkfast_config::keys::storage::FlushDelay;
use zkfast_storage::{
    DataDirs, LogConfig, LogDevice, LogError, LogFailure, TxnLog, disk::Flusher, purge::PurgeMark,
    recovery::RecoveryOptions, snapshot::SnapshotOptions,
};
use zkfast_tree::TreeConfig;
use zkfast_wire::{ServerId, Zxid};
use zkfast_zab::{Config, RecoveredHistory};

/// The lanes of one client core, seen from the pipeline.
#[derive(Debug)]
pub struct PipelineLanes {
    /// Session touches. They have their own lane, because no request is taken while the disk hangs, and that
    /// must not expire a session.
    pub touches: LaneReceiver<Vec<Touched>>,
    /// Requests from the core.
    pub submissions: LaneReceiver<Submission>,
    /// Messages to the core.
    pub deliveries: LaneSender<Delivery>,
}

/// The pipeline's settings.
#[derive(Clone, Debug)]
pub struct PipelineOptions {
    /// Top byte of new session ids; 1 on a standalone server (S1).
    pub server_id: ServerId,
    /// Length of a tick, milliseconds: expiry works in whole ticks (S4).
    pub tick_ms: u32,
    /// `syncLimit` of a standalone server, in ticks; 0 selects the default.
    pub standalone_sync_limit_ticks: u64,
    /// `fsync.warningthresholdms`: a slower flush is logged and counted.
    pub flush_warning_ms: u32,
    /// For how long flushes wait for more records.
    pub flush_delay: FlushDelay,
    /// Whether the thread has a CPU of its own, and so may busy-poll briefly before it sleeps.
    pub busy_polls: bool,
    /// When containers and TTL nodes are deleted.
    pub reaping: ReapPolicy,
    /// When to take snapshots.
    pub snapshots: SnapshotPolicy,
    /// The directories of the snapshots and the logs.
    pub dirs: DataDirs,
    /// The lease under which the client cores answer clients.
    pub lease: Arc<Lease>,
    /// The audit log for deleted ephemerals, if it is enabled.
    pub audit: Option<AuditSender>,
    /// Stage timestamps for the slow request log, if it is enabled.
    pub stage_times: Option<Arc<StageTimes>>,
}

/// Additional settings for a member of an ensemble.
#[derive(Debug)]
pub struct MemberOptions {
    /// The protocol's settings.
    pub config: Config,
    /// The history found by recovery.
    pub recovered: RecoveredHistory,
    /// For opening the log again after a truncation.
    pub log: LogConfig,
    /// For a tree that replaces the recovered one.
    pub tree: TreeConfig,
    /// For a tree that is rebuilt from the disk.
    pub recovery: RecoveryOptions,
    /// `leaderServes` (Q79).
    pub leader_serves: bool,
    /// `None` unless `localSessionsEnabled`. The value is `localSessionsUpgradingEnabled` (S15).
    pub local_sessions: Option<bool>,
    /// `readonlymode.enabled` (S16).
    pub read_only: bool,
    /// `snapshotSizeFactor` (Q49).
    pub snapshot_size_factor: f64,
    /// The log files at the start, oldest first: the zxid before the first record of each, and its bytes.
    pub log_files: Vec<(Zxid, u64)>,
    /// How far the log was purged.
    pub purged: Arc<PurgeMark>,
}

/// The shutdown flag. It is raised to stop the pipeline, or by a pipeline that has failed.
#[derive(Debug, Default)]
pub struct StopFlag(AtomicBool);

impl StopFlag {
    /// Makes the pipeline finish the requests in flight, stop the client cores and exit.
    pub(crate) fn raise(&self) {
        self.0.store(true, Ordering::Release);
    }

    /// Whether the server should stop.
    pub(crate) fn is_raised(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

/// The disk under the log, and the links to the other servers: real or simulated. It is a type parameter, so
/// that no request pays for dynamic dispatch.
pub trait LogDisk: Flusher + Sized {
    /// A member's connections to the other servers.
    type Links: PeerLinks;

    /// The first transaction of each log file on this disk, in rising order. Called on helper threads, too.
    fn list_logs(_dirs: &DataDirs) -> io::Result<Vec<Zxid>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Closes the log, so that its files in `dirs` may be truncated. [`reopen`](Self::reopen) comes next.
    fn shut(log: &mut TxnLog<Self>, dirs: &DataDirs) -> Result<(), LogFailure>;

    /// Opens the log at `last`, after a truncation or a leader's snapshot. Each finished write signals the
    /// eventfd `wake`. The process must end if this fails.
    fn reopen(log: &mut TxnLog<Self>, config: LogConfig, last: Zxid, wake: RawFd) -> Result<(), LogError>;
}

impl LogDisk for LogDevice {
    type Links = Links;

    fn list_logs(dirs: &DataDirs) -> io::Result<Vec<Zxid>> {
        Ok(dirs.logs()?.iter().map(|log| log.zxid).collect())
    }

    fn shut(log: &mut TxnLog, _: &DataDirs) -> Result<(), LogFailure> {
        log.shut()
    }

    fn reopen(log: &mut TxnLog, config: LogConfig, last: Zxid, wake: RawFd) -> Result<(), LogError> {
        log.reopen(config, last, wake)
    }
}

/// When a snapshot is due.
#[derive(Clone, Debug, Default)]
pub struct SnapshotPolicy {
    /// `snapCount`, at least 2. A snapshot is due after a random 50 to 100 % of this many transactions.
    pub transactions: u64,
    /// The same for the bytes of log (`snapSizeLimitInKb`). 0 is no limit.
    pub log_bytes: u64,
    /// Set if both limits are defaults. A snapshot then also waits until the log outgrows the last snapshot.
    pub awaits_growth: bool,
    /// The format of a snapshot.
    pub snapshot: SnapshotOptions,
    /// Bytes of the snapshot with which this run began; 0 if there was none.
    pub loaded_bytes: u64,
    /// The last transaction of that snapshot.
    pub loaded_zxid: Zxid,
    /// The transactions that were replayed after that snapshot. The next start would replay them again.
    pub replayed: u64,
    /// If set, old snapshots and logs are purged after each snapshot, and this mark records how far.
    pub purges: Option<Arc<PurgeMark>>,
}

/// When empty containers and expired TTL nodes are deleted.
#[derive(Clone, Copy, Debug)]
pub struct ReapPolicy {
    /// `znode.container.checkIntervalMs`: the time between two rounds, at least 1. A round begins with the
    /// first turn after its time. An idle pipeline has about 20 turns a second, or one a tick with
    /// `--cores 1`.
    pub interval_ms: i64,
    /// `znode.container.maxPerMinute`: most deletions a minute, at least 1.
    pub per_minute_max: i64,
    /// `znode.container.maxNeverUsedIntervalMs`: the age at which a container that never had a child is
    /// deleted. 0 keeps such containers.
    pub never_used_ms: i64,
}
