//! A thread's scratch buffer for copies to and from rustls, placed so that these copies are fast.
//!
//! glibc copies long ranges with `rep movsb`. On AMD Zen 3 that is over 20 times slower if the target lies 1
//! to 31 bytes after the source, modulo 4 KiB. The buffers of rustls usually begin at a page, and a record's
//! header and tag shift the data by just such a distance. So this buffer begins in the middle of a page.

use std::ops::Range;

const PAGE_BYTES: usize = 4096;

/// A byte slice of a fixed length.
pub(crate) struct Scratch {
    memory: Box<[u8]>,
    range: Range<usize>,
}

impl Scratch {
    pub(crate) fn new(bytes: usize) -> Self {
        let memory = vec![0; bytes + PAGE_BYTES].into_boxed_slice();
        let start = (PAGE_BYTES / 2).wrapping_sub(memory.as_ptr().addr()) % PAGE_BYTES;
        Self { memory, range: start..start + bytes }
    }

    #[inline]
    pub(crate) fn bytes(&mut self) -> &mut [u8] {
        &mut self.memory[self.range.clone()]
    }
}
