//! Chooses the spans that a pass of [compaction](crate::compact) empties, or *drains*. They serve no
//! allocation meanwhile. The [parent module](super) defines regions, spans and blocks.
//!
//! A span is drained only if its records fit into free memory that the heap already has, so a pass needs no
//! second copy of the tree. The sparsest regions are drained first, so that they can be returned whole.

use super::{
    BlockSpan, Heap,
    classes::{CLASSES, class_of, span_pages},
    region::{PAGE_BYTES, REGION_PAGES},
};

impl Heap {
    /// Begins to drain spans. Returns the number of bytes that will be free once they are empty. Visits every
    /// span, but no record.
    pub(crate) fn begin_drain(&mut self) -> usize {
        self.end_drain();
        self.draining = vec![false; self.spans.len()];
        let in_use = self.pages.regions().filter(|(_, region)| !region.is_empty());
        let mut regions: Vec<_> = in_use.map(|(index, region)| (index, region.idle_pages())).collect();
        regions.sort_by_cached_key(|(index, _)| {
            self.undrained_spans(*index).map(|(_, span)| span.used() * span.block_bytes()).sum::<usize>()
        });
        let pages = self.drain_into_free_blocks(&regions) + self.drain_into_free_pages(&regions);
        pages * PAGE_BYTES
    }

    /// Lets the spans that could not be emptied serve allocations again.
    pub(crate) fn end_drain(&mut self) {
        self.empty_caches();
        for (page, is_draining) in std::mem::take(&mut self.draining).into_iter().enumerate() {
            if is_draining && self.spans[page].is_some() {
                self.open_span(page);
            }
        }
        self.pages.reopen();
    }

    /// Whether the block at this address should move. Does not read the block.
    #[inline]
    pub(crate) fn is_draining(&self, address: usize) -> bool {
        self.pages.page_of(address).is_some_and(|page| self.is_page_draining(page))
    }

    #[inline]
    pub(super) fn is_page_draining(&self, page: usize) -> bool {
        self.draining.get(page) == Some(&true)
    }

    pub(super) fn mark_draining(&mut self, first_page: usize, count: usize, is_draining: bool) {
        if let Some(marks) = self.draining.get_mut(first_page..first_page + count) {
            marks.fill(is_draining);
        }
    }

    /// Each span comes with its first page.
    fn undrained_spans(&self, region: usize) -> impl Iterator<Item = (usize, &BlockSpan)> {
        (region * REGION_PAGES..(region + 1) * REGION_PAGES).filter_map(|page| {
            let span = self.spans[page].as_deref().filter(|_| !self.draining[page])?;
            Some((page, span))
        })
    }

    /// Returns the span's number of pages.
    fn drain_span(&mut self, first_page: usize) -> usize {
        let count = span_pages(self.span_mut(first_page).0.block_bytes());
        self.close_span(first_page);
        self.mark_draining(first_page, count, true);
        count
    }

    /// Drains the spans whose records fit into other spans. Returns the number of pages that this frees.
    fn drain_into_free_blocks(&mut self, regions: &[(usize, usize)]) -> usize {
        let spans = || regions.iter().flat_map(|(region, _)| self.undrained_spans(*region));
        let mut free_blocks = [0; CLASSES];
        for (_, span) in spans() {
            free_blocks[class_of(span.block_bytes())] += span.capacity() - span.used();
        }
        let mut chosen = Vec::new();
        for (first_page, span) in spans() {
            // The span's own free blocks are lost, and each of its records takes another.
            let free = &mut free_blocks[class_of(span.block_bytes())];
            if let Some(left) = free.checked_sub(span.capacity()) {
                *free = left;
                chosen.push(first_page);
            }
        }
        chosen.into_iter().map(|first_page| self.drain_span(first_page)).sum()
    }

    /// Drains the regions whose remaining spans fit into other regions. `regions` has the index of each, and
    /// its *idle* pages: free, but resident. Returns the number of idle pages that this gathers into empty
    /// regions.
    fn drain_into_free_pages(&mut self, regions: &[(usize, usize)]) -> usize {
        let idle_pages: usize = regions.iter().map(|(_, idle_pages)| idle_pages).sum();
        let mut left = idle_pages;
        for &(region, own_idle_pages) in regions {
            let kept_pages: usize =
                self.undrained_spans(region).map(|(_, span)| span_pages(span.block_bytes())).sum();
            let Some(rest) = left.checked_sub(own_idle_pages + kept_pages) else { break };
            left = rest;
            self.pages.close(region);
            let kept: Vec<_> = self.undrained_spans(region).map(|(first_page, _)| first_page).collect();
            for first_page in kept {
                self.drain_span(first_page);
            }
        }
        idle_pages - left
    }
}
