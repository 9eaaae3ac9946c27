//! The queue of a connection's unanswered requests, oldest first (rows C18, S18).
//!
//! Only the head is answered, so a read sees the writes before it. If the pipeline answers a later request
//! first, such as a refused write after a pending `sync`, that answer is stored in the queue.
//!
//! A write *passes* the earlier reads when it is submitted before they are answered. The sizes of their
//! replies are estimated and reserved first (`flow/gate.rs`). So the queue has three parts:
//!
//! ```text
//! head                                                          newest
//! | passed by a submitted write | estimated for a write that waits | rest |
//! ```

use crate::clients::flow::bounds;
use bytes::Bytes;
use std::{collections::VecDeque, sync::Arc};
use zkfast_tree::Answer;
use zkfast_wire::{Id, OpCode, Xid};

#[derive(Debug)]
pub(crate) struct QueuedRequest {
    pub(crate) xid: Xid,
    /// When its frame was read, nanoseconds of the server's monotonic clock.
    pub(crate) read_at_ns: u64,
    /// Bytes of its body, for the bound on what one core holds.
    pub(crate) body_bytes: u32,
    /// The request's weight against its connection's limit, from [`cost`].
    pub(crate) cost: u32,
    /// The estimated bytes of a read's reply, once a write follows it. Otherwise 0.
    pub(crate) reply_bytes: u32,
    pub(crate) waits_for: WaitsFor,
}

/// The event that a queued request waits for.
#[derive(Debug)]
pub(crate) enum WaitsFor {
    /// The pipeline's answer to a write.
    Write(OpCode),
    /// The pipeline's confirmation that everything proposed before is applied; the path goes into the reply.
    Sync(Bytes),
    /// The pipeline's list of ephemeral nodes. A getEphemerals is `Local` until it has reached the head.
    Ephemerals,
    /// The pipeline's confirmation of the session's resumption. This entry is no request, and is always the
    /// head.
    Resumption {
        /// The client has closed its side of the connection.
        is_input_over: bool,
    },
    /// Reaching the head. This is a read that the core answers itself, with its body.
    Local(OpCode, Bytes),
    /// As `Local`, with the identities that the connection had when the request arrived (G16).
    LocalAs(Box<(OpCode, Bytes, Arc<[Id<'static>]>)>),
    /// Reaching the head, to fail with ThrottledOp because it was held back for too long (R8).
    Throttled,
    /// Reaching the head, to fail with Unimplemented. The connection then closes (C25).
    Unimplemented,
    /// Reaching the head. The answer has arrived already.
    Answered(Outcome),
}

/// An answer that is stored until its request reaches the head.
#[derive(Debug)]
pub(crate) enum Outcome {
    Write(OpCode, Answer),
    /// With the request's body, whose path the reply repeats.
    Synced(Bytes),
    Ephemerals(Arc<[Box<str>]>),
}

impl WaitsFor {
    /// Whether the request is a write, answered or not.
    pub(crate) fn is_write(&self) -> bool {
        matches!(self, Self::Write(_) | Self::Answered(Outcome::Write(..)))
    }

    /// The operation and body, if the request is a read that the core has not begun.
    pub(crate) fn as_read(&self) -> Option<(OpCode, &Bytes)> {
        match self {
            Self::Local(op, body) => Some((*op, body)),
            Self::LocalAs(kept) => Some((kept.0, &kept.1)),
            _ => None,
        }
    }

    /// Whether the request waits for the pipeline.
    pub(crate) fn is_submitted(&self) -> bool {
        matches!(self, Self::Write(_) | Self::Sync(_) | Self::Ephemerals | Self::Resumption { .. })
    }
}

/// The weight of a request with so many bytes of work. Its lower bound limits the number of requests.
pub(crate) fn cost(bytes: usize) -> u32 {
    let most = bounds::connection_request_bytes();
    bytes.clamp(most.div_ceil(bounds::connection_requests()), most) as u32
}

/// The work of a multi, expressed in bytes. Each of its operations counts as at least 128 bytes.
pub(crate) fn work_bytes_of_parts(bytes: usize, parts: usize) -> usize {
    (parts * 128).clamp(bytes, bytes * zkfast_config::limits::MULTI_BYTE_COST)
}

/// An estimate so large that no write may pass the read.
pub(crate) const BARRIER_BYTES: usize = 1 << 30;

/// The queue. The limit on its cost keeps all numbers within 32 bits.
#[derive(Debug, Default)]
pub(crate) struct Outstanding {
    queue: VecDeque<QueuedRequest>,
    /// The sum of the requests' costs.
    cost: u32,
    /// The sum of the bodies of the writes.
    write_bytes: u32,
    /// The number of requests up to and including the newest submitted write, and the sum of their estimates.
    passed: u32,
    reserved_bytes: u32,
    /// The number of requests that have an estimate, and the sum of those estimates that are not reserved.
    estimated: u32,
    unreserved_bytes: u32,
    /// The number of requests at the head that [`Self::peek_ahead`] has returned for prefetching.
    peeked: u32,
}

impl Outstanding {
    /// Capacity that an empty queue may keep: idle sessions must stay small.
    const SLOTS_IDLE_MAX: usize = 4;

    #[inline]
    pub(crate) fn push(&mut self, request: QueuedRequest) {
        self.cost += request.cost;
        self.queue.push_back(request);
    }

    /// Records that the newest request is a submitted write. Returns the bytes of replies that this reserves.
    #[inline]
    pub(crate) fn note_write_submitted(&mut self) -> usize {
        self.write_bytes += self.queue.back().expect("the write is queued").body_bytes;
        self.passed = self.queue.len() as u32;
        self.estimated = self.passed;
        self.reserved_bytes += self.unreserved_bytes;
        std::mem::take(&mut self.unreserved_bytes) as usize
    }

    /// Reverses [`Self::pop`], for a request that no write has passed.
    pub(crate) fn push_front(&mut self, request: QueuedRequest) {
        assert!(!self.has_submitted_write(), "a read before a write is answered at once");
        self.cost += request.cost;
        if self.estimated > 0 {
            self.estimated += 1;
        }
        self.queue.push_front(QueuedRequest { reply_bytes: 0, ..request });
    }

    /// Whether a write would pass requests that no earlier write has passed.
    #[inline]
    pub(crate) fn has_unpassed(&self) -> bool {
        self.queue.len() > self.passed as usize
    }

    /// Estimates each request that no write has passed, once, and returns the sum. Stops as soon as that
    /// exceeds `bytes_max`.
    #[inline]
    pub(crate) fn estimate(&mut self, bytes_max: usize, reply_size: impl Fn(&WaitsFor) -> usize) -> usize {
        assert!(bytes_max < BARRIER_BYTES);
        while self.unreserved_bytes as usize <= bytes_max
            && let Some(request) = self.queue.get_mut(self.estimated as usize)
        {
            request.reply_bytes = reply_size(&request.waits_for).min(BARRIER_BYTES) as u32;
            self.unreserved_bytes += request.reply_bytes;
            self.estimated += 1;
        }
        self.unreserved_bytes as usize
    }

    /// The estimated replies of the reads that a write has passed, bytes.
    pub(crate) fn reserved_bytes(&self) -> usize {
        self.reserved_bytes as usize
    }

    pub(crate) fn write_bytes(&self) -> usize {
        self.write_bytes as usize
    }

    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(crate) fn ends_with_close_session(&self) -> bool {
        self.queue
            .back()
            .is_some_and(|newest| matches!(newest.waits_for, WaitsFor::Write(OpCode::CloseSession)))
    }

    /// Whether the client has its handshake, and its resumption is not confirmed yet.
    pub(crate) fn is_resuming(&self) -> bool {
        matches!(self.head(), Some(QueuedRequest { waits_for: WaitsFor::Resumption { .. }, .. }))
    }

    /// Whether the input has ended during the resumption.
    pub(crate) fn is_input_over(&self) -> bool {
        self.head().is_some_and(|head| matches!(head.waits_for, WaitsFor::Resumption { is_input_over: true }))
    }

    /// Records the end of the input, if the connection is resuming. Returns whether it is.
    pub(crate) fn note_end_of_input(&mut self) -> bool {
        let is_resuming = self.is_resuming();
        if is_resuming {
            self.queue[0].waits_for = WaitsFor::Resumption { is_input_over: true };
        }
        is_resuming
    }

    pub(crate) fn head(&self) -> Option<&QueuedRequest> {
        self.queue.front()
    }

    /// Up to `count` requests from the head on, for prefetching. `None` if the head is alone or was returned
    /// before.
    pub(crate) fn peek_ahead(&mut self, count: usize) -> Option<impl Iterator<Item = &QueuedRequest>> {
        if self.peeked > 0 || self.queue.len() < 2 {
            return None;
        }
        self.peeked = self.queue.len().min(count) as u32;
        Some(self.queue.range(..self.peeked as usize))
    }

    /// Takes the head out, to answer it now.
    #[inline]
    pub(crate) fn pop(&mut self) -> Option<QueuedRequest> {
        let request = self.queue.pop_front()?;
        self.peeked = self.peeked.saturating_sub(1);
        self.cost -= request.cost;
        self.estimated = self.estimated.saturating_sub(1);
        if self.passed == 0 {
            self.unreserved_bytes -= request.reply_bytes;
        } else {
            self.passed -= 1;
            self.reserved_bytes -= request.reply_bytes;
            // A write that the core has refused itself has no body.
            self.write_bytes -= if request.waits_for.is_write() { request.body_bytes } else { 0 };
        }
        Some(request)
    }

    pub(crate) fn note_ephemerals_submitted(&mut self) {
        self.queue.front_mut().expect("it is the head").waits_for = WaitsFor::Ephemerals;
    }

    /// The position of the oldest request for which `is_match` is true. It must have this xid, because the
    /// pipeline answers the requests of a connection in the order in which it received them.
    pub(crate) fn find(&self, xid: Xid, is_match: impl Fn(&WaitsFor) -> bool) -> Option<usize> {
        let position = self.queue.iter().position(|request| is_match(&request.waits_for))?;
        assert_eq!(self.queue[position].xid, xid, "the pipeline answered out of order");
        Some(position)
    }

    /// Stores the present identities with the queued reads. Call before the connection's identities change.
    ///
    /// A setWatches is exempt. It only causes events, and those depend on the identities at the time when
    /// they are sent. The C client restores its watches before it authenticates (W22).
    pub(crate) fn keep_identities(&mut self, identities: &Arc<[Id<'static>]>) {
        for request in &mut self.queue {
            if let WaitsFor::Local(op, body) = &mut request.waits_for
                && !matches!(op, OpCode::SetWatches | OpCode::SetWatches2)
            {
                let kept = (*op, std::mem::take(body), identities.clone());
                request.waits_for = WaitsFor::LocalAs(Box::new(kept));
            }
        }
    }

    /// If true, a write has passed the head, and the request that [`Self::pop`] returned last.
    #[inline]
    pub(crate) fn has_submitted_write(&self) -> bool {
        self.passed > 0
    }

    /// Whether an unanswered read precedes the request at `position`.
    pub(crate) fn has_read_before(&self, position: usize) -> bool {
        let is_read =
            |waits_for: &WaitsFor| waits_for.as_read().is_some() || matches!(waits_for, WaitsFor::Ephemerals);
        self.queue.range(..position).any(|request| is_read(&request.waits_for))
    }

    /// Whether a reply would be wrong if it were written after the view has passed the queued writes. A read
    /// must not show a write that follows it (S18), and the reply to a reconfig is read from the tree.
    pub(crate) fn needs_views(&self) -> bool {
        let mut has_read = false;
        for request in &self.queue {
            match request.waits_for {
                WaitsFor::Local(..) | WaitsFor::LocalAs(_) => has_read = true,
                WaitsFor::Write(op) if has_read || op == OpCode::Reconfig => return true,
                _ => {}
            }
        }
        false
    }

    /// Stores the answer of the request at `position`, until that request reaches the head of the queue.
    pub(crate) fn store_answer(&mut self, position: usize, outcome: impl FnOnce(WaitsFor) -> Outcome) {
        let request = &mut self.queue[position];
        let waits_for = std::mem::replace(&mut request.waits_for, WaitsFor::Unimplemented);
        request.waits_for = WaitsFor::Answered(outcome(waits_for));
    }

    pub(crate) fn cost(&self) -> usize {
        self.cost as usize
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &QueuedRequest> {
        self.queue.iter()
    }

    pub(crate) fn free_if_empty(&mut self) {
        if self.queue.is_empty() && self.queue.capacity() > Self::SLOTS_IDLE_MAX {
            self.queue = VecDeque::new();
        }
    }
}
