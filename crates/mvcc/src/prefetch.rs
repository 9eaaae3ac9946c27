//! Prefetches the records of znodes into the CPU's caches.
//!
//! Records are prefetched in groups, each stage in a tight loop of its own. A prefetch that misses the TLB
//! blocks the CPU until the page tables are walked, which takes over 100 ns in a virtual machine. These walks
//! overlap only if few instructions lie between them, so a single prefetch ahead of each write saves little.

use crate::{
    Bookmark, NodeRef, Shared, Znodes,
    cache_lines::{prefetch, prefetch_rest},
    records::Slot,
    version::{DATA_OFFSET_MAX, Version},
};
use std::ptr::{self, NonNull};

/// The lookups that are prefetched together: about as many cache misses as a CPU core can have in flight.
const PREFETCH_MAX: usize = 32;

/// Prefetches a slot with a path of ordinary length, or a version with a short value.
#[inline(always)]
fn prefetch_record<T>(record: *const T) {
    [0, 64, 128].into_iter().for_each(|offset| prefetch(record.wrapping_byte_add(offset)));
}

/// Prefetches a version without its data. Even that part may span two cache lines.
#[inline(always)]
pub(crate) fn prefetch_header(version: *const Version) {
    prefetch(version);
    prefetch(version.wrapping_byte_add(DATA_OFFSET_MAX - 1));
}

/// Fills `buffer` with the next items, and returns the filled part.
#[inline(always)]
fn fill_buffer<T>(buffer: &mut [T], mut items: impl Iterator<Item = T>) -> &[T] {
    let mut count = 0;
    while count < buffer.len()
        && let Some(item) = items.next()
    {
        buffer[count] = item;
        count += 1;
    }
    &buffer[..count]
}

/// How much of a version its user needs.
#[derive(Clone, Copy)]
pub(crate) enum Wanted {
    Stat,
    Data,
}

/// Prefetches up to [`PREFETCH_MAX`] slots, and then their newest records.
///
/// # Safety
/// Each slot is valid or null.
#[inline(always)]
unsafe fn prefetch_nodes(slots: impl Iterator<Item = *mut Slot>, wanted: Wanted) {
    let (mut buffer, mut count) = ([ptr::null_mut(); PREFETCH_MAX], 0);
    // Not `filter`, whose `next` is a call for each slot.
    for slot in slots {
        let Some(place) = buffer.get_mut(count) else { break };
        *place = slot;
        count += usize::from(!slot.is_null());
    }
    let slots = &buffer[..count];
    slots.iter().for_each(|slot| prefetch_record(*slot));
    for slot in slots {
        // SAFETY: guaranteed by the caller.
        let slot = unsafe { &**slot };
        match wanted {
            Wanted::Stat => prefetch_header(slot.head()),
            Wanted::Data => prefetch_record(slot.head()),
        }
        if !slot.child_stat_head().is_null() {
            prefetch(slot.child_stat_head());
        }
    }
}

impl Znodes {
    /// Prefetches the nodes of these paths.
    pub fn prefetch<P: AsRef<[u8]>>(&self, paths: impl IntoIterator<Item = P>) {
        self.prefetch_hashes(paths.into_iter().map(|path| self.hash(path.as_ref())));
    }

    /// The hash of a path that need not be text.
    #[inline]
    pub fn hash(&self, path: &[u8]) -> u64 {
        self.shared.hash(path)
    }

    /// Prefetches the nodes of the paths with these hashes.
    pub fn prefetch_hashes(&self, hashes: impl Iterator<Item = u64>) {
        // SAFETY: this is the writer.
        unsafe { self.shared.prefetch(hashes, Wanted::Stat) }
    }

    /// Prefetches up to 32 nodes by their bookmarks. Without a valid bookmark, prefetches only the table
    /// entry.
    #[inline(never)]
    pub fn prefetch_bookmarked(&self, nodes: impl Iterator<Item = (u64, Option<Bookmark>)>) {
        let slots = nodes.map(|(hash, bookmark)| {
            let slot = bookmark.and_then(|bookmark| bookmark.slot(&self.fill));
            if slot.is_none() {
                self.shared.table.prefetch_entry(hash);
            }
            slot.map_or(ptr::null_mut(), NonNull::as_ptr)
        });
        // SAFETY: a slot in the table is valid.
        unsafe { prefetch_nodes(slots, Wanted::Stat) }
    }

    /// Prefetches only the table entry of the path with this hash.
    #[inline]
    pub fn prefetch_entry(&self, hash: u64) {
        self.shared.table.prefetch_entry(hash);
    }
}

impl NodeRef<'_> {
    /// Prefetches the data of the next siblings, for a walk. Returns their number.
    #[inline]
    pub fn prefetch_siblings(&self) -> usize {
        // SAFETY: what a reader reaches between two quiescent points is valid until the second.
        let slots = std::iter::successors(Some(self.slot()), |slot| unsafe { slot.next().as_ref() });
        let mut buffer = [ptr::null_mut(); PREFETCH_MAX / 2];
        let heads = fill_buffer(&mut buffer, slots.skip(1).map(Slot::head));
        heads.iter().for_each(|head| prefetch_header(*head));
        for &head in heads {
            // SAFETY: the head of a slot that this reader has reached is valid too.
            let version = unsafe { &*head };
            // The older version is not read here, and probably has a similar length.
            let seen = if version.is_after(self.view()) { version.older_address() } else { head };
            if !seen.is_null() {
                prefetch(seen);
                prefetch_rest(seen, version.bytes());
            }
        }
        heads.len()
    }
}

impl Shared {
    /// Prefetches the memory for lookups of the paths with these hashes. A lookup has three dependent cache
    /// misses: the table entry, the slot and the version. Taking each step for many paths at once overlaps
    /// the misses, which pays off from 1,000 znodes on.
    ///
    /// # Safety
    /// The caller is the writer, or a reader between two quiescent points.
    #[inline]
    pub(crate) unsafe fn prefetch(&self, mut hashes: impl Iterator<Item = u64>, wanted: Wanted) {
        let mut buffer = [0; PREFETCH_MAX];
        while let group @ [_, ..] = fill_buffer(&mut buffer, hashes.by_ref()) {
            group.iter().for_each(|hash| self.table.prefetch_entry(*hash));
            // SAFETY: guaranteed by the caller. A slot is freed only after it left the table and every reader
            // then passed a quiescent point.
            unsafe { prefetch_nodes(group.iter().map(|hash| self.table.first_candidate(*hash)), wanted) };
            if group.len() < PREFETCH_MAX {
                return;
            }
        }
    }
}
