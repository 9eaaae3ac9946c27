//! The ACLs that versions share.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};
use zkfast_wire::Acl;

/// A list that nodes share. Only the tree's writer clones and drops references, so a count of 1 means unused.
#[derive(Debug)]
pub struct AclList {
    /// Number of the list in this server's snapshots (P21): 1 and up; -1 for [`Acl::OPEN`] alone.
    #[doc(hidden)]
    pub id: i64,
    /// The entries.
    #[doc(hidden)]
    pub entries: Arc<[Acl<'static>]>,
    /// Whether everybody may read.
    #[doc(hidden)]
    pub is_public: bool,
    bytes: u64,
    /// The znodes that have this list in the newest state. Only the writer uses it.
    znodes: AtomicUsize,
}

impl AclList {
    /// A list that no znode has yet. It takes `bytes` of memory.
    #[doc(hidden)]
    pub fn new(id: i64, entries: Arc<[Acl<'static>]>, is_public: bool, bytes: u64) -> Self {
        Self { id, entries, is_public, bytes, znodes: AtomicUsize::new(0) }
    }

    /// The number of znodes that have this list in the newest state. For the writer.
    #[doc(hidden)]
    #[inline]
    pub fn znode_count(&self) -> usize {
        self.znodes.load(Ordering::Relaxed)
    }

    /// The memory of the list if only old versions have it, else 0.
    pub(crate) fn unused_bytes(&self) -> u64 {
        if self.znode_count() == 0 { self.bytes } else { 0 }
    }
}

/// The memory of the lists that znodes have in the newest state. Lists that wait for readers or to be freed do not count.
#[derive(Default)]
pub(crate) struct AclBytes(pub(crate) u64);

impl AclBytes {
    /// A znode gets this list.
    #[inline]
    pub(crate) fn add(&mut self, list: Option<&AclList>) {
        if let Some(list) = list {
            self.0 += list.unused_bytes();
            list.znodes.store(list.znode_count() + 1, Ordering::Relaxed);
        }
    }

    /// A znode loses this list.
    #[inline]
    pub(crate) fn remove(&mut self, list: Option<&AclList>) {
        if let Some(list) = list {
            list.znodes.store(list.znode_count() - 1, Ordering::Relaxed);
            self.0 -= list.unused_bytes();
        }
    }
}

/// The list that almost every node has: `world:anyone` with every permission.
pub static OPEN_LIST: [Acl<'static>; 1] = [Acl::OPEN];

/// The ACL of a node: `None` is [`OPEN_LIST`], which needs no allocation and no counting.
pub type NodeAcl = Option<Arc<AclList>>;
