//! Counts a connection's requests in the core's load, from their first bytes to their answers (rows R2, R5,
//! R9).

use super::CoreContext;
use crate::{
    clients::{
        connection::{Connection, Connections, close::Disconnect, outstanding::Waiting},
        flow::{bounds, load::Load, scheduler::Scheduler, wait::Wait},
    },
    runtime::reply_address::ConnectionId,
};
use zkfast_config::limits;
use zkfast_wire::{RequestHeader, frame};

const HEADER_BYTES: usize = RequestHeader::ENCODED_BYTES;

/// With this many waiting connections, sockets are read in small pieces.
const MANY_WAITING: usize = 64;

/// The size of a read while the pool is empty. The kernel refills its own buffer, so each byte counts twice.
const SHORT_READ_BYTES: usize = 4 << 10;

/// `bytes` are the beginning of a frame. If it is large, it is counted before more of it is read.
pub(crate) fn await_rest(
    context: &CoreContext,
    load: &mut Load,
    connection: &mut Connection,
    bytes: &[u8],
) -> Result<(), Wait> {
    // A length alone reserves nothing, unless the beginnings of many requests would overdraw the pool.
    let known_bytes = if context.memory.is_low() { frame_bytes(bytes) } else { bytes.len() };
    if known_bytes < bounds::large_message_bytes() {
        return Ok(());
    }
    if !load.is_nearly_empty(frame_bytes(bytes)) {
        context.memory.reserve_input(connection, frame_bytes(bytes))?;
    }
    // The client is not stalled: it may have waited for this server.
    connection.activity.note_io(context.clock.now_ms());
    load.begin_large_frame(&mut connection.hold, frame_bytes(bytes));
    Ok(())
}

/// How many bytes to read from the socket at once. Input that cannot be handled yet stays in memory.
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

/// R2: whether a large request may be taken in beside those that are in the server.
pub(crate) fn has_room_for_large(context: &CoreContext, bytes: usize) -> bool {
    // Only bodies are counted, but the header makes no difference at these sizes.
    let max = context.config.protection.large_requests_bytes_max;
    context.shared.take_large(bytes, max) && {
        context.shared.give_back_large(bytes);
        true
    }
}

/// Counts a request that enters its connection's queue.
#[inline]
pub(crate) fn count(context: &CoreContext, load: &mut Load, waiting: &Waiting) {
    let body_bytes = waiting.body_bytes as usize;
    load.add_request(body_bytes, waiting.waits_for.is_write());
    context.counters.outstanding.increment();
    if context.config.protection.is_large(body_bytes + HEADER_BYTES) {
        context.shared.take_large(body_bytes, usize::MAX);
    }
}

/// Takes the head of the queue out, to be answered now.
#[inline(always)]
pub(crate) fn pop_waiting(
    context: &CoreContext,
    load: &mut Load,
    connection: &mut Connection,
) -> Option<Waiting> {
    let is_passed = connection.outstanding.has_write();
    let waiting = connection.outstanding.pop()?;
    if is_passed {
        load.release_replies(waiting.reply_bytes as usize);
    }
    release(context, load, &waiting);
    context.counters.outstanding.decrement();
    Some(waiting)
}

/// Releases a request's part of the limits.
#[inline]
fn release(context: &CoreContext, load: &mut Load, waiting: &Waiting) {
    let body_bytes = waiting.body_bytes as usize;
    load.remove_request(body_bytes, waiting.waits_for.is_write());
    if context.config.protection.is_large(body_bytes + HEADER_BYTES) {
        context.shared.give_back_large(body_bytes);
    }
}

/// Drops the unanswered requests of a connection, and releases their part of the limits.
pub(crate) fn forget_outstanding(context: &CoreContext, load: &mut Load, connection: &mut Connection) {
    load.release_replies(connection.outstanding.reserved_bytes());
    for waiting in std::mem::take(&mut connection.outstanding).iter() {
        release(context, load, waiting);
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
