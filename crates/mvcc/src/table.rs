//! Maps paths to slots: an open-addressing hash table in 1,024 shards that grow one at a time.
//!
//! A shard's array of 8-byte entries is its *run*. An entry holds a slot's address and a *tag*, 20 bits of
//! its path's hash. The tag is enough to place the entry again, so a shard grows without reading any slot. At
//! a million znodes, that copies about 1,000 entries (8 kB) in a few microseconds, so the table never causes
//! a pause. Shards grow by 25 %, so the table takes about 10 bytes per znode.
//!
//! Readers probe while the writer inserts, removes and grows. Entries are atomic, and never move within their
//! run. An old run is freed only after every reader has passed a quiescent point (see [`super::retired`]). A
//! shard may hold several slots of one path, of which a reader's view sees at most one.
//!
//! `tests/loom` compiles this file with its own atomics, heap and slots, and with few shards for speed.

use crate::{
    atomic::{AtomicU64, Ordering},
    heap::Heap,
    records::{SLOT_ALIGN, Slot},
};
use std::ptr::{self, NonNull};

const SHARD_BITS: u32 = if cfg!(loom) { 1 } else { 10 };
pub(crate) const SHARDS: usize = 1 << SHARD_BITS;
/// The tag scales to the position in the run at which a probe starts, so a run can have 2^20 entries.
const TAG_BITS: u32 = 20;
/// The length of a run is a multiple of this many entries, which fill two cache lines.
const UNIT: usize = 16;
/// A run of up to this many units does not shrink: 512 KiB for the whole table.
const UNITS_KEPT: usize = 4;
/// Bits of an address that are not zero: 48 bits of user space, on 16-byte boundaries.
const ADDRESS_BITS: u32 = 48;
const ADDRESS_SHIFT: u32 = SLOT_ALIGN.trailing_zeros();
const _: () = assert!(ADDRESS_BITS - ADDRESS_SHIFT + TAG_BITS == 64);

const EMPTY: u64 = 0;
/// A removed entry. Probes continue past it.
const TOMBSTONE: u64 = 1;

/// The part of the table that readers share. The writer keeps a [`Fill`] for each shard beside it.
pub(crate) struct Table {
    /// Per shard: address of the run in the high 48 bits, its length in units in the low 16. 0: no run yet.
    runs: Box<[AtomicU64]>,
}

/// The writer's counters for a shard.
#[derive(Clone, Copy)]
pub(crate) struct Fill {
    /// Entries that hold a slot.
    live: u32,
    /// Entries that are not empty: live ones and tombstones.
    used: u32,
    /// Changes whenever a slot leaves the shard. No other table ever has the same value.
    generation: u64,
}

impl Fill {
    #[inline]
    fn invalidate_bookmarks(&mut self) {
        let next = self.generation + 1;
        self.generation = if next.is_multiple_of(GENERATION_BLOCK) { reserve_generations() } else { next };
    }
}

/// Generations that a shard reserves at once.
const GENERATION_BLOCK: u64 = 1 << 16;

/// Returns the first of [`GENERATION_BLOCK`] unused generations. Because they are unique in the process, one comparison rejects
/// both a stale bookmark and a bookmark of another table.
#[cold]
#[allow(unused_qualifications, reason = "an atomic of loom cannot be static")]
fn reserve_generations() -> u64 {
    static NEXT: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);
    let first = NEXT.fetch_add(GENERATION_BLOCK, Ordering::Relaxed);
    assert!(first < 1 << (64 - SHARD_BITS), "2^54 generations last for centuries");
    first
}

/// Where the writer has found a node, so that it need not look it up again. Other stores ignore it.
#[derive(Clone, Copy, Debug)]
pub struct Bookmark {
    slot: NonNull<Slot>,
    /// The slot's shard in the low bits, and above them that shard's generation.
    stamp: u64,
}

// SAFETY: it is an address, which only the writer follows, on whichever thread that runs.
unsafe impl Send for Bookmark {}
// SAFETY: as for `Send`.
unsafe impl Sync for Bookmark {}

impl Bookmark {
    /// A bookmark for a slot that is in the table under `hash`.
    #[inline]
    pub(crate) fn new(fill: &[Fill], hash: u64, slot: NonNull<Slot>) -> Self {
        let shard = place(hash).shard;
        Self { slot, stamp: fill[shard].generation << SHARD_BITS | shard as u64 }
    }

    /// The slot, if no slot has left its shard since the bookmark was made. A slot is freed only after it has
    /// left.
    #[inline]
    pub(crate) fn slot(self, fill: &[Fill]) -> Option<NonNull<Slot>> {
        (fill[self.stamp as usize % SHARDS].generation == self.stamp >> SHARD_BITS).then_some(self.slot)
    }
}

/// A run that was superseded: free it once no reader can be probing it.
pub(crate) struct OldRun(u64);

#[derive(Clone, Copy)]
struct Place {
    shard: usize,
    tag: u64,
}

#[inline]
fn place(hash: u64) -> Place {
    Place {
        shard: (hash >> (64 - SHARD_BITS)) as usize,
        tag: (hash >> (64 - SHARD_BITS - TAG_BITS)) & ((1 << TAG_BITS) - 1),
    }
}

#[inline]
fn entry_of(slot: NonNull<Slot>, tag: u64) -> u64 {
    let address = slot.as_ptr().expose_provenance() as u64;
    assert!(address < 1 << ADDRESS_BITS, "user space is 48 bits wide");
    (address >> ADDRESS_SHIFT) << TAG_BITS | tag
}

#[inline]
fn slot_of(entry: u64) -> *mut Slot {
    ptr::with_exposed_provenance_mut(((entry >> TAG_BITS) << ADDRESS_SHIFT) as usize)
}

#[inline]
fn tag_of(entry: u64) -> u64 {
    entry & ((1 << TAG_BITS) - 1)
}

const fn run_bytes(units: usize) -> usize {
    units * UNIT * size_of::<AtomicU64>()
}

/// The start of a run, and its length in units.
#[inline]
fn run_parts(run: u64) -> (*mut AtomicU64, usize) {
    (ptr::with_exposed_provenance_mut((run >> 16) as usize), (run & 0xffff) as usize)
}

/// # Safety
/// The run is not freed during `'a`.
#[inline]
unsafe fn entries<'a>(run: u64) -> &'a [AtomicU64] {
    let (start, units) = run_parts(run);
    // SAFETY: a run is `units * UNIT` initialised words.
    unsafe { std::slice::from_raw_parts(start, units * UNIT) }
}

/// The index at which the probe for a tag starts.
#[inline]
fn home(tag: u64, length: usize) -> usize {
    ((tag * length as u64) >> TAG_BITS) as usize
}

impl Table {
    pub(crate) fn new() -> (Self, Vec<Fill>) {
        let runs = (0..SHARDS).map(|_| AtomicU64::new(0)).collect();
        (Self { runs }, vec![Fill { live: 0, used: 0, generation: reserve_generations() }; SHARDS])
    }

    /// The slot of `path` that exists at `view`.
    ///
    /// # Safety
    /// The caller is the writer, or a reader between two quiescent points whose published view is not above `view`.
    #[inline]
    pub(crate) unsafe fn find(&self, hash: u64, path: &[u8], view: i64) -> Option<NonNull<Slot>> {
        let Place { shard, tag } = place(hash);
        let run = self.runs[shard].load(Ordering::Acquire);
        if run == 0 {
            return None;
        }
        // SAFETY: runs are freed only after a quiescent point of every reader.
        let entries = unsafe { entries(run) };
        let mut at = home(tag, entries.len());
        // Bounded: a run always keeps an empty entry.
        loop {
            let entry = entries[at].load(Ordering::Acquire);
            if entry == EMPTY {
                return None;
            }
            if tag_of(entry) == tag && entry != TOMBSTONE {
                let slot = slot_of(entry);
                // SAFETY: a slot is freed only after it left the table and every reader then passed a quiescent point.
                let matches = unsafe { (*slot).is_visible(view) && Slot::path(slot).as_bytes() == path };
                if matches {
                    return NonNull::new(slot);
                }
            }
            at += 1;
            if at == entries.len() {
                at = 0;
            }
        }
    }

    /// Prefetches the entry where the probe for `hash` starts.
    #[inline]
    pub(crate) fn prefetch_entry(&self, hash: u64) {
        let Place { shard, tag } = place(hash);
        let run = self.runs[shard].load(Ordering::Relaxed);
        let (start, units) = run_parts(run);
        if units != 0 {
            let home = start.wrapping_add(home(tag, units * UNIT));
            // A probe for a missing path runs to an empty entry, usually in the next cache line.
            crate::cache_lines::prefetch(home);
            crate::cache_lines::prefetch(home.wrapping_add(UNIT / 2));
        }
    }

    /// The slot that [`find`](Self::find) will look at first, or null: for prefetching alone.
    ///
    /// # Safety
    /// The caller is the writer, or a reader between two quiescent points.
    #[inline]
    pub(crate) unsafe fn first_candidate(&self, hash: u64) -> *mut Slot {
        let Place { shard, tag } = place(hash);
        let run = self.runs[shard].load(Ordering::Acquire);
        if run == 0 {
            return ptr::null_mut();
        }
        // SAFETY: runs are freed only after a quiescent point of every reader.
        let entries = unsafe { entries(run) };
        let home = home(tag, entries.len());
        for entry in entries[home..].iter().take(4 * UNIT) {
            let entry = entry.load(Ordering::Acquire);
            if entry == EMPTY {
                break;
            }
            if tag_of(entry) == tag && entry != TOMBSTONE {
                return slot_of(entry);
            }
        }
        ptr::null_mut()
    }

    /// Adds a slot. Returns a run to free later, if the shard grew.
    ///
    /// # Safety
    /// Called by the writer, with its `fill`.
    pub(crate) unsafe fn insert(
        &self,
        heap: &mut Heap,
        fill: &mut [Fill],
        hash: u64,
        slot: NonNull<Slot>,
    ) -> Option<OldRun> {
        let Place { shard, tag } = place(hash);
        let fill = &mut fill[shard];
        let mut run = self.runs[shard].load(Ordering::Relaxed);
        let (_, units) = run_parts(run);
        let mut old = None;
        // At most 7/8 of the entries are used, so that every probe soon reaches an empty one.
        if (fill.used as usize + 1) * 8 > units * UNIT * 7 {
            // SAFETY: the writer alone replaces runs.
            let rebuilt = unsafe { Self::rebuild(heap, run, fill.live as usize) };
            fill.used = fill.live;
            self.runs[shard].store(rebuilt, Ordering::Release);
            old = (run != 0).then_some(OldRun(run));
            run = rebuilt;
        }
        // SAFETY: the current run is valid.
        let entries = unsafe { entries(run) };
        let mut at = home(tag, entries.len());
        loop {
            match entries[at].load(Ordering::Relaxed) {
                EMPTY => {
                    fill.used += 1;
                    break;
                }
                TOMBSTONE => break,
                _ => at = if at + 1 == entries.len() { 0 } else { at + 1 },
            }
        }
        entries[at].store(entry_of(slot, tag), Ordering::Release);
        fill.live += 1;
        old
    }

    /// # Safety
    /// Called by the writer, with its `fill`; the slot is in the table.
    pub(crate) unsafe fn remove(&self, fill: &mut [Fill], hash: u64, slot: NonNull<Slot>) {
        let Place { shard, tag } = place(hash);
        let fill = &mut fill[shard];
        assert!(fill.live > 0, "a node is created with the hash of its path");
        // SAFETY: the shard is not empty, so it has a valid run.
        let entries = unsafe { entries(self.runs[shard].load(Ordering::Relaxed)) };
        let wanted = entry_of(slot, tag);
        let mut at = home(tag, entries.len());
        loop {
            let entry = entries[at].load(Ordering::Relaxed);
            assert!(entry != EMPTY, "a slot leaves the table once");
            if entry == wanted {
                break;
            }
            at = if at + 1 == entries.len() { 0 } else { at + 1 };
        }
        fill.live -= 1;
        fill.invalidate_bookmarks();
        let following = if at + 1 == entries.len() { 0 } else { at + 1 };
        if entries[following].load(Ordering::Relaxed) != EMPTY {
            entries[at].store(TOMBSTONE, Ordering::Release);
            return;
        }
        // No probe continues past this entry, or past the tombstones just before it, so they become empty.
        loop {
            entries[at].store(EMPTY, Ordering::Release);
            fill.used -= 1;
            at = if at == 0 { entries.len() - 1 } else { at - 1 };
            if entries[at].load(Ordering::Relaxed) != TOMBSTONE {
                return;
            }
        }
    }

    /// Replaces the run of this hash's shard by a short one if it is nearly empty. Returns the run to free later.
    ///
    /// # Safety
    /// Called by the writer, with its `fill`.
    pub(crate) unsafe fn shrink_if_sparse(
        &self,
        heap: &mut Heap,
        fill: &mut [Fill],
        hash: u64,
    ) -> Option<OldRun> {
        let shard = place(hash).shard;
        let units = self.run_of(shard).len() / UNIT;
        let is_sparse = units > UNITS_KEPT && fill[shard].live as usize * 8 <= units * UNIT;
        // SAFETY: guaranteed by the caller; the shard has a run.
        is_sparse.then(|| unsafe { self.renew(heap, fill, shard, 0) })
    }

    /// Replaces a shard's run by one sized for its entries, or for `expected` entries if that is more.
    /// Returns the run to free later.
    ///
    /// # Safety
    /// Called by the writer, with its `fill`; the shard has a run.
    pub(crate) unsafe fn renew(
        &self,
        heap: &mut Heap,
        fill: &mut [Fill],
        shard: usize,
        expected: usize,
    ) -> OldRun {
        let (fill, run) = (&mut fill[shard], self.runs[shard].load(Ordering::Relaxed));
        // SAFETY: the writer alone replaces runs, and the current one is valid.
        self.runs[shard]
            .store(unsafe { Self::rebuild(heap, run, expected.max(fill.live as usize)) }, Ordering::Release);
        fill.used = fill.live;
        OldRun(run)
    }

    /// The current run of a shard; empty if there is none.
    #[inline]
    pub(crate) fn run_of(&self, shard: usize) -> *const [AtomicU64] {
        let (start, units) = run_parts(self.runs[shard].load(Ordering::Relaxed));
        ptr::slice_from_raw_parts(start, units * UNIT)
    }

    /// The slot at an entry of a shard, if that holds one. `None` past the end of the shard.
    ///
    /// # Safety
    /// Called by the writer.
    pub(crate) unsafe fn slot_at(&self, shard: usize, index: usize) -> Option<Option<NonNull<Slot>>> {
        let run = self.run_of(shard);
        // SAFETY: a run that is not empty is valid until the writer replaces it.
        let entry = (index < run.len()).then(|| unsafe { (*run)[index].load(Ordering::Relaxed) })?;
        // The address bits of an empty entry and of a tombstone are 0.
        Some(NonNull::new(slot_of(entry)))
    }

    /// Puts `copy` in the place of the slot at an entry.
    ///
    /// # Safety
    /// Called by the writer, with its `fill`; the entry holds a slot with the same path.
    pub(crate) unsafe fn replace_at(
        &self,
        fill: &mut [Fill],
        shard: usize,
        index: usize,
        copy: NonNull<Slot>,
    ) {
        // SAFETY: the shard has an entry, so it has a valid run.
        let entry = unsafe { &(*self.run_of(shard))[index] };
        entry.store(entry_of(copy, tag_of(entry.load(Ordering::Relaxed))), Ordering::Release);
        fill[shard].invalidate_bookmarks();
    }

    /// A new run with the live entries of `run`. It is about 11/16 full with `live` entries.
    ///
    /// # Safety
    /// `run` is 0 or valid.
    unsafe fn rebuild(heap: &mut Heap, run: u64, live: usize) -> u64 {
        let units = ((live + 1) * 16 / 11 / UNIT + 1).max(1);
        assert!(units <= 0xffff, "a tree of 900 million znodes is beyond this table");
        let start = heap.allocate(run_bytes(units)).as_ptr().cast::<AtomicU64>();
        for index in 0..units * UNIT {
            // SAFETY: the block is ours alone and has this length.
            unsafe { start.add(index).write(AtomicU64::new(EMPTY)) };
        }
        let address = start.expose_provenance() as u64;
        assert!(address < 1 << 48, "user space is 48 bits wide");
        let rebuilt = address << 16 | units as u64;
        // SAFETY: just made.
        let target = unsafe { entries(rebuilt) };
        if run != 0 {
            // SAFETY: guaranteed by the caller.
            for entry in unsafe { entries(run) } {
                let entry = entry.load(Ordering::Relaxed);
                if entry == EMPTY || entry == TOMBSTONE {
                    continue;
                }
                let mut at = home(tag_of(entry), target.len());
                while target[at].load(Ordering::Relaxed) != EMPTY {
                    at = if at + 1 == target.len() { 0 } else { at + 1 };
                }
                target[at].store(entry, Ordering::Relaxed);
            }
        }
        rebuilt
    }

    /// # Safety
    /// No reader can be probing it any more.
    pub(crate) unsafe fn free(heap: &mut Heap, run: OldRun) {
        let (start, units) = run_parts(run.0);
        // SAFETY: the run was allocated with this size and is freed once: `OldRun` is not Copy.
        unsafe { heap.free(start, run_bytes(units)) };
    }

    /// Frees every run and every slot in it.
    ///
    /// # Safety
    /// Called once, when nobody uses the table any more.
    pub(crate) unsafe fn free_all(&self, heap: &mut Heap) {
        for shard in &self.runs {
            let run = shard.load(Ordering::Relaxed);
            if run == 0 {
                continue;
            }
            // SAFETY: guaranteed by the caller.
            unsafe {
                for entry in entries(run) {
                    let entry = entry.load(Ordering::Relaxed);
                    if entry != EMPTY && entry != TOMBSTONE {
                        Slot::free(heap, slot_of(entry));
                    }
                }
                Self::free(heap, OldRun(run));
            }
        }
    }
}
