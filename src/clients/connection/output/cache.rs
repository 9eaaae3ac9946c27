//! A bounded cache of encoded lists or values for each client core, like Apache's response cache. The caller checks ACLs.
//!
//! When a znode changes, all its watchers read it at once, so the result is encoded once into a shared block. Entries are keyed by
//! path, czxid and the zxid of the last change (T13), and therefore never stale.

use super::blocks::{BlockSegment, Blocks};
use std::collections::VecDeque;
use zkfast_config::limits;
use zkfast_wire::Zxid;

/// A znode's path and its version. The version is its czxid with the pzxid for a list, or the mzxid for a
/// value.
pub(crate) type CacheKey<'a> = (&'a str, [Zxid; 2]);

#[derive(Debug)]
struct CachedBlock {
    path: Box<str>,
    version: [Zxid; 2],
    segment: BlockSegment,
}

#[derive(Debug, Default)]
pub(crate) struct BlockCache {
    /// Oldest first.
    entries: VecDeque<CachedBlock>,
    /// The limit on idle entries, which are in no connection's output. The memory ledger counts the others.
    pub(crate) idle_bytes_max: usize,
}

impl BlockCache {
    /// The cached segment for this key. It is valid until the cache changes.
    pub(crate) fn find(&self, (path, version): CacheKey<'_>) -> Option<BlockSegment> {
        let entry = self.entries.iter().find(|entry| entry.version == version && *entry.path == *path)?;
        Some(entry.segment)
    }

    /// Adds an entry in place of the znode's older version.
    pub(crate) fn insert(&mut self, key: CacheKey<'_>, segment: BlockSegment, blocks: &mut Blocks) {
        let (path, version) = key;
        let older = self.entries.iter().position(|entry| *entry.path == *path);
        // Without an older version, a full cache drops its oldest entry.
        if let Some(index) = older.or((self.entries.len() == limits::LISTS_MAX).then_some(0)) {
            self.remove(index, blocks);
        }
        self.trim(blocks);
        blocks.set_cached(segment.block, true);
        self.entries.push_back(CachedBlock { path: path.into(), version, segment });
    }

    /// Replaces the placeholder for a block that has been filled.
    pub(crate) fn complete(&mut self, segment: BlockSegment) {
        for entry in self.entries.iter_mut().filter(|entry| entry.segment.block == segment.block) {
            entry.segment = segment;
        }
    }

    /// Drops the oldest idle entries until the rest fit.
    pub(crate) fn trim(&mut self, blocks: &mut Blocks) {
        let mut free = self.idle_bytes_max;
        for index in (0..self.entries.len()).rev() {
            let segment = self.entries[index].segment;
            if !blocks.has_users(segment.block) {
                match free.checked_sub(segment.len()) {
                    Some(left) => free = left,
                    None => self.remove(index, blocks),
                }
            }
        }
    }

    pub(crate) fn clear(&mut self, blocks: &mut Blocks) {
        self.entries.drain(..).for_each(|entry| blocks.set_cached(entry.segment.block, false));
    }

    fn remove(&mut self, index: usize, blocks: &mut Blocks) {
        self.entries.remove(index).inspect(|entry| blocks.set_cached(entry.segment.block, false));
    }
}
