//! Into the order: what a client asks, or this server by itself, is prepared, numbered and appended.

use super::{Duty, LogDisk, Pipeline, Proposed, questions::LaterAnswer};
use crate::cores::messages::{Asker, CloseReason, ConnectionId, Delivery, Write};
use zkfast_tree::Ask;
use zkfast_wire::{Decoder, Epoch, ErrorCode, Id, OpCode, Request, SessionId, Xid, Zxid};
use zkfast_zab::{Event, Node};

/// Room for records in one piece of the arena. At 200 bytes a record some 300 share one allocation.
const ARENA_BYTES: usize = 64 * 1024;

impl<F: LogDisk> Pipeline<F> {
    pub(super) fn order_write(&mut self, write: &Write) {
        let is_short = self.lacks_reserve(write.body.len());
        let ends = write.op == OpCode::CloseSession;
        if is_short && !(ends && self.has_room_for_end(write.session)) {
            self.counters.refused_for_space.increment();
            let answer = LaterAnswer::Failed { asker: write.asker, code: ErrorCode::SYSTEM_ERROR };
            return self.answer_behind_own(write.session, answer);
        }
        if write.op != OpCode::CloseSession && !self.may_speak_here(write.session) {
            // No transaction, as Apache makes one: it would have the session and the number of what the client asks where it is
            // now, if that counts its requests anew, and would be taken for the answer there.
            return self.close_moved(write.asker.connection);
        }
        let asker = Some(write.asker);
        let cxid = write.asker.xid;
        let request = Request::decode(write.op, &mut Decoder::new(&write.body));
        match &request {
            Ok(request) => {
                self.propose(asker, write.session, cxid, write.op, Ok(request), &write.identities);
            }
            // The body cannot be read: it takes a zxid all the same (C27), so that every request has one answer.
            Err(_) => self.propose(
                asker,
                write.session,
                cxid,
                write.op,
                Err(ErrorCode::MARSHALLING_ERROR),
                &write.identities,
            ),
        }
        if write.op == OpCode::CloseSession {
            self.sessions.closing(write.session);
        }
    }

    /// Answers in turn; but where the log waits for room, what others have asked is not waited for.
    pub(super) fn answer_behind_own(&mut self, session: SessionId, answer: LaterAnswer) {
        let connection = answer.asker().connection;
        let overtakes = self.duty == Duty::Orders
            && self.log.is_starved()
            && !self.has_under_way(session)
            && self.waiting.iter().all(|queued| queued.answer.asker().connection != connection);
        if overtakes {
            self.push_batch();
            self.answer_now(answer);
        } else {
            self.answer_in_turn(answer);
        }
    }

    /// Whether anything that this session asked for is ordered and not applied yet.
    fn has_under_way(&self, session: SessionId) -> bool {
        // A record begins with its session.
        let begin = session.0.to_be_bytes();
        self.pending.iter().any(|pending| pending.record.starts_with(&begin))
    }

    pub(super) fn open_session(&mut self, connection: ConnectionId, timeout_ms: i32) {
        if self.lacks_reserve(0) {
            self.counters.refused_for_space.increment();
            return self.tell(connection, Delivery::Close { connection, reason: CloseReason::NoSpace });
        }
        let session = self.sessions.new_id(&self.tree);
        self.sessions.connect(session, connection, timeout_ms, self.clock.now_ms());
        self.own_here(session);
        let asker = Some(Asker { connection, xid: Xid(0) });
        let request = Request::CreateSession(timeout_ms);
        self.propose(asker, session, Xid(0), OpCode::CreateSession, Ok(&request), &[]);
    }

    /// Ends a session by the server's own will: expiry (S6).
    pub(super) fn close_session(&mut self, session: SessionId) {
        self.sessions.closing(session);
        self.propose(None, session, Xid(0), OpCode::CloseSession, Ok(&Request::CloseSession), &[]);
    }

    /// Validates a request into a transaction (or an error transaction), gives it the next place in the order and
    /// appends it.
    pub(super) fn propose(
        &mut self,
        asker: Option<Asker>,
        session: SessionId,
        cxid: Xid,
        op: OpCode,
        request: Result<&Request<'_>, ErrorCode>,
        identities: &[Id<'static>],
    ) {
        let zxid = self.node.next_zxid().expect("callers ask `is_backed_up`, which sees a used-up counter");
        self.scratch.clear();
        match request {
            Ok(request) => {
                let ask = Ask { session, cxid: cxid.0, zxid, time_ms: self.wall_ms, op, request, identities };
                self.tree.prepare(&ask, &mut self.scratch);
            }
            Err(code) => {
                self.tree.prepare_error(session, cxid.0, zxid, self.wall_ms, code, &mut self.scratch);
            }
        }
        if self.arena.capacity() < self.scratch.len() {
            self.arena.reserve(ARENA_BYTES.max(self.scratch.len()));
        }
        self.arena.extend_from_slice(&self.scratch);
        let record = self.arena.split().freeze();
        self.snapshots.count(record.len());
        self.counters.appended.increment();
        self.counters.record_bytes.note(record.len() as u64);
        self.pending.push_back(Proposed { zxid, record: record.clone(), asker });
        self.step(Event::Submit { zxid, record });
    }

    /// Goes on in the next epoch when this one's counter is used up and nothing is in flight (ZOOKEEPER-1277).
    ///
    /// A standalone server may do so by itself, as Apache's does: nobody else counts. Until the pipeline is empty
    /// `is_backed_up` keeps new work out.
    pub(super) fn roll_over(&mut self) {
        // A member steps down by itself, for another epoch.
        if self.peers.is_none() && self.node.next_zxid().is_none() && self.pending.is_empty() {
            let epoch = self.node.committed().epoch();
            self.node = Node::alone(Zxid::new(Epoch(epoch.0 + 1), 0));
        }
    }
}
