//! A client core's lane from the pipeline. Detects when the core lags behind the other cores.

use crate::runtime::{
    lanes::LaneReceiver,
    messages::{CommitBatch, Delivery},
};
use std::sync::Arc;
use zkfast_mutation::Mutation;

/// A batch whose events did not fit into one turn, and the place at which it continues.
#[derive(Debug)]
pub(crate) struct BatchRest {
    pub(crate) batch: Arc<CommitBatch>,
    pub(crate) step: usize,
    pub(crate) change: usize,
}

/// A client core's end of its lane of deliveries.
#[derive(Debug)]
pub(crate) struct Downlink {
    lane: LaneReceiver<Delivery>,
    is_lagging: bool,
    /// It precedes the lane.
    pub(crate) rest: Option<BatchRest>,
}

impl Downlink {
    pub(crate) fn new(lane: LaneReceiver<Delivery>) -> Self {
        Self { lane, is_lagging: false, rest: None }
    }

    pub(crate) fn pop(&self) -> Option<Delivery> {
        self.lane.pop()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lane.is_empty() && !self.is_interrupted()
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.rest.is_some()
    }

    /// Whether the lane holds all that the pipeline has delivered to any core.
    pub(crate) fn is_whole(&self) -> bool {
        self.lane.is_whole()
    }

    /// The lane was drained. `was_whole` is what [`Self::is_whole`] returned before that.
    pub(crate) fn note_drained(&mut self, was_whole: bool) {
        self.is_lagging = !was_whole && !Mutation::BehindUnnoticed.is_on() || self.is_interrupted();
    }

    /// Whether the last drain was incomplete: clients of other cores may have seen more than this core's view shows.
    pub(crate) fn is_lagging(&self) -> bool {
        self.is_lagging
    }

    /// Whether a drain would change anything.
    pub(crate) fn has_news(&self) -> bool {
        !self.is_empty() || self.is_lagging && self.lane.is_whole()
    }
}
