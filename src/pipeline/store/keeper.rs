//! Proposes ClickHouse Keeper's writes. They arrive with the code [`OpCode::KEEPER`], and are logged as ordinary multis.

use super::{ReplicatedStore, state::Proposal};
use crate::pipeline::{
    context::TurnContext, disk::log_writer::LogWriter, options::LogDisk, pause::WriteRefusal,
    replication::admission::ENTRY_BYTES,
};
use bytes::BytesMut;
use zkfast_tree::Tree;
use zkfast_wire::{
    ErrorCode, OpCode, Request, TxnHeader,
    keeper::{Extension, KeeperOperation, KeeperRequest},
};
use zkfast_zab::Event;

impl ReplicatedStore {
    /// Like [`propose`](Self::propose), for a Keeper write, which it decodes from `body`.
    #[cold]
    pub(in crate::pipeline) fn propose_keeper<F: LogDisk>(
        &mut self,
        context: &TurnContext,
        log: &mut LogWriter<F>,
        proposal: &Proposal<'_>,
        body: &[u8],
    ) {
        let refusal = |code| Proposal { request: Err(code), ..*proposal };
        let Ok(request) = KeeperRequest::decode(body) else {
            return self.propose(context, &refusal(ErrorCode::MARSHALLING_ERROR));
        };
        let (operations, tree) = (request.operations(), self.state.tree());
        let lacks_memory =
            self.memory.is_refusing() && self.memory.lacks_room_for(tree, &worst_case(tree, operations));
        // The caller has checked the disk space only for a record as long as the request.
        if operations.iter().any(|operation| matches!(operation.extension, Extension::RemoveRecursive { .. }))
            && log.lacks_space(body.len() + tree.recursive_remove_bytes_max(), context.now_ms)
        {
            context.counters.refused_for_space.increment();
            return self.propose(context, &refusal(WriteRefusal::FullDisk.code()));
        }
        let zxid = self.next_zxid();
        let Proposal { session, cxid, .. } = *proposal;
        let header = TxnHeader { session, cxid: cxid.0, zxid, time_ms: context.wall_ms, kind: OpCode::Multi };
        // The work that recursive removes have done.
        let mut steps = 0;
        let prepare = |tree: &mut Tree, out: &mut BytesMut| {
            steps = tree.prepare_keeper(&header, operations, proposal.identities, out).1;
        };
        let record = match lacks_memory {
            true => self.prepare_refused(proposal, &header, prepare),
            false => self.state.prepare(proposal, zxid, prepare),
        };
        // A recursive remove that fails is charged too, so that a burst of them cannot fill a turn.
        self.admission.admit(record.len() + (operations.len() + steps) * ENTRY_BYTES);
        self.replication.deliver(context, Event::Submit { zxid, record });
    }
}

/// An ordinary multi that takes at least as much memory as these operations. A conditional delete may free nothing. A conditional
/// create of an existing node takes nothing, unless the same request may delete that node.
fn worst_case<'a>(tree: &Tree, operations: &[KeeperOperation<'a>]) -> Request<'a> {
    let deletes = operations.iter().any(|operation| matches!(operation.request, Request::Delete(_)));
    let counts = |operation: &&KeeperOperation<'a>| match operation.extension {
        Extension::TryRemove | Extension::RemoveRecursive { .. } => false,
        Extension::CreateIfNotExists => deletes || tree.would_grow(&operation.request),
        _ => true,
    };
    Request::Multi(operations.iter().filter(counts).map(|operation| operation.request.clone()).collect())
}
