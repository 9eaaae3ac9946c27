//! Dispatches the client cores' submissions according to this server's role.
//!
//! A **submission** is a message in a lane from a client core, usually a client's request. An answer is sent
//! **in turn** if it follows the answers to all earlier requests on this server.

use super::{ServingRole, learner::refusal_of, learners::Owner, moves};
use crate::{
    metrics::{four_letter::Needs, snapshot::SessionsDump},
    pipeline::{
        context::TurnContext,
        disk::log_writer::CLOSE_RECORD_BYTES,
        options::LogDisk,
        owners::Owners,
        pause::WriteRefusal,
        replication::admission,
        sessions::{
            SessionTable,
            local_sessions::creates_ephemerals,
            requests::{LaterAnswer, PendingRequest, request_of},
            served_clients::{ServedClients, grantable_timeout_ms, may_be_of_later_epoch},
        },
        store::{
            ReplicatedStore,
            state::{Proposal, StateMachine},
        },
    },
    runtime::{
        delivery::{CloseReason, Delivery},
        gather::Gather,
        read_handle::{ReadHandle, ReadHandleKind, ReadHandleRequest},
        reply_address::ConnectionId,
        submission::{Submission, Touched, Write},
    },
};
use std::sync::Arc;
use zkfast_mutation::Mutation;
use zkfast_tree::session;
use zkfast_wire::{ErrorCode, OpCode, SessionId, Xid, quorum::BorrowedRequest};
use zkfast_zab::LinkId;

/// Whether the submission came over a connection that its client has replaced. It would be applied after newer
/// requests.
fn is_abandoned(sessions: &SessionTable, submission: &Submission) -> bool {
    match submission {
        _ if Mutation::LeftConnectionObeyed.is_on() => false,
        Submission::Write(write) => sessions.has_left(write.reply_to.connection),
        Submission::Sync { reply_to, .. } | Submission::GetEphemerals { reply_to, .. } => {
            sessions.has_left(reply_to.connection)
        }
        _ => false,
    }
}

/// Whether the touch came over an earlier connection of its session. Such a touch must not change the
/// deadline.
fn is_stale(sessions: &SessionTable, touch: &Touched) -> bool {
    sessions.connection(touch.session).is_some_and(|current| current != touch.connection)
}

#[inline(always)]
fn take_write(slot: &mut Option<Submission>) -> PendingRequest {
    let Some(Submission::Write(write)) = slot.take() else { unreachable!("a write") };
    PendingRequest::Write(write)
}

impl ServingRole {
    /// Dispatches a submission by role:
    ///
    /// | submission | leader | learner | read-only server |
    /// |---|---|---|---|
    /// | write | orders it | forwards it | refuses it (S16) |
    /// | new session | orders it | forwards it | refuses it |
    /// | resumed session | accepts it if it is alive | forwards it | closes the connection |
    /// | `sync` | answers in turn | forwards it | never gets one: the client core refuses it |
    /// | getEphemerals | answers in turn | answers in turn | answers at once |
    /// | touch | renews the deadline | reports it to the leader | ignores it: no session expires |
    ///
    /// A lost connection counts as its session's last touch, and is removed from the session table.
    ///
    /// An idle server drops all of these, and a suspended one takes only touches. Requests that were
    /// submitted in an earlier role are dropped too, because their connections are closed. Messages between
    /// cores are handled in every role. [`submit_local`](Self::submit_local) handles local sessions.
    pub(in crate::pipeline) fn submit<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        core: usize,
        submission: Submission,
    ) {
        if is_abandoned(&owners.clients.sessions, &submission) {
            return;
        }
        if matches!(submission, Submission::Gone { .. } | Submission::Closed { .. }) {
            // Touches have a lane of their own. Take them first, or an older one could follow the last one.
            self.take_touches(owners);
        }
        // Until a core has confirmed the end of the previous role, its requests belong to that role.
        let is_served =
            !owners.clients.fanout.awaits_stop_ack(core) && !matches!(self, Self::Suspended(_) | Self::Idle);
        // Check the password first, whichever server decides about the session (S2). While an operator closes
        // a session, only the password of that reservation is valid.
        if let Submission::ResumeSession { connection, session, password, .. }
        | Submission::CheckStranded { connection, session, password } = submission
            && is_served
        {
            match owners.clients.sessions.reserved_password(session) {
                Some(reserved) if reserved != password => {
                    return owners.clients.fanout.close(connection, CloseReason::Undecided);
                }
                None if session::password(session) != password => {
                    return owners.clients.fanout.send(connection, Delivery::Refused { connection });
                }
                Some(_) | None => {}
            }
        }
        let submission = if owners.clients.local.is_some() && is_served {
            let Some(submission) = self.submit_local(owners, submission) else { return };
            submission
        } else {
            submission
        };
        match submission {
            Submission::Closed { connection } => owners.clients.sessions.note_closed(connection),
            Submission::Gather(gather) => self.gather(owners, gather),
            Submission::Gathered(gather) => owners.clients.return_gathered(owners.store.state.tree(), gather),
            Submission::ReadHandle(request) => self.grant_read_handle(owners, request),
            Submission::StopAck => owners.clients.fanout.note_stop_ack(core),
            Submission::StartedOver => self.reinstate_evicted_core(owners, core),
            Submission::Touch(touched) => {
                self.submit_touches(&owners.store.state, &mut owners.clients, core, touched)
            }
            _ if !is_served => {}

            Submission::Write(write) => match self {
                Self::Leader(leader) => leader.order_write(owners, &write),
                Self::Learner(learner) => learner.forwarder(owners).forward_write(write),
                Self::Suspended(_) | Self::ReadOnly | Self::Idle => {
                    let answer =
                        LaterAnswer::Failed { reply_to: write.reply_to, code: WriteRefusal::ReadOnly.code() };
                    self.answer_in_turn(owners, answer);
                }
            },
            Submission::OpenSession { connection, timeout_ms } => match self {
                Self::Leader(leader) => leader.open_session(owners, connection, timeout_ms),
                Self::Learner(learner) => learner.forwarder(owners).forward_open(connection, timeout_ms),
                Self::Suspended(_) | Self::ReadOnly | Self::Idle => {
                    owners.clients.fanout.send(connection, Delivery::NotReadOnly { connection });
                }
            },
            Submission::ResumeSession { connection, session, timeout_ms, .. } => {
                self.resume_session(owners, connection, session, timeout_ms);
            }
            Submission::CheckStranded { connection, session, .. } => {
                self.refuse_stranded(owners, connection, session)
            }
            Submission::Sync { .. } if !self.is_established() => {}
            Submission::Sync { reply_to, session } => {
                self.answer_in_turn(owners, LaterAnswer::Synced { reply_to, session })
            }
            Submission::GetEphemerals { reply_to, session, prefix } => {
                if self.is_leader() {
                    owners.store.admission.admit(admission::list_bytes(owners.store.state.tree(), session));
                }
                self.answer_in_turn(owners, LaterAnswer::Ephemerals { reply_to, session, prefix });
            }

            Submission::Gone { connection, session, heard } => {
                self.touch(&owners.store.state, &mut owners.clients, heard.as_slice());
                owners.clients.sessions.disconnect(session, connection);
            }
        }
    }

    /// The fast path of [`submit`](Self::submit), which needs no event of its own: a leader adds a drafted
    /// write to its batch, and a learner passes a write to `send`. A member takes the write out of `slot`, to
    /// resubmit it after a leader change. Returns false, and leaves the submission in `slot`, in any other
    /// case.
    #[inline]
    pub(in crate::pipeline) fn submit_fast<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        core: usize,
        slot: &mut Option<Submission>,
        send: impl FnOnce(LinkId, BorrowedRequest<'_>),
    ) -> bool {
        let (Some(Submission::Write(write)), clients) = (&mut *slot, &owners.clients) else { return false };
        let changes_local_session = clients.local.as_ref().is_some_and(|local| {
            local.contains(write.session)
                && (write.op == OpCode::CloseSession || creates_ephemerals(write.op, &write.body))
        });
        if changes_local_session
            || clients.fanout.awaits_stop_ack(core)
            || clients.sessions.has_left(write.reply_to.connection)
        {
            return false;
        }
        match self {
            Self::Leader(leader) => {
                let Some(zxid) = leader.batch_write(owners, write) else { return false };
                leader.keep_for_next_leader(&owners.context, zxid, || take_write(slot));
                true
            }
            Self::Learner(learner) if refusal_of(&owners.store, write).is_none() => {
                let Some(link) = owners.store.replication.node().upstream().serving_link() else {
                    return false;
                };
                learner.forwarder(owners).note_write(write.session);
                send(link, request_of(write));
                learner.forwarded.push(take_write(slot));
                true
            }
            Self::Learner(_) | Self::Suspended(_) | Self::ReadOnly | Self::Idle => false,
        }
    }

    /// Submits the oldest request that was held during a leader change. Returns whether there was one.
    pub(in crate::pipeline) fn submit_held<F: LogDisk>(&mut self, owners: &mut Owners<F>) -> bool {
        let Some(pending) = owners.clients.held.pop_front() else { return false };
        match pending {
            PendingRequest::Write(write) => {
                self.submit(owners, write.reply_to.connection.core.into(), Submission::Write(write))
            }
            PendingRequest::Open { session, connection, timeout_ms } => {
                // The session gets a new id; no client has seen this one.
                owners.clients.sessions.forget(session);
                let submission = Submission::OpenSession { connection, timeout_ms };
                self.submit(owners, connection.core.into(), submission);
            }
            PendingRequest::Upgrade { session, timeout_ms } => self.make_global(owners, session, timeout_ms),
            PendingRequest::Resume { session, connection, timeout_ms } => {
                // The password was verified before the request was forwarded.
                let password = session::password(session);
                let submission = Submission::ResumeSession { connection, session, password, timeout_ms };
                self.submit(owners, connection.core.into(), submission);
            }
            // The client has left that connection, so it needs no answer.
            PendingRequest::Later(answer)
                if owners.clients.sessions.has_left(answer.reply_to().connection) => {}
            PendingRequest::Later(answer) => self.answer_in_turn(owners, answer),
        }
        true
    }

    // Touches

    /// Touches are the only client submissions that are accepted during a suspension.
    fn submit_touches(
        &mut self,
        state: &StateMachine,
        clients: &mut ServedClients,
        core: usize,
        mut touched: Vec<Touched>,
    ) {
        if clients.fanout.awaits_stop_ack(core) || matches!(self, Self::Idle) {
            return;
        }
        if let Some(local) = &mut clients.local {
            touched.retain(|touch| !is_stale(&clients.sessions, touch) && !local.touch(touch));
        }
        self.touch(state, clients, &touched);
    }

    fn touch(&mut self, state: &StateMachine, clients: &mut ServedClients, touched: &[Touched]) {
        match self {
            Self::Leader(leader) => leader.touch(state, clients, touched),
            Self::Learner(learner) => learner.touch(&clients.sessions, touched),
            Self::Suspended(suspension) => suspension.learner.touch(&clients.sessions, touched),
            Self::ReadOnly | Self::Idle => {}
        }
    }

    /// Takes the session touches from their lanes. Unlike requests, they are also taken during a pause.
    pub(in crate::pipeline) fn take_touches<F: LogDisk>(&mut self, owners: &mut Owners<F>) {
        (0..owners.clients.fanout.core_count()).for_each(|core| self.take_touches_of(owners, core));
    }

    fn take_touches_of<F: LogDisk>(&mut self, owners: &mut Owners<F>, core: usize) {
        let Owners { context, store, clients, .. } = owners;
        while let Some(mut touched) = clients.fanout.next_touches(core, || context.clock.now_ms()) {
            touched.retain(|touch| {
                !touch.is_copy || clients.sessions.connection(touch.session) == Some(touch.connection)
            });
            self.submit_touches(&store.state, clients, core, touched);
        }
    }

    /// Takes the touches, and returns whether no core has more. While the pipeline is paused, the lanes fill
    /// up and the cores keep the newest touches. The cores get one tick to send those.
    pub(in crate::pipeline) fn take_all_touches<F: LogDisk>(&mut self, owners: &mut Owners<F>) -> bool {
        let (now_ms, tick_ms) = (owners.context.now_ms, owners.context.options.tick_ms);
        let mut has_all = true;
        for core in 0..owners.clients.fanout.core_count() {
            let is_complete = owners.clients.fanout.has_all_touches(core);
            self.take_touches_of(owners, core);
            has_all &= is_complete || !owners.clients.fanout.request_touches(core, now_ms, tick_ms.into());
        }
        has_all || Mutation::TouchesUnawaited.is_on()
    }

    // Messages between the cores

    /// Adds the pipeline's data to a four-letter command, and passes the command to all client cores.
    fn gather<F: LogDisk>(&self, owners: &mut Owners<F>, gather: Arc<Gather>) {
        let tree = owners.store.state.tree();
        match gather.word().needs() {
            Needs::Sessions => {
                let dump = self.sessions_dump(owners, &gather);
                let listed: usize = dump.ephemerals.iter().map(|(_, paths)| paths.len()).sum();
                gather.set_omitted_ephemerals(tree.ephemerals_count() - listed);
                gather.add_sessions(dump);
            }
            Needs::Digests => {
                let digests = tree.digest_log().map(|logged| (logged.zxid, logged.digest));
                gather.add_digests(digests.collect());
            }
            Needs::Numbers | Needs::Connections | Needs::Watches => {}
        }
        owners.clients.fanout.gather(gather);
    }

    /// The sessions by deadline, and their ephemerals, for the command `dump` (row O83). It copies only ids
    /// and paths, so 100,000 sessions block the pipeline for a few milliseconds. Paths beyond the memory
    /// budget are omitted.
    fn sessions_dump<F: LogDisk>(&self, owners: &Owners<F>, gather: &Gather) -> SessionsDump {
        let Owners { context, store, clients: ServedClients { sessions, .. }, .. } = owners;
        let tree = store.state.tree();
        // The zero of the server's clock, in milliseconds since 1970.
        let begin_ms = context.wall_ms - context.now_ms.cast_signed();
        let fits = |path: &&str| gather.take_bytes(path.len() + 2 * size_of::<String>());
        let paths = |session| tree.ephemerals_of(session).take_while(fits).map(str::to_owned).collect();
        let global = self.is_learner().then(|| {
            let mut sessions: Vec<_> = tree.sessions().iter().collect();
            sessions.sort_unstable();
            sessions
        });
        SessionsDump {
            global,
            expiring: sessions
                .deadlines()
                .map(|(deadline_ms, sessions)| (deadline_ms + begin_ms, sessions))
                .collect(),
            ephemerals: tree
                .ephemeral_owners()
                .into_iter()
                .map(|session| (session, paths(session)))
                .collect(),
        }
    }

    /// Gives another thread, such as the AdminServer, read access to the tree or the log.
    ///
    /// A member without a leader refuses, because its tree may contain uncommitted transactions. In read-only
    /// mode it grants the handles that need no committed state.
    fn grant_read_handle<F: LogDisk>(&mut self, owners: &mut Owners<F>, request: Arc<ReadHandleRequest>) {
        // A server without other voters has applied every acknowledged write, even while its disk is full.
        let has_other_voters =
            owners.context.is_member && !owners.store.replication.node().ensemble().is_only_voter();
        if request.wanted() == ReadHandleKind::Synced && self.is_established() && has_other_voters {
            return self.answer_in_turn(owners, LaterAnswer::BackupSynced(request));
        }
        let Owners { log, store: ReplicatedStore { state, replication, .. }, .. } = owners;
        let allows_uncommitted = matches!(
            request.wanted(),
            ReadHandleKind::Reader | ReadHandleKind::Snapshot | ReadHandleKind::Synced
        );
        let may_lend = self.is_established() || allows_uncommitted && matches!(self, Self::ReadOnly);
        request.lend(may_lend.then(|| match request.wanted() {
            ReadHandleKind::Reader => ReadHandle::Reader(state.reader()),
            ReadHandleKind::Snapshot | ReadHandleKind::CommittedSnapshot => {
                ReadHandle::Snapshot(state.snapshot())
            }
            ReadHandleKind::CommittedLog => {
                let through = state.last_applied().min(log.durable());
                ReadHandle::CommittedLog { floor: replication.node().data().history_floor(), through }
            }
            ReadHandleKind::Synced => ReadHandle::Synced(state.last_applied()),
        }));
    }

    /// Gives a new reader to a client core that was evicted for stalling. The core has reported that it runs
    /// again, and that it has closed its connections.
    fn reinstate_evicted_core<F: LogDisk>(&mut self, owners: &mut Owners<F>, core: usize) {
        let Owners { context, store, clients, .. } = owners;
        // The new reader includes this turn's transactions, so they must not be delivered to the core again.
        clients.fanout.push_batch(store.state.tree());
        if !clients.fanout.reinstate(core, store.state.applied_bytes) {
            return;
        }
        clients.sessions.forget_core(core);
        self.end_suspension(context, clients, "a client core starts over");
        let reader = store.state.reader_of(core as u16);
        let delivery = match self {
            Self::Leader(_) if !context.leader_serves => Delivery::Tree(reader),
            Self::Leader(_) | Self::Learner(_) => Delivery::Serve(reader),
            Self::ReadOnly => Delivery::ServeReadOnly(reader),
            Self::Suspended(_) | Self::Idle => Delivery::Tree(reader),
        };
        clients.fanout.send_to_core(core, delivery);
    }

    // Session resumption (C9, C10, S10)

    /// Resumes a session on a new connection. The password is already verified.
    fn resume_session<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        connection: ConnectionId,
        session: SessionId,
        timeout_ms: i32,
    ) {
        let Owners { context, log, store, clients } = owners;
        match self {
            Self::Leader(_) if !clients.sessions.is_alive(session, store.state.tree()) => {
                self.refuse_session(owners, connection, session);
            }
            Self::Leader(leader) => {
                if moves::are_recorded(&store.replication) && leader.learners.would_move(session, Owner::Here)
                {
                    if log.lacks_space(0, context.now_ms)
                        && !log.has_space_to_close(store.state.tree().ephemerals_of(session))
                    {
                        return clients.fanout.close(connection, CloseReason::NoSpace);
                    }
                    store.propose(context, &moves::record(session, context.options.server_id));
                }
                clients.close_earlier_connection(session, connection);
                clients.sessions.track(session, timeout_ms, context.clock.now_ms());
                clients.sessions.attach_resumed(session, connection, timeout_ms);
                leader.orderer(owners).own_here(session);
                leader.learners.note_timeout(session, timeout_ms);
                leader.orderer(owners).log_longer_timeout(session);
                self.confirm_resumed(owners, connection, session, timeout_ms);
            }
            Self::Learner(learner) => {
                learner.forwarder(owners).forward_resume(connection, session, timeout_ms)
            }
            // Apache reports an unknown session as expired (`ReadOnlyZooKeeperServer.validateSession`). But the other
            // servers may have created it during the partition.
            Self::ReadOnly => clients.fanout.close(connection, CloseReason::ReadOnly),
            Self::Suspended(_) | Self::Idle => {}
        }
    }

    /// Handles the leader's answer to a revalidation.
    pub(in crate::pipeline) fn revalidated<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        session: SessionId,
        is_alive: bool,
    ) {
        let Self::Learner(learner) = self else { return };
        let Some((connection, timeout_ms)) = learner.forwarded.revalidated(session) else { return };
        if !is_alive {
            return self.refuse_session(owners, connection, session);
        }
        if learner.observers.has_left(session, Owner::Here) {
            return owners.clients.fanout.close(connection, CloseReason::SessionMoved);
        }
        // Another connection may have resumed the session concurrently.
        owners.clients.close_earlier_connection(session, connection);
        owners.clients.sessions.attach_resumed(session, connection, timeout_ms);
        // The leader restarted the timeout with its answer, but the client can send nothing before ours.
        learner.forwarded.touch(session, timeout_ms);
        self.confirm_resumed(owners, connection, session, timeout_ms);
    }

    /// Completes the client's handshake, and confirms the resumption once the session's earlier requests are
    /// applied here. Clients rely on that: a lock recipe looks for the node that it may have created.
    fn confirm_resumed<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        connection: ConnectionId,
        session: SessionId,
        timeout_ms: i32,
    ) {
        let Owners { context, store: ReplicatedStore { state, .. }, clients, .. } = owners;
        let answer = LaterAnswer::Resumed { connection, session, timeout_ms };
        if Mutation::WelcomedEarly.is_on() {
            return clients.answer_now(context, state, answer);
        }
        // A longer timeout than the committed one can be granted only after its record.
        if clients.is_known(state, session)
            && grantable_timeout_ms(context, state, session, timeout_ms) == timeout_ms
        {
            clients.fanout.send(connection, Delivery::Revalidated { connection, session, timeout_ms });
        }
        self.answer_after_own(owners, session, answer);
    }

    /// Answers a *stranded* client: one that has seen a later zxid than this server has, for its whole
    /// timeout. A sole voter may have lost the other server lines by mistake, so it does not decide about a
    /// session that another server has created (S1).
    fn refuse_stranded<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        connection: ConnectionId,
        session: SessionId,
    ) {
        let Owners { context, store, clients, .. } = owners;
        // The top byte of a session id is the low byte of its creator's server id.
        let is_own = session.0.to_be_bytes()[0] == context.options.server_id.0.to_le_bytes()[0];
        if context.is_member && store.replication.node().ensemble().is_only_voter() && !is_own {
            return clients.fanout.close(connection, CloseReason::Undecided);
        }
        log::info!(
            "The client of session {session} has been ahead of this server for its whole timeout. Unless the \
             leader has that session, it is reported as expired (expireClientsAhead)"
        );
        self.refuse_session(owners, connection, session);
    }

    /// Reports a session as expired, once its close is committed.
    ///
    /// Otherwise: 1. A partitioned leader proposes the close and notifies the client. 2. The others elect a leader
    /// that keeps the session. 3. The client, in a new session, finds its lock node and assumes that it holds the
    /// lock. 4. The old session expires, and a second client gets the lock.
    fn refuse_session<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        connection: ConnectionId,
        session: SessionId,
    ) {
        let Owners { context, log, store, clients } = owners;
        let answer = LaterAnswer::Ended { connection, session };
        let may_be_newer = may_be_of_later_epoch(context, &store.state, &clients.sessions, session);
        if may_be_newer && self.is_leader() {
            if log.lacks_space(0, context.now_ms) {
                return clients.fanout.close(connection, CloseReason::Undecided);
            }
            // An empty transaction, whose commit proves that no newer leader has created the session.
            store.propose(context, &Proposal::refusal(SessionId(0), Xid(0), ErrorCode::UNIMPLEMENTED));
            return self.answer_in_turn(owners, answer);
        }
        // A local session that is being upgraded is in no table for a moment.
        let is_certain =
            !may_be_newer && !store.state.tree().sessions().contains(session) && clients.local.is_none();
        if is_certain || Mutation::ExpiryReportedEarly.is_on() {
            clients.answer_now(context, &store.state, answer);
        } else {
            self.answer_after_own(owners, session, answer);
        }
    }

    /// Like `answer_in_turn`, but on a leader with a full disk the answer waits only for this session.
    fn answer_after_own<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        session: SessionId,
        answer: LaterAnswer,
    ) {
        match self {
            Self::Leader(leader) => leader.answer_after_own(owners, session, answer),
            Self::Learner(_) | Self::Suspended(_) | Self::ReadOnly | Self::Idle => {
                self.answer_in_turn(owners, answer)
            }
        }
    }

    // Local sessions (S15)

    /// Handles a submission of a local session. Returns any other submission, for the caller to handle.
    fn submit_local<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        submission: Submission,
    ) -> Option<Submission> {
        let ServedClients { local: Some(local), sessions, fanout, .. } = &mut owners.clients else {
            return Some(submission);
        };
        let context = &owners.context;
        match submission {
            Submission::OpenSession { connection, timeout_ms } => {
                let session = sessions.new_id(owners.store.state.tree());
                local.track(session, timeout_ms, context.clock.now_ms());
                sessions.attach(session, connection);
                fanout.send(connection, Delivery::LocalOpened { connection, session, timeout_ms });
                owners.clients.publish_local_count(context);
            }
            Submission::ResumeSession { connection, session, timeout_ms, .. } if local.contains(session) => {
                local.track(session, timeout_ms, context.clock.now_ms());
                owners.clients.close_earlier_connection(session, connection);
                owners.clients.sessions.attach(session, connection);
                self.confirm_resumed(owners, connection, session, timeout_ms);
            }
            Submission::Write(Write { reply_to, session, op: OpCode::CloseSession, .. })
                if local.contains(session) =>
            {
                local.remove(session);
                sessions.forget(session);
                owners.clients.publish_local_count(context);
                self.answer_in_turn(owners, LaterAnswer::LocalClosed { reply_to, session });
            }
            // A read-only server refuses this write like any other.
            Submission::Write(write)
                if local.contains(write.session)
                    && self.is_established()
                    && creates_ephemerals(write.op, &write.body) =>
            {
                if local.upgrades {
                    return self.upgrade_for(owners, write).map(Submission::Write);
                }
                let (reply_to, code) = (write.reply_to, WriteRefusal::LocalSession.code());
                self.answer_in_turn(owners, LaterAnswer::Failed { reply_to, code });
            }

            Submission::Gone { session, heard: Some(touch), .. } if local.contains(session) => {
                assert!(is_stale(sessions, &touch) || local.touch(&touch), "the session is local");
                sessions.disconnect(session, touch.connection);
            }
            submission => return Some(submission),
        }
        None
    }

    /// Upgrades the write's local session to a global one. Returns the write, unless it is held for the next
    /// epoch.
    fn upgrade_for<F: LogDisk>(&mut self, owners: &mut Owners<F>, write: Write) -> Option<Write> {
        let Owners { context, log, clients, .. } = owners;
        // A leader with a full disk refuses the write itself. A learner forwards it whatever the state of its own
        // disk.
        if self.is_leader() && log.lacks_space(write.body.len() + CLOSE_RECORD_BYTES, context.now_ms) {
            return Some(write);
        }
        let session = write.session;
        if let Some(timeout_ms) = clients.local.as_mut().and_then(|local| local.remove(session)) {
            log::info!(target: "zkfast::pipeline::roles::local", "local session {session} becomes one of the whole ensemble");
            clients.publish_local_count(context);
            self.make_global(owners, session, timeout_ms);
        }
        if self.is_leader() && owners.store.replication.node().next_zxid().is_none() {
            // The session took the last zxid of this epoch: the request comes first in the next.
            owners.clients.held.push_back(PendingRequest::Write(write));
            return None;
        }
        Some(write)
    }

    /// Orders or forwards the createSession of an upgraded session. No client waits for its reply.
    fn make_global<F: LogDisk>(&mut self, owners: &mut Owners<F>, session: SessionId, timeout_ms: i32) {
        let request = PendingRequest::Upgrade { session, timeout_ms };
        match self {
            Self::Leader(leader) => {
                leader.orderer(owners).create_session(session, timeout_ms, None);
                leader.keep_for_next_leader(&owners.context, owners.store.state.last_ordered(), || request);
            }
            Self::Learner(learner) => learner.forwarder(owners).forward(request),
            Self::Suspended(_) | Self::ReadOnly | Self::Idle => {}
        }
    }

    /// Closes the connections of local sessions whose deadline has passed. Called once a tick.
    pub(in crate::pipeline) fn expire_local(&self, context: &TurnContext, clients: &mut ServedClients) {
        // During a suspension their clients may wait to resume them.
        let (Some(local), false) = (&mut clients.local, matches!(self, Self::Suspended(_))) else { return };
        for session in local.expired(context.clock.now_ms()) {
            log::info!(target: "zkfast::pipeline::roles::local", "local session {session} expired");
            context.counters.sessions_expired.increment();
            let connection = clients.sessions.forget(session);
            context.departures.session_expired(session, connection, context.clock.now_ms());
            if let Some(connection) = connection {
                clients.fanout.close(connection, CloseReason::LocalExpired);
            }
        }
        clients.publish_local_count(context);
    }
}
