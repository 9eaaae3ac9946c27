//! The backlog: the events and answers that a client core has not yet delivered to the connections that are
//! behind its view.
//!
//! `requests/catch_up.rs` fills and empties the backlog, and has the rules.

use crate::runtime::delivery::{CommitBatch, Delivery};
use std::{collections::VecDeque, sync::Arc};
use zkfast_tree::Change;
use zkfast_wire::Zxid;

/// The lane stops once the copied changes reach this size, about 40,000 changes. They count until the backlog
/// is empty, so that a stream of writes cannot keep a connection behind for ever.
const COPIED_BYTES_MAX: usize = 8 << 20;

/// The number of large transactions since the backlog was last empty. Each begins a new round.
pub(crate) type Round = u8;

/// The changes of one transaction.
#[derive(Debug)]
pub(crate) enum BacklogChanges {
    /// A large transaction stays in its batch.
    Shared { batch: Arc<CommitBatch>, step: usize },
    /// A small one is copied, because its batch and its paths keep records of any size in memory.
    Copied(Box<[Change]>),
}

impl BacklogChanges {
    pub(crate) fn as_slice(&self) -> &[Change] {
        match self {
            Self::Shared { batch, step } => &batch.steps[*step].changes,
            Self::Copied(changes) => changes,
        }
    }
}

/// One entry of the backlog. The limits on outstanding requests bound the number of answers and deliveries.
#[derive(Debug)]
pub(crate) enum BacklogEntry {
    /// The events of `changes` from index `next` on, for the connections that were behind in `round`.
    Events { zxid: Zxid, changes: BacklogChanges, next: usize, round: Round },
    /// The answer of a transaction.
    Answer { batch: Arc<CommitBatch>, step: usize },
    /// A delivery other than a batch, which arrived at `view`.
    Delivery { view: Zxid, delivery: Delivery },
}

/// The entries, in the order of the lane.
#[derive(Debug, Default)]
pub(crate) struct EventBacklog {
    pub(crate) entries: VecDeque<BacklogEntry>,
    /// An upper bound for the memory of the copied changes.
    pub(crate) copied_bytes: usize,
    /// Set to stop the lane, and thus the view, until the backlog is empty.
    pub(crate) blocks_lane: bool,
    /// The number of turns that have worked on the backlog.
    pub(crate) turns: usize,
}

impl EventBacklog {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn push_copy(&mut self, zxid: Zxid, changes: &[Change], round: Round) {
        let path_bytes: usize = changes.iter().map(|change| change.path.len()).sum();
        self.copied_bytes += size_of::<BacklogEntry>() + size_of_val(changes) + path_bytes;
        self.blocks_lane |= self.copied_bytes >= COPIED_BYTES_MAX;
        let copy = |change: &Change| Change { path: change.path.to_string().into(), ..change.clone() };
        let changes = BacklogChanges::Copied(changes.iter().map(copy).collect());
        self.entries.push_back(BacklogEntry::Events { zxid, changes, next: 0, round });
    }
}
