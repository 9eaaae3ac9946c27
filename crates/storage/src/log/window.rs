//! The write buffers in which the log encodes its batches.
//!
//! The log has two buffers. Together they are its *window*, and each is a [`Half`]: a page-aligned anonymous
//! map. Records are appended to one while the kernel reads the other. So a batch is always one contiguous
//! write, and its bytes never change during that write. A single ring buffer would share a block between the
//! write in flight and the next batch, which causes errors in block layers that compute checksums.
//!
//! The log owns a half while it is being filled, and the flusher owns it while it is in flight. Each batch
//! ends with a *flush mark* (`segment.rs`).

use super::segment::{
    BLOCK_BYTES, CHECKSUM_STEP, FlushMark, LOG_HEADER, MARK_BYTES, MARK_GAP_BYTES, RECORD_OVERHEAD_BYTES,
    is_zero, portions, put_record_with_slack,
};
use memmap2::MmapMut;
use std::io;
use zkfast_wire::Zxid;

/// The size of a half. It holds one record of the default `jute.maxbuffer` (1 MiB) with its overhead. It also
/// holds 5,000 records of 200 bytes, five times what 64 connections with 16 requests in flight each can send.
/// Both halves, 2.5 MiB, are registered with io_uring and count against RLIMIT_MEMLOCK, which is usually 8
/// MiB.
pub const HALF_BYTES: usize = 1280 * 1024;

// `put_record_with_slack` writes past the last record, into the space that is kept for the mark.
const _: () = assert!(CHECKSUM_STEP <= MARK_GAP_BYTES + MARK_BYTES);

/// One half of the window.
#[derive(Debug)]
pub struct Half {
    map: MmapMut,
    /// The index in io_uring's table of registered buffers, if it is registered.
    pub(crate) registered: Option<u16>,
    filled_bytes: usize,
}

impl Half {
    /// A half of at least `bytes` bytes, its pages present.
    pub fn new(bytes: usize) -> io::Result<Self> {
        let mut map = MmapMut::map_anon(bytes.next_multiple_of(BLOCK_BYTES))?;
        // Touch every page now, so that the first flush has no page faults.
        map.fill(0);
        Ok(Self { map, registered: None, filled_bytes: 0 })
    }

    /// Bytes that a batch of one record of `transaction_bytes` can need, wherever in a block it starts.
    #[inline]
    pub(crate) const fn bytes_for(transaction_bytes: usize) -> usize {
        BLOCK_BYTES + RECORD_OVERHEAD_BYTES + transaction_bytes + MARK_GAP_BYTES + MARK_BYTES
    }

    /// All its memory.
    #[inline]
    pub fn memory(&self) -> &[u8] {
        &self.map
    }

    /// The bytes in use, including the partial block that an earlier flush has already written.
    #[inline]
    pub fn filled_bytes(&self) -> usize {
        self.filled_bytes
    }

    /// Whether a record of `transaction_bytes` still fits, with the mark after it.
    #[inline]
    pub fn fits(&self, transaction_bytes: usize) -> bool {
        self.filled_bytes
            .saturating_add(transaction_bytes)
            .saturating_add(RECORD_OVERHEAD_BYTES + MARK_GAP_BYTES + MARK_BYTES)
            <= self.map.len()
    }

    /// Starts a new file: the header alone.
    pub(crate) fn begin_file(&mut self) {
        self.map[..LOG_HEADER.len()].copy_from_slice(&LOG_HEADER);
        self.filled_bytes = LOG_HEADER.len();
    }

    /// Continues after the batch in `before`. Its last, partial block is copied, to be written again with the
    /// new records.
    pub fn begin_behind(&mut self, before: &Half) {
        let partial_bytes = before.filled_bytes % BLOCK_BYTES;
        let block = before.filled_bytes - partial_bytes;
        self.map[..partial_bytes].copy_from_slice(&before.map[block..before.filled_bytes]);
        self.filled_bytes = partial_bytes;
    }

    /// Copies the content of `other`, which this half replaces.
    pub(crate) fn copy_from(&mut self, other: &Half) {
        self.map[..other.filled_bytes].copy_from_slice(&other.map[..other.filled_bytes]);
        self.filled_bytes = other.filled_bytes;
    }

    /// Appends one record; returns its length in the file.
    #[inline]
    pub fn append(&mut self, transaction: &[u8]) -> usize {
        assert!(self.fits(transaction.len()), "the caller asks for room before it appends");
        let bytes = put_record_with_slack(&mut self.map[self.filled_bytes..], transaction);
        zkfast_tree::prefetch_next_write(&self.map[self.filled_bytes..][..bytes]);
        self.filled_bytes += bytes;
        bytes
    }

    /// Completes the batch: pads it with zeros to the end of a block, and puts the flush mark into that
    /// block's last bytes. Returns the length of the write.
    ///
    /// The batch will be written at `file_offset`, and its first record lies at the file offset `begin`.
    /// `previous` is the last transaction before this file.
    pub fn seal(&mut self, file_offset: u64, begin: u64, previous: Zxid) -> usize {
        assert!(file_offset.is_multiple_of(BLOCK_BYTES as u64));
        let end = file_offset + self.filled_bytes as u64;
        assert!(file_offset <= begin && begin < end);
        let mark_at = (FlushMark::offset(end) - file_offset) as usize;
        let length = mark_at + MARK_BYTES;
        assert!(length.is_multiple_of(BLOCK_BYTES));
        self.map[self.filled_bytes..mark_at].fill(0);
        let portions = portions((begin - file_offset) as usize, self.filled_bytes);
        let zeros = portions.filter(|portion| is_zero(&self.map[portion.clone()])).count();
        let zero_portions = u32::try_from(zeros).expect("a flush is shorter than 2 TiB");
        let mark = FlushMark { begin, end, previous, zero_portions };
        self.map[mark_at..length].copy_from_slice(&mark.encode());
        length
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_half_still_has_room_for_its_mark() {
        let mut half = Half::new(BLOCK_BYTES).unwrap();
        half.begin_file();
        let largest = BLOCK_BYTES - 16 - RECORD_OVERHEAD_BYTES - MARK_GAP_BYTES - MARK_BYTES;
        assert!(half.fits(largest) && !half.fits(largest + 1));
        half.append(&vec![7; largest]);
        assert_eq!(half.seal(0, 16, Zxid::ZERO), BLOCK_BYTES);
    }

    #[test]
    fn the_next_half_repeats_the_partial_block_and_forgets_the_old_mark() {
        let mut first = Half::new(4 * BLOCK_BYTES).unwrap();
        first.begin_file();
        first.append(&[1; 5000]);
        assert_eq!(first.seal(0, 16, Zxid(3)), 2 * BLOCK_BYTES);
        let mut second = Half::new(4 * BLOCK_BYTES).unwrap();
        second.begin_behind(&first);
        let end = 16 + 5013;
        assert_eq!(second.filled_bytes(), end - BLOCK_BYTES);
        second.append(&[2; 10]);
        assert_eq!(second.seal(BLOCK_BYTES as u64, end as u64, Zxid(3)), BLOCK_BYTES);
        let mark = FlushMark::decode(second.memory()[4064..4096].first_chunk().unwrap(), 8192);
        let expected =
            FlushMark { begin: end as u64, end: end as u64 + 23, previous: Zxid(3), zero_portions: 0 };
        assert_eq!(mark, Some(expected));
    }

    #[test]
    fn bytes_for_one_record_suffice_wherever_the_block_is_left() {
        for partial in [0, 1, 4050, 4095] {
            let mut half = Half::new(Half::bytes_for(100_000)).unwrap();
            half.filled_bytes = partial;
            assert!(half.fits(100_000));
        }
    }
}
