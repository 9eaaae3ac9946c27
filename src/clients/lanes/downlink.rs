//! A client core's lane from the pipeline. Detects when the core lags behind the other cores.

use super::backlog::EventBacklog;
use crate::runtime::{
    delivery::{CommitBatch, Delivery},
    lanes::LaneReceiver,
};
use std::sync::Arc;
use zkfast_mutation::Mutation;

/// A batch whose events did not fit into one turn, and the place at which it continues.
#[derive(Debug)]
pub(crate) struct BatchRest {
    pub(crate) batch: Arc<CommitBatch>,
    pub(crate) step: usize,
    pub(crate) change: usize,
    /// The step's events are in the backlog, and its changes from `change` on are yet to be noted.
    pub(crate) is_set_aside: bool,
}

impl BatchRest {
    pub(crate) fn new(batch: Arc<CommitBatch>, step: usize, change: usize) -> Self {
        Self { batch, step, change, is_set_aside: false }
    }
}

/// A client core's end of its lane of deliveries.
#[derive(Debug)]
pub(crate) struct Downlink {
    lane: LaneReceiver<Delivery>,
    is_lagging: bool,
    may_delay: bool,
    /// It precedes the lane.
    pub(crate) rest: Option<BatchRest>,
    pub(crate) backlog: EventBacklog,
}

impl Downlink {
    pub(crate) fn new(lane: LaneReceiver<Delivery>) -> Self {
        Self { lane, is_lagging: false, may_delay: false, rest: None, backlog: EventBacklog::default() }
    }

    pub(crate) fn pop(&self) -> Option<Delivery> {
        self.lane.pop()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lane.is_empty() && !self.is_interrupted()
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.rest.is_some() || self.backlog.blocks_lane()
    }

    /// Whether the lane holds all that the pipeline has delivered to any core.
    pub(crate) fn is_whole(&self) -> bool {
        self.lane.is_whole()
    }

    /// The lane was drained. `was_whole` is what [`Self::is_whole`] returned before that.
    pub(crate) fn note_drained(&mut self, was_whole: bool) {
        self.is_lagging = !was_whole && !Mutation::BehindUnnoticed.is_on() || self.is_interrupted();
        self.may_delay = self.is_lagging || !self.backlog.is_empty();
    }

    /// Whether the last drain was incomplete or left a backlog. Each request tests only this flag.
    pub(crate) fn may_delay(&self) -> bool {
        self.may_delay
    }

    /// Whether the last drain was incomplete: clients of other cores may have seen more than this core's view shows.
    pub(crate) fn is_lagging(&self) -> bool {
        self.is_lagging
    }

    /// Whether a turn would change anything.
    pub(crate) fn has_news(&self) -> bool {
        !self.is_empty() || !self.backlog.is_empty() || self.is_lagging && self.lane.is_whole()
    }
}
