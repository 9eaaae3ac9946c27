//! The role of a server that orders writes: a leader, or a standalone server.
//!
//! This file handles queued answers and the learners' clients; see also [`order`](super::order) and
//! [`expiry`](super::expiry). Each forwarded request becomes one transaction, in its learner's order (row Q45).
//! Touches from learners keep sessions alive (S11). A session writes through one server at a time (S12).

use super::{
    forwarded::Forwarded,
    learner_queues::{LearnerRequest, ResumeRecord, work_of_forwarded},
    learners::{LearnersClients, Owner, empty_request},
    moves,
};
use crate::{
    pipeline::{
        context::TurnContext,
        disk::log_writer::LogWriter,
        options::LogDisk,
        owners::Owners,
        pause::WriteRefusal,
        replication::{
            Replication,
            admission::{GROUPED_BODY_BYTES_MAX, work_of},
        },
        sessions::{
            SessionTable,
            local_sessions::LocalSessions,
            requests::{LaterAnswer, PendingRequest},
            served_clients::{ServedClients, grantable_timeout_ms, may_be_of_later_epoch},
        },
        store::{
            ReplicatedStore,
            state::{Proposal, StateMachine},
        },
    },
    runtime::messages::ReplyAddress,
};
use std::collections::VecDeque;
use zkfast_mutation::Mutation;
use zkfast_wire::{
    Decoder, ErrorCode, Id, OpCode, Request, SessionId, Xid, Zxid,
    jute::leading_buffer,
    quorum::{BatchedRequest, ForwardedRequest, touches},
};
use zkfast_zab::{Event, LinkId, PingRound};

/// The state of a server that orders writes.
#[derive(Debug, Default)]
pub(in crate::pipeline) struct LeaderRole {
    /// Answers that wait until everything proposed ahead of them is applied, oldest first.
    waiting: VecDeque<Waiting>,
    /// The requests of this server's clients whose transactions are not applied yet, oldest first.
    ordered: VecDeque<(Zxid, PendingRequest)>,
    pub(super) learners: LearnersClients,
}

#[derive(Debug)]
struct Waiting {
    /// The last proposal before it.
    after: Zxid,
    /// For a sync: the round in which a quorum must confirm this leader.
    round: Option<PingRound>,
    answer: LaterAnswer,
}

impl Waiting {
    fn is_ready(&self, state: &StateMachine, replication: &Replication) -> bool {
        let node = replication.node();
        self.after <= state.last_applied()
            && self.round.is_none_or(|round| self.after < node.committed() || node.is_confirmed(round))
    }
}

/// A leader's record of where sessions live, with the owners through which it orders their requests.
pub(in crate::pipeline) struct Orderer<'a, F: LogDisk> {
    learners: &'a mut LearnersClients,
    context: &'a TurnContext,
    log: &'a mut LogWriter<F>,
    store: &'a mut ReplicatedStore,
    sessions: &'a mut SessionTable,
    local: &'a Option<LocalSessions>,
}

impl LeaderRole {
    #[inline(always)]
    pub(in crate::pipeline) fn with<'a, F: LogDisk>(
        &'a mut self,
        owners: &'a mut Owners<F>,
    ) -> Orderer<'a, F> {
        let Owners { context, log, store, clients: ServedClients { sessions, local, .. } } = owners;
        Orderer { learners: &mut self.learners, context, log, store, sessions, local }
    }

    // Answers that are no transaction

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether an answer must leave before this transaction is applied.
    pub(super) fn has_waiting_before(&self, zxid: Zxid) -> bool {
        self.waiting.front().is_some_and(|waiting| waiting.after < zxid)
    }

    pub(super) fn answer_in_turn<F: LogDisk>(&mut self, owners: &mut Owners<F>, answer: LaterAnswer) {
        let Owners { context, store, .. } = owners;
        let is_sync = matches!(answer, LaterAnswer::Synced { .. });
        let round = is_sync.then(|| store.replication.node().sync_round()).flatten();
        if round.is_some() {
            store.replication.deliver(context, Event::Confirm);
        }
        self.waiting.push_back(Waiting { after: store.state.last_ordered(), round, answer });
    }

    /// Keeps a request of this server's clients, which has become the transaction `zxid`. A standalone server has no successor.
    #[inline]
    pub(super) fn keep(
        &mut self,
        context: &TurnContext,
        zxid: Zxid,
        request: impl FnOnce() -> PendingRequest,
    ) {
        if context.is_member() {
            self.ordered.push_back((zxid, request()));
        }
    }

    pub(super) fn forget_applied(&mut self, applied: Zxid) {
        self.ordered.drain(..self.ordered.partition_point(|(zxid, _)| *zxid <= applied));
    }

    /// When the role ends: takes all unanswered requests, as if this server had forwarded them to a leader that is gone. The next
    /// leader may have any prefix of their transactions.
    pub(super) fn take_unanswered(&mut self) -> Forwarded {
        let mut forwarded = Forwarded::default();
        for Waiting { after, answer, .. } in self.waiting.drain(..) {
            while let Some((_, request)) = self.ordered.pop_front_if(|(zxid, _)| *zxid <= after) {
                forwarded.push(request);
            }
            match answer.syncs() {
                Some(_) => drop(forwarded.sync(answer)),
                None => forwarded.answer_later(answer),
            }
        }
        self.ordered.drain(..).for_each(|(_, request)| forwarded.push(request));
        forwarded
    }

    /// Answers in turn; but while the log waits for free space, the requests of other sessions are not waited for.
    pub(super) fn answer_after_own<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        session: SessionId,
        answer: LaterAnswer,
    ) {
        let Owners { context, log, store, clients } = owners;
        let connection = answer.reply_to().connection;
        let overtakes = log.is_starved()
            && !store.state.has_pending_of(session)
            && self.waiting.iter().all(|queued| queued.answer.reply_to().connection != connection);
        if overtakes {
            clients.fanout.push_batch(store.state.tree());
            clients.answer_now(context, &store.state, answer);
        } else {
            self.answer_in_turn(owners, answer);
        }
    }

    /// Sends the answers whose preceding transactions are applied. Call it after pushing those transactions and before
    /// any later one, so that the lane keeps their order.
    pub(super) fn answer_waiting(
        &mut self,
        context: &TurnContext,
        store: &ReplicatedStore,
        clients: &mut ServedClients,
    ) {
        while let Some(waiting) =
            self.waiting.pop_front_if(|waiting| waiting.is_ready(&store.state, &store.replication))
        {
            clients.answer_now(context, &store.state, waiting.answer);
        }
    }

    // Learners' requests

    /// Queues a learner's request. False if learners have too much queued now, so that this one must be disconnected.
    #[must_use]
    #[inline]
    pub(in crate::pipeline) fn queue_request(
        &mut self,
        link: LinkId,
        request: BatchedRequest,
        bytes_max: usize,
    ) -> bool {
        self.learners.push(link, request, bytes_max);
        self.learners.requests.bytes() <= 2 * bytes_max
    }

    /// A learner's link is gone, and its queued requests with it.
    pub(in crate::pipeline) fn forget_learner(&mut self, link: LinkId) {
        if !Mutation::LostLearnerObeyed.is_on() {
            self.learners.requests.forget(link);
        }
    }

    /// Adds forwarded writes to the batch until they make `work_max`, and returns their work. Stops at a request that cannot be drafted
    /// or may be refused, which needs [`order_next_forwarded`](Self::order_next_forwarded).
    pub(in crate::pipeline) fn batch_forwarded<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        work_max: usize,
    ) -> usize {
        let mut work = 0;
        while work < work_max
            && let Some(queue) = self.learners.requests.current()
            && let LearnerRequest { link, ref request, is_left: false, is_shed: false, record: None } =
                queue[0]
            && !owners.store.memory.is_refusing()
            && let Some(op) = OpCode::from_i32(request.op)
            && let Some(draft) = owners.store.state.tree().draft(op, &request.body, &request.identities)
        {
            if work == 0 && op != OpCode::Multi {
                let bodies = queue.iter().take(work_max).map(|queued| &queued.request.body[..]);
                owners.store.state.tree().prefetch(bodies.filter_map(leading_buffer));
            }
            let (session, bytes) = (request.session, request.body.len());
            if self.with(owners).admit(session, Some(Owner::Learner(link)), op, bytes).is_err() {
                break;
            }
            let LearnerRequest { request, .. } = &self.learners.requests.pop().expect("it was drafted");
            owners.store.add_to_batch(
                &owners.context,
                (session, request.cxid, op),
                draft,
                (&request.body, &request.identities),
                None,
            );
            work += work_of(op, bytes);
            // The next learner's znodes are not prefetched yet.
            if bytes > GROUPED_BODY_BYTES_MAX || self.learners.requests.is_new_turn() {
                break;
            }
        }
        work
    }

    /// Orders the oldest request of the learner whose turn it is; returns its work, if there was one.
    pub(in crate::pipeline) fn order_next_forwarded<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
    ) -> Option<usize> {
        let queued = self.learners.requests.pop()?;
        self.with(owners).order_forwarded(&queued);
        Some(work_of_forwarded(&queued.request))
    }
}

impl<F: LogDisk> Orderer<'_, F> {
    #[inline]
    fn propose(&mut self, proposal: &Proposal<'_>) {
        self.store.propose(self.context, proposal);
    }

    fn refuse(&mut self, session: SessionId, cxid: Xid, code: ErrorCode) {
        self.propose(&Proposal::refusal(session, cxid, code));
    }

    fn order_forwarded(&mut self, queued: &LearnerRequest) {
        let LearnerRequest { link, ref request, is_left, is_shed, record } = *queued;
        let session = request.session;
        match record {
            // The last record counts, and that of a later move may be ordered already.
            Some(ResumeRecord::Move(server)) => {
                return self
                    .propose(&moves::record(session, if is_left { moves::NO_SERVER } else { server }));
            }
            Some(ResumeRecord::Timeout) => return self.log_longer_timeout(session),
            None => {}
        }
        let (cxid, owner) = (Xid(request.cxid), Owner::Learner(link));
        if request.op == ForwardedRequest::SYNC {
            return self.store.replication.deliver(self.context, Event::Sync { link });
        }
        if request.op == ForwardedRequest::MOVED {
            return self.order_moved(queued);
        }
        let op = OpCode::from_i32(request.op).unwrap_or(OpCode::Error);
        let is_known = op.is_write() || matches!(op, OpCode::CreateSession | OpCode::KEEPER);
        // A refusal is a transaction all the same: the learner waits for one (Q45).
        match self.admit(session, (!is_left).then_some(owner), op, request.body.len()) {
            Err(WriteRefusal::SessionMoved) => self.refuse(session, cxid, WriteRefusal::SessionMoved.code()),
            _ if !is_known => self.refuse(session, cxid, ErrorCode::UNIMPLEMENTED),
            _ if is_shed => self.refuse(session, cxid, WriteRefusal::ForwardedBacklog.code()),
            Err(refusal) => {
                self.context.counters.refused_for_space.add((refusal == WriteRefusal::FullDisk).into());
                self.refuse(session, cxid, refusal.code());
            }
            Ok(()) => {
                self.order_admitted(owner, (session, cxid, op), (&request.body, &request.identities), None)
            }
        }
    }

    /// The check that every write of a client passes, batched or not. `through` is `None` for a connection that the session has left.
    #[inline(always)]
    pub(super) fn admit(
        &mut self,
        session: SessionId,
        through: Option<Owner>,
        op: OpCode,
        bytes: usize,
    ) -> Result<(), WriteRefusal> {
        // Any server may close a session (`PrepRequestProcessor`, closeSession).
        let needs_owner = !matches!(op, OpCode::CreateSession | OpCode::CloseSession);
        if needs_owner && !through.is_some_and(|owner| self.may_write(session, owner)) {
            // Before anything else is found wrong with it: where the session is now, its client may wait for the answer to a
            // request with the same number, and this refusal alone is not taken for that (`claim_refused`).
            return Err(WriteRefusal::SessionMoved);
        }
        let state = &self.store.state;
        let has_space = !self.log.lacks_space(state.batch().bytes() + bytes, self.context.now_ms)
            || op == OpCode::CloseSession && self.log.has_space_to_close(state.tree().ephemerals_of(session));
        if has_space { Ok(()) } else { Err(WriteRefusal::FullDisk) }
    }

    /// Decodes and proposes an [admitted](Self::admit) write that is not batched.
    pub(super) fn order_admitted(
        &mut self,
        owner: Owner,
        (session, cxid, op): (SessionId, Xid, OpCode),
        (body, identities): (&[u8], &[Id<'static>]),
        reply_to: Option<ReplyAddress>,
    ) {
        self.store.state.reserve(body.len());
        let request = Request::decode(op, &mut Decoder::new(body));
        // A body that cannot be decoded takes a zxid all the same (C27), so that every request has one answer.
        let request = request.as_ref().map_err(|_| ErrorCode::MARSHALLING_ERROR);
        let proposal = Proposal { reply_to, session, cxid, op, request, identities };
        match (op, request) {
            (_, Ok(Request::CreateSession(timeout_ms))) => {
                self.sessions.track(session, *timeout_ms, self.context.clock.now_ms());
                self.learners.own(session, owner);
                self.propose(&Proposal { identities: &[], ..proposal });
            }
            (OpCode::CloseSession, _) => {
                self.propose(&proposal);
                self.sessions.closing(session);
            }
            (OpCode::KEEPER, _) => self.store.propose_keeper(self.context, self.log, &proposal, body),
            _ => self.propose(&proposal),
        }
    }

    /// An observer master has a write refused, or a move among its observers recorded ([`observers`](super::observers)).
    #[cold]
    fn order_moved(&mut self, queued: &LearnerRequest) {
        let BatchedRequest { session, cxid, .. } = queued.request;
        let is_record = moves::is_record(cxid);
        if is_record && (queued.is_left || self.learners.is_elsewhere(session, Owner::Learner(queued.link))) {
            self.propose(&moves::record(session, moves::NO_SERVER));
        } else if !is_record || self.sessions.is_alive(session, self.store.state.tree()) {
            self.refuse(session, Xid(cxid), WriteRefusal::SessionMoved.code());
        }
    }

    // Where sessions live

    /// Whether the session may write through `owner` (S12). A local session has no owner here: only its server knows it (S15).
    /// Nor does a closed session get one, which nothing would remove again.
    #[inline(always)]
    pub(super) fn may_write(&mut self, session: SessionId, owner: Owner) -> bool {
        if !self.context.is_member()
            || self.learners.is_at(session, owner)
            || Mutation::MovedSessionObeyed.is_on()
        {
            return true;
        }
        match (self.store.state.tree().sessions().contains(session), self.local) {
            (true, _) => self.learners.check_owner(session, owner),
            (false, Some(_)) => true,
            (false, None) => !self.learners.is_elsewhere(session, owner),
        }
    }

    /// The session lives on a connection of this server.
    pub(super) fn own_here(&mut self, session: SessionId) {
        if self.context.is_member() {
            self.learners.own(session, Owner::Here);
        }
    }

    /// Proposes the createSession of a session that lives on this server.
    pub(super) fn create_session(
        &mut self,
        session: SessionId,
        timeout_ms: i32,
        reply_to: Option<ReplyAddress>,
    ) {
        self.sessions.track(session, timeout_ms, self.context.clock.now_ms());
        self.own_here(session);
        self.propose(&Proposal {
            reply_to,
            ..Proposal::internal(session, &Request::CreateSession(timeout_ms))
        });
    }

    /// Revalidates a session that is resumed on a learner (S10). Returns whether it is alive.
    pub(in crate::pipeline) fn revalidate(
        &mut self,
        link: LinkId,
        session: SessionId,
        timeout_ms: i32,
    ) -> bool {
        let is_alive = self.sessions.is_alive(session, self.store.state.tree());
        if is_alive {
            // The connection that it may have here is closed with the next packet on it (`touch`), as with Apache's leader; if
            // that is the end of the session, it is answered like that of the owner.
            self.sessions.moved_away(session, timeout_ms, self.context.clock.now_ms());
            let is_move = moves::are_recorded(&self.store.replication)
                && self.learners.would_move(session, Owner::Learner(link));
            self.learners.own(session, Owner::Learner(link));
            self.learners.note_timeout(session, timeout_ms);
            if is_move {
                // An observer of Apache's may have no id.
                let server = self.store.replication.node().learner_at(link).unwrap_or(moves::NO_SERVER);
                self.learners.push_record(link, session, ResumeRecord::Move(server));
            }
            if grantable_timeout_ms(self.context, &self.store.state, session, timeout_ms) < timeout_ms {
                self.learners.push_record(link, session, ResumeRecord::Timeout);
            }
        } else if may_be_of_later_epoch(self.context, &self.store.state, self.sessions, session) {
            // This precedes the sync after which the learner answers its client.
            self.learners.push(link, empty_request(SessionId(0)), usize::MAX);
        }
        is_alive
    }

    /// Logs the longest timeout with which the session was resumed, if it is longer than the logged one (S3).
    /// So the logged timeout never shrinks, and a member that lags may grant the one that it knows. Without a
    /// zxid or disk space for the record, the client is [granted](grantable_timeout_ms) the logged timeout.
    ///
    /// The record is a second createSession, by which Apache's servers also replace the timeout. It would revive a closed session, so
    /// only the leader can decide on it.
    pub(super) fn log_longer_timeout(&mut self, session: SessionId) {
        if let Some(timeout_ms) = self.learners.longest_timeout_ms(session)
            && grantable_timeout_ms(self.context, &self.store.state, session, timeout_ms) < timeout_ms
            && self.sessions.is_alive(session, self.store.state.tree())
            && self.store.replication.node().next_zxid().is_some()
            && !self.log.lacks_space(0, self.context.now_ms)
        {
            // No learner must match the record with a client's request.
            let cxid = Xid(moves::request_number(moves::NO_SERVER));
            self.propose(&Proposal {
                cxid,
                ..Proposal::internal(session, &Request::CreateSession(timeout_ms))
            });
        }
    }

    /// A learner's session touches (S11). A session that has moved to another server since lives on too, by the timeout that it has
    /// there.
    ///
    /// Otherwise: 1. A client tries to resume on a paused server, times out, and resumes on this learner. 2. The
    /// paused server continues, reads the old request and owns the session. 3. The client's pings are answered, but
    /// its session expires.
    pub(in crate::pipeline) fn touch_forwarded(&mut self, link: LinkId, data: &[u8]) {
        let now_ms = self.context.clock.now_ms();
        self.learners.note_report(link, now_ms);
        for (session, timeout_ms) in touches(data) {
            if !self.sessions.is_alive(session, self.store.state.tree()) {
                continue;
            }
            if !self.learners.is_granted_elsewhere(session, Owner::Learner(link)) {
                self.learners.note_touch(session, link);
                self.sessions.track(session, timeout_ms, now_ms);
            } else if let Some(timeout_ms) = self.learners.timeout_ms(session)
                && !Mutation::OwnerAloneHeard.is_on()
            {
                self.sessions.track(session, timeout_ms, now_ms);
            }
        }
    }
}
