//! The memory of a store's records. Only the writer allocates and frees, so the heap needs no atomics, and it
//! moves from thread to thread with the store.
//!
//! ```text
//! region  2 MiB from the kernel: one huge page
//! span    1, 2, 4 or 8 pages of 64 KiB in a region, for the blocks of one size class
//! block   one record
//! ```
//! A general allocator returns parts of huge pages to the kernel, and one thread cannot use the gaps in
//! another thread's pages. This heap returns whole regions, and only on request. [`drain`] chooses the spans
//! that compaction empties. Records above 64 KiB are in [`extents`].

mod classes;
mod drain;
mod extents;
mod pages;
mod region;
mod sanitizer;
mod span;
#[cfg(test)]
mod tests;

use crate::{
    GrowthListener,
    cache_lines::{prefetch, prefetch_rest},
};
use classes::{BLOCK_BYTES, CLASSES, class_of, span_pages};
use extents::{EXTENT_BYTES_MAX, Extents};
use pages::Pages;
use region::{PAGE_BYTES, REGION_BYTES};
use span::BlockSpan;
use std::{
    alloc::{Layout, alloc, dealloc, handle_alloc_error},
    ptr::NonNull,
};

/// A class caches freed blocks up to both limits. Old versions are freed in bursts, as the readers advance.
const CACHED_BLOCKS_MAX: usize = 2048;
const CACHED_BYTES_MAX: usize = 512 << 10;

/// Blocks are prefetched together up to both limits.
const READY_BLOCKS_MAX: usize = 16;
const READY_BYTES_MAX: usize = 8 << 10;

/// The memory of a store's records, in bytes. These are counts, not estimates.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct HeapUsage {
    /// The blocks of all records, including old versions that are not freed yet.
    pub used_bytes: u64,
    /// The memory that holds no record, and was not returned to the kernel.
    pub free_bytes: u64,
}

/// Which free memory goes back to the kernel.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Release {
    /// Only empty regions, so that no huge page is split.
    Regions,
    /// Every free page.
    Pages,
}

/// The free blocks of one size class.
#[derive(Default)]
struct Class {
    /// The next blocks to allocate, which are prefetched.
    ready: Vec<NonNull<u8>>,
    /// Recently freed blocks. A set takes the block that another set has freed, without touching a span.
    cache: Vec<NonNull<u8>>,
    cached_max: usize,
    block_bytes: usize,
    /// The *open* spans: those that have free blocks and are not being drained. Each is its first page's
    /// index.
    open: Vec<usize>,
}

impl Class {
    fn new(block_bytes: usize) -> Self {
        let cached_max = CACHED_BLOCKS_MAX.min(CACHED_BYTES_MAX / block_bytes);
        Self { cached_max, block_bytes, ..Self::default() }
    }

    const fn cached_bytes(&self) -> usize {
        (self.ready.len() + self.cache.len()) * self.block_bytes
    }
}

/// Dropping the heap invalidates its blocks.
pub(crate) struct Heap {
    classes: Box<[Class; CLASSES]>,
    /// By the index of their first page.
    spans: Vec<Option<Box<BlockSpan>>>,
    pages: Pages,
    /// By page index: whether compaction is emptying the page's span. Empty between two passes.
    draining: Vec<bool>,
    /// The bytes of the blocks that were taken from their spans: allocated, ready and cached blocks.
    taken_bytes: usize,
    extents: Extents,
    /// The bytes of the records that are too large for an extent, and come from the global allocator.
    huge_bytes: usize,
}

fn huge_layout(bytes: usize) -> Layout {
    Layout::from_size_align(bytes, 16).expect("a record is shorter than 2 GiB")
}

impl Heap {
    pub(crate) fn new(listener: Option<GrowthListener>) -> Self {
        Self {
            classes: Box::new(BLOCK_BYTES.map(Class::new)),
            spans: Vec::new(),
            pages: Pages::new(listener),
            draining: Vec::new(),
            taken_bytes: 0,
            extents: Extents::new(),
            huge_bytes: 0,
        }
    }

    pub(crate) fn usage(&self) -> HeapUsage {
        let cached_bytes: usize = self.classes.iter().map(Class::cached_bytes).sum();
        let block_bytes = self.taken_bytes - cached_bytes;
        HeapUsage {
            used_bytes: (block_bytes + self.extents.used_bytes + self.huge_bytes) as u64,
            free_bytes: (self.pages.resident_bytes() - block_bytes + self.extents.idle_bytes()) as u64,
        }
    }

    /// Uninitialized memory, aligned to 16 if `bytes` is a multiple of 16, and otherwise to 8.
    #[inline(always)]
    pub(crate) fn allocate(&mut self, bytes: usize) -> NonNull<u8> {
        let ready = self.classes.get_mut(class_of(bytes)).and_then(|class| class.ready.pop());
        let block = ready.unwrap_or_else(|| self.refill_and_allocate(bytes));
        sanitizer::unpoison(block, bytes);
        block
    }

    /// # Safety
    /// The block came from [`allocate`](Self::allocate) of this heap with these `bytes`, is freed once, and
    /// nobody can reach it any more.
    #[inline(always)]
    pub(crate) unsafe fn free<T>(&mut self, block: *mut T, bytes: usize) {
        // SAFETY: a block is not null.
        let block = unsafe { NonNull::new_unchecked(block.cast()) };
        let index = class_of(bytes);
        let Some(class) = self.classes.get_mut(index) else {
            // SAFETY: guaranteed by the caller.
            return unsafe { self.free_large(block, bytes) };
        };
        sanitizer::poison(block, class.block_bytes);
        class.cache.push(block);
        if class.cache.len() > class.cached_max {
            let kept = class.cached_max / 2;
            self.shrink_cache(index, kept);
        }
    }

    /// Returns the free memory of at most `regions_max` regions to the kernel. Returns their number.
    pub(crate) fn release(&mut self, release: Release, regions_max: usize) -> usize {
        self.empty_caches();
        let regions = self.pages.release(release, regions_max);
        let bytes = self.extents.release((regions_max - regions).saturating_mul(REGION_BYTES));
        regions + bytes / REGION_BYTES
    }

    #[inline(never)]
    fn refill_and_allocate(&mut self, bytes: usize) -> NonNull<u8> {
        let index = class_of(bytes);
        if index == CLASSES {
            return self.allocate_large(bytes);
        }
        if !self.draining.is_empty() {
            // A cached block may lie in a span that is being drained.
            self.shrink_cache(index, 0);
        }
        let Class { ready, cache, block_bytes, .. } = &mut self.classes[index];
        let count = (READY_BYTES_MAX / *block_bytes).clamp(1, READY_BLOCKS_MAX);
        // Under the sanitizer the cache is a quarantine: a block that is reused would hide a use after free.
        if cache.is_empty() || cfg!(asan) {
            self.take_from_spans(index, count);
        } else {
            ready.extend(cache.drain(cache.len().saturating_sub(count)..));
        }
        let ready = &mut self.classes[index].ready;
        ready.iter().for_each(|block| prefetch(block.as_ptr()));
        ready.iter().for_each(|block| prefetch_rest(block.as_ptr(), bytes));
        ready.pop().expect("at least one block was taken")
    }

    /// Makes between 1 and `count` blocks ready in a class that has none.
    fn take_from_spans(&mut self, class: usize, count: usize) {
        if self.classes[class].open.is_empty() {
            self.add_span(BLOCK_BYTES[class]);
        }
        let Class { ready, open, block_bytes, .. } = &mut self.classes[class];
        while ready.len() < count
            && let Some(&first_page) = open.last()
        {
            let span = self.spans[first_page].as_mut().expect("an open span exists");
            span.take(count - ready.len(), ready);
            open.pop_if(|_| span.is_full());
        }
        // Siblings then lie in ascending order, which the CPU prefetches during a walk.
        ready.reverse();
        self.taken_bytes += ready.len() * *block_bytes;
    }

    #[cold]
    fn allocate_large(&mut self, bytes: usize) -> NonNull<u8> {
        if bytes <= EXTENT_BYTES_MAX {
            return self.extents.allocate(bytes);
        }
        let layout = huge_layout(bytes);
        self.huge_bytes += bytes;
        // SAFETY: the size is not zero.
        NonNull::new(unsafe { alloc(layout) }).unwrap_or_else(|| handle_alloc_error(layout))
    }

    /// # Safety
    /// As for [`free`](Self::free).
    #[cold]
    unsafe fn free_large(&mut self, block: NonNull<u8>, bytes: usize) {
        if bytes <= EXTENT_BYTES_MAX {
            // SAFETY: guaranteed by the caller; a block of this size is an extent.
            return unsafe { self.extents.free(block, bytes) };
        }
        self.huge_bytes -= bytes;
        // SAFETY: guaranteed by the caller; a block of this size came from the global allocator.
        unsafe { dealloc(block.as_ptr(), huge_layout(bytes)) }
    }

    #[cold]
    fn add_span(&mut self, block_bytes: usize) {
        let pages = span_pages(block_bytes);
        if !self.pages.has_gap(pages) {
            // A few cached blocks can hold many spans of a class that is not in use any more.
            self.empty_caches();
        }
        let (first_page, start) = self.pages.allocate(pages);
        self.spans.resize_with(self.pages.index_limit(), || None);
        self.spans[first_page] = Some(Box::new(BlockSpan::new(start, pages * PAGE_BYTES, block_bytes)));
        self.open_span(first_page);
    }

    fn span_mut(&mut self, first_page: usize) -> (&mut BlockSpan, &mut Class) {
        let span = self.spans[first_page].as_mut().expect("a span begins at this page");
        let class = &mut self.classes[class_of(span.block_bytes())];
        (span, class)
    }

    /// Lets a span serve allocations, unless it is full.
    fn open_span(&mut self, first_page: usize) {
        let (span, class) = self.span_mut(first_page);
        if !span.is_full() {
            span.position = class.open.len();
            class.open.push(first_page);
        }
    }

    /// Stops a span from serving allocations, if it does.
    fn close_span(&mut self, first_page: usize) {
        let (&mut BlockSpan { position, .. }, class) = self.span_mut(first_page);
        if class.open.get(position) != Some(&first_page) {
            return;
        }
        class.open.swap_remove(position);
        if let Some(&moved) = class.open.get(position) {
            self.span_mut(moved).0.position = position;
        }
    }

    fn empty_caches(&mut self) {
        for class in 0..CLASSES {
            let Class { ready, cache, .. } = &mut self.classes[class];
            cache.append(ready);
            self.shrink_cache(class, 0);
        }
    }

    /// Returns the cached blocks of a class to their spans, except the newest `kept`.
    #[inline(never)]
    fn shrink_cache(&mut self, class: usize, kept: usize) {
        let mut cache = std::mem::take(&mut self.classes[class].cache);
        let pages = span_pages(BLOCK_BYTES[class]);
        for block in cache.drain(..cache.len() - kept) {
            self.return_to_span(block, pages);
        }
        self.classes[class].cache = cache;
    }

    #[inline]
    fn return_to_span(&mut self, block: NonNull<u8>, span_pages: usize) {
        let page = self.pages.page_of(block.addr().get()).expect("a block lies in a region");
        let first_page = page & !(span_pages - 1);
        let span = self.spans[first_page].as_mut().expect("a block lies in a span");
        let was_full = span.is_full();
        span.put_back(block);
        self.taken_bytes -= span.block_bytes();
        if span.used() == 0 {
            self.close_span(first_page);
            self.spans[first_page] = None;
            self.pages.free(first_page, span_pages);
            self.mark_draining(first_page, span_pages, false);
        } else if was_full && !self.is_page_draining(first_page) {
            self.open_span(first_page);
        }
    }
}
