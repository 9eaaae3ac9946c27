//! A span: consecutive pages that hold blocks of one size.
//!
//! A bitmap marks the taken blocks. A list of the free ones would cost a cache miss for each, and these
//! misses could not overlap.

use super::classes::SPAN_BLOCKS_MAX;
use std::ptr::NonNull;

const WORD_BITS: usize = u64::BITS as usize;

/// The order of the fields keeps those together that a span of large blocks accesses.
#[repr(C)]
pub(super) struct BlockSpan {
    start: NonNull<u8>,
    block_bytes: u32,
    capacity: u16,
    used: u16,
    /// The span's index among the open spans of its class, while it is open.
    pub(super) position: usize,
    /// One bit for each block, set while it is taken.
    taken: [u64; SPAN_BLOCKS_MAX / WORD_BITS],
}

impl BlockSpan {
    pub(super) fn new(start: NonNull<u8>, bytes: usize, block_bytes: usize) -> Self {
        let capacity = bytes / block_bytes;
        assert!((2..=SPAN_BLOCKS_MAX).contains(&capacity));
        Self {
            start,
            block_bytes: block_bytes as u32,
            capacity: capacity as u16,
            used: 0,
            position: 0,
            taken: [0; _],
        }
    }

    pub(super) const fn block_bytes(&self) -> usize {
        self.block_bytes as usize
    }

    pub(super) const fn capacity(&self) -> usize {
        self.capacity as usize
    }

    pub(super) const fn used(&self) -> usize {
        self.used as usize
    }

    pub(super) const fn is_full(&self) -> bool {
        self.used == self.capacity
    }

    /// Appends at most `count` free blocks to `blocks`, the lowest first.
    pub(super) fn take(&mut self, count: usize, blocks: &mut Vec<NonNull<u8>>) {
        let count = count.min(self.capacity() - self.used());
        self.used += count as u16;
        let mut word = 0;
        blocks.extend((0..count).map(|_| {
            while self.taken[word] == u64::MAX {
                word += 1;
            }
            let bit = self.taken[word].trailing_ones() as usize;
            self.taken[word] |= 1 << bit;
            // SAFETY: fewer than `capacity` bits were set, so the lowest clear bit is a block of the span.
            unsafe { self.start.add((word * WORD_BITS + bit) * self.block_bytes()) }
        }));
    }

    #[inline]
    pub(super) fn put_back(&mut self, block: NonNull<u8>) {
        let offset = (block.addr().get() - self.start.addr().get()) as u32;
        let index = (offset / self.block_bytes) as usize;
        let (word, bit) = (&mut self.taken[index / WORD_BITS], 1 << (index % WORD_BITS));
        assert!(*word & bit != 0, "a block is freed once");
        *word &= !bit;
        self.used -= 1;
    }
}
