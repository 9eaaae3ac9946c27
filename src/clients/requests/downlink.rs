//! A client core's lane from the pipeline. Detects when the core lags behind the other cores.

use crate::runtime::{lanes::LaneReceiver, messages::Delivery};
use zkfast_mutation::Mutation;

/// A client core's end of its lane of deliveries.
#[derive(Debug)]
pub(crate) struct Downlink {
    lane: LaneReceiver<Delivery>,
    is_lagging: bool,
}

impl Downlink {
    pub(crate) fn new(lane: LaneReceiver<Delivery>) -> Self {
        Self { lane, is_lagging: false }
    }

    pub(crate) fn pop(&self) -> Option<Delivery> {
        self.lane.pop()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lane.is_empty()
    }

    /// Whether the lane holds all that the pipeline has delivered to any core.
    pub(crate) fn is_whole(&self) -> bool {
        self.lane.is_whole()
    }

    /// The lane was drained. `was_whole` is what [`Self::is_whole`] returned before that.
    pub(crate) fn note_drained(&mut self, was_whole: bool) {
        self.is_lagging = !was_whole && !Mutation::BehindUnnoticed.is_on();
    }

    /// Whether the lane lacked something at the last drain: clients of other cores may have seen more than this core's view shows.
    pub(crate) fn is_lagging(&self) -> bool {
        self.is_lagging
    }

    /// Whether a drain would change anything.
    pub(crate) fn has_news(&self) -> bool {
        !self.lane.is_empty() || self.is_lagging && self.lane.is_whole()
    }
}
