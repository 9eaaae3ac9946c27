//! A znode as one view sees it, and walks over its children.
//!
//! The safety comments refer to *quiescent points*, at which a reader holds no references
//! ([`crate::protocol`]).

use crate::{
    AclList, ChildCounters, Owner, ROOT,
    records::{self, ChildStat, NEWEST, Slot},
    version::Version,
};
use std::{marker::PhantomData, ptr::NonNull};
use zkfast_wire::{Acl, Stat, StatPersisted, Zxid};

/// A node at a view. Borrows the reader (or the writer), so it cannot outlive the view it belongs to.
#[derive(Clone, Copy)]
pub struct NodeRef<'a> {
    slot: NonNull<Slot>,
    version: *const Version,
    view: i64,
    borrowed: PhantomData<&'a ()>,
}

impl<'a> NodeRef<'a> {
    /// # Safety
    /// The slot is visible at `view`, and neither it nor what `view` sees of it is freed during `'a`.
    #[inline(always)]
    pub(crate) unsafe fn new(slot: NonNull<Slot>, view: i64) -> Self {
        // SAFETY: guaranteed by the caller.
        let version = unsafe { slot.as_ref().version_at(view) };
        assert!(!version.is_null(), "a visible node has a version");
        Self { slot, version, view, borrowed: PhantomData }
    }

    /// The writer's view, which sees the head of each chain and so needs no search.
    ///
    /// # Safety
    /// As for [`new`](Self::new).
    #[inline(always)]
    pub(crate) unsafe fn newest(slot: NonNull<Slot>) -> Self {
        // SAFETY: guaranteed by the caller.
        Self { slot, version: unsafe { slot.as_ref() }.head(), view: NEWEST, borrowed: PhantomData }
    }

    #[inline]
    pub(crate) fn slot(&self) -> &'a Slot {
        // SAFETY: guaranteed by the caller of `new`.
        unsafe { self.slot.as_ref() }
    }

    #[inline]
    pub(crate) const fn view(&self) -> i64 {
        self.view
    }

    #[inline]
    fn child_stat(&self) -> *const ChildStat {
        // SAFETY: guaranteed by the caller of `new`.
        unsafe { self.slot().child_stat_at(self.view) }
    }

    /// The full path; `/` for the root.
    #[inline]
    pub fn path(&self) -> &'a str {
        // SAFETY: guaranteed by the caller of `new`.
        unsafe { Slot::path(self.slot.as_ptr()) }
    }

    /// The last element of the path; empty for the root.
    #[inline]
    pub fn name(&self) -> &'a str {
        &self.path()[self.slot().name_offset()..]
    }

    /// The data; null and empty differ (T5).
    #[inline]
    pub fn data(&self) -> Option<&'a [u8]> {
        // SAFETY: guaranteed by the caller of `new`.
        unsafe { Version::data(self.version) }
    }

    /// Bytes of data; 0 for null.
    #[inline]
    pub fn data_bytes(&self) -> usize {
        // SAFETY: guaranteed by the caller of `new`.
        unsafe { (*self.version).data_bytes() }
    }

    /// The entries of the ACL.
    #[inline]
    pub fn acl(&self) -> &'a [Acl<'static>] {
        // SAFETY: guaranteed by the caller of `new`.
        unsafe { Version::acl(self.version) }
    }

    /// The shared list behind [`acl`](Self::acl); `None` is the open list.
    #[inline]
    pub fn acl_list(&self) -> Option<&'a AclList> {
        // SAFETY: guaranteed by the caller of `new`.
        unsafe { Version::acl_list(self.version) }
    }

    /// The stat as it is stored.
    #[inline(always)]
    pub fn persisted(&self) -> StatPersisted {
        // SAFETY: guaranteed by the caller of `new`.
        unsafe { records::persisted(self.slot.as_ptr(), self.version, self.child_stat()) }
    }

    /// The stat as clients see it (J10): cversion counts creations and deletions (T9), and only a session
    /// appears as the owner (T16).
    #[inline(always)]
    pub fn stat(&self) -> Stat {
        let stored = self.persisted();
        let num_children = self.num_children();
        Stat {
            czxid: stored.czxid,
            mzxid: stored.mzxid,
            ctime_ms: stored.ctime_ms,
            mtime_ms: stored.mtime_ms,
            version: stored.version,
            cversion: stored.cversion.wrapping_mul(2).wrapping_sub(num_children),
            aversion: stored.aversion,
            ephemeral_owner: self.owner().visible(),
            data_length: self.data_bytes() as i32,
            num_children,
            pzxid: stored.pzxid,
        }
    }

    /// The nodes below this one, each parent before its children.
    pub fn descendants(self) -> impl Iterator<Item = Self> {
        std::iter::successors(self.next_in_walk(self), move |node| node.next_in_walk(self))
    }

    /// Whether this is the root.
    #[inline]
    pub fn is_root(&self) -> bool {
        self.path() == ROOT
    }

    /// The data version.
    #[inline]
    pub fn version(&self) -> i32 {
        // SAFETY: guaranteed by the caller of `new`.
        unsafe { Version::mutable_stat(self.version) }.version
    }

    /// The ACL version.
    #[inline]
    pub fn aversion(&self) -> i32 {
        // SAFETY: guaranteed by the caller of `new`.
        unsafe { Version::mutable_stat(self.version) }.aversion
    }

    /// Whether the node is persistent, ephemeral, a container or a TTL node.
    #[inline(always)]
    pub fn owner(&self) -> Owner {
        // SAFETY: guaranteed by the caller of `new`.
        unsafe { Slot::owner(self.slot.as_ptr()) }
    }

    /// The node's CRC in the digest of the newest state, regardless of this view.
    #[inline]
    pub fn crc(&self) -> u32 {
        self.slot().crc()
    }

    /// Stores the node's CRC. Only the writer may call this.
    #[inline]
    pub fn set_crc(&self, crc: u32) {
        self.slot().set_crc(crc);
    }

    /// Raw cversion and pzxid.
    #[inline]
    pub fn child_counters(&self) -> ChildCounters {
        // SAFETY: guaranteed by the caller of `new`.
        match unsafe { self.child_stat().as_ref() } {
            Some(child_stat) => {
                ChildCounters { cversion: child_stat.cversion, pzxid: Zxid(child_stat.pzxid) }
            }
            None => ChildCounters { cversion: 0, pzxid: self.slot().czxid() },
        }
    }

    /// Number of children.
    #[inline]
    pub fn num_children(&self) -> i32 {
        // SAFETY: guaranteed by the caller of `new`.
        unsafe { self.child_stat().as_ref() }.map_or(0, |child_stat| child_stat.children)
    }

    /// The parent at the same view; `None` for the root.
    #[inline]
    pub fn parent(&self) -> Option<Self> {
        // SAFETY: a parent lives as long as its child is visible.
        NonNull::new(self.slot().parent()).map(|parent| unsafe { Self::new(parent, self.view) })
    }

    /// The children at this view, oldest first (T26).
    #[inline]
    pub fn child_nodes(&self) -> impl Iterator<Item = Self> + use<'a> {
        let view = self.view;
        // SAFETY: `child_slots` gives what is visible at this view.
        self.child_slots().map(move |slot| unsafe { Self::new(slot, view) })
    }

    /// The names of the children at this view, oldest first (T26). Their versions are not read,
    /// which saves a cache miss for each.
    #[inline]
    pub fn children(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        // SAFETY: what a reader reaches between two quiescent points is valid until the second.
        self.child_slots().map(|slot| unsafe { &Slot::path(slot.as_ptr())[slot.as_ref().name_offset()..] })
    }

    /// The children that are visible at this view.
    #[inline]
    fn child_slots(&self) -> impl Iterator<Item = NonNull<Slot>> + use<'a> {
        let view = self.view;
        let mut next = first_visible(self.slot().first_child(), view);
        std::iter::from_fn(move || {
            let slot = next?;
            // SAFETY: what a reader reaches between two quiescent points is valid until the second.
            next = first_visible(unsafe { slot.as_ref() }.next(), view);
            Some(slot)
        })
    }

    /// Number of nodes below this one (T25). Their versions are not read.
    pub fn descendant_count(&self) -> i32 {
        let view = self.view;
        let mut count = 0;
        let mut at = self.slot;
        // SAFETY: what a reader reaches between two quiescent points is valid until the second, and so are the
        // ancestors of a visible node.
        unsafe {
            loop {
                let mut next = first_visible(at.as_ref().first_child(), view);
                while next.is_none() && at.as_ref().is_below(self.slot()) {
                    next = first_visible(at.as_ref().next(), view);
                    if next.is_none() {
                        at = NonNull::new(at.as_ref().parent()).expect("a descendant has a parent");
                    }
                }
                let Some(found) = next else { return count };
                count += 1;
                at = found;
            }
        }
    }

    /// The node after this one in a walk that visits each parent before its children, below and including `top`.
    #[inline]
    pub fn next_in_walk(&self, top: Self) -> Option<Self> {
        // SAFETY: what a reader reaches between two quiescent points is valid until the second.
        let child = unsafe {
            first_visible(self.slot().first_child(), self.view).map(|child| Self::new(child, self.view))
        };
        child.or_else(|| self.next_after_subtree(top))
    }

    /// The node after this one and its descendants, in the same walk.
    #[inline]
    pub fn next_after_subtree(&self, top: Self) -> Option<Self> {
        let view = self.view;
        let mut at = self.slot;
        // SAFETY: what a reader reaches between two quiescent points is valid until the second, and so are the
        // ancestors of a visible node.
        unsafe {
            while at.as_ref().is_below(top.slot()) {
                if let Some(sibling) = first_visible(at.as_ref().next(), view) {
                    return Some(Self::new(sibling, view));
                }
                at = NonNull::new(at.as_ref().parent())?;
            }
        }
        None
    }
}

/// The first node of a list of siblings, from `slot` on, that exists at `view`.
#[inline]
pub(crate) fn first_visible(mut slot: *mut Slot, view: i64) -> Option<NonNull<Slot>> {
    while let Some(found) = NonNull::new(slot) {
        // SAFETY: called for slots that a reader reached since its last quiescent point, or by the writer.
        let found_ref = unsafe { found.as_ref() };
        if found_ref.is_visible(view) {
            return Some(found);
        }
        slot = found_ref.next();
    }
    None
}
