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
//! that compaction empties. Records above 128 KiB come from the global allocator.

mod classes;
mod drain;
mod pages;
mod region;
mod sanitizer;
#[cfg(test)]
mod tests;

use crate::{GrowthListener, prefetch::prefetch_bytes};
use classes::{BLOCK_BYTES, CLASSES, class_of, span_pages};
use pages::Pages;
use region::PAGE_BYTES;
use std::{
    alloc::{Layout, alloc, dealloc, handle_alloc_error},
    ptr::NonNull,
};

/// A class caches freed blocks up to both limits. Old versions are freed in bursts, as the readers advance.
const CACHED_BLOCKS_MAX: usize = 1024;
const CACHED_BYTES_MAX: usize = 256 << 10;

/// The part of the next block that is prefetched. The CPU prefetches the rest of a longer copy by itself.
const PREFETCHED_BYTES_MAX: usize = 1024;

/// The memory of a store's records, in bytes. These are counts, not estimates.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct HeapUsage {
    /// The blocks of all records, including old versions that are not freed yet.
    pub used_bytes: u64,
    /// The memory that holds no record, and that the kernel has not got back.
    pub free_bytes: u64,
}

/// Which free memory goes back to the kernel.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum Release {
    /// Only empty regions, so that no huge page is split.
    Regions,
    /// Every free page.
    Pages,
}

/// The start of a free block in a span: the next free block.
type Link = Option<NonNull<u8>>;

struct Span {
    /// The list of freed blocks.
    freed: Link,
    /// The first block that was never allocated.
    fresh: NonNull<u8>,
    /// The blocks that are allocated or cached.
    used: u16,
    class: u8,
    /// The position in its class's `open`, while it is there.
    position: u32,
}

struct Class {
    /// Recently freed blocks. A set takes the block that another set has freed, without touching a span.
    cache: Vec<NonNull<u8>>,
    cached_max: usize,
    block_bytes: usize,
    /// The spans that have free blocks and are not being drained.
    open: Vec<usize>,
    span_pages: usize,
    span_blocks: u16,
}

impl Class {
    fn new(block_bytes: usize) -> Self {
        let span_pages = span_pages(block_bytes);
        Self {
            cache: Vec::new(),
            cached_max: CACHED_BLOCKS_MAX.min(CACHED_BYTES_MAX / block_bytes),
            block_bytes,
            open: Vec::new(),
            span_pages,
            span_blocks: (span_pages * PAGE_BYTES / block_bytes) as u16,
        }
    }
}

/// Dropping the heap invalidates its blocks.
pub(crate) struct Heap {
    classes: Box<[Class; CLASSES]>,
    /// By the index of their first page.
    spans: Vec<Option<Span>>,
    pages: Pages,
    /// By page index: whether compaction is emptying the page's span. Empty between two passes.
    draining: Vec<bool>,
    /// The blocks that have left their spans: allocated and cached ones.
    taken_bytes: usize,
    /// The records in the global allocator.
    large_bytes: usize,
}

fn large_layout(bytes: usize) -> Layout {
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
            large_bytes: 0,
        }
    }

    pub(crate) fn usage(&self) -> HeapUsage {
        let cached_bytes: usize =
            self.classes.iter().map(|class| class.cache.len() * class.block_bytes).sum();
        let block_bytes = self.taken_bytes - cached_bytes;
        HeapUsage {
            used_bytes: (block_bytes + self.large_bytes) as u64,
            free_bytes: (self.pages.resident_bytes() - block_bytes) as u64,
        }
    }

    /// Uninitialized memory, aligned to 16 if `bytes` is a multiple of 16, and otherwise to 8.
    #[inline(always)]
    pub(crate) fn allocate(&mut self, bytes: usize) -> NonNull<u8> {
        // A cached block may lie in a span that is being drained. Under the sanitizer the cache is a
        // quarantine, because a block that is reused at once would hide a use after free.
        if !cfg!(asan)
            && self.draining.is_empty()
            && let Some(class) = self.classes.get_mut(class_of(bytes))
            && let Some(block) = class.cache.pop()
        {
            if let Some(next) = class.cache.last() {
                prefetch_bytes(next.as_ptr(), bytes.min(PREFETCHED_BYTES_MAX));
            }
            return block;
        }
        self.allocate_uncached(bytes)
    }

    /// # Safety
    /// The block came from [`allocate`](Self::allocate) of this heap with these `bytes`, is freed once, and
    /// nobody can reach it any more.
    #[inline(always)]
    pub(crate) unsafe fn free<T>(&mut self, block: *mut T, bytes: usize) {
        let index = class_of(bytes);
        let Some(class) = self.classes.get_mut(index) else {
            self.large_bytes -= bytes;
            // SAFETY: guaranteed by the caller; a block of this size came from the global allocator.
            return unsafe { dealloc(block.cast(), large_layout(bytes)) };
        };
        // SAFETY: a block is not null.
        let block = unsafe { NonNull::new_unchecked(block.cast()) };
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
        self.pages.release(release, regions_max)
    }

    #[inline(never)]
    fn allocate_uncached(&mut self, bytes: usize) -> NonNull<u8> {
        let index = class_of(bytes);
        let Some(class) = self.classes.get(index) else { return self.allocate_large(bytes) };
        let first_page = class.open.last().copied().unwrap_or_else(|| self.add_span(index));
        let class = &mut self.classes[index];
        let span = self.spans[first_page].as_mut().expect("an open span exists");
        let block = span.freed.unwrap_or(span.fresh);
        sanitizer::unpoison(block, bytes.max(size_of::<Link>()));
        // SAFETY: a freed block begins with its link. An open span without freed blocks has a fresh one.
        unsafe {
            match span.freed {
                Some(_) => span.freed = block.cast::<Link>().read(),
                None => span.fresh = block.add(class.block_bytes),
            }
        }
        span.used += 1;
        self.taken_bytes += class.block_bytes;
        if span.used == class.span_blocks {
            class.open.pop();
        }
        if let Some(next) = class.open.last().and_then(|first_page| self.spans[*first_page].as_ref()?.freed) {
            prefetch_bytes(next.as_ptr(), bytes.min(PREFETCHED_BYTES_MAX));
        }
        block
    }

    #[cold]
    fn allocate_large(&mut self, bytes: usize) -> NonNull<u8> {
        let layout = large_layout(bytes);
        self.large_bytes += bytes;
        // SAFETY: the size is not zero.
        NonNull::new(unsafe { alloc(layout) }).unwrap_or_else(|| handle_alloc_error(layout))
    }

    #[cold]
    fn add_span(&mut self, class: usize) -> usize {
        let (first_page, fresh) = self.pages.allocate(self.classes[class].span_pages);
        self.spans.resize_with(self.pages.index_limit(), || None);
        self.spans[first_page] = Some(Span { freed: None, fresh, used: 0, class: class as u8, position: 0 });
        self.open_span(first_page);
        first_page
    }

    fn span_mut(&mut self, first_page: usize) -> (&mut Span, &mut Class) {
        let span = self.spans[first_page].as_mut().expect("a span begins at this page");
        let class = &mut self.classes[usize::from(span.class)];
        (span, class)
    }

    /// Lets a span serve allocations, unless it is full.
    fn open_span(&mut self, first_page: usize) {
        let (span, class) = self.span_mut(first_page);
        if span.used < class.span_blocks {
            span.position = class.open.len() as u32;
            class.open.push(first_page);
        }
    }

    /// Stops a span from serving allocations, if it does.
    fn close_span(&mut self, first_page: usize) {
        let (&mut Span { position, .. }, class) = self.span_mut(first_page);
        if class.open.get(position as usize) != Some(&first_page) {
            return;
        }
        class.open.swap_remove(position as usize);
        if let Some(&moved) = class.open.get(position as usize) {
            self.span_mut(moved).0.position = position;
        }
    }

    fn empty_caches(&mut self) {
        (0..CLASSES).for_each(|class| self.shrink_cache(class, 0));
    }

    /// Returns the cached blocks of a class to their spans, except the newest `kept`.
    #[inline(never)]
    fn shrink_cache(&mut self, class: usize, kept: usize) {
        let mut cache = std::mem::take(&mut self.classes[class].cache);
        let span_pages = self.classes[class].span_pages;
        for block in cache.drain(..cache.len() - kept) {
            let page = self.pages.page_of(block.addr().get()).expect("a block lies in a region");
            self.return_to_span(block, page & !(span_pages - 1));
        }
        self.classes[class].cache = cache;
    }

    #[inline]
    fn return_to_span(&mut self, block: NonNull<u8>, first_page: usize) {
        let (span, &mut Class { block_bytes, span_pages, span_blocks, .. }) = self.span_mut(first_page);
        sanitizer::unpoison(block, size_of::<Link>());
        // SAFETY: a cached block is unreachable, aligned, and longer than a link.
        unsafe { block.cast::<Link>().write(span.freed.replace(block)) };
        sanitizer::poison(block, size_of::<Link>());
        span.used -= 1;
        if span.used == 0 {
            self.close_span(first_page);
            self.spans[first_page] = None;
            self.pages.free(first_page, span_pages);
            self.mark_draining(first_page, span_pages, false);
        } else if span.used + 1 == span_blocks && !self.is_page_draining(first_page) {
            self.open_span(first_page);
        }
        self.taken_bytes -= block_bytes;
    }
}
