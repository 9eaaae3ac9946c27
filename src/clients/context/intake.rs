//! Adds a connection's requests to the core's [`Load`] when their first bytes arrive, and removes them when
//! they are answered (rows R2, R5, R9). The *pool* is the memory that is set aside for buffers.

use super::CoreContext;
use crate::{
    clients::{
        connection::{Connection, Connections, close::Disconnect, outstanding::QueuedRequest},
        flow::{bounds, load::Load, scheduler::Scheduler, wait::Wait},
    },
    runtime::reply_address::ConnectionId,
};
use std::sync::atomic::Ordering::Relaxed;
use zkfast_config::limits;
use zkfast_wire::{RequestHeader, frame};

const HEADER_BYTES: usize = RequestHeader::ENCODED_BYTES;

/// With this many waiting connections, sockets are read in small pieces.
const MANY_WAITING: usize = 64;

/// The size of a read while the pool is empty. The kernel refills its own buffer, so each byte counts twice.
const SHORT_READ_BYTES: usize = 4 << 10;

/// Handles an incomplete frame that begins with `bytes`. If the frame is large, its memory is reserved before
/// more of it is read.
pub(crate) fn reserve_frame(
    context: &CoreContext,
    load: &mut Load,
    connection: &mut Connection,
    bytes: &[u8],
) -> Result<(), Wait> {
    // Normally only received bytes decide whether a frame is large. While memory is low its announced length
    // decides, because the beginnings of many requests would overdraw the pool.
    let known_bytes = if context.memory.is_low() { frame_bytes(bytes) } else { bytes.len() };
    if known_bytes < bounds::large_message_bytes() {
        return Ok(());
    }
    if !load.is_nearly_empty(frame_bytes(bytes)) {
        context.memory.reserve_input(connection, frame_bytes(bytes))?;
    }
    // The client is not stalled: it may have waited for this server.
    connection.activity.last_io_ms = context.clock.now_ms();
    load.begin_large_frame(&mut connection.hold, frame_bytes(bytes));
    Ok(())
}

/// How many bytes to read from the socket at once. Input that cannot be handled yet stays in memory, so reads
/// are short while many connections wait or memory is low.
pub(crate) fn read_bytes(
    context: &CoreContext,
    connections: &mut Connections,
    scheduler: &Scheduler,
    id: ConnectionId,
) -> usize {
    let is_low = context.memory.is_low();
    if scheduler.queued_count() < MANY_WAITING && !is_low {
        return bounds::read_bytes();
    }
    let Some(connection) = connections.get(id) else { return bounds::read_bytes() };
    let missing = connection.hold.large_frame_bytes().unwrap_or(0).saturating_sub(connection.input.len());
    // TLS needs room for a whole record.
    let least =
        if is_low && !connection.is_secure { SHORT_READ_BYTES } else { limits::READ_CHUNK_BYTES_SMALL };
    missing.max(least).min(bounds::read_bytes())
}

/// Whether `largeRequestMaxBytes` allows one more large request beside those that the server holds (R2).
pub(crate) fn has_room_for_large(context: &CoreContext, bytes: usize) -> bool {
    // Only bodies are counted, but the header makes no difference at these sizes.
    let held = context.shared.large_request_bytes.load(Relaxed);
    held + bytes <= context.config.protection.large_requests_bytes_max
}

#[inline]
pub(crate) fn count_request(context: &CoreContext, load: &mut Load, request: &QueuedRequest) {
    let body_bytes = request.body_bytes as usize;
    load.add_request(body_bytes, request.waits_for.is_write());
    context.counters.outstanding.increment();
    if context.config.protection.is_large(body_bytes + HEADER_BYTES) {
        context.shared.large_request_bytes.fetch_add(body_bytes, Relaxed);
    }
}

/// Takes the head of the queue out, to be answered now.
#[inline(always)]
pub(crate) fn pop_request(
    context: &CoreContext,
    load: &mut Load,
    connection: &mut Connection,
) -> Option<QueuedRequest> {
    let is_passed = connection.outstanding.has_submitted_write();
    let request = connection.outstanding.pop()?;
    if is_passed {
        load.release_replies(request.reply_bytes as usize);
    }
    release(context, load, &request);
    context.counters.outstanding.decrement();
    Some(request)
}

/// Releases a request's part of the limits.
#[inline]
fn release(context: &CoreContext, load: &mut Load, request: &QueuedRequest) {
    let body_bytes = request.body_bytes as usize;
    load.remove_request(body_bytes, request.waits_for.is_write());
    if context.config.protection.is_large(body_bytes + HEADER_BYTES) {
        context.shared.large_request_bytes.fetch_sub(body_bytes, Relaxed);
    }
}

/// Drops the unanswered requests of a connection, and releases their part of the limits.
pub(crate) fn forget_outstanding(context: &CoreContext, load: &mut Load, connection: &mut Connection) {
    load.release_replies(connection.outstanding.reserved_bytes());
    for request in std::mem::take(&mut connection.outstanding).iter() {
        release(context, load, request);
    }
    context.counters.outstanding.set(load.requests() as u64);
}

/// Drops the outstanding requests, and closes the connection after its output is sent.
#[track_caller]
pub(crate) fn close_after_flush(
    context: &CoreContext,
    load: &mut Load,
    connection: &mut Connection,
    reason: Disconnect<'_>,
) {
    forget_outstanding(context, load, connection);
    context.finish(connection, reason);
}

/// The length of the frame with which `bytes` begin, as far as that is known.
pub(crate) fn frame_bytes(bytes: &[u8]) -> usize {
    frame::LENGTH_BYTES + bytes.first_chunk().map_or(0, |length| u32::from_be_bytes(*length) as usize)
}
