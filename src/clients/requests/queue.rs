//! Answers a connection's queued requests in their order, until one waits for the pipeline or for a limit
//! (rows C18, S18).

use super::{
    demand, keeper, prefetch,
    reads::{self, LocalReads},
};
use crate::{
    clients::{
        connection::{
            Connection,
            close::Disconnect,
            outstanding::{QueuedRequest, WaitsFor},
        },
        context::{
            intake,
            reporting::{slow, traffic},
        },
        core::Core,
        flow::{
            bounds,
            gate::{self, OldestRequest},
            wait::Wait,
        },
    },
    runtime::{reply_address::ReplyAddress, submission::Submission},
};
use std::borrow::Cow;
use zkfast_wire::{Decoder, ErrorCode, OpCode, Request, Xid, Zxid};

/// Replies up to this length take about a microsecond.
const SHORT_REPLY_BYTES: usize = 1024;

impl Core {
    /// Answers the queued requests that need no answer from the pipeline. No limit applies to those that a
    /// write has passed, because the view may reach that write next.
    #[inline]
    pub(in crate::clients) fn answer_queue(&mut self, connection: &mut Connection) -> Result<(), Wait> {
        let until_ns = self.context.clock.now_ns() + bounds::connection_ns();
        while let Some(head) = connection.outstanding.head()
            && !head.waits_for.is_submitted()
            && !connection.is_ending()
        {
            self.update_charge(connection.output.tail.capacity());
            if !connection.outstanding.has_submitted_write() {
                self.may_answer(connection, &head.waits_for, until_ns)?;
            } else if self.context.memory.is_overdrawn() && self.has_many_unread_replies(connection) {
                self.close_for_read_memory(connection);
                break;
            }
            if let Some((OpCode::GetEphemerals, body)) = head.waits_for.as_read()
                && self.submit_ephemerals(connection, head.xid, body)
            {
                connection.outstanding.note_ephemerals_submitted();
                break;
            }
            prefetch::for_queue(&self.reader, &mut connection.outstanding);
            self.answer_head(connection)?;
        }
        Ok(())
    }

    /// Checks whether the head of the queue may be answered. The connection's time slice ends at
    /// `until_ns`.
    fn may_answer(&mut self, connection: &Connection, head: &WaitsFor, until_ns: u64) -> Result<(), Wait> {
        let oldest = OldestRequest {
            is_behind: self.watches.is_behind(connection.id),
            has_many_unread_replies: self.has_many_unread_replies(connection),
            is_slice_over: self.context.clock.now_ns() > until_ns,
        };
        gate::may_answer(&oldest)?;
        head.as_read().map_or(Ok(()), |(op, body)| self.may_run(connection, op, body))
    }

    /// Checks whether a read may run, if it is long.
    #[inline(always)]
    pub(super) fn may_run(&self, connection: &Connection, op: OpCode, body: &[u8]) -> Result<(), Wait> {
        let turn = self.scheduler.long_read_turn(&connection.hold, self.replies.is_building_list());
        if !(turn.is_paused | turn.is_building) {
            return Ok(());
        }
        let demand = demand::time_needed(&self.reader, &self.replies, op, body);
        demand.map_or(Ok(()), |demand| gate::may_run(demand, turn))
    }

    #[inline(always)]
    fn answer_head(&mut self, connection: &mut Connection) -> Result<(), Wait> {
        let head = intake::pop_request(&self.context, &mut self.load, connection).expect("it has a head");
        match head.waits_for {
            WaitsFor::Local(..) | WaitsFor::LocalAs(_) => {
                if let Err(wait) = self.answer_queued_read(connection, &head) {
                    return self.requeue_read(connection, head, wait);
                }
            }
            WaitsFor::Answered(outcome) => {
                self.answer_outcome(connection, self.reader.view(), (head.xid, head.read_at_ns), outcome);
            }
            WaitsFor::Throttled => {
                let code = keeper::code_for(connection, ErrorCode::THROTTLED_OP);
                self.replies.reply_code(connection, self.reader.view(), head.xid, code);
            }
            WaitsFor::Unimplemented => {
                self.replies.reply_code(connection, Zxid(-1), head.xid, ErrorCode::UNIMPLEMENTED);
                self.close_after_flush(connection, Disconnect::UnknownOperation);
            }
            WaitsFor::Write(_) | WaitsFor::Sync(_) | WaitsFor::Ephemerals | WaitsFor::Resumption { .. } => {
                unreachable!("the pipeline answers these")
            }
        }
        Ok(())
    }

    /// As [`Self::answer_local`], for a read that has left the queue.
    #[inline(always)]
    fn answer_queued_read(&mut self, connection: &mut Connection, read: &QueuedRequest) -> Result<(), Wait> {
        let (op, body) = read.waits_for.as_read().expect("only reads are answered by the core");
        let own_identities = match &read.waits_for {
            WaitsFor::LocalAs(kept) => Some(std::mem::replace(&mut connection.identities, kept.2.clone())),
            _ => None,
        };
        let outcome = self.answer_local(connection, op, read.xid, body, read.read_at_ns);
        if let Some(identities) = own_identities {
            connection.identities = identities;
        }
        outcome
    }

    /// Puts a read that lacks memory back into the queue. If a write has passed it, closes the connection
    /// instead.
    #[cold]
    fn requeue_read(
        &mut self,
        connection: &mut Connection,
        read: QueuedRequest,
        wait: Wait,
    ) -> Result<(), Wait> {
        if connection.outstanding.has_submitted_write() {
            self.close_for_read_memory(connection);
            return Ok(());
        }
        intake::count_request(&self.context, &mut self.load, &read);
        connection.outstanding.push_front(read);
        Err(wait)
    }

    /// Closes a connection because a read that a write has passed does not fit into memory, and cannot wait.
    /// Its znode has grown since the estimate, or the free memory has shrunk.
    #[cold]
    fn close_for_read_memory(&mut self, connection: &mut Connection) {
        self.close_after_flush(connection, Disconnect::ReadMemory);
    }

    /// Submits a getEphemerals, unless it is malformed. The pipeline answers from its own tree, so only the
    /// head of the queue may be submitted: a follower would not wait for an earlier `sync`.
    #[cold]
    fn submit_ephemerals(&mut self, connection: &Connection, xid: Xid, body: &[u8]) -> bool {
        let Ok(Request::GetEphemerals(prefix)) =
            Request::decode(OpCode::GetEphemerals, &mut Decoder::new(body))
        else {
            return false;
        };
        // OP25: null, blank and "/" mean all.
        let prefix = match prefix.as_deref().map(str::trim) {
            None | Some("" | "/") => Box::default(),
            Some(_) => prefix.map(Cow::into_owned).unwrap_or_default().into_boxed_str(),
        };
        let reply_to = ReplyAddress { connection: connection.id, xid };
        self.uplink.send(Submission::GetEphemerals { reply_to, session: connection.session, prefix });
        true
    }

    /// Answers a read or a watch operation at this core's view. Writes nothing if it must wait for memory.
    pub(super) fn answer_local(
        &mut self,
        connection: &mut Connection,
        mut op: OpCode,
        xid: Xid,
        mut body: &[u8],
        read_at_ns: u64,
    ) -> Result<(), Wait> {
        let before = connection.output.len();
        if op == OpCode::GetData
            && let Some(outcome) =
                reads::serve_plain_get(&self.context, &self.reader, &mut self.replies, connection, xid, body)
        {
            outcome?;
        } else if keeper::may_be_keeper_read(op, body)
            && self.answer_keeper_read(connection, op, xid, body)?
        {
            (op, body) = keeper::counted_as(op, body);
        } else {
            self.local_reads().answer(connection, op, xid, body)?;
        }
        let reply_bytes = connection.output.len() - before;
        traffic::count_read(&self.context.counters, op, body, reply_bytes);
        let is_short = matches!(op, OpCode::GetData | OpCode::Exists) && reply_bytes <= SHORT_REPLY_BYTES;
        let begun_ns = self.context.clock.now_ns();
        self.context.clock.refresh_after_read(is_short);
        if !is_short {
            connection.hold.end_memory_wait();
            self.scheduler.add_read_time(self.context.clock.now_ns() - begun_ns);
        }
        let latency_ns = self.context.note_answer(connection, self.reader.view(), op, xid, read_at_ns);
        self.context.counters.latencies.record(op, latency_ns);
        if latency_ns >= self.context.config.reporting.slow_request_ns {
            slow::log_read(&self.context, &mut self.slow_warnings, connection, op, latency_ns, body);
        }
        Ok(())
    }

    #[inline]
    pub(crate) fn local_reads(&mut self) -> LocalReads<'_> {
        let Self { context, reader, watches, replies, .. } = self;
        LocalReads { context, reader, watches, replies }
    }
}
