//! Compaction: the writer copies records out of sparse parts of the heap while readers continue.
//!
//! A copy replaces its original in every link. The original is freed like any unlinked record, once every
//! reader has passed a *quiescent point*, at which it holds no references. No view changes, so compaction
//! needs no zxid. [`crate::records`] describes the records: slots, versions and child stats.
//!
//! # Why a reader may stay on an original
//! A reader that reaches an original has been active since before the move, and its view is not newer than the move: a newer view
//! is acquired after the links were changed. The original is frozen, but later changes are invisible to that view anyway. Each
//! record that the original points to was linked at the move. It is freed either after that reader's next quiescent point, or
//! once all views have passed a later transaction, which that reader can publish only at a quiescent point.
//!
//! # What is not moved
//! The queues of [`crate::retired`] point to deleted slots, and to slots and records whose older versions wait. These znodes are
//! skipped, as are the root and the slots of parents with more than [`CHILDREN_MAX`] children.

use crate::{
    AclList, NodeRef, Znodes,
    cache_lines::{prefetch, prefetch_rest},
    heap::Heap,
    records::Slot,
    retired::Unlinked,
    table::SHARDS,
    version::Version,
};
use std::{ptr::NonNull, sync::Arc};

/// Moving a slot writes to each child. Larger parents are too few to keep much memory from being freed.
const CHILDREN_MAX: usize = 1024;

/// Compaction pauses while this many bytes of originals wait for the readers.
const WAITING_BYTES_MAX: usize = 1 << 20;

/// Copying this many bytes counts as one step, like visiting one entry of the table.
const BYTES_PER_STEP: usize = 512;

/// The slot of the entry this far ahead is prefetched.
const PREFETCHED_AHEAD: usize = 16;

/// The result of one call of [`Znodes::compact`].
#[derive(Clone, Copy, Default, Debug)]
pub struct Compacted {
    /// The work done. 0 while compaction waits for readers.
    pub steps: usize,
    /// The bytes of the records and ACLs that were moved.
    pub bytes: usize,
    /// A pass over the store has ended. The next call begins another.
    pub is_pass_over: bool,
}

/// The position of the current pass.
#[derive(Default)]
pub(crate) struct Cursor {
    shard: usize,
    entry: usize,
    /// The size of the originals that are not freed yet.
    waiting_bytes: usize,
    last_move_epoch: u64,
    /// [`Znodes::defragment`] has visited all znodes, and waits until the last originals are freed.
    is_ending: bool,
    /// This pass also moves every ACL.
    moves_acls: bool,
    /// The copies of ACLs that the owner of the store has not taken yet.
    moved_acls: Vec<Arc<AclList>>,
}

impl Znodes {
    /// Begins a pass of [`defragment`](Self::defragment), if that can free at least `bytes_min` bytes.
    pub fn begin_defragment(&mut self, bytes_min: u64) -> bool {
        let Cursor { waiting_bytes, last_move_epoch, .. } = self.cursor;
        self.cursor = Cursor { waiting_bytes, last_move_epoch, ..Cursor::default() };
        let is_worthwhile = self.heap().begin_drain() as u64 >= bytes_min;
        if !is_worthwhile {
            self.heap().end_drain();
        }
        is_worthwhile
    }

    /// Sets whether the rest of the current pass moves every ACL too. The allocator packs the copies densely.
    pub fn set_moving_acls(&mut self, moves_acls: bool) {
        self.cursor.moves_acls = moves_acls;
    }

    /// Whether the current pass moves ACLs.
    pub const fn is_moving_acls(&self) -> bool {
        self.cursor.moves_acls
    }

    /// The copies of the ACLs that were moved since the last call. New znodes should get these.
    pub fn take_moved_acls(&mut self) -> impl Iterator<Item = Arc<AclList>> {
        self.cursor.moved_acls.drain(..)
    }

    /// Like [`compact`](Self::compact), for the records that the heap chose when the pass began. The pass
    /// ends only when their originals are freed, so that no new record is allocated beside them.
    pub fn defragment(&mut self, steps_max: usize, moved: impl FnMut(NodeRef<'_>)) -> Compacted {
        let mut done = Compacted::default();
        if !self.cursor.is_ending {
            done = self.continue_pass(steps_max, |heap, address| heap.is_draining(address), moved);
            self.cursor.is_ending = done.is_pass_over;
        }
        done.is_pass_over = self.cursor.is_ending && self.retirement.has_freed(self.cursor.last_move_epoch);
        if done.is_pass_over {
            self.cursor.is_ending = false;
            self.heap().end_drain();
        }
        done
    }

    /// Continues the pass over all znodes for about `steps_max` short steps, and moves each record whose
    /// address `is_misplaced`. Calls `moved` for each znode whose slot has moved. [`reclaim`](Self::reclaim)
    /// frees the originals.
    pub fn compact(
        &mut self,
        steps_max: usize,
        mut is_misplaced: impl FnMut(usize) -> bool,
        moved: impl FnMut(NodeRef<'_>),
    ) -> Compacted {
        self.continue_pass(steps_max, |_, address| is_misplaced(address), moved)
    }

    fn continue_pass(
        &mut self,
        steps_max: usize,
        mut is_misplaced: impl FnMut(&Heap, usize) -> bool,
        mut moved: impl FnMut(NodeRef<'_>),
    ) -> Compacted {
        self.sort_new_children();
        let mut done = Compacted::default();
        if self.retirement.has_freed(self.cursor.last_move_epoch) {
            self.cursor.waiting_bytes = 0;
        }
        while done.steps + done.bytes / BYTES_PER_STEP < steps_max
            && self.cursor.waiting_bytes + done.bytes < WAITING_BYTES_MAX
            && !done.is_pass_over
        {
            done.steps += 1;
            let Cursor { shard, entry, .. } = self.cursor;
            self.cursor.entry += 1;
            // SAFETY: this is the writer.
            if let Some(Some(ahead)) = unsafe { self.shared.table.slot_at(shard, entry + PREFETCHED_AHEAD) } {
                prefetch(ahead.as_ptr());
                prefetch_rest(ahead.as_ptr(), size_of::<Slot>());
            }
            // SAFETY: this is the writer.
            match unsafe { self.shared.table.slot_at(shard, entry) } {
                Some(Some(slot)) => {
                    if let Some(copy) = self.move_records(slot, &mut is_misplaced, &mut done) {
                        // SAFETY: this is the writer, and the copy has the path of the slot at this entry.
                        unsafe { self.shared.table.replace_at(&mut self.fill, shard, entry, copy) };
                        self.retirement.retire_unlinked(Unlinked::MovedSlot(slot), &self.shared);
                        // SAFETY: the copy is linked and not deleted, and nothing is freed during the call.
                        moved(unsafe { NodeRef::newest(copy) });
                    }
                }
                Some(None) => {}
                None => {
                    self.move_run(shard, &mut is_misplaced, &mut done);
                    (self.cursor.shard, self.cursor.entry) = ((shard + 1) % SHARDS, 0);
                    done.is_pass_over = self.cursor.shard == 0;
                    self.cursor.moves_acls &= !done.is_pass_over;
                }
            }
        }
        if done.bytes > 0 {
            self.cursor.waiting_bytes += done.bytes;
            self.cursor.last_move_epoch = self.shared.current_epoch();
        }
        Compacted { steps: done.steps + done.bytes / BYTES_PER_STEP, ..done }
    }

    /// Moves the misplaced records of a slot. If the slot itself moves, returns the copy, which the caller
    /// must put into the table.
    fn move_records(
        &mut self,
        pointer: NonNull<Slot>,
        is_misplaced: &mut impl FnMut(&Heap, usize) -> bool,
        done: &mut Compacted,
    ) -> Option<NonNull<Slot>> {
        // SAFETY: a slot in the table is valid, and nothing is freed here.
        let slot = unsafe { pointer.as_ref() };
        let heap = &self.retirement.heap;
        let child_stat = slot.child_stat_head();
        // SAFETY: the head of a chain is valid.
        let list = if self.cursor.moves_acls { unsafe { Version::acl_list(slot.head()) } } else { None };
        let moved_list = list.filter(|list| list.is_movable());
        let moves_version = moved_list.is_some() || is_misplaced(heap, slot.head().addr());
        let moves_child_stat = !child_stat.is_null() && is_misplaced(heap, child_stat.addr());
        let moves_slot = !slot.parent().is_null() && is_misplaced(heap, pointer.addr().get());
        // The check of the history comes last, because it reads the version: a cache miss.
        if !(moves_version || moves_child_stat || moves_slot)
            || slot.is_deleted()
            || !self.retirement.has_released_history_of(slot)
        {
            return None;
        }
        if moves_version {
            let acl = match moved_list {
                Some(list) => {
                    done.bytes += list.uncopied_bytes();
                    Some(list.moved(&mut self.cursor.moved_acls))
                }
                // SAFETY: the head of a chain is valid.
                None => unsafe { Version::node_acl(slot.head()) },
            };
            // SAFETY: this is the writer, and no retired record names the head as its successor.
            let (original, bytes) = unsafe { slot.move_version(self.heap(), acl) };
            self.retirement.retire_unlinked(Unlinked::Version(original), &self.shared);
            done.bytes += bytes;
        }
        if moves_child_stat {
            // SAFETY: as for the version, and there is a child stat.
            let (original, bytes) = unsafe { slot.move_child_stat(self.heap()) };
            self.retirement.retire_unlinked(Unlinked::ChildStat(original), &self.shared);
            done.bytes += bytes;
        }
        if !moves_slot {
            return None;
        }
        // SAFETY: this is the writer. The list includes the deleted children that are still linked.
        let children = unsafe { slot.linked_children() }.take(CHILDREN_MAX + 1).count();
        done.steps += children;
        (children <= CHILDREN_MAX).then(|| {
            done.bytes += slot.bytes();
            // SAFETY: this is the writer. The slot is linked, is not the root, and no retired record names it.
            unsafe { Slot::move_linked(self.heap(), pointer) }
        })
    }

    /// Moves the array of a shard of the path table, if it is misplaced.
    fn move_run(
        &mut self,
        shard: usize,
        is_misplaced: &mut impl FnMut(&Heap, usize) -> bool,
        done: &mut Compacted,
    ) {
        let run = self.shared.table.run_of(shard);
        if !run.is_empty() && is_misplaced(self.heap(), run.addr()) {
            done.bytes += run.len() * size_of::<u64>();
            // SAFETY: this is the writer, with its own `fill`, and the shard has a run.
            let original =
                unsafe { self.shared.table.renew(&mut self.retirement.heap, &mut self.fill, shard, 0) };
            self.retirement.retire_run(original, &self.shared);
        }
    }
}
