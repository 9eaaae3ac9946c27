//! Proposes the requests of a leader's own clients, and the leader's internal transactions.

use super::{leader::LeaderRole, learners::Owner};
use crate::{
    pipeline::{
        context::TurnContext,
        options::LogDisk,
        owners::Owners,
        pause::WriteRefusal,
        sessions::requests::{LaterAnswer, PendingRequest},
        store::{ReplicatedStore, state::Proposal},
    },
    runtime::{
        delivery::CloseReason,
        reply_address::{ConnectionId, ReplyAddress},
        submission::Write,
    },
};
use zkfast_wire::{Request, SessionId, Xid, Zxid};

impl LeaderRole {
    /// Adds a drafted write to the batch. Returns its zxid, or `None` if it has no draft or may be refused, so that it needs
    /// [`order_write`](Self::order_write).
    #[inline]
    pub(super) fn batch_write<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        write: &mut Write,
    ) -> Option<Zxid> {
        let Write { reply_to, session, op, ref body, ref identities, ref mut draft } = *write;
        let draft = draft.take_if(|draft| {
            owners.store.accepts(draft)
                && self.orderer(owners).check_write(session, Some(Owner::Here), op, body.len()).is_ok()
        })?;
        let Owners { context, store, .. } = owners;
        Some(store.add_to_batch(
            context,
            (session, reply_to.xid.0, op),
            draft,
            (body, identities),
            Some(reply_to),
        ))
    }

    /// The general path: checks a write, and proposes or refuses it.
    pub(super) fn order_write<F: LogDisk>(&mut self, owners: &mut Owners<F>, write: &Write) {
        let Write { reply_to, session, op, ref body, ref identities, .. } = *write;
        match self.orderer(owners).check_write(session, Some(Owner::Here), op, body.len()) {
            // Unlike Apache, log no error transaction. If the client restarted its numbering on its new server, that
            // server would match the error to another request.
            Err(WriteRefusal::SessionMoved) => {
                owners.clients.fanout.close(reply_to.connection, CloseReason::SessionMoved)
            }
            Err(refusal) => {
                owners.context.counters.refused_for_space.add((refusal == WriteRefusal::FullDisk).into());
                let answer = LaterAnswer::Failed { reply_to, code: refusal.code() };
                self.answer_after_own(owners, session, answer);
            }
            Ok(()) => {
                self.orderer(owners).order_checked(
                    Owner::Here,
                    (session, reply_to.xid, op),
                    (body, identities),
                    Some(reply_to),
                );
                let copy =
                    || Write { body: body.clone(), identities: identities.clone(), draft: None, ..*write };
                self.keep_for_next_leader(&owners.context, owners.store.state.last_ordered(), || {
                    PendingRequest::Write(copy())
                });
            }
        }
    }

    /// Proposes a new session, unless the log's disk is full.
    pub(super) fn open_session<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        connection: ConnectionId,
        timeout_ms: i32,
    ) {
        let Owners { context, log, store, clients } = owners;
        if log.lacks_space(0, context.now_ms) {
            context.counters.refused_for_space.increment();
            return clients.fanout.close(connection, CloseReason::NoSpace);
        }
        let session = clients.sessions.new_id(store.state.tree());
        clients.sessions.attach(session, connection);
        self.orderer(owners).create_session(
            session,
            timeout_ms,
            Some(ReplyAddress { connection, xid: Xid(0) }),
        );
        let request = || PendingRequest::Open { session, connection, timeout_ms };
        self.keep_for_next_leader(&owners.context, owners.store.state.last_ordered(), request);
    }

    /// Proposes the deletion of an empty container or an expired TTL node.
    pub(in crate::pipeline) fn reap(&self, context: &TurnContext, store: &mut ReplicatedStore, path: &str) {
        log::debug!("deleting {path:?}, a container without children or a node whose time is over");
        store.propose(context, &Proposal::internal(SessionId(0), &Request::DeleteContainer(path.as_bytes())));
    }
}
