//! The pipeline's state that outlives a role.
//!
//! [`Owners`] as a whole is for the roles and the peers. An owner receives only the parts that it uses.

use super::{
    context::TurnContext,
    disk::log_writer::LogWriter,
    memory::memory_guard::MemoryGuard,
    options::{LogDisk, PipelineLanes},
    replication::{Replication, admission::WriteAdmission, reconfig::Reconfiguration},
    sessions::{SessionTable, fanout::Fanout, served_clients::ServedClients},
    store::{ReplicatedStore, state::StateMachine},
};
use std::{collections::VecDeque, sync::Arc};
use zkfast_storage::TxnLog;
use zkfast_tree::Tree;

pub(super) struct Owners<F: LogDisk> {
    pub(super) context: TurnContext,
    pub(super) log: LogWriter<F>,
    pub(super) store: ReplicatedStore,
    pub(super) clients: ServedClients,
}

impl<F: LogDisk> Owners<F> {
    pub(super) fn new(
        context: TurnContext,
        tree: Tree,
        log: TxnLog<F>,
        cores: Vec<PipelineLanes>,
        replication: Replication,
    ) -> Self {
        let TurnContext { options, budget, clock, counters, memory, .. } = &context;
        let mut fanout = Fanout::new(cores, tree.last_applied());
        fanout.kept_bytes_max = budget.old_version_bytes() as u64;
        Self {
            log: LogWriter::new(log, options.dirs.clone(), options.flush_warning_ms, Arc::clone(counters)),
            clients: ServedClients {
                fanout,
                sessions: SessionTable::new(options, clock.start_ms()),
                local: None,
                held: VecDeque::new(),
            },
            store: ReplicatedStore {
                state: StateMachine::new(tree, &context),
                replication,
                admission: WriteAdmission::new(*budget),
                memory: MemoryGuard::new(
                    options.server_id,
                    *budget,
                    Arc::clone(memory),
                    Arc::clone(counters),
                ),
                reconfig: Reconfiguration::default(),
            },
            context,
        }
    }
}
