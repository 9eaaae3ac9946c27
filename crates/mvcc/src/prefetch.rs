//! Records are fetched into the caches ahead of their use.

use crate::{Bookmark, NodeRef, Shared, Znodes, version::Version};

const LINE_BYTES: usize = 64;

/// Look-ups prepared side by side: about as many misses as a core can have under way.
const PREFETCH_MAX: usize = 32;

/// Prefetches the line at `address`, which may be anything.
#[inline(always)]
pub(crate) fn prefetch<T>(address: *const T) {
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    // SAFETY: a prefetch reads nothing and cannot fault.
    unsafe {
        std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T0 }>(address.cast());
    }
    #[cfg(not(all(target_arch = "x86_64", not(miri))))]
    let _ = address;
}

/// The same for every line of a range that is not empty.
#[inline(always)]
pub(crate) fn prefetch_bytes<T>(start: *const T, bytes: usize) {
    let end = start.wrapping_byte_add(bytes);
    let mut line = start.map_addr(|address| address & !(LINE_BYTES - 1));
    while line < end {
        prefetch(line);
        line = line.wrapping_byte_add(LINE_BYTES);
    }
}

/// The same for a version without its data, which may lie across two lines.
#[inline(always)]
pub(crate) fn prefetch_header(version: *const Version) {
    prefetch(version);
    prefetch(version.wrapping_add(1).wrapping_byte_sub(1));
}

/// The same for the lines of a slot or a version of ordinary length. Not for null, which costs a walk of the page tables each time.
#[inline]
fn prefetch_record<T>(record: *const T) {
    if !record.is_null() {
        [0, 64, 128].into_iter().for_each(|offset| prefetch(record.wrapping_byte_add(offset)));
    }
}

impl Znodes {
    /// Prefetches the nodes of these paths.
    pub fn prefetch<P: AsRef<[u8]>>(&self, paths: impl IntoIterator<Item = P>) {
        self.prefetch_hashes(paths.into_iter().map(|path| self.shared.hash(path.as_ref())));
    }

    /// The same for paths whose hashes are known.
    pub fn prefetch_hashes(&self, hashes: impl Iterator<Item = u64>) {
        // SAFETY: this is the writer.
        unsafe { self.shared.prefetch(hashes) }
    }

    /// Fetches a slot that was found before, or else the place of its path in the table.
    #[inline]
    pub fn prefetch_slot(&self, hash: u64, bookmark: Option<Bookmark>) {
        match bookmark {
            Some(bookmark) => prefetch_record(bookmark.address()),
            None => self.shared.table.prefetch_entry(hash),
        }
    }

    /// Fetches the stat in the newest version of a node whose slot has been fetched.
    #[inline]
    pub fn prefetch_version(&self, bookmark: Bookmark) {
        if let Some(slot) = bookmark.slot(&self.fill) {
            // SAFETY: a slot in the table is valid.
            prefetch_header(unsafe { slot.as_ref() }.head());
        }
    }
}

impl NodeRef<'_> {
    /// Prefetches the newest versions of the next siblings, for a walk. Returns their number.
    #[doc(hidden)]
    #[inline]
    pub fn prefetch_siblings(&self) -> usize {
        // SAFETY: what a reader reaches between two quiescent points is valid until the second.
        let slots = std::iter::successors(Some(self.slot()), |slot| unsafe { slot.next().as_ref() });
        slots.skip(1).take(PREFETCH_MAX / 2).inspect(|slot| prefetch_record(slot.head())).count()
    }
}

impl Shared {
    /// Prefetches what the next look-ups of the paths with these hashes will touch. The three steps of a look-up,
    /// entry, slot, version, are each a cache miss and depend on one another; done for many paths side by side, the misses
    /// overlap. That pays with a thousand znodes already.
    ///
    /// # Safety
    /// The caller is the writer, or a reader between two quiescent points.
    pub(crate) unsafe fn prefetch(&self, mut hashes: impl Iterator<Item = u64>) {
        while let Some(first) = hashes.next() {
            let mut group = [(0, std::ptr::null_mut()); PREFETCH_MAX];
            let mut count = 0;
            for ((hash, _), next) in group.iter_mut().zip(std::iter::once(first).chain(hashes.by_ref())) {
                *hash = next;
                self.table.prefetch_entry(*hash);
                count += 1;
            }
            for (hash, slot) in &mut group[..count] {
                // SAFETY: guaranteed by the caller.
                *slot = unsafe { self.table.first_candidate(*hash) };
                prefetch_record(*slot);
            }
            for (_, slot) in &group[..count] {
                // SAFETY: a slot is freed only after it left the table and every reader then passed a quiescent point.
                if let Some(slot) = unsafe { slot.as_ref() } {
                    prefetch_record(slot.head());
                    if !slot.child_stat_head().is_null() {
                        prefetch(slot.child_stat_head());
                    }
                }
            }
            if count < PREFETCH_MAX {
                return;
            }
        }
    }
}
