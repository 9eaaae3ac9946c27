//! The settings and limits of zkfast's additions to Apache's protocol.
//! [`zkfast_wire::extension`] has their flags and encodings.

pub(crate) mod silence;

/// How long clients wait for an election at most, milliseconds. It is half of the shortest session timeout with Apache's
/// tickTime, so a client whose server finds no leader has time for another server.
pub const SUSPENSION_MS_MAX: u64 = 2000;

/// A learner whose clients wait is sent up to so many records in place of a snapshot, which would disconnect
/// them. The memory that it reserves for a leader change holds about as many small writes.
pub(crate) const SUSPENSION_RECORDS_MAX: u64 = 400_000;

/// The shortest `leaderTimeout`, milliseconds: four ticks of a node.
pub const LEADER_TIMEOUT_MS_MIN: u64 = 200;

/// The enabled extensions. Each needs support from the driver (the pipeline), so all are off by default.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Extensions {
    /// A learner that loses its leader emits [`Effect::Suspend`](crate::Effect::Suspend), if that leader had
    /// this extension too. A leader's driver must order a transaction for each session that moves to another
    /// server: the next leader does not know which server owns a session, and would accept the old requests
    /// of a connection that its client has left.
    pub keeps_connections: bool,
    /// A leader answers a sync only after a quorum has confirmed that it still leads. For the leader's own clients the driver
    /// waits for a [`PingRound`](crate::PingRound) to be confirmed.
    pub confirms_syncs: bool,
    /// A leader's driver takes ClickHouse Keeper's writes from its learners. Zab only announces this.
    pub keeper_writes: bool,
    /// `leaderTimeout`, milliseconds: followers depose a leader that a quorum has missed for so long. With 0 only syncLimit applies.
    /// The driver delivers [`Event::Receiving`](crate::Event::Receiving), [`Event::ReadsPaused`](crate::Event::ReadsPaused) and
    /// [`Event::LongWork`](crate::Event::LongWork).
    pub leader_timeout_ms: u64,
}

impl Extensions {
    /// Every extension, with the default `leaderTimeout`.
    pub const ALL: Self =
        Self { keeps_connections: true, confirms_syncs: true, keeper_writes: true, leader_timeout_ms: 1000 };
}
