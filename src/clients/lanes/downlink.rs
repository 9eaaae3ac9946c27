//! A client core's lane from the pipeline. Detects when the core lags behind the other cores.

use super::backlog::EventBacklog;
use crate::runtime::{
    delivery::{CommitBatch, Delivery},
    lanes::LaneReceiver,
};
use std::sync::Arc;
use zkfast_mutation::Mutation;

/// A batch of transactions whose events did not fit into one turn, and the indices at which it continues.
#[derive(Debug)]
pub(crate) struct BatchRest {
    pub(crate) batch: Arc<CommitBatch>,
    pub(crate) step: usize,
    pub(crate) change: usize,
    /// Whether the step's events have moved to the backlog. The watched paths that its changes from `change`
    /// on trigger are yet to be recorded.
    pub(crate) is_set_aside: bool,
}

impl BatchRest {
    pub(crate) fn new(batch: Arc<CommitBatch>, step: usize, change: usize) -> Self {
        Self { batch, step, change, is_set_aside: false }
    }
}

#[derive(Debug)]
pub(crate) struct Downlink {
    pub(crate) lane: LaneReceiver<Delivery>,
    /// Whether the last drain was incomplete: clients of other cores may have seen more than this core's view
    /// shows.
    pub(crate) is_lagging: bool,
    /// Whether the last drain was incomplete or left a backlog. Each request tests only this flag.
    pub(crate) may_delay: bool,
    /// An unfinished batch. It is handled before the lane's next delivery.
    pub(crate) rest: Option<BatchRest>,
    pub(crate) backlog: EventBacklog,
}

impl Downlink {
    pub(crate) fn new(lane: LaneReceiver<Delivery>) -> Self {
        Self { lane, is_lagging: false, may_delay: false, rest: None, backlog: EventBacklog::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lane.is_empty() && !self.is_interrupted()
    }

    /// Whether an unfinished batch or the backlog keeps the core from taking deliveries.
    pub(crate) fn is_interrupted(&self) -> bool {
        self.rest.is_some() || self.backlog.blocks_lane
    }

    /// Records a drain of the lane. `was_complete` is whether the lane was complete before the drain.
    pub(crate) fn note_drained(&mut self, was_complete: bool) {
        self.is_lagging = !was_complete && !Mutation::BehindUnnoticed.is_on() || self.is_interrupted();
        self.may_delay = self.is_lagging || !self.backlog.is_empty();
    }

    /// Whether a turn has deliveries or a backlog to handle, or would end the lag. A lane is *complete* if it
    /// holds all that the pipeline has delivered to any core.
    pub(crate) fn has_work(&self) -> bool {
        !self.is_empty() || !self.backlog.is_empty() || self.is_lagging && self.lane.is_complete()
    }
}
