//! The memory layout of znodes: the records `Slot` and `ChildStat`.
//!
//! ```text
//! Slot  88 bytes + path        one incarnation of a path, from its creation to its deletion
//!   head ------> Version       32 bytes + data: newest first
//!                  older ----> Version ...
//!   child_stat -> ChildStat    32 bytes: what child creations and deletions change; null while there was none
//!   first_child, next, previous, parent: siblings are a list, so a child costs the same under 10 or 100,000
//! ```
//! A parent's counters are not in its `Version`, so a create does not copy the parent's data.
//!
//! Sizes: a node of a 24-byte path and 100 bytes of data takes 112 + 136 bytes here and about 10 in the path
//! table. An owner adds 8 bytes to a slot.
//!
//! # Access rules
//! Only the writer creates, links, unlinks and frees records. A field that readers access is atomic, or
//! immutable once the record is linked. They never read `previous`. A record is freed only when no reader can
//! reach it any more ([`super::retired`]).

use crate::{
    NodeAcl,
    heap::Heap,
    owner::Owner,
    version::{ALL_VIEWS, Version},
};
use std::{
    cell::UnsafeCell,
    ptr::{self, NonNull},
    sync::atomic::{AtomicI64, AtomicPtr, AtomicU32, Ordering},
};
use zkfast_wire::{SessionId, StatPersisted, Zxid};

/// `deleted_at` of a node that is not deleted.
pub(crate) const NOT_DELETED: i64 = i64::MAX;
/// The writer's own view, which sees every change.
pub(crate) const NEWEST: i64 = i64::MAX - 1;

/// Slots lie on 16-byte boundaries: the path table keeps hash bits where an address has zeros.
pub(crate) const SLOT_ALIGN: usize = 16;
/// A flag in `name_offset_and_flags`: the slot came from a snapshot, and every view sees it.
const LOADED: u32 = 1 << 31;
/// A flag: the owner is a session. That depends on the server's settings (T18), so it is decided at creation.
const EPHEMERAL: u32 = 1 << 30;
/// A flag: the stored owner is not 0, and follows the path.
const OWNED: u32 = 1 << 29;

/// One incarnation of a path. The path's bytes follow the struct, and those of the owner follow the path.
#[repr(C)]
pub(crate) struct Slot {
    path_bytes: u32,
    name_offset_and_flags: u32,
    head: AtomicPtr<Version>,
    /// Transaction that deleted the node, or [`NOT_DELETED`].
    deleted_at: AtomicI64,
    czxid: i64,
    child_stat: AtomicPtr<ChildStat>,
    first_child: AtomicPtr<Slot>,
    next: AtomicPtr<Slot>,
    /// Only the writer uses it. In the first child, it points to the last one.
    previous: UnsafeCell<*mut Slot>,
    /// Null for the root. A parent outlives its children: see the order rule in [`crate::retired`].
    parent: AtomicPtr<Slot>,
    ctime_ms: i64,
    /// The node's CRC in the tree's digest. Only the writer uses it.
    crc: AtomicU32,
    /// The last pinned reader that has [passed](crate::ZnodeReader::pass) the node, or 0.
    passed_by: AtomicU32,
}

const PATH_OFFSET: usize = size_of::<Slot>();
const _: () = assert!(PATH_OFFSET == 88);

/// The fields of a slot that its creation fixes.
#[derive(Clone, Copy)]
pub(crate) struct Creation {
    pub(crate) czxid: Zxid,
    pub(crate) ctime_ms: i64,
    pub(crate) owner: Owner,
    /// The node came from a snapshot, and no view is too old for it.
    pub(crate) is_loaded: bool,
}

impl Creation {
    #[inline]
    pub(crate) const fn loaded(stat: &StatPersisted, owner: Owner) -> Self {
        Self { czxid: stat.czxid, ctime_ms: stat.ctime_ms, owner, is_loaded: true }
    }
}

/// The stat fields that the creation or deletion of a child changes.
pub(crate) struct ChildStat {
    /// The first view that sees it.
    pub(crate) zxid: i64,
    pub(crate) older: AtomicPtr<ChildStat>,
    pub(crate) cversion: i32,
    pub(crate) children: i32,
    pub(crate) pzxid: i64,
}

/// A record in a chain from newest to oldest.
pub(crate) trait Chained: Sized {
    /// The link to the next older record. It may dangle once no view can follow it.
    fn older(&self) -> &AtomicPtr<Self>;
}

impl Chained for Version {
    fn older(&self) -> &AtomicPtr<Self> {
        &self.older
    }
}

impl Chained for ChildStat {
    fn older(&self) -> &AtomicPtr<Self> {
        &self.older
    }
}

impl ChildStat {
    #[inline]
    pub(crate) fn allocate(self, heap: &mut Heap) -> NonNull<Self> {
        let block = heap.allocate(size_of::<Self>()).cast();
        // SAFETY: the block is ours alone, aligned to 8, and as long as the struct.
        unsafe { block.write(self) };
        block
    }

    /// # Safety
    /// `child_stat` came from [`ChildStat::allocate`] with this heap, is freed once, and is unreachable.
    #[inline]
    pub(crate) unsafe fn free(heap: &mut Heap, child_stat: *mut Self) {
        // SAFETY: guaranteed by the caller.
        unsafe { heap.free(child_stat, size_of::<Self>()) };
    }
}

impl Slot {
    #[inline]
    fn block_bytes(path_bytes: usize, flags: u32) -> usize {
        let owner_bytes = if flags & OWNED == 0 { 0 } else { size_of::<i64>() };
        // The heap aligns a block of such a size.
        (PATH_OFFSET + path_bytes + owner_bytes).next_multiple_of(SLOT_ALIGN)
    }

    /// A slot that is not linked anywhere yet.
    #[inline]
    pub(crate) fn allocate(
        heap: &mut Heap,
        path: &str,
        parent: *mut Self,
        Creation { czxid, ctime_ms, owner, is_loaded }: Creation,
        head: NonNull<Version>,
    ) -> NonNull<Self> {
        assert!(path.len() < OWNED as usize);
        let stored_owner = owner.encode();
        let mut name_offset_and_flags =
            path.bytes().rposition(|byte| byte == b'/').map_or(0, |slash| slash + 1) as u32;
        name_offset_and_flags |= if is_loaded { LOADED } else { 0 };
        name_offset_and_flags |= if matches!(owner, Owner::Session(_)) { EPHEMERAL } else { 0 };
        name_offset_and_flags |= if stored_owner == 0 { 0 } else { OWNED };
        let slot = heap.allocate(Self::block_bytes(path.len(), name_offset_and_flags)).cast::<Self>();
        let value = Self {
            path_bytes: path.len() as u32,
            name_offset_and_flags,
            head: AtomicPtr::new(head.as_ptr()),
            deleted_at: AtomicI64::new(NOT_DELETED),
            czxid: czxid.0,
            child_stat: AtomicPtr::new(ptr::null_mut()),
            first_child: AtomicPtr::new(ptr::null_mut()),
            next: AtomicPtr::new(ptr::null_mut()),
            previous: UnsafeCell::new(ptr::null_mut()),
            parent: AtomicPtr::new(parent),
            ctime_ms,
            crc: AtomicU32::new(0),
            passed_by: AtomicU32::new(0),
        };
        // SAFETY: the memory is ours alone, aligned for Slot (16 >= 8) and as long as the struct, and as the path and
        // the owner after it.
        unsafe {
            slot.write(value);
            let start = slot.as_ptr().cast::<u8>().add(PATH_OFFSET);
            ptr::copy_nonoverlapping(path.as_ptr(), start, path.len());
            if name_offset_and_flags & OWNED != 0 {
                start.add(path.len()).cast::<i64>().write_unaligned(stored_owner);
            }
        }
        slot
    }

    /// Frees a slot with its newest version and child stat. Older ones were retired on their own when superseded.
    ///
    /// # Safety
    /// `slot` came from [`Slot::allocate`], is freed once, and nobody can reach it or its newest records any more.
    pub(crate) unsafe fn free(heap: &mut Heap, slot: *mut Self) {
        // SAFETY: the caller guarantees that all three records are valid and ours alone.
        unsafe {
            Version::free(heap, (*slot).head.load(Ordering::Relaxed));
            let child_stat = (*slot).child_stat.load(Ordering::Relaxed);
            if !child_stat.is_null() {
                ChildStat::free(heap, child_stat);
            }
            Self::free_moved(heap, slot);
        }
    }

    /// Frees a slot without its records, which belong to its copy.
    ///
    /// # Safety
    /// `slot` came from [`Slot::allocate`], is freed once, and nobody can reach it any more.
    #[inline]
    pub(crate) unsafe fn free_moved(heap: &mut Heap, slot: *mut Self) {
        // SAFETY: guaranteed by the caller; this is the size that it was allocated with.
        unsafe { heap.free(slot, (*slot).bytes()) }
    }

    /// The size of the slot's block.
    pub(crate) fn bytes(&self) -> usize {
        Self::block_bytes(self.path_bytes as usize, self.name_offset_and_flags)
    }

    /// Whether this slot is not `top`, given that it is in `top`'s subtree. Addresses cannot be compared,
    /// because compaction may have moved either slot.
    #[inline]
    pub(crate) fn is_below(&self, top: &Self) -> bool {
        self.path_bytes > top.path_bytes
    }

    /// All children in the list, whichever views see them.
    ///
    /// # Safety
    /// Called by the writer, which frees no slot while the iterator lives.
    pub(crate) unsafe fn linked_children(&self) -> impl Iterator<Item = &Self> {
        // SAFETY: a linked slot is valid.
        std::iter::successors(unsafe { self.first_child().as_ref() }, |child| unsafe {
            child.next().as_ref()
        })
    }

    /// Replaces the newest version by a copy that has `acl`, an equal list. Returns the original, and its
    /// size.
    ///
    /// # Safety
    /// Called by the writer on a linked slot. Only the slot points to that version.
    pub(crate) unsafe fn move_version(&self, heap: &mut Heap, acl: NodeAcl) -> (*mut Version, usize) {
        let head = self.head();
        // SAFETY: the head of a chain is valid, and the copy is not shared before the last store.
        unsafe {
            let changed = Version::mutable_stat(head);
            let copy = Version::allocate(heap, (*head).zxid(), acl, changed, Version::data(head));
            copy.as_ref().older().store((*head).older().load(Ordering::Relaxed), Ordering::Relaxed);
            self.head.store(copy.as_ptr(), Ordering::Release);
            (head, (*head).bytes())
        }
    }

    /// Like [`Slot::move_version`], for the newest child stat.
    ///
    /// # Safety
    /// As for [`Slot::move_version`], and the slot has a child stat.
    pub(crate) unsafe fn move_child_stat(&self, heap: &mut Heap) -> (*mut ChildStat, usize) {
        let head = self.child_stat_head();
        // SAFETY: the head of a chain is valid.
        let original = unsafe { &*head };
        let older = AtomicPtr::new(original.older.load(Ordering::Relaxed));
        self.child_stat.store(ChildStat { older, ..*original }.allocate(heap).as_ptr(), Ordering::Release);
        (head, size_of::<ChildStat>())
    }

    /// Replaces a slot by a copy in the links of its parent, siblings and children. The copy takes over its records.
    ///
    /// # Safety
    /// Called by the writer. The slot is linked, not deleted and not the root. The caller replaces it in the table.
    pub(crate) unsafe fn move_linked(heap: &mut Heap, slot: NonNull<Self>) -> NonNull<Self> {
        // SAFETY: a linked slot, its parent, its neighbours and its children are valid, and `previous` is the writer's own. The
        // copy is complete before the first Release store shares it.
        unsafe {
            let (old, path, owner) = (slot.as_ref(), Self::path(slot.as_ptr()), Self::owner(slot.as_ptr()));
            let (head, is_loaded) =
                (NonNull::new_unchecked(old.head()), old.name_offset_and_flags & LOADED != 0);
            let creation = Creation { czxid: old.czxid(), ctime_ms: old.ctime_ms, owner, is_loaded };
            let copy = Self::allocate(heap, path, old.parent(), creation, head);
            let (new, previous) = (copy.as_ref(), *old.previous.get());
            new.set_crc(old.crc());
            new.child_stat.store(old.child_stat_head(), Ordering::Relaxed);
            new.first_child.store(old.first_child(), Ordering::Relaxed);
            new.next.store(old.next(), Ordering::Relaxed);
            *new.previous.get() = previous;

            let parent = &*old.parent();
            parent.link_to(old).store(copy.as_ptr(), Ordering::Release);
            parent.set_previous(old.next(), copy.as_ptr());
            old.linked_children().for_each(|child| child.parent.store(copy.as_ptr(), Ordering::Release));
            copy
        }
    }

    /// # Safety
    /// `slot` came from [`Slot::allocate`] and is not freed during `'a`.
    #[inline]
    pub(crate) unsafe fn path<'a>(slot: *const Self) -> &'a str {
        // SAFETY: the path's bytes follow the struct in the same allocation, are never written after `allocate`, and
        // came from a &str.
        unsafe {
            let bytes = slot.cast::<u8>().add(PATH_OFFSET);
            let bytes = std::slice::from_raw_parts(bytes, (*slot).path_bytes as usize);
            std::str::from_utf8_unchecked(bytes)
        }
    }

    #[inline]
    pub(crate) fn name_offset(&self) -> usize {
        (self.name_offset_and_flags & !(LOADED | EPHEMERAL | OWNED)) as usize
    }

    /// Whether the node exists at `view`.
    #[inline]
    pub(crate) fn is_visible(&self, view: i64) -> bool {
        self.visible_from() <= view && view < self.deleted_at.load(Ordering::Acquire)
    }

    /// The first view that may see the node.
    #[inline]
    pub(crate) fn visible_from(&self) -> i64 {
        if self.name_offset_and_flags & LOADED != 0 { ALL_VIEWS } else { self.czxid }
    }

    #[inline]
    pub(crate) fn czxid(&self) -> Zxid {
        Zxid(self.czxid)
    }

    /// # Safety
    /// `slot` came from [`Slot::allocate`] and is not freed.
    #[inline]
    unsafe fn stored_owner(slot: *const Self) -> i64 {
        // SAFETY: a slot with the flag has the owner after its path, never written after `allocate`.
        unsafe {
            if (*slot).name_offset_and_flags & OWNED == 0 {
                return 0;
            }
            let at = PATH_OFFSET + (*slot).path_bytes as usize;
            slot.cast::<u8>().add(at).cast::<i64>().read_unaligned()
        }
    }

    /// # Safety
    /// `slot` came from [`Slot::allocate`] and is not freed.
    #[inline(always)]
    pub(crate) unsafe fn owner(slot: *const Self) -> Owner {
        // SAFETY: guaranteed by the caller.
        let (flags, stored) = unsafe { ((*slot).name_offset_and_flags, Self::stored_owner(slot)) };
        if flags & EPHEMERAL != 0 {
            return Owner::Session(SessionId(stored));
        }
        Owner::decode(stored, true)
    }

    #[inline]
    pub(crate) fn crc(&self) -> u32 {
        self.crc.load(Ordering::Relaxed)
    }

    #[inline]
    pub(crate) fn set_crc(&self, crc: u32) {
        self.crc.store(crc, Ordering::Relaxed);
    }

    /// The Release store orders the reader's read of its version before the writer's unlinking of it.
    #[inline]
    pub(crate) fn mark_passed(&self, pin_id: u32) {
        self.passed_by.store(pin_id, Ordering::Release);
    }

    #[inline]
    pub(crate) fn is_passed_by(&self, pin_id: u32) -> bool {
        self.passed_by.load(Ordering::Acquire) == pin_id
    }

    #[inline]
    pub(crate) fn parent(&self) -> *mut Self {
        self.parent.load(Ordering::Acquire)
    }

    #[inline]
    pub(crate) fn first_child(&self) -> *mut Self {
        self.first_child.load(Ordering::Acquire)
    }

    #[inline]
    pub(crate) fn next(&self) -> *mut Self {
        self.next.load(Ordering::Acquire)
    }

    #[inline]
    pub(crate) fn head(&self) -> *mut Version {
        self.head.load(Ordering::Acquire)
    }

    #[inline]
    pub(crate) fn child_stat_head(&self) -> *mut ChildStat {
        self.child_stat.load(Ordering::Acquire)
    }

    /// Marks the node deleted for every view from `zxid` on.
    #[inline]
    pub(crate) fn mark_deleted(&self, zxid: Zxid) {
        self.deleted_at.store(zxid.0, Ordering::Release);
    }

    #[inline]
    pub(crate) fn is_deleted(&self) -> bool {
        self.deleted_at.load(Ordering::Relaxed) != NOT_DELETED
    }

    /// Puts `version` at the head of the chain. Returns the previous head.
    #[inline]
    pub(crate) fn push_version(&self, version: NonNull<Version>) -> *mut Version {
        let older = self.head.load(Ordering::Relaxed);
        // SAFETY: `version` was just allocated and is not shared yet.
        unsafe { version.as_ref() }.older().store(older, Ordering::Relaxed);
        self.head.store(version.as_ptr(), Ordering::Release);
        older
    }

    /// Puts `child_stat` at the head of the chain. Returns the old head, which may be null, and the new one.
    pub(crate) fn push_child_stat(
        &self,
        heap: &mut Heap,
        child_stat: ChildStat,
    ) -> (*mut ChildStat, *mut ChildStat) {
        let older = self.child_stat.load(Ordering::Relaxed);
        child_stat.older.store(older, Ordering::Relaxed);
        let child_stat = child_stat.allocate(heap).as_ptr();
        self.child_stat.store(child_stat, Ordering::Release);
        (older, child_stat)
    }

    /// The pointer through which readers reach `child`.
    ///
    /// # Safety
    /// Called by the writer; `child` is in this node's list.
    #[inline]
    unsafe fn link_to(&self, child: &Self) -> &AtomicPtr<Self> {
        if ptr::eq(self.first_child(), child) {
            &self.first_child
        } else {
            // SAFETY: a linked slot's `previous` is linked, so valid.
            unsafe { &(**child.previous.get()).next }
        }
    }

    /// Records which child precedes `child`, or the end of the list if that is null.
    ///
    /// # Safety
    /// Called by the writer; `child` is null or a child of this node.
    #[inline]
    unsafe fn set_previous(&self, child: *mut Self, previous: *mut Self) {
        // SAFETY: children are valid, and `previous` is the writer's own.
        unsafe {
            if let Some(child) = child.as_ref().or_else(|| self.first_child().as_ref()) {
                *child.previous.get() = previous;
            }
        }
    }

    /// Appends `child` to this node's children. Returns the child before it, or null.
    ///
    /// # Safety
    /// Called by the writer; `child` is new, not linked, and its `parent` is this slot; this slot's children are valid.
    #[inline]
    pub(crate) unsafe fn link_child(&self, child: NonNull<Self>) -> *mut Self {
        // SAFETY: guaranteed by the caller; `previous` is the writer's own.
        unsafe {
            let last = self.first_child().as_ref().map_or(ptr::null_mut(), |first| *first.previous.get());
            *child.as_ref().previous.get() = last;
            last.as_ref()
                .map_or(&self.first_child, |last| &last.next)
                .store(child.as_ptr(), Ordering::Release);
            self.set_previous(ptr::null_mut(), child.as_ptr());
            last
        }
    }

    /// Takes this slot out of its parent's list. A reader that is at this slot continues through `next`. It may miss children
    /// that are appended later, which its view does not see.
    ///
    /// # Safety
    /// Called once, by the writer, on a linked slot; the parent and its children are valid.
    pub(crate) unsafe fn unlink(&self) {
        // SAFETY: guaranteed by the caller; `previous` is the writer's own.
        unsafe {
            let (parent, next) = (&*self.parent(), self.next());
            parent.link_to(self).store(next, Ordering::Release);
            parent.set_previous(next, *self.previous.get());
        }
    }

    /// The key by which siblings are sorted: the czxid, and then the path.
    ///
    /// # Safety
    /// As for [`Slot::path`].
    #[inline]
    pub(crate) unsafe fn sort_key<'a>(slot: *const Self) -> (i64, &'a str) {
        // SAFETY: guaranteed by the caller.
        unsafe { ((*slot).czxid, Self::path(slot)) }
    }

    /// Sorts the children at the end of the list that no view before `view` sees.
    ///
    /// # Safety
    /// Called by the writer on a linked slot with children. All readers' views are below `view`.
    pub(crate) unsafe fn sort_children_from(&self, view: i64) {
        // SAFETY: linked slots are valid, and `previous` is the writer's own.
        unsafe {
            let first = self.first_child();
            let before = |slot: &*mut Self| (*slot != first).then(|| *(**slot).previous.get());
            let backwards = std::iter::successors(Some(*(*first).previous.get()), before);
            let mut sorted: Vec<_> = backwards
                .take_while(|slot| (**slot).visible_from() >= view)
                .map(|slot| ((*slot).czxid, slot))
                .collect();
            let Some(&(_, start)) = sorted.last() else { return };
            let (link, previous) = (self.link_to(&*start), *(*start).previous.get());
            // The copied czxid usually decides, without a cache miss.
            sorted.sort_unstable_by(|a, b| a.0.cmp(&b.0).then_with(|| Self::path(a.1).cmp(Self::path(b.1))));
            // A reader may be skipping these children. Relinked from the end, the list never has a cycle.
            let mut next = ptr::null_mut();
            for &(_, slot) in sorted.iter().rev() {
                (*slot).next.store(next, Ordering::Release);
                self.set_previous(next, slot);
                next = slot;
            }
            link.store(next, Ordering::Release);
            self.set_previous(next, previous);
            self.set_previous(ptr::null_mut(), sorted[sorted.len() - 1].1);
        }
    }

    /// The version that `view` sees, or null if the node is newer than that.
    ///
    /// # Safety
    /// Every version that `view` may walk over is valid: the caller's published view is not above `view`.
    #[inline]
    pub(crate) unsafe fn version_at(&self, view: i64) -> *const Version {
        let mut version = self.head();
        // SAFETY: guaranteed by the caller.
        unsafe {
            while !version.is_null() && (*version).is_after(view) {
                version = (*version).older().load(Ordering::Acquire);
            }
        }
        version
    }

    /// The child stat that `view` sees, or null: no child was created or deleted up to `view`.
    ///
    /// # Safety
    /// As for [`Slot::version_at`].
    #[inline]
    pub(crate) unsafe fn child_stat_at(&self, view: i64) -> *const ChildStat {
        let mut child_stat = self.child_stat_head();
        // SAFETY: guaranteed by the caller.
        unsafe {
            while !child_stat.is_null() && (*child_stat).zxid > view {
                child_stat = (*child_stat).older.load(Ordering::Acquire);
            }
        }
        child_stat
    }

    /// Changes the newest child stat in place if transaction `zxid` created it, and returns whether it did.
    /// So a transaction that changes a million children retires only one child stat.
    ///
    /// # Safety
    /// The caller is the writer, and every view is below `zxid`.
    #[inline]
    pub(crate) unsafe fn amend_child_stat(
        &self,
        zxid: i64,
        counters: super::ChildCounters,
        count: i32,
    ) -> bool {
        let head = self.child_stat_head();
        // SAFETY: the head is valid. Readers only pass it, by its `zxid` and `older`, which stay as they are.
        unsafe {
            let is_amended = !head.is_null() && (*head).zxid == zxid;
            if is_amended {
                ((*head).cversion, (*head).children, (*head).pzxid) =
                    (counters.cversion, count, counters.pzxid.0);
            }
            is_amended
        }
    }
}

/// Assembles a znode's stored stat from its records.
///
/// # Safety
/// `slot` came from [`Slot::allocate`]. `version` and `child_stat`, which may be null, are its records. None
/// of them is freed.
#[inline(always)]
pub(crate) unsafe fn persisted(
    slot: *const Slot,
    version: *const Version,
    child_stat: *const ChildStat,
) -> StatPersisted {
    // SAFETY: guaranteed by the caller.
    let (changed, child_stat, ephemeral_owner, slot) =
        unsafe { (Version::mutable_stat(version), child_stat.as_ref(), Slot::stored_owner(slot), &*slot) };
    StatPersisted {
        czxid: slot.czxid(),
        mzxid: Zxid(changed.mzxid),
        ctime_ms: slot.ctime_ms,
        mtime_ms: changed.mtime_ms,
        version: changed.version,
        cversion: child_stat.map_or(0, |child_stat| child_stat.cversion),
        aversion: changed.aversion,
        ephemeral_owner,
        pzxid: Zxid(child_stat.map_or(slot.czxid, |child_stat| child_stat.pzxid)),
    }
}
