//! The log file that is being appended to, and the write position in it.

use super::buffers::{LogBuffers, WriteBatch};
use crate::log::{
    preparer::{Request, Segment},
    segment::{FlushMark, LOG_HEADER, block_floor, log_name},
};
use zkfast_wire::Zxid;

/// The segment (a preallocated log file) in use.
#[derive(Debug)]
pub(super) struct CurrentFile<F> {
    pub(super) segment: Segment<F>,
    /// `log.<hex>`, or the empty string before the first record.
    pub(super) name: String,
    /// The file offset of the first byte in the write buffer that is being filled.
    base: u64,
    /// File offset after the last record that is completely written or in flight.
    pub(super) written: u64,
    /// The last zxid before this file.
    previous: Zxid,
    /// Bytes in the previous segment, 0 if there is none.
    before_bytes: u64,
}

impl<F: Clone> CurrentFile<F> {
    pub(super) fn new(segment: Segment<F>, before_bytes: u64) -> Self {
        let written = LOG_HEADER.len() as u64;
        Self { segment, name: String::new(), base: 0, written, previous: Zxid::ZERO, before_bytes }
    }

    /// Whether no record has been appended yet.
    pub(super) fn is_empty(&self) -> bool {
        self.name.is_empty()
    }

    /// Whether `bytes` more fit into the reserved space.
    pub(super) fn has_reserved(&self, bytes: usize) -> bool {
        self.written + bytes as u64 <= self.segment.reserved_bytes
    }

    /// Names the file after its first record. Returns the request that renames it on disk.
    pub(super) fn begin(&mut self, first: Zxid, previous: Zxid) -> Request<F> {
        self.name = log_name(first);
        self.previous = previous;
        Request::Name { sequence: self.segment.sequence, first, before_bytes: self.before_bytes }
    }

    /// Takes the pending records from `buffers` as one batch, and advances the write position past them.
    /// Returns the batch's file offset too.
    pub(super) fn next_batch(&mut self, buffers: &mut LogBuffers) -> (u64, WriteBatch) {
        let offset = self.base;
        let batch = buffers.take_batch(offset, self.written, self.previous);
        self.written += batch.records.bytes;
        self.base = block_floor(self.written);
        (offset, batch)
    }

    /// The request that truncates the file to its used size.
    pub(super) fn trim_request(&self) -> Request<F> {
        Request::Trim { segment: self.segment.clone(), bytes: FlushMark::file_end(self.written) }
    }

    /// The request that copies the file after another program has deleted it.
    pub(super) fn replace_request(&self) -> Request<F> {
        Request::Replace { segment: self.segment.clone(), bytes: FlushMark::file_end(self.written) }
    }
}
