//! Who is connected where, and who has not been heard of for too long.
//!
//! The sessions themselves are replicated state and live in the tree; here is what only the server that expires them
//! knows: the connection of each session and the bucket in which it runs out.

use super::{Duty, LogDisk, Pipeline, PipelineOptions, questions::LaterAnswer};
use crate::{
    cores::messages::{CloseReason, ConnectionId, Delivery, Touched},
    lapse::Lapse,
};
use std::collections::{HashMap, HashSet, VecDeque};
use zkfast_tree::{
    Tree,
    session::{self, ExpiryQueue},
};
use zkfast_wire::{ErrorCode, OpCode, SessionId, Xid};

/// Ended sessions that are remembered. To tell the client of an older one costs an ensemble a transaction.
const ENDED_KEPT: usize = 4096;

/// Connections and deadlines of the sessions.
#[derive(Debug)]
pub(super) struct SessionTable {
    connections: HashMap<SessionId, ConnectionId>,
    /// Sessions that came in on another server while their connection here stands, and when; milliseconds of the server's
    /// clock.
    moved: HashMap<SessionId, u64>,
    /// Connections whose sessions have come back on another connection of this server, until their cores have closed
    /// them. What their clients sent may wait in a socket or a lane, and must not be done any more.
    left: HashSet<ConnectionId>,
    pub(super) expiry: ExpiryQueue,
    /// Sessions that have run out while the learner was silent that speaks for them, and when they got more time for that.
    spared: HashMap<SessionId, u64>,
    /// Sessions whose end has been proposed and is not applied yet: nothing revives them.
    closing: HashSet<SessionId>,
    /// The last sessions whose end was applied here, oldest first.
    ended: VecDeque<SessionId>,
    next_id: SessionId,
    tick_ms: i64,
    /// When sessions were last looked at, milliseconds of the server's clock.
    pub(super) expired_at_ms: u64,
    /// That look put the end of sessions off, since the process had stood still.
    pub(super) was_put_off: bool,
    /// Sessions with a deadline up to here are being closed, a few a turn.
    pub(super) expire_until_ms: Option<u64>,
}

impl SessionTable {
    /// An empty table whose ids start where S1 says.
    pub(super) fn new(options: &PipelineOptions, machine_ms: i64) -> Self {
        Self {
            connections: HashMap::new(),
            moved: HashMap::new(),
            left: HashSet::new(),
            expiry: ExpiryQueue::new(i64::from(options.tick_ms)),
            spared: HashMap::new(),
            closing: HashSet::new(),
            ended: VecDeque::new(),
            next_id: session::first_id(options.server_id, machine_ms),
            tick_ms: i64::from(options.tick_ms),
            expired_at_ms: 0,
            was_put_off: false,
            expire_until_ms: None,
        }
    }

    /// Forgets everybody: this server has no role.
    pub(super) fn clear(&mut self) {
        *self = Self {
            connections: HashMap::new(),
            moved: HashMap::new(),
            left: HashSet::new(),
            expiry: ExpiryQueue::new(self.tick_ms),
            spared: HashMap::new(),
            closing: HashSet::new(),
            ended: std::mem::take(&mut self.ended),
            next_id: self.next_id,
            expired_at_ms: 0,
            was_put_off: false,
            expire_until_ms: None,
            tick_ms: self.tick_ms,
        };
    }

    /// Forgets every deadline: this server does not expire sessions for the moment, and keeps their connections.
    pub(super) fn forget_deadlines(&mut self) {
        self.expiry = ExpiryQueue::new(self.tick_ms);
        self.spared.clear();
        self.closing.clear();
        self.expire_until_ms = None;
    }

    /// Gives every session of a recovered tree its full timeout from now (S8).
    pub(super) fn track_all(&mut self, tree: &Tree, now_ms: u64) {
        self.expired_at_ms = now_ms;
        for (session, timeout_ms) in tree.sessions().iter() {
            self.expiry.touch(session, timeout_ms, now_ms.cast_signed());
        }
    }

    /// A session id that no session has: ids are only probably unique across reboots of the machine (S1).
    pub(super) fn new_id(&mut self, tree: &Tree) -> SessionId {
        loop {
            let id = self.next_id;
            self.next_id = SessionId(id.0.wrapping_add(1));
            // 0 means "none" and the smallest value marks containers.
            if id.0 != 0 && id.0 != i64::MIN && tree.sessions().timeout_ms(id).is_none() {
                return id;
            }
        }
    }

    /// Notes that a session lives on this connection. It has none here, or has [left](Self::leave) it.
    pub(super) fn connect(
        &mut self,
        session: SessionId,
        connection: ConnectionId,
        timeout_ms: i32,
        now_ms: u64,
    ) {
        self.track(session, timeout_ms, now_ms);
        self.connect_only(session, connection);
    }

    /// The same on a learner, where no session expires.
    pub(super) fn connect_only(&mut self, session: SessionId, connection: ConnectionId) {
        self.moved.remove(&session);
        let earlier = self.connections.insert(session, connection);
        assert!(earlier.is_none_or(|earlier| earlier == connection), "a session leaves one connection first");
    }

    /// The client of this session has come back: the connection that it had here counts no more, and is returned to be
    /// closed.
    pub(super) fn leave(&mut self, session: SessionId, for_connection: ConnectionId) -> Option<ConnectionId> {
        let earlier = self.connections.get(&session).copied().filter(|earlier| *earlier != for_connection)?;
        self.forget(session);
        self.left.insert(earlier);
        Some(earlier)
    }

    /// A client core has started over: it has none of the connections that are known.
    pub(super) fn forget_core(&mut self, core: usize) {
        let is_there = |connection: &ConnectionId| usize::from(connection.core) == core;
        self.left.retain(|connection| !is_there(connection));
        self.connections.retain(|_, connection| !is_there(connection));
        self.moved.retain(|session, _| self.connections.contains_key(session));
    }

    /// Whether the session of this connection has come back on another one. Nearly always none has.
    pub(super) fn has_left(&self, connection: ConnectionId) -> bool {
        !self.left.is_empty() && self.left.contains(&connection)
    }

    /// The connection's core has closed it: nothing more comes over it.
    pub(super) fn note_closed(&mut self, connection: ConnectionId) {
        self.left.remove(&connection);
    }

    /// Whether the session has a connection here.
    #[cfg(test)]
    pub(super) fn is_connected(&self, session: SessionId) -> bool {
        self.connections.contains_key(&session)
    }

    /// The connection that the session has here.
    pub(super) fn connection(&self, session: SessionId) -> Option<ConnectionId> {
        self.connections.get(&session).copied()
    }

    /// A session was heard of at this time: its deadline is new.
    pub(super) fn track(&mut self, session: SessionId, timeout_ms: i32, now_ms: u64) {
        // Nearly always none has.
        if !self.spared.is_empty() {
            self.spared.remove(&session);
        }
        self.expiry.touch(session, timeout_ms, now_ms.cast_signed());
    }

    /// A session that has run out gets some more time, since the learner that speaks for it is silent.
    pub(super) fn spare(&mut self, session: SessionId, rest_ms: i32, now_ms: u64) {
        self.spared.entry(session).or_insert(now_ms);
        self.expiry.touch(session, rest_ms, now_ms.cast_signed());
    }

    /// When it was first given more time, if it was not heard of since.
    pub(super) fn spared_ms(&self, session: SessionId) -> Option<u64> {
        self.spared.get(&session).copied()
    }

    /// The session came in on another server. A connection that it has here stays until its client speaks on it.
    pub(super) fn moved_away(&mut self, session: SessionId, timeout_ms: i32, now_ms: u64) {
        self.track(session, timeout_ms, now_ms);
        if self.connections.contains_key(&session) {
            self.moved.insert(session, now_ms);
        }
    }

    /// Whether it came over a connection that the session had left by then.
    pub(super) fn is_left(&self, touch: &Touched) -> bool {
        self.is_current(touch)
            && self.moved.get(&touch.session).is_some_and(|moved_ms| touch.at_ms > *moved_ms)
    }

    /// Forgets where the session lives; returns the connection that it had here.
    pub(super) fn forget(&mut self, session: SessionId) -> Option<ConnectionId> {
        self.moved.remove(&session);
        self.connections.remove(&session)
    }

    /// Forgets a closed connection, unless the session has moved to another one meanwhile.
    pub(super) fn disconnect(&mut self, session: SessionId, connection: ConnectionId) {
        if self.connections.get(&session) == Some(&connection) {
            self.forget(session);
        }
    }

    /// A transaction that ends the session is on its way: it cannot expire a second time.
    pub(super) fn closing(&mut self, session: SessionId) {
        self.expiry.remove(session);
        self.spared.remove(&session);
        self.closing.insert(session);
    }

    /// The session is gone.
    pub(super) fn closed(&mut self, session: SessionId) {
        self.expiry.remove(session);
        self.spared.remove(&session);
        self.closing.remove(&session);
        if self.ended.len() == ENDED_KEPT {
            self.ended.pop_front();
        }
        self.ended.push_back(session);
        self.forget(session);
    }

    /// Whether it came over the connection on which the session lives, as far as is known.
    pub(super) fn is_current(&self, touch: &Touched) -> bool {
        match self.connections.get(&touch.session) {
            Some(current) => *current == touch.connection,
            None => !self.has_left(touch.connection),
        }
    }

    /// Whether the session exists and will go on existing.
    pub(super) fn is_alive(&self, session: SessionId, tree: &Tree) -> bool {
        tree.sessions().contains(session) && !self.closing.contains(&session)
    }
}

impl<F: LogDisk> Pipeline<F> {
    /// A client that names its session: alive, or refused (C9, C10).
    pub(super) fn resume_session(&mut self, connection: ConnectionId, session: SessionId, timeout_ms: i32) {
        if !self.sessions.is_alive(session, &self.tree) {
            return self.refuse_session(connection, session);
        }
        self.leave_earlier(session, connection);
        self.sessions.connect(session, connection, timeout_ms, self.clock.now_ms());
        self.own_here(session);
        self.learners.note_timeout(session, timeout_ms);
        self.welcome(connection, session, timeout_ms);
    }

    /// Tells a client that its session is over, once that is committed.
    ///
    /// The worked failure: 1. A leader that is cut off orders the end of a session, and says so to its client. 2. The others elect
    /// another leader, for which the session lives. 3. The client, in a new session, finds the node of its lock and takes it for its
    /// own. 4. The old session expires, and a second client gets the lock.
    pub(super) fn refuse_session(&mut self, connection: ConnectionId, session: SessionId) {
        let answer = LaterAnswer::Ended { connection, session };
        let may_be_newer = self.may_be_of_later_reign(session);
        if may_be_newer && self.duty == Duty::Orders {
            if self.lacks_reserve(0) {
                return self.tell(connection, Delivery::Close { connection, reason: CloseReason::Undecided });
            }
            self.propose(None, SessionId(0), Xid(0), OpCode::Error, Err(ErrorCode::UNIMPLEMENTED), &[]);
            return self.answer_in_turn(answer);
        }
        // A local session that becomes the ensemble's is nobody's in between.
        let is_certain = !may_be_newer && !self.tree.sessions().contains(session) && self.local.is_none();
        if !is_certain && !Lapse::EndToldEarly.is_on() {
            self.answer_behind_own(session, answer);
        } else {
            self.answer_now(answer);
        }
    }

    /// Whether this member has neither the session nor seen it end. Its leader may have been replaced without knowing, and the new
    /// one have made it. So the leader orders a transaction that does nothing: if a quorum takes that, there was no other.
    pub(super) fn may_be_of_later_reign(&self, session: SessionId) -> bool {
        self.peers.is_some()
            && !self.tree.sessions().contains(session)
            && !self.sessions.ended.contains(&session)
            && !Lapse::UnknownToldEnded.is_on()
    }

    /// A client that came back has given up the connection that it had here, if it had one: that is closed, and what
    /// still comes over it is not done.
    ///
    /// The worked failure: 1. A client writes without waiting on a connection of core 0, which breaks. 2. It comes back
    /// on core 1, writes again and is answered. 3. Core 0's lane is drained, and an older write lands on the newer one.
    pub(super) fn leave_earlier(&mut self, session: SessionId, for_connection: ConnectionId) {
        if let Some(earlier) = self.sessions.leave(session, for_connection) {
            self.close_moved(earlier);
        }
    }

    /// The session of this connection goes on elsewhere (C12).
    pub(super) fn close_moved(&mut self, earlier: ConnectionId) {
        self.tell(earlier, Delivery::Close { connection: earlier, reason: CloseReason::SessionMoved });
    }

    /// The session goes on over this connection. Its client is told when everything that it asked for over earlier ones
    /// is applied here: it looks for what became of that, as a lock's recipe looks for the node that it made.
    pub(super) fn welcome(&mut self, connection: ConnectionId, session: SessionId, timeout_ms: i32) {
        let answer = LaterAnswer::Resumed { connection, session, timeout_ms };
        if Lapse::WelcomedEarly.is_on() {
            return self.answer_now(answer);
        }
        self.answer_behind_own(session, answer);
    }
}

#[cfg(test)]
mod tests {
    use super::session;
    use crate::{
        cores::messages::{Asker, ConnectionId, Delivery, Submission, Touched, Write},
        pipeline::fixture::{Fixture, asker},
    };
    use zkfast_wire::{OpCode, SessionId};

    /// S3, S11. Danger: a client comes back with a shorter timeout and dies. Then its old core says that it was heard of there, and
    /// its locks stay for as long as the old timeout was.
    #[test]
    fn what_is_heard_late_of_a_connection_that_was_left_is_no_news() {
        let mut fixture = Fixture::new(1);
        let (session, old) = (SessionId(5), asker(1).connection);
        let new = ConnectionId { slot: 8, ..old };
        let sessions = &mut fixture.pipeline.sessions;
        let touch =
            |connection| Touched { connection, session, timeout_ms: 100_000, at_ms: 1, is_copy: false };
        sessions.connect_only(session, old);
        assert!(sessions.is_current(&touch(old)));
        assert_eq!(sessions.leave(session, new), Some(old));
        sessions.connect_only(session, new);
        sessions.disconnect(session, new);
        assert!(!sessions.is_current(&touch(old)) && sessions.is_current(&touch(new)));
    }

    /// C12. Danger: a client comes back on another core and writes, and what its old core had in its lane lands on that.
    #[test]
    fn what_comes_over_a_connection_that_was_left_is_not_done() {
        let mut fixture = Fixture::new(1);
        let (session, old) = (SessionId(5), asker(1));
        fixture.make_session(session, 4000);
        let pipeline = fixture.alone();
        let write = |asker| {
            let body = bytes::Bytes::new();
            Submission::Write(Write { asker, session, op: OpCode::SetData, body, identities: [].into() })
        };
        let resume = |connection| {
            let password = session::password(session);
            Submission::ResumeSession { connection, session, password, timeout_ms: 4000 }
        };
        pipeline.submit(0, resume(old.connection));
        pipeline.submit(0, write(old));
        assert_eq!(pipeline.pending.len(), 1);
        let new = ConnectionId { slot: 8, ..old.connection };
        pipeline.submit(0, resume(new));
        for submission in [write(old), Submission::Sync { asker: old, session }] {
            pipeline.submit(0, submission);
        }
        assert_eq!((pipeline.pending.len(), pipeline.waiting.len()), (1, 2), "it is too late for these");
        pipeline.answer_waiting();
        pipeline.submit(0, write(Asker { connection: new, ..old }));
        assert_eq!(pipeline.pending.len(), 2);
        pipeline.submit(0, Submission::Closed { connection: old.connection });
        assert!(!pipeline.sessions.has_left(old.connection), "nobody is remembered for ever");
        assert_eq!(pipeline.waiting.len(), 1, "it is told when the write before it is applied");
        let deliveries = fixture.take_deliveries();
        let [Delivery::Close { connection, .. }, Delivery::Resumed { connection: first, .. }] =
            &deliveries[..]
        else {
            panic!("{deliveries:?}");
        };
        assert_eq!((*connection, *first), (old.connection, old.connection));
    }
}
