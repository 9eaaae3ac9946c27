//! Clients over the end of an epoch (row S25): when the counter of an epoch is used up the leader steps down for the next
//! one, and nothing is wrong with anybody. Clients keep their connections, watches and sessions; what they asked and what
//! they ask meanwhile waits, and is answered in its order. (Apache's servers close all connections.)
//!
//! 1. The last transaction of the epoch is committed. The leader suspends its service, closes its links and looks for a
//!    leader; so does a learner whose link ends near the end of the counter.
//! 2. A request that a learner had forwarded is in the log of whoever leads next, or nobody ordered it: what was committed
//!    is in every history that a leader can begin with, and what a leader had not ordered it forgot.
//! 3. So, once the history of the next reign is applied, what is not found in it is asked again, once. What is found is
//!    answered.
//!
//! What is applied between the two roles may be taken back, as long as no reign stands (see [`Effect::Replay`]): it is
//! shown to clients when one does. If it is taken back, or replaced by an image, or if it takes too long, the clients'
//! connections are closed after all.
//!
//! [`Effect::Replay`]: zkfast_zab::Effect::Replay

use super::learners::LearnersClients;
use crate::{
    config::limits,
    cores::messages::{ConnectionId, Delivery, Step, Submission},
    pipeline::{
        Duty, LogDisk, Pipeline,
        questions::{LaterAnswer, Question},
    },
};
use zkfast_tree::{Applied, session};
use zkfast_zab::Event;

/// How long clients are kept waiting for the next reign, milliseconds: below the least session timeout with Apache's
/// tickTime (4000), so that a client whose server finds no leader has time for another.
const SUSPENDED_MS_MAX: u64 = 2000;

/// What clients do not know yet.
#[derive(Debug)]
pub(in crate::pipeline) struct Suspension {
    since_ms: u64,
    /// To be told in this order when the next role stands.
    untold: Vec<Untold>,
}

#[derive(Debug)]
enum Untold {
    /// A transaction that was applied.
    Step(Step),
    /// An answer that stands between two of them.
    Answer(ConnectionId, Delivery),
}

impl<F: LogDisk> Pipeline<F> {
    /// Whether clients wait for the next role of this server.
    pub(in crate::pipeline) fn is_suspended(&self) -> bool {
        self.suspension.is_some()
    }

    /// The epoch is at its end.
    pub(in crate::pipeline) fn suspend(&mut self) {
        assert!(self.duty.has_role(), "nobody was served");
        let serves_nobody = self.duty == Duty::Orders && !self.serves_as_leader();
        // What the last leader has refused, perhaps, the next one must not be asked again: it would not know of the move.
        if serves_nobody || self.forwarded.is_in_doubt() {
            return self.stop_serving();
        }
        self.push_batch();
        self.answer_waiting();
        let is_told = self.duty != Duty::Orders || self.pending.is_empty() && self.waiting.is_empty();
        assert!(is_told, "a leader steps down when all that it ordered is committed");
        self.duty = Duty::Idle;
        let since_ms = self.clock.now_ms();
        self.tree.discard_pending();
        self.sessions.forget_deadlines();
        // Learners ask again themselves what was not ordered.
        self.learners = LearnersClients::default();
        self.suspension = Some(Suspension { since_ms, untold: Vec::new() });
        let peers = self.peers.as_mut().expect("a member");
        peers.viewed = self.tree.last_applied();
        peers.options.board.set_serving(false);
        log::info!("the counter of this epoch is used up: clients wait for the next epoch");
    }

    /// Notes what was applied and is to be told later.
    pub(in crate::pipeline) fn note_replayed(&mut self, applied: Applied) {
        // A sync ahead of a request that was ordered was answered ahead of it: the reads behind it must not see more.
        while let Some(answer) = self.forwarded.synced_before(&applied.header) {
            self.keep_answer(answer);
        }
        let asker = self.claim(&applied);
        if self.forwarded.is_in_doubt() {
            return self.end_suspension("a session moved at the end of the last one");
        }
        self.add_step(asker, applied);
        let step = self.steps.pop().expect("added above");
        self.keep_untold(Untold::Step(step));
        while let Some(answer) = self.forwarded.take_ready() {
            self.keep_answer(answer);
        }
    }

    /// Keeps what an answer says now.
    fn keep_answer(&mut self, answer: LaterAnswer) {
        let connection = answer.asker().connection;
        if let Some(delivery) = self.delivery(answer) {
            self.keep_untold(Untold::Answer(connection, delivery));
        }
    }

    fn keep_untold(&mut self, untold: Untold) {
        let suspension = self.suspension.as_mut().expect("asked by the caller");
        suspension.untold.push(untold);
    }

    /// The next role stands: what was applied meanwhile is told, and what is not answered by it is asked again.
    pub(in crate::pipeline) fn resume(&mut self) {
        let suspension = self.suspension.take().expect("asked by the caller");
        let waited_ms = self.clock.now_ms() - suspension.since_ms;
        for untold in suspension.untold {
            match untold {
                Untold::Step(step) => self.steps.push(step),
                Untold::Answer(connection, delivery) => {
                    self.push_batch();
                    self.tell(connection, delivery);
                }
            }
            if self.steps.len() >= limits::STEPS_PER_BATCH {
                self.push_batch();
            }
        }
        self.push_batch();
        // Their clients may have written through another server since: an older write would land on newer ones.
        self.forwarded.forget_gone(|session| self.sessions.connection(session));
        let asked = if self.duty == Duty::Orders { self.hold_unanswered() } else { self.ask_again() };
        log::info!("clients waited {waited_ms} ms for this epoch; {asked} requests are taken up again");
    }

    /// The former leader's learner leads: the requests of its clients come first.
    fn hold_unanswered(&mut self) -> usize {
        self.held.extend(self.forwarded.take_unanswered());
        self.held.extend(self.forwarded.take_revalidations());
        self.forwarded.forget_touched();
        self.held.len()
    }

    /// The next leader is asked what the last one had not ordered.
    fn ask_again(&mut self) -> usize {
        let requests = self.forwarded.to_ask_again();
        let count = requests.len();
        self.follow_up.extend(requests.into_iter().map(|request| Event::Forward { request }));
        for (session, timeout_ms) in self.forwarded.awaited_revalidations() {
            self.follow_up.push_back(Event::Revalidate { session, timeout_ms });
        }
        self.answer_ready();
        count
    }

    /// Closes the clients' connections after all.
    pub(in crate::pipeline) fn end_suspension(&mut self, why: &str) {
        log::info!("clients do not wait for the next epoch: {why}");
        self.suspension = None;
        self.drop_clients();
    }

    /// Once a tick of the node: nobody waits for ever.
    pub(in crate::pipeline) fn look_after_suspension(&mut self) {
        let now_ms = self.clock.now_ms();
        let since_ms = self.suspension.as_ref().map(|suspension| suspension.since_ms);
        let untold = self.suspension.as_ref().map_or(0, |suspension| suspension.untold.len());
        if since_ms.is_some_and(|since_ms| now_ms - since_ms >= SUSPENDED_MS_MAX) {
            self.end_suspension("no reign stands in time");
        } else if untold > limits::SUSPENDED_STEPS {
            self.end_suspension("too much was written meanwhile");
        }
    }

    /// Takes up the oldest of what clients asked before this server led; whether there was any.
    pub(in crate::pipeline) fn submit_held(&mut self) -> bool {
        let Some(question) = self.held.pop_front() else { return false };
        match question {
            Question::Write(write) => {
                self.submit(write.asker.connection.core.into(), Submission::Write(write));
            }
            Question::Open { session, connection, timeout_ms } => {
                // It gets another id; nobody has seen this one.
                self.sessions.forget(session);
                self.submit(connection.core.into(), Submission::OpenSession { connection, timeout_ms });
            }
            Question::Upgrade { session, timeout_ms } => self.make_global(session, timeout_ms),
            Question::Resume { session, connection, timeout_ms } => {
                // The password was right when this server forwarded the question.
                let password = session::password(session);
                let submission = Submission::ResumeSession { connection, session, password, timeout_ms };
                self.submit(connection.core.into(), submission);
            }
            // Nobody waits for it on a connection that was given up for another one.
            Question::Later(answer) if self.sessions.has_left(answer.asker().connection) => {}
            Question::Later(answer) => self.answer_in_turn(answer),
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::fixture::{Fixture, asker, zxid};
    use zkfast_wire::SessionId;

    /// A suspended server with a client that came back, and one that was heard of; what its core was told is taken.
    fn suspended() -> Fixture {
        let mut fixture = Fixture::new(3);
        fixture.pipeline.duty = Duty::Forwards;
        fixture.pipeline.suspend();
        let forwarded = &mut fixture.pipeline.forwarded;
        forwarded.touch(SessionId(6), 4000);
        forwarded.revalidate(SessionId(5), asker(0).connection, 4000);
        fixture.take_deliveries();
        fixture
    }

    /// S25, S10. Danger: a client that came back with its session at the end of an epoch is never answered, whoever leads
    /// the next one; or what was heard under the last leader counts under this one.
    #[test]
    fn who_came_back_is_answered_in_the_next_epoch() {
        let mut fixture = suspended();
        fixture.pipeline.duty = Duty::Orders;
        fixture.pipeline.resume();
        let held = fixture.pipeline.held.make_contiguous();
        assert!(
            matches!(held, [Question::Resume { session: SessionId(5), timeout_ms: 4000, .. }]),
            "{held:?}"
        );
        assert_eq!(fixture.pipeline.forwarded.take_touched().count(), 0);

        let mut fixture = suspended();
        fixture.pipeline.duty = Duty::Forwards;
        fixture.pipeline.resume();
        assert_eq!(
            fixture.pipeline.follow_up,
            [Event::Revalidate { session: SessionId(5), timeout_ms: 4000 }]
        );
    }

    /// S25, S23. Danger: the answer to a sync overtakes what was applied before it, and the read behind it does not see that.
    #[test]
    fn what_was_kept_is_told_in_its_order() {
        let mut fixture = suspended();
        fixture.append(1);
        let record = fixture.pipeline.pending.pop_front().expect("the record").record;
        let applied = fixture.pipeline.tree.apply(&record).expect("a good record");
        fixture.pipeline.note_replayed(applied);
        let asker = asker(1);
        fixture.pipeline.keep_untold(Untold::Answer(asker.connection, Delivery::Synced { asker }));
        assert!(fixture.take_deliveries().is_empty(), "nobody is served");
        fixture.pipeline.duty = Duty::Forwards;
        fixture.pipeline.resume();
        let deliveries = fixture.take_deliveries();
        assert!(matches!(&deliveries[..], [Delivery::Batch(_), Delivery::Synced { .. }]), "{deliveries:?}");
    }

    /// S25. Danger: clients that wait for the next epoch are shown, and answered, what the next leader has cut off.
    #[test]
    fn a_cut_ends_the_wait() {
        let mut fixture = suspended();
        fixture.append(1);
        let record = fixture.pipeline.pending.pop_front().expect("the record").record;
        let applied = fixture.pipeline.tree.apply(&record).expect("a good record");
        fixture.pipeline.note_replayed(applied);
        fixture.pipeline.truncate(zxid(3));
        assert!(!fixture.pipeline.is_suspended(), "what was kept to be told is no more");
        let deliveries = fixture.take_deliveries();
        assert!(matches!(deliveries.first(), Some(Delivery::StopServing)), "{deliveries:?}");
    }

    /// Danger: a server that finds no leader keeps what is applied meanwhile without a bound.
    #[test]
    fn what_is_kept_is_bounded() {
        let mut fixture = suspended();
        fixture.pipeline.look_after_suspension();
        assert!(fixture.pipeline.is_suspended() && fixture.take_deliveries().is_empty());
        let answer = || Untold::Answer(asker(1).connection, Delivery::Synced { asker: asker(1) });
        for _ in 0..=limits::SUSPENDED_STEPS {
            fixture.pipeline.keep_untold(answer());
        }
        fixture.pipeline.look_after_suspension();
        assert!(!fixture.pipeline.is_suspended(), "too much was written");
        let deliveries = fixture.take_deliveries();
        assert!(matches!(&deliveries[..], [Delivery::StopServing]), "{deliveries:?}");
    }
}
