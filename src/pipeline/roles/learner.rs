//! A learner's clients: what they ask is forwarded to the leader, and answered when the transaction that came of it is
//! applied here (rows Q45, S10, S11, S23).

use crate::{
    cores::messages::{Asker, CloseReason, ConnectionId, Delivery, Touched, Write, says_moved},
    pipeline::{
        LogDisk, Pipeline,
        questions::{LaterAnswer, Question},
    },
};
use zkfast_tree::Applied;
use zkfast_wire::{Decoder, ErrorCode, OpCode, Request, SessionId, TxnHeader};
use zkfast_zab::Event;

impl<F: LogDisk> Pipeline<F> {
    pub(in crate::pipeline) fn forward_write(&mut self, write: Write) {
        // A leader of Apache's drops a multi that has an operation without a path, and never answers it. What cannot be
        // read is refused, here as where this server leads; other kinds are the leader's to refuse.
        let is_readable =
            write.op != OpCode::Multi || Request::decode(write.op, &mut Decoder::new(&write.body)).is_ok();
        if is_readable {
            self.forward(Question::Write(write));
        } else {
            let (asker, code) = (write.asker, ErrorCode::MARSHALLING_ERROR);
            self.answer_in_turn(LaterAnswer::Failed { asker, code });
        }
    }

    /// What becomes a transaction goes to the leader, and is kept until that is applied here.
    pub(in crate::pipeline) fn forward(&mut self, question: Question) {
        let request = self.forwarded.forward(question);
        self.step(Event::Forward { request });
    }

    /// A new session: its id is this server's to give, the rest is the leader's.
    pub(in crate::pipeline) fn forward_open(&mut self, connection: ConnectionId, timeout_ms: i32) {
        let session = self.sessions.new_id(&self.tree);
        self.sessions.connect_only(session, connection);
        self.forward(Question::Open { session, connection, timeout_ms });
    }

    /// Answers behind everything that this server has forwarded: from its own tree, or with the leader's word that the rest is
    /// committed, too (S23).
    ///
    /// A client that came back shall see what became of all that it asked before, here or through another server: what the
    /// leader has taken of that by now is ordered before its sync, and the rest is refused, for the session speaks here.
    pub(in crate::pipeline) fn answer_behind_forwarded(&mut self, answer: LaterAnswer) {
        if answer.syncs().is_some() {
            let request = self.forwarded.sync(answer);
            self.step(Event::Forward { request });
        } else {
            self.forwarded.answer_later(answer);
            self.answer_ready();
        }
    }

    /// The leader's word that a sync is complete. Whatever was committed before it came before it on the link, so it is
    /// applied here.
    pub(in crate::pipeline) fn synced(&mut self) {
        // None: it was asked in a former role.
        let Some((passed_over, answer)) = self.forwarded.synced() else { return };
        self.push_batch();
        self.close_passed_over(&passed_over);
        self.answer_ready();
        self.answer_now(answer);
    }

    /// Answers those for whom nothing forwarded has to be waited for any more.
    pub(in crate::pipeline) fn answer_ready(&mut self) {
        while let Some(answer) = self.forwarded.take_ready() {
            // The reads behind it see what it saw.
            self.push_batch();
            self.answer_now(answer);
        }
    }

    /// Who asked for a transaction that has just been applied, if a client of this server did.
    pub(in crate::pipeline) fn claim(&mut self, applied: &Applied) -> Option<Asker> {
        let header = &applied.header;
        if says_moved(&applied.answer) {
            return self.claim_refused(header);
        }
        if let Some(question) = self.forwarded.claim(header) {
            return self.answered_by(&question, header);
        }
        // Nearly always it was asked through another server, and the session is not here.
        let connection = self.sessions.connection(header.session)?;
        self.ask_what_became(header, connection);
        let question = self.forwarded.claim_later(header)?;
        self.answered_by(&question, header)
    }

    /// The same where the leader refused a request because its session speaks through another server than the request (S12).
    #[cold]
    fn claim_refused(&mut self, header: &TxnHeader) -> Option<Asker> {
        let current = self.sessions.connection(header.session);
        if let Some(question) = self.forwarded.claim_refused(header, current) {
            return question.asker();
        }
        self.ask_what_became(header, current?);
        None
    }

    /// A transaction looks like the answer to a request that is not the next to be answered, or like its refusal: asks the leader
    /// for a word that comes behind the answers to all that was forwarded so far. What has none by then will get none.
    ///
    /// A leader of Apache's drops a request that it stumbles over, and whoever waits for that would wait for ever. But a
    /// transaction does not say through which server it was asked, and a client may count its requests anew on each connection,
    /// as kazoo does. The worked failures:
    ///
    /// - A client asks something through F, as request 7, comes here and asks something else, as request 7 again. The first one
    ///   comes to the leader, and is refused. That is taken for the answer here: the client loses its connection.
    /// - A client asks something here, as request 3, leaves its connection open and goes to F. It asks something else there, as
    ///   request 3 again, which is done. That is taken for the answer here, and what others asked here before it for dropped: they
    ///   lose their connections.
    fn ask_what_became(&mut self, header: &TxnHeader, connection: ConnectionId) {
        if self.forwarded.doubt(header) && !self.is_suspended() {
            let session = header.session;
            let request = self.forwarded.sync(LaterAnswer::Doubt { connection, session });
            // Not at once: transactions are being applied.
            self.follow_up.push_back(Event::Forward { request });
        }
    }

    /// Closes the connections of those who will get no answer.
    fn close_passed_over(&mut self, passed_over: &[Question]) {
        if passed_over.is_empty() {
            return;
        }
        log::info!(
            "the leader did not order {} requests of this server's clients: closing their connections",
            passed_over.len()
        );
        let mut last = None;
        for Asker { connection, .. } in passed_over.iter().filter_map(Question::asker) {
            if last.replace(connection) != Some(connection) {
                self.tell(connection, Delivery::Close { connection, reason: CloseReason::PassedOver });
            }
        }
    }

    fn answered_by(&mut self, question: &Question, header: &TxnHeader) -> Option<Asker> {
        if let Question::Open { connection, .. } = *question
            && header.kind == OpCode::Error
        {
            // The leader made no session (its disk is full): no answer says so but the end of the connection.
            self.sessions.forget(header.session);
            self.push_batch();
            self.tell(connection, Delivery::Close { connection, reason: CloseReason::NoSpace });
            return None;
        }
        question.asker()
    }

    /// A client that names its session, of which the leader knows whether it is alive (S10).
    pub(in crate::pipeline) fn forward_resume(
        &mut self,
        connection: ConnectionId,
        session: SessionId,
        timeout_ms: i32,
    ) {
        // At once: what the earlier connection still brings must not follow the question to the leader.
        self.leave_earlier(session, connection);
        self.forwarded.revalidate(session, connection, timeout_ms);
        self.step(Event::Revalidate { session, timeout_ms });
    }

    pub(in crate::pipeline) fn revalidated(&mut self, session: SessionId, valid: bool) {
        let Some((connection, timeout_ms)) = self.forwarded.revalidated(session) else { return };
        if !valid {
            return self.refuse_session(connection, session);
        }
        // Another one that asked for it at the same time.
        self.leave_earlier(session, connection);
        self.sessions.connect_only(session, connection);
        // The leader counts from its answer, the client from ours, and cannot speak in between.
        self.forwarded.touch(session, timeout_ms);
        self.welcome(connection, session, timeout_ms);
    }

    /// The leader is told with the next PING (S11).
    pub(in crate::pipeline) fn touch_at_leader(&mut self, touched: &[Touched]) {
        for touch in touched {
            if self.sessions.is_current(touch) {
                self.forwarded.touch(touch.session, touch.timeout_ms);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{LaterAnswer, Question};
    use crate::{
        cores::messages::{Asker, CloseReason, ConnectionId, Delivery, Submission, Write},
        pipeline::{
            Duty,
            fixture::{Fixture, asker, zxid},
        },
    };
    use zkfast_tree::{Answer, Applied, Changes, session};
    use zkfast_wire::{ErrorCode, OpCode, SessionId, TxnHeader, Xid, quorum::ForwardedRequest};
    use zkfast_zab::{Effect, Event, Node};

    /// S23. Danger: what was committed before a sync reaches the client's core behind the sync's answer, and the read
    /// behind the sync does not see it.
    #[test]
    fn a_sync_is_answered_behind_what_was_applied_before_it() {
        let mut fixture = Fixture::new(3);
        fixture.append(1);
        fixture.pipeline.duty = Duty::Forwards;
        let sync = LaterAnswer::Synced { asker: asker(1), session: SessionId(1) };
        fixture.pipeline.answer_in_turn(sync);
        let record = fixture.pipeline.pending.pop_front().expect("the record").record;
        let applied = fixture.pipeline.tree.apply(&record).expect("a good record");
        fixture.pipeline.add_step(None, applied);
        fixture.pipeline.synced();
        let deliveries = fixture.take_deliveries();
        assert!(
            matches!(&deliveries[..], [Delivery::Batch(_), Delivery::Synced { asker: answered }] if *answered == asker(1)),
            "{deliveries:?}"
        );
    }

    /// S23. Danger: the leader's commits and its answer to a sync come in one turn, and the sync is answered before they are
    /// applied: the read behind it does not see what others have seen.
    #[test]
    fn a_sync_waits_for_the_commits_of_its_turn() {
        let mut fixture = Fixture::new(3);
        fixture.append(2);
        let pipeline = &mut fixture.pipeline;
        pipeline.duty = Duty::Forwards;
        // What it is told to commit is committed.
        pipeline.node = Node::alone(zxid(5));
        pipeline.forwarded.sync(LaterAnswer::Synced { asker: asker(1), session: SessionId(1) });
        let commit = |counter| Effect::Commit { through: zxid(counter) };
        pipeline.carry_out(&mut vec![commit(4), Effect::SyncDone, commit(5)]);
        assert_eq!(pipeline.tree.last_applied(), zxid(4), "the rest may wait for more");
        pipeline.apply_committed();
        pipeline.push_batch();
        let deliveries = fixture.take_deliveries();
        assert!(
            matches!(&deliveries[..], [Delivery::Batch(before), Delivery::Synced { .. }, Delivery::Batch(_)]
                if before.through() == zxid(4)),
            "{deliveries:?}"
        );
    }

    /// S2. Danger: whoever knows the number of a session takes it over on a server that does not lead.
    #[test]
    fn a_session_is_for_who_knows_its_password() {
        let mut fixture = Fixture::new(1);
        let (session, connection) = (SessionId(0x100_0000_0000), asker(0).connection);
        let right = session::password(session);
        let resume = |password| Submission::ResumeSession { connection, session, password, timeout_ms: 4000 };
        for place in 0..right.len() {
            let mut wrong = right;
            wrong[place] ^= 1;
            for duty in [Duty::Orders, Duty::ReadsAlone, Duty::Forwards] {
                fixture.pipeline.duty = duty;
                fixture.pipeline.submit(0, resume(wrong));
                let deliveries = fixture.take_deliveries();
                assert!(matches!(&deliveries[..], [Delivery::Refused { .. }]), "{duty:?}: {deliveries:?}");
            }
        }
        assert_eq!(fixture.pipeline.forwarded.awaited_revalidations(), []);
        fixture.pipeline.submit(0, resume(right));
        assert_eq!(fixture.pipeline.forwarded.awaited_revalidations(), [(session, 4000)]);
    }

    /// Danger: a core starts over while transactions of this turn are applied and not sent: its new reader has them, then they
    /// come again, and its view goes back, which ends the process.
    #[test]
    fn a_core_that_starts_over_is_told_nothing_that_its_reader_has() {
        let mut fixture = Fixture::new(1);
        fixture.append(3);
        let pipeline = &mut fixture.pipeline;
        pipeline.duty = Duty::Forwards;
        pipeline.node = Node::alone(zxid(4));
        pipeline.cores[0].push(Delivery::View(zxid(1)));
        for _ in 0..200 {
            pipeline.now_ms += 10;
            pipeline.push_overflow();
        }
        assert!(pipeline.cores[0].is_given_up());
        // What `hear_peers` leaves behind, before `drain_submissions`.
        pipeline.commit(zxid(4));
        pipeline.submit(0, Submission::StartedOver);
        pipeline.send_batch();
        let mut reader = None;
        for delivery in fixture.take_deliveries() {
            match delivery {
                Delivery::Serve(new) => reader = Some(new),
                Delivery::Batch(batch) => {
                    let reader = reader.as_mut().expect("it is told nothing before");
                    for step in &batch.steps {
                        reader.set_view(step.zxid);
                    }
                }
                _ => {}
            }
        }
        assert!(reader.is_some());
    }

    /// Danger: the end of a session is ordered ahead of the sync of the client that came back with it, and that is told that
    /// it goes on.
    #[test]
    fn nobody_goes_on_with_a_session_that_has_ended_meanwhile() {
        let mut fixture = Fixture::new(1);
        let (session, connection) = (SessionId(5), asker(0).connection);
        fixture.make_session(session, 4000);
        let pipeline = &mut fixture.pipeline;
        pipeline.duty = Duty::Forwards;
        pipeline.forwarded.revalidate(session, connection, 4000);
        pipeline.revalidated(session, true);
        fixture.end_session(session);
        fixture.pipeline.synced();
        let deliveries = fixture.take_deliveries();
        assert!(
            !deliveries.iter().any(|delivery| matches!(delivery, Delivery::Resumed { .. })),
            "{deliveries:?}"
        );
    }

    /// What comes of request `cxid` of a session.
    fn applied(session: SessionId, cxid: i32, answer: Answer) -> Applied {
        let kind = if matches!(answer, Answer::Error(_)) { OpCode::Error } else { OpCode::Delete };
        let header = TxnHeader { session, cxid, zxid: zxid(2), time_ms: 0, kind };
        Applied { header, answer, changes: Changes::new() }
    }

    /// A learner with two clients, each of which waits for the answer to its request 1: first the one of session 5, who is on
    /// connection 7, then the other one.
    fn two_clients() -> (Fixture, [(SessionId, Asker); 2]) {
        let mut fixture = Fixture::new(1);
        fixture.pipeline.duty = Duty::Forwards;
        let other = Asker { connection: ConnectionId { slot: 8, ..asker(1).connection }, xid: Xid(1) };
        let clients = [(SessionId(5), asker(1)), (SessionId(6), other)];
        for (session, asker) in clients {
            fixture.pipeline.sessions.connect_only(session, asker.connection);
            let (op, body) = (OpCode::Delete, bytes::Bytes::new());
            let write = Write { asker, session, op, body, identities: [].into() };
            fixture.pipeline.forwarded.forward(Question::Write(write));
        }
        (fixture, clients)
    }

    const MOVED: Answer = Answer::Error(ErrorCode::SESSION_MOVED);

    /// S12, C28. Danger: a client comes here and counts its requests anew. What it asked through its last server is refused,
    /// and that is taken for the answer here: it loses its connection, or somebody does whose request came before.
    #[test]
    fn what_is_refused_of_another_server_is_no_answer_here() {
        let (mut fixture, [(first, first_asker), (second, second_asker)]) = two_clients();
        let pipeline = &mut fixture.pipeline;
        for session in [second, first, second] {
            assert_eq!(pipeline.claim(&applied(session, 1, MOVED)), None);
        }
        let asked: Vec<Event> = pipeline.follow_up.drain(..).collect();
        assert!(
            matches!(&asked[..], [Event::Forward { request }] if request.op == ForwardedRequest::SYNC),
            "the leader is asked once: {asked:?}"
        );
        assert_eq!(pipeline.claim(&applied(first, 1, Answer::Empty)), Some(first_asker));
        assert_eq!(pipeline.claim(&applied(second, 1, Answer::Empty)), Some(second_asker));
        pipeline.synced();
        let deliveries = fixture.take_deliveries();
        assert!(deliveries.is_empty(), "{deliveries:?}");
        assert!(fixture.pipeline.forwarded.is_empty());
    }

    /// The other way round. Danger: nothing else is asked, so nobody notices that a request will not be answered, and whoever
    /// asked behind it waits for ever.
    #[test]
    fn a_client_whose_session_speaks_elsewhere_hears_of_it() {
        let (mut fixture, [(first, first_asker), (second, second_asker)]) = two_clients();
        let pipeline = &mut fixture.pipeline;
        let (asker, code) = (Asker { xid: Xid(2), ..second_asker }, ErrorCode::MARSHALLING_ERROR);
        pipeline.answer_in_turn(LaterAnswer::Failed { asker, code });
        assert_eq!(pipeline.claim(&applied(first, 1, MOVED)), None);
        assert_eq!(pipeline.claim(&applied(second, 1, Answer::Empty)), Some(second_asker));
        assert!(fixture.take_deliveries().is_empty(), "it may have been another one's");
        fixture.pipeline.synced();
        let deliveries = fixture.take_deliveries();
        let is_closed = |delivery: &Delivery| matches!(delivery, Delivery::Close { connection, reason: CloseReason::PassedOver } if *connection == first_asker.connection);
        assert!(
            matches!(&deliveries[..], [closed, Delivery::Failed { .. }] if is_closed(closed)),
            "{deliveries:?}"
        );

        let (mut fixture, [_, (second, second_asker)]) = two_clients();
        let pipeline = &mut fixture.pipeline;
        let (asker, code) = (Asker { xid: Xid(2), ..first_asker }, ErrorCode::MARSHALLING_ERROR);
        assert_eq!(pipeline.claim(&applied(first, 1, Answer::Empty)), Some(first_asker));
        pipeline.answer_in_turn(LaterAnswer::Failed { asker, code });
        assert_eq!(pipeline.claim(&applied(second, 1, MOVED)), None);
        assert!(fixture.take_deliveries().is_empty(), "it may have been another one's");
        fixture.pipeline.synced();
        let deliveries = fixture.take_deliveries();
        assert!(
            matches!(&deliveries[..], [Delivery::Close { connection, .. }, Delivery::Failed { .. }] if *connection == second_asker.connection),
            "{deliveries:?}"
        );
        assert!(fixture.pipeline.forwarded.is_empty());
    }

    /// S12, C28. Danger: a client leaves its connection here open, goes on elsewhere and counts its requests anew. What it asks
    /// there is taken for the answer here, and those who asked here before it lose their connections.
    #[test]
    fn what_is_done_for_another_server_passes_nobody_over() {
        let (mut fixture, [(first, first_asker), (second, _)]) = two_clients();
        let pipeline = &mut fixture.pipeline;
        pipeline.claim(&applied(second, 1, Answer::Empty));
        let asked: Vec<Event> = pipeline.follow_up.drain(..).collect();
        assert!(matches!(&asked[..], [Event::Forward { .. }]), "one may wait for ever otherwise: {asked:?}");
        assert_eq!(pipeline.claim(&applied(first, 1, Answer::Empty)), Some(first_asker));
        assert_eq!(pipeline.claim(&applied(second, 1, MOVED)), None);
        pipeline.synced();
        let deliveries = fixture.take_deliveries();
        assert!(deliveries.is_empty(), "{deliveries:?}");
        assert!(fixture.pipeline.forwarded.is_empty());
    }

    /// Danger: the client has gone away, and the leader is asked for each of its requests.
    #[test]
    fn who_is_gone_is_not_asked_for() {
        let (mut fixture, [(first, first_asker), _]) = two_clients();
        let pipeline = &mut fixture.pipeline;
        pipeline.sessions.disconnect(first, first_asker.connection);
        assert_eq!(pipeline.claim(&applied(first, 1, MOVED)), Some(first_asker));
        assert!(pipeline.follow_up.is_empty());
        assert_eq!(pipeline.claim(&applied(first, 1, MOVED)), None, "of another server");
        assert!(pipeline.follow_up.is_empty());
    }

    /// S25. Danger: the next leader, who knows nothing of the move, is asked for what the last one refused, and does it: an older
    /// write lands on newer ones.
    #[test]
    fn nobody_waits_for_the_next_epoch_in_doubt() {
        let (mut fixture, [(first, _), _]) = two_clients();
        fixture.pipeline.claim(&applied(first, 1, MOVED));
        fixture.pipeline.suspend();
        assert!(!fixture.pipeline.is_suspended() && fixture.pipeline.forwarded.is_empty());
    }

    /// S25. Danger: a client leaves with a write under way, comes back on another server and writes again. The next leader is asked
    /// for the first write, and does it: it lands on the newer one.
    #[test]
    fn the_next_leader_is_not_asked_for_writes_of_who_has_gone() {
        for duty in [Duty::Forwards, Duty::Orders] {
            let (mut fixture, [(first, first_asker), (second, _)]) = two_clients();
            let pipeline = &mut fixture.pipeline;
            pipeline.suspend();
            pipeline.sessions.disconnect(first, first_asker.connection);
            pipeline.duty = duty;
            pipeline.resume();
            let asked = pipeline.follow_up.iter().map(|event| match event {
                Event::Forward { request } => request.session,
                other => panic!("{other:?}"),
            });
            let held = pipeline.held.iter().map(|question| match question {
                Question::Write(write) => write.session,
                other => panic!("{other:?}"),
            });
            assert_eq!(asked.chain(held).collect::<Vec<_>>(), [second], "{duty:?}");
        }
    }

    /// Danger: the leader's disk is full and it makes no session, and whoever asked for one waits for ever.
    #[test]
    fn a_session_that_the_leader_does_not_make_ends_its_connection() {
        let mut fixture = Fixture::new(1);
        fixture.pipeline.duty = Duty::Forwards;
        let (session, connection) = (SessionId(5), asker(0).connection);
        fixture.pipeline.forwarded.forward(Question::Open { session, connection, timeout_ms: 4000 });
        let kind = OpCode::Error;
        let header = TxnHeader { session, cxid: 0, zxid: zxid(2), time_ms: 0, kind };
        let answer = Answer::Error(ErrorCode::SYSTEM_ERROR);
        let refused = Applied { header, answer, changes: Changes::new() };
        assert_eq!(fixture.pipeline.claim(&refused), None);
        let deliveries = fixture.take_deliveries();
        assert!(
            matches!(&deliveries[..], [Delivery::Close { reason: CloseReason::NoSpace, .. }]),
            "{deliveries:?}"
        );
    }
}
