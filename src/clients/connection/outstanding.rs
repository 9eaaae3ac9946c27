//! The queue of a connection's unanswered requests, oldest first (rows C18, S18).
//!
//! Only the head is answered, so a read sees the writes before it. If the pipeline answers a later request first, such as a
//! write after a pending `sync`, that answer is stored in the queue.

use bytes::Bytes;
use std::{collections::VecDeque, sync::Arc};
use zkfast_config::limits;
use zkfast_tree::Answer;
use zkfast_wire::{Id, OpCode, Xid};

/// A request that waits.
#[derive(Debug)]
pub struct Waiting {
    /// Its number.
    pub xid: Xid,
    /// When its frame was read, nanoseconds of the server's monotonic clock.
    pub read_at_ns: u64,
    /// Bytes of its body, for the bound on what one core holds.
    pub body_bytes: u32,
    /// Its weight against the connection's limit: see [`cost`].
    pub cost: u32,
    /// The event that it waits for.
    pub waits_for: WaitsFor,
}

/// The event that a queued request waits for.
#[derive(Debug)]
pub enum WaitsFor {
    /// The pipeline's answer to a write.
    Write(OpCode),
    /// The pipeline's confirmation that everything proposed before is applied; the path goes into the reply.
    Sync(Bytes),
    /// The pipeline's list of ephemeral nodes.
    Ephemerals,
    /// Its turn: an operation that this core answers itself, with its body.
    Local(OpCode, Bytes),
    /// As `Local`, with the identities that the connection had when the request arrived (G16).
    LocalAs(Box<(OpCode, Bytes, Arc<[Id<'static>]>)>),
    /// Its turn, to fail with ThrottledOp because it was held back for too long (R8).
    Throttled,
    /// Its turn, to be refused, whereupon the connection closes (C25).
    Refusal,
    /// Its turn: the answer is here.
    Answered(Outcome),
}

/// An answer of the pipeline that had to be kept.
#[derive(Debug)]
pub enum Outcome {
    /// To a write.
    Write(OpCode, Answer),
    /// To a `sync`.
    Synced(Bytes),
    /// To a `getEphemerals`.
    Ephemerals(Arc<[Box<str>]>),
}

/// Which answer of the pipeline a request waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AwaitedKind {
    /// A write.
    Write,
    /// A `sync`.
    Sync,
    /// A `getEphemerals`.
    Ephemerals,
}

impl WaitsFor {
    /// Whether the request is a write, answered or not.
    pub(crate) fn is_write(&self) -> bool {
        matches!(self, Self::Write(_) | Self::Answered(Outcome::Write(..)))
    }

    fn is(&self, kind: AwaitedKind) -> bool {
        match self {
            Self::Write(_) => kind == AwaitedKind::Write,
            Self::Sync(_) => kind == AwaitedKind::Sync,
            Self::Ephemerals => kind == AwaitedKind::Ephemerals,
            Self::Local(..) | Self::LocalAs(_) | Self::Throttled | Self::Refusal | Self::Answered(_) => false,
        }
    }
}

/// The cost of a request after which nothing more is taken from its connection until it is answered.
pub const COST_MAX: usize = limits::OUTSTANDING_BYTES_PER_CONNECTION;

/// The cost of a request that stands for so many bytes of work. The least cost bounds the number of requests.
pub fn cost(bytes: usize) -> u32 {
    bytes.clamp(COST_MAX / limits::OUTSTANDING_PER_CONNECTION, COST_MAX) as u32
}

/// The queue.
#[derive(Debug, Default)]
pub struct Outstanding {
    queue: VecDeque<Waiting>,
    /// The sum of their costs.
    cost: usize,
    /// The number of requests at the head that [`Self::peek_ahead`] has returned.
    shown: usize,
}

impl Outstanding {
    /// Capacity that an empty queue may keep: idle sessions shall be small.
    const SLOTS_IDLE_MAX: usize = 4;

    /// Adds the newest request.
    pub fn push(&mut self, waiting: Waiting) {
        self.cost += waiting.cost as usize;
        self.queue.push_back(waiting);
    }

    /// Reverses [`Self::pop`].
    pub fn push_front(&mut self, waiting: Waiting) {
        self.cost += waiting.cost as usize;
        self.queue.push_front(waiting);
    }

    /// Number of unanswered requests.
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    /// Whether every request has been answered.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether the client has asked for the end of its session, and for nothing after it.
    pub fn ends_session(&self) -> bool {
        self.queue
            .back()
            .is_some_and(|newest| matches!(newest.waits_for, WaitsFor::Write(OpCode::CloseSession)))
    }

    /// The request that may be answered next.
    pub fn head(&self) -> Option<&Waiting> {
        self.queue.front()
    }

    /// Up to `count` requests from the head on, unless the head is alone or was shown before.
    pub fn peek_ahead(&mut self, count: usize) -> Option<impl Iterator<Item = &Waiting>> {
        if self.shown > 0 || self.queue.len() < 2 {
            return None;
        }
        self.shown = self.queue.len().min(count);
        Some(self.queue.range(..self.shown))
    }

    /// Takes the head out, to answer it now.
    pub fn pop(&mut self) -> Option<Waiting> {
        let waiting = self.queue.pop_front()?;
        self.shown = self.shown.saturating_sub(1);
        self.cost -= waiting.cost as usize;
        Some(waiting)
    }

    /// The place of the oldest request that waits for an answer of this kind, and whether it has this xid; the
    /// pipeline answers the requests of a connection in the order in which it got them.
    pub fn find(&self, kind: AwaitedKind, xid: Xid) -> Option<usize> {
        let position = self.queue.iter().position(|waiting| waiting.waits_for.is(kind))?;
        assert_eq!(self.queue[position].xid, xid, "the pipeline answered out of order");
        Some(position)
    }

    /// The connection's identities are about to change: what waits keeps those that it came with.
    pub fn keep_identities(&mut self, identities: &Arc<[Id<'static>]>) {
        for waiting in &mut self.queue {
            if let WaitsFor::Local(op, body) = &mut waiting.waits_for {
                let kept = (*op, std::mem::take(body), identities.clone());
                waiting.waits_for = WaitsFor::LocalAs(Box::new(kept));
            }
        }
    }

    /// Whether a write waits for the pipeline.
    pub fn has_write(&self) -> bool {
        self.queue
            .iter()
            .any(|waiting| matches!(waiting.waits_for, WaitsFor::Write(_) | WaitsFor::Answered(_)))
    }

    /// Whether a reply would be wrong if it were written after the view has passed the queued writes. A read
    /// must not show a write that follows it (S18), and the reply to a reconfig is read from the tree.
    pub(crate) fn needs_views(&self) -> bool {
        let mut has_read = false;
        for waiting in &self.queue {
            match waiting.waits_for {
                WaitsFor::Local(..) | WaitsFor::LocalAs(_) => has_read = true,
                WaitsFor::Write(op) if has_read || op == OpCode::Reconfig => return true,
                _ => {}
            }
        }
        false
    }

    /// The request at `position` has its answer, made of what it waited for; it is kept until its turn.
    pub fn keep(&mut self, position: usize, outcome: impl FnOnce(WaitsFor) -> Outcome) {
        let waiting = &mut self.queue[position];
        let waits_for = std::mem::replace(&mut waiting.waits_for, WaitsFor::Refusal);
        waiting.waits_for = WaitsFor::Answered(outcome(waits_for));
    }

    /// The sum of the costs of all that wait.
    pub fn cost(&self) -> usize {
        self.cost
    }

    /// All that wait, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Waiting> {
        self.queue.iter()
    }

    /// Gives memory back once nothing waits.
    pub fn shrink(&mut self) {
        if self.queue.is_empty() && self.queue.capacity() > Self::SLOTS_IDLE_MAX {
            self.queue = VecDeque::new();
        }
    }
}
