//! Applies committed transactions to the tree, and passes them to the client cores with their answers.

use super::ServingRole;
use crate::{
    metrics::histogram::Histogram,
    pipeline::{
        context::{TurnContext, note_since},
        options::LogDisk,
        owners::Owners,
        store::state::StateMachine,
    },
    runtime::{reply_address::ReplyAddress, stage_times::Milestone},
};
use zkfast_config::limits;
use zkfast_wire::{OpCode, Zxid};

impl ServingRole {
    /// Applies all transactions up to `through`, oldest first. Each becomes a *step* in the next batch for
    /// the client cores.
    ///
    /// # Panics
    /// If the tree would contain an uncommitted transaction, which would corrupt the state.
    pub(in crate::pipeline) fn commit<F: LogDisk>(&mut self, owners: &mut Owners<F>, through: Zxid) {
        if !self.is_established() {
            return self.replay(owners, through);
        }
        owners.context.note_milestone(Milestone::Committed, through);
        let committed_ms = owners.context.clock.wall_ms();
        let mut count = 0;
        while let Some(zxid) = owners.store.state.next_through(through) {
            if count % limits::PREFETCHED == 0 {
                owners.store.state.prefetch_pending();
            }
            count += 1;
            self.apply_next(owners, zxid);
            if owners.clients.fanout.step_count() >= limits::STEPS_PER_BATCH {
                owners.context.note_milestone(Milestone::Applied, zxid);
                self.send_batch(owners);
            }
        }
        let Owners { context, log, store, .. } = owners;
        assert!(
            store.state.last_applied() <= store.replication.node().committed(),
            "applied what is not committed"
        );
        context.note_milestone(Milestone::Applied, through);
        if let Self::Leader(leader) = self {
            leader.forget_applied(through);
        }
        self.count_applied(context, &mut store.state, count as u64, committed_ms);
        store.state.publish_metrics();
        if store.state.snapshots.is_due() {
            store.state.snapshots.request(log);
        }
        if store.state.snapshots.is_ready(log, store.state.last_applied()) {
            store.state.take_snapshot();
        }
    }

    /// Applies one transaction. The fast path needs the plan that this leader made when it prepared it.
    #[inline]
    fn apply_next<F: LogDisk>(&mut self, owners: &mut Owners<F>, zxid: Zxid) {
        let Owners { context, store, clients, .. } = owners;
        // Reads after a `sync` between two writes of a session must see the first write and not the second. So the
        // batch is split here, and the answer is sent in between.
        if let Self::Leader(leader) = self
            && leader.has_waiting_before(zxid)
        {
            clients.fanout.push_batch(store.state.tree());
            leader.answer_waiting(context, store, clients);
        }
        let reply_to = store.state.take_reply_address(zxid);
        if !self.is_leader() || !store.state.tree().has_plan(zxid) {
            return self.apply_next_record(owners, reply_to);
        }
        let step = clients.fanout.add_blank_step(zxid, reply_to);
        let answer = step.answer.as_mut().map(|(_, answer)| answer);
        store.state.apply_next_write(true, answer, &mut step.changes);
    }

    /// Applies one transaction from its record.
    #[inline(never)]
    fn apply_next_record<F: LogDisk>(&mut self, owners: &mut Owners<F>, mut reply_to: Option<ReplyAddress>) {
        let Owners { store, clients, .. } = owners;
        if let Self::Learner(learner) = self
            && let Some(header) = store.state.next_header()
            && learner.is_foreign_write(&clients.sessions, &header)
        {
            let step = clients.fanout.add_blank_step(header.zxid, None);
            return store.state.apply_next_write(false, None, &mut step.changes);
        }
        let applied = store.state.apply_next();
        if let Self::Learner(learner) = self {
            reply_to = learner.forwarder(owners).claim(&applied, true);
        }
        let step = owners.clients.step_of(&owners.context, reply_to, applied);
        let closed_session = step.closed_session;
        owners.clients.fanout.add_step(step);
        match (self, closed_session) {
            (Self::Leader(leader), Some(session)) => leader.learners.forget_session(session),
            (Self::Learner(learner), _) => learner.forwarder(owners).answer_ready(),
            (Self::Leader(_) | Self::Suspended(_) | Self::ReadOnly | Self::Idle, _) => {}
        }
    }

    /// Applies the transactions up to `through` while no client is served. They are the history that this
    /// server shares with its leader, or with which it begins to lead.
    pub(in crate::pipeline) fn replay<F: LogDisk>(&mut self, owners: &mut Owners<F>, through: Zxid) {
        assert!(!self.is_established(), "what clients see is committed first");
        while let Some(applied) = owners.store.state.replay_next(through) {
            // A member that was cut off learns here of the sessions that have expired meanwhile. The
            // suspension delivers the end of a session that still has a connection.
            if applied.header.kind == OpCode::CloseSession
                && owners.clients.sessions.connection(applied.header.session).is_none()
            {
                owners.clients.report_end(&owners.context, &applied.header);
            }
            let Self::Suspended(suspension) = self else { continue };
            let is_kept = suspension.keep(owners, applied);
            let Owners { context, store, clients, .. } = owners;
            if !is_kept {
                self.end_suspension(context, clients, "a session moved at the end of the last one");
            } else if suspension.is_over_budget(context, &store.state) {
                self.end_suspension(context, clients, "the missed transactions exceed the memory budget");
            }
        }
        assert!(
            owners.store.state.last_applied() <= owners.store.replication.node().appended(),
            "applied what is not in the log"
        );
    }

    /// Updates the metrics for `count` applied transactions, whose commit was known at `committed_ms` (O105).
    fn count_applied(&self, context: &TurnContext, state: &mut StateMachine, count: u64, committed_ms: i64) {
        let applied_ms = context.clock.wall_ms();
        let counters = &context.counters;
        let (commits, commit_latency): (_, Option<&Histogram>) = match self.is_learner() {
            true => (&counters.learner_commits, Some(&counters.commit_propagation_latency)),
            false => (&counters.committed, context.is_member.then_some(&counters.quorum_ack_latency)),
        };
        commits.add(count);
        for (time_ms, count) in state.take_applied_times() {
            if let Some(commit_latency) = commit_latency {
                note_since(commit_latency, time_ms, committed_ms, count);
            }
            note_since(&counters.propagation_latency, time_ms, applied_ms, count);
        }
    }
}
