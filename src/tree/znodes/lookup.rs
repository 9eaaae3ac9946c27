//! From a path to its znode, for the writer. Part of the version store.

use super::{
    Bookmark, NodeMut, NodeRef, Znodes,
    znode::{NEWEST, Slot},
};
use std::{
    hash::{BuildHasher, Hasher},
    ptr::NonNull,
};

/// The hash of paths.
#[derive(Debug)]
pub(crate) struct PathHasher(foldhash::fast::FixedState);

impl PathHasher {
    pub(crate) fn new(seed: u64) -> Self {
        Self(foldhash::fast::FixedState::with_seed(seed))
    }

    #[inline]
    pub(crate) fn hash(&self, path: &[u8]) -> u64 {
        let mut hasher = self.0.build_hasher();
        hasher.write(path);
        hasher.finish()
    }
}

/// A path with its hash, computed once for however many look-ups.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Key<'a> {
    pub(crate) path: &'a str,
    pub(crate) hash: u64,
}

impl Znodes {
    /// `path` with its hash.
    pub(crate) fn key<'a>(&self, path: &'a str) -> Key<'a> {
        Key { path, hash: self.shared.hash(path.as_bytes()) }
    }

    /// The newest state of a node.
    pub(crate) fn node(&self, key: Key<'_>) -> Option<NodeRef<'_>> {
        self.node_at(key, None)
    }

    /// The same, perhaps with the bookmark that this store gave for this path.
    #[inline(always)]
    pub(crate) fn node_at(&self, key: Key<'_>, bookmark: Option<Bookmark>) -> Option<NodeRef<'_>> {
        // SAFETY: this is the writer. `NEWEST` sees the head of each chain, which is never freed while linked; nothing
        // is changed or freed while `self` is borrowed.
        self.slot(key, bookmark).map(|slot| unsafe { NodeRef::new(slot, NEWEST) })
    }

    /// The same, with a bookmark for the next look-up.
    #[inline(always)]
    pub(crate) fn node_and_bookmark(
        &self,
        key: Key<'_>,
        bookmark: Option<Bookmark>,
    ) -> Option<(NodeRef<'_>, Bookmark)> {
        self.node_at(key, bookmark).map(|node| (node, Bookmark::new(&self.fill, key.hash, node.slot)))
    }

    /// A node to change.
    pub(crate) fn node_mut(&mut self, key: Key<'_>) -> Option<NodeMut<'_>> {
        self.node_mut_at(key, None)
    }

    /// The same, perhaps with the bookmark that this store gave for this path.
    #[inline(always)]
    pub(crate) fn node_mut_at(&mut self, key: Key<'_>, bookmark: Option<Bookmark>) -> Option<NodeMut<'_>> {
        self.slot(key, bookmark).map(|slot| NodeMut { znodes: self, slot })
    }

    #[inline(always)]
    fn slot(&self, key: Key<'_>, bookmark: Option<Bookmark>) -> Option<NonNull<Slot>> {
        // SAFETY: a slot in the table is valid.
        let lives = |slot: &NonNull<Slot>| !unsafe { slot.as_ref() }.has_died();
        let marked = bookmark.and_then(|bookmark| bookmark.slot(&self.fill)).filter(lives);
        // SAFETY: this is the writer.
        marked.or_else(|| unsafe { self.shared.table.find(key.hash, key.path.as_bytes(), NEWEST) })
    }
}
