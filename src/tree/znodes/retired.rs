//! Who may still look at what: views, quiescent points, and the records that wait to be freed. Part of the version
//! store.
//!
//! Every reader publishes two numbers, and does so only while it holds no reference into the tree (`publish` takes
//! `&mut`, and every reference borrows the reader):
//! * its **view**: it will never read at an earlier one. A *pinned* reader (a running snapshot) stays at exactly its view;
//! * the **epoch** that it saw: whatever was unlinked before that epoch began, it cannot reach any more.
//!
//! A superseded version V with successor S is needed by the views from V's zxid up to S's (exclusive). It is freed
//! when no reader is in that range or may still come into it. With a snapshot running, versions that were born after
//! the snapshot's view are of no use to it but may lie on its way to the one it needs, so they are first unlinked and
//! then freed after a quiescent point. So a node that is set a million times while a snapshot is written keeps one old
//! version, not a million.
//!
//! A deleted slot goes the same way: once no view sees it, it leaves the path table and its parent's list, and is freed
//! after a quiescent point of every reader.
//!
//! A reader that [rests](ReaderCell::rest), while its snapshot is on its way to a disk or its core sleeps, keeps nobody from
//! freeing what was unlinked, however long that takes. One that rests and will not be missed can be
//! [forsaken](ReaderCell::forsake): then its view keeps nothing either.
//!
//! The worked failure: 1. A thread hangs in a write of its snapshot. 2. A node is set a million times. 3. Each version is
//! unlinked, and waits for the next quiescent point of a thread that has none: 15 MB a second.
//!
//! Each transaction pays for freeing at least as much as it retires and allocates, and for little more, so that none waits for a million
//! others. An idle writer frees the rest ([`Retirement::reclaim`]).

use super::{
    Shared,
    table::{Fill, OldRun, Table},
    znode::{Family, Slot, Version},
};
use std::{
    collections::VecDeque,
    ptr::NonNull,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering, fence},
    },
};

/// Retired records, or transactions that retire none, between two looks at the readers: each look fetches one cache line per core.
const LOOK_INTERVAL: usize = 64;
/// The same between two rounds of freeing. To begin a round costs as much as to free two records.
const FREED_TOGETHER: usize = 16;
/// Queues that a record passes at most before it is freed: retired, kept, unlinked.
const QUEUES: usize = 3;
/// Moves between those queues that each transaction makes on top of those for its own records. They work off a backlog.
const EXTRA_MOVES: usize = 5;
/// Bytes of new paths and data for which a transaction makes one more move: less than the smallest record takes.
const BYTES_PER_MOVE: usize = 64;
/// Bytes of them that count as a record towards the next look, so that a few long values do not wait for many more.
const BYTES_PER_LOOK_STEP: usize = 4096;
/// Entries that an empty queue keeps memory for.
const QUEUE_CAPACITY_KEPT: usize = 1 << 14;

/// The record this far behind the next one to be freed is fetched into the caches: it was last touched when it was
/// superseded, thousands of records ago.
const PREFETCHED_AHEAD: usize = 16;

/// In place of an epoch: the reader holds nothing, and has to [rouse](ReaderCell::rouse) itself before it reads.
const RESTING: u64 = u64::MAX - 1;
/// The same, and it will not be allowed to read any more.
const FORSAKEN: u64 = u64::MAX;

/// What one reader publishes. On a cache line pair of its own: its core writes it once a turn.
#[repr(align(128))]
pub(super) struct ReaderCell {
    view: AtomicI64,
    epoch: AtomicU64,
    gone: AtomicBool,
    pinned: bool,
    /// Whose it is, if it is a core's.
    core: Option<u16>,
}

impl ReaderCell {
    pub(super) fn new(view: i64, epoch: u64, pinned: bool, core: Option<u16>) -> Self {
        Self {
            view: AtomicI64::new(view),
            epoch: AtomicU64::new(epoch),
            gone: AtomicBool::new(false),
            pinned,
            core,
        }
    }

    /// The reader holds no reference now, will not read below `view`, and reads nothing before [`rouse`](Self::rouse).
    pub(super) fn rest(&self, view: i64) {
        self.view.store(view, Ordering::Release);
        self.epoch.store(RESTING, Ordering::Release);
    }

    /// Ends the rest, in `epoch` as this reader saw it before the call. False if the writer has forsaken it meanwhile.
    ///
    /// Nothing that was freed during the rest is found afterwards: the writer (1) unlinks a record, (2) fences, (3) looks at
    /// this cell; the reader (a) ends its rest here, (b) fences, (c) reads. If (3) still finds it resting, (2) was before
    /// (b), and (c) sees (1).
    pub(super) fn rouse(&self, epoch: u64) -> bool {
        let is_roused =
            self.epoch.compare_exchange(RESTING, epoch, Ordering::SeqCst, Ordering::Relaxed).is_ok();
        fence(Ordering::SeqCst);
        is_roused
    }

    /// Lets nothing be kept for this reader, if it rests; whether that is so now.
    pub(super) fn forsake(&self) -> bool {
        let before = self.epoch.compare_exchange(RESTING, FORSAKEN, Ordering::SeqCst, Ordering::Relaxed);
        matches!(before, Ok(_) | Err(FORSAKEN))
    }

    /// Whether anything has to be kept for it.
    fn counts(&self) -> bool {
        !self.gone.load(Ordering::Acquire) && self.epoch.load(Ordering::Acquire) != FORSAKEN
    }

    pub(super) fn is_pinned(&self) -> bool {
        self.pinned
    }

    /// The reader holds no reference now and will not read below `view`.
    pub(super) fn publish(&self, view: i64, epoch: u64) {
        self.view.store(view, Ordering::Release);
        self.epoch.store(epoch, Ordering::Release);
    }

    pub(super) fn leave(&self) {
        self.gone.store(true, Ordering::Release);
    }
}

/// A record that was superseded or deleted.
pub(super) struct Retired {
    /// The first view that sees it.
    from: i64,
    /// The first view that does not see it any more.
    until: i64,
    record: Record,
}

impl Retired {
    /// Whether a deleted slot is in the table. One that no view has seen left it at once.
    const fn is_indexed(&self) -> bool {
        self.from != self.until
    }
}

enum Record {
    Version { version: *mut Version, successor: *mut Version },
    Family { family: *mut Family, successor: *mut Family },
    Slot(NonNull<Slot>),
}

impl Record {
    /// Where it lies, for fetching it into the caches ahead of its end.
    fn address(&self) -> *const u8 {
        match self {
            Self::Version { version, .. } => version.cast_const().cast(),
            Self::Family { family, .. } => family.cast_const().cast(),
            Self::Slot(slot) => slot.as_ptr().cast_const().cast(),
        }
    }
}

/// A record that is unlinked and waits for the readers' next quiescent point.
enum Unlinked {
    Version(*mut Version),
    Family(*mut Family),
    Slot(NonNull<Slot>),
    Run(OldRun),
}

/// The writer's books about readers and retired records.
pub(super) struct Retirement {
    readers: Vec<Arc<ReaderCell>>,
    /// In the order of `until`.
    retired: VecDeque<Retired>,
    /// What a pinned reader still needs, in the order of `until`.
    kept: VecDeque<Retired>,
    /// With the epoch in which they were unlinked, in that order.
    unlinked: VecDeque<(u64, Unlinked)>,
    /// No reader that moves is below this view.
    moving_floor: i64,
    /// Views of the pinned readers.
    pins: Vec<i64>,
    /// Every reader has seen at least this epoch.
    epoch_floor: u64,
    /// Records that waited at the end of the last round of freeing.
    waited: usize,
    /// Transactions since then.
    unpaid_steps: usize,
    until_look: usize,
    /// Bytes of paths and data that were allocated since the last round of freeing.
    allocated: usize,
}

impl Retirement {
    pub(super) fn new() -> Self {
        Self {
            readers: Vec::new(),
            retired: VecDeque::new(),
            kept: VecDeque::new(),
            unlinked: VecDeque::new(),
            moving_floor: i64::MIN,
            pins: Vec::new(),
            epoch_floor: 0,
            waited: 0,
            unpaid_steps: 0,
            until_look: LOOK_INTERVAL,
            allocated: 0,
        }
    }

    /// Takes a new reader into account, whose view is not below the newest state.
    pub(super) fn add_reader(&mut self, cell: Arc<ReaderCell>) {
        if cell.pinned {
            self.pins.push(cell.view.load(Ordering::Relaxed));
        }
        self.readers.push(cell);
    }

    /// Forsakes the readers of a core that rest; whether it has no other.
    pub(super) fn forsake(&self, core: u16) -> bool {
        let mut all_rest = true;
        for cell in self.readers.iter().filter(|cell| cell.core == Some(core) && cell.counts()) {
            all_rest &= cell.forsake();
        }
        all_rest
    }

    /// The oldest epoch of those who read now, and are no core.
    pub(super) fn helpers_epoch(&self) -> Option<u64> {
        let helpers = self.readers.iter().filter(|cell| cell.core.is_none() && cell.counts());
        helpers.map(|cell| cell.epoch.load(Ordering::Acquire)).filter(|epoch| *epoch != RESTING).min()
    }

    pub(super) fn reader_count(&self) -> usize {
        self.readers.len()
    }

    /// Records that wait: retired, kept for a snapshot, or unlinked.
    pub(super) fn waiting(&self) -> usize {
        self.retired.len() + self.kept.len() + self.unlinked.len()
    }

    pub(super) fn note_allocated(&mut self, bytes: usize) {
        self.allocated += bytes;
    }

    #[inline(always)]
    pub(super) fn retire_version(&mut self, version: *mut Version, successor: NonNull<Version>) {
        // SAFETY: it is linked, so it is valid.
        self.allocated += unsafe { successor.as_ref() }.data_bytes();
        // SAFETY: both are linked, so they are valid.
        let (from, until) = unsafe { ((*version).zxid(), successor.as_ref().zxid()) };
        let record = Record::Version { version, successor: successor.as_ptr() };
        self.retired.push_back(Retired { from, until, record });
    }

    pub(super) fn retire_family(&mut self, family: *mut Family, successor: *mut Family) {
        // SAFETY: both are linked, so they are valid.
        let (from, until) = unsafe { ((*family).zxid, (*successor).zxid) };
        self.retired.push_back(Retired { from, until, record: Record::Family { family, successor } });
    }

    pub(super) fn retire_slot(&mut self, slot: NonNull<Slot>, died: i64) {
        // SAFETY: the slot is linked, so it is valid.
        let from = unsafe { slot.as_ref() }.born();
        self.retired.push_back(Retired { from, until: died, record: Record::Slot(slot) });
    }

    pub(super) fn retire_run(&mut self, run: OldRun, shared: &Shared) {
        if self.readers.is_empty() {
            // While a snapshot is loaded all of them together would take four times the table.
            // SAFETY: the writer has taken it out of the table, and there is nobody else.
            unsafe { Table::free(run) };
            return;
        }
        self.unlinked.push_back((shared.epoch.load(Ordering::Relaxed), Unlinked::Run(run)));
    }

    /// After each transaction: looks at the readers now and then, and frees in proportion to what the transaction retired.
    /// `newest` is the last applied zxid.
    #[inline]
    pub(super) fn step(&mut self, newest: i64, shared: &Shared, fill: &mut [Fill]) {
        self.unpaid_steps += 1;
        let retired = (self.waiting() - self.waited).max(self.unpaid_steps);
        if retired + self.allocated / BYTES_PER_LOOK_STEP >= FREED_TOGETHER {
            self.pay(retired, newest, shared, fill);
        }
    }

    fn pay(&mut self, retired: usize, newest: i64, shared: &Shared, fill: &mut [Fill]) {
        let allocated = std::mem::take(&mut self.allocated);
        self.until_look = self.until_look.saturating_sub(retired + allocated / BYTES_PER_LOOK_STEP);
        if self.until_look == 0 {
            self.until_look = LOOK_INTERVAL;
            self.look(newest, shared);
        }
        let steps = std::mem::take(&mut self.unpaid_steps);
        self.free_some(QUEUES * retired + allocated / BYTES_PER_MOVE + EXTRA_MOVES * steps, shared, fill);
    }

    /// Between transactions: makes at most `limit` moves towards freeing what waits. Returns how many it made.
    pub(super) fn reclaim(&mut self, limit: usize, newest: i64, shared: &Shared, fill: &mut [Fill]) -> usize {
        self.look(newest, shared);
        let moves = self.free_some(limit, shared, fill);
        self.shrink_queues();
        moves
    }

    fn shrink_queues(&mut self) {
        if self.waiting() < QUEUE_CAPACITY_KEPT / 2 {
            self.retired.shrink_to(QUEUE_CAPACITY_KEPT);
            self.kept.shrink_to(QUEUE_CAPACITY_KEPT);
            self.unlinked.shrink_to(QUEUE_CAPACITY_KEPT);
        }
    }

    /// Frees everything that can go now, however long that takes.
    pub(super) fn settle(&mut self, newest: i64, shared: &Shared, fill: &mut [Fill]) {
        for _ in 0..3 {
            self.look(newest, shared);
            self.free_some(usize::MAX, shared, fill);
        }
        self.shrink_queues();
    }

    fn look(&mut self, newest: i64, shared: &Shared) {
        // See `ReaderCell::rouse`.
        fence(Ordering::SeqCst);
        self.readers.retain(|cell| cell.counts());
        self.pins.clear();
        self.moving_floor = newest;
        for cell in &self.readers {
            let view = cell.view.load(Ordering::Acquire);
            if cell.pinned {
                self.pins.push(view);
            } else {
                self.moving_floor = self.moving_floor.min(view);
            }
        }
        let epoch = shared.epoch.load(Ordering::Relaxed);
        let epochs = self.readers.iter().map(|cell| cell.epoch.load(Ordering::Acquire));
        let seen = epochs.filter(|seen| !matches!(*seen, RESTING | FORSAKEN)).min();
        // With no reader, nobody can reach what was unlinked before now.
        self.epoch_floor = seen.unwrap_or(epoch + 1);
        if self.epoch_floor > epoch || !self.unlinked.is_empty() && self.epoch_floor == epoch {
            // What is unlinked from here on belongs to the next epoch. Release: who sees the new epoch sees the
            // unlinking before it.
            shared.epoch.store(epoch + 1, Ordering::Release);
        }
    }

    /// Returns how many moves it made, `limit` at most.
    fn free_some(&mut self, limit: usize, shared: &Shared, fill: &mut [Fill]) -> usize {
        let mut left = limit;
        while left > 0
            && let Some(front) = self.retired.front()
            && front.until <= self.moving_floor
        {
            if let Some(next) = self.retired.get(PREFETCHED_AHEAD) {
                super::ahead::prefetch(next.record.address());
            }
            let retired = self.retired.pop_front().expect("there is a front");
            left -= 1;
            if self.pins.iter().any(|&pin| retired.from <= pin && pin < retired.until) {
                self.kept.push_back(retired);
            } else {
                self.let_go(retired, shared, fill);
            }
        }
        let pin_floor = self.pins.iter().copied().min().unwrap_or(i64::MAX);
        while left > 0
            && let Some(front) = self.kept.front()
            && front.until <= pin_floor
        {
            let retired = self.kept.pop_front().expect("there is a front");
            left -= 1;
            // No view is below `until`, so nobody walks past the successor: as if there were no pinned reader.
            self.let_go_unpinned(retired, shared, fill);
        }
        while left > 0
            && let Some(&(epoch, _)) = self.unlinked.front()
            && epoch < self.epoch_floor
        {
            let (_, unlinked) = self.unlinked.pop_front().expect("there is a front");
            left -= 1;
            // SAFETY: it was unlinked in an epoch that every reader has left at a quiescent point.
            unsafe { unlinked.free() };
        }
        self.waited = self.waiting();
        limit - left
    }

    /// Disposes of a record that no view sees any more.
    fn let_go(&mut self, retired: Retired, shared: &Shared, fill: &mut [Fill]) {
        if self.pins.is_empty() {
            self.let_go_unpinned(retired, shared, fill);
            return;
        }
        let epoch = shared.epoch.load(Ordering::Relaxed);
        // A pinned reader below `from` may be walking over it: take it out of the chain, then wait.
        match retired.record {
            Record::Version { version, successor } => {
                // SAFETY: the successor is younger, so it is let go after this one: still valid.
                unsafe { (*successor).set_older((*version).older()) };
                self.unlinked.push_back((epoch, Unlinked::Version(version)));
            }
            Record::Family { family, successor } => {
                // SAFETY: the same.
                unsafe {
                    let older = (*family).older.load(Ordering::Relaxed);
                    (*successor).older.store(older, Ordering::Release);
                }
                self.unlinked.push_back((epoch, Unlinked::Family(family)));
            }
            Record::Slot(_) => self.let_go_unpinned(retired, shared, fill),
        }
    }

    /// Disposes of a record when every view is at or above its `until`: readers stop at its successor or before.
    #[inline(always)]
    fn let_go_unpinned(&mut self, retired: Retired, shared: &Shared, fill: &mut [Fill]) {
        match retired.record {
            // SAFETY: every reader's view is at or above the successor's zxid, so no walk goes past the successor; the
            // Acquire load of that view orders the reader's earlier walks before this.
            Record::Version { version, .. } => unsafe { Version::free(version) },
            // SAFETY: the same.
            Record::Family { family, .. } => unsafe { drop(Box::from_raw(family)) },
            Record::Slot(slot) => {
                // SAFETY: the slot is still linked, once; its parent and neighbours are valid because slots leave in
                // the order of their deletion and a parent is deleted after its children.
                let sparse = unsafe {
                    let hash = shared.hash(Slot::path(slot.as_ptr()).as_bytes());
                    if retired.is_indexed() {
                        shared.table.remove(fill, hash, slot);
                    }
                    slot.as_ref().unlink();
                    shared.table.shrink_if_sparse(fill, hash)
                };
                self.unlinked.push_back((shared.epoch.load(Ordering::Relaxed), Unlinked::Slot(slot)));
                if let Some(run) = sparse {
                    self.retire_run(run, shared);
                }
            }
        }
    }

    /// What the last owner of the store must free beside the table: everything that is retired, but slots that are
    /// still in the table.
    pub(super) fn take_leftovers(&mut self) -> Leftovers {
        let mut records: Vec<Unlinked> = self.unlinked.drain(..).map(|(_, unlinked)| unlinked).collect();
        for retired in self.retired.drain(..).chain(self.kept.drain(..)) {
            match retired.record {
                Record::Version { version, .. } => records.push(Unlinked::Version(version)),
                Record::Family { family, .. } => records.push(Unlinked::Family(family)),
                Record::Slot(_) if retired.is_indexed() => {}
                Record::Slot(slot) => records.push(Unlinked::Slot(slot)),
            }
        }
        Leftovers(records)
    }
}

impl super::Znodes {
    /// So many znodes are about to be deleted: makes space for their retired records, and for a few that come with them.
    pub(crate) fn reserve_retired(&mut self, count: usize) {
        if count > QUEUE_CAPACITY_KEPT {
            self.retirement.retired.reserve_exact(count + QUEUE_CAPACITY_KEPT);
        }
    }
}

/// Retired records that outlive the writer, because readers do.
#[derive(Default)]
pub(super) struct Leftovers(Vec<Unlinked>);

impl Leftovers {
    /// Frees them.
    ///
    /// # Safety
    /// There is no reader any more.
    pub(super) unsafe fn free(self) {
        for record in self.0 {
            // SAFETY: the caller's promise.
            unsafe { record.free() };
        }
    }
}

// SAFETY: the records belong to whoever holds the list; nothing in them is bound to a thread.
unsafe impl Send for Leftovers {}

impl Unlinked {
    /// # Safety
    /// Nobody can reach the record any more.
    unsafe fn free(self) {
        // SAFETY: the caller's promise; each record is in one list, once.
        unsafe {
            match self {
                Self::Version(version) => Version::free(version),
                Self::Family(family) => drop(Box::from_raw(family)),
                Self::Slot(slot) => Slot::free(slot.as_ptr()),
                Self::Run(run) => Table::free(run),
            }
        }
    }
}
