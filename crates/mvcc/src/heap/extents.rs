//! The memory of records that are too large for a size class. Each gets an *extent*: whole pages of the
//! kernel, cut from a *chunk*.
//!
//! mimalloc rounds such a record up by as much as its own size, and with huge pages all of that takes memory.
//! A mapping for each record would exceed `vm.max_map_count`. Chunks have small pages, so the kernel can take
//! back any free extent, and no record needs to move.

use super::{
    region::{self, PAGE_BYTES},
    sanitizer,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ptr::NonNull,
};

const CHUNK_BYTES: usize = 32 << 20;

/// A larger record comes from the global allocator, which rounds it up by at most 12.5 %.
pub(super) const EXTENT_BYTES_MAX: usize = CHUNK_BYTES / 4;

/// Free extents. Adjacent ones are joined.
#[derive(Default)]
struct FreeExtents {
    lengths: BTreeMap<NonNull<u8>, usize>,
    by_length: BTreeSet<(usize, Option<NonNull<u8>>)>,
    bytes: usize,
}

impl FreeExtents {
    fn remove(&mut self, start: NonNull<u8>) -> Option<usize> {
        let length = self.lengths.remove(&start)?;
        self.by_length.remove(&(length, Some(start)));
        self.bytes -= length;
        Some(length)
    }

    /// Returns the extent that the new one has become a part of.
    fn insert(&mut self, mut start: NonNull<u8>, mut length: usize) -> (NonNull<u8>, usize) {
        length += self.remove(offset(start, length)).unwrap_or(0);
        if let Some((&before, &bytes)) = self.lengths.range(..start).next_back()
            && offset(before, bytes) == start
        {
            self.remove(before);
            (start, length) = (before, bytes + length);
        }
        self.lengths.insert(start, length);
        self.by_length.insert((length, Some(start)));
        self.bytes += length;
        (start, length)
    }

    /// Cuts `length` bytes from the shortest extent that has them.
    fn take(&mut self, length: usize) -> Option<NonNull<u8>> {
        let (found, start) = *self.by_length.range((length, None)..).next()?;
        let start = start.expect("an extent has a start");
        self.remove(start);
        if found > length {
            self.insert(offset(start, length), found - length);
        }
        Some(start)
    }
}

fn offset(start: NonNull<u8>, bytes: usize) -> NonNull<u8> {
    start.map_addr(|address| address.saturating_add(bytes))
}

/// Allocates extents, and owns their chunks. Sizes are bytes.
pub(super) struct Extents {
    chunks: BTreeSet<NonNull<u8>>,
    /// Free extents that still take memory. They are used first.
    resident: FreeExtents,
    /// Free extents that were returned to the kernel, or never used.
    discarded: FreeExtents,
    pub(super) used_bytes: usize,
    pub(super) page_bytes: usize,
}

impl Extents {
    pub(super) fn new() -> Self {
        // SAFETY: it takes no pointer.
        let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize;
        let (chunks, resident, discarded) = Default::default();
        Self { chunks, resident, discarded, used_bytes: 0, page_bytes }
    }

    /// The free extents that still take memory.
    pub(super) const fn idle_bytes(&self) -> usize {
        self.resident.bytes
    }

    /// The last page of a chunk stays unused, so that the extents of two chunks are never joined.
    const fn usable_bytes(&self) -> usize {
        CHUNK_BYTES - self.page_bytes
    }

    pub(super) fn allocate(&mut self, bytes: usize) -> NonNull<u8> {
        assert!(bytes <= EXTENT_BYTES_MAX);
        let length = bytes.next_multiple_of(self.page_bytes);
        self.used_bytes += length;
        if let Some(start) = self.resident.take(length) {
            return start;
        }
        let start = self.discarded.take(length).unwrap_or_else(|| {
            self.add_chunk();
            self.discarded.take(length).expect("a chunk holds any extent")
        });
        // SAFETY: this advice changes no byte. It saves a fault for each page, from Linux 5.14 on.
        unsafe { libc::madvise(start.as_ptr().cast(), length, libc::MADV_POPULATE_WRITE) };
        start
    }

    /// # Safety
    /// `start` came from [`allocate`](Self::allocate) with these `bytes`, and is never used again.
    pub(super) unsafe fn free(&mut self, start: NonNull<u8>, bytes: usize) {
        let length = bytes.next_multiple_of(self.page_bytes);
        sanitizer::poison(start, length);
        self.used_bytes -= length;
        self.resident.insert(start, length);
    }

    fn add_chunk(&mut self) {
        let start = region::map(CHUNK_BYTES);
        // SAFETY: this advice changes no byte.
        unsafe { libc::madvise(start.as_ptr().cast(), CHUNK_BYTES, libc::MADV_NOHUGEPAGE) };
        sanitizer::add_region(start, CHUNK_BYTES);
        self.chunks.insert(start);
        self.discarded.insert(start, self.usable_bytes());
    }

    /// Returns up to about `bytes_max` of free memory to the kernel. Returns the work done, in bytes.
    pub(super) fn release(&mut self, bytes_max: usize) -> usize {
        let mut work = 0;
        while work < bytes_max
            && let Some(&(longest, _)) = self.resident.by_length.last()
        {
            let length = longest.min((bytes_max - work).max(PAGE_BYTES) / PAGE_BYTES * PAGE_BYTES);
            let start = self.resident.take(length).expect("the longest extent has these bytes");
            // SAFETY: the pages lie in a chunk, and hold no record.
            unsafe { libc::madvise(start.as_ptr().cast(), length, libc::MADV_DONTNEED) };
            // A system call costs as much as discarding several pages, so it counts for at least one heap
            // page.
            work += length.max(PAGE_BYTES);
            let (start, length) = self.discarded.insert(start, length);
            if length == self.usable_bytes() {
                self.discarded.remove(start);
                assert!(self.chunks.remove(&start));
                // SAFETY: the whole chunk is free.
                unsafe { unmap_chunk(start) };
            }
        }
        work
    }
}

/// # Safety
/// Nobody uses the chunk any more.
unsafe fn unmap_chunk(start: NonNull<u8>) {
    sanitizer::remove_region(start, CHUNK_BYTES);
    // SAFETY: guaranteed by the caller.
    unsafe { region::unmap(start, CHUNK_BYTES) };
}

impl Drop for Extents {
    fn drop(&mut self) {
        // SAFETY: they are dropped with their heap, which outlives every reader.
        self.chunks.iter().for_each(|start| unsafe { unmap_chunk(*start) });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: two records share a page, a release discards a record, or memory is never used again.
    #[test]
    fn extents_keep_their_content_and_return_all_memory() {
        let (mut extents, mut random) = (Extents::new(), fastrand::Rng::with_seed(1));
        let mut records: Vec<(NonNull<u8>, usize, u8)> = Vec::new();
        for round in 0..3000 {
            if round < 2000 && records.len() < 150 && random.u8(..5) < 3 {
                let (bytes, mark) = (random.usize(PAGE_BYTES..1 << 20), random.u8(1..));
                let start = extents.allocate(bytes);
                sanitizer::unpoison(start, bytes);
                // SAFETY: the extent is ours, and has these bytes.
                [0, bytes - 1].into_iter().for_each(|at| unsafe { start.add(at).write(mark) });
                records.push((start, bytes, mark));
            } else if !records.is_empty() {
                let (start, bytes, mark) = records.swap_remove(random.usize(..records.len()));
                // SAFETY: as above, and the record is freed once.
                unsafe {
                    assert_eq!([start.read(), start.add(bytes - 1).read()], [mark; 2]);
                    extents.free(start, bytes);
                }
            }
            if random.u8(..50) == 0 {
                extents.release(random.usize(..4 << 20));
            }
            assert!(extents.used_bytes + extents.idle_bytes() < 130 << 20);
        }
        extents.release(usize::MAX);
        assert_eq!((extents.used_bytes, extents.idle_bytes(), extents.chunks.len()), (0, 0, 0));
    }
}
