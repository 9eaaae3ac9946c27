//! A client core's bounded lane to the pipeline.

use crate::runtime::{lanes::LaneSender, submission::Submission};
use std::collections::VecDeque;
use zkfast_config::limits;

/// A write of up to this size need not wake a pipeline that dozes.
const SHORT_WRITE_BYTES: usize = 1024;

#[derive(Debug)]
pub(crate) struct Uplink {
    lane: LaneSender<Submission>,
    /// Empty unless the lane is full. No request starts then, so this holds at most one request and the
    /// core's own messages about its connections. The number of connections thus bounds it.
    overflow: VecDeque<Submission>,
    /// The pipeline has work that cannot wait for the end of a doze.
    must_wake: bool,
    sent_since_wake: usize,
}

impl Uplink {
    pub(crate) fn new(lane: LaneSender<Submission>) -> Self {
        Self { lane, overflow: VecDeque::new(), must_wake: false, sent_since_wake: 0 }
    }

    /// Sends a submission, or keeps it until the lane has a free slot.
    pub(crate) fn send(&mut self, submission: Submission) {
        if !self.overflow.is_empty() {
            return self.overflow.push_back(submission);
        }
        self.must_wake |= !is_short_write(&submission);
        if let Err(submission) = self.lane.push(submission) {
            self.overflow.push_back(submission);
        }
        self.sent_since_wake += 1;
        if self.sent_since_wake >= limits::SUBMITS_PER_RING {
            self.wake_pipeline();
        }
    }

    /// Whether the next request may start.
    pub(crate) fn has_room(&self) -> bool {
        self.overflow.is_empty()
    }

    pub(crate) fn flush_overflow(&mut self) {
        while let Some(submission) = self.overflow.pop_front() {
            if let Err(submission) = self.lane.push(submission) {
                return self.overflow.push_front(submission);
            }
            self.must_wake = true;
        }
    }

    /// Wakes the pipeline at the end of the turn, because it may be waiting for free slots in this core's delivery lane.
    pub(crate) fn note_free_slots(&mut self) {
        self.must_wake = true;
    }

    /// Wakes the pipeline if there are new submissions. Called at the end of a turn, and periodically during a long one.
    pub(crate) fn wake_pipeline(&mut self) {
        let has_sent = std::mem::take(&mut self.sent_since_wake) > 0;
        if std::mem::take(&mut self.must_wake) {
            self.lane.ring();
        } else if has_sent {
            self.lane.ring_lazily();
        }
    }
}

fn is_short_write(submission: &Submission) -> bool {
    matches!(submission, Submission::Write(write) if write.body.len() <= SHORT_WRITE_BYTES)
}
