//! The events and answers that a client core still owes to the connections that are behind its view.
//!
//! `requests/catch_up.rs` fills and empties the backlog, and has the rules.

use crate::runtime::delivery::{CommitBatch, Delivery};
use std::{collections::VecDeque, sync::Arc};
use zkfast_tree::Change;
use zkfast_wire::Zxid;

/// Bytes of copied changes, about 40,000, after which the lane waits. They count until the backlog is empty,
/// so that a stream of writes cannot keep a connection behind for ever.
const COPIED_BYTES_MAX: usize = 8 << 20;

/// Counts the large transactions since the backlog was last empty.
pub(crate) type Round = u8;

/// The changes of one transaction.
#[derive(Debug)]
pub(crate) enum OwedChanges {
    /// A large transaction stays in its batch.
    Shared { batch: Arc<CommitBatch>, step: usize },
    /// A small one is copied, because its batch and its paths keep records of any size in memory.
    Copied(Box<[Change]>),
}

impl OwedChanges {
    pub(crate) fn as_slice(&self) -> &[Change] {
        match self {
            Self::Shared { batch, step } => &batch.steps[*step].changes,
            Self::Copied(changes) => changes,
        }
    }
}

/// One entry of the backlog. The limits on outstanding requests bound the number of answers and deliveries.
#[derive(Debug)]
pub(crate) enum Owed {
    /// The events of `changes` from index `next` on, for the connections that were behind in `round`.
    Events { zxid: Zxid, changes: OwedChanges, next: usize, round: Round },
    /// The answer of a transaction.
    Answer { batch: Arc<CommitBatch>, step: usize },
    /// A delivery other than a batch, which arrived at `view`.
    Delivery { view: Zxid, delivery: Delivery },
}

/// The entries, in the order of the lane.
#[derive(Debug, Default)]
pub(crate) struct EventBacklog {
    entries: VecDeque<Owed>,
    copied_bytes: usize,
    blocks_lane: bool,
    turns: usize,
}

impl EventBacklog {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn push(&mut self, owed: Owed) {
        self.entries.push_back(owed);
    }

    /// Adds a copy of `changes`.
    pub(crate) fn push_copy(&mut self, zxid: Zxid, changes: &[Change], round: Round) {
        let path_bytes: usize = changes.iter().map(|change| change.path.len()).sum();
        self.copied_bytes += size_of::<Owed>() + size_of_val(changes) + path_bytes;
        self.blocks_lane |= self.copied_bytes >= COPIED_BYTES_MAX;
        let copy = |change: &Change| Change { path: change.path.to_string().into(), ..change.clone() };
        let changes = OwedChanges::Copied(changes.iter().map(copy).collect());
        self.push(Owed::Events { zxid, changes, next: 0, round });
    }

    pub(crate) fn pop(&mut self) -> Option<Owed> {
        self.entries.pop_front()
    }

    /// Reverses [`Self::pop`].
    pub(crate) fn push_front(&mut self, owed: Owed) {
        self.entries.push_front(owed);
    }

    /// Stops the lane, and thus the view, until the backlog is empty.
    pub(crate) fn block_lane(&mut self) {
        self.blocks_lane = true;
    }

    pub(crate) fn blocks_lane(&self) -> bool {
        self.blocks_lane
    }

    /// An upper bound for the memory of the copies.
    pub(crate) fn copied_bytes(&self) -> usize {
        self.copied_bytes
    }

    /// Counts a turn that has worked on the backlog. Returns the number of such turns.
    pub(crate) fn count_turn(&mut self) -> usize {
        self.turns += 1;
        self.turns
    }
}
