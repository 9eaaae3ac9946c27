//! The pipeline core, which connects `tree`, `zab` and the transaction log.
//!
//! It runs in turns, and a turn never waits, even for the disk (`standby`). A standalone server runs the same turns
//! as a leader, without `Peers`.
//!
//! | layer | modules | may call |
//! |---|---|---|
//! | [`Pipeline`] | `turn`: the steps of a turn and a tick; `effects`: events and effects of `zab` | all below |
//! | policy | `roles`: client requests; `peers`: the other servers; `integrity`, `handover`, `reaper` | the `owners` that they borrow |
//! | groups | `store`: proposals; `served_clients`: replies | their own and borrowed owners |
//! | owners | `log_writer`, `state`, `replication`, `fanout`, `sessions`, `local_sessions`, `admission`, `memory_guard`, `reconfig` | no other owner |
//!
//! `pause` lists every reason for which writes pause or are refused.
//!
//! Only committed transactions are applied, and a follower acknowledges only what is durable or committed. A write to the log that
//! finds no free space is retried. Any other error of the log ends the process, and nothing is acknowledged after it.

mod context;
mod disk;
mod effects;
mod fatal;
mod idle;
mod memory;
mod options;
mod owners;
mod pause;
mod peers;
mod readiness;
mod replication;
mod roles;
mod sessions;
mod standby;
mod store;
#[cfg(test)]
mod tests;
mod turn;

pub use crate::compat::lanes::CoreLanes;
use crate::{
    metrics::{MetricsRegistry, PipelineCounters},
    runtime::{
        clock::Clock, departures::Departures, handover::HandoverRequests, lanes::Doorbell, reloads::Reloads,
    },
};
use context::TurnContext;
use disk::log_writer::LogWriter;
pub(crate) use disk::needed_log::store_needed_log;
pub use disk::snapshots::{REPLAYED_BYTES, REPLAYED_TRANSACTIONS};
pub(crate) use memory::compaction::compact_during_replays;
use memory::memory_guard::MemoryGuard;
pub(crate) use options::PipelineLanes;
pub use options::{LogDisk, MemberOptions, PipelineOptions, ReapPolicy, SnapshotPolicy, StopFlag};
use owners::Owners;
use pause::Pause;
use peers::Peers;
pub use peers::StartHealth;
pub(crate) use peers::{logged_time, store_committed, store_health};
pub use replication::reconfig::MembersListener;
use replication::{Replication, admission::WriteAdmission, handover::Handover, reconfig::Reconfiguration};
use roles::ServingRole;
use sessions::{SessionTable, fanout::Fanout, local_sessions::LocalSessions, served_clients::ServedClients};
pub use standby::PipelineThread;
use std::{collections::VecDeque, sync::Arc};
use store::{
    ReplicatedStore, extremes::Extremes, file_watch::FileWatch, integrity::Integrity, reaper::Reaper,
    state::StateMachine,
};
use turn::Schedule;
pub use turn::{Bell, SLEEP_MAX, Work};
use zkfast_config::{MemoryBudget, ensemble::reconfig::ReconfigRules};
use zkfast_storage::{LogDevice, TxnLog};
use zkfast_tree::{Tree, TreeConfig};
use zkfast_wire::Zxid;
use zkfast_zab::{Extensions, Node, quorum::QuorumError};

/// The state of the pinned core.
pub struct Pipeline<F: LogDisk = LogDevice> {
    owners: Owners<F>,
    role: ServingRole,
    /// The other servers of the ensemble; `None` on a standalone server.
    peers: Option<Box<Peers<F::Links>>>,
    handover: Handover,
    integrity: Option<Box<Integrity>>,
    reaper: Reaper,
    files: FileWatch,
    extremes: Extremes,
    reloads: Reloads,
    readiness: readiness::ReadinessWatch,
    schedule: Schedule,
    idleness: idle::Idleness,
}

/// The data retained for slow readers. The simulator checks each number against its bound.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Backlog {
    /// Deliveries that did not fit into the lanes of the client cores.
    pub deliveries: usize,
    /// Old versions and deleted nodes that a reader may still need.
    pub versions: usize,
}

impl<F: LogDisk> Pipeline<F> {
    /// The pipeline of a standalone server, over a recovered tree and a log that goes on after it.
    pub(crate) fn standalone(
        options: PipelineOptions,
        clock: Clock,
        tree: Tree,
        log: TxnLog<F>,
        cores: Vec<PipelineLanes>,
        counters: Arc<PipelineCounters>,
    ) -> Self {
        let replication = Replication::new(Node::alone(tree.last_applied()), Vec::new());
        let mut this = Self::idle(TurnContext::new(options, clock, counters), tree, log, cores, replication);
        this.owners.clients.sessions.track_all(this.owners.store.state.tree(), clock.now_ms());
        Self { role: ServingRole::standalone(), ..this }
    }

    /// The pipeline of a member of an ensemble. `links` sleeps on `doorbell`'s end; the log's wake-up goes to
    /// the same bell.
    ///
    /// # Errors
    /// An ensemble in which nothing could ever be decided.
    #[allow(clippy::too_many_arguments, reason = "each is a part that the caller has built")]
    pub(crate) fn member_with_lines(
        options: PipelineOptions,
        member: MemberOptions,
        links: F::Links,
        clock: Clock,
        tree: Tree,
        log: TxnLog<F>,
        cores: Vec<PipelineLanes>,
        doorbell: Doorbell,
        counters: Arc<PipelineCounters>,
    ) -> Result<Self, QuorumError> {
        let appended = member.recovered.tail.appended();
        assert!(tree.last_applied() == appended, "recovery applies the whole log (P31)");
        assert!(log.appended() == appended && log.durable() == appended);
        let mut effects = Vec::new();
        let (config, recovered) = (member.config.clone(), member.recovered.clone());
        let mut node = Node::member(config, recovered, clock.now_ms(), &mut effects)?;
        node.set_extensions(Extensions::ALL);
        let local = member.local_sessions.map(|upgrades| LocalSessions::new(upgrades, options.tick_ms));
        // A thread that busy-polls its lanes does not read the links.
        let context = TurnContext::new(PipelineOptions { looks_out: false, ..options }, clock, counters)
            .of_member(&member);
        let mut this = Self::idle(context, tree, log, cores, Replication::new(node, effects));
        this.owners.clients.local = local;
        Ok(Self { peers: Some(Box::new(Peers::new(member, links, doorbell, clock))), ..this })
    }

    /// A member that has found this in its files. Call it before the first turn.
    #[doc(hidden)]
    #[must_use]
    pub fn with_health(mut self, start: StartHealth) -> Self {
        let Owners { context, store, log, .. } = &mut self.owners;
        let last = start.last_time_ms.map(|time_ms| (log.appended(), time_ms));
        store.replication.call(context, |node, now_ms, effects| {
            if start.is_declared_new {
                node.declare_new();
            }
            node.set_idle_since(start.idle_since_ms);
            if let Some(zxid) = start.flushed_everywhere {
                node.limit_proven(zxid);
            }
            node.set_health(start.health, last.map(|(zxid, _)| zxid), now_ms, effects);
        });
        self.peers.iter_mut().for_each(|peers| peers.history.set_recovered(last));
        self
    }

    /// A member that has only these extensions of the protocol, in place of all.
    pub(crate) fn with_extensions(mut self, extensions: Extensions) -> Self {
        self.owners.store.replication.configure().set_extensions(extensions);
        self
    }

    /// A member that serves observers as a follower, and learns from a follower as an observer, if there are such settings.
    #[doc(hidden)]
    #[must_use]
    pub fn with_observer_masters(mut self, settings: Option<zkfast_zab::ObserverMasters>) -> Self {
        if let Some(settings) = settings {
            self.owners.store.replication.configure().set_observer_masters(settings);
        }
        self
    }

    /// Sets the rules for reconfigs and the listener for membership changes. Call it before the first turn.
    #[must_use]
    pub fn with_reconfig(mut self, rules: ReconfigRules, listener: MembersListener) -> Self {
        self.owners.store.reconfig = Reconfiguration::new(rules, listener);
        self
    }

    fn idle(
        context: TurnContext,
        tree: Tree,
        log: TxnLog<F>,
        cores: Vec<PipelineLanes>,
        replication: Replication,
    ) -> Self {
        let options = &context.options;
        context.counters.write_pauses.set_names(Pause::NAMES);
        Self {
            role: ServingRole::Idle,
            peers: None,
            handover: Handover::default(),
            readiness: Default::default(),
            integrity: None,
            reaper: Reaper::new(options.reaping, context.wall_ms),
            files: FileWatch::new(&context, replication.node().is_only_voter()),
            extremes: Extremes::default(),
            reloads: Reloads::default(),
            idleness: idle::Idleness::default(),
            schedule: Schedule::new(context.now_ms + u64::from(options.tick_ms)),
            owners: Owners {
                log: LogWriter::new(
                    log,
                    options.dirs.clone(),
                    options.flush_warning_ms,
                    Arc::clone(&context.counters),
                ),
                clients: ServedClients {
                    fanout: Fanout::new(cores, tree.last_applied()),
                    sessions: SessionTable::new(options, context.clock.start_ms()),
                    local: None,
                    held: VecDeque::new(),
                },
                store: ReplicatedStore {
                    state: StateMachine::new(tree, &context),
                    replication,
                    admission: WriteAdmission::new(context.budget),
                    memory: MemoryGuard::new(
                        options.server_id,
                        context.budget,
                        Arc::clone(&context.counters),
                    ),
                    reconfig: Reconfiguration::default(),
                },
                context,
            },
        }
    }

    /// Sets a memory limit; the default is none. Call it before the first turn.
    #[must_use]
    pub fn with_memory_budget(mut self, budget: MemoryBudget) -> Self {
        self.set_budget(budget);
        self
    }

    /// Sets a standalone server's `syncLimit`. With 0 it keeps the default.
    pub(crate) fn with_sync_limit(mut self, ticks: u64) -> Self {
        let context = &mut self.owners.context;
        if ticks > 0 {
            context.sync_limit_ms = ticks * u64::from(context.options.tick_ms);
        }
        self
    }

    fn set_budget(&mut self, budget: MemoryBudget) {
        let owners = &mut self.owners;
        owners.context.budget = budget;
        owners.store.admission.set_budget(budget);
        owners.store.memory.set_budget(budget);
        owners.store.state.measure_memory_soon();
        owners.clients.fanout.keep_at_most(budget.old_version_bytes() as u64);
    }

    pub(crate) fn with_reloads(self, reloads: Reloads) -> Self {
        Self { reloads, ..self }
    }

    pub(crate) fn with_departures(mut self, departures: Arc<Departures>) -> Self {
        self.owners.context.departures = departures;
        self
    }

    #[cold]
    fn reload(&mut self, cfg: &zkfast_config::ZooCfg) {
        self.set_budget(cfg.memory_limit.budget());
        self.owners.store.state.limit_ephemerals(cfg.protection.client_limits.ephemerals);
        if let Some(peers) = &mut self.peers {
            peers.follow_budget(&self.owners.context, &mut self.owners.store.replication);
        }
    }

    /// The last transaction that the log has reported durable.
    pub fn durable(&self) -> Zxid {
        self.owners.log.durable()
    }

    /// Whether the log waits for its disk or its helper.
    pub fn is_writing(&self) -> bool {
        self.owners.log.is_in_flight()
    }

    /// The tree, with all applied transactions.
    pub fn state(&self) -> &Tree {
        self.owners.store.state.tree()
    }

    /// Answers a request for a read handle as if a client core had submitted it: for the simulator.
    #[doc(hidden)]
    pub fn lend(&mut self, request: Arc<crate::runtime::read_handle::ReadHandleRequest>) {
        self.submit(0, crate::runtime::submission::Submission::Lend(request));
    }

    /// The data currently retained for slow readers.
    pub fn backlog(&self) -> Backlog {
        Backlog {
            deliveries: self.owners.clients.fanout.overflow_count(),
            versions: self.state().waiting_count(),
        }
    }

    /// Asserts each owner's invariants, for the simulator. The cost grows with the number of requests in flight.
    #[doc(hidden)]
    pub fn check(&self) {
        let Owners { log, store, clients, .. } = &self.owners;
        log.check();
        store.state.check();
        store.replication.check();
        clients.fanout.check();
        clients.sessions.check();
    }

    /// A member that takes requests for a handover from there.
    pub(crate) fn with_handover_requests(mut self, requests: Arc<HandoverRequests>) -> Self {
        self.handover = Handover::new(requests);
        self
    }

    /// A pipeline that checks its data, and repairs it if `is_enabled`. Call it before the first turn.
    #[doc(hidden)]
    #[must_use]
    pub fn with_integrity(
        mut self,
        is_enabled: bool,
        tree: TreeConfig,
        registry: Arc<MetricsRegistry>,
    ) -> Self {
        if is_enabled {
            self.owners.store.replication.configure().enable_repairs();
        }
        self.integrity = Some(Box::new(Integrity::new(is_enabled, tree, registry)));
        self
    }
}
