//! Garbage collection: when superseded versions and deleted slots are unlinked and freed.
//!
//! A superseded or deleted record is *retired*, and visible to the views `from..until`. Once every unpinned
//! reader has reached `until`, the record is *examined*: it is *kept* if a pinned reader (a *pin*) sees it,
//! and *released* otherwise. A released record that a reader may still traverse is unlinked first, and freed
//! after every reader has passed a quiescent point (see [`crate::protocol`]).
//!
//! # The order rule
//! **A record is released only if every record retired before it has been released or is visible to a current pin.**
//! So records are examined in order, and when a pin ends, the examination goes back to the first record that it could see.
//!
//! Releasing a record writes to its container: a slot's parent, or a version's slot. The container is retired later, and
//! every view that sees the record sees the container. By the rule, the container is therefore released after the record.
//!
//! Without the rule: 1. A backup pins view 10. 2. `/a` and `/a/b` are created, and a snapshot pins view 20. 3. `/a/b` is
//! deleted, and kept for the snapshot. 4. The snapshot ends. 5. `/a` is deleted and freed. 6. The backup ends, and unlinking
//! `/a/b` writes to the freed `/a`.
//!
//! # Passed versions
//! A snapshot reads each znode once. A version is released although a pin sees it, if that pin has passed its
//! znode and no other pin is old enough to see it. Its chain then ends before it. By the order rule, an
//! older version is left only if it is kept for the same pin, and that is later freed without unlinking.
//!
//! # Bounds
//! A pin retains only the tree at its view, however many writes and other pins it outlasts. Each transaction does collection
//! work in proportion to what it retires and allocates. An idle writer does the rest ([`Retirement::reclaim`]).

use crate::{
    Shared,
    cache_lines::{prefetch, prefetch_next_write, prefetch_rest},
    chunked::ChunkedQueue,
    heap::Heap,
    prefetch::prefetch_header,
    protocol::ReaderList,
    records::{Chained, ChildStat, NEWEST, Slot},
    table::{Fill, OldRun, Table},
    version::Version,
};
use std::{
    collections::VecDeque,
    num::NonZeroU32,
    ptr::{self, NonNull},
    sync::atomic::Ordering,
};

/// Retired records, or transactions that retire none, between two scans of the readers. A scan fetches one cache line per core.
const SCAN_INTERVAL: usize = 64;
/// Retired records, or transactions, between two rounds of freeing. Starting a round costs as much as freeing
/// two.
const FREED_TOGETHER: usize = 16;
/// The queues that a record can pass before it is freed: retired, kept, unlinked. Work is counted in *moves*
/// of one record out of a queue.
const QUEUES: usize = 3;
/// Additional moves between queues per transaction. They reduce a backlog, and pay for examining records again.
const EXTRA_MOVES: usize = 5;
/// Bytes of new paths and data for which a transaction makes one more move: less than the smallest record takes.
const BYTES_PER_MOVE: usize = 64;
/// This many bytes of new paths and data count as one record towards the next scan, so that large values are
/// freed early.
const BYTES_PER_SCAN_STEP: usize = 4096;
/// Entries that an empty queue keeps memory for.
const QUEUE_CAPACITY_KEPT: usize = 1 << 14;
/// Records that are prefetched together. They were last touched when they were retired, long ago.
const PREFETCHED_TOGETHER: usize = 16;

/// A record that was superseded or deleted. It is valid until it is released.
struct Retired {
    /// The first view that cannot hold a reference to the record.
    until: i64,
    /// The deleted slot, or the slot whose chain holds the record.
    slot: NonNull<Slot>,
    record: Record,
}

// The tree's memory estimate assumes this size.
const _: () = assert!(size_of::<Retired>() == 40);

enum Record {
    /// With [`Version::bytes_if_acl_open`], so that the version can be freed without a cache miss.
    Version(Superseded<Version>, Option<NonZeroU32>),
    ChildStat(Superseded<ChildStat>),
    Slot {
        is_in_table: bool,
    },
}

struct Superseded<T> {
    record: *mut T,
    /// The next newer record, which saves a search of the chain. Cleared when the record is kept, because the successor may
    /// then be freed first.
    successor: Option<NonNull<T>>,
}

impl<T: Chained> Superseded<T> {
    /// Removes the record from the chain that starts at `head`. With `ends_chain`, its link is not copied:
    /// that may dangle, and a reader that has passed the record could follow it.
    ///
    /// # Safety
    /// Called once, by the writer. The chain is valid from `head` to the record.
    unsafe fn unlink(&self, head: *mut T, ends_chain: bool) {
        let mut newer = self.successor.map_or(head, NonNull::as_ptr);
        // SAFETY: guaranteed by the caller. A successor is examined after its record, so it is still in the chain.
        unsafe {
            while (*newer).older().load(Ordering::Relaxed) != self.record {
                newer = (*newer).older().load(Ordering::Relaxed);
            }
            let older =
                if ends_chain { ptr::null_mut() } else { (*self.record).older().load(Ordering::Relaxed) };
            (*newer).older().store(older, Ordering::Release);
        }
    }
}

impl Retired {
    /// The first view that sees the record.
    #[inline]
    fn first_view(&self) -> i64 {
        // SAFETY: the record has not been released.
        unsafe {
            match &self.record {
                Record::Version(version, _) => (*version.record).zxid(),
                Record::ChildStat(child_stat) => (*child_stat.record).zxid,
                Record::Slot { .. } => self.slot.as_ref().visible_from(),
            }
        }
    }

    #[inline]
    fn is_pinned(&self, readers: &ReaderList) -> bool {
        readers.pin_below(self.until).is_some_and(|pin| self.first_view() <= pin)
    }

    /// The record, if it is a version that its only pin has passed.
    #[inline]
    fn passed_version(&self, readers: &ReaderList) -> Option<&Superseded<Version>> {
        let Record::Version(version, _) = &self.record else { return None };
        let pin_id = readers.only_pin_below(self.until)?;
        // SAFETY: the slot is valid by the order rule.
        unsafe { self.slot.as_ref() }.is_passed_by(pin_id).then_some(version)
    }

    /// Adds the record's memory to the pins that see it if `sign` is 1, or subtracts it if `sign` is -1.
    fn charge(&self, readers: &ReaderList, sign: i64) {
        // SAFETY: the record has not been released, and a deleted slot owns its newest version.
        let bytes = unsafe {
            let of_version = |version: *const Version| {
                (*version).bytes() + Version::acl_list(version).map_or(0, |list| list.unused_bytes() as usize)
            };
            match &self.record {
                Record::Version(version, _) => of_version(version.record),
                Record::ChildStat(_) => size_of::<ChildStat>(),
                Record::Slot { .. } => self.slot.as_ref().bytes() + of_version(self.slot.as_ref().head()),
            }
        };
        readers.charge(self.first_view()..self.until, sign * (bytes + size_of::<Self>()) as i64);
    }

    fn without_successor(mut self) -> Self {
        match &mut self.record {
            Record::Version(version, _) => version.successor = None,
            Record::ChildStat(child_stat) => child_stat.successor = None,
            Record::Slot { .. } => {}
        }
        self
    }

    /// Prefetches the memory that examining and releasing the record will touch.
    #[inline(always)]
    fn prefetch(&self, has_pins: bool) {
        match &self.record {
            Record::Version(version, _) if has_pins => {
                prefetch_header(version.record);
                prefetch(self.slot.as_ptr());
                prefetch_rest(self.slot.as_ptr(), size_of::<Slot>());
                version.successor.inspect(|successor| prefetch(successor.as_ptr()));
            }
            Record::Version(_, Some(_)) => {}
            Record::Version(version, None) => prefetch_header(version.record),
            Record::ChildStat(child_stat) => prefetch(child_stat.record),
            Record::Slot { .. } => prefetch(self.slot.as_ptr()),
        }
    }
}

/// A record that is unlinked and waits for the readers' next quiescent point.
pub(crate) enum Unlinked {
    Version(*mut Version),
    ChildStat(*mut ChildStat),
    Slot(NonNull<Slot>),
    /// The original of a slot that compaction has copied. It owns no records.
    MovedSlot(NonNull<Slot>),
    Run(OldRun),
}

/// The writer's queues of garbage. `kept` followed by `retired` is in the order of retirement, and so of `until`.
pub(crate) struct Retirement {
    pub(crate) readers: ReaderList,
    /// Holds all records, and takes the garbage back.
    pub(crate) heap: Heap,
    /// Records that a pinned reader saw when they were examined.
    kept: ChunkedQueue<Retired>,
    /// Records to be examined.
    retired: VecDeque<Retired>,
    /// With the epoch in which they were unlinked, in that order.
    unlinked: VecDeque<(u64, Unlinked)>,
    /// Kept records with an `until` above this view must be examined again; `i64::MAX` if there are none.
    ended_pin: i64,
    /// The `until` of the records that the current change retires.
    until: i64,
    /// The value of `waiting()` after the last round of freeing.
    waiting_after_round: usize,
    /// The number of transactions since that round.
    transactions: usize,
    records_before_scan: usize,
    /// Bytes of paths and data that were allocated since the last round of freeing.
    allocated_bytes: usize,
}

impl Retirement {
    pub(crate) fn new(heap: Heap) -> Self {
        Self {
            heap,
            readers: ReaderList::new(),
            kept: ChunkedQueue::new(),
            retired: VecDeque::new(),
            unlinked: VecDeque::new(),
            ended_pin: i64::MAX,
            until: i64::MIN,
            waiting_after_round: 0,
            transactions: 0,
            records_before_scan: SCAN_INTERVAL,
            allocated_bytes: 0,
        }
    }

    /// The number of records that are retired, kept or unlinked.
    #[inline]
    pub(crate) fn waiting(&self) -> usize {
        self.retired.len() + self.kept.len() + self.unlinked.len()
    }

    #[inline]
    pub(crate) fn note_allocated(&mut self, bytes: usize) {
        self.allocated_bytes += bytes;
    }

    pub(crate) fn reserve(&mut self, count: usize) {
        if count > QUEUE_CAPACITY_KEPT {
            self.retired.reserve_exact(count + QUEUE_CAPACITY_KEPT);
        }
    }

    /// Starts a change that is visible from `zxid` on, which is at least `newest` and the zxid of every earlier change.
    #[inline(always)]
    pub(crate) fn begin_change(&mut self, zxid: i64, newest: i64) {
        self.until = if zxid > newest {
            zxid
        } else {
            // A reader may already be at `zxid`, and hold a reference to the record that this change replaces.
            self.until.max(zxid.saturating_add(i64::from(self.readers.count() > 0)))
        };
    }

    #[inline(always)]
    pub(crate) fn retire_version(
        &mut self,
        slot: NonNull<Slot>,
        record: *mut Version,
        successor: NonNull<Version>,
    ) {
        // SAFETY: the successor is linked, so it is valid.
        self.allocated_bytes += unsafe { successor.as_ref() }.data_bytes();
        // SAFETY: the record was the head until now.
        let bytes_if_acl_open = unsafe { (*record).bytes_if_acl_open() };
        let record = Record::Version(Superseded { record, successor: Some(successor) }, bytes_if_acl_open);
        let entry = self.retired.push_back_mut(Retired { until: self.until, slot, record });
        prefetch_next_write(entry);
    }

    #[inline]
    pub(crate) fn retire_child_stat(
        &mut self,
        slot: NonNull<Slot>,
        record: *mut ChildStat,
        successor: *mut ChildStat,
    ) {
        let record = Record::ChildStat(Superseded { record, successor: NonNull::new(successor) });
        self.retired.push_back(Retired { until: self.until, slot, record });
    }

    #[inline]
    pub(crate) fn retire_slot(&mut self, slot: NonNull<Slot>, is_in_table: bool) {
        self.retired.push_back(Retired { until: self.until, slot, record: Record::Slot { is_in_table } });
    }

    pub(crate) fn retire_run(&mut self, run: OldRun, shared: &Shared) {
        if self.readers.count() == 0 {
            // While a snapshot is loaded, the old runs would add up to 4 times the table.
            // SAFETY: the writer has removed the run from the table, and there is no reader.
            unsafe { Table::free(&mut self.heap, run) };
            return;
        }
        self.retire_unlinked(Unlinked::Run(run), shared);
    }

    /// Frees a record that no link leads to any more, after the readers' next quiescent point.
    #[inline]
    pub(crate) fn retire_unlinked(&mut self, record: Unlinked, shared: &Shared) {
        self.unlinked.push_back((shared.current_epoch(), record));
    }

    /// Whether all records that were unlinked through this epoch are freed.
    pub(crate) fn has_freed(&self, epoch: u64) -> bool {
        self.unlinked.front().is_none_or(|(oldest, _)| *oldest > epoch)
    }

    /// Whether no retired record belongs to the chains of this linked slot. It may return false needlessly.
    ///
    /// An older record is reachable from the head until it is released, and its `until` is at most the head's zxid + 1. The queues
    /// are in the order of `until`.
    pub(crate) fn has_released_history_of(&self, slot: &Slot) -> bool {
        let oldest = self.kept.iter().next().or(self.retired.front()).map(|oldest| oldest.until);
        let is_history_released = |has_older: bool, zxid: i64| {
            !has_older || oldest.is_none_or(|until| zxid.saturating_add(1) < until)
        };
        // SAFETY: the heads of a linked slot's chains are valid.
        let (version, child_stat) = unsafe { (&*slot.head(), slot.child_stat_head().as_ref()) };
        is_history_released(!version.older().load(Ordering::Relaxed).is_null(), version.zxid())
            && child_stat.is_none_or(|head| {
                is_history_released(!head.older().load(Ordering::Relaxed).is_null(), head.zxid)
            })
    }

    /// Called after each transaction: frees in proportion to what it retired. `newest` is its zxid.
    #[inline]
    pub(crate) fn after_transaction(&mut self, newest: i64, shared: &Shared, fill: &mut [Fill]) {
        self.transactions += 1;
        let retired = (self.waiting() - self.waiting_after_round).max(self.transactions);
        if retired + self.allocated_bytes / BYTES_PER_SCAN_STEP >= FREED_TOGETHER {
            self.collect(retired, newest, shared, fill);
        }
    }

    fn collect(&mut self, retired: usize, newest: i64, shared: &Shared, fill: &mut [Fill]) {
        let allocated = std::mem::take(&mut self.allocated_bytes);
        self.records_before_scan =
            self.records_before_scan.saturating_sub(retired + allocated / BYTES_PER_SCAN_STEP);
        if self.records_before_scan == 0 {
            self.records_before_scan = SCAN_INTERVAL;
            self.scan(newest, shared);
        }
        let count = std::mem::take(&mut self.transactions);
        self.free_some(QUEUES * retired + allocated / BYTES_PER_MOVE + EXTRA_MOVES * count, shared, fill);
    }

    /// Makes at most `limit` moves between queues, and returns their number.
    pub(crate) fn reclaim(&mut self, limit: usize, newest: i64, shared: &Shared, fill: &mut [Fill]) -> usize {
        self.scan(newest, shared);
        let moves = self.free_some(limit, shared, fill);
        if self.waiting() < QUEUE_CAPACITY_KEPT / 2 {
            self.retired.shrink_to(QUEUE_CAPACITY_KEPT);
            self.unlinked.shrink_to(QUEUE_CAPACITY_KEPT);
        }
        moves
    }

    /// Frees everything that can be freed now, without a limit on the work.
    pub(crate) fn settle(&mut self, newest: i64, shared: &Shared, fill: &mut [Fill]) {
        for _ in 0..QUEUES {
            self.reclaim(usize::MAX, newest, shared, fill);
        }
    }

    fn scan(&mut self, newest: i64, shared: &Shared) {
        // The writer itself reads at `NEWEST`.
        let ended_pin = self.readers.scan(newest.min(NEWEST), &shared.epoch, !self.unlinked.is_empty());
        self.ended_pin = self.ended_pin.min(ended_pin);
    }

    /// Makes at most `limit` moves, and returns their number. A loop runs only if the loops before it have finished.
    fn free_some(&mut self, limit: usize, shared: &Shared, fill: &mut [Fill]) -> usize {
        let mut left = limit;
        let has_pins = self.readers.pin_below(i64::MAX).is_some();
        while left > 0
            && let Some((_, unlinked)) =
                self.unlinked.pop_front_if(|(epoch, _)| *epoch < self.readers.epoch_floor())
        {
            left -= 1;
            // SAFETY: it was unlinked in an epoch that every reader has left at a quiescent point.
            unsafe { unlinked.free(&mut self.heap) };
        }
        // The oldest record always meets the order rule. When the only pin ends, this loop releases all of `kept`.
        while left > 0
            && let Some(oldest) = self.kept.pop_front_if(|oldest| !oldest.is_pinned(&self.readers))
        {
            left -= 1;
            if self.kept.len().is_multiple_of(PREFETCHED_TOGETHER) {
                self.kept.iter().take(PREFETCHED_TOGETHER).for_each(|next| next.prefetch(has_pins));
            }
            self.release(oldest, shared, fill);
        }
        while left > 0 {
            let Some(last) = self.kept.pop_back_if(|last| last.until > self.ended_pin) else {
                self.ended_pin = i64::MAX;
                break;
            };
            left -= 1;
            last.charge(&self.readers, -1);
            self.retired.push_front(last);
        }
        if !has_pins {
            left -= self.free_plain_versions(left);
        }
        while left > 0
            && let Some(next) = self.retired.pop_front_if(|next| next.until <= self.readers.view_floor())
        {
            left -= 1;
            if self.retired.len().is_multiple_of(PREFETCHED_TOGETHER) {
                self.retired.iter().take(PREFETCHED_TOGETHER).for_each(|next| next.prefetch(has_pins));
            }
            if !next.is_pinned(&self.readers) {
                self.release(next, shared, fill);
            } else if let Some(version) = next.passed_version(&self.readers) {
                // SAFETY: the slot is valid by the order rule; for its chain, see "Passed versions" above.
                unsafe { version.unlink(next.slot.as_ref().head(), true) };
                self.retire_unlinked(Unlinked::Version(version.record), shared);
            } else {
                next.charge(&self.readers, 1);
                self.kept.push_back(next.without_successor());
            }
        }
        self.waiting_after_round = self.waiting();
        limit - left
    }

    /// Frees up to `limit` of the oldest retired records, as long as they are versions with the open ACL that
    /// no view sees. Returns their number. No pin may exist, and the caller observes the order rule.
    ///
    /// Such versions are the garbage of sets. The general loop takes 107 instructions for each, and this 47.
    #[inline(always)]
    fn free_plain_versions(&mut self, limit: usize) -> usize {
        let (view_floor, mut count) = (self.readers.view_floor(), 0);
        for retired in self.retired.iter().take(limit) {
            let Record::Version(version, Some(bytes)) = &retired.record else { break };
            if retired.until > view_floor {
                break;
            }
            // SAFETY: no pin exists and every view is at least `until`, so readers stop at a newer version.
            // The Acquire loads of their views order their earlier reads before this. By the order rule no
            // older version is left, so the writer never follows the dangling `older` pointer either.
            unsafe { self.heap.free(version.record, bytes.get() as usize) };
            count += 1;
        }
        self.retired.drain(..count);
        count
    }

    /// Frees or unlinks a record that no view sees. The caller observes the order rule.
    #[inline(always)]
    fn release(&mut self, Retired { until, slot, record }: Retired, shared: &Shared, fill: &mut [Fill]) {
        let is_unreachable = self.readers.pin_below(until).is_none();
        let unlinked = match record {
            Record::Version(version, bytes_if_acl_open) if is_unreachable => {
                // SAFETY: every view is at least `until`, so readers stop at a newer version, and the Acquire
                // loads of their views order their earlier reads before this. By the order rule no older
                // version is left, so the writer never follows the dangling `older` pointer either.
                return unsafe {
                    match bytes_if_acl_open {
                        Some(bytes) => self.heap.free(version.record, bytes.get() as usize),
                        None => Version::free(&mut self.heap, version.record),
                    }
                };
            }
            Record::ChildStat(child_stat) if is_unreachable => {
                // SAFETY: as for a version.
                return unsafe { ChildStat::free(&mut self.heap, child_stat.record) };
            }
            Record::Version(version, _) => {
                // SAFETY: the slot is valid by the order rule. Only the oldest record of a chain is freed without unlinking.
                unsafe { version.unlink(slot.as_ref().head(), false) };
                Unlinked::Version(version.record)
            }
            Record::ChildStat(child_stat) => {
                // SAFETY: as for a version.
                unsafe { child_stat.unlink(slot.as_ref().child_stat_head(), false) };
                Unlinked::ChildStat(child_stat.record)
            }
            Record::Slot { is_in_table } => {
                // SAFETY: the slot and its neighbours are still linked, and its parent is valid by the order rule.
                let sparse = unsafe {
                    let hash = shared.hash(Slot::path(slot.as_ptr()).as_bytes());
                    if is_in_table {
                        shared.table.remove(fill, hash, slot);
                    }
                    slot.as_ref().unlink();
                    shared.table.shrink_if_sparse(&mut self.heap, fill, hash)
                };
                if let Some(run) = sparse {
                    self.retire_run(run, shared);
                }
                Unlinked::Slot(slot)
            }
        };
        self.retire_unlinked(unlinked, shared);
    }

    /// Removes the heap and all garbage, except slots that will be freed with the table.
    pub(crate) fn take_leftovers(&mut self) -> Leftovers {
        let mut records: Vec<Unlinked> = self.unlinked.drain(..).map(|(_, unlinked)| unlinked).collect();
        for retired in self.retired.drain(..).chain(std::iter::from_fn(|| self.kept.pop_front_if(|_| true))) {
            match retired.record {
                Record::Version(version, _) => records.push(Unlinked::Version(version.record)),
                Record::ChildStat(child_stat) => records.push(Unlinked::ChildStat(child_stat.record)),
                Record::Slot { is_in_table: true } => {}
                Record::Slot { is_in_table: false } => records.push(Unlinked::Slot(retired.slot)),
            }
        }
        let heap = std::mem::replace(&mut self.heap, Heap::new(None));
        Leftovers { records, heap, readers: std::mem::replace(&mut self.readers, ReaderList::new()) }
    }
}

/// The heap and the retired records, which outlive the writer because readers do.
pub(crate) struct Leftovers {
    records: Vec<Unlinked>,
    heap: Heap,
    readers: ReaderList,
}

impl Leftovers {
    /// Whether a reader may still read. Evicts the cancelled ones that are idle.
    pub(crate) fn has_readers(&mut self, shared: &Shared) -> bool {
        self.readers.scan(NEWEST, &shared.epoch, false);
        self.readers.count() > 0
    }

    /// Frees these records and those in the table one by one, because they own memory outside the heap: ACLs
    /// and huge values.
    ///
    /// # Safety
    /// The table belongs to the same store, in which no reader may read any more.
    pub(crate) unsafe fn free(mut self, table: &Table) {
        // SAFETY: guaranteed by the caller.
        unsafe {
            table.free_all(&mut self.heap);
            self.records.into_iter().for_each(|record| record.free(&mut self.heap));
        }
        debug_assert!(self.heap.usage().used_bytes == 0 || std::thread::panicking(), "no record is leaked");
    }
}

// SAFETY: the records belong to whoever holds the list; nothing in them is bound to a thread.
unsafe impl Send for Leftovers {}

impl Unlinked {
    /// # Safety
    /// Nobody can reach the record any more.
    unsafe fn free(self, heap: &mut Heap) {
        // SAFETY: guaranteed by the caller; each record is in one list, once.
        unsafe {
            match self {
                Self::Version(version) => Version::free(heap, version),
                Self::ChildStat(child_stat) => ChildStat::free(heap, child_stat),
                Self::Slot(slot) => Slot::free(heap, slot.as_ptr()),
                Self::MovedSlot(slot) => Slot::free_moved(heap, slot.as_ptr()),
                Self::Run(run) => Table::free(heap, run),
            }
        }
    }
}
