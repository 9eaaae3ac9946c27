//! The role of a follower or observer. It forwards writes to the leader, and answers each when its transaction is
//! applied locally (rows Q45, S10, S11, S23).

use super::{
    forwarded::Forwarded, learners::Owner, moves, observers::ObserversClients,
    revalidations::HeldRevalidations,
};
use crate::{
    pipeline::{
        context::TurnContext,
        memory::memory_guard,
        options::LogDisk,
        owners::Owners,
        pause::WriteRefusal,
        sessions::{
            SessionTable,
            fanout::Fanout,
            requests::{LaterAnswer, PendingRequest},
            served_clients::ServedClients,
        },
        store::ReplicatedStore,
    },
    runtime::{
        delivery::{CloseReason, is_session_moved},
        reply_address::{ConnectionId, ReplyAddress},
        submission::{Touched, Write},
    },
};
use zkfast_tree::Applied;
use zkfast_wire::{
    Decoder, ErrorCode, OpCode, Packet, Request, SessionId, TxnHeader,
    quorum::{ForwardedRequest, LEASE_SESSION},
};
use zkfast_zab::{Event, LinkId};

#[derive(Debug, Default)]
pub(in crate::pipeline) struct LearnerRole {
    pub(super) forwarded: Forwarded,
    pub(super) observers: ObserversClients,
    pub(super) revalidations: HeldRevalidations,
}

/// A learner's state, with the owners through which it forwards requests and answers them.
pub(in crate::pipeline) struct Forwarder<'a> {
    forwarded: &'a mut Forwarded,
    observers: &'a mut ObserversClients,
    revalidations: &'a mut HeldRevalidations,
    context: &'a TurnContext,
    store: &'a mut ReplicatedStore,
    clients: &'a mut ServedClients,
}

impl LearnerRole {
    #[inline]
    pub(in crate::pipeline) fn forwarder<'a, F: LogDisk>(
        &'a mut self,
        owners: &'a mut Owners<F>,
    ) -> Forwarder<'a> {
        let Owners { context, store, clients, .. } = owners;
        let Self { forwarded, observers, revalidations } = self;
        Forwarder { forwarded, observers, revalidations, context, store, clients }
    }

    /// Collects touches, which the leader gets with the next PING (S11).
    pub(super) fn touch(&mut self, sessions: &SessionTable, touched: &[Touched]) {
        for touch in touched.iter().filter(|touch| sessions.is_current(touch)) {
            self.forwarded.touch(touch.session, touch.timeout_ms);
        }
    }

    pub(in crate::pipeline) fn take_touched(
        &mut self,
        context: &TurnContext,
    ) -> impl Iterator<Item = (SessionId, i32)> + use<> {
        self.observers.spare_silent_observers(context, &mut self.forwarded);
        self.forwarded.take_touched()
    }

    /// Whether the transaction creates, deletes or sets znodes for a client of another server, so that there is nothing to
    /// [claim](Forwarder::claim).
    #[inline]
    pub(super) fn is_foreign_write(&self, sessions: &SessionTable, header: &TxnHeader) -> bool {
        (header.kind.is_multi_part() || header.kind == OpCode::Multi)
            && !self.forwarded.is_oldest(header)
            && sessions.connection(header.session).is_none()
    }
}

impl Forwarder<'_> {
    // To the leader

    pub(super) fn forward_write(&mut self, write: Write) {
        match refusal_of(self.store, &write) {
            None => {
                self.note_write(write.session);
                self.forward(PendingRequest::Write(write));
            }
            Some(code) => self.answer_in_turn(LaterAnswer::Failed { reply_to: write.reply_to, code }),
        }
    }

    /// Records that a write of the session is about to go to an Apache server ([`HeldRevalidations`]).
    #[inline]
    pub(super) fn note_write(&mut self, session: SessionId) {
        if !self.store.replication.node().upstream().is_zkfast() {
            self.revalidations.note_write(session, self.forwarded.syncs_sent);
        }
    }

    /// Forwards a request, and keeps it until its transaction is applied here.
    pub(super) fn forward(&mut self, pending: PendingRequest) {
        let request = pending.to_request();
        self.forwarded.push(pending);
        self.store.replication.deliver(self.context, Event::Forward { request });
    }

    /// Allocates a session id, and forwards the createSession.
    pub(super) fn forward_open(&mut self, connection: ConnectionId, timeout_ms: i32) {
        let session = self.clients.sessions.new_id(self.store.state.tree());
        self.clients.sessions.attach(session, connection);
        self.forward(PendingRequest::Open { session, connection, timeout_ms });
    }

    /// Forwards a session's resumption as a revalidation: only the leader knows whether it is alive (S10).
    pub(super) fn forward_resume(&mut self, connection: ConnectionId, session: SessionId, timeout_ms: i32) {
        // Close the earlier connection first: its requests must not reach the leader after the revalidation.
        self.clients.close_earlier_connection(session, connection);
        self.forwarded.revalidate(session, connection, timeout_ms);
        self.observers.set_owner(self.context, self.store, session, Owner::Here, timeout_ms);
        let revalidation = Event::Revalidate { session, timeout_ms };
        if let Some(event) = self.hold_if_overtaking(session, timeout_ms, revalidation) {
            self.store.replication.deliver(self.context, event);
        }
        let me = self.context.options.server_id;
        if let Some(event) = self.observers.report_move(&self.store.replication, session, me) {
            self.store.replication.deliver(self.context, event);
        }
    }

    /// Sends a sync, if a revalidation would have to wait for one that is not sent yet.
    pub(in crate::pipeline) fn sync_writes(&mut self) {
        if self.revalidations.has_write_after(self.forwarded.syncs_sent) {
            self.answer_in_turn(LaterAnswer::Doubt { session: LEASE_SESSION });
        }
    }

    /// Holds a revalidation that could overtake a write of its session. Returns any other, to be sent now.
    fn hold_if_overtaking(&mut self, session: SessionId, timeout_ms: i32, event: Event) -> Option<Event> {
        let awaited = self.revalidations.awaited_sync(session);
        if awaited <= self.forwarded.syncs_completed() {
            return Some(event);
        }
        if awaited > self.forwarded.syncs_sent {
            self.sync_writes();
        }
        // The sync may wait for a slow disk, and the session must not expire meanwhile.
        self.forwarded.touch_resuming(session, timeout_ms);
        self.revalidations.hold(awaited, event);
        None
    }

    // As an observer master

    /// Relays an observer's request to the leader. Returns false if the observer must be disconnected.
    #[must_use]
    pub(in crate::pipeline) fn relay_request(
        &mut self,
        link: LinkId,
        request: Box<ForwardedRequest>,
    ) -> bool {
        if request.op != ForwardedRequest::SYNC {
            self.note_write(request.session);
        }
        self.observers.relay_request(&mut self.store.replication, link, request)
    }

    /// Relays the revalidation of a session that is resumed on an observer. From now on, only that observer's
    /// requests for the session reach the leader.
    pub(in crate::pipeline) fn relay_revalidation(
        &mut self,
        link: LinkId,
        session: SessionId,
        timeout_ms: i32,
    ) {
        self.clients.close_left_connection(session);
        self.forwarded.forget_touch(session);
        self.observers.note_served();
        self.observers.set_owner(self.context, self.store, session, Owner::Learner(link), timeout_ms);
        let relay = Event::Relay { link, packet: Packet::RevalidateAsk { session, timeout_ms } };
        if let Some(event) = self.hold_if_overtaking(session, timeout_ms, relay) {
            self.store.replication.queue(event);
        }
        let server = self.store.replication.node().learners().server_at(link).unwrap_or(moves::NO_SERVER);
        if let Some(event) = self.observers.report_move(&self.store.replication, session, server) {
            self.store.replication.queue(event);
        }
    }

    pub(in crate::pipeline) fn relay_touches(&mut self, link: LinkId, data: &[u8]) {
        self.observers.relay_touches(self.context, &self.store.state, self.forwarded, link, data);
    }

    // Answers without a transaction

    /// Queues an answer after all requests that this server has forwarded. Some answers, such as that to a
    /// `sync`, also wait for a sync with the leader (S23).
    ///
    /// A resuming client must see the results of all its earlier requests, through any server. Requests that the
    /// leader has received are ordered before the sync. The others are refused, because the session has moved here.
    pub(super) fn answer_in_turn(&mut self, answer: LaterAnswer) {
        if answer.sync_session().is_some() {
            let request = self.forwarded.sync(answer);
            self.store.replication.deliver(self.context, Event::Forward { request });
        } else {
            self.forwarded.answer_later(answer);
            self.answer_ready();
        }
    }

    /// Completes the oldest sync. All earlier commits preceded it on the link, so they are applied here.
    pub(in crate::pipeline) fn synced(&mut self) {
        // `None` if the sync was sent in an earlier role.
        let Some((skipped, answer)) = self.forwarded.synced() else { return };
        self.clients.fanout.push_batch(self.store.state.tree());
        close_skipped(&mut self.clients.fanout, &skipped);
        self.answer_ready();
        self.clients.answer_now(self.context, &self.store.state, answer);
        for event in self.revalidations.release(self.forwarded.syncs_completed()) {
            self.store.replication.queue(event);
        }
    }

    /// Sends the answers whose earlier requests are all answered.
    #[inline]
    pub(super) fn answer_ready(&mut self) {
        while let Some(answer) = self.forwarded.take_ready() {
            // Reads after the answer must see the same state.
            self.clients.fanout.push_batch(self.store.state.tree());
            self.clients.answer_now(self.context, &self.store.state, answer);
        }
    }

    // Matching transactions to requests

    /// Returns the reply address for an applied transaction, if a client of this server requested it. `has_leader`
    /// allows a sync to resolve an ambiguous match.
    #[inline]
    pub(super) fn claim(&mut self, applied: &Applied, has_leader: bool) -> Option<ReplyAddress> {
        let header = &applied.header;
        if is_session_moved(&applied.answer) {
            return self.claim_refused(header, has_leader);
        }
        if self.clients.sessions.has_moved(header.session) && self.close_if_ambiguous(header) {
            return None;
        }
        if let Some(pending) = self.forwarded.claim(header) {
            return self.answered_by(&pending, header);
        }
        // Usually the request came through another server, and the session has no connection here.
        self.clients.sessions.connection(header.session)?;
        self.resolve_doubt(header, has_leader);
        let pending = self.forwarded.claim_later(header)?;
        self.answered_by(&pending, header)
    }

    /// The reply address for a request that the transaction has answered.
    fn answered_by(&mut self, pending: &PendingRequest, header: &TxnHeader) -> Option<ReplyAddress> {
        if let PendingRequest::Open { connection, .. } = *pending
            && header.kind == OpCode::Error
        {
            // The leader's disk is full, so it created no session. The handshake has no error reply: close the connection.
            self.clients.sessions.forget(header.session);
            self.clients.fanout.push_batch(self.store.state.tree());
            self.clients.fanout.close(connection, CloseReason::NoSpace);
            return None;
        }
        pending.reply_to()
    }

    /// Closes the connection that a session has left, if one of its requests has the xid of this transaction.
    /// Returns whether it did.
    ///
    /// The client may have reused that xid on its new connection. It would then get a success here for a
    /// write that the leader will refuse.
    #[cold]
    fn close_if_ambiguous(&mut self, header: &TxnHeader) -> bool {
        // Any server may close a session.
        if header.kind == OpCode::CloseSession || !self.forwarded.has_match(header) {
            return false;
        }
        // If it is that request's transaction after all, no refusal will follow.
        self.forwarded.claim(header);
        self.clients.fanout.push_batch(self.store.state.tree());
        self.clients.close_left_connection(header.session);
        true
    }

    /// Like [`Self::claim`], for a SESSION_MOVED error (S12).
    #[cold]
    fn claim_refused(&mut self, header: &TxnHeader, has_leader: bool) -> Option<ReplyAddress> {
        // A record that is replayed during a leader change may be from the time under another master.
        let master = moves::opaque_master(&self.store.replication).filter(|_| has_leader);
        if moves::apply_record(self.context, &mut self.clients.sessions, header, master) {
            return None;
        }
        let current = self.clients.sessions.connection(header.session);
        if let Some(pending) = self.forwarded.claim_refused(header, current) {
            return pending.reply_to();
        }
        if current.is_some() {
            self.resolve_doubt(header, has_leader);
        }
        None
    }

    /// Sends a sync if a transaction matches a request other than the oldest, or looks like its refusal. The
    /// sync completes after all requests that were forwarded so far. A request that has no transaction by
    /// then will get none.
    ///
    /// Apache's leader drops some malformed requests, whose clients would wait forever. But a transaction does not
    /// name the server that forwarded it, and a client may restart its numbering on each connection, as kazoo does.
    /// Matching by number alone fails like this:
    ///
    /// - A client sends request 7 through F, moves here, and sends another request 7. The leader refuses the
    ///   first one. This server takes that refusal for the answer to the second, and the client loses its
    ///   connection.
    /// - A client sends request 3 here, leaves its connection open, and moves to F. There it sends another
    ///   request 3, which succeeds. This server takes that transaction for the answer to the first. Earlier
    ///   requests of other clients then count as dropped, and those clients lose their connections.
    fn resolve_doubt(&mut self, header: &TxnHeader, has_leader: bool) {
        if self.forwarded.doubt(header) && has_leader {
            let request = self.forwarded.sync(LaterAnswer::Doubt { session: header.session });
            // The event is queued, because transactions are being applied.
            self.store.replication.queue(Event::Forward { request });
        }
    }
}

/// The error with which a learner refuses a write instead of forwarding it.
#[inline]
pub(super) fn refusal_of(store: &ReplicatedStore, write: &Write) -> Option<ErrorCode> {
    let (node, decode) =
        (store.replication.node(), || Request::decode(write.op, &mut Decoder::new(&write.body)));
    // An Apache leader does not enforce this server's memory limit. A zkfast leader (one that records moves)
    // does, and also sees the prepared transactions.
    if store.memory.is_refusing()
        && !node.upstream().records_moves()
        && decode().is_ok_and(|request| store.memory.refuses(store.state.tree(), &request))
    {
        return Some(memory_guard::REFUSAL);
    }
    if write.op == OpCode::KEEPER {
        // The leader may have changed since the client core accepted the write.
        return node.upstream().lacks_keeper_writes().then_some(WriteRefusal::LeaderLacksKeeper.code());
    }
    // An Apache leader never answers a write that it cannot deserialize. Version 3.9.7 repeats a zxid, and
    // then commits nothing.
    let is_answered =
        node.upstream().records_moves() || decode().is_ok_and(|request| !has_null_acl(&request));
    (!is_answered).then_some(ErrorCode::MARSHALLING_ERROR)
}

/// Whether a multi has a create whose ACL is null, which Apache 3.9 cannot deserialize.
fn has_null_acl(request: &Request<'_>) -> bool {
    let Request::Multi(parts) = request else { return false };
    parts.iter().any(|part| matches!(part, Request::Create(_, create) if create.acl.is_none()))
}

/// Closes the connections of clients that will get no answer.
fn close_skipped(fanout: &mut Fanout, skipped: &[PendingRequest]) {
    if skipped.is_empty() {
        return;
    }
    log::info!(
        "the leader did not order {} requests of this server's clients: closing their connections",
        skipped.len()
    );
    let mut last = None;
    for ReplyAddress { connection, .. } in skipped.iter().filter_map(PendingRequest::reply_to) {
        if last.replace(connection) != Some(connection) {
            fanout.close(connection, CloseReason::PassedOver);
        }
    }
}
