//! Sends the writes of this core's clients to the audit log when they are answered (O107).
//!
//! The details of a request are copied before its body moves to the pipeline. They outlive the connection, because a write
//! may commit after its client has disconnected.

use crate::{
    clients::connection::Connection,
    runtime::{
        audit::{AuditEvent, AuditResult, AuditSender, Audited, AuditedClient},
        delivery::Step,
        reply_address::{ConnectionId, ReplyAddress},
    },
};
use hashbrown::HashMap;
use std::collections::VecDeque;
use zkfast_config::limits;
use zkfast_tree::{Answer, Change, ChangeKind, MultiAnswer};
use zkfast_wire::{
    Acl, Decoder, ErrorCode, OpCode, Request, Xid,
    keeper::{Extension, KeeperRequest},
    not_a_write,
    op::AuditAs,
    system_write,
};

#[derive(Debug)]
struct PendingWrite {
    xid: Xid,
    /// The audit event of the request as a whole. It is logged unless the request is a multi that succeeds.
    request_event: AuditEvent,
    /// The events of a multi that succeeds, each with the index of its operation.
    parts: Vec<(usize, AuditEvent)>,
    /// The extension of each operation of a ClickHouse Keeper write, whose answer has other parts than its
    /// request. Empty for other writes.
    extensions: Vec<Extension>,
}

#[derive(Debug, Default)]
struct ConnectionWrites {
    pending: VecDeque<PendingWrite>,
    /// When its connection was closed, milliseconds of the server's clock.
    closed_ms: Option<u64>,
}

/// The audit events of this core's writes in flight, by connection.
#[derive(Debug)]
pub(crate) struct AuditNotes {
    sender: AuditSender,
    in_flight: HashMap<ConnectionId, ConnectionWrites>,
}

impl AuditNotes {
    pub(crate) fn new(sender: AuditSender) -> Self {
        Self { sender, in_flight: HashMap::new() }
    }

    /// Prepares the audit events of a write that is being submitted to the pipeline.
    pub(crate) fn submitted(&mut self, connection: &Connection, xid: Xid, op: OpCode, body: &[u8]) {
        let keeper = (op == OpCode::KEEPER).then(|| KeeperRequest::decode(body).ok()).flatten();
        let request_op = match &keeper {
            Some(KeeperRequest::Alone(only)) => only.request.op(),
            Some(_) => OpCode::Multi,
            None => op,
        };
        let Some(operation) = operation(request_op) else { return };
        let mut request_event = AuditEvent {
            session: Some(connection.session),
            client: Some(AuditedClient {
                identities: connection.identities.clone(),
                address: connection.peer.ip(),
            }),
            ..AuditEvent::of_server(operation, AuditResult::Failure)
        };
        let operations = keeper.as_ref().map_or(&[][..], KeeperRequest::operations);
        let request = match keeper {
            Some(_) => {
                Ok(Request::Multi(operations.iter().map(|operation| operation.request.clone()).collect()))
            }
            None => Request::decode(op, &mut Decoder::new(body)),
        };
        let parts = match request {
            Ok(Request::Multi(parts)) => {
                if request_op != OpCode::Multi {
                    describe(&mut request_event, &parts[0]);
                }
                let parts = parts.iter().enumerate().filter_map(|(index, part)| {
                    let mut event = request_event.clone();
                    describe(&mut event, part).then_some((index, event))
                });
                parts.collect()
            }
            Ok(request) => {
                describe(&mut request_event, &request);
                Vec::new()
            }
            // The pipeline will reject this request.
            Err(_) => Vec::new(),
        };
        let extensions = operations.iter().map(|operation| operation.extension).collect();
        self.in_flight.entry(connection.id).or_default().pending.push_back(PendingWrite {
            xid,
            request_event,
            parts,
            extensions,
        });
    }

    /// Logs a write that the pipeline has answered. `step` is its transaction, if there is one.
    pub(crate) fn answered(&mut self, reply_to: ReplyAddress, answer: &Answer, step: Option<&Step>) {
        let Some(writes) = self.in_flight.get_mut(&reply_to.connection) else { return };
        // Answers arrive in order. A request that the leader skipped gets none, and its connection is closed.
        let Some(index) = writes.pending.iter().position(|pending| pending.xid == reply_to.xid) else {
            return;
        };
        writes.pending.drain(..index);
        let pending = writes.pending.pop_front().expect("the one at that place");
        let keeper_answer =
            (!pending.extensions.is_empty()).then(|| answer.for_keeper(pending.extensions.iter().copied()));
        let changes = step.filter(|_| keeper_answer.is_some()).map_or(&[][..], |step| &step.changes[..]);
        emit_all(pending, keeper_answer.as_ref().unwrap_or(answer), changes, |event| {
            self.sender.record(event)
        });
    }

    /// Records that the connection has closed. Its writes may still commit.
    pub(crate) fn closed(&mut self, id: ConnectionId, now_ms: u64) {
        if let Some(writes) = self.in_flight.get_mut(&id) {
            writes.closed_ms = Some(now_ms);
        }
    }

    /// Removes connections without writes in flight, and those closed so long ago that no answer can follow.
    pub(crate) fn sweep(&mut self, now_ms: u64) {
        self.in_flight.retain(|_, writes| {
            let is_recent = |closed_ms| now_ms < closed_ms + limits::AUDITED_MS_MAX;
            !writes.pending.is_empty() && writes.closed_ms.is_none_or(is_recent)
        });
    }
}

/// Emits the audit events of a write with this answer. The `changes` of a Keeper write name the descendants
/// that it deleted.
fn emit_all(pending: PendingWrite, answer: &Answer, changes: &[Change], mut emit: impl FnMut(AuditEvent)) {
    let succeeded = |mut event: AuditEvent, path: Option<&str>| {
        event.result = AuditResult::Success;
        // A sequential node has a different name than the request's.
        if let Some(path) = path.filter(|path| event.znode.as_deref() != Some(path)) {
            event.znode = Some(path.to_owned());
        }
        event
    };
    let failed = |answer: &MultiAnswer| matches!(answer, MultiAnswer::Error(code) if *code != ErrorCode::OK);
    match answer {
        Answer::Error(_) => emit(pending.request_event),
        Answer::Multi(answers) if answers.iter().any(failed) => emit(pending.request_event),
        Answer::Multi(answers) => {
            let mut deleted = changes
                .iter()
                .filter(|change| change.kind == ChangeKind::Deleted)
                .map(|change| &*change.path);
            for (index, part) in pending.parts {
                let path = match answers.get(index) {
                    Some(MultiAnswer::Created { path, .. }) => Some(&**path),
                    Some(MultiAnswer::Deleted) => {
                        // The znode that a part names is deleted after its descendants.
                        for path in deleted.by_ref().take_while(|path| part.znode.as_deref() != Some(*path)) {
                            emit(succeeded(part.clone(), Some(path)));
                        }
                        None
                    }
                    // A Keeper operation without effect.
                    Some(MultiAnswer::Checked) => continue,
                    _ => None,
                };
                emit(succeeded(part, path));
            }
        }
        Answer::Created { path, .. } => emit(succeeded(pending.request_event, Some(path))),
        Answer::Empty | Answer::Stat(_) | Answer::SessionCreated { .. } | Answer::SessionClosed => {
            emit(succeeded(pending.request_event, None));
        }
    }
}

const fn operation(op: OpCode) -> Option<Audited> {
    match op.audit_as() {
        AuditAs::Nothing => None,
        AuditAs::Create => Some(Audited::Create),
        AuditAs::Delete => Some(Audited::Delete),
        AuditAs::SetData => Some(Audited::SetData),
        AuditAs::SetAcl => Some(Audited::SetAcl),
        AuditAs::Multi => Some(Audited::Multi),
        AuditAs::Reconfig => Some(Audited::Reconfig),
    }
}

/// Sets the event's operation and znode from a request, or a part of a multi. Returns false if it changes no
/// znode.
fn describe(event: &mut AuditEvent, request: &Request<'_>) -> bool {
    let Some(operation) = operation(request.op()) else { return false };
    let path = match request {
        Request::Create(_, create) => {
            event.create_flags = Some(create.flags);
            &create.path
        }
        Request::Delete(delete) => &delete.path,
        Request::SetData(set) => &set.path,
        Request::SetAcl(set) => {
            event.acl = Some(set.acl.iter().flatten().map(acl_text).collect());
            &set.path
        }
        Request::Check(_) | Request::Multi(_) | system_write!() | not_a_write!() => return false,
    };
    event.operation = operation;
    event.znode = Some(path.clone().into_owned());
    true
}

/// One ACL entry in Apache's form (`ZKUtil.aclToString`). Entries follow each other without a separator.
fn acl_text(acl: &Acl<'_>) -> String {
    format!("{}:{}:{}", acl.id.scheme, acl.id.id, acl.perms.letters())
}
