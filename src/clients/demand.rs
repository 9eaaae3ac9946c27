//! Defers reads that need much memory or time, so that they do not delay other clients (row R9).
//!
//! A deferred read stays in its connection's queue as a request, which is small. Short reads are never deferred.

use super::{
    backpressure::{Backpressure, Demand},
    blocks::Pool,
    connection::Connection,
    keeper, lists,
    out_buffer::GATHER_BYTES,
    outstanding::WaitsFor,
    reply_writer::ReplyWriter,
};
use zkfast_config::limits::LARGE_MESSAGE_BYTES;
use zkfast_tree::{NodeRef, Reader};
use zkfast_wire::{Decoder, OpCode, Request, RequestHeader, frame, jute::leading_buffer};

/// Bytes of an ACL entry in a reply, roughly.
const ENTRY_BYTES: usize = 64;

/// Whether any read may have to wait. While this is false, no read is examined.
#[inline]
pub(super) fn is_tight(backpressure: &Backpressure, replies: &ReplyWriter) -> bool {
    replies.blocks().is_tight() | backpressure.is_tight() | replies.is_counting()
}

/// Whether a read must wait for memory or for its turn. If so, later reads with the same demand wait too.
#[inline]
pub(super) fn must_wait(
    reader: &Reader,
    backpressure: &mut Backpressure,
    replies: &ReplyWriter,
    connection: &Connection,
    op: OpCode,
    body: &[u8],
) -> bool {
    is_tight(backpressure, replies)
        && must_wait_while_tight(reader, backpressure, replies, connection, op, body)
}

#[cold]
fn must_wait_while_tight(
    reader: &Reader,
    backpressure: &mut Backpressure,
    replies: &ReplyWriter,
    connection: &Connection,
    op: OpCode,
    body: &[u8],
) -> bool {
    let Some(demand) = of_read(reader, op, body) else { return false };
    if demand == Demand::List && node_of(reader, body).is_some_and(|node| replies.has_list(&node)) {
        return false;
    }
    let blocks = replies.blocks();
    // A reply that leaves in one send holds memory only for this turn, so it does not queue after long replies.
    if connection.output.is_empty()
        && blocks.has_reserve(Pool::Replies)
        && (demand != Demand::List || blocks.has_reserve(Pool::Lists))
        && reply_bytes(reader, op, body).is_some_and(|bytes| bytes < GATHER_BYTES)
    {
        return demand != Demand::Value && backpressure.defers(Demand::Walk, false);
    }
    let lacks_memory = match demand {
        Demand::List => blocks.is_full(Pool::Lists),
        Demand::Value | Demand::Batch => blocks.is_full(Pool::Replies),
        Demand::Walk => false,
        // One at a time, so that no view is held for longer than one count takes.
        Demand::Count => replies.is_counting(),
    };
    backpressure.defers(demand, lacks_memory)
}

/// The resource that a read needs much of at the current view, if any.
pub(super) fn of_read(reader: &Reader, op: OpCode, body: &[u8]) -> Option<Demand> {
    let (is_much, demand) = match op {
        OpCode::GetData => (node_of(reader, body)?.data_bytes() >= LARGE_MESSAGE_BYTES, Demand::Value),
        OpCode::GetAcl => {
            (node_of(reader, body)?.acl().len() * ENTRY_BYTES >= LARGE_MESSAGE_BYTES, Demand::Value)
        }
        OpCode::GetChildren | OpCode::GetChildren2 => (lists::is_long(&node_of(reader, body)?), Demand::List),
        OpCode::GetAllChildrenNumber => match lists::short_count(&node_of(reader, body)?) {
            Some(count) => (count > 0, Demand::Walk),
            None => (true, Demand::Count),
        },
        OpCode::SetWatches | OpCode::SetWatches2 => (body.len() >= LARGE_MESSAGE_BYTES, Demand::Walk),
        OpCode::MultiRead => (
            body.len() >= LARGE_MESSAGE_BYTES || multi_read_bytes(reader, body) >= LARGE_MESSAGE_BYTES,
            Demand::Batch,
        ),
        OpCode::KEEPER => return keeper::demand(reader, body),
        _ => return None,
    };
    is_much.then_some(demand)
}

/// The read at the head of the connection's queue.
pub(super) fn next_read(connection: &Connection) -> Option<(OpCode, &[u8])> {
    match &connection.outstanding.head()?.waits_for {
        WaitsFor::Local(op, body) => Some((*op, &body[..])),
        WaitsFor::LocalAs(kept) => Some((kept.0, &kept.1[..])),
        _ => None,
    }
}

/// Estimates the replies that a connection waits for, assuming that its later requests are like its next read.
pub(super) fn requested_bytes(reader: &Reader, connection: &Connection) -> usize {
    let Some((op, body)) = next_read(connection) else { return usize::MAX };
    let frame_bytes = frame::LENGTH_BYTES + RequestHeader::ENCODED_BYTES + body.len();
    let requests = connection.outstanding.len() + connection.input.len() / frame_bytes;
    requests.saturating_mul(reply_bytes(reader, op, body).unwrap_or(GATHER_BYTES))
}

/// The approximate length of a read's reply, if it is known in advance.
fn reply_bytes(reader: &Reader, op: OpCode, body: &[u8]) -> Option<usize> {
    match op {
        OpCode::GetData => Some(node_of(reader, body)?.data_bytes()),
        OpCode::GetAcl => Some(node_of(reader, body)?.acl().len() * ENTRY_BYTES),
        OpCode::GetChildren | OpCode::GetChildren2 => Some(lists::estimated_bytes(&node_of(reader, body)?)),
        OpCode::MultiRead if body.len() < LARGE_MESSAGE_BYTES => Some(multi_read_bytes(reader, body)),
        _ => None,
    }
}

/// The node whose path a request begins with.
fn node_of<'a>(reader: &'a Reader, body: &[u8]) -> Option<NodeRef<'a>> {
    reader.node(str::from_utf8(leading_buffer(body)?).ok()?)
}

fn multi_read_bytes(reader: &Reader, body: &[u8]) -> usize {
    let Ok(Request::MultiRead(parts)) = Request::decode(OpCode::MultiRead, &mut Decoder::new(body)) else {
        return 0;
    };
    let bytes = |part: &Request<'_>| match part {
        Request::GetData(read) => Some(reader.node(&read.path)?.data_bytes()),
        Request::GetChildren(read) => Some(lists::estimated_bytes(&reader.node(&read.path)?)),
        _ => None,
    };
    parts.iter().filter_map(bytes).sum()
}
