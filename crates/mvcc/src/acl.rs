//! The ACLs that versions share.
//!
//! They come from the global allocator, because watch events pass their entries to other threads. Compaction
//! moves a list by making a *copy* with the same id, and giving it to each znode that it visits.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};
use zkfast_wire::Acl;

/// A list that nodes share. Only the tree's writer clones and drops references, so a count of 1 means unused.
#[derive(Debug)]
pub struct AclList {
    /// The list's id in this server's snapshots (P21), from 1 on. The open ACL has -1 there.
    pub id: i64,
    /// The entries.
    pub entries: Arc<[Acl<'static>]>,
    /// Whether everybody may read.
    pub is_public: bool,
    bytes: u64,
    /// The znodes that have this list in the newest state. Only the writer uses it.
    znodes: AtomicUsize,
    /// The copy that compaction has made. Once it exists, its counter counts the znodes of both lists.
    copy: OnceLock<Arc<Self>>,
    /// Whether this is the copy of a list that still exists. Such a copy is not moved, so copies form no
    /// chain.
    has_original: AtomicBool,
}

impl Drop for AclList {
    fn drop(&mut self) {
        self.copy.get().inspect(|copy| copy.has_original.store(false, Ordering::Relaxed));
    }
}

impl AclList {
    /// A list that no znode has yet. It takes `bytes` of memory.
    pub fn new(id: i64, entries: Arc<[Acl<'static>]>, is_public: bool, bytes: u64) -> Self {
        let (znodes, copy, has_original) = Default::default();
        Self { id, entries, is_public, bytes, znodes, copy, has_original }
    }

    #[inline]
    fn counter(&self) -> &AtomicUsize {
        self.copy.get().map_or(&self.znodes, |copy| &copy.znodes)
    }

    pub(crate) fn is_movable(&self) -> bool {
        !self.has_original.load(Ordering::Relaxed)
    }

    /// The memory that [`Self::moved`] allocates.
    pub(crate) fn uncopied_bytes(&self) -> usize {
        if self.copy.get().is_some() { 0 } else { self.bytes as usize }
    }

    /// The copy of a movable list. If it is created now, it is added to `new_copies`. Only the writer calls
    /// this.
    pub(crate) fn moved(&self, new_copies: &mut Vec<Arc<Self>>) -> Arc<Self> {
        assert!(self.is_movable());
        let make = || {
            let mut copy = Self::new(self.id, self.entries[..].into(), self.is_public, self.bytes);
            copy.znodes = self.znodes.load(Ordering::Relaxed).into();
            copy.has_original = true.into();
            Arc::clone(new_copies.push_mut(Arc::new(copy)))
        };
        Arc::clone(self.copy.get_or_init(make))
    }

    /// The number of znodes that have this list in the newest state. For the writer.
    #[inline]
    pub fn znode_count(&self) -> usize {
        self.counter().load(Ordering::Relaxed)
    }

    /// The memory of the list if only old versions have it, else 0.
    pub(crate) fn unused_bytes(&self) -> u64 {
        if self.znode_count() == 0 { self.bytes } else { 0 }
    }
}

/// The memory of the ACLs that znodes have in the newest state. ACLs that only old versions have do not
/// count.
#[derive(Default)]
pub(crate) struct AclBytes(pub(crate) u64);

impl AclBytes {
    /// Counts a znode that gets this list.
    #[inline]
    pub(crate) fn add(&mut self, list: Option<&AclList>) {
        if let Some(list) = list {
            self.0 += list.unused_bytes();
            list.counter().store(list.znode_count() + 1, Ordering::Relaxed);
        }
    }

    /// Counts a znode that loses this list.
    #[inline]
    pub(crate) fn remove(&mut self, list: Option<&AclList>) {
        if let Some(list) = list {
            list.counter().store(list.znode_count() - 1, Ordering::Relaxed);
            self.0 -= list.unused_bytes();
        }
    }
}

/// The list that almost every node has: `world:anyone` with every permission.
pub static OPEN_LIST: [Acl<'static>; 1] = [Acl::OPEN];

/// The ACL of a node: `None` is [`OPEN_LIST`], which needs no allocation and no counting.
pub type NodeAcl = Option<Arc<AclList>>;
