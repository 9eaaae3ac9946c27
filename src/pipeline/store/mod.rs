//! The replicated store: the tree, the Zab node that orders its transactions, and the checks that a proposal must pass.

pub(super) mod extremes;
pub(super) mod file_watch;
pub(super) mod integrity;
pub(super) mod keeper;
mod pending;
pub(super) mod reaper;
pub(super) mod state;
mod used_up_counters;

use super::{
    context::TurnContext,
    memory::memory_guard::{MemoryGuard, MemoryRole, REFUSAL},
    replication::{
        Replication,
        admission::{self, WriteAdmission},
        reconfig::Reconfiguration,
    },
};
use crate::runtime::reply_address::ReplyAddress;
use bytes::{Bytes, BytesMut};
use state::{Proposal, StateMachine};
use std::sync::atomic::Ordering::Relaxed;
use zkfast_tree::{Draft, Tree};
use zkfast_wire::{
    Ensemble, Id, OpCode, Request, ServerId, SessionId, TxnHeader, Xid, Zxid, extension::MemoryReport,
};
use zkfast_zab::Event;

/// The owners that every proposal uses together.
pub(super) struct ReplicatedStore {
    pub(super) state: StateMachine,
    pub(super) replication: Replication,
    pub(super) admission: WriteAdmission,
    pub(super) memory: MemoryGuard,
    pub(super) reconfig: Reconfiguration,
}

impl ReplicatedStore {
    #[inline]
    fn next_zxid(&self) -> Zxid {
        self.replication.node().next_zxid().expect("no request is taken once the counter is used up")
    }

    /// Validates a request into a transaction, or an error transaction, and gives it the next zxid.
    #[inline]
    pub(super) fn propose(&mut self, context: &TurnContext, proposal: &Proposal<'_>) {
        let zxid = self.next_zxid();
        let record = self.prepare(context, proposal, zxid);
        self.replication.deliver(context, Event::Submit { zxid, record });
    }

    /// Prepares a write from its [accepted](Self::accepts) draft, and adds the transaction to the batch that is proposed next.
    #[inline(always)]
    pub(super) fn add_to_batch(
        &mut self,
        context: &TurnContext,
        (session, cxid, kind): (SessionId, i32, OpCode),
        draft: Draft,
        (body, identities): (&[u8], &[Id<'static>]),
        reply_to: Option<ReplyAddress>,
    ) -> Zxid {
        let zxid = self.state.batch.next_zxid().unwrap_or_else(|| self.next_zxid());
        let header = TxnHeader { session, cxid, zxid, time_ms: context.wall_ms, kind };
        let overhead = draft.multi_parts() * admission::ENTRY_BYTES;
        let record_bytes = self.state.prepare_draft(&header, draft, body, identities, reply_to);
        self.admission.admit(record_bytes + overhead);
        zxid
    }

    /// Prepares a transaction, charges it to admission control, and returns its record. A valid write for
    /// which there is no memory becomes an error transaction.
    #[inline]
    pub(super) fn prepare(&mut self, context: &TurnContext, proposal: &Proposal<'_>, zxid: Zxid) -> Bytes {
        let (tree, time_ms) = (self.state.tree(), context.wall_ms);
        let Proposal { session, cxid: Xid(cxid), op, request, .. } = *proposal;
        let overhead = request.map_or(0, |request| admission::overhead_of(tree, session, request));
        let record = match request {
            Ok(request) if self.memory.lacks_room_for(tree, request) => {
                let header = TxnHeader { session, cxid, zxid, time_ms, kind: op };
                let write = proposal.write(request, zxid, time_ms);
                self.prepare_refused(proposal, &header, |tree, out| _ = tree.prepare(&write, out))
            }
            Ok(Request::CloseSession)
                if tree.ephemerals_count_of(session) >= admission::LARGE_SESSION_EPHEMERALS =>
            {
                self.admission.admit(0);
                self.admission.drain();
                self.replication.deliver(context, Event::LongWork { zxid });
                return self.state.prepare_large_close(proposal, zxid, time_ms);
            }
            Ok(request @ Request::Reconfig(change))
                if let Some(members) =
                    self.replication.node().membership().filter(|members| members.is_dynamic()) =>
            {
                let decided = self.reconfig.decide(self.replication.node(), members, (session, change), zxid);
                let decided = decided.as_deref().map_err(|code| *code);
                let write = proposal.write(request, zxid, time_ms);
                self.state
                    .prepare(proposal, zxid, |tree, out| _ = tree.prepare_reconfig(&write, decided, out))
            }
            Ok(request) => {
                let write = proposal.write(request, zxid, time_ms);
                self.state.prepare(proposal, zxid, |tree, out| _ = tree.prepare(&write, out))
            }
            Err(code) => self.state.prepare(proposal, zxid, |tree, out| {
                let mut record = Vec::new();
                tree.prepare_error(session, cxid, zxid, time_ms, code, &mut record);
                out.extend_from_slice(&record);
            }),
        };
        self.admission.admit(record.len() + overhead);
        record
    }

    /// Prepares a write that would grow a full tree. It keeps its own error if it is invalid, and is refused
    /// otherwise.
    #[cold]
    fn prepare_refused(
        &mut self,
        proposal: &Proposal<'_>,
        header: &TxnHeader,
        prepare: impl FnOnce(&mut Tree, &mut BytesMut),
    ) -> Bytes {
        self.state.prepare(proposal, header.zxid, |tree, out| {
            self.memory.count_refusal(tree.refuse_if_valid(header, REFUSAL, out, prepare));
        })
    }

    /// Whether a write can take the fast path. While the tree is full, the general path checks it instead.
    #[inline]
    pub(super) fn accepts(&self, draft: &Draft) -> bool {
        !self.memory.is_refusing() && self.state.tree().accepts(draft)
    }

    /// Updates the limits of admission and memory, and returns whether it has measured the process. Called
    /// once a turn, before requests are taken.
    pub(super) fn watch_budgets(&mut self, context: &TurnContext, is_leader: bool) -> bool {
        let Self { state, memory, admission, .. } = self;
        admission.release(state.last_ordered(), state.last_applied());
        let (has_measured, tree_bytes) = (state.watch_memory(context), state.tree().memory_bytes());
        if has_measured || memory.is_due(tree_bytes) {
            memory.note_own(tree_bytes, state.reclaimer.brake().credit(), admission.sums(), context.now_ms);
            self.judge_memory(context, is_leader, None);
        }
        let (published, is_braking) =
            (&context.memory.pipeline.is_braking, self.admission.is_braking(context.now_ms));
        if published.load(Relaxed) != is_braking {
            published.store(is_braking, Relaxed);
        }
        self.admission.set_room(self.memory.watch_tree(tree_bytes));
        has_measured
    }

    /// On a new leader: lets writes wait briefly for the memory reports of all voters.
    pub(super) fn expect_voters(&mut self, context: &TurnContext) {
        let Some(members) = self.replication.node().membership() else { return };
        let voters = members.committed().voters().map(|member| member.id).collect();
        self.memory.voters.expect(voters, context.now_ms);
        self.judge_memory(context, true, None);
    }

    /// Derives the limits for writes from the voters' memory reports. A `joining` voter's old link is
    /// ignored.
    #[cold]
    pub(super) fn judge_memory(&mut self, context: &TurnContext, is_leader: bool, joining: Option<ServerId>) {
        let Self { state, memory, admission, replication, .. } = self;
        let (me, node, now_ms) = (context.options.server_id, replication.node(), context.now_ms);
        let tree_bytes = state.tree().memory_bytes();
        if is_leader && context.is_member {
            if node.learners().is_sending_snapshot_to_voter() {
                // Do not hand over for this snapshot: that voter would request another one from the next
                // leader.
                memory.voters.keep_waiting(me);
            }
            let counts = |server: &ServerId| has_vote(replication, *server) && Some(*server) != joining;
            let followers = node.learners().follower_links().map(|(_, server)| server).filter(counts);
            let (connected, responsive) =
                (Vec::from_iter(followers.chain([me])), node.leader().responsive_voters(now_ms));
            memory.judge(
                MemoryRole::Decides,
                tree_bytes,
                [&connected, &responsive],
                |voters| node.ensemble().is_quorum(voters),
                now_ms,
            );
        } else {
            let memory_role = match (context.is_member, has_vote(replication, me)) {
                (false, _) => MemoryRole::Decides,
                (true, true) => MemoryRole::Reports,
                (true, false) => MemoryRole::Observes,
            };
            memory.judge(memory_role, tree_bytes, [&[me], &[]], |_| false, now_ms);
        }
        admission.set_admitted_max(memory.limits.admitted_max, memory.limits.awaits_voter);
    }

    /// On a leader: takes the memory report from the touches of a learner's PING, if the learner votes.
    pub(super) fn note_report(&mut self, context: &TurnContext, learner: ServerId, data: &[u8]) {
        let (report, sums) = (MemoryReport::read(data), self.admission.sums());
        if has_vote(&self.replication, learner)
            && self.memory.voters.note(learner, report, sums, context.now_ms)
        {
            self.judge_memory(context, true, None);
        }
    }

    /// The ensemble's configuration, if `/zookeeper/config` lacks it because no transaction has set it.
    pub(super) fn unpublished_members(&self) -> Option<Ensemble> {
        let members =
            Ensemble::parse(str::from_utf8(&self.replication.node().ensemble().members_text()).ok()?).ok()?;
        (self.replication.node().membership().is_some() && !self.state.tree().shows_members(&members))
            .then_some(members)
    }

    /// Writes the ensemble's configuration to `/zookeeper/config`. Call it only while no client is served.
    pub(super) fn publish_members(&mut self, context: &TurnContext) {
        if let Some(members) = self.unpublished_members() {
            self.state.publish_members(&members, context.clock.wall_ms());
        }
    }
}

/// Whether a server votes in the committed or in the pending configuration.
pub(super) fn has_vote(replication: &Replication, server: ServerId) -> bool {
    replication.node().membership().is_some_and(|members| members.votes(server))
}
