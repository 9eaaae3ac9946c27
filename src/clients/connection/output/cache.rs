//! A bounded cache of encoded lists or values for each client core, like Apache's response cache. The caller checks ACLs.
//!
//! When a znode changes, all its watchers read it at once, so the result is encoded once into a shared block. Entries are keyed by
//! path, czxid and the zxid of the last change (T13), and therefore never stale.

use super::blocks::{BlockSegment, Blocks};
use std::collections::VecDeque;
use zkfast_config::limits;
use zkfast_wire::Zxid;

/// A znode's path, and its czxid with its pzxid or mzxid.
pub(crate) type CacheKey<'a> = (&'a str, [Zxid; 2]);

/// The entries, oldest first.
#[derive(Debug)]
pub(crate) struct BlockCache {
    entries: VecDeque<(Box<str>, [Zxid; 2], BlockSegment)>,
    /// The limit on entries that no connection is being sent. The ledger counts the other entries.
    pub(crate) idle_bytes_max: usize,
}

impl BlockCache {
    pub(crate) fn new(idle_bytes_max: usize) -> Self {
        Self { entries: VecDeque::new(), idle_bytes_max }
    }

    /// The segment is valid until the cache changes.
    pub(crate) fn find(&self, (path, version): CacheKey<'_>) -> Option<BlockSegment> {
        self.entries.iter().find(|entry| entry.1 == version && *entry.0 == *path).map(|entry| entry.2)
    }

    /// Adds an entry in place of the znode's older version.
    pub(crate) fn insert(
        &mut self,
        (path, version): CacheKey<'_>,
        segment: BlockSegment,
        blocks: &mut Blocks,
    ) {
        let older = self.entries.iter().position(|entry| *entry.0 == *path);
        if let Some(index) = older.or((self.entries.len() == limits::LISTS_MAX).then_some(0)) {
            self.remove(index, blocks);
        }
        self.trim(blocks);
        blocks.set_cached(segment.block(), true);
        self.entries.push_back((path.into(), version, segment));
    }

    /// Replaces the placeholder for a block that has been filled.
    pub(crate) fn complete(&mut self, segment: BlockSegment) {
        self.entries
            .iter_mut()
            .filter(|entry| entry.2.block() == segment.block())
            .for_each(|entry| entry.2 = segment);
    }

    /// Drops the oldest idle entries until the rest fit.
    pub(crate) fn trim(&mut self, blocks: &mut Blocks) {
        let mut free = self.idle_bytes_max;
        for index in (0..self.entries.len()).rev() {
            let segment = self.entries[index].2;
            if !blocks.has_users(segment.block()) {
                match free.checked_sub(segment.len()) {
                    Some(left) => free = left,
                    None => self.remove(index, blocks),
                }
            }
        }
    }

    pub(crate) fn clear(&mut self, blocks: &mut Blocks) {
        self.entries.drain(..).for_each(|entry| blocks.set_cached(entry.2.block(), false));
    }

    fn remove(&mut self, index: usize, blocks: &mut Blocks) {
        self.entries.remove(index).inspect(|entry| blocks.set_cached(entry.2.block(), false));
    }
}
