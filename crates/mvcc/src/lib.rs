//! A multi-version store of znodes: one writer ([`Znodes`]), any number of readers ([`ZnodeReader`]), and no lock.
//!
//! A *view* is a zxid. A reader at view `v` sees the nodes that existed at `v`, each in its newest version that is not
//! newer than `v`. Old versions are freed when no view needs them.
//!
//! This crate holds all of the tree's `unsafe` code, behind a safe API. Every reference into the store borrows the writer or a
//! reader, and every method that lets memory be freed takes `&mut`. Misuse panics or returns the wrong node, but cannot
//! corrupt memory. The crate is internal to zkfast: only the items that `zkfast-tree` exports are stable.
//!
//! A *slot* is the record of one znode, from its creation to its deletion. `records` and `version` have the
//! memory layout, `heap` allocates, `table` maps paths to slots, `protocol` tracks the readers, `retired`
//! frees records, `compact` moves them, and `order` sorts siblings.
//!
//! A general-purpose map is too slow: a set costs 6-12 us in a persistent map and 2-3 us in a lock-free map with a chain per
//! key. The goal here is well below 1.5 us.
#![allow(unsafe_code)]

mod acl;
mod cache_lines;
mod chunked;
mod compact;
mod growth;
mod heap;
mod long_values;
mod lookup;
mod node;
mod order;
mod owner;
mod prefetch;
mod protocol;
mod reader;
mod recent_counts;
mod records;
mod retired;
mod table;
mod text;
mod version;

pub use acl::{AclList, NodeAcl, OPEN_LIST};
pub use cache_lines::{prefetch, prefetch_bytes, prefetch_next_read, prefetch_next_write};
pub use compact::Compacted;
pub use growth::GrowthListener;
pub use heap::{HeapUsage, Release};
pub use lookup::{Key, PathHasher};
pub use node::NodeRef;
pub use owner::{CONTAINER_OWNER, Owner, TTL_MS_MAX};
pub use protocol::Pin;
pub use reader::ZnodeReader;
pub use table::Bookmark;
pub use text::share_text;

use acl::AclBytes;
use compact::Cursor;
use heap::Heap;
use long_values::LongValues;
use recent_counts::RecentCounts;
use records::{ChildStat, Creation, Slot};
use retired::{Leftovers, Retirement};
use std::{
    ptr::NonNull,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{self, AtomicI64, AtomicPtr, AtomicU64, Ordering},
    },
};
use table::{Fill, Table};
use version::{ALL_VIEWS, MutableStat, Version};
use zkfast_wire::{StatPersisted, Zxid};

const ROOT: &str = "/";

/// The zxid of the newest complete state. It has its own pair of cache lines, because each transaction writes
/// it.
#[repr(align(128))]
struct Newest(AtomicI64);

/// The state that the writer shares with the readers.
struct Shared {
    newest: Newest,
    recent_counts: RecentCounts,
    table: Table,
    hasher: PathHasher,
    long_values: LongValues,
    /// The reclamation epoch. The writer advances it after unlinking records, which it frees in a later
    /// epoch.
    epoch: AtomicU64,
    root: AtomicPtr<Slot>,
    /// Filled when the writer is dropped before the readers. Never on the request path.
    leftovers: Mutex<Option<Leftovers>>,
}

impl Shared {
    #[inline]
    fn hash(&self, path: &[u8]) -> u64 {
        self.hasher.hash(path)
    }

    /// For the writer, which alone advances it.
    #[inline]
    fn current_epoch(&self) -> u64 {
        self.epoch.load(Ordering::Relaxed)
    }

    /// # Safety
    /// Called by the writer, with its `fill`; the slot is in the table.
    unsafe fn remove_from_table(&self, fill: &mut [Fill], slot: NonNull<Slot>) {
        // SAFETY: guaranteed by the caller.
        unsafe { self.table.remove(fill, self.hash(Slot::path(slot.as_ptr()).as_bytes()), slot) };
    }

    /// Frees the records once the writer is gone and no reader may read. An evicted reader can exist for much
    /// longer: a backup keeps it while its client stalls.
    fn free_if_abandoned(&self) {
        let mut leftovers = self.leftovers.lock().unwrap_or_else(PoisonError::into_inner);
        let abandoned = leftovers.take_if(|leftovers| !leftovers.has_readers(self));
        drop(leftovers);
        if let Some(leftovers) = abandoned {
            // SAFETY: each reader is dropped or evicted, and only the writer made new ones.
            unsafe { leftovers.free(&self.table) };
        }
    }
}

/// The stat fields that the creation or deletion of a child changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChildCounters {
    /// Raw cversion (T6).
    pub cversion: i32,
    /// Transaction of the last creation or deletion (T13).
    pub pzxid: Zxid,
}

/// The writer's handle on the store.
pub struct Znodes {
    shared: Arc<Shared>,
    /// The writer's counters for each shard of the table.
    fill: Vec<Fill>,
    retirement: Retirement,
    /// The zxid of the last [`finish`](Self::finish), up to which readers may advance.
    newest: Zxid,
    last_change: Zxid,
    count: usize,
    acl_bytes: AclBytes,
    cursor: Cursor,
    unsorted: Vec<order::Unsorted>,
}

// SAFETY: the writer's raw pointers lead to records that it alone changes; nothing in them is bound to a thread.
unsafe impl Send for Znodes {}

impl Znodes {
    /// A store that holds only a root without ACL and data, all its fields 0.
    pub fn new(hash_seed: u64, growth: Option<GrowthListener>) -> Self {
        let (table, fill) = Table::new();
        let shared = Shared {
            newest: Newest(AtomicI64::new(0)),
            recent_counts: RecentCounts::new(),
            table,
            hasher: PathHasher::new(hash_seed),
            long_values: LongValues::new(),
            epoch: AtomicU64::new(0),
            root: AtomicPtr::new(std::ptr::null_mut()),
            leftovers: Mutex::default(),
        };
        let mut znodes = Self {
            shared: Arc::new(shared),
            fill,
            retirement: Retirement::new(Heap::new(growth)),
            newest: Zxid::ZERO,
            last_change: Zxid::ZERO,
            count: 0,
            acl_bytes: AclBytes::default(),
            cursor: Cursor::default(),
            unsorted: Vec::new(),
        };
        znodes.add_root(&StatPersisted::default(), None, Some(&[]));
        znodes
    }

    fn add_root(&mut self, stat: &StatPersisted, acl: NodeAcl, data: Option<&[u8]>) {
        self.shared.long_values.note(data, || self.key(ROOT).hash);
        let heap = self.heap();
        let head = Version::allocate(heap, ALL_VIEWS, acl, MutableStat::of(stat), data);
        let root =
            Slot::allocate(heap, ROOT, std::ptr::null_mut(), Creation::loaded(stat, Owner::Nobody), head);
        self.shared.root.store(root.as_ptr(), Ordering::Release);
        self.add_to_table(self.key(ROOT).hash, root);
    }

    #[inline(always)]
    fn heap(&mut self) -> &mut Heap {
        &mut self.retirement.heap
    }

    /// The memory of the records and of the path table.
    pub fn heap_usage(&self) -> HeapUsage {
        self.retirement.heap.usage()
    }

    /// Returns the free memory of at most `regions_max` regions of 2 MiB to the kernel. Returns their number.
    pub fn release_memory(&mut self, release: Release, regions_max: usize) -> usize {
        self.heap().release(release, regions_max)
    }

    /// Number of nodes, the root counted once.
    #[inline]
    pub fn count(&self) -> usize {
        self.count
    }

    /// The memory of the ACLs that znodes have in the newest state.
    #[inline]
    pub fn acl_bytes(&self) -> u64 {
        self.acl_bytes.0
    }

    /// The pinned readers that have neither ended nor been cancelled.
    pub fn pins(&self) -> impl Iterator<Item = Pin<'_>> {
        self.retirement.readers.pins()
    }

    /// The root.
    pub fn root_mut(&mut self) -> NodeMut<'_> {
        let root = NonNull::new(self.shared.root.load(Ordering::Relaxed)).expect("there is always a root");
        NodeMut { znodes: self, slot: root }
    }

    /// An active reader at the newest state. A pinned reader stays at that view. `core` identifies the reader
    /// for [`evict`](Self::evict).
    pub fn new_reader(&mut self, is_pinned: bool, core: Option<u16>) -> ZnodeReader {
        self.sort_new_children();
        // A snapshot is loaded without transactions.
        self.shared.recent_counts.record(self.newest, self.count);
        let cell = self.retirement.readers.register(self.newest.0, &self.shared.epoch, is_pinned, core);
        ZnodeReader::new(self.shared.clone(), cell, self.newest)
    }

    /// Evicts the idle readers of a core, so that nothing is retained for them. Returns false if it has an active reader.
    pub fn evict(&self, core: u16) -> bool {
        self.retirement.readers.evict(core)
    }

    /// The oldest epoch of the active readers that belong to no core. While it stays the same, unlinked records accumulate.
    pub fn helpers_epoch(&self) -> Option<u64> {
        self.retirement.readers.helpers_epoch()
    }

    /// The number of readers, including those dropped since the writer last scanned them.
    pub fn reader_count(&self) -> usize {
        self.retirement.readers.count()
    }

    /// Reserves space in the garbage queue for the deletion of `count` znodes.
    pub fn reserve_retired(&mut self, count: usize) {
        self.retirement.reserve(count);
    }

    /// Precedes every change. Garbage collection relies on chains and queues being in zxid order.
    #[inline(always)]
    fn begin_change(&mut self, zxid: Zxid) {
        assert!(zxid >= self.last_change && zxid >= self.newest, "changes are made in zxid order");
        self.last_change = zxid;
        self.retirement.begin_change(zxid.0, self.newest.0);
    }

    /// The number of replaced or deleted records that are not freed yet.
    #[inline]
    pub fn waiting(&self) -> usize {
        self.retirement.waiting()
    }

    /// Lets readers advance to `zxid`, which must not go back. Frees a bounded number of records that nobody needs.
    #[inline]
    pub fn finish(&mut self, zxid: Zxid) {
        assert!(zxid >= self.newest, "the newest state never goes back");
        self.sort_new_children();
        self.newest = zxid;
        self.shared.recent_counts.record(zxid, self.count);
        self.shared.newest.0.store(zxid.0, Ordering::Release);
        self.retirement.after_transaction(zxid.0, &self.shared, &mut self.fill);
    }

    /// Collects garbage in at most `limit` short steps, and returns their number.
    pub fn reclaim(&mut self, limit: usize) -> usize {
        self.sort_new_children();
        self.retirement.reclaim(limit, self.newest.0, &self.shared, &mut self.fill)
    }

    /// Frees every record that nobody needs, without a limit on the work.
    pub fn settle(&mut self) {
        self.sort_new_children();
        self.retirement.settle(self.newest.0, &self.shared, &mut self.fill);
    }

    /// Sizes the table for `count` nodes, or for its current nodes if they are more. Takes linear time.
    pub fn resize_table(&mut self, count: usize) {
        for shard in (0..table::SHARDS).filter(|shard| !self.shared.table.run_of(*shard).is_empty()) {
            // SAFETY: this is the writer, with its own `fill`, and the shard has a run.
            let run = unsafe {
                self.shared.table.renew(
                    &mut self.retirement.heap,
                    &mut self.fill,
                    shard,
                    count / table::SHARDS,
                )
            };
            self.retirement.retire_run(run, &self.shared);
        }
    }

    fn add_to_table(&mut self, hash: u64, slot: NonNull<Slot>) {
        // SAFETY: this is the writer, with its own `fill`.
        let old = unsafe { self.shared.table.insert(&mut self.retirement.heap, &mut self.fill, hash, slot) };
        if let Some(run) = old {
            self.retirement.retire_run(run, &self.shared);
        }
        self.count += 1;
    }
}

impl Drop for Znodes {
    fn drop(&mut self) {
        let leftovers = Some(self.retirement.take_leftovers());
        *self.shared.leftovers.lock().unwrap_or_else(PoisonError::into_inner) = leftovers;
        self.shared.free_if_abandoned();
    }
}

/// A node of the newest state that the writer is about to change.
///
/// A change panics if its zxid is below that of an earlier change or of [`Znodes::finish`]. A change at the finished zxid itself
/// is visible at once to the readers at that view.
pub struct NodeMut<'a> {
    znodes: &'a mut Znodes,
    slot: NonNull<Slot>,
}

/// The contents of a node to create.
pub struct NewNode<'a> {
    /// The transaction that creates the node.
    pub czxid: Zxid,
    /// Its time, in milliseconds since 1970.
    pub ctime_ms: i64,
    /// The owner, which never changes.
    pub owner: Owner,
    /// The initial ACL.
    pub acl: NodeAcl,
    /// The initial data, shorter than 500 MiB.
    pub data: Option<&'a [u8]>,
}

impl<'a> NodeMut<'a> {
    /// The newest state.
    #[inline(always)]
    pub fn node(&self) -> NodeRef<'_> {
        // SAFETY: nothing is changed while `self` is borrowed.
        unsafe { NodeRef::newest(self.slot) }
    }

    /// Another node of the newest state.
    #[inline]
    pub fn find_node(&self, key: Key<'_>) -> Option<NodeRef<'_>> {
        self.znodes.node(key)
    }

    #[inline]
    fn slot(&self) -> &Slot {
        // SAFETY: a slot that is linked is valid, and the writer is borrowed.
        unsafe { self.slot.as_ref() }
    }

    /// Replaces the data, from `zxid` on.
    #[inline(always)]
    pub fn set_data(&mut self, zxid: Zxid, mtime_ms: i64, version: i32, data: Option<&[u8]>) {
        self.znodes.begin_change(zxid);
        let head = self.slot().head();
        // SAFETY: the head of a chain is valid.
        let (acl, aversion) = unsafe { (Version::node_acl(head), Version::mutable_stat(head).aversion) };
        let changed = MutableStat { mzxid: zxid.0, mtime_ms, version, aversion };
        self.push_version(zxid, acl, changed, data);
    }

    /// Replaces the data and nothing else of the stat, from `zxid` on. For nodes that the server maintains.
    pub fn rewrite_data(&mut self, zxid: Zxid, data: &[u8]) {
        self.znodes.begin_change(zxid);
        let head = self.slot().head();
        // SAFETY: the head of a chain is valid.
        let (acl, changed) = unsafe { (Version::node_acl(head), Version::mutable_stat(head)) };
        self.push_version(zxid, acl, changed, Some(data));
    }

    /// Replaces the data, mtime and mzxid of a system node, from the view `appears` on.
    /// The version of such a node is always -1.
    pub fn set_system_data(&mut self, appears: Zxid, mzxid: Zxid, mtime_ms: i64, data: &[u8]) {
        self.znodes.begin_change(appears);
        let head = self.slot().head();
        // SAFETY: the head of a chain is valid.
        let (acl, aversion) = unsafe { (Version::node_acl(head), Version::mutable_stat(head).aversion) };
        let changed = MutableStat { mzxid: mzxid.0, mtime_ms, version: -1, aversion };
        self.push_version(appears, acl, changed, Some(data));
    }

    /// Replaces the ACL, from `zxid` on.
    pub fn set_acl(&mut self, zxid: Zxid, aversion: i32, acl: NodeAcl) {
        self.znodes.begin_change(zxid);
        self.uncount_acl();
        self.znodes.acl_bytes.add(acl.as_deref());
        let head = self.slot().head();
        // SAFETY: the head of a chain is valid, and stays so until the new one is in front of it.
        let (changed, data) = unsafe { (Version::mutable_stat(head), Version::data(head)) };
        self.push_version(zxid, acl, MutableStat { aversion, ..changed }, data);
    }

    #[inline]
    fn uncount_acl(&mut self) {
        // SAFETY: the head of a chain is valid.
        self.znodes.acl_bytes.remove(unsafe { Version::acl_list(self.slot().head()) });
    }

    #[inline(always)]
    fn push_version(&mut self, zxid: Zxid, acl: NodeAcl, changed: MutableStat, data: Option<&[u8]>) {
        self.znodes.shared.long_values.note(data, || self.znodes.key(self.node().path()).hash);
        let version = Version::allocate(self.znodes.heap(), zxid.0, acl, changed, data);
        let older = self.slot().push_version(version);
        self.znodes.retirement.retire_version(self.slot, older, version);
    }

    /// Replaces cversion and pzxid, from `zxid` on.
    pub fn set_counters(&mut self, zxid: Zxid, counters: ChildCounters) {
        self.znodes.begin_change(zxid);
        let count = self.node().num_children();
        self.push_child_stat(self.slot, zxid.0, counters, count);
    }

    fn push_child_stat(&mut self, slot: NonNull<Slot>, zxid: i64, counters: ChildCounters, count: i32) {
        // SAFETY: the slot is this node's or its parent's: linked, so valid. No view is above the newest state.
        if zxid > self.znodes.newest.0 && unsafe { slot.as_ref().amend_child_stat(zxid, counters, count) } {
            return;
        }
        let child_stat = ChildStat {
            zxid,
            older: AtomicPtr::default(),
            cversion: counters.cversion,
            children: count,
            pzxid: counters.pzxid.0,
        };
        // SAFETY: the slot is this node's or its parent's: linked, so valid.
        let (older, child_stat) = unsafe { slot.as_ref() }.push_child_stat(self.znodes.heap(), child_stat);
        if !older.is_null() {
            self.znodes.retirement.retire_child_stat(slot, older, child_stat);
        }
    }

    /// Creates a child, from `new_node.czxid` on, and gives this node new counters. The child must not exist.
    pub fn create_child(
        &mut self,
        key: Key<'_>,
        new_node: NewNode<'_>,
        counters: ChildCounters,
    ) -> NodeRef<'_> {
        self.znodes.begin_change(new_node.czxid);
        let zxid = new_node.czxid;
        self.znodes.retirement.note_allocated(key.path.len() + new_node.data.map_or(0, <[u8]>::len));
        self.znodes.acl_bytes.add(new_node.acl.as_deref());
        let NewNode { czxid, ctime_ms, owner, acl, data } = new_node;
        self.znodes.shared.long_values.note(data, || key.hash);
        let heap = self.znodes.heap();
        let head = Version::allocate(heap, zxid.0, acl, MutableStat::initial(czxid, ctime_ms), data);
        let creation = Creation { czxid, ctime_ms, owner, is_loaded: false };
        let child = Slot::allocate(heap, key.path, self.slot.as_ptr(), creation, head);
        let count = self.node().num_children() + 1;
        self.push_child_stat(self.slot, zxid.0, counters, count);
        self.link(key.hash, child);
        // SAFETY: just linked.
        unsafe { NodeRef::newest(child) }
    }

    /// Adds a child from a snapshot, with its stored stat and visible to every view. Call this only while the
    /// tree is being loaded. The child must not exist.
    pub fn load_child(
        &mut self,
        key: Key<'_>,
        stat: &StatPersisted,
        owner: Owner,
        acl: NodeAcl,
        data: Option<&[u8]>,
    ) -> NodeMut<'_> {
        self.count_loaded_child();
        self.znodes.acl_bytes.add(acl.as_deref());
        self.znodes.shared.long_values.note(data, || key.hash);
        let heap = self.znodes.heap();
        let head = Version::allocate(heap, ALL_VIEWS, acl, MutableStat::of(stat), data);
        let child = Slot::allocate(heap, key.path, self.slot.as_ptr(), Creation::loaded(stat, owner), head);
        self.link(key.hash, child);
        let mut child = NodeMut { znodes: self.znodes, slot: child };
        child.load_counters(stat);
        child
    }

    /// Counts one more child of a node that is being loaded.
    fn count_loaded_child(&mut self) {
        assert!(self.znodes.reader_count() == 0, "nobody reads a tree that is being built");
        let slot = self.slot();
        assert!(slot.visible_from() == ALL_VIEWS, "the parent of a loaded node is loaded too");
        let child_stat = slot.child_stat_head();
        if child_stat.is_null() {
            let counters = ChildCounters { cversion: 0, pzxid: slot.czxid() };
            self.push_child_stat(self.slot, ALL_VIEWS, counters, 1);
        } else {
            // SAFETY: there is no reader, so only the writer can reach the record.
            unsafe { (*child_stat).children += 1 };
        }
    }

    /// Sets the cversion and pzxid of a loaded node.
    fn load_counters(&mut self, stat: &StatPersisted) {
        let slot = self.slot();
        if stat.cversion != 0 || stat.pzxid != slot.czxid() {
            let counters = ChildCounters { cversion: stat.cversion, pzxid: stat.pzxid };
            self.push_child_stat(self.slot, ALL_VIEWS, counters, 0);
        }
    }

    /// Replaces the root with a snapshot's. Panics unless the store is empty and has no readers.
    pub fn load_root(mut self, stat: &StatPersisted, acl: NodeAcl, data: Option<&[u8]>) {
        self.uncount_acl();
        self.znodes.acl_bytes.add(acl.as_deref());
        let znodes = self.znodes;
        assert!(znodes.count == 1, "the root comes first");
        assert!(znodes.waiting() == 0, "no retired record refers to the old root");
        assert!(znodes.reader_count() == 0, "nobody reads a tree that is being built");
        let old = self.slot;
        let key = znodes.key(ROOT);
        // SAFETY: this is the writer, and no reader, child or retired record refers to the old root.
        unsafe {
            znodes.shared.table.remove(&mut znodes.fill, key.hash, old);
            Slot::free(znodes.heap(), old.as_ptr());
        }
        znodes.count = 0;
        znodes.add_root(stat, acl, data);
        znodes.root_mut().load_counters(stat);
    }

    fn link(&mut self, hash: u64, child: NonNull<Slot>) {
        // SAFETY: the child is new and its parent is this slot, which is linked.
        unsafe {
            let previous = self.slot().link_child(child);
            if !previous.is_null() {
                self.znodes.note_appended(self.slot, previous, child.as_ptr());
            }
        }
        self.znodes.add_to_table(hash, child);
    }

    /// Deletes the node, from `zxid` on, and gives its parent a new pzxid. It has no children and is not the root.
    pub fn delete(mut self, zxid: Zxid, parent_counters: ChildCounters) {
        self.znodes.begin_change(zxid);
        assert!(self.node().num_children() == 0, "only a node without children is deleted");
        let parent = NonNull::new(self.slot().parent()).expect("the root is never deleted");
        assert!(!self.slot().is_deleted());
        // SAFETY: a parent is valid while its child is linked.
        let count = unsafe { NodeRef::newest(parent) }.num_children() - 1;
        self.push_child_stat(parent, zxid.0, parent_counters, count);
        self.uncount_acl();
        self.slot().mark_deleted(zxid);
        self.znodes.count -= 1;
        let is_in_table = self.slot().visible_from() != zxid.0;
        if !is_in_table {
            // No view sees the node, so remove it now. A multi may create and delete one path 15,000 times,
            // and each lookup would otherwise probe all those slots.
            // SAFETY: this is the writer, and the slot is in the table.
            unsafe { self.znodes.shared.remove_from_table(&mut self.znodes.fill, self.slot) };
        }
        self.znodes.retirement.retire_slot(self.slot, is_in_table);
    }
}
