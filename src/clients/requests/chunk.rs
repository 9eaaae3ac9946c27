//! Copies request bodies out of the read buffer, several to one allocation.

use bytes::Bytes;
use std::ops::Range;

/// Bytes read from one socket, of which parts must outlive the read buffer: bodies that go to the pipeline or
/// wait.
///
/// Neighbouring bodies share one allocation. A single body keeps its whole block alive, and the connection
/// may have to wait after any request. So the first block is small, and each further one twice as large.
pub(super) struct Chunk<'a> {
    pub(super) bytes: &'a [u8],
    block_start: usize,
    block: Bytes,
    next_block_bytes: usize,
}

impl<'a> Chunk<'a> {
    const BLOCK_BYTES_MAX: usize = 16 << 10;

    /// A connection that `has_waited` usually starts only a few requests, so its first block has 512 bytes.
    pub(super) fn new(bytes: &'a [u8], has_waited: bool) -> Self {
        Self {
            bytes,
            block_start: 0,
            block: Bytes::new(),
            next_block_bytes: if has_waited { 512 } else { 4096 },
        }
    }

    /// A copy of `bytes[range]`, which may share its allocation with neighbouring bodies.
    pub(super) fn share(&mut self, range: Range<usize>) -> Bytes {
        if range.is_empty() {
            return Bytes::new();
        }
        let is_inside = range.start >= self.block_start && range.end <= self.block_start + self.block.len();
        if !is_inside {
            let end = range.end.max((range.start + self.next_block_bytes).min(self.bytes.len()));
            self.next_block_bytes = (2 * self.next_block_bytes).min(Self::BLOCK_BYTES_MAX);
            self.block_start = range.start;
            self.block = Bytes::copy_from_slice(&self.bytes[range.start..end]);
        }
        self.block.slice(range.start - self.block_start..range.end - self.block_start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: one small write keeps a whole read buffer alive, or a body is cut at the wrong place.
    #[test]
    fn bodies_share_small_blocks() {
        let bytes: Vec<u8> = (0..100_000u32).map(|value| value as u8).collect();
        let mut chunk = Chunk::new(&bytes, true);
        chunk.share(0..100);
        assert!(chunk.block.len() < 1000, "{} bytes for one short body", chunk.block.len());
        for range in [3..9, 9..9, 9..200, 16_000..17_000, 20_000..90_000, 90_000..100_000, 5..7] {
            let body = chunk.share(range.clone());
            assert_eq!(body, &bytes[range.clone()], "{range:?}");
        }
    }
}
