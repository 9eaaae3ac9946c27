//! The metrics of the memory limit. Sizes are bytes; a limit of 0 is none.

use super::counters::PipelineCounters;
use crate::memory::{Mark, facts::SharedFacts};

/// How close the server is to its memory limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MemoryStatus {
    /// The limit of the process.
    pub limit_bytes: u64,
    /// The memory of the process without mapped files, plus a reserve for deleting all ephemerals; 0 without
    /// a limit.
    pub used_bytes: u64,
    /// How large the tree may grow. A leader uses the largest limit that a quorum has.
    pub tree_limit_bytes: u64,
    /// The estimated memory of the tree.
    pub tree_bytes: u64,
    /// Writes that need more memory are refused.
    pub is_low: bool,
}

impl MemoryStatus {
    pub(super) fn read(facts: &SharedFacts, counters: &PipelineCounters) -> Self {
        Self {
            limit_bytes: facts.pipeline.limit.get(),
            used_bytes: facts.pipeline.process.get(),
            tree_limit_bytes: counters.memory.tree_limit_bytes.get(),
            tree_bytes: facts.pipeline.tree.get(),
            is_low: counters.memory.low.get() != 0,
        }
    }

    /// Whether the tree has reached 80 % of its limit, or the process 75 % of its own.
    pub const fn is_near_limit(&self) -> bool {
        self.tree_limit_bytes > 0 && self.tree_bytes > self.tree_limit_bytes / 5 * 4
            || self.limit_bytes > 0 && self.used_bytes > Mark::Return.of(self.limit_bytes)
    }
}
