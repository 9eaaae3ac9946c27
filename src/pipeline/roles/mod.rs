//! The serving roles, and the transitions between them (rows Q56, Q59, S8).
//!
//! Each role holds state that ends with it, and borrows the owners that a call needs. A role delivers events to `zab`,
//! but never carries out effects.
//!
//! | module | job |
//! |---|---|
//! | [`submissions`] | dispatches each submission by role |
//! | [`leader`] | orders writes: [`order`] for its own clients, [`learners`] for forwarded requests, [`expiry`] for sessions |
//! | [`learner`] | tracks [`forwarded`] requests, relays those of [`observers`], and keeps [`revalidations`] behind both |
//! | [`suspended`] | keeps clients connected during a leader change, except after session [`moves`] |
//! | [`apply`] | applies committed transactions |

mod apply;
mod expiry;
mod forwarded;
mod leader;
mod learner;
mod learner_queues;
mod learners;
mod moves;
mod observers;
mod order;
mod revalidations;
mod submissions;
mod suspended;
#[cfg(test)]
mod tests;

use super::{
    context::TurnContext,
    options::LogDisk,
    owners::Owners,
    pause::Pause,
    sessions::{
        requests::LaterAnswer,
        served_clients::{ServedClients, send_readers},
    },
    store::ReplicatedStore,
};
use crate::runtime::delivery::Delivery;
use leader::LeaderRole;
use learner::LearnerRole;
use suspended::Suspension;
use zkfast_config::limits;
use zkfast_mutation::Mutation;
use zkfast_wire::Epoch;
use zkfast_zab::{Event, Role, Service};

/// The way this server handles client requests.
#[derive(Debug)]
pub(super) enum ServingRole {
    /// Orders writes, as the leader or a standalone server.
    Leader(LeaderRole),
    /// Forwards writes to the leader.
    Learner(LearnerRole),
    /// During a leader change. Clients keep their connections, and wait for the next role.
    Suspended(Suspension),
    /// Has no leader, and serves read-only clients (S16).
    ReadOnly,
    /// Serves no clients.
    Idle,
}

impl ServingRole {
    pub(super) fn standalone() -> Self {
        Self::Leader(LeaderRole::default())
    }

    pub(super) const fn is_leader(&self) -> bool {
        matches!(self, Self::Leader(_))
    }

    pub(super) const fn is_learner(&self) -> bool {
        matches!(self, Self::Learner(_))
    }

    /// Whether this server is a leader or learner, so that clients see only committed state.
    pub(super) const fn is_established(&self) -> bool {
        matches!(self, Self::Leader(_) | Self::Learner(_))
    }

    #[inline]
    pub(super) fn pause<F: LogDisk>(&self, owners: &Owners<F>) -> Option<Pause> {
        let Owners { context, store, .. } = owners;
        match self {
            Self::Leader(_) => {
                let pending = store.state.pending_count();
                if pending >= limits::PENDING_TRANSACTIONS || store.admission.is_full() {
                    return Some(self.commit_pause(owners));
                }
                store.admission.pause().or_else(|| match store.replication.node().next_zxid() {
                    Some(_) => None,
                    None if context.is_member => Some(Pause::LeaderChange),
                    None => (pending > 0).then_some(Pause::ZxidRollover),
                })
            }
            Self::Learner(learner) => {
                learner.forwarded.is_full(context.budget.in_flight_bytes()).then_some(Pause::ForwardedWrites)
            }
            Self::Suspended(_) => Some(Pause::LeaderChange),
            Self::ReadOnly | Self::Idle => None,
        }
    }

    /// The pause while the requests in flight do not commit.
    pub(super) fn commit_pause<F: LogDisk>(&self, owners: &Owners<F>) -> Pause {
        match (self.is_leader(), owners.context.is_member) {
            (true, true) => Pause::SlowQuorum,
            (true, false) => owners.log.disk_pause(),
            (false, _) => Pause::ForwardedWrites,
        }
    }

    /// The requests that this role has ordered or forwarded, and that await their commit.
    #[inline]
    pub(super) fn in_flight_count(&self, store: &ReplicatedStore) -> usize {
        match self {
            Self::Leader(_) => store.state.pending_count(),
            Self::Learner(learner) => learner.forwarded.len(),
            Self::Suspended(_) | Self::ReadOnly | Self::Idle => 0,
        }
    }

    /// Whether a leader has requests of learners that are not ordered yet.
    #[inline]
    pub(super) fn has_forwarded_requests(&self) -> bool {
        matches!(self, Self::Leader(leader) if leader.learners.requests.current().is_some())
    }

    /// Whether the role holds requests that cannot advance during a pause. A learner's forwarded requests
    /// still advance, unless it has stopped reading from its leader.
    pub(super) fn has_paused_requests(&self, are_reads_paused: bool) -> bool {
        match self {
            Self::Leader(_) => self.has_forwarded_requests(),
            Self::Learner(learner) => are_reads_paused && !learner.forwarded.is_empty(),
            Self::Suspended(suspension) => !suspension.learner.forwarded.is_empty(),
            Self::ReadOnly | Self::Idle => false,
        }
    }

    /// Whether a client waits for an answer that does not come from a pending transaction of this server.
    pub(super) fn has_waiting(&self) -> bool {
        match self {
            Self::Leader(leader) => leader.has_waiting(),
            Self::Learner(learner) => !learner.forwarded.is_empty(),
            Self::Suspended(_) | Self::ReadOnly | Self::Idle => false,
        }
    }

    /// Answers after all earlier requests to this server.
    fn answer_in_turn<F: LogDisk>(&mut self, owners: &mut Owners<F>, answer: LaterAnswer) {
        let Owners { context, store, clients, .. } = owners;
        match self {
            Self::Leader(leader) => leader.answer_in_turn(owners, answer),
            Self::Learner(learner) => learner.forwarder(owners).answer_in_turn(answer),
            Self::Suspended(_) | Self::ReadOnly | Self::Idle => {
                clients.answer_now(context, &store.state, answer)
            }
        }
    }

    /// Sends this turn's batch to every client core, and wakes the affected cores.
    pub(super) fn send_batch<F: LogDisk>(&mut self, owners: &mut Owners<F>) {
        owners.clients.fanout.push_batch(owners.store.state.tree());
        if let Self::Leader(leader) = self {
            leader.answer_waiting(&owners.context, &owners.store, &mut owners.clients);
        }
        owners.clients.fanout.wake();
    }

    // Changes of role

    /// Begins to serve clients as a leader or a learner. The tree contains only committed transactions.
    pub(super) fn serve<F: LogDisk>(&mut self, owners: &mut Owners<F>, service: Service, epoch: Epoch) {
        let Owners { context, store, clients, .. } = owners;
        let (applied, committed) = (store.state.last_applied(), store.replication.node().committed());
        assert!(!self.is_established(), "a role ends before the next one begins");
        assert!(applied <= committed, "clients would see {applied}, and {committed} is committed");
        assert!(clients.fanout.step_count() == 0);
        context.options.lease.enter_epoch(epoch);
        let leads = service == Service::Leading;
        let serves_clients = !leads || context.leader_serves;
        if !serves_clients {
            self.end_suspension(context, clients, "this server leads now, with leaderServes=no");
        }
        if store.unpublished_members().is_some() {
            let reason = "the ensemble's configuration has changed without a transaction";
            self.end_suspension(context, clients, reason);
        }
        let has_keeper_writes = !store.replication.node().upstream().lacks_keeper_writes();
        context.offer_keeper_writes(has_keeper_writes);
        // Apache's leader would never answer such a request.
        if !has_keeper_writes
            && matches!(self, Self::Suspended(suspension) if suspension.learner.forwarded.has_keeper_write())
        {
            let reason = "a ClickHouse Keeper write is under way, and the new leader lacks those";
            self.end_suspension(context, clients, reason);
        }
        // The heartbeat precedes all client requests, so that the lease is fresh before any is answered.
        store.replication.queue(Event::Heartbeat { at_ms: context.now_ms });
        store.state.discard_prepared();
        store.state.settle_digest();
        if leads {
            assert!(store.state.pending_count() == 0, "a leader begins with its whole history applied");
            // S8: a new leader gives every session a full timeout.
            if !Mutation::DeadlinesForgotten.is_on() {
                clients.sessions.track_all(store.state.tree(), context.clock.now_ms());
            }
            store.expect_voters(context);
        }
        let learner = if let Self::Suspended(suspension) = std::mem::replace(self, Self::Idle) {
            suspension.resume(owners, leads)
        } else {
            store.publish_members(context);
            if serves_clients {
                send_readers(&mut store.state, &mut clients.fanout, Delivery::Serve);
            }
            LearnerRole::default()
        };
        *self = if leads { Self::Leader(LeaderRole::default()) } else { Self::Learner(learner) };
        let Owners { context, store, clients, .. } = owners;
        context.set_serving(serves_clients);
        clients.fanout.note_view(applied);
        store.state.publish_metrics();
        let role = match store.replication.node().role() {
            Role::Following { leader, .. } => format!("following server {leader}"),
            Role::Observing { leader, .. } => match store.replication.node().upstream().observer_master() {
                Some(master) => format!("observing server {leader} through server {master}"),
                None => format!("observing server {leader}"),
            },
            _ => "leading".to_owned(),
        };
        match serves_clients {
            true => log::info!("{role} in epoch {}: serving clients at {applied}", epoch.0),
            false => log::info!(
                "{role} in epoch {} at {applied}: clients use the other servers (leaderServes=no)",
                epoch.0
            ),
        }
    }

    /// Ends the role and disconnects its clients. Requests that are not yet in the log are dropped.
    pub(super) fn stop<F: LogDisk>(&mut self, owners: &mut Owners<F>) {
        let Owners { context, store, clients, .. } = owners;
        assert!(self.is_established(), "no client was served");
        // Deliver all committed transactions first.
        clients.fanout.push_batch(store.state.tree());
        store.state.clear_reply_addresses();
        store.state.discard_prepared();
        clients.fanout.note_view(store.state.last_applied());
        self.drop_clients(context, clients);
    }

    fn drop_clients(&mut self, context: &TurnContext, clients: &mut ServedClients) {
        *self = Self::Idle;
        clients.held.clear();
        clients.disconnect_all(context);
        log::info!("not serving clients any more");
    }

    /// Ends the role, but keeps its clients connected until the next role begins.
    pub(super) fn suspend<F: LogDisk>(&mut self, owners: &mut Owners<F>) {
        let Owners { context, store, clients, .. } = owners;
        let learner = match self {
            Self::Leader(_) if !context.leader_serves => return self.stop(owners),
            // A request that the last leader may have refused must not be resent: the next leader has no record of the
            // move.
            Self::Learner(learner) if learner.forwarded.is_in_doubt() => return self.stop(owners),
            Self::Leader(leader) => {
                clients.fanout.push_batch(store.state.tree());
                leader.answer_waiting(context, store, clients);
                store.state.clear_reply_addresses();
                let mut forwarded = leader.take_unanswered();
                while let Some(answer) = forwarded.take_ready() {
                    clients.answer_now(context, &store.state, answer);
                }
                LearnerRole { forwarded, ..LearnerRole::default() }
            }
            Self::Learner(learner) => {
                clients.fanout.push_batch(store.state.tree());
                std::mem::take(learner)
            }
            Self::Suspended(_) | Self::ReadOnly | Self::Idle => {
                unreachable!("only a role that served is suspended")
            }
        };
        *self = Self::Suspended(Suspension::new(learner, context.clock.now_ms(), store.state.applied_bytes));
        store.state.discard_prepared();
        clients.sessions.forget_deadlines();
        clients.fanout.note_view(store.state.last_applied());
        context.set_serving(false);
        log::info!("clients keep their connections, and wait for the next leader");
    }

    /// Ends a suspension, if there is one, and disconnects its clients.
    pub(super) fn end_suspension(&mut self, context: &TurnContext, clients: &mut ServedClients, why: &str) {
        if matches!(self, Self::Suspended(_)) {
            log::info!("clients do not wait for the next epoch: {why}");
            self.drop_clients(context, clients);
        }
    }

    /// Ends a suspension that has lasted too long. Called at each tick of `zab`.
    pub(super) fn watch_suspension<F: LogDisk>(&mut self, owners: &mut Owners<F>) {
        let Owners { context, store, clients, .. } = owners;
        let node = store.replication.node();
        // Joining an elected leader takes as long as the missed history needs. Only the lease limits that wait.
        if let Self::Suspended(suspension) = self
            && node.role() == Role::Looking
            && suspension.is_overdue(context, node.extensions().leader_timeout_ms)
        {
            self.end_suspension(context, clients, "no leader was elected in time");
        }
    }

    /// Enters read-only mode (rows S16, S17; `ReadOnlyZooKeeperServer`). As with Apache's server, clients may see
    /// stale or uncommitted data.
    pub(super) fn serve_reads<F: LogDisk>(&mut self, owners: &mut Owners<F>, waited_ms: u64) {
        let Owners { context, store, clients, .. } = owners;
        assert!(!self.is_established(), "a server that looks for a leader has no role");
        self.end_suspension(context, clients, "no leader was elected in time");
        *self = Self::ReadOnly;
        context.options.lease.stand_alone();
        store.publish_members(context);
        send_readers(&mut store.state, &mut clients.fanout, Delivery::ServeReadOnly);
        context.set_serving(true);
        log::info!(
            "no leader for {waited_ms} ms: serving clients that only read, at {}",
            store.state.last_applied()
        );
    }

    /// Leaves read-only mode after an election, so that clients reconnect to a server that accepts writes, or when
    /// this member finds that it is recovering.
    #[inline]
    pub(super) fn watch_read_only<F: LogDisk>(&mut self, owners: &mut Owners<F>) {
        let Owners { context, store, clients, .. } = owners;
        if matches!(self, Self::ReadOnly) && !store.replication.node().data().may_serve_reads() {
            *self = Self::Idle;
            clients.disconnect_all(context);
            clients.publish_local_count(context);
            log::info!("a leader was elected: leaving read-only mode");
        }
    }
}
