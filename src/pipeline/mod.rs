//! The pinned core: where `tree`, `zab` and the log meet.
//!
//! One owner, one turn at a time, and nothing here waits inside a turn, not even for the disk ([`relay`]). A server alone takes
//! the turns of a member of an ensemble; it orders writes, and has no [`Peers`].
//!
//! | file | what is done there |
//! |---|---|
//! | [`turn`] | what a turn and a tick consist of, and the sleep between turns |
//! | [`submissions`] | what becomes of what a client core sends: a table by [`Duty`] |
//! | [`order`] | a write is prepared, numbered, and laid into the log ([`space`]) |
//! | [`effects`] | events are delivered to `zab`, and what it asks for is carried out |
//! | [`apply`] | what is committed changes the tree |
//! | [`questions`] | who waits for what |
//! | [`answers`] | what the client cores are told; [`ports`]: what becomes of one that does not run, [`readers`]: of a helper; [`backlog`]: how much waits |
//! | [`sessions`], [`expiry`], [`reaper`] | who is connected where; sessions and nodes whose time is over |
//! | [`roles`] | a member's service to clients, by role |
//! | [`peers`], [`history`] | what other servers say, and what they are sent |
//!
//! Always asserted: applied <= committed <= durable <= appended, and each zxid is the previous + 1 within an epoch.
//! An error of the log ends the process: nothing is acknowledged after it, and nothing is retried.

mod answers;
mod apply;
mod backlog;
mod effects;
mod expiry;
mod fatal;
mod figures;
#[cfg(test)]
mod fixture;
mod history;
mod order;
mod peers;
mod ports;
mod questions;
mod readers;
mod reaper;
mod reclaim;
mod relay;
mod roles;
mod sessions;
mod snapshots;
mod space;
mod submissions;
mod turn;

use crate::{
    cores::{
        audit::AuditSender,
        clock::Clock,
        expectation::Expectation,
        lanes::{Doorbell, LaneReceiver, LaneSender},
        lease::Lease,
        messages::{Asker, CommitBatch, Delivery, Step, Submission, Touched},
        trail::Trail,
    },
    links::{Links, PeerLinks},
    status::PipelineCounters,
    storage::{DataDirs, LogConfig, LogDevice, LogError, LogFailure, TxnLog, disk::Flusher},
};
pub use backlog::Backlog;
use bytes::{Bytes, BytesMut};
pub use peers::MemberOptions;
use peers::Peers;
use ports::CorePort;
use questions::{Question, Queued};
pub use reaper::ReapPolicy;
use reaper::Reaper;
pub use relay::{Bell, PipelineThread};
use roles::{forwarded::Forwarded, learners::LearnersClients, local::LocalSessions, suspended::Suspension};
use sessions::SessionTable;
use snapshots::Snapshots;
pub use snapshots::{REPLAYED_BYTES, REPLAYED_TRANSACTIONS, SnapshotPolicy};
use std::{
    collections::VecDeque,
    os::fd::RawFd,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
pub use turn::{SLEEP_MAX, Work};
use zkfast_tree::Tree;
use zkfast_wire::{ServerId, Zxid};
use zkfast_zab::{Effect, Event, Node, quorum::QuorumError};

/// The lanes of one client core, seen from the pipeline.
#[derive(Debug)]
pub struct CoreLanes {
    /// Of which sessions the core has heard. These do not wait behind what it asks: while the disk takes nothing, nothing is
    /// asked, and the living must not expire for that.
    pub touches: LaneReceiver<Vec<Touched>>,
    /// What the core asks.
    pub submissions: LaneReceiver<Submission>,
    /// What it is told.
    pub deliveries: LaneSender<Delivery>,
}

/// What the pipeline needs to know of the configuration.
#[derive(Clone, Debug)]
pub struct PipelineOptions {
    /// Top byte of new session ids; 1 on a standalone server (S1).
    pub server_id: ServerId,
    /// Length of a tick, milliseconds: expiry works in whole ticks (S4).
    pub tick_ms: u32,
    /// `fsync.warningthresholdms`: a slower flush is logged and counted.
    pub flush_warning_ms: u32,
    /// Whether the thread may look for work for a moment before it sleeps: it has a CPU of its own.
    pub looks_out: bool,
    /// When containers and TTL nodes go.
    pub reaping: ReapPolicy,
    /// When to take snapshots.
    pub snapshots: SnapshotPolicy,
    /// Where snapshots go.
    pub dirs: DataDirs,
    /// Tells the client cores how long they may speak for the ensemble.
    pub pulse: Arc<Lease>,
    /// Where it is told which ephemeral nodes are gone, if anywhere.
    pub audit: Option<AuditSender>,
    /// Where it is noted how far transactions are, if anybody asks.
    pub trail: Option<Arc<Trail>>,
}

/// How the process learns that it must stop, and the pipeline's way to say that it cannot go on.
#[derive(Debug, Default)]
pub struct StopFlag {
    wanted: AtomicBool,
}

impl StopFlag {
    /// Asks the pipeline to finish what is in flight, tell the client cores and end.
    pub fn raise(&self) {
        self.wanted.store(true, Ordering::Release);
    }

    /// Whether the server should stop.
    pub fn is_raised(&self) -> bool {
        self.wanted.load(Ordering::Acquire)
    }
}

/// The disk under the log and the links beside it, real or simulated: chosen when the server is built, so that no request pays
/// for the choice.
pub trait LogDisk: Flusher + Sized {
    /// What a member's pipeline hears the other servers by.
    type Links: PeerLinks;

    /// Ends the log, so that its files in `dirs` may be cut. [`reopen`](Self::reopen) comes next.
    ///
    /// # Errors
    /// As [`TxnLog::shut`].
    fn shut(log: &mut TxnLog<Self>, dirs: &DataDirs) -> Result<(), LogFailure>;

    /// Opens the log again behind `last`, after a cut or an image; `wake` is the eventfd to which a finished write adds 1.
    ///
    /// # Errors
    /// If the files cannot be opened: the process must end.
    fn reopen(log: &mut TxnLog<Self>, config: LogConfig, last: Zxid, wake: RawFd) -> Result<(), LogError>;
}

impl LogDisk for LogDevice {
    type Links = Links;

    fn shut(log: &mut TxnLog, _: &DataDirs) -> Result<(), LogFailure> {
        log.shut()
    }

    fn reopen(log: &mut TxnLog, config: LogConfig, last: Zxid, wake: RawFd) -> Result<(), LogError> {
        log.reopen(config, last, wake)
    }
}

/// What this server does with what its clients ask.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Duty {
    /// It orders writes: it is alone, or the leader.
    Orders,
    /// It forwards writes to the leader.
    Forwards,
    /// It has no role, and answers reads to those who ask for no more (S16).
    ReadsAlone,
    /// Nothing: it has no role.
    Idle,
}

impl Duty {
    /// Whether a role stands: what clients see is committed, and none of it is taken back.
    const fn has_role(self) -> bool {
        matches!(self, Self::Orders | Self::Forwards)
    }
}

/// A transaction that is in the log, or on its way there, and not applied yet.
#[derive(Debug)]
struct Proposed {
    zxid: Zxid,
    record: Bytes,
    asker: Option<Asker>,
}

/// The state of the pinned core.
pub struct Pipeline<F: LogDisk = LogDevice> {
    options: PipelineOptions,
    clock: Clock,
    tree: Tree,
    node: Node,
    duty: Duty,
    /// The other servers of the ensemble; `None` on a server alone.
    peers: Option<Box<Peers<F::Links>>>,
    log: TxnLog<F>,
    cores: Vec<CorePort>,
    sessions: SessionTable,
    reaper: Reaper,
    reclaimer: reclaim::Reclaimer,
    snapshots: Snapshots,
    counters: Arc<PipelineCounters>,

    // What is under way.
    /// Proposed, not applied, oldest first.
    pending: VecDeque<Proposed>,
    /// Records that the window had no room for, oldest first; while there are some, no submission is taken.
    unappended: VecDeque<(Zxid, Bytes)>,
    /// Their bytes.
    unappended_bytes: usize,
    /// What waits until everything proposed ahead of it is applied, oldest first.
    waiting: VecDeque<Queued<Zxid>>,
    /// What this server's clients asked and the leader orders.
    forwarded: Forwarded,
    /// What a leader knows of the clients of its learners.
    learners: LearnersClients,
    /// Sessions that this server alone knows, where they are enabled.
    local: Option<LocalSessions>,
    /// Clients keep their connections until the next role stands.
    suspension: Option<Suspension>,
    /// What clients of this server, now the leader, asked before it led, and nobody ordered.
    held: VecDeque<Question>,

    // What is told to the client cores.
    /// Batches that were sent, oldest first: their memory is used again when the cores are through with them.
    sent: VecDeque<Arc<CommitBatch>>,
    /// Steps of the batch that is being made.
    steps: Vec<Step>,
    /// When it was last looked whether all client cores run: milliseconds of the server's clock, and `applied_bytes`.
    looked_at_cores: (u64, u64),
    /// Everybody waits for a client core that does not run.
    awaits_core: bool,
    helpers: readers::HelperWatch,
    reserve: space::ReserveWatch,
    /// Core with which the next drain starts, so that none is always last.
    first_core: usize,

    // Events and effects.
    effects: Vec<Effect>,
    /// Events that effects led to: they come before any other.
    follow_up: VecDeque<Event>,
    /// What is committed and waits to be applied until the events at hand are delivered, or one needs the tree.
    committed: Option<Zxid>,

    // Figures.
    /// What is being applied, in runs with the same time in their headers: that time and how many.
    applied_times: Vec<(i64, u64)>,
    /// The last transaction of which it is noted that it is in the order.
    noted: Zxid,
    /// Memory that the transactions applied since the start took, bytes ([`ports::kept_bytes`]).
    applied_bytes: u64,

    // Memory that is used again.
    /// Submissions taken from a lane and not yet looked at.
    group: Vec<Submission>,
    /// Where `prepare` writes a record, before it becomes part of `arena`.
    scratch: Vec<u8>,
    /// Records are cut from this, so that a record costs no allocation of its own.
    arena: BytesMut,

    // Time.
    /// Wall clock of this turn.
    wall_ms: i64,
    /// The server's clock at the start of this turn.
    now_ms: u64,
    /// When the next tick is due, milliseconds of the server's clock.
    next_tick_ms: u64,
    /// The server stops, and a member does not wait longer than until then for what is in flight.
    stop_by_ms: Option<u64>,
    expectation: Expectation,
}

impl<F: LogDisk> Pipeline<F> {
    /// A pipeline over a recovered tree and a log that goes on behind it, of a server that is alone.
    pub fn new(
        options: PipelineOptions,
        clock: Clock,
        tree: Tree,
        log: TxnLog<F>,
        cores: Vec<CoreLanes>,
        counters: Arc<PipelineCounters>,
    ) -> Self {
        let last = tree.last_applied();
        let next_tick_ms = clock.now_ms() + u64::from(options.tick_ms);
        let mut sessions = SessionTable::new(&options, clock.start_ms());
        sessions.track_all(&tree, clock.now_ms());
        let snapshots = Snapshots::new(
            options.snapshots.clone(),
            options.dirs.clone(),
            last,
            Arc::clone(&counters),
            clock,
        );
        let wall_ms = clock.wall_ms();
        let reaper = Reaper::new(options.reaping, wall_ms);
        let cores = cores.into_iter().map(CorePort::new).collect();
        let this = Self {
            options,
            clock,
            node: Node::alone(last),
            duty: Duty::Orders,
            peers: None,
            tree,
            log,
            cores,
            sessions,
            reaper,
            reclaimer: reclaim::Reclaimer::default(),
            snapshots,
            counters,
            pending: VecDeque::new(),
            unappended: VecDeque::new(),
            unappended_bytes: 0,
            waiting: VecDeque::new(),
            forwarded: Forwarded::default(),
            learners: LearnersClients::default(),
            local: None,
            suspension: None,
            held: VecDeque::new(),
            sent: VecDeque::new(),
            steps: Vec::new(),
            looked_at_cores: (0, 0),
            awaits_core: false,
            helpers: readers::HelperWatch::default(),
            reserve: space::ReserveWatch::default(),
            first_core: 0,
            effects: Vec::new(),
            follow_up: VecDeque::new(),
            committed: None,
            applied_times: Vec::new(),
            noted: last,
            applied_bytes: 0,
            group: Vec::new(),
            scratch: Vec::new(),
            arena: BytesMut::new(),
            wall_ms,
            now_ms: clock.now_ms(),
            next_tick_ms,
            stop_by_ms: None,
            expectation: Expectation::default(),
        };
        // Who asks before the first tick is told of the tree, too.
        this.publish();
        this
    }

    /// The pipeline of a member of an ensemble. `links` sleeps on `bell`'s end; the log's wake-up goes to the same bell.
    ///
    /// # Errors
    /// An ensemble in which nothing could ever be decided.
    #[allow(clippy::too_many_arguments, reason = "each is a part that somebody else has made")]
    pub fn member(
        options: PipelineOptions,
        member: MemberOptions,
        links: F::Links,
        clock: Clock,
        tree: Tree,
        log: TxnLog<F>,
        cores: Vec<CoreLanes>,
        doorbell: Doorbell,
        counters: Arc<PipelineCounters>,
    ) -> Result<Self, QuorumError> {
        let appended = member.recovered.tail.appended();
        assert!(tree.last_applied() == appended, "recovery applies the whole log (P31)");
        assert!(log.appended() == appended && log.durable() == appended);
        // Whoever looks for work does not hear the links.
        let options = PipelineOptions { looks_out: false, ..options };
        let mut this = Self::new(options, clock, tree, log, cores, counters);
        this.duty = Duty::Idle;
        this.sessions.clear();
        this.local = member.local_sessions.map(|upgrades| LocalSessions::new(upgrades, this.options.tick_ms));
        let mut first_effects = Vec::new();
        let (config, recovered) = (member.config.clone(), member.recovered.clone());
        this.node = Node::member(config, recovered, clock.now_ms(), &mut first_effects)?;
        this.peers = Some(Box::new(Peers::new(member, links, doorbell, first_effects, clock)));
        Ok(this)
    }
}
