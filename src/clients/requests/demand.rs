//! Defers reads that need much time, so that they do not delay other clients (row R9).
//!
//! A deferred read stays in its connection's queue as a request, which is small. Short reads are never deferred.

use super::keeper;
use crate::clients::{
    limits::backpressure::{Backpressure, Demand},
    output::lists,
    state::reply_writer::ReplyWriter,
};
use zkfast_config::limits::LARGE_MESSAGE_BYTES;
use zkfast_tree::{NodeRef, Reader};
use zkfast_wire::{Decoder, OpCode, Request, jute::leading_buffer};

/// Bytes of a znode's ACL in a reply.
pub(crate) fn acl_bytes(node: NodeRef<'_>) -> usize {
    node.acl().iter().map(|entry| 3 * size_of::<i32>() + entry.id.scheme.len() + entry.id.id.len()).sum()
}

/// A shorter setWatches costs less than its connection's handshake.
const FEW_WATCHES_BYTES: usize = 512;

/// Whether a read must wait for its turn. If so, later reads with the same demand wait too.
#[inline(always)]
pub(crate) fn must_wait(
    reader: &Reader,
    backpressure: &mut Backpressure,
    replies: &ReplyWriter,
    op: OpCode,
    body: &[u8],
) -> bool {
    let is_building = replies.list_view().is_some();
    (is_building | backpressure.is_tight())
        && of_uncached_read(reader, replies, op, body).is_some_and(|demand| {
            // One build at a time: no view is held for long, and the readers of a changing list share its next version.
            backpressure.defers(demand, demand == Demand::Pieces && is_building)
        })
}

#[cold]
fn of_uncached_read(reader: &Reader, replies: &ReplyWriter, op: OpCode, body: &[u8]) -> Option<Demand> {
    let is_cached =
        matches!(op, OpCode::GetChildren | OpCode::GetChildren2) && replies.has_list(&node_of(reader, body)?);
    of_read(reader, op, body).filter(|demand| *demand != Demand::Value && !is_cached)
}

/// The resource that a read needs much of at the current view, if any.
pub(crate) fn of_read(reader: &Reader, op: OpCode, body: &[u8]) -> Option<Demand> {
    let (is_much, demand) = match op {
        OpCode::GetData => (node_of(reader, body)?.data_bytes() >= LARGE_MESSAGE_BYTES, Demand::Value),
        OpCode::GetAcl => (acl_bytes(node_of(reader, body)?) >= LARGE_MESSAGE_BYTES, Demand::Value),
        OpCode::GetChildren | OpCode::GetChildren2 => {
            let node = node_of(reader, body).filter(lists::is_long)?;
            (true, if lists::needs_pieces(&node) { Demand::Pieces } else { Demand::Walk })
        }
        OpCode::GetAllChildrenNumber => match lists::short_count(&node_of(reader, body)?) {
            Some(count) => (count > 0, Demand::Walk),
            None => (true, Demand::Pieces),
        },
        OpCode::SetWatches | OpCode::SetWatches2 => (body.len() >= FEW_WATCHES_BYTES, Demand::Walk),
        OpCode::MultiRead => (
            body.len() >= LARGE_MESSAGE_BYTES || multi_read_bytes(reader, body) >= LARGE_MESSAGE_BYTES,
            Demand::Walk,
        ),
        OpCode::KEEPER => return keeper::demand(reader, body),
        _ => return None,
    };
    is_much.then_some(demand)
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
