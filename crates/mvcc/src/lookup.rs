//! Path hashes, and the writer's lookups of a znode by its path. A [`Bookmark`] remembers where a lookup
//! found a znode, so that a later one can skip the table.

use crate::{
    Bookmark, NodeMut, NodeRef, Znodes,
    records::{NEWEST, Slot},
};
use std::{
    hash::{BuildHasher, Hasher},
    ptr::NonNull,
};

/// The hash of paths.
#[derive(Debug)]
pub struct PathHasher(foldhash::fast::FixedState);

impl PathHasher {
    /// Hashes as a store with the same seed does.
    pub fn new(seed: u64) -> Self {
        Self(foldhash::fast::FixedState::with_seed(seed))
    }

    /// The hash for a [`Key`].
    #[inline]
    pub fn hash(&self, path: &[u8]) -> u64 {
        let mut hasher = self.0.build_hasher();
        hasher.write(path);
        hasher.finish()
    }
}

/// A path with its hash, computed once for several look-ups.
#[derive(Clone, Copy, Debug)]
pub struct Key<'a> {
    /// The full path.
    pub path: &'a str,
    /// Its hash by the store's [`PathHasher`].
    pub hash: u64,
}

impl Znodes {
    /// `path` with its hash.
    #[inline]
    pub fn key<'a>(&self, path: &'a str) -> Key<'a> {
        Key { path, hash: self.shared.hash(path.as_bytes()) }
    }

    /// The newest state of a node.
    #[inline]
    pub fn node(&self, key: Key<'_>) -> Option<NodeRef<'_>> {
        self.node_at(key, None)
    }

    /// Like [`node`](Self::node), but a valid bookmark for this path saves the lookup.
    #[inline(always)]
    pub fn node_at(&self, key: Key<'_>, bookmark: Option<Bookmark>) -> Option<NodeRef<'_>> {
        // SAFETY: this is the writer. It sees the head of each chain, which is never freed while linked;
        // nothing is changed or freed while `self` is borrowed.
        self.slot(key, bookmark).map(|slot| unsafe { NodeRef::newest(slot) })
    }

    /// Like [`node_at`](Self::node_at), and also returns a bookmark for the next lookup.
    #[inline(always)]
    pub fn node_and_bookmark(
        &self,
        key: Key<'_>,
        bookmark: Option<Bookmark>,
    ) -> Option<(NodeRef<'_>, Bookmark)> {
        // A valid bookmark is returned unchanged: only a look-up proves that the slot is in the shard of `key`.
        let (slot, bookmark) = match self.bookmarked_slot(bookmark).zip(bookmark) {
            Some(marked) => marked,
            None => self.slot(key, None).map(|slot| (slot, Bookmark::new(&self.fill, key.hash, slot)))?,
        };
        // SAFETY: as in `node_at`.
        Some((unsafe { NodeRef::newest(slot) }, bookmark))
    }

    /// A node to change.
    #[inline]
    pub fn node_mut(&mut self, key: Key<'_>) -> Option<NodeMut<'_>> {
        self.node_mut_at(key, None)
    }

    /// Like [`node_mut`](Self::node_mut), but a valid bookmark for this path saves the lookup.
    #[inline(always)]
    pub fn node_mut_at(&mut self, key: Key<'_>, bookmark: Option<Bookmark>) -> Option<NodeMut<'_>> {
        self.slot(key, bookmark).map(|slot| NodeMut { znodes: self, slot })
    }

    #[inline(always)]
    fn bookmarked_slot(&self, bookmark: Option<Bookmark>) -> Option<NonNull<Slot>> {
        // SAFETY: a slot in the table is valid.
        bookmark?.slot(&self.fill).filter(|slot| !unsafe { slot.as_ref() }.is_deleted())
    }

    #[inline(always)]
    fn slot(&self, key: Key<'_>, bookmark: Option<Bookmark>) -> Option<NonNull<Slot>> {
        if let Some(slot) = self.bookmarked_slot(bookmark) {
            return Some(slot);
        }
        // SAFETY: this is the writer.
        unsafe { self.shared.table.find(key.hash, key.path.as_bytes(), NEWEST) }
    }
}
