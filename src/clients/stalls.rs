//! Closes stalled connections that hold memory which other clients need (row R9).
//!
//! Nothing is closed while memory is within its limits. Above them, stalled connections are closed, largest first, until
//! enough is free. `progress` defines when a transfer is stalled.
//!
//! The connections that wait for the freed memory may not read either. The smallest demands are therefore served first, and
//! the timeout is shortened once a read has waited for a full timeout.

use super::{
    backpressure::Backpressure,
    blocks::Pool,
    connection::{Connection, Connections},
    context::CoreContext,
    demand, reply_loan,
    reply_writer::ReplyWriter,
};
use crate::{metrics::limited::Limited, runtime::messages::ConnectionId};
use std::cmp::Reverse;
use zkfast_config::limits;
use zkfast_tree::Reader;

/// A connection whose transfer is stalled.
struct Stalled {
    id: ConnectionId,
    bytes: usize,
    stalled_ms: u64,
}

/// At each sweep. `was_paused` if this process did not run for a while before it.
pub(super) fn close_stalled(
    context: &CoreContext,
    tree: &Reader,
    connections: &mut Connections,
    backpressure: &mut Backpressure,
    replies: &mut ReplyWriter,
    was_paused: bool,
) {
    let now_ms = context.clock.now_ms();
    // Events cannot wait, so they go on growing while their watchers are given time.
    let is_urgent = replies.blocks().is_overfull(Pool::Events)
        || replies.blocks().is_tight() && connections.iter().any(|connection| is_starved(connection, now_ms));
    let timeout_ms = if is_urgent { limits::STALLED_MS_URGENT } else { limits::STALLED_MS };
    let (mut readers, mut senders) = (Vec::new(), Vec::new());
    for connection in connections.iter() {
        let (id, unsent, is_held) = (connection.id, connection.output.len(), connection.hold.is_held());
        let awaits_list = connection.output.awaits_list(replies.blocks());
        if let Some(progress) = connection.output.progress() {
            if was_paused || awaits_list {
                progress.excuse();
            }
            readers.push(Stalled { id, bytes: unsent, stalled_ms: progress.stalled_ms(now_ms, unsent) });
        }
        if let Some((bytes, progress)) = connection.hold.large_frame() {
            if was_paused || is_held {
                progress.excuse();
            }
            senders.push(Stalled { id, bytes, stalled_ms: progress.stalled_ms(now_ms, bytes) });
        }
    }
    if reply_loan::is_overdrawn(context) {
        close_borrowers(context, connections, replies);
    }
    let dropped_before = context.counters.connections_dropped.get();
    largest_first(readers, timeout_ms)
        .for_each(|reader| close_reader(context, connections, replies, &reader));
    if context.counters.connections_dropped.get() != dropped_before && tree.is_awake() {
        backpressure
            .sort_held(|id| connections.get(id).map_or(0, |held| demand::requested_bytes(tree, held)));
    }
    largest_first(senders, limits::STALLED_MS)
        .for_each(|sender| close_sender(context, connections, backpressure, replies, &sender));
}

/// Whether the connection has read all its output, and its next read has been deferred for a full timeout.
fn is_starved(connection: &Connection, now_ms: u64) -> bool {
    connection.output.is_empty()
        && demand::next_read(connection).is_some()
        && now_ms.saturating_sub(connection.activity.last_io_ms()) >= limits::STALLED_MS
}

fn close_reader(
    context: &CoreContext,
    connections: &mut Connections,
    replies: &mut ReplyWriter,
    stalled: &Stalled,
) {
    let Some(connection) = connections.get(stalled.id) else { return };
    if !connection.output.uses_pool(replies.blocks(), |pool| replies.blocks().is_full(pool)) {
        return;
    }
    log::warn!(
        "Closing {}: {} bytes of replies and events wait for it, it has read little or nothing for {} ms, and other clients \
         need the memory. It can reconnect with its session. Check that client for pauses or a slow network.",
        connection.name(),
        stalled.bytes,
        stalled.stalled_ms
    );
    replies.discard(connection);
    context.counters.limited.add(Limited::Disconnected, &connection.identities, 1);
    replies.disconnect(connection);
}

fn close_borrowers(context: &CoreContext, connections: &mut Connections, replies: &mut ReplyWriter) {
    for connection in connections.iter() {
        if connection.output.uses_pool(replies.blocks(), |pool| pool == Pool::Borrowed)
            && reply_loan::is_overdrawn(context)
        {
            log::warn!(
                "Closing {}: {} bytes of a batch read wait for it, and the growing tree needs the memory. It can reconnect with its \
                 session. Read fewer znodes at once, or give the server more memory.",
                connection.name(),
                connection.output.len()
            );
            replies.discard(connection);
            context.counters.limited.add(Limited::Disconnected, &connection.identities, 1);
            replies.disconnect(connection);
        }
    }
}

fn close_sender(
    context: &CoreContext,
    connections: &mut Connections,
    backpressure: &mut Backpressure,
    replies: &mut ReplyWriter,
    stalled: &Stalled,
) {
    let is_needed = !backpressure.has_space() && backpressure.held_count() > 0;
    let Some(connection) = connections.get(stalled.id).filter(|_| is_needed) else { return };
    log::warn!(
        "Closing {}: it has sent little or nothing of a request of {} bytes for {} ms, and other clients need the memory. \
         The request was not executed. Check that client for pauses or a slow network.",
        connection.name(),
        stalled.bytes,
        stalled.stalled_ms
    );
    backpressure.end_large_frame(&mut connection.hold);
    context.counters.limited.add(Limited::Disconnected, &connection.identities, 1);
    replies.disconnect(connection);
}

/// The connections that have been stalled for at least `timeout_ms`, largest first.
fn largest_first(mut all: Vec<Stalled>, timeout_ms: u64) -> impl Iterator<Item = Stalled> {
    all.retain(|one| one.stalled_ms >= timeout_ms);
    all.sort_by_key(|one| Reverse(one.bytes));
    all.into_iter()
}
