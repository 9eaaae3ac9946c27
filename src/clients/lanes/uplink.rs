//! A client core's bounded lane to the pipeline.

use crate::runtime::{lanes::LaneSender, submission::Submission};
use std::collections::VecDeque;
use zkfast_config::limits;

/// So many writes wake a pipeline that waits for a flush. It prepares fewer in microseconds afterwards.
const WRITES_PER_WAKE: usize = 8;

/// The lane, and the submissions that did not fit into it.
#[derive(Debug)]
pub(crate) struct Uplink {
    lane: LaneSender<Submission>,
    /// Not empty only while the lane is full; then no request is taken in, so this holds at most one request and
    /// the core's own messages about its connections: bounded by their number.
    overflow: VecDeque<Submission>,
    /// The pipeline has work that cannot wait for the end of a flush.
    must_ring: bool,
    /// Sent since the lane was last rung.
    unrung: usize,
}

impl Uplink {
    /// Wraps a lane.
    pub(crate) fn new(lane: LaneSender<Submission>) -> Self {
        Self { lane, overflow: VecDeque::new(), must_ring: false, unrung: 0 }
    }

    /// Sends, or keeps until a slot is free.
    pub(crate) fn send(&mut self, submission: Submission) {
        if !self.overflow.is_empty() {
            return self.overflow.push_back(submission);
        }
        self.must_ring |= !is_short_write(&submission);
        if let Err(submission) = self.lane.push(submission) {
            self.overflow.push_back(submission);
        }
        self.unrung += 1;
        if self.unrung >= limits::SUBMITS_PER_RING {
            self.ring();
        }
    }

    /// Whether a request may be taken in.
    pub(crate) fn has_room(&self) -> bool {
        self.overflow.is_empty()
    }

    /// Moves the overflow into the lane, as far as it fits.
    pub(crate) fn pump(&mut self) {
        while let Some(submission) = self.overflow.pop_front() {
            if let Err(submission) = self.lane.push(submission) {
                return self.overflow.push_front(submission);
            }
            self.must_ring = true;
        }
    }

    /// Wakes the pipeline at the end of the turn, because it may be waiting for free slots in this core's delivery lane.
    pub(crate) fn note_free_slots(&mut self) {
        self.must_ring = true;
    }

    /// Wakes the pipeline if there are new submissions. Called at the end of a turn, and periodically during a long one.
    pub(crate) fn ring(&mut self) {
        let has_sent = std::mem::take(&mut self.unrung) > 0;
        if std::mem::take(&mut self.must_ring) {
            self.lane.ring();
        } else if has_sent {
            self.lane.ring_lazily(WRITES_PER_WAKE);
        }
    }
}

fn is_short_write(submission: &Submission) -> bool {
    matches!(submission, Submission::Write(write) if write.body.len() <= 1024)
}
