//! A leader and its learners' clients: each forwarded request becomes one transaction, in the order in which its learner
//! sent it (row Q45); sessions that are heard of elsewhere live on (S11); a session speaks through one server (S12).

use super::learners::{LearnerRequest, Owner};
use crate::{
    config::limits,
    lapse::Lapse,
    links::PeerLinks,
    pipeline::{Duty, LogDisk, Pipeline},
};
use bytes::Bytes;
use zkfast_wire::{
    Decoder, ErrorCode, OpCode, Request, SessionId, Xid,
    quorum::{ForwardedRequest, touches},
};
use zkfast_zab::{Event, LinkId};

impl<F: LogDisk> Pipeline<F> {
    /// Takes a learner's request in; it is ordered in this turn or a later one, in its turn.
    pub(in crate::pipeline) fn take_request(&mut self, link: LinkId, request: Box<ForwardedRequest>) {
        let learners = &mut self.learners;
        learners.push(link, request);
        if learners.requests.len() > limits::LEARNERS_REQUESTS
            || learners.request_bytes > limits::LEARNERS_REQUEST_BYTES
        {
            log::warn!(
                "closing link {}: {} requests of learners wait, with {} bytes",
                link.0,
                learners.requests.len(),
                learners.request_bytes
            );
            self.links().close(link);
            self.follow_up.push_back(Event::Down { link });
        }
    }

    /// Orders what learners have forwarded, a bounded number a turn; whether there was any.
    pub(in crate::pipeline) fn submit_forwarded(&mut self) -> bool {
        let mut any = false;
        for _ in 0..limits::SUBMITS_PER_TURN {
            if self.duty != Duty::Orders || self.is_backed_up() {
                break;
            }
            let Some(asked) = self.learners.pop() else { break };
            self.submit_one_forwarded(&asked);
            any = true;
        }
        any
    }

    fn submit_one_forwarded(&mut self, asked: &LearnerRequest) {
        let LearnerRequest { link, ref request, is_left } = *asked;
        let session = request.session;
        let (cxid, owner) = (Xid(request.cxid), Owner::Learner(link));
        if request.op == ForwardedRequest::SYNC {
            return self.step(Event::Sync { link });
        }
        let op = OpCode::from_i32(request.op);
        // Whoever ends a session need not own it (`PrepRequestProcessor`, closeSession).
        let needs_owner = !matches!(op, Some(OpCode::CreateSession | OpCode::CloseSession));
        if needs_owner && (is_left || !self.may_speak(session, owner)) {
            // Before anything else is found wrong with it: where the session is now, its client may wait for the answer to a
            // request with the same number, and this refusal alone is not taken for that (`claim_refused`).
            let op = op.unwrap_or(OpCode::Error);
            return self.propose(None, session, cxid, op, Err(ErrorCode::SESSION_MOVED), &[]);
        }
        let known = op.filter(|op| op.is_write() || *op == OpCode::CreateSession);
        let Some(op) = known else {
            // A transaction all the same: the learner waits for one (Q45).
            let op = op.unwrap_or(OpCode::Error);
            return self.propose(None, session, cxid, op, Err(ErrorCode::UNIMPLEMENTED), &[]);
        };
        let decoded = Request::decode(op, &mut Decoder::new(&request.body));
        let decoded = match &decoded {
            Ok(decoded) => Ok(decoded),
            Err(_) => Err(ErrorCode::MARSHALLING_ERROR),
        };
        let is_short = self.lacks_reserve(request.body.len());
        match (op, decoded) {
            (OpCode::CreateSession, Ok(Request::CreateSession(timeout_ms))) if !is_short => {
                let now_ms = self.clock.now_ms();
                self.sessions.track(session, *timeout_ms, now_ms);
                self.learners.own(session, owner);
                self.propose(None, session, cxid, op, decoded, &[]);
            }
            (OpCode::CloseSession, _) if !is_short || self.has_room_for_end(session) => {
                self.propose(None, session, cxid, op, decoded, &request.identities);
                self.sessions.closing(session);
            }
            _ if is_short => {
                self.counters.refused_for_space.increment();
                self.propose(None, session, cxid, op, Err(ErrorCode::SYSTEM_ERROR), &[]);
            }
            _ => self.propose(None, session, cxid, op, decoded, &request.identities),
        }
    }

    /// Whether a client of this server may write on behalf of the session: S12.
    pub(in crate::pipeline) fn may_speak_here(&mut self, session: SessionId) -> bool {
        self.peers.is_none() || self.may_speak(session, Owner::Here)
    }

    /// Whether the session is known to live on another server than this one.
    pub(in crate::pipeline) fn is_elsewhere(&self, session: SessionId) -> bool {
        self.learners.is_elsewhere(session, Owner::Here)
    }

    /// A local session has no owner here: only its server knows it (S15). Nor gets one that is over an owner: nobody
    /// would forget that again.
    fn may_speak(&mut self, session: SessionId, owner: Owner) -> bool {
        if Lapse::MovedSessionObeyed.is_on() {
            return true;
        }
        let is_global = self.tree.sessions().contains(session);
        match (is_global, &self.local) {
            (true, _) => self.learners.may_speak(session, owner),
            (false, Some(_)) => true,
            (false, None) => !self.learners.is_elsewhere(session, owner),
        }
    }

    /// The session lives on a connection of this server.
    pub(in crate::pipeline) fn own_here(&mut self, session: SessionId) {
        if self.peers.is_some() {
            self.learners.own(session, Owner::Here);
        }
    }

    /// For how much longer the client of a session that has run out may be told that all is well, milliseconds: its learner
    /// is silent, and closes the connection in its own time ([`Lease`](crate::cores::lease::Lease)). A learner that answers
    /// would have said if it had heard of the session.
    pub(in crate::pipeline) fn may_be_told_for_ms(
        &self,
        session: SessionId,
        timeout_ms: i32,
        now_ms: u64,
    ) -> Option<i32> {
        let heard_ms = self.learners.owner_heard_ms(session)?;
        if self.sessions.spared_ms(session).is_some_and(|spared_ms| heard_ms > spared_ms) {
            // It has answered since, and not said so.
            return None;
        }
        let tick_ms = u64::from(self.options.tick_ms);
        // One that has lost power closes nothing, and clients wait for two thirds of their timeout.
        let until_ms = heard_ms + u64::from(timeout_ms.unsigned_abs()) * 2 / 3 + tick_ms;
        let is_silent = now_ms > heard_ms + tick_ms;
        let rest_ms = until_ms.checked_sub(now_ms).filter(|rest_ms| is_silent && *rest_ms > 0)?;
        i32::try_from(rest_ms).ok()
    }

    /// A learner's client came back with a session (S10).
    pub(in crate::pipeline) fn answer_revalidation(
        &mut self,
        link: LinkId,
        session: SessionId,
        timeout_ms: i32,
    ) {
        let valid = self.duty == Duty::Orders && self.sessions.is_alive(session, &self.tree);
        if valid {
            // The connection that it may have here ends with the next word on it (`touch`), as with Apache's leader; if
            // that is the end of the session, it is answered like that of whoever owns it.
            let now_ms = self.clock.now_ms();
            self.sessions.moved_away(session, timeout_ms, now_ms);
            self.learners.own(session, Owner::Learner(link));
            self.learners.note_timeout(session, timeout_ms);
        } else if self.duty == Duty::Orders && self.may_be_of_later_reign(session) {
            // Ahead of the sync behind which the learner tells its client.
            let (op, body) = (OpCode::Error as i32, Bytes::new());
            let nothing =
                ForwardedRequest { session: SessionId(0), cxid: 0, op, body, identities: Vec::new() };
            self.take_request(link, Box::new(nothing));
        }
        self.follow_up.push_back(Event::RevalidateAnswer { link, session, valid });
    }

    /// Sessions that a learner has heard of (S11). One that has gone to another server since lives on too, by the timeout that it has
    /// there.
    ///
    /// The worked failure: 1. A client asks a server that stands still for its session, gives up, and gets it from this learner.
    /// 2. The first server runs again, reads the old request and owns the session. 3. The client only pings, is answered, and expires.
    pub(in crate::pipeline) fn touch_forwarded(&mut self, link: LinkId, data: &Bytes) {
        if self.duty != Duty::Orders {
            return;
        }
        let now_ms = self.clock.now_ms();
        self.learners.heard(link, now_ms);
        for (session, timeout_ms) in touches(data) {
            if !self.sessions.is_alive(session, &self.tree) {
                continue;
            }
            // Who is heard of first, of a session that nobody spoke for in this reign, owns it.
            if self.learners.may_speak(session, Owner::Learner(link)) {
                self.sessions.track(session, timeout_ms, now_ms);
            } else if let Some(timeout_ms) = self.learners.timeout_ms(session)
                && !Lapse::OwnerAloneHeard.is_on()
            {
                self.sessions.track(session, timeout_ms, now_ms);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Owner;
    use crate::{
        config::limits,
        cores::messages::{CloseReason, Delivery, Touched},
        pipeline::{
            Duty,
            fixture::{Fixture, asker},
        },
    };
    use bytes::{Bytes, BytesMut};
    use zkfast_wire::{
        OpCode, SessionId,
        quorum::{ForwardedRequest, put_touch},
    };
    use zkfast_zab::{Event, LinkId};

    /// S11. Danger: a session that its server hears of, and the leader does not, expires under its client; or one that has
    /// moved lives as long as its old server says.
    #[test]
    fn sessions_heard_of_elsewhere_live_on() {
        let mut fixture = Fixture::new(1);
        let (idle, unknown, closing, moved) = (SessionId(5), SessionId(6), SessionId(7), SessionId(8));
        for session in [idle, closing, moved] {
            fixture.make_session(session, 4000);
        }
        fixture.pipeline.sessions.closing(closing);
        let (link, other) = (LinkId(1), LinkId(2));
        fixture.pipeline.learners.own(moved, Owner::Learner(other));
        let mut data = BytesMut::new();
        for session in [unknown, idle, closing, moved] {
            put_touch(session, 4000, &mut data);
        }
        let data = data.freeze();
        fixture.pipeline.touch_forwarded(link, &data);
        assert_eq!(
            fixture.pipeline.sessions_dump(0).expiring,
            [],
            "a server that does not lead expires nobody"
        );
        fixture.pipeline.duty = Duty::Orders;
        fixture.pipeline.touch_forwarded(link, &data);
        let expiring = fixture.pipeline.sessions_dump(0).expiring;
        let expiring: Vec<_> = expiring.into_iter().map(|(_, sessions)| sessions).collect();
        assert_eq!(expiring, [[idle]]);
    }

    /// S6, S10. Danger: a client comes back while the end of its session is on its way, is told that it has its session
    /// still, and loses it with the next transaction.
    #[test]
    fn a_session_whose_end_is_on_its_way_is_not_given_back() {
        let mut fixture = Fixture::new(1);
        let (alive, closing, unknown) = (SessionId(5), SessionId(6), SessionId(7));
        for session in [alive, closing] {
            fixture.make_session(session, 4000);
        }
        fixture.pipeline.sessions.closing(closing);
        let link = LinkId(1);
        for (duty, session, valid) in [
            (Duty::Orders, alive, true),
            (Duty::Orders, closing, false),
            (Duty::Orders, unknown, false),
            (Duty::Idle, alive, false),
        ] {
            fixture.pipeline.duty = duty;
            fixture.pipeline.answer_revalidation(link, session, 4000);
            let answer = fixture.pipeline.follow_up.pop_front();
            assert_eq!(answer, Some(Event::RevalidateAnswer { link, session, valid }));
        }
    }

    /// S12. Danger: a connection ends for what its client said before its session moved; or for the request that ends the
    /// session, and the answer to that is lost.
    #[test]
    fn an_old_connection_ends_with_a_word_behind_the_move() {
        let mut fixture = Fixture::new(1);
        fixture.pipeline.duty = Duty::Orders;
        let (session, connection) = (SessionId(5), asker(1).connection);
        fixture.make_session(session, 4000);
        let now_ms = fixture.pipeline.clock.now_ms();
        fixture.pipeline.sessions.connect(session, connection, 4000, now_ms);
        fixture.pipeline.answer_revalidation(LinkId(1), session, 4000);
        let moved_ms = fixture.pipeline.clock.now_ms();
        let touch = |at_ms| Touched { connection, session, timeout_ms: 4000, at_ms, is_copy: false };
        fixture.pipeline.touch(&[touch(now_ms)]);
        assert!(fixture.take_deliveries().is_empty(), "heard before it moved");
        fixture.pipeline.touch(&[touch(moved_ms + 1)]);
        let deliveries = fixture.take_deliveries();
        let is_closed = |delivery: &Delivery| matches!(delivery, Delivery::Close { connection: closed, reason: CloseReason::SessionMoved } if *closed == connection);
        assert!(deliveries.len() == 1 && is_closed(&deliveries[0]), "{deliveries:?}");
        fixture.pipeline.sessions.closing(session);
        fixture.pipeline.touch(&[touch(moved_ms + 2)]);
        assert!(fixture.take_deliveries().is_empty(), "its end is on its way, and is to be answered");
    }

    /// S12. Danger: two servers speak for one session; or a leader's memory grows with each session that a straggler speaks
    /// for.
    #[test]
    fn one_server_speaks_for_a_session_and_none_is_kept_for_one_that_is_over() {
        let mut fixture = Fixture::new(1);
        fixture.pipeline.duty = Duty::Orders;
        let (alive, over, starting) = (SessionId(5), SessionId(6), SessionId(7));
        fixture.make_session(alive, 4000);
        let (first, second) = (Owner::Learner(LinkId(1)), Owner::Learner(LinkId(2)));
        let pipeline = &mut fixture.pipeline;
        assert!(pipeline.may_speak(alive, first) && !pipeline.may_speak(alive, second));
        assert!(!pipeline.may_speak_here(alive));
        assert!(
            pipeline.may_speak(over, first) && pipeline.may_speak(over, second),
            "it is told by the order"
        );
        assert_eq!(pipeline.learners.owners(), 1);
        // Its creation is not applied yet.
        pipeline.learners.own(starting, first);
        assert!(pipeline.may_speak(starting, first) && !pipeline.may_speak(starting, second));
        for session in [alive, starting] {
            pipeline.learners.closed(session);
        }
        assert_eq!(pipeline.learners.owners(), 0);
    }

    /// Danger: a learner that forwards long requests faster than they are ordered takes all of the leader's memory.
    #[test]
    fn what_learners_ask_is_bounded_in_bytes() {
        let mut fixture = Fixture::new(1);
        // The bytes are shared: only the count is so high.
        let body = Bytes::from(vec![0; 1 << 20]);
        let link = LinkId(1);
        let fits = limits::LEARNERS_REQUEST_BYTES / body.len();
        for number in 0..=fits {
            let follow_up = &fixture.pipeline.follow_up;
            assert!(follow_up.is_empty(), "closed after {number} MiB");
            let op = OpCode::SetData.to_i32();
            let (cxid, body, identities) = (1, body.clone(), Vec::new());
            let request = ForwardedRequest { session: SessionId(1), cxid, op, body, identities };
            fixture.pipeline.take_request(link, Box::new(request));
        }
        assert_eq!(fixture.pipeline.follow_up, [Event::Down { link }]);
        fixture.pipeline.follow_up();
        let desk = &fixture.pipeline.learners;
        assert!(desk.requests.is_empty() && desk.request_bytes == 0, "what it asked is forgotten");
    }
}
