//! The pipeline core, which connects `tree`, `zab` and the transaction log.
//!
//! It runs in turns, and a turn never waits, even for the disk (`standby`). A standalone server runs the same turns
//! as a leader, without `Peers`.
//!
//! | layer | modules | may call |
//! |---|---|---|
//! | [`Pipeline`] | `turn`: the steps of a turn and a tick; `sleep`, `idle`: the time between turns; `effects`, `member_events`, `repairs`: events and effects of `zab` | all below |
//! | policy | `roles`: client requests; `peers`: the other servers; `integrity`, `handover`, `reaper`, `pacing` | the `owners` that they borrow |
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
mod member_events;
mod memory;
mod options;
mod owners;
mod pacing;
mod pause;
mod peers;
mod readiness;
mod repairs;
mod replication;
mod roles;
mod sessions;
mod setup;
mod sleep;
mod standby;
mod store;
#[cfg(test)]
mod tests;
mod turn;

use crate::runtime::reloads::Reloads;
pub(crate) use disk::needed_log::store_needed_log;
pub(crate) use disk::snapshots::{REPLAYED_BYTES, REPLAYED_TRANSACTIONS};
pub(crate) use memory::compaction::compact_during_replays;
pub use options::{
    LogDisk, MemberOptions, PipelineLanes, PipelineOptions, ReapPolicy, SnapshotPolicy, StopFlag,
};
use owners::Owners;
pub use peers::MembersListener;
use peers::Peers;
pub(crate) use peers::{logged_time, store_committed, store_health};
use replication::handover::Handover;
use roles::ServingRole;
pub use setup::{IntegrityOptions, MemberSetup, PipelineSetup};
pub(crate) use sleep::WakeSource;
pub(crate) use standby::PipelineThread;
use std::sync::Arc;
use store::{extremes::Extremes, file_watch::FileWatch, integrity::Integrity, reaper::Reaper};
use turn::Schedule;
pub use turn::Work;
use zkfast_config::MemoryBudget;
use zkfast_storage::LogDevice;
use zkfast_tree::Tree;
use zkfast_wire::Zxid;

/// The state of the pipeline's event loop.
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
    fn set_budget(&mut self, budget: MemoryBudget) {
        let owners = &mut self.owners;
        owners.context.budget = budget;
        owners.store.admission.set_budget(budget);
        owners.store.memory.set_budget(budget);
        owners.store.state.reclaimer.measure_soon();
        owners.clients.fanout.kept_bytes_max = budget.old_version_bytes() as u64;
    }

    #[cold]
    fn reload(&mut self, cfg: &zkfast_config::Config) {
        self.set_budget(cfg.memory_limit.budget());
        self.owners.store.state.limit_ephemerals(cfg.protection.client_limits.ephemerals);
        if let Some(peers) = &mut self.peers {
            peers.apply_budget(&self.owners.context, &mut self.owners.store.replication);
        }
    }

    /// The last transaction that the log has reported durable.
    pub fn durable(&self) -> Zxid {
        self.owners.log.durable()
    }

    /// Whether a log write is in flight, on the disk or on a helper thread.
    pub fn is_writing(&self) -> bool {
        self.owners.log.txn_log().is_in_flight()
    }

    /// The tree, with all applied transactions.
    pub fn state(&self) -> &Tree {
        self.owners.store.state.tree()
    }

    /// For the simulator: answers a request for a read handle as if a client core had submitted it.
    pub fn lend(&mut self, request: Arc<crate::runtime::read_handle::ReadHandleRequest>) {
        self.submit(0, crate::runtime::submission::Submission::ReadHandle(request));
    }

    /// The data currently retained for slow readers.
    pub fn backlog(&self) -> Backlog {
        Backlog {
            deliveries: self.owners.clients.fanout.overflow_count(),
            versions: self.state().waiting_count(),
        }
    }

    /// Asserts each owner's invariants, for the simulator. The cost grows with the number of requests in flight.
    pub fn check(&self) {
        let Owners { log, store, clients, .. } = &self.owners;
        log.check();
        store.state.check();
        store.replication.check();
        clients.fanout.check();
        clients.sessions.check();
    }
}
