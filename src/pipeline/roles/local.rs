//! Sessions that this server alone knows (row S15; ZooKeeper's `UpgradeableSessionTracker`, ZOOKEEPER-1147): to begin and
//! to end one costs no transaction. It ends with the connection's server, and owns no ephemerals: the first one that it
//! asks for makes it a session of the whole ensemble, where that is allowed.

use crate::{
    cores::messages::{Asker, CloseReason, ConnectionId, Delivery, Submission, Touched, Write},
    pipeline::{
        Duty, LogDisk, Pipeline,
        questions::{LaterAnswer, Question},
        space::END_BYTES,
    },
};
use std::collections::HashMap;
use zkfast_tree::session::ExpiryQueue;
use zkfast_wire::{Decoder, ErrorCode, OpCode, Request, SessionId, Xid};

/// Expired sessions taken at a time.
const EXPIRED_AT_ONCE: usize = 1024;

/// The sessions, and when they expire.
#[derive(Debug)]
pub(in crate::pipeline) struct LocalSessions {
    /// `localSessionsUpgradingEnabled`.
    upgrades: bool,
    tick_ms: u32,
    /// With their timeouts, milliseconds.
    sessions: HashMap<SessionId, i32>,
    expiry: ExpiryQueue,
    /// When the expired were looked for last, milliseconds of the server's clock.
    looked_ms: u64,
}

impl LocalSessions {
    pub(in crate::pipeline) fn new(upgrades: bool, tick_ms: u32) -> Self {
        let expiry = ExpiryQueue::new(i64::from(tick_ms));
        Self { upgrades, tick_ms, sessions: HashMap::new(), expiry, looked_ms: 0 }
    }

    pub(in crate::pipeline) fn len(&self) -> usize {
        self.sessions.len()
    }

    pub(in crate::pipeline) fn contains(&self, session: SessionId) -> bool {
        self.sessions.contains_key(&session)
    }

    /// Adds the session, or renews it with a timeout of its own.
    fn track(&mut self, session: SessionId, timeout_ms: i32, now_ms: u64) {
        self.sessions.insert(session, timeout_ms);
        self.expiry.touch(session, timeout_ms, now_ms.cast_signed());
    }

    /// Moves the deadline; false if the session is none of these.
    fn touch(&mut self, touched: &Touched) -> bool {
        let is_here = self.contains(touched.session);
        if is_here {
            self.expiry.touch(touched.session, touched.timeout_ms, touched.at_ms.cast_signed());
        }
        is_here
    }

    /// Forgets the session; its timeout, if it was one of these.
    fn remove(&mut self, session: SessionId) -> Option<i32> {
        self.expiry.remove(session);
        self.sessions.remove(&session)
    }

    /// Those that have run out, and are forgotten by this. After a pause of the whole process none: what clients said
    /// meanwhile lies unread in the sockets.
    fn expired(&mut self, now_ms: u64) -> Vec<SessionId> {
        let since_ms = now_ms - std::mem::replace(&mut self.looked_ms, now_ms);
        if since_ms > 2 * u64::from(self.tick_ms) {
            return Vec::new();
        }
        let expired = self.expiry.pop_expired(now_ms.cast_signed(), EXPIRED_AT_ONCE);
        for session in &expired {
            self.sessions.remove(session);
        }
        expired
    }

    /// The role of this server has ended, and with it its local sessions.
    pub(in crate::pipeline) fn clear(&mut self) {
        *self = Self::new(self.upgrades, self.tick_ms);
    }
}

/// Whether the request hangs something on its session (`checkUpgradeSession`). Containers and TTL nodes do not.
fn makes_ephemerals(op: OpCode, body: &[u8]) -> bool {
    // EPHEMERAL and EPHEMERAL_SEQUENTIAL (OP34).
    let is_ephemeral = |request: &Request<'_>| match request {
        Request::Create(OpCode::Create | OpCode::Create2, create) => matches!(create.flags, 1 | 3),
        _ => false,
    };
    if !matches!(op, OpCode::Create | OpCode::Create2 | OpCode::Multi) {
        return false;
    }
    match Request::decode(op, &mut Decoder::new(body)) {
        Ok(Request::Multi(parts)) => parts.iter().any(is_ephemeral),
        Ok(request) => is_ephemeral(&request),
        Err(_) => false,
    }
}

impl<F: LogDisk> Pipeline<F> {
    /// Does what concerns local sessions; hands back the rest. For a core whose clients are served.
    pub(in crate::pipeline) fn submit_local(&mut self, submission: Submission) -> Option<Submission> {
        let Some(local) = &mut self.local else { return Some(submission) };
        // What was heard over an earlier connection must not set the deadline back.
        let has_moved = |touch: &Touched| {
            self.sessions.connection(touch.session).is_some_and(|now| now != touch.connection)
        };
        match submission {
            Submission::OpenSession { connection, timeout_ms } => {
                self.open_local(connection, timeout_ms);
                None
            }
            Submission::ResumeSession { connection, session, timeout_ms, .. } if local.contains(session) => {
                self.resume_local(connection, session, timeout_ms);
                None
            }
            Submission::Write(write) if local.contains(write.session) => self.write_local(write),
            Submission::Touch(mut touched) => {
                touched.retain(|touch| !has_moved(touch) && !local.touch(touch));
                (!touched.is_empty()).then_some(Submission::Touch(touched))
            }
            Submission::Gone { session, heard: Some(touch), .. } if local.contains(session) => {
                assert!(has_moved(&touch) || local.touch(&touch), "it has just been found");
                self.sessions.disconnect(session, touch.connection);
                None
            }
            submission => Some(submission),
        }
    }

    fn local(&mut self) -> &mut LocalSessions {
        self.local.as_mut().expect("asked for where local sessions are enabled")
    }

    fn open_local(&mut self, connection: ConnectionId, timeout_ms: i32) {
        let session = self.sessions.new_id(&self.tree);
        let now_ms = self.clock.now_ms();
        self.local().track(session, timeout_ms, now_ms);
        self.sessions.connect_only(session, connection);
        self.tell(connection, Delivery::Resumed { connection, session, timeout_ms });
        self.count_local();
    }

    fn resume_local(&mut self, connection: ConnectionId, session: SessionId, timeout_ms: i32) {
        let now_ms = self.clock.now_ms();
        self.local().track(session, timeout_ms, now_ms);
        self.leave_earlier(session, connection);
        self.sessions.connect_only(session, connection);
        self.welcome(connection, session, timeout_ms);
    }

    fn write_local(&mut self, write: Write) -> Option<Submission> {
        if write.op == OpCode::CloseSession {
            self.close_local(write.asker, write.session);
            return None;
        }
        // Without a role all writes are refused alike.
        if !self.duty.has_role() || !makes_ephemerals(write.op, &write.body) {
            return Some(Submission::Write(write));
        }
        if !self.local().upgrades {
            let (asker, code) = (write.asker, ErrorCode::EPHEMERAL_ON_LOCAL_SESSION);
            self.answer_in_turn(LaterAnswer::Failed { asker, code });
            return None;
        }
        // Who orders, refuses the write itself on a full disk. A learner's disk has no say in what is asked of its leader.
        if self.duty != Duty::Orders || !self.lacks_reserve(write.body.len() + END_BYTES) {
            self.upgrade(write.session);
            if self.duty == Duty::Orders && self.node.next_zxid().is_none() {
                // The session took the last zxid of this epoch: the request comes first in the next.
                self.held.push_back(Question::Write(write));
                return None;
            }
        }
        Some(Submission::Write(write))
    }

    /// Makes the session known to the whole ensemble, in front of what it asks next.
    fn upgrade(&mut self, session: SessionId) {
        let Some(timeout_ms) = self.local().remove(session) else { return };
        log::info!("local session {session} becomes one of the whole ensemble");
        self.count_local();
        self.make_global(session, timeout_ms);
    }

    /// The session's createSession, for which nobody waits.
    pub(in crate::pipeline) fn make_global(&mut self, session: SessionId, timeout_ms: i32) {
        if self.duty == Duty::Orders {
            self.sessions.track(session, timeout_ms, self.clock.now_ms());
            self.own_here(session);
            let request = Request::CreateSession(timeout_ms);
            return self.propose(None, session, Xid(0), OpCode::CreateSession, Ok(&request), &[]);
        }
        self.forward(Question::Upgrade { session, timeout_ms });
    }

    /// Ends the session as its client asks; the answer keeps its turn.
    fn close_local(&mut self, asker: Asker, session: SessionId) {
        self.local().remove(session);
        self.sessions.forget(session);
        self.count_local();
        self.answer_in_turn(LaterAnswer::LocalClosed { asker, session });
    }

    /// Closes the connections of local sessions that ran out, once a tick.
    pub(in crate::pipeline) fn expire_local(&mut self) {
        if self.is_suspended() {
            // What was heard of them waits in the lanes.
            return;
        }
        let now_ms = self.clock.now_ms();
        let Some(local) = &mut self.local else { return };
        for session in local.expired(now_ms) {
            log::info!("local session {session} expired");
            self.counters.sessions_expired.increment();
            if let Some(connection) = self.sessions.forget(session) {
                let delivery = Delivery::Close { connection, reason: CloseReason::LocalExpired };
                self.tell(connection, delivery);
            }
        }
        self.count_local();
    }

    /// Whether the session is one of the ensemble's as this server knows it, or one that this server alone knows.
    pub(in crate::pipeline) fn is_known(&self, session: SessionId) -> bool {
        self.tree.sessions().contains(session)
            || self.local.as_ref().is_some_and(|local| local.contains(session))
    }

    pub(in crate::pipeline) fn count_local(&mut self) {
        let count = self.local.as_ref().map_or(0, LocalSessions::len);
        self.counters.local_sessions.set(count as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::fixture::{Fixture, asker, zxid};
    use zkfast_wire::request::CreateRequest;
    use zkfast_zab::Node;

    fn touched(session: i64) -> Touched {
        let connection = ConnectionId { core: 0, slot: 0, generation: 0 };
        Touched { connection, session: SessionId(session), timeout_ms: 300, at_ms: 1200, is_copy: false }
    }

    #[test]
    fn a_local_session_lives_as_long_as_it_is_heard_of() {
        let mut local = LocalSessions::new(true, 100);
        for now_ms in (0..1000).step_by(100) {
            assert_eq!(local.expired(now_ms), []);
        }
        local.track(SessionId(1), 300, 1000);
        local.track(SessionId(2), 300, 1000);
        assert!(local.touch(&touched(1)));
        assert!(!local.touch(&touched(3)));
        assert_eq!(local.expired(1100).len() + local.expired(1200).len() + local.expired(1300).len(), 0);
        assert_eq!(local.expired(1400), [SessionId(2)]);
        assert!(local.contains(SessionId(1)) && !local.contains(SessionId(2)));
        // The process stood still: the sockets are read first.
        assert_eq!(local.expired(9000), []);
        assert_eq!(local.expired(9100), [SessionId(1)]);
        assert_eq!(local.len(), 0);
    }

    /// Danger: a client comes back with a long timeout, and what another core heard of it before ends its session by the short one.
    #[test]
    fn an_earlier_connection_says_nothing_of_a_local_session() {
        let mut fixture = Fixture::new(0);
        let (pipeline, old) = (fixture.alone(), touched(5));
        pipeline.local = Some(LocalSessions::new(true, 100));
        pipeline.local().track(old.session, 4000, 1300);
        pipeline.sessions.connect_only(old.session, asker(1).connection);
        pipeline.submit(0, Submission::Touch(vec![old]));
        pipeline.submit(
            0,
            Submission::Gone { connection: old.connection, session: old.session, heard: Some(old) },
        );
        let ended_ms = (0..9000).step_by(100).find(|now_ms| !pipeline.local().expired(*now_ms).is_empty());
        assert_eq!(ended_ms, Some(5400));
    }

    /// Danger: an ephemeral of a session that the leader does not know outlives its client.
    #[test]
    fn only_ephemerals_need_a_session_of_the_ensemble() {
        use zkfast_wire::request::CreateRequest;
        let body = |op: OpCode, flags: i32| {
            let create = CreateRequest { path: "/a".into(), data: None, acl: None, flags, ttl_ms: None };
            let mut out = Vec::new();
            Request::Create(op, create).write(Xid(1), &mut out);
            out.split_off(12)
        };
        for (flags, expected) in [(0, false), (1, true), (2, false), (3, true), (4, false)] {
            assert_eq!(makes_ephemerals(OpCode::Create, &body(OpCode::Create, flags)), expected, "{flags}");
            assert_eq!(makes_ephemerals(OpCode::Create2, &body(OpCode::Create2, flags)), expected, "{flags}");
        }
        assert!(!makes_ephemerals(OpCode::SetData, &body(OpCode::Create, 1)));
        assert!(!makes_ephemerals(OpCode::Create, b"\0"));
    }

    /// S15. Danger: the request that makes a local session global takes two zxids, and there is one left: the leader ends.
    #[test]
    fn an_upgrade_may_take_the_last_zxid_of_an_epoch() {
        let mut fixture = Fixture::new(1);
        let pipeline = &mut fixture.pipeline;
        pipeline.duty = Duty::Orders;
        pipeline.node = Node::alone(zxid(u32::MAX - 1));
        let mut local = LocalSessions::new(true, 100);
        local.track(SessionId(5), 4000, 1);
        pipeline.local = Some(local);
        let create = CreateRequest { path: "/e".into(), data: None, acl: None, flags: 1, ttl_ms: None };
        let mut body = Vec::new();
        Request::Create(OpCode::Create, create).write(Xid(1), &mut body);
        // Without length, xid and type.
        let body = bytes::Bytes::from(body.split_off(12));
        let write =
            Write { asker: asker(1), session: SessionId(5), op: OpCode::Create, body, identities: [].into() };
        pipeline.submit(0, Submission::Write(write));
        assert_eq!(pipeline.node.next_zxid(), None, "the session has it");
        let held = pipeline.held.make_contiguous();
        assert!(matches!(held, [Question::Write(_)]), "{held:?}");
    }
}
