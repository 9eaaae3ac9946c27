//! A session that moves to another server leaves a record in the log (S12).
//!
//! Only the leader knows through which server a session writes, and connections outlive the leader. Without the record:
//!
//! 1. A client sends a write through F, where it is delayed. The client leaves F, resumes its session on G,
//!    and finds that the write was not applied. It writes a newer value.
//! 2. The leader dies. F still has the old connection, and sends the write to the next leader.
//! 3. That leader makes F the session's owner. The old write overwrites the newer value, and the client's
//!    requests through G are refused.
//!
//! A resumed session's requests are answered only after its record is committed. So F applies the record
//! before it serves in a later epoch, and closes the connection. The record is an error transaction, which
//! servers of every kind log and otherwise ignore: SESSION_MOVED, with the new server's id in place of the
//! request number.

use crate::pipeline::{
    context::TurnContext, replication::Replication, sessions::SessionTable, store::state::Proposal,
};
use zkfast_wire::{ErrorCode, ServerId, SessionId, TxnHeader, Xid};

/// The bits of a record's request number that hold the server id. Clients number their requests from 0 upwards.
const SERVER_BITS: i32 = (1 << 30) - 1;

/// The server id in a record that makes every server close the session's connection.
pub(super) const NO_SERVER: ServerId = ServerId(-1);

/// The cxid of the record of a move to `server`. It is negative, unlike a client's.
pub(super) const fn request_number(server: ServerId) -> i32 {
    i32::MIN | (server.0 as i32 & SERVER_BITS)
}

pub(super) const fn is_record(cxid: i32) -> bool {
    cxid & !SERVER_BITS == i32::MIN
}

pub(super) fn are_recorded(replication: &Replication) -> bool {
    replication.node().extensions().keeps_connections
}

pub(super) const fn record(session: SessionId, server: ServerId) -> Proposal<'static> {
    Proposal::refusal(session, Xid(request_number(server)), ErrorCode::SESSION_MOVED)
}

/// On an observer: its master, if the moves to this observer are not recorded. Apache's masters do not report
/// them to the leader.
pub(super) fn opaque_master(replication: &Replication) -> Option<ServerId> {
    replication.node().upstream().observer_master().filter(|_| !replication.node().upstream().records_moves())
}

/// On a learner: updates the session table if this SESSION_MOVED error is a move's record. Returns whether it
/// is.
///
/// The leader records a resumption on this server under the id of an [`opaque_master`].
pub(super) fn apply_record(
    context: &TurnContext,
    sessions: &mut SessionTable,
    header: &TxnHeader,
    opaque_master: Option<ServerId>,
) -> bool {
    let is_record = is_record(header.cxid);
    let names = |server| header.cxid == request_number(server);
    if names(context.options.server_id) || opaque_master.is_some_and(names) {
        sessions.moved_here(header.session);
    } else if is_record {
        sessions.note_elsewhere(header.session, context.now_ms);
    }
    is_record
}
