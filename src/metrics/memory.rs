//! The metrics of the memory limit. Sizes are bytes; a limit of 0 is none.

use super::counters::MemoryCounters;

impl MemoryCounters {
    pub(crate) fn read(&self) -> MemoryStatus {
        MemoryStatus {
            limit_bytes: self.limit_bytes.get(),
            used_bytes: self.used_bytes.get(),
            tree_limit_bytes: self.tree_limit_bytes.get(),
            tree_bytes: self.tree_bytes.get(),
            is_low: self.low.get() != 0,
        }
    }

    /// The memory that counts towards the limit: the process, and its sockets and files on a tmpfs.
    pub(crate) fn taken_bytes(&self) -> u64 {
        self.used_bytes.get() + self.outside_bytes()
    }

    /// The part of that which is outside the process.
    pub(crate) fn outside_bytes(&self) -> u64 {
        self.socket_bytes.get() + self.tmpfs_bytes.get()
    }
}

/// How close the server is to its memory limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MemoryStatus {
    /// The limit of the process; 0 if there is none.
    pub limit_bytes: u64,
    /// Its memory without mapped files, plus a reserve for deleting all ephemerals; 0 if there is no limit.
    pub used_bytes: u64,
    /// How large the tree may grow; on a leader, by the largest limit that a quorum has. 0 if there is no
    /// limit.
    pub tree_limit_bytes: u64,
    /// The estimated memory of the tree.
    pub tree_bytes: u64,
    /// Writes that need more memory are refused.
    pub is_low: bool,
}

impl MemoryStatus {
    /// Whether the tree has reached four fifths of its limit, or the process three quarters of its own.
    pub const fn is_near_limit(&self) -> bool {
        self.tree_limit_bytes > 0 && self.tree_bytes > self.tree_limit_bytes / 5 * 4
            || self.limit_bytes > 0 && self.used_bytes > self.limit_bytes / 4 * 3
    }
}
