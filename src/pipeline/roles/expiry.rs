//! Session expiry on a leader: touches renew deadlines, and overdue sessions are closed (S5, S6).

use super::{leader::LeaderRole, learners::Owner};
use crate::{
    pipeline::{
        context::TurnContext,
        options::LogDisk,
        owners::Owners,
        sessions::{SessionTable, served_clients::ServedClients},
        store::state::{Proposal, StateMachine},
    },
    runtime::{delivery::CloseReason, submission::Touched},
};
use zkfast_wire::{Request, SessionId};

impl LeaderRole {
    /// Renews the deadlines of the sessions that this server's clients have touched.
    pub(super) fn touch(&self, state: &StateMachine, clients: &mut ServedClients, touched: &[Touched]) {
        let ServedClients { fanout, sessions, .. } = clients;
        for touch in touched {
            if !sessions.is_alive(touch.session, state.tree()) {
                // A closing session is not revived. Its connection stays open for the closeSession reply.
                continue;
            }
            if sessions.is_after_move(touch) {
                fanout.close(touch.connection, CloseReason::SessionMoved);
            } else if sessions.is_current(touch)
                && !self.learners.is_granted_elsewhere(touch.session, Owner::Here)
            {
                sessions.track(touch.session, touch.timeout_ms, touch.at_ms);
            }
        }
    }

    /// Expires the next overdue session, or extends its deadline. Returns the work that this took: 1, and 1
    /// for each ephemeral that is deleted with it.
    pub(in crate::pipeline) fn expire_next<F: LogDisk>(&self, owners: &mut Owners<F>) -> Option<usize> {
        let Owners { context, log, store, clients: ServedClients { sessions, .. } } = owners;
        let session = sessions.pop_expired()?;
        let timeout_ms = store.state.tree().sessions().timeout_ms(session);
        let now_ms = context.clock.now_ms();
        if let Some(grace_ms) =
            timeout_ms.and_then(|timeout_ms| self.grace_ms(context, sessions, session, timeout_ms, now_ms))
        {
            sessions.grant_grace(session, grace_ms, now_ms);
            return Some(1);
        }
        if log.lacks_space(0, context.now_ms)
            && !log.has_space_to_close(store.state.tree().ephemerals_of(session))
        {
            // Retry after another session timeout, when there may be disk space.
            if let Some(timeout_ms) = timeout_ms {
                sessions.track(session, timeout_ms, now_ms);
            }
            return Some(1);
        }
        let last_seen = match self.learners.last_server(session) {
            _ if !context.is_member => String::new(),
            Some(Owner::Here) => ". Its client was last on this server".to_owned(),
            Some(Owner::Learner(link)) => match store.replication.node().learners().server_at(link) {
                Some(server) => format!(". Its client was last on server {server}"),
                None => ". Its client was last on a server that has lost its link to this leader".to_owned(),
            },
            None => ". Its client has not been active since this server became the leader".to_owned(),
        };
        let timeout_ms = self.learners.timeout_ms(session).or(timeout_ms).unwrap_or_default();
        log::info!("session {session} expired: no packet within its timeout of {timeout_ms} ms{last_seen}");
        context.counters.sessions_expired.increment();
        let work = 1 + store.state.tree().ephemerals_count_of(session);
        sessions.begin_close(session);
        store.propose(context, &Proposal::internal(session, &Request::CloseSession));
        Some(work)
    }

    /// The grace period for an overdue session whose learner is silent. The client may still believe that it
    /// is connected, until that learner's [lease](crate::runtime::lease) ends. A learner that is not silent
    /// would have reported a touch, so its sessions get no grace period.
    pub(super) fn grace_ms(
        &self,
        context: &TurnContext,
        sessions: &SessionTable,
        session: SessionId,
        timeout_ms: i32,
        now_ms: u64,
    ) -> Option<i32> {
        let reported_ms = self.learners.owner_reported_ms(session)?;
        if sessions.grace_since_ms(session).is_some_and(|grace_since_ms| reported_ms > grace_since_ms) {
            // The learner has reported since, without this session.
            return None;
        }
        let tick_ms = u64::from(context.options.tick_ms);
        // A learner that has lost power closes nothing, and clients wait for two thirds of their timeout.
        let until_ms = reported_ms + u64::from(timeout_ms.unsigned_abs()) * 2 / 3 + tick_ms;
        let is_silent = now_ms > reported_ms + tick_ms;
        let grace_ms = until_ms.checked_sub(now_ms).filter(|grace_ms| is_silent && *grace_ms > 0)?;
        i32::try_from(grace_ms).ok()
    }
}
