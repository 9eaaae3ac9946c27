//! Clients over the end of an epoch (row S25): when the counter of an epoch is used up the leader steps down for the next
//! one, and nothing is wrong with anybody. Clients keep their connections, watches and sessions; what they asked and what
//! they ask meanwhile waits, and is answered in its order. (Apache's servers close all connections.)
//!
//! 1. The last transaction of the epoch is committed. The leader suspends its service, closes its links and looks for a
//!    leader; so does a learner whose link ends near the end of the counter.
//! 2. A request that a learner had forwarded is in the log of the next leader, or was never ordered: what was committed
//!    is in every history that a leader can begin with, and what a leader had not ordered it forgot.
//! 3. So, once the history of the next epoch is applied, what is not found in it is asked again, once. What is found is
//!    answered.
//!
//! What is applied between the two roles may be taken back, as long as no leader is established (see [`Effect::Replay`]): it is
//! shown to clients when one is. If it is taken back, or replaced by a snapshot, or if it takes too long, the clients'
//! connections are closed after all.
//!
//! [`Effect::Replay`]: zkfast_zab::Effect::Replay

use super::learner::LearnerRole;
use crate::{
    config::limits,
    cores::messages::{ConnectionId, Delivery, Step},
    pipeline::{options::LogDisk, owners::Owners, questions::LaterAnswer},
};
use zkfast_tree::Applied;
use zkfast_zab::Event;

/// How long clients are kept waiting for the next epoch, milliseconds: below the least session timeout with Apache's
/// tickTime (4000), so that a client whose server finds no leader has time for another.
const SUSPENDED_MS_MAX: u64 = 2000;

/// What clients have asked, and what they do not know yet.
#[derive(Debug)]
pub(in crate::pipeline) struct Suspension {
    since_ms: u64,
    /// What was forwarded to the last leader; nothing if this server was that leader.
    pub(super) learner: LearnerRole,
    /// To be delivered in this order when the next role is established.
    undelivered: Vec<Undelivered>,
}

#[derive(Debug)]
enum Undelivered {
    /// A transaction that was applied.
    Step(Step),
    /// An answer that stands between two of them.
    Answer(ConnectionId, Delivery),
}

impl Suspension {
    pub(super) const fn new(learner: LearnerRole, since_ms: u64) -> Self {
        Self { since_ms, learner, undelivered: Vec::new() }
    }

    /// Why clients should not wait any longer, if so.
    pub(super) fn is_overdue(&self, now_ms: u64) -> Option<&'static str> {
        if now_ms - self.since_ms >= SUSPENDED_MS_MAX {
            return Some("no leader was elected in time");
        }
        (self.undelivered.len() > limits::SUSPENDED_STEPS).then_some("too much was written meanwhile")
    }

    /// Keeps an applied transaction for later. False if it is in doubt whose it is: then the suspension must end.
    #[must_use]
    pub(super) fn keep<F: LogDisk>(&mut self, owners: &mut Owners<F>, applied: Applied) -> bool {
        // A sync ahead of a request that was ordered was answered ahead of it: the reads after it must not see more.
        while let Some(answer) = self.learner.forwarded.synced_before(&applied.header) {
            self.keep_answer(owners, answer);
        }
        let asker = self.learner.claim(owners, &applied, false);
        if self.learner.is_in_doubt() {
            return false;
        }
        self.undelivered.push(Undelivered::Step(owners.step_of(asker, applied)));
        while let Some(answer) = self.learner.forwarded.take_ready() {
            self.keep_answer(owners, answer);
        }
        true
    }

    /// Keeps what an answer says now.
    fn keep_answer<F: LogDisk>(&mut self, owners: &Owners<F>, answer: LaterAnswer) {
        let connection = answer.asker().connection;
        self.undelivered
            .extend(owners.delivery(answer).map(|delivery| Undelivered::Answer(connection, delivery)));
    }

    /// The next role is established: what was applied meanwhile is delivered, and what that does not answer is asked again.
    /// Returns what a learner goes on with.
    pub(super) fn resume<F: LogDisk>(self, owners: &mut Owners<F>, leads: bool) -> LearnerRole {
        let Self { since_ms, mut learner, undelivered } = self;
        for undelivered in undelivered {
            match undelivered {
                Undelivered::Step(step) => owners.fanout.add_step(step),
                Undelivered::Answer(connection, delivery) => {
                    owners.push_batch();
                    owners.fanout.send(connection, delivery);
                }
            }
            if owners.fanout.step_count() >= limits::STEPS_PER_BATCH {
                owners.push_batch();
            }
        }
        owners.push_batch();
        let forwarded = &mut learner.forwarded;
        // Their clients may have written through another server since: an older write would land on newer ones.
        forwarded.forget_gone(|session| owners.sessions.connection(session));
        let asked = if leads {
            owners.held.extend(forwarded.take_unanswered());
            owners.held.extend(forwarded.take_revalidations());
            owners.held.len()
        } else {
            let requests = forwarded.to_ask_again();
            let count = requests.len();
            requests.into_iter().for_each(|request| owners.replication.queue(Event::Forward { request }));
            for (session, timeout_ms) in forwarded.awaited_revalidations() {
                owners.replication.queue(Event::Revalidate { session, timeout_ms });
            }
            learner.answer_ready(owners);
            count
        };
        let waited_ms = owners.context.clock.now_ms() - since_ms;
        log::info!("clients waited {waited_ms} ms for this epoch; {asked} requests are taken up again");
        learner
    }
}
