//! A region: an aligned mapping of 2 MiB, which the kernel can back with one huge page.

use super::sanitizer;
use crate::GrowthListener;
use std::{
    alloc::{Layout, handle_alloc_error},
    ptr::{self, NonNull},
};

pub(super) const REGION_BYTES: usize = GrowthListener::STRETCH_BYTES;
/// The masks of a [`Region`] have one bit for each page.
pub(super) const REGION_PAGES: usize = u32::BITS as usize;
/// The unit in which a region is divided: 64 KiB, a multiple of every kernel's page size.
pub(super) const PAGE_BYTES: usize = REGION_BYTES / REGION_PAGES;

/// Owns its mapping.
pub(super) struct Region {
    start: NonNull<u8>,
    free: u32,
    /// The pages that may take physical memory.
    resident: u32,
    is_huge: bool,
}

/// A mask with the bits of `count` pages, from page `first` on.
const fn mask(first: usize, count: usize) -> u32 {
    u32::MAX >> (REGION_PAGES - count) << first
}

pub(super) fn map(bytes: usize) -> NonNull<u8> {
    let (protection, flags) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
    // SAFETY: a new mapping at an address of the kernel's choice affects no other memory.
    let start = unsafe { libc::mmap(ptr::null_mut(), bytes, protection, flags, -1, 0) };
    match NonNull::new(start.cast()) {
        Some(mapped) if start != libc::MAP_FAILED => mapped,
        _ => handle_alloc_error(Layout::new::<[u8; REGION_BYTES]>()),
    }
}

/// # Safety
/// The range is part of a mapping from [`map`], and is never used again.
pub(super) unsafe fn unmap(start: NonNull<u8>, bytes: usize) {
    if bytes > 0 {
        // SAFETY: guaranteed by the caller.
        unsafe { libc::munmap(start.as_ptr().cast(), bytes) };
    }
}

fn map_aligned() -> NonNull<u8> {
    let wide = map(2 * REGION_BYTES);
    // The kernel maps downwards, so the highest aligned part adjoins the previous region. Adjoining
    // regions count as one mapping towards `vm.max_map_count`.
    let after = wide.addr().get() % REGION_BYTES;
    let before = REGION_BYTES - after;
    // SAFETY: both ends lie in the new mapping, outside the region.
    unsafe {
        unmap(wide, before);
        unmap(wide.add(before + REGION_BYTES), after);
        wide.add(before)
    }
}

impl Region {
    /// An empty region. Without a huge page, only the parts that are used take memory.
    pub(super) fn new(is_huge: bool) -> Self {
        let mut region = Self { start: map_aligned(), free: u32::MAX, resident: 0, is_huge: !is_huge };
        sanitizer::add_region(region.start, REGION_BYTES);
        region.set_huge(is_huge);
        region
    }

    /// The address divided by [`REGION_BYTES`].
    pub(super) fn number(&self) -> usize {
        self.start.addr().get() / REGION_BYTES
    }

    pub(super) fn page_start(&self, page: usize) -> NonNull<u8> {
        assert!(page < REGION_PAGES);
        // SAFETY: the page lies in the mapping.
        unsafe { self.start.add(page * PAGE_BYTES) }
    }

    /// Allows or forbids a huge page. The kernel joins existing small pages in the background.
    pub(super) fn set_huge(&mut self, is_huge: bool) {
        if std::mem::replace(&mut self.is_huge, is_huge) == is_huge {
            return;
        }
        if is_huge {
            self.resident = u32::MAX;
        }
        let advice = if is_huge { libc::MADV_HUGEPAGE } else { libc::MADV_NOHUGEPAGE };
        // SAFETY: this advice changes no byte. A kernel without huge pages refuses it, which is harmless.
        unsafe { libc::madvise(self.start.as_ptr().cast(), REGION_BYTES, advice) };
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.free == u32::MAX
    }

    pub(super) const fn is_full(&self) -> bool {
        self.free == 0
    }

    pub(super) const fn resident_pages(&self) -> usize {
        self.resident.count_ones() as usize
    }

    /// The number of free pages that still take memory.
    pub(super) const fn idle_pages(&self) -> usize {
        (self.free & self.resident).count_ones() as usize
    }

    /// The first page of a free run of `count` pages that is aligned to `count`.
    fn find(&self, count: usize) -> Option<usize> {
        (0..REGION_PAGES).step_by(count).find(|first| !self.free & mask(*first, count) == 0)
    }

    /// The most pages that [`take`](Self::take) can return at once.
    pub(super) fn largest_span(&self) -> usize {
        let counts = (0..=REGION_PAGES.ilog2()).map(|power| 1 << power);
        counts.take_while(|count| self.find(*count).is_some()).last().unwrap_or(0)
    }

    /// Allocates `count` pages, a power of two. Returns the first, which is a multiple of `count`.
    pub(super) fn take(&mut self, count: usize) -> usize {
        let first = self.find(count).expect("the region has such a span");
        self.free &= !mask(first, count);
        self.resident |= mask(first, count);
        first
    }

    /// Frees pages. Their content may be discarded from now on.
    pub(super) fn put_back(&mut self, first: usize, count: usize) {
        assert!(self.free & mask(first, count) == 0, "a page is freed once");
        self.free |= mask(first, count);
    }

    /// Returns the free pages to the kernel, which splits the huge page.
    pub(super) fn discard_idle_pages(&mut self) {
        // Otherwise khugepaged would fill the gaps again.
        self.set_huge(false);
        while let idle @ 1.. = self.free & self.resident {
            let first = idle.trailing_zeros() as usize;
            let count = (idle >> first).trailing_ones() as usize;
            let start = self.page_start(first).as_ptr().cast();
            // SAFETY: the pages lie in the mapping, and hold no block.
            unsafe { libc::madvise(start, count * PAGE_BYTES, libc::MADV_DONTNEED) };
            self.resident &= !mask(first, count);
        }
    }
}

impl Drop for Region {
    fn drop(&mut self) {
        sanitizer::remove_region(self.start, REGION_BYTES);
        // SAFETY: a region is dropped when it is empty, or with its heap, which outlives every reader.
        unsafe { unmap(self.start, REGION_BYTES) };
    }
}
