//! The role of a server that orders writes: a leader, or a standalone server.
//!
//! To *order* a request is to turn it into a transaction with the next zxid. [`order`](super::order) does
//! that for this server's own clients, and [`expiry`](super::expiry) for expired sessions. This file has the
//! rest:
//!
//! - **Answers without a transaction**, such as the reply to a sync. Each waits until the transactions that
//!   were ordered before it are applied, so that a session's replies keep their order.
//! - **Forwarded requests.** Each write that a learner forwards becomes exactly one transaction, in the order
//!   in which that learner sent it (row Q45). A refused write becomes an error transaction.
//! - **Session owners.** A session's *owner* is the server that has its connection. The leader accepts the
//!   session's writes only from that server (S12). The touches that learners report keep their sessions alive
//!   (S11).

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
    runtime::reply_address::ReplyAddress,
};
use std::collections::VecDeque;
use zkfast_mutation::Mutation;
use zkfast_wire::{
    Decoder, ErrorCode, Id, OpCode, Request, SessionId, Xid, Zxid,
    jute::leading_buffer,
    quorum::{BatchedRequest, ForwardedRequest, touches},
};
use zkfast_zab::{Event, LinkId, PingRound};

#[derive(Debug, Default)]
pub(in crate::pipeline) struct LeaderRole {
    /// Answers without a transaction, oldest first. Each waits until all earlier proposals are applied.
    waiting: VecDeque<Waiting>,
    /// The requests of this server's own clients whose transactions are not applied yet, oldest first. They
    /// are kept so that they can be sent to the next leader if this one steps down.
    ordered: VecDeque<(Zxid, PendingRequest)>,
    /// The queues of forwarded requests, and the owner of each session.
    pub(super) learners: LearnersClients,
}

#[derive(Debug)]
struct Waiting {
    /// The last transaction that was ordered before the request arrived.
    after: Zxid,
    /// For a sync: the round of pings in which a quorum must confirm that this server still leads. A deposed
    /// leader could otherwise answer from a stale tree.
    round: Option<PingRound>,
    answer: LaterAnswer,
}

impl Waiting {
    /// Whether the answer may be sent. The commit of a later transaction also proves that a quorum follows
    /// this leader, so a sync then needs no round of pings.
    fn is_ready(&self, state: &StateMachine, replication: &Replication) -> bool {
        let node = replication.node();
        self.after <= state.last_applied()
            && self
                .round
                .is_none_or(|round| self.after < node.committed() || node.leader().is_confirmed(round))
    }
}

/// Orders requests. It borrows the leader's table of session owners, and the parts of the pipeline that a
/// proposal needs.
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
    pub(in crate::pipeline) fn orderer<'a, F: LogDisk>(
        &'a mut self,
        owners: &'a mut Owners<F>,
    ) -> Orderer<'a, F> {
        let Owners { context, log, store, clients: ServedClients { sessions, local, .. } } = owners;
        Orderer { learners: &mut self.learners, context, log, store, sessions, local }
    }

    // Answers without a transaction

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether an answer must be sent before the transaction `zxid` is applied.
    pub(super) fn has_waiting_before(&self, zxid: Zxid) -> bool {
        self.waiting.front().is_some_and(|waiting| waiting.after < zxid)
    }

    /// Queues an answer after all transactions that are ordered so far. For a sync, it also requests that the
    /// quorum confirms this leader.
    pub(super) fn answer_in_turn<F: LogDisk>(&mut self, owners: &mut Owners<F>, answer: LaterAnswer) {
        let Owners { context, store, .. } = owners;
        let is_sync = matches!(answer, LaterAnswer::Synced { .. } | LaterAnswer::BackupSynced(_));
        let round = is_sync.then(|| store.replication.node().leader().sync_round()).flatten();
        if round.is_some() {
            store.replication.deliver(context, Event::Confirm);
        }
        self.waiting.push_back(Waiting { after: store.state.last_ordered(), round, answer });
    }

    /// Keeps a request of this server's own clients until its transaction `zxid` is applied, in case the
    /// leader changes. A standalone server keeps nothing, because no other leader can follow it.
    #[inline]
    pub(super) fn keep_for_next_leader(
        &mut self,
        context: &TurnContext,
        zxid: Zxid,
        request: impl FnOnce() -> PendingRequest,
    ) {
        if context.is_member {
            self.ordered.push_back((zxid, request()));
        }
    }

    pub(super) fn forget_applied(&mut self, applied: Zxid) {
        self.ordered.drain(..self.ordered.partition_point(|(zxid, _)| *zxid <= applied));
    }

    /// Takes all unanswered requests when the role ends, in their original order. The next leader may have
    /// any prefix of their transactions. That is also the situation of a learner that has lost its leader, so
    /// the requests are returned in a learner's form, as if they had been forwarded.
    pub(super) fn take_unanswered(&mut self) -> Forwarded {
        let mut forwarded = Forwarded::default();
        for Waiting { after, answer, .. } in self.waiting.drain(..) {
            while let Some((_, request)) = self.ordered.pop_front_if(|(zxid, _)| *zxid <= after) {
                forwarded.push(request);
            }
            match answer.sync_session() {
                Some(_) => drop(forwarded.sync(answer)),
                None => forwarded.answer_later(answer),
            }
        }
        self.ordered.drain(..).for_each(|(_, request)| forwarded.push(request));
        forwarded
    }

    /// Like [`answer_in_turn`](Self::answer_in_turn), with one exception. While the log waits for disk space,
    /// earlier transactions may not commit for a long time. The answer is then sent at once, unless its own
    /// session has a pending transaction, or its connection has an earlier answer waiting.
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

    /// Sends the answers whose earlier transactions are applied. Call it after those transactions are pushed
    /// into the lanes, and before any later one is, so that the client cores receive everything in order.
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

    // Forwarded requests

    /// Queues a request that a learner has forwarded. Above `bytes_max` for all learners together, large
    /// requests lose their bodies and will be refused. Returns false above twice that limit: the caller must
    /// then disconnect this learner.
    #[must_use]
    #[inline]
    pub(in crate::pipeline) fn queue_request(
        &mut self,
        link: LinkId,
        request: BatchedRequest,
        bytes_max: usize,
    ) -> bool {
        self.learners.push(link, request, bytes_max);
        self.learners.requests.bytes <= 2 * bytes_max
    }

    /// Drops the queued requests of a learner whose link has closed.
    pub(in crate::pipeline) fn forget_learner(&mut self, link: LinkId) {
        if !Mutation::LostLearnerObeyed.is_on() {
            self.learners.requests.forget(link);
        }
    }

    /// The fast path: adds forwarded writes to the batch until their [work](work_of) reaches `work_max`, and
    /// returns that work. It stops at a request that has no draft or may be refused. Such a request needs
    /// [`order_next_forwarded`](Self::order_next_forwarded).
    pub(in crate::pipeline) fn batch_forwarded<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        work_max: usize,
    ) -> usize {
        let mut work = 0;
        while work < work_max
            && let Some(queue) = self.learners.requests.current()
            && let LearnerRequest { link, ref request, has_moved: false, is_shed: false, record: None } =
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
            if self.orderer(owners).check_write(session, Some(Owner::Learner(link)), op, bytes).is_err() {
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
            // A long request ends the batch, which must fit into the log's reserved space. So does a change
            // of learner, because the next learner's znodes are not prefetched yet.
            if bytes > GROUPED_BODY_BYTES_MAX || self.learners.requests.is_new_turn() {
                break;
            }
        }
        work
    }

    /// The general path: orders the oldest request of the learner whose turn it is. Returns its work, or
    /// `None` if no request is queued.
    pub(in crate::pipeline) fn order_next_forwarded<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
    ) -> Option<usize> {
        let queued = self.learners.requests.pop()?;
        self.orderer(owners).order_forwarded(&queued);
        Some(work_of_forwarded(&queued.request))
    }
}

impl<F: LogDisk> Orderer<'_, F> {
    #[inline]
    fn propose(&mut self, proposal: &Proposal<'_>) {
        self.store.propose(self.context, proposal);
    }

    /// Proposes an error transaction. The learner that forwarded the request answers its client when it
    /// applies that transaction.
    fn refuse(&mut self, session: SessionId, cxid: Xid, code: ErrorCode) {
        self.propose(&Proposal::refusal(session, cxid, code));
    }

    /// Handles one entry of a learner's queue: a record that the leader has queued for a resumed session, a
    /// sync, an observer master's notice of a move, or a client's write.
    fn order_forwarded(&mut self, queued: &LearnerRequest) {
        let LearnerRequest { link, ref request, has_moved, is_shed, record } = *queued;
        let session = request.session;
        match record {
            // If the session has moved again since, the record of that later move may be ordered already. The
            // last record in the log decides which server has the session, so a late one names no server.
            Some(ResumeRecord::Move(server)) => {
                return self
                    .propose(&moves::record(session, if has_moved { moves::NO_SERVER } else { server }));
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
        // A refused request also becomes a transaction, because the learner expects one for each request
        // (Q45).
        match self.check_write(session, (!has_moved).then_some(owner), op, request.body.len()) {
            Err(WriteRefusal::SessionMoved) => self.refuse(session, cxid, WriteRefusal::SessionMoved.code()),
            _ if !is_known => self.refuse(session, cxid, ErrorCode::UNIMPLEMENTED),
            _ if is_shed => self.refuse(session, cxid, WriteRefusal::ForwardedBacklog.code()),
            Err(refusal) => {
                self.context.counters.refused_for_space.add((refusal == WriteRefusal::FullDisk).into());
                self.refuse(session, cxid, refusal.code());
            }
            Ok(()) => {
                self.order_checked(owner, (session, cxid, op), (&request.body, &request.identities), None)
            }
        }
    }

    /// Checks that the write comes from its session's owner, and that the log has space for it. Every write
    /// of a client passes this check, on both paths. `through` is the server that sent the write, or `None`
    /// if the session has left that connection since.
    ///
    /// The error is [`WriteRefusal::SessionMoved`] or [`WriteRefusal::FullDisk`].
    #[inline(always)]
    pub(super) fn check_write(
        &mut self,
        session: SessionId,
        through: Option<Owner>,
        op: OpCode,
        bytes: usize,
    ) -> Result<(), WriteRefusal> {
        // Any server may close a session (`PrepRequestProcessor`, closeSession).
        let needs_owner = !matches!(op, OpCode::CreateSession | OpCode::CloseSession);
        if needs_owner && !through.is_some_and(|owner| self.may_write(session, owner)) {
            // This check must come first. On the session's new server, the client may be waiting for another
            // request with the same xid. That server would take any other error as the answer to that
            // request. It recognizes only SESSIONMOVED as the answer to an older request (`claim_refused`).
            return Err(WriteRefusal::SessionMoved);
        }
        let state = &self.store.state;
        // A closeSession may use the space that is reserved for it, so that the session's locks are released.
        let has_space = !self.log.lacks_space(state.batch.bytes() + bytes, self.context.now_ms)
            || op == OpCode::CloseSession && self.log.has_space_to_close(state.tree().ephemerals_of(session));
        if has_space { Ok(()) } else { Err(WriteRefusal::FullDisk) }
    }

    /// The general path: decodes and proposes a write that has passed [`check_write`](Self::check_write).
    pub(super) fn order_checked(
        &mut self,
        owner: Owner,
        (session, cxid, op): (SessionId, Xid, OpCode),
        (body, identities): (&[u8], &[Id<'static>]),
        reply_to: Option<ReplyAddress>,
    ) {
        self.store.state.reserve(body.len());
        let request = Request::decode(op, &mut Decoder::new(body));
        // A body that cannot be decoded becomes an error transaction (C27), so that every request gets
        // exactly one answer.
        let request = request.as_ref().map_err(|_| ErrorCode::MARSHALLING_ERROR);
        let proposal = Proposal { reply_to, session, cxid, op, request, identities };
        match (op, request) {
            (_, Ok(Request::CreateSession(timeout_ms))) => {
                self.sessions.track(session, *timeout_ms, self.context.clock.now_ms());
                self.learners.set_owner(session, owner);
                self.propose(&Proposal { identities: &[], ..proposal });
            }
            (OpCode::CloseSession, _) => {
                self.propose(&proposal);
                self.sessions.begin_close(session);
            }
            (OpCode::KEEPER, _) => self.store.propose_keeper(self.context, self.log, &proposal, body),
            _ => self.propose(&proposal),
        }
    }

    /// Handles a notice from an observer master, which tracks the sessions of its own
    /// [`observers`](super::observers). The master asks the leader either to refuse a write of a session that
    /// has moved, or to log a session's move among the master and its observers. Both become a SESSION_MOVED
    /// error transaction.
    ///
    /// If the session has left that master since, the record names no server. The move of a session that has
    /// ended is not logged.
    #[cold]
    fn order_moved(&mut self, queued: &LearnerRequest) {
        let BatchedRequest { session, cxid, .. } = queued.request;
        let is_record = moves::is_record(cxid);
        if is_record && (queued.has_moved || self.learners.is_elsewhere(session, Owner::Learner(queued.link)))
        {
            self.propose(&moves::record(session, moves::NO_SERVER));
        } else if !is_record || self.sessions.is_alive(session, self.store.state.tree()) {
            self.refuse(session, Xid(cxid), WriteRefusal::SessionMoved.code());
        }
    }

    // Session owners

    /// Whether the session may write through the server `owner` (S12). A live session without an owner gets
    /// this one.
    ///
    /// Two kinds of session get no owner. A local session is known only to its own server (S15). A closed
    /// session would stay in the table of owners for ever, because nothing would remove it again.
    #[inline(always)]
    pub(super) fn may_write(&mut self, session: SessionId, owner: Owner) -> bool {
        if !self.context.is_member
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

    /// Makes this server the session's owner. A standalone server tracks no owners.
    pub(super) fn own_here(&mut self, session: SessionId) {
        if self.context.is_member {
            self.learners.set_owner(session, Owner::Here);
        }
    }

    /// Proposes the createSession for a client of this server, and starts the session's timeout.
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

    /// Revalidates a session that a client resumes on the learner at `link` (S10), and returns whether the
    /// session is alive. If so, that learner becomes its owner, and the records of the move and of a longer
    /// timeout are queued if they are needed.
    pub(in crate::pipeline) fn revalidate(
        &mut self,
        link: LinkId,
        session: SessionId,
        timeout_ms: i32,
    ) -> bool {
        let is_alive = self.sessions.is_alive(session, self.store.state.tree());
        if is_alive {
            // The session may still have a connection to this server. As on Apache's leader, that connection
            // is closed when its next packet arrives (`touch`). If that packet is a closeSession, it is
            // answered as if it came from the owner.
            let now_ms = self.context.clock.now_ms();
            self.sessions.track(session, timeout_ms, now_ms);
            self.sessions.note_elsewhere(session, now_ms);
            let is_move = moves::are_recorded(&self.store.replication)
                && self.learners.would_move(session, Owner::Learner(link));
            self.learners.set_owner(session, Owner::Learner(link));
            self.learners.note_timeout(session, timeout_ms);
            if is_move {
                // An Apache observer may have no server id.
                let server =
                    self.store.replication.node().learners().server_at(link).unwrap_or(moves::NO_SERVER);
                self.learners.push_record(link, session, ResumeRecord::Move(server));
            }
            if grantable_timeout_ms(self.context, &self.store.state, session, timeout_ms) < timeout_ms {
                self.learners.push_record(link, session, ResumeRecord::Timeout);
            }
        } else if may_be_of_later_epoch(self.context, &self.store.state, self.sessions, session) {
            // This leader may be deposed without knowing it, and a newer leader may have created the session.
            // So an empty transaction is queued, whose commit proves that there is no newer leader. It
            // precedes the sync after which the learner reports the session as expired.
            self.learners.push(link, empty_request(SessionId(0)), usize::MAX);
        }
        is_alive
    }

    /// Logs the longest timeout with which the session was resumed, if that is longer than the logged one
    /// (S3). The logged timeout therefore never shrinks, and a member that lags can safely grant the one that
    /// it knows. If there is no zxid or no disk space for the record, the client is
    /// [granted](grantable_timeout_ms) only the logged timeout.
    ///
    /// The record is a second createSession, from which Apache's servers also take the new timeout. Such a
    /// record would revive a closed session. Only the leader knows whether a close is in flight, so only the
    /// leader may decide to log it.
    pub(super) fn log_longer_timeout(&mut self, session: SessionId) {
        if let Some(timeout_ms) = self.learners.longest_timeout_ms(session)
            && grantable_timeout_ms(self.context, &self.store.state, session, timeout_ms) < timeout_ms
            && self.sessions.is_alive(session, self.store.state.tree())
            && self.store.replication.node().next_zxid().is_some()
            && !self.log.lacks_space(0, self.context.now_ms)
        {
            // No client uses this xid, so no learner takes the record for the answer to a request.
            let cxid = Xid(moves::request_number(moves::NO_SERVER));
            self.propose(&Proposal {
                cxid,
                ..Proposal::internal(session, &Request::CreateSession(timeout_ms))
            });
        }
    }

    /// Renews the deadlines of the sessions that a learner reports as active (S11). A touch also counts if
    /// another server has become the session's owner since. The session then keeps the timeout that it has on
    /// that server.
    ///
    /// If only the owner's touches counted, a live session could expire:
    ///
    /// 1. A client tries to resume its session on a paused server, times out, and resumes it on this learner.
    /// 2. The paused server continues, reads the old request, and becomes the owner.
    /// 3. This learner answers the client's pings, but the leader ignores its touches.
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
                && !Mutation::OnlyOwnerTouches.is_on()
            {
                self.sessions.track(session, timeout_ms, now_ms);
            }
        }
    }
}
