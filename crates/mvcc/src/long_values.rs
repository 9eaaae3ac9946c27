//! A filter of the paths that have ever had a long value, so that a reader can bound a value without finding
//! its node.
//!
//! A lookup in a large tree takes three cache misses. One more lookup for each pipelined get would cost a
//! client core 9 % of its time at 70 % gets. Bits are never cleared: a full filter only brings those lookups
//! back.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The longest value that the filter does not record.
pub(crate) const SHORT_VALUE_BYTES: usize = 1024;

/// 4 KiB, which stay in the CPU's cache.
const WORDS: usize = 512;

/// A Bloom filter with one bit per path. The writer sets the bit before it publishes the value's view.
#[repr(align(128))]
pub(crate) struct LongValues([AtomicU64; WORDS]);

impl LongValues {
    pub(crate) fn new() -> Self {
        Self([const { AtomicU64::new(0) }; WORDS])
    }

    #[inline]
    fn word_and_bit(&self, hash: u64) -> (&AtomicU64, u64) {
        (&self.0[(hash / 64) as usize % WORDS], 1 << (hash % 64))
    }

    /// Records a new value if it is long. `hash` computes the hash of its path.
    #[inline(always)]
    pub(crate) fn note(&self, data: Option<&[u8]>, hash: impl FnOnce() -> u64) {
        if data.is_some_and(|data| data.len() > SHORT_VALUE_BYTES) {
            self.insert(hash());
        }
    }

    fn insert(&self, hash: u64) {
        // A store of a bit that is set already would take the cache line from all readers.
        if !self.may_contain(hash) {
            let (word, bit) = self.word_and_bit(hash);
            word.fetch_or(bit, Relaxed);
        }
    }

    /// False if no value of this path has been long.
    #[inline]
    pub(crate) fn may_contain(&self, hash: u64) -> bool {
        let (word, bit) = self.word_and_bit(hash);
        word.load(Relaxed) & bit != 0
    }
}
