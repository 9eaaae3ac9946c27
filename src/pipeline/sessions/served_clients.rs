//! This server's clients: their lanes, sessions and held requests, and the replies that are sent to them.

use super::{
    SessionTable,
    fanout::Fanout,
    local_sessions::LocalSessions,
    requests::{LaterAnswer, PendingRequest},
};
use crate::{
    pipeline::{context::TurnContext, store::state::StateMachine},
    runtime::{
        audit::{AuditEvent, AuditResult, Audited},
        delivery::{CloseReason, Delivery, Step},
        gather::Gather,
        read_handle::ReadHandle,
        reply_address::{ConnectionId, ReplyAddress},
        session_scan::{OperatorTask, ScannedSession},
    },
};
use std::{collections::VecDeque, sync::Arc};
use zkfast_mutation::Mutation;
use zkfast_tree::{Answer, Applied, Changes, Tree};
use zkfast_wire::{OpCode, SessionId, TxnHeader};

/// The owners that are used together to answer or disconnect a client.
pub(in crate::pipeline) struct ServedClients {
    pub(in crate::pipeline) fanout: Fanout,
    pub(in crate::pipeline) sessions: SessionTable,
    /// `None` unless `localSessionsEnabled`.
    pub(in crate::pipeline) local: Option<LocalSessions>,
    /// Requests taken from the lanes in an earlier epoch and not ordered. They precede all requests in the lanes.
    pub(in crate::pipeline) held: VecDeque<PendingRequest>,
}

impl ServedClients {
    /// Closes the previous connection of a resumed session, if there is one. Further requests on that connection are
    /// dropped.
    ///
    /// Otherwise:
    ///
    /// 1. A client sends writes over a connection of core 0, which breaks.
    /// 2. The client reconnects to core 1, writes again and gets the reply.
    /// 3. Core 0's lane is drained, and an older write overwrites the newer one.
    pub(in crate::pipeline) fn close_earlier_connection(
        &mut self,
        session: SessionId,
        for_connection: ConnectionId,
    ) {
        if self.sessions.connection(session) != Some(for_connection) {
            self.close_left_connection(session);
        }
    }

    /// Closes the connection of a session that has moved to another connection or server.
    pub(in crate::pipeline) fn close_left_connection(&mut self, session: SessionId) {
        if let Some(earlier) = self.sessions.leave(session) {
            self.fanout.close(earlier, CloseReason::SessionMoved);
        }
    }

    /// Whether this server knows the session, as a global or a local one.
    pub(in crate::pipeline) fn is_known(&self, state: &StateMachine, session: SessionId) -> bool {
        state.tree().sessions().contains(session)
            || self.local.as_ref().is_some_and(|local| local.contains(session))
    }

    pub(in crate::pipeline) fn publish_local_count(&self, context: &TurnContext) {
        context.counters.local_sessions.set(self.local.as_ref().map_or(0, LocalSessions::len) as u64);
    }

    /// Completes an operator's request that has the rows of all cores, and returns it to its sender. A
    /// listing of sessions gets the sessions without a connection here, and the count of ephemerals. A
    /// reservation of a session takes effect.
    pub(in crate::pipeline) fn return_gathered(&mut self, tree: &Tree, gather: Arc<Gather>) {
        if let Some(OperatorTask::Scan(piece)) = gather.task() {
            let range = piece.claim_range(tree.sessions().len());
            let global = tree.sessions().iter().skip(range.start).take(range.len());
            let elsewhere = global.filter(|(id, _)| self.sessions.connection(*id).is_none());
            let mut rows = piece.rows();
            rows.extend(elsewhere.map(|(id, timeout_ms)| ScannedSession {
                id,
                timeout_ms,
                ephemerals: 0,
                connection: None,
            }));
            rows.iter_mut().for_each(|row| row.ephemerals = tree.ephemerals_count_of(row.id));
        } else if let Some(OperatorTask::Reserve(reservation)) = gather.task() {
            self.sessions.reserve(reservation.clone());
        }
        self.fanout.return_gathered(gather);
    }

    /// Closes all connections, and forgets their sessions.
    pub(in crate::pipeline) fn disconnect_all(&mut self, context: &TurnContext) {
        self.sessions.clear();
        if let Some(local) = &mut self.local {
            local.clear();
        }
        context.set_serving(false);
        self.fanout.stop_serving();
    }

    /// Converts an applied transaction into a step for the client cores. Removes the session if the transaction closed
    /// it.
    #[inline]
    pub(in crate::pipeline) fn step_of(
        &mut self,
        context: &TurnContext,
        reply_to: Option<ReplyAddress>,
        applied: Applied,
    ) -> Step {
        let Applied { header, answer, changes } = applied;
        let is_opened =
            header.kind == OpCode::CreateSession && matches!(answer, Answer::SessionCreated { .. });
        let is_closed = header.kind == OpCode::CloseSession;
        if is_closed {
            self.report_end(context, &header);
            self.sessions.finish_close(header.session);
            self.audit_gone(context, header.session, &changes);
        }
        Step {
            zxid: header.zxid,
            changes,
            answer: reply_to.map(|reply_to| (reply_to, answer)),
            opened_session: is_opened.then_some(header.session),
            closed_session: is_closed.then_some(header.session),
        }
    }

    /// Passes a closeSession to the record of departed clients. An expiry is logged if the client was here.
    #[cold]
    pub(in crate::pipeline) fn report_end(&self, context: &TurnContext, header: &TxnHeader) {
        // An expiry has the cxid 0, also from an Apache leader. The xids of clients count from 1.
        if header.cxid == 0 {
            let connection = self.sessions.connection(header.session);
            context.departures.session_expired(header.session, connection, context.clock.now_ms());
        } else {
            context.departures.session_closed(header.session);
        }
    }

    /// Writes an audit event for each ephemeral that was deleted with a session (O107).
    fn audit_gone(&self, context: &TurnContext, session: SessionId, changes: &Changes) {
        let Some(audit) = &context.options.audit else { return };
        for change in changes.iter() {
            let znode = Some(change.path.to_string());
            let gone = AuditEvent::of_server(Audited::EphemeralGone, AuditResult::Success);
            audit.record(AuditEvent { session: Some(session), znode, ..gone });
        }
    }

    /// Builds the answer from the current tree, and sends it.
    pub(in crate::pipeline) fn answer_now(
        &mut self,
        context: &TurnContext,
        state: &StateMachine,
        answer: LaterAnswer,
    ) {
        let connection = answer.reply_to().connection;
        if let Some(delivery) = self.delivery(context, state, answer) {
            self.fanout.send(connection, delivery);
        }
    }

    /// Builds the message for the client core, if a client waits for this answer.
    pub(in crate::pipeline) fn delivery(
        &self,
        context: &TurnContext,
        state: &StateMachine,
        answer: LaterAnswer,
    ) -> Option<Delivery> {
        Some(match answer {
            LaterAnswer::Synced { reply_to, .. } => Delivery::Synced { reply_to },
            // The session was closed before the resumption was confirmed.
            LaterAnswer::Resumed { connection, session, .. } if !self.is_known(state, session) => {
                Delivery::Refused { connection }
            }
            LaterAnswer::Resumed { connection, session, timeout_ms } => {
                let timeout_ms = grantable_timeout_ms(context, state, session, timeout_ms);
                Delivery::Resumed { connection, session, timeout_ms }
            }
            LaterAnswer::Ended { connection, session }
                if self.is_known(state, session) && !Mutation::ExpiryReportedEarly.is_on() =>
            {
                Delivery::Close { connection, reason: CloseReason::Undecided }
            }
            LaterAnswer::Ended { connection, .. } => Delivery::Refused { connection },
            // OP25.
            LaterAnswer::Ephemerals { reply_to, session, prefix } => {
                // An empty box has a dangling pointer, with which glibc's `memcmp` takes 100 ns.
                let matches = |path: &&str| prefix.is_empty() || path.starts_with(&*prefix);
                let paths = state.tree().ephemerals_of(session).filter(matches);
                Delivery::Ephemerals { reply_to, paths: paths.map(Box::from).collect() }
            }
            LaterAnswer::LocalClosed { reply_to, session } => Delivery::LocalClosed { reply_to, session },
            LaterAnswer::Failed { reply_to, code } => Delivery::Failed { reply_to, code },
            LaterAnswer::Doubt { .. } => return None,
            LaterAnswer::BackupSynced(request) => {
                request.lend(Some(ReadHandle::Synced(state.last_applied())));
                return None;
            }
        })
    }
}

/// Sends each client core a new reader at the last applied transaction.
pub(in crate::pipeline) fn send_readers(
    state: &mut StateMachine,
    fanout: &mut Fanout,
    delivery: fn(Box<zkfast_tree::Reader>) -> Delivery,
) {
    fanout.note_view(state.last_applied());
    fanout.send_to_each(|core| delivery(state.reader_of(core)));
}

/// Whether a newer leader may have created the session: this member neither has it nor has seen it end. Its
/// own leader may be deposed without knowing it. That leader then orders an empty transaction, whose commit
/// proves that there is no newer leader.
pub(in crate::pipeline) fn may_be_of_later_epoch(
    context: &TurnContext,
    state: &StateMachine,
    sessions: &SessionTable,
    session: SessionId,
) -> bool {
    context.is_member
        && !state.tree().sessions().contains(session)
        && !sessions.has_ended(session)
        && !Mutation::UnknownReportedExpired.is_on()
}

/// The timeout for a client that resumes its session and requests `timeout_ms`. A member grants at most the logged timeout, because
/// the next leader has no other. Otherwise:
///
/// 1. A session is created with 4 s, and resumed with 40 s on a server that is then cut off. Its lease lasts 20 s.
/// 2. A new leader expires the session after 4 s, and a second client gets its lock.
pub(in crate::pipeline) fn grantable_timeout_ms(
    context: &TurnContext,
    state: &StateMachine,
    session: SessionId,
    timeout_ms: i32,
) -> i32 {
    let logged_ms = state.tree().sessions().timeout_ms(session).filter(|_| context.is_member);
    logged_ms.map_or(timeout_ms, |logged_ms| logged_ms.min(timeout_ms))
}
