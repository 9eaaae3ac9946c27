//! Replies, as they are written into a connection's out-buffer and counted.

use super::{connection::Connection, core::Core};
use crate::status::CoreCounters;
use zkfast_wire::{ErrorCode, Id, ReplyHeader, Xid, reply};

impl Core {
    /// Writes a reply at this core's view.
    pub(super) fn reply(
        &mut self,
        connection: &mut Connection,
        xid: Xid,
        err: ErrorCode,
        body: impl FnOnce(&mut Vec<u8>),
    ) {
        let header = ReplyHeader { xid, zxid: self.reader.view(), err };
        write_reply(&mut self.spare, &self.counters, connection, header, |out, _| body(out));
    }

    /// Writes a reply that is no more than its code.
    pub(super) fn reply_code(&mut self, connection: &mut Connection, xid: Xid, err: ErrorCode) {
        self.reply(connection, xid, err, |_| {});
    }

    /// Notes an answered request for `cons` and the latencies.
    pub(super) fn note_answer(
        &mut self,
        connection: &mut Connection,
        op: i32,
        xid: Xid,
        read_at_ns: u64,
    ) -> u64 {
        let latency_ns = self.now_ns.saturating_sub(read_at_ns);
        connection.figures.note(op, xid.0, self.reader.view(), latency_ns, self.now_ns);
        latency_ns
    }
}

/// Writes one reply into a connection's out-buffer; `body` is told for whom.
pub(super) fn write_reply(
    spare: &mut Vec<Vec<u8>>,
    counters: &CoreCounters,
    connection: &mut Connection,
    header: ReplyHeader,
    body: impl FnOnce(&mut Vec<u8>, &[Id<'static>]),
) {
    connection.output.lend(spare);
    let out = connection.output.tail();
    let before = out.len();
    reply::write(out, header, |out| body(out, &connection.identities));
    let reply_bytes = out.len() - before;
    connection.figures.sent += 1;
    counters.packets_sent.increment();
    counters.response_bytes.note(reply_bytes as u64);
}
