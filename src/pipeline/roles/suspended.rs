//! Keeps clients connected during a leader change or a zxid rollover (S25). They keep their watches and sessions, and
//! their requests are answered in order afterwards. Apache's servers close all connections.
//!
//! 1. A learner loses its leader, or a leader steps down or is deposed. It suspends its service and looks for a leader.
//! 2. A later epoch is established. Each request that was in flight is now in that epoch's history, or never
//!    will be.
//! 3. The requests in that history are answered, and the others are sent again, once. If a client has
//!    [moved](super::moves) to another server, its connection here is closed instead.
//!
//! Client cores go on answering reads and pings meanwhile, for as long as the [lease](crate::runtime::lease) allows.
//!
//! Transactions applied between the two roles may still be rolled back ([`Effect::Replay`]), so clients see them only
//! once a leader is established. A rollback, a snapshot from the leader or a timeout closes the connections.
//!
//! [`Effect::Replay`]: zkfast_zab::Effect::Replay

use super::{
    forwarded::Forwarded, learner::LearnerRole, learners::Owner, observers::ObserversClients,
    revalidations::HeldRevalidations,
};
use crate::{
    pipeline::{
        context::TurnContext,
        options::LogDisk,
        owners::Owners,
        sessions::{requests::LaterAnswer, served_clients::ServedClients},
        store::state::StateMachine,
    },
    runtime::{
        delivery::{CloseReason, Delivery, Step, is_session_moved},
        reply_address::ConnectionId,
    },
};
use zkfast_config::{MemoryBudget, limits};
use zkfast_mutation::Mutation;
use zkfast_tree::Applied;
use zkfast_wire::OpCode;
use zkfast_zab::{Event, OUTAGE_MS, SUSPENSION_MS_MAX};

/// A longer time between two checks is a pause of this server, and does not count towards the timeout.
const CHECK_GAP_MS_MAX: u64 = 200;

/// The requests and undelivered results that are kept during a leader change.
#[derive(Debug)]
pub(in crate::pipeline) struct Suspension {
    since_ms: u64,
    /// The last check of the timeout, and the time that counts towards it.
    checked_ms: u64,
    waited_ms: u64,
    /// [`StateMachine::applied_bytes`] at the start of the suspension.
    since_bytes: u64,
    /// The requests forwarded to the last leader. If this server was that leader, those that it has ordered.
    pub(super) learner: LearnerRole,
    /// To be delivered in this order when the next role is established.
    undelivered: Vec<Undelivered>,
}

#[derive(Debug)]
enum Undelivered {
    Step(Step),
    /// An answer that belongs between two transactions.
    Answer(ConnectionId, Delivery),
}

impl Suspension {
    pub(super) const fn new(learner: LearnerRole, since_ms: u64, since_bytes: u64) -> Self {
        Self { since_ms, checked_ms: since_ms, waited_ms: 0, since_bytes, learner, undelivered: Vec::new() }
    }

    /// Whether the election takes too long.
    /// Clients wait only briefly if this server has long been without a quorum: it was probably cut off together with its leader.
    pub(super) fn is_overdue(&mut self, context: &TurnContext, leader_timeout_ms: u64) -> bool {
        let (now_ms, options) = (context.clock.now_ms(), &context.options);
        let is_cut_off = leader_timeout_ms > 0
            && options.lease.is_stale(now_ms, options.tick_ms, leader_timeout_ms + OUTAGE_MS);
        let limit_ms = if is_cut_off { SUSPENSION_MS_MAX / 4 } else { SUSPENSION_MS_MAX };
        self.waited_ms += (now_ms - std::mem::replace(&mut self.checked_ms, now_ms)).min(CHECK_GAP_MS_MAX);
        self.waited_ms >= limit_ms
    }

    /// Whether the undelivered transactions, and the old versions that clients still see, take too much memory.
    pub(super) fn is_over_budget(&self, context: &TurnContext, state: &StateMachine) -> bool {
        let [least, most] = [context.budget, MemoryBudget::UNLIMITED].map(MemoryBudget::old_version_bytes);
        state.applied_bytes - self.since_bytes > context.spare_bytes().clamp(least, most) as u64
    }

    /// Keeps an applied transaction for later delivery. Returns false if it is unclear which request it
    /// answers: the suspension must then end.
    #[must_use]
    pub(super) fn keep<F: LogDisk>(&mut self, owners: &mut Owners<F>, applied: Applied) -> bool {
        // Answer the syncs before this request first, so that the reads after them do not see its write.
        while let Some(answer) = self.learner.forwarded.synced_before(&applied.header) {
            self.keep_answer(owners, answer);
        }
        let is_claimed = !Mutation::ReplayedUnclaimed.is_on();
        let reply_to = is_claimed.then(|| self.learner.forwarder(owners).claim(&applied, false)).flatten();
        if self.learner.forwarded.is_in_doubt() {
            return false;
        }
        let Owners { context, clients, .. } = owners;
        // An Apache leader may have led meanwhile. It records no moves, so a write through another server is
        // the only sign of one.
        let is_write = applied.header.kind != OpCode::CreateSession && !is_session_moved(&applied.answer);
        if reply_to.is_none() && is_write && is_claimed {
            clients.sessions.note_elsewhere(applied.header.session, context.now_ms);
        }
        self.undelivered.push(Undelivered::Step(clients.step_of(context, reply_to, applied)));
        while let Some(answer) = self.learner.forwarded.take_ready() {
            self.keep_answer(owners, answer);
        }
        true
    }

    /// Builds an answer from the current tree, and keeps it for delivery.
    fn keep_answer<F: LogDisk>(&mut self, owners: &Owners<F>, answer: LaterAnswer) {
        let connection = answer.reply_to().connection;
        let delivery = owners.clients.delivery(&owners.context, &owners.store.state, answer);
        self.undelivered.extend(delivery.map(|delivery| Undelivered::Answer(connection, delivery)));
    }

    /// Delivers the transactions applied during the suspension, and resubmits the unanswered requests. Returns the
    /// state for a learner role.
    pub(super) fn resume<F: LogDisk>(self, owners: &mut Owners<F>, leads: bool) -> LearnerRole {
        let Owners { store, clients, .. } = owners;
        let Self { since_ms, mut learner, undelivered, .. } = self;
        for undelivered in undelivered {
            match undelivered {
                Undelivered::Step(step) => clients.fanout.add_step(step),
                Undelivered::Answer(connection, delivery) => {
                    clients.fanout.push_batch(store.state.tree());
                    clients.fanout.send(connection, delivery);
                }
            }
            if clients.fanout.step_count() >= limits::STEPS_PER_BATCH {
                clients.fanout.push_batch(store.state.tree());
            }
        }
        clients.fanout.push_batch(store.state.tree());
        learner.observers = ObserversClients::default();
        // The held revalidations waited for writes on the previous leader's link.
        learner.revalidations = HeldRevalidations::default();
        let forwarded = &mut learner.forwarded;
        carry_sessions_over(owners, forwarded, leads);
        let resubmitted = if leads {
            // These requests are older than those that the last role left in `held`.
            let older = forwarded.take_unanswered().into_iter().chain(forwarded.take_revalidations());
            let held = &mut owners.clients.held;
            *held = older.chain(held.drain(..)).collect();
            held.len()
        } else {
            let requests = forwarded.to_resend();
            let count = requests.len();
            for request in requests {
                learner.forwarder(owners).note_write(request.session);
                owners.store.replication.queue(Event::Forward { request });
            }
            let Owners { context, store, .. } = owners;
            for (session, timeout_ms) in learner.forwarded.awaited_revalidations() {
                learner.observers.set_owner(context, store, session, Owner::Here, timeout_ms);
                store.replication.queue(Event::Revalidate { session, timeout_ms });
            }
            learner.forwarder(owners).answer_ready();
            count
        };
        let waited_ms = owners.context.clock.now_ms() - since_ms;
        log::info!("clients waited {waited_ms} ms for this epoch; {resubmitted} requests are taken up again");
        learner
    }
}

/// Decides which connections stay open in the new epoch, and passes their timeouts to its leader.
fn carry_sessions_over<F: LogDisk>(owners: &mut Owners<F>, forwarded: &mut Forwarded, leads: bool) {
    let Owners { context, store, clients: ServedClients { fanout, sessions, .. }, .. } = owners;
    // An unconfirmed resumption's record may be lost with the last leader, so the client must try again.
    let resumptions = forwarded.take_resumptions(|session| store.state.tree().sessions().contains(session));
    for (session, connection) in resumptions {
        if sessions.connection(session) == Some(connection) {
            sessions.forget(session);
            fanout.close(connection, CloseReason::Undecided);
        }
    }
    if !Mutation::MovedConnectionKept.is_on() {
        for connection in sessions.leave_moved() {
            fanout.close(connection, CloseReason::SessionMoved);
        }
    }
    // Clients of closed connections may have written elsewhere since, which a resent write would overwrite.
    forwarded.forget_gone(|session| sessions.connection(session));
    // The leader begins with each session's logged timeout, which may be longer than its connection's.
    let now_ms = context.clock.now_ms();
    for (session, timeout_ms) in sessions.resumed_timeouts() {
        if leads {
            sessions.track(session, timeout_ms, now_ms);
        } else {
            forwarded.touch(session, timeout_ms);
        }
    }
}
