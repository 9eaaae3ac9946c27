//! Every reason for which the pipeline pauses writes, and every reason for which a server refuses one.
//!
//! During a [`Pause`] the pipeline takes no requests. They stay in their lanes, or in a leader's queues of
//! forwarded requests, and keep their order. Writes in flight still commit, and the client cores still answer
//! reads. `Pipeline::pause` in `turn.rs` asks the owner of each condition, and returns the first that holds.
//!
//! Writes also stand still if those in flight do not commit, before any queue is full. After [`STALL_MS`],
//! that time counts as `SlowDisk`, `SlowQuorum` or `ForwardedWrites` too.
//!
//! The work itself also takes time, which is not listed: a turn takes a bounded number of requests, and a
//! member that changes its role first writes its epoch, truncates its log or installs a snapshot.
//! `src/clients/flow/wait.rs` lists why a write waits before it enters its lane.

use crate::metrics::PipelineCounters;
use zkfast_wire::{ErrorCode, Zxid};

/// Writes in flight count as paused once none has committed for so many milliseconds. A commit across a
/// continent takes less.
const STALL_MS: u64 = 200;

macro_rules! pauses {
    ($($(#[$doc:meta])* $variant:ident = $name:literal;)*) => {
        /// Why the pipeline takes no requests.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(super) enum Pause {
            $($(#[$doc])* $variant,)*
        }

        impl Pause {
            /// The keys of the metric `write_pause_ms`, in the order of the variants.
            pub(super) const NAMES: &[&str] = &[$($name),*];
        }
    };
}

pauses! {
    // The disk of this server's log.

    /// The disk is slow or hangs. On a standalone server, the log's buffer is full, or the writes in flight
    /// have reached their limit. A member has reached its limit of unwritten records. Ends with a flush.
    SlowDisk = "slow_disk";
    /// The same, but the records wait for free space. Ends when there is some.
    FullDisk = "full_disk";
    /// The log file is nearly full, and it is not known yet whether the next one fits on the disk. Ends when
    /// the helper thread reports that, or after 2 s. A leader that a quorum can do without waits 100 ms.
    LogPreallocation = "log_preallocation";

    // The other servers.

    /// A leader has reached its limit of uncommitted writes, in number or in bytes. Ends when a quorum has
    /// acknowledged some.
    SlowQuorum = "slow_quorum";
    /// A leader's send queue for a follower is long. Ends when that queue has shrunk, the link has stalled
    /// for 100 ms, or the quorum has been idle for 1 s.
    SlowFollower = "slow_follower";
    /// A learner has reached its limit of forwarded requests, in number or in bytes. Ends when the leader has
    /// committed some.
    ForwardedWrites = "forwarded_writes";
    /// Clients wait for the next leader. Or this leader is ending its epoch: for a handover, a reconfig or a
    /// used-up zxid counter. Ends when the next role is established, or the clients are disconnected.
    LeaderChange = "leader_change";

    // Memory.

    /// Writes have used up the credit of a snapshot, on this server or on a voter that the leader obeys. Ends
    /// when that snapshot advances or ends, the trickle allows a write, or the voter is excused.
    SlowSnapshot = "slow_snapshot";
    /// The old versions that a snapshot retains have filled this server's memory, despite the credit. Ends
    /// when the snapshot is complete or cancelled, or other memory is freed.
    SnapshotMemory = "snapshot_memory";
    /// Writes leave gaps in the tree's heap faster than compaction closes them. Ends when it has caught up.
    Compaction = "compaction";
    /// The writes in flight could fill the tree, and further ones could take the room for locks. Ends when
    /// they are applied.
    NearlyFullTree = "nearly_full_tree";
    /// The tree is too large for the voters whose limits are known, and a connected voter has not reported
    /// its limit yet. Ends with that report, or after 1 s.
    VoterReport = "voter_report";
    /// The same on a new leader, for a voter that is not connected. Ends when it joins, or after 1 s.
    AbsentVoter = "absent_voter";

    // This server's threads.

    /// A client core is far behind with its deliveries, in number or in bytes. Ends when it has caught up, or
    /// is evicted.
    SlowClientCore = "slow_client_core";
    /// An evicted client core has stalled in the middle of a read, and no more old versions can be kept for
    /// it. Ends when it runs again.
    StalledClientCore = "stalled_client_core";
    /// The same for a helper thread that reads the tree, such as the snapshot writer.
    StalledHelper = "stalled_helper";

    // Work that must finish first.

    /// The end of a session with 4,096 or more ephemerals is in flight, and nothing can be prepared on top of
    /// it. Ends when it is applied.
    LargeSessionClose = "large_session_close";
    /// A standalone server has used up the zxids of its epoch. Ends when the writes in flight are applied.
    ZxidRollover = "zxid_rollover";
    /// The server is stopping, and only completes the writes in flight. Ends with the connections.
    Shutdown = "shutdown";
}

/// Adds up the metric `write_pause_ms`.
#[derive(Debug, Default)]
pub(super) struct PauseTimer {
    /// The pause for which requests waited in the last turn, and that turn's time in milliseconds.
    running: Option<(Pause, u64)>,
    /// The last applied transaction and the number of requests in flight, at the last turn.
    progress: (Zxid, usize),
    /// When a request in flight last completed, or none was in flight, in milliseconds.
    progress_ms: u64,
}

impl PauseTimer {
    /// Call it once a turn. Returns whether the requests in flight have stalled.
    #[inline]
    pub(super) fn is_stalled(&mut self, applied: Zxid, in_flight: usize, now_ms: u64) -> bool {
        let (last_applied, last_in_flight) = std::mem::replace(&mut self.progress, (applied, in_flight));
        if applied != last_applied || in_flight < last_in_flight || last_in_flight == 0 {
            self.progress_ms = now_ms;
        }
        now_ms - self.progress_ms >= STALL_MS
    }

    /// Call it once a turn, with the pause for which requests wait now. The time since the last turn counts
    /// for that turn's pause, so a long pause shows while it lasts.
    #[inline]
    pub(super) fn note(&mut self, pause: Option<Pause>, counters: &PipelineCounters, now_ms: u64) {
        if let Some((last, since_ms)) = self.running.take() {
            counters.write_pauses.add(last as usize, now_ms - since_ms);
        }
        if let Some(pause) = pause {
            self.running = Some((pause, now_ms));
        }
    }
}

macro_rules! refusals {
    ($($(#[$doc:meta])* $variant:ident = $code:ident $(, $metric:literal)?;)*) => {
        /// Why a server refuses a write that could succeed at another time, or with other settings. Errors in
        /// the request itself, such as a wrong version, a missing znode or a missing permission, are not
        /// listed.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(super) enum WriteRefusal {
            $($(#[$doc])* $(#[doc = concat!("\n\nThe metric `", $metric, "` counts it.")])? $variant,)*
        }

        impl WriteRefusal {
            /// The error that the client gets.
            pub(super) const fn code(self) -> ErrorCode {
                match self {
                    $(Self::$variant => ErrorCode::$code,)*
                }
            }
        }
    };
}

// Each row has the error code, and the metric that counts the refusal if there is one.
refusals! {
    // The pipeline decides these, and takes their codes only from here.

    /// The write would grow a tree that has reached its memory limit.
    FullTree = QUOTA_EXCEEDED, "memory_refused_count";
    /// The disk of the log is full, or deleted files cannot be replaced: here, or on so many followers that
    /// no quorum has space. A client that asks for a new session is disconnected. The end of a session is
    /// still logged.
    FullDisk = SYSTEM_ERROR, "log_space_refused_count";
    /// The server has no quorum, and is in read-only mode. Usually the client core refuses the write first.
    ReadOnly = NOT_READ_ONLY;
    /// The session has moved to another connection. A leader closes the connection of its own client instead.
    SessionMoved = SESSION_MOVED;
    /// The leader's queues of forwarded requests were full, so it has dropped the body of this large write.
    ForwardedBacklog = THROTTLED_OP;
    /// A local session creates an ephemeral znode, and local sessions may not be upgraded.
    LocalSession = EPHEMERAL_ON_LOCAL_SESSION;
    /// A learner has a ClickHouse Keeper write, and its new leader lacks those.
    LeaderLacksKeeper = MARSHALLING_ERROR;
    /// The previous reconfig is not committed yet.
    ReconfigInProgress = RECONFIG_IN_PROGRESS;
    /// A reconfig would remove a voter that lacks `reconfigEnabled=true`. The tree returns the same code if
    /// the leader lacks it.
    ReconfigDisabled = RECONFIG_DISABLED;
    /// Too few voters of a reconfig's new membership are synchronized with the leader.
    ReconfigWithoutQuorum = NEW_CONFIG_NO_QUORUM;

    // The tree and the client cores decide these. They cannot import the pipeline.

    /// The write would exceed a hard quota (`crates/tree/src/quota.rs`).
    #[expect(dead_code, reason = "the tree decides it")]
    HardQuota = QUOTA_EXCEEDED, "quota_exceeded_error_per_namespace";
    /// The session has `maxSessionEphemerals` ephemerals (`crates/tree/src/ephemeral_limit.rs`).
    #[expect(dead_code, reason = "the tree decides it")]
    SessionEphemerals = QUOTA_EXCEEDED, "client_ephemerals_refused";
    /// The parent of a sequential znode has used up its counter (`crates/tree/src/sequence_limit.rs`).
    #[expect(dead_code, reason = "the tree decides it")]
    UsedUpCounter = BAD_ARGUMENTS;
    /// The write creates a TTL znode, and `extendedTypesEnabled` is off (`crates/tree/src/draft.rs`).
    #[expect(dead_code, reason = "the tree decides it")]
    TtlDisabled = UNIMPLEMENTED;
    /// The write is one of ClickHouse Keeper's, which this server does not offer to the client.
    #[expect(dead_code, reason = "a client core decides it")]
    KeeperWritesOff = UNIMPLEMENTED;
    /// The write has waited in its client core for longer than `throttled_op_wait_time`.
    #[expect(dead_code, reason = "a client core decides it")]
    Throttled = THROTTLED_OP, "throttled_ops";
    /// The write is longer than `jute.maxbuffer`. Without `answerOversizedRequests=true`, its connection is
    /// closed instead.
    #[expect(dead_code, reason = "a client core decides it")]
    TooLarge = BAD_ARGUMENTS, "large_requests_rejected";
}
