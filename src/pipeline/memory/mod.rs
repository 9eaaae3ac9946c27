//! Keeps the tree and its old versions within the limits that [`crate::memory`] grants.

pub(super) mod compaction;
pub(super) mod memory_guard;
pub(super) mod quorum;
pub(super) mod readers;
pub(super) mod reclaim;
