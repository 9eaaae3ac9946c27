//! Estimates the time and memory that a read needs at the current view, without answering it (row R9).
//! `flow/gate.rs` uses the estimates to postpone long reads, and to decide whether a write may pass earlier
//! reads.

use super::keeper;
use crate::clients::{
    connection::{output::lists, outstanding::BARRIER_BYTES},
    flow::{bounds, gate::Demand},
    replies::ReplyWriter,
};
use zkfast_tree::{NodeRef, Reader};
use zkfast_wire::{Decoder, Id, OpCode, Request, jute::leading_buffer};

/// A shorter setWatches is a short read: it costs less than its connection's handshake.
const FEW_WATCHES_BYTES: usize = 512;

/// The memory of the watches that a setWatches registers, as a multiple of the length of the request. It is
/// exact for paths of 7 bytes, and an overestimate for longer ones.
pub(super) const SET_WATCHES_MEMORY_FACTOR: usize = 8;

/// The estimate of any reply without its data: the header and a stat, with room to spare for a watch.
const REPLY_BYTES: usize = 128;

/// The estimate for visiting one znode of a list or count. It takes as long as copying this many bytes, or
/// longer.
pub(super) const NODE_WORK_BYTES: usize = 32;

/// Bytes of a znode's ACL in a reply.
pub(crate) fn acl_bytes(node: NodeRef<'_>) -> usize {
    node.acl().iter().map(|entry| 3 * size_of::<i32>() + entry.id.scheme.len() + entry.id.id.len()).sum()
}

/// Whether a long read needs one turn or several. `None` for a short read, which is never postponed for its
/// length. A list of children that is already encoded in the cache is short too.
#[cold]
pub(super) fn time_needed(reader: &Reader, replies: &ReplyWriter, op: OpCode, body: &[u8]) -> Option<Demand> {
    let large_bytes = bounds::large_message_bytes();
    let (is_long, demand) = match op {
        OpCode::GetChildren | OpCode::GetChildren2 => {
            let node = node_of(reader, body)
                .filter(|node| !replies.has_cached_list(node) && lists::is_long(node))?;
            (true, if lists::needs_pieces(&node) { Demand::SeveralTurns } else { Demand::OneTurn })
        }
        // A walk is short only for a znode without children. `short_count` is `None` for a large subtree.
        OpCode::GetAllChildrenNumber => {
            let node = node_of(reader, body).filter(|node| lists::known_count(reader, node).is_none())?;
            match lists::short_count(&node) {
                Some(count) => (count > 0, Demand::OneTurn),
                None => (true, Demand::SeveralTurns),
            }
        }
        OpCode::SetWatches | OpCode::SetWatches2 => (body.len() >= FEW_WATCHES_BYTES, Demand::OneTurn),
        OpCode::MultiRead => {
            (body.len() >= large_bytes || multi_read_bytes(reader, body) >= large_bytes, Demand::OneTurn)
        }
        OpCode::KEEPER => return keeper::time_needed(reader, body),
        _ => return None,
    };
    is_long.then_some(demand)
}

/// The bytes to reserve before a write passes this read: its reply, its watches and its work.
/// [`BARRIER_BYTES`] or more if no write may pass it.
///
/// The read will also show the connection's submitted writes, which have `write_bytes`. They cannot lengthen
/// a list or an ACL by more than that. A getData needs no such margin, because a value that has grown is
/// shared between replies, not copied.
#[inline]
pub(super) fn reply_bytes(
    reader: &Reader,
    op: OpCode,
    body: &[u8],
    write_bytes: usize,
    identities: &[Id<'_>],
) -> usize {
    let node = || node_of(reader, body);
    let count_bytes =
        |node| lists::short_count(&node).map_or(BARRIER_BYTES, |count| count as usize * NODE_WORK_BYTES);
    let bytes = match op {
        OpCode::GetData => leading_buffer(body).map_or(0, |path| reader.data_bytes_max(path)),
        OpCode::GetAcl => write_bytes + node().map_or(0, acl_bytes),
        OpCode::GetChildren | OpCode::GetChildren2 => {
            write_bytes + node().map_or(0, |node| list_bytes(&node))
        }
        OpCode::GetAllChildrenNumber => write_bytes + node().map_or(0, count_bytes),
        OpCode::MultiRead => write_bytes + multi_read_bytes(reader, body),
        OpCode::KEEPER => write_bytes + keeper::reply_bytes(reader, body),
        OpCode::SetWatches | OpCode::SetWatches2 => SET_WATCHES_MEMORY_FACTOR * body.len(),
        OpCode::WhoAmI => identities.iter().map(|id| id.scheme.len() + id.id.len()).sum(),
        OpCode::GetEphemerals => BARRIER_BYTES,
        _ => 0,
    };
    REPLY_BYTES + body.len() + bytes
}

/// The part of [`reply_bytes`] for the children of `node`.
pub(super) fn list_bytes(node: &NodeRef<'_>) -> usize {
    if lists::needs_pieces(node) {
        return BARRIER_BYTES;
    }
    // Measure every name. `lists::estimated_bytes` extrapolates from the first name, and may be far too low.
    // The reservation must suffice, because a read cannot be postponed once a write has passed it.
    lists::exact_bytes(node) + lists::child_count(node) * NODE_WORK_BYTES
}

/// Adds up the estimates for the parts of a multiRead. Returns [`BARRIER_BYTES`] once no write could pass the
/// sum.
pub(super) fn sum_of_parts(mut parts: impl Iterator<Item = usize>) -> usize {
    let add =
        |sum: usize, bytes| Some(sum + REPLY_BYTES + bytes).filter(|sum| *sum <= bounds::reserved_bytes());
    parts.try_fold(0, add).unwrap_or(BARRIER_BYTES)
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
        Request::GetChildren(read) => Some(list_bytes(&reader.node(&read.path)?)),
        _ => None,
    };
    sum_of_parts(parts.iter().map(|part| bytes(part).unwrap_or(0)))
}
