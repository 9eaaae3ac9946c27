//! Queues, submits or answers the requests that use ClickHouse Keeper's extensions.

use super::{counted_as, nodes, reads};
use crate::clients::{
    connection::{
        Connection,
        close::Disconnect,
        outstanding::{Outcome, WaitsFor},
    },
    context::mode::ServingMode,
    core::Core,
    flow::wait::Wait,
};
use bytes::Bytes;
use zkfast_tree::Answer;
use zkfast_wire::{
    ErrorCode, OpCode, RequestHeader, Xid,
    keeper::{Extension, Features, Filter, KeeperRequest, OPERATION_NUMBERS},
};

impl Core {
    /// Queues, submits or refuses a request for which [`handles`](super::handles) is true. `request` is its
    /// frame after the xid.
    #[cold]
    pub(in crate::clients) fn take_keeper(
        &mut self,
        connection: &mut Connection,
        header: RequestHeader,
        request: Bytes,
    ) -> Result<(), Wait> {
        let (xid, (op, _)) = (header.xid, counted_as(OpCode::KEEPER, &request));
        let is_single = OPERATION_NUMBERS.contains(&header.op);
        // `None` for a multi or a multiRead.
        let single_extension = is_single
            .then(|| KeeperRequest::decode(&request).map(|request| request.operations()[0].extension));
        let refusal = |code| WaitsFor::Answered(Outcome::Write(op, Answer::Error(code)));
        let waits_for = if self.must_throttle(connection) {
            self.context.counters.throttled.increment();
            WaitsFor::Throttled
        } else if single_extension == Some(Ok(Extension::FilteredList(Filter::All))) {
            // The list may be of any length, and shares the cache of getChildren2.
            let body = request.slice(size_of::<i32>()..);
            return self.take_read(connection, xid, op, &body, || body.clone());
        } else if !op.is_write() {
            return self.take_read(connection, xid, OpCode::KEEPER, &request, || request.clone());
        } else if matches!(single_extension, Some(Err(_))) {
            refusal(ErrorCode::MARSHALLING_ERROR)
        } else if self.mode == ServingMode::ReadOnly {
            refusal(ErrorCode::NOT_READ_ONLY)
        } else if self.context.registry().keeper().features().has(Features::WRITES) {
            connection.keeper.get_or_insert_default().writes.push_back(request.clone());
            self.submit_write(connection, xid, OpCode::KEEPER, request);
            return Ok(());
        } else if connection.keeper_features().has(Features::WRITES) {
            self.close_after_flush(connection, Disconnect::KeeperWritesLost);
            return Ok(());
        } else {
            refusal(ErrorCode::UNIMPLEMENTED)
        };
        self.answer_in_order(connection, xid, waits_for)
    }

    /// Fails a request above `jute.maxbuffer`, but keeps its connection. ClickHouse would retry after a MarshallingError.
    pub(in crate::clients) fn refuse_long_keeper_request(
        &mut self,
        connection: &mut Connection,
        header: RequestHeader,
        bytes: usize,
    ) -> Result<(), Wait> {
        self.context.counters.large_requests_rejected.increment();
        log::warn!(
            "Refusing a request of {bytes} bytes from {}; it was not executed. The limit is jute.maxbuffer, {} bytes. \
             Write fewer rows at once, or raise the limit on all servers.",
            connection.name(),
            self.context.config.frame_bytes_limit
        );
        let op = OpCode::from_i32(header.op).filter(|op| op.is_write() && op.is_multi_part());
        let refusal = Outcome::Write(op.unwrap_or(OpCode::Multi), Answer::Error(ErrorCode::BAD_ARGUMENTS));
        self.answer_in_order(connection, header.xid, WaitsFor::Answered(refusal))
    }

    /// Answers a read of a virtual node, or one with the code [`OpCode::KEEPER`]. Returns false for any other.
    #[cold]
    pub(in crate::clients) fn answer_keeper_read(
        &mut self,
        connection: &mut Connection,
        op: OpCode,
        xid: Xid,
        body: &[u8],
    ) -> Result<bool, Wait> {
        if op != OpCode::KEEPER {
            return Ok(nodes::answer(self.local_reads(), connection, op, xid, body));
        }
        if !reads::answer(&mut self.local_reads(), connection, xid, body)? {
            log::warn!(
                "Refusing a Keeper read of {}: its result would exceed the free memory or {} znodes. Read fewer znodes at once \
                 (in ClickHouse, lower max_block_size), or give the server more memory.",
                connection.name(),
                reads::NODES_MAX
            );
        }
        Ok(true)
    }
}
