//! Prefetches the znodes of consecutive reads into the CPU caches.
//!
//! A lookup takes three dependent cache misses even in a small tree, because system calls evict it between turns. Without
//! prefetching, these misses are 50 % of a read's user time.

use crate::clients::connection::outstanding::{Outstanding, WaitsFor};
use zkfast_config::limits;
use zkfast_tree::Reader;
use zkfast_wire::{Decoder, OpCode, RequestHeader, frame, jute::leading_buffer};

/// Prefetches for the getData and exists requests at the start of `bytes`. Returns the length of their frames.
pub(crate) fn for_frames(reader: &Reader, bytes: &[u8]) -> usize {
    let mut rest = bytes;
    let paths = std::iter::from_fn(|| {
        let payload = leading_buffer(rest)?;
        let header = RequestHeader::decode(&mut Decoder::new(payload)).ok()?;
        if header.op != OpCode::GetData.to_i32() && header.op != OpCode::Exists.to_i32() {
            return None;
        }
        rest = &rest[frame::LENGTH_BYTES + payload.len()..];
        leading_buffer(&payload[RequestHeader::ENCODED_BYTES..])
    });
    reader.prefetch(paths.take(limits::PREFETCHED));
    bytes.len() - rest.len()
}

/// Prefetches for the reads that are queued after writes.
#[inline]
pub(crate) fn for_queue(reader: &Reader, outstanding: &mut Outstanding) {
    let Some(next) = outstanding.peek_ahead(limits::PREFETCHED) else { return };
    reader.prefetch(next.filter_map(|request| match &request.waits_for {
        WaitsFor::Local(OpCode::GetData | OpCode::Exists, body) => leading_buffer(body),
        _ => None,
    }));
}
