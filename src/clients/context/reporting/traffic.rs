//! Counts successful reads and writes per namespace (`metrics/namespaces`). Failed requests are skipped, so that nonexistent
//! paths do not use up the limited number of namespaces.

use crate::{metrics::CoreCounters, runtime::delivery::Step};
use zkfast_wire::{OpCode, ReplyHeader, jute};

/// The length of an error reply, which has no body.
const FAILED_REPLY_BYTES: usize = size_of::<i32>() + ReplyHeader::ENCODED_BYTES;

/// Counts a read by its request's `body` and the length of its reply.
#[inline]
pub(crate) fn count_read(counters: &CoreCounters, op: OpCode, body: &[u8], reply_bytes: usize) {
    if let Some(weight) = counters.namespaces.sample_weight()
        && matches!(op, OpCode::GetData | OpCode::Exists | OpCode::GetChildren | OpCode::GetChildren2)
        && reply_bytes > FAILED_REPLY_BYTES
        && let Some(path) = jute::leading_buffer(body)
    {
        counters.namespaces.note_read(path, reply_bytes, weight);
    }
}

/// Counts each change of a transaction. They share the bytes of the request.
#[inline]
pub(crate) fn count_write(counters: &CoreCounters, step: &Step, body_bytes: impl FnOnce() -> usize) {
    let Some(weight) = counters.namespaces.sample_weight() else { return };
    let bytes = body_bytes() / step.changes.len().max(1);
    for change in &step.changes {
        counters.namespaces.note_write(change.path.as_bytes(), bytes, weight);
    }
}
