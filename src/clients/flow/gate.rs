//! The tables that decide whether a request may go on. In each table, the first row that applies decides.
//!
//! | Table | Step |
//! |---|---|
//! | [`may_handshake`], [`may_take`], [`may_stream`] | The next request leaves the connection's input. |
//! | [`may_submit`] | That request is a write, and passes the connection's unanswered reads. |
//! | [`may_answer`], [`may_run`] | The oldest request is answered. |
//! | [`may_receive`] | The socket of a waiting connection is read. |
//!
//! A read must not show a later write of its session (S18), and the view does not wait for a slow client. So
//! the choice is made before the write is submitted. **Once a write has passed a read, no table applies to
//! that read**: it is answered as soon as it reaches the head of the queue. Otherwise:
//!
//! 1. A client sends a get and a delete for each item of a queue, and reads slowly.
//! 2. A get is postponed, because many replies are unread. Its delete is already submitted, and commits.
//! 3. The get fails with NoNode, and the item is lost.

use super::{bounds, load::Load, wait::Wait};

/// The input that is stored for a waiting connection however short memory is: the pings of several minutes.
const EARLY_BYTES_MIN: usize = 4 << 10;

/// The facts for [`may_take`].
pub(crate) struct NextRequest {
    pub(crate) has_lane_room: bool,
    /// Clients of other cores may have seen more than this core's view shows.
    pub(crate) is_lagging: bool,
    /// The backlog has events or answers for the connection.
    pub(crate) is_behind: bool,
    pub(crate) is_verifying_login: bool,
    pub(crate) is_memory_low: bool,
    /// Writes are slowed for a snapshot, so every queued byte delays the other clients.
    pub(crate) is_braking: bool,
    pub(crate) has_many_unread_replies: bool,
    /// The number of the connection's unanswered requests, and the sum of their costs.
    pub(crate) own_requests: usize,
    pub(crate) own_cost: usize,
    /// The length of the request, as far as that is known.
    pub(crate) frame_bytes: usize,
    /// The core's part of `globalOutstandingLimit`.
    pub(crate) core_requests_max: usize,
    pub(crate) last_latency_ns: u64,
    pub(crate) now_ns: u64,
}

/// Whether a connection with a session may start its next request.
#[inline(always)]
pub(crate) fn may_take(next: &NextRequest, load: &Load) -> Result<(), Wait> {
    // As with Apache's globalOutstandingLimit, a connection without outstanding requests may always send one
    // (O40).
    let has_outstanding = next.own_requests > 0;
    let is_fair =
        || load.fairness.allows(next.own_requests, next.last_latency_ns, next.now_ns, next.core_requests_max);
    let exceeds_braked_limit = || next.own_cost + next.frame_bytes > bounds::large_message_bytes();
    let is_small = || next.own_cost.max(next.frame_bytes) < bounds::large_message_bytes();
    match () {
        () if !next.has_lane_room => Err(Wait::Lane),
        () if next.is_lagging => Err(Wait::Commits),
        () if next.is_behind => Err(Wait::Events),
        () if next.has_many_unread_replies => Err(Wait::UnreadReplies),
        () if next.is_verifying_login => Err(Wait::Login),
        () if next.own_cost >= bounds::connection_request_bytes() => Err(Wait::OwnRequests),
        () if has_outstanding && load.requests() >= next.core_requests_max => Err(Wait::CoreRequests),
        () if has_outstanding && !is_fair() => Err(Wait::FairShare),
        () if !load.has_write_space(next.is_memory_low) && !is_small() => Err(Wait::WriteBytes),
        () if !next.is_braking => Ok(()),
        () if !load.has_braked_space(next.frame_bytes) && !is_small() => Err(Wait::WriteBytes),
        () if has_outstanding && exceeds_braked_limit() => Err(Wait::WriteBytes),
        () => Ok(()),
    }
}

/// Whether a new connection may start its handshake or four-letter command. `is_lagging` is false for a
/// command.
pub(crate) fn may_handshake(has_lane_room: bool, is_lagging: bool) -> Result<(), Wait> {
    match () {
        () if !has_lane_room => Err(Wait::Lane),
        // The client may have seen a newer zxid on another core.
        () if is_lagging => Err(Wait::Commits),
        () => Ok(()),
    }
}

/// Whether the next piece of an oversized request may be handled, after `own_requests` unanswered ones.
pub(crate) fn may_stream(own_requests: usize, is_lagging: bool, is_behind: bool) -> Result<(), Wait> {
    match () {
        () if own_requests > 0 => Err(Wait::EarlierRequests),
        () if is_lagging => Err(Wait::Commits),
        () if is_behind => Err(Wait::Events),
        () => Ok(()),
    }
}

/// The facts for [`may_submit`]. All sizes are estimated bytes of replies.
pub(crate) struct EarlierReads {
    /// The session's resumption is not confirmed yet.
    pub(crate) is_resuming: bool,
    /// One of the earlier reads is postponed, takes several turns, or is answered by the pipeline.
    pub(crate) has_barrier: bool,
    /// For the reads that no write has passed yet.
    pub(crate) new_bytes: usize,
    /// The connection's unread replies, and those that are reserved already.
    pub(crate) own_bytes: usize,
    pub(crate) own_bytes_max: usize,
}

/// Whether a write may be submitted although earlier reads of its session are unanswered. Holding back every
/// such write would end group commit: 1,000 pairs of a get and a set would take 1,000 flushes.
#[inline]
pub(crate) fn may_submit(reads: &EarlierReads, load: &Load) -> Result<(), Wait> {
    let own_bytes = reads.own_bytes + reads.new_bytes;
    let core_bytes = load.reserved_bytes() + reads.new_bytes;
    match () {
        () if reads.is_resuming => Err(Wait::Resumption),
        () if reads.has_barrier => Err(Wait::EarlierRead),
        () if reads.new_bytes == 0 => Ok(()),
        () if own_bytes < bounds::large_message_bytes() => Ok(()),
        () if own_bytes > reads.own_bytes_max => Err(Wait::ReplyReserve),
        () if core_bytes > bounds::core_reserved_bytes() => Err(Wait::ReplyReserve),
        () => Ok(()),
    }
}

/// The facts for [`may_answer`].
pub(crate) struct OldestRequest {
    /// The backlog has events or answers for the connection.
    pub(crate) is_behind: bool,
    pub(crate) has_many_unread_replies: bool,
    pub(crate) is_slice_over: bool,
}

/// Whether the head of a connection's queue, which no write has passed, may be answered. It waits while
/// replies are unread, because a request takes less memory than its reply.
#[inline(always)]
pub(crate) fn may_answer(oldest: &OldestRequest) -> Result<(), Wait> {
    match () {
        () if oldest.is_behind => Err(Wait::Events),
        () if oldest.has_many_unread_replies => Err(Wait::UnreadReplies),
        () if oldest.is_slice_over => Err(Wait::TimeSlice),
        () => Ok(()),
    }
}

/// The time that a long read needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Demand {
    /// A noticeable part of one turn.
    OneTurn,
    /// The reply is built in pieces, and old versions of the tree are kept meanwhile.
    SeveralTurns,
}

/// The facts for [`may_run`].
#[derive(Clone, Copy)]
pub(crate) struct LongReadTurn {
    /// Long reads have used up their time, or one that waits for that reason is due first.
    pub(crate) is_paused: bool,
    /// A list or count is being built in pieces, or one that waits for that reason is due first.
    pub(crate) is_building: bool,
}

/// Whether a long read, which no write has passed, may run. With one build at a time no view is held for
/// long, and the readers of a changing list share its next version.
pub(crate) fn may_run(demand: Demand, turn: LongReadTurn) -> Result<(), Wait> {
    match demand {
        Demand::OneTurn | Demand::SeveralTurns if turn.is_paused => Err(Wait::LongReads),
        Demand::SeveralTurns if turn.is_building => Err(Wait::LongList),
        Demand::OneTurn | Demand::SeveralTurns => Ok(()),
    }
}

/// Whether to read from a waiting connection whose socket is full for sending, and which has `early_bytes` of
/// such input. kazoo reads nothing while a send blocks, so both sides would otherwise wait for each other.
/// The pings of a slow reader arrive this way too.
///
/// A connection may store only as much input as there is spare memory left. A bulk client that reads slowly
/// looks the same as one that blocks, and must not use up the memory that other clients need.
pub(crate) fn may_receive(early_bytes: usize, spare_bytes: usize) -> bool {
    early_bytes < EARLY_BYTES_MIN || early_bytes < spare_bytes.min(bounds::early_input_bytes())
}
