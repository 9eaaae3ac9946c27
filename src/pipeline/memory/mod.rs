//! Keeps the tree and its old versions within the memory limit.

pub(super) mod brake;
pub(super) mod compaction;
pub(super) mod gauge;
pub(super) mod memory_guard;
pub(super) mod quorum;
pub(super) mod readers;
pub(super) mod reclaim;
pub(super) mod report;
