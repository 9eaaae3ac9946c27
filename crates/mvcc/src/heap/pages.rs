//! The heap's regions: allocates runs of pages from them, and returns memory to the kernel.
//!
//! A page's *index* is its region's index times [`REGION_PAGES`], plus its position in the region.

use super::{
    Release,
    region::{PAGE_BYTES, REGION_BYTES, REGION_PAGES, Region},
};
use crate::GrowthListener;
use std::{
    collections::{BTreeSet, HashMap},
    ptr::NonNull,
};

/// The first regions have small pages, so that a small tree takes only the memory that it uses.
const SMALL_REGIONS: usize = 2;

#[derive(Default)]
pub(super) struct Pages {
    regions: Vec<Option<Region>>,
    /// The indices at which `regions` has none.
    vacant: Vec<usize>,
    /// From a region's number, which is its address divided by its size, to its index. A header in the region
    /// would be simpler, but all headers would compete for the same sets of the CPU's caches.
    indices: HashMap<usize, usize, foldhash::fast::FixedState>,
    /// The regions that may serve allocations, as their largest free span and their index. The fullest
    /// region that fits is used first, so that the others can become empty.
    open: BTreeSet<(usize, usize)>,
    /// The regions that compaction is emptying.
    closed: BTreeSet<usize>,
    resident_pages: usize,
    listener: Option<GrowthListener>,
}

impl Pages {
    pub(super) fn new(listener: Option<GrowthListener>) -> Self {
        Self { listener, ..Self::default() }
    }

    pub(super) const fn resident_bytes(&self) -> usize {
        self.resident_pages * PAGE_BYTES
    }

    /// All indices of pages are below this number.
    pub(super) const fn index_limit(&self) -> usize {
        self.regions.len() * REGION_PAGES
    }

    pub(super) fn regions(&self) -> impl Iterator<Item = (usize, &Region)> {
        self.regions.iter().enumerate().filter_map(|(index, region)| Some((index, region.as_ref()?)))
    }

    fn region(&self, index: usize) -> &Region {
        self.regions[index].as_ref().expect("the region is mapped")
    }

    /// The index of the page at this address, if a region has it.
    #[inline]
    pub(super) fn page_of(&self, address: usize) -> Option<usize> {
        let region = self.indices.get(&(address / REGION_BYTES))?;
        Some(region * REGION_PAGES + address % REGION_BYTES / PAGE_BYTES)
    }

    /// Allocates `count` pages, a power of two. Returns the index and the address of the first.
    pub(super) fn allocate(&mut self, count: usize) -> (usize, NonNull<u8>) {
        let index = self.fullest_with(count).unwrap_or_else(|| self.map());
        let was_empty = self.region(index).is_empty();
        let uses_huge_pages = self.indices.len() > SMALL_REGIONS;
        let first = self.change(index, |region| {
            let first = region.take(count);
            if uses_huge_pages && region.is_full() {
                region.set_huge(true);
            }
            first
        });
        if was_empty && uses_huge_pages {
            self.map_ahead();
        }
        (index * REGION_PAGES + first, self.region(index).page_start(first))
    }

    pub(super) fn free(&mut self, first: usize, count: usize) {
        self.change(first / REGION_PAGES, |region| region.put_back(first % REGION_PAGES, count));
    }

    /// Whether a region that is already in use has `count` free pages.
    pub(super) fn has_gap(&self, count: usize) -> bool {
        self.fullest_with(count).is_some_and(|index| !self.region(index).is_empty())
    }

    fn fullest_with(&self, free_pages: usize) -> Option<usize> {
        self.open.range((free_pages, 0)..).next().map(|(_, index)| *index)
    }

    /// Changes a region, and keeps `open` and `resident_pages` up to date.
    fn change<T>(&mut self, index: usize, change: impl FnOnce(&mut Region) -> T) -> T {
        let region = self.regions[index].as_mut().expect("the region is mapped");
        self.open.remove(&(region.largest_span(), index));
        self.resident_pages -= region.resident_pages();
        let result = change(region);
        self.resident_pages += region.resident_pages();
        if region.is_empty() {
            self.closed.remove(&index);
        }
        if !region.is_full() && !self.closed.contains(&index) {
            self.open.insert((region.largest_span(), index));
        }
        result
    }

    /// Adds an empty region, and returns its index.
    fn map(&mut self) -> usize {
        let region = Region::new(self.indices.len() >= SMALL_REGIONS);
        let index = self.vacant.pop().unwrap_or_else(|| {
            self.regions.push(None);
            self.regions.len() - 1
        });
        self.indices.insert(region.number(), index);
        self.open.insert((REGION_PAGES, index));
        self.resident_pages += region.resident_pages();
        self.regions[index] = Some(region);
        index
    }

    /// Maps the next region early, so that the listener can fault it in on another thread.
    fn map_ahead(&mut self) {
        if self.fullest_with(REGION_PAGES).is_none()
            && let Some(listener) = self.listener.clone()
        {
            let index = self.map();
            listener.notify(self.region(index).number());
        }
    }

    fn unmap(&mut self, index: usize) {
        let region = self.regions[index].take_if(|region| region.is_empty()).expect("an empty region");
        self.indices.remove(&region.number());
        self.open.remove(&(REGION_PAGES, index));
        self.resident_pages -= region.resident_pages();
        self.vacant.push(index);
    }

    /// Returns the free memory of at most `regions_max` regions to the kernel. Returns their number.
    pub(super) fn release(&mut self, release: Release, regions_max: usize) -> usize {
        let is_chosen = |index: &usize| match release {
            Release::Regions => self.region(*index).is_empty(),
            Release::Pages => self.region(*index).idle_pages() > 0,
        };
        let candidates = self.open.iter().rev().map(|(_, index)| index).chain(&self.closed);
        let chosen: Vec<usize> = candidates.copied().filter(is_chosen).take(regions_max).collect();
        for &index in &chosen {
            if self.region(index).is_empty() {
                self.unmap(index);
            } else {
                self.change(index, Region::discard_idle_pages);
            }
        }
        chosen.len()
    }

    /// Allocates no pages from this region until it is empty, or until [`reopen`](Self::reopen).
    pub(super) fn close(&mut self, index: usize) {
        self.open.remove(&(self.region(index).largest_span(), index));
        self.closed.insert(index);
    }

    pub(super) fn reopen(&mut self) {
        for index in std::mem::take(&mut self.closed) {
            self.change(index, |_| {});
        }
    }
}
