//! Runs the integrity checks of `store/integrity.rs`, and the repairs that they order: a leader's snapshot for a
//! history that differs, or a rebuild from this server's files for a tree that is damaged in memory.

use crate::{
    pipeline::{
        Pipeline,
        fatal::or_exit,
        options::LogDisk,
        owners::Owners,
        peers::free_tree,
        roles::ServingRole,
        sessions::served_clients::send_readers,
        store::integrity::{Integrity, MemoryAction},
    },
    runtime::delivery::Delivery,
};
use zkfast_storage::rebuild::Rebuild;
use zkfast_tree::TreeConfig;
use zkfast_zab::{Event, IntegrityEvent, Service};

impl<F: LogDisk> Pipeline<F> {
    /// Runs the integrity checks if they are due. Called once a turn, after the other servers' packets.
    #[inline]
    pub(super) fn watch_integrity(&mut self) {
        let (now_ms, differs) = (self.owners.context.now_ms, self.state().digest_comparison().1.is_some());
        if let Some(mut integrity) = self.integrity.take_if(|integrity| integrity.is_due(now_ms, differs)) {
            self.check_history(&mut integrity);
            self.repair_damaged_tree(&mut integrity);
            integrity.finish_check(now_ms, differs);
            let Owners { context, store, .. } = &self.owners;
            integrity.publish(context, &store.state, store.replication.node());
            self.integrity = Some(integrity);
        }
    }

    pub(super) fn step_integrity(&mut self, event: IntegrityEvent) {
        self.owners.store.replication.deliver(&self.owners.context, Event::Integrity(event));
        self.run_effects();
    }

    /// Passes the result of the digest comparison to `zab`, which may order a repair.
    #[cold]
    fn check_history(&mut self, integrity: &mut Integrity) {
        let (zxid, difference) = self.state().digest_comparison();
        let difference = difference.map(|difference| (difference.after, difference.delta));
        self.step_integrity(IntegrityEvent::Compared { zxid, difference });
        self.deliver_queued();
        self.apply_committed();
        let pending = self.owners.store.replication.node().data().pending_repair();
        if pending.is_some() {
            self.end_suspension("this server's data needs a repair");
        }
        integrity.note_pending(&self.owners.context, pending);
    }

    /// Takes the next step of the response to a tree that is damaged in memory.
    fn repair_damaged_tree(&mut self, integrity: &mut Integrity) {
        let Owners { context, store, .. } = &self.owners;
        match integrity.next_action(context, &store.state, self.is_drained(), self.role.is_established()) {
            Some(MemoryAction::Drain) if self.peers.is_none() => self.role.stop(&mut self.owners),
            Some(MemoryAction::Drain) => {
                self.hand_over();
            }
            Some(MemoryAction::Rebuild) => {
                let is_rebuilt = self.rebuild_tree(&integrity.tree_config);
                integrity.note_rebuild(is_rebuilt, self.owners.context.clock.now_ms());
            }
            Some(MemoryAction::Snapshot) => self.owners.store.state.take_snapshot(),
            None => {}
        }
    }

    /// Whether the tree can be rebuilt now: the files have all its transactions, and the role may end.
    fn is_drained(&self) -> bool {
        let owners = &self.owners;
        owners.store.state.last_applied() <= owners.log.durable()
            && !owners.store.replication.node().leader().is_handing_over()
            && !matches!(self.role, ServingRole::ReadOnly)
            && (self.peers.is_some() || owners.store.state.pending_count() == 0)
    }

    /// Loads the tree again from the files, and returns whether it did. Blocks for as long as a start takes.
    #[cold]
    fn rebuild_tree(&mut self, config: &TreeConfig) -> bool {
        self.step_integrity(IntegrityEvent::Damaged);
        self.end_suspension("this server rebuilds its tree");
        self.role.send_batch(&mut self.owners);
        self.flush_links();
        let Owners { context, store, clients, .. } = &mut self.owners;
        store.state.snapshots.await_threads();
        let rebuild = Rebuild::from_newest(&context.options.dirs, store.state.last_applied());
        let is_rebuilt = rebuild.is_ok();
        match rebuild {
            Ok(rebuild) => {
                free_tree(&mut store.state, &mut clients.fanout, config.clone());
                store.state.replace(or_exit("the tree cannot be rebuilt", rebuild.load(config.clone())));
                send_readers(&mut store.state, &mut clients.fanout, Delivery::Tree);
                context.counters.data_repairs.increment();
            }
            Err(error) => {
                log::error!(
                    target: "zkfast::pipeline::integrity",
                    "Cannot rebuild the tree from this server's files: {error}. A member now fetches the leader's snapshot. Do not \
                     restart a standalone server before you have saved its data with `zkfast cli export`"
                );
                self.step_integrity(IntegrityEvent::RebuildFailed);
            }
        }
        self.owners.context.read_clocks();
        if self.peers.is_none() {
            let epoch = self.owners.store.replication.node().epoch();
            self.role.serve(&mut self.owners, Service::Leading, epoch);
        }
        self.deliver_queued();
        is_rebuilt
    }
}
