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
    /// Moves the deadlines of sessions that this server's clients touched. One that is closing is not revived.
    pub(super) fn touch(&self, state: &StateMachine, clients: &mut ServedClients, touched: &[Touched]) {
        let ServedClients { fanout, sessions, .. } = clients;
        for touch in touched {
            if !sessions.is_alive(touch.session, state.tree()) {
                // If its client closes it, that is to be answered.
                continue;
            }
            if sessions.is_left(touch) {
                fanout.close(touch.connection, CloseReason::SessionMoved);
            } else if sessions.is_current(touch)
                && !self.learners.is_granted_elsewhere(touch.session, Owner::Here)
            {
                sessions.track(touch.session, touch.timeout_ms, touch.at_ms);
            }
        }
    }

    /// Deals with the next session whose deadline has passed, if there is one. Returns the work that this took: 1, and 1 for each
    /// ephemeral that is deleted with it.
    pub(in crate::pipeline) fn expire_next<F: LogDisk>(&self, owners: &mut Owners<F>) -> Option<usize> {
        let Owners { context, log, store, clients: ServedClients { sessions, .. } } = owners;
        let session = sessions.pop_expired()?;
        let timeout_ms = store.state.tree().sessions().timeout_ms(session);
        let now_ms = context.clock.now_ms();
        if let Some(rest_ms) =
            timeout_ms.and_then(|timeout_ms| self.grace_ms(context, sessions, session, timeout_ms, now_ms))
        {
            sessions.spare(session, rest_ms, now_ms);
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
        let place = match self.learners.last_server(session) {
            _ if !context.is_member => String::new(),
            Some(Owner::Here) => ". Its client was last on this server".to_owned(),
            Some(Owner::Learner(link)) => match store.replication.node().learners().server_at(link) {
                Some(server) => format!(". Its client was last on server {server}"),
                None => ". Its client was last on a server that has lost its link to this leader".to_owned(),
            },
            None => ". Its client has not been active since this server became the leader".to_owned(),
        };
        let timeout_ms = self.learners.timeout_ms(session).or(timeout_ms).unwrap_or_default();
        log::info!("session {session} expired: no packet within its timeout of {timeout_ms} ms{place}");
        context.counters.sessions_expired.increment();
        let work = 1 + store.state.tree().ephemerals_count_of(session);
        sessions.closing(session);
        store.propose(context, &Proposal::internal(session, &Request::CloseSession));
        Some(work)
    }

    /// For how much longer the client of a session whose deadline has passed may believe that it is connected, milliseconds: its
    /// learner is silent, and closes the connection when its [lease](crate::runtime::lease) is over. A learner that reports would
    /// have named the session if it had been touched.
    pub(super) fn grace_ms(
        &self,
        context: &TurnContext,
        sessions: &SessionTable,
        session: SessionId,
        timeout_ms: i32,
        now_ms: u64,
    ) -> Option<i32> {
        let reported_ms = self.learners.owner_reported_ms(session)?;
        if sessions.spared_ms(session).is_some_and(|spared_ms| reported_ms > spared_ms) {
            // The learner has reported since, without this session.
            return None;
        }
        let tick_ms = u64::from(context.options.tick_ms);
        // A learner that has lost power closes nothing, and clients wait for two thirds of their timeout.
        let until_ms = reported_ms + u64::from(timeout_ms.unsigned_abs()) * 2 / 3 + tick_ms;
        let is_silent = now_ms > reported_ms + tick_ms;
        let rest_ms = until_ms.checked_sub(now_ms).filter(|rest_ms| is_silent && *rest_ms > 0)?;
        i32::try_from(rest_ms).ok()
    }
}
