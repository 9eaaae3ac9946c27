//! `txnLogWriter=mmap`: copies each batch into a mapping of the log file, and flushes the file with io_uring.
//!
//! A copy can block in a page fault, so a [`Writer`] performs it like a blocking write. A plain write
//! replaces it for the first batch of a file, beyond the preallocated size, and after a failed page fault.
//! That write reports the error of a full or broken disk.
//!
//! # The order of the stores
//! Each batch ends with a *flush mark*, which records where the batch begins and ends (`log/segment.rs`). A
//! kill can interrupt a copy at any byte, but recovery expects whole sectors. So two fields are stored last,
//! each in one instruction:
//! 1. The length of the first record. While it is 0, every reader stops before the batch, Apache's included.
//! 2. The bytes that replace the previous flush mark. While that mark exists, recovery takes any bad record
//!    after it for a torn flush (`log/tail.rs`, rows 2 and 4).

use super::{
    Due,
    disk::{EndedWrite, LogWrite, SegmentFile},
    ring::Ring,
    write_back::WriteBack,
    write_map::{CopyStep, WriteMap},
    writer::{BlockingWrite, Writer, write_from},
};
use crate::log::{
    failure::LogFailure,
    segment::{FlushMark, MARK_BYTES},
};
use rustix::fs::{Advice, OFlags, fadvise, fcntl_getfl, fcntl_setfl};
use std::{io, num::NonZero, ops::Range, sync::Arc};

/// A mapping extends this far beyond its first batch. Unmapping a whole file would take milliseconds.
const MAPPED_BYTES: u64 = 1 << 20;

/// The most that one `fadvise` is sure to read.
const READ_AHEAD_STEP: u64 = 128 << 10;

/// Pages are read this far ahead of the copies, so that a page fault seldom waits for the disk.
const READ_AHEAD_BYTES: u64 = 1 << 20;

/// The largest folio of the page cache, with pages of 4 KiB.
const FOLIO_BYTES_MAX: u64 = 2 << 20;

/// The position of the length field within a record.
const LENGTH_FIELD: Range<usize> = 8..12;

/// The two stages of a write: the copy into the mapping, and the flush of the file.
pub(super) struct MappedWriter {
    pub(super) copies: Writer,
    /// `None` if a write needs no flush, or if the first stage flushes because io_uring is unavailable.
    pub(super) flushes: Option<Ring>,
}

impl MappedWriter {
    fn busy_ring(&mut self) -> Option<&mut Ring> {
        self.flushes.as_mut().filter(|ring| ring.is_busy())
    }

    pub(super) fn take_due(&mut self) -> Option<Due> {
        match self.busy_ring() {
            Some(ring) => ring.take_due().map(Due::Call),
            None => self.copies.take_due().map(Due::Write),
        }
    }

    /// A write that has passed both stages, or has failed.
    pub(super) fn take(&mut self) -> Result<Option<EndedWrite>, LogFailure> {
        let Some(ring) = &mut self.flushes else { return Ok(self.copies.take()) };
        match self.copies.take() {
            Some((write, Ok(bytes))) if bytes == write.length => ring.queue_flush(write),
            Some(failed) => return Ok(Some(failed)),
            None => {}
        }
        ring.take()
    }

    pub(super) fn wake_when_finished(&mut self) {
        match self.busy_ring() {
            Some(ring) => ring.wake_when_finished(),
            None => self.copies.wake_when_finished(),
        }
    }

    /// Waits for the write in flight, and returns it.
    pub(super) fn finish(&mut self) -> Result<EndedWrite, LogFailure> {
        loop {
            match self.busy_ring() {
                Some(ring) => ring.wait()?,
                None => self.copies.wait(),
            }
            if let Some(ended) = self.take()? {
                return Ok(ended);
            }
        }
    }
}

/// What the copying thread does to get the pages to the disk.
#[derive(Debug)]
pub(super) enum AfterCopy {
    /// A tmpfs has no disk.
    StayInMemory,
    /// The second stage flushes them.
    LeaveToRing,
    /// A blocking flush.
    Flush,
    /// With `forceSync=no`, a background thread flushes them.
    WriteBack(WriteBack),
}

/// Performs the first stage of a write, the copy.
#[derive(Debug)]
pub(super) struct Copier {
    segment: Option<MappedSegment>,
    after: AfterCopy,
}

impl Copier {
    pub(super) const fn new(after: AfterCopy) -> Self {
        Self { segment: None, after }
    }
}

impl BlockingWrite for Copier {
    fn write(&mut self, write: &LogWrite) -> io::Result<usize> {
        self.segment.take_if(|segment| !Arc::ptr_eq(&segment.file, &write.file));
        let is_in_memory = matches!(self.after, AfterCopy::StayInMemory);
        let segment = self.segment.get_or_insert_with(|| MappedSegment::new(&write.file, is_in_memory));
        let is_copied = segment.copy(write).is_some();
        match &self.after {
            AfterCopy::WriteBack(write_back) => write_back.note_written(&write.file)?,
            AfterCopy::Flush if is_copied => write.file.batches.sync_data()?,
            AfterCopy::Flush | AfterCopy::StayInMemory | AfterCopy::LeaveToRing => {}
        }
        if is_copied { Ok(write.length) } else { write_from(write, 0) }
    }
}

#[derive(Debug)]
struct MappedSegment {
    file: Arc<SegmentFile>,
    is_in_memory: bool,
    preallocated_bytes: u64,
    /// The mapping, and the part of the file that it covers.
    mapping: Option<(WriteMap, Range<u64>)>,
    /// The file offset up to which readahead has been requested.
    read_ahead_end: u64,
}

impl MappedSegment {
    fn new(file: &Arc<SegmentFile>, is_in_memory: bool) -> Self {
        // Otherwise mmap(2) updates the access time, and waits for a hung disk while it blocks all threads
        // that map memory. Only the file's owner may set this flag.
        let _ = fcntl_getfl(&file.batches).and_then(|old| fcntl_setfl(&file.batches, old | OFlags::NOATIME));
        let preallocated_bytes = file.batches.metadata().map_or(0, |metadata| metadata.len());
        Self { file: Arc::clone(file), is_in_memory, preallocated_bytes, mapping: None, read_ahead_end: 0 }
    }

    /// `None` if the batch needs a plain write.
    fn copy(&mut self, write: &LogWrite) -> Option<()> {
        let end = write.offset + write.length as u64;
        let mark = FlushMark::decode(write.bytes().last_chunk()?, end)?;
        let (mut map, range) = match self.mapping.take() {
            Some((map, range)) if range.start <= write.offset && end <= range.end => (map, range),
            _ => self.map(write.offset..end)?,
        };
        self.read_ahead(end);

        let previous = map.load((FlushMark::offset(mark.begin) - range.start) as usize)?;
        let previous = FlushMark::decode(&previous, FlushMark::file_end(mark.begin))?;
        // After ENOSPC, the same batch comes again.
        if previous.end != mark.begin {
            return None;
        }
        map.store((write.offset - range.start) as usize, write.bytes(), &stores(mark, write.offset))?;
        self.mapping = Some((map, range));
        Some(())
    }

    fn map(&self, batch: Range<u64>) -> Option<(WriteMap, Range<u64>)> {
        if batch.end > self.preallocated_bytes {
            return None;
        }
        let start = batch.start - batch.start % rustix::param::page_size() as u64;
        let range = start..self.preallocated_bytes.min(batch.end + MAPPED_BYTES);
        Some((WriteMap::new(&self.file.batches, range.clone(), self.is_in_memory).ok()?, range))
    }

    /// The kernel's own readahead makes large folios, and each flush would write a whole one. So this
    /// function reads ahead itself. It also drops the large folios that another reader, such as tar, has
    /// left. Only a whole folio can be dropped.
    fn read_ahead(&mut self, batch_end: u64) {
        while !self.is_in_memory && self.read_ahead_end < batch_end + READ_AHEAD_BYTES {
            let dropped_bytes = READ_AHEAD_STEP + FOLIO_BYTES_MAX;
            for (advice, bytes) in [(Advice::DontNeed, dropped_bytes), (Advice::WillNeed, READ_AHEAD_STEP)] {
                // Only hints.
                let _ = fadvise(&self.file.batches, self.read_ahead_end, NonZero::new(bytes), advice);
            }
            self.read_ahead_end += READ_AHEAD_STEP;
        }
    }
}

/// The stores of the batch that ends with `mark`, in their order. Positions count from the file's `offset`.
fn stores(mark: FlushMark, offset: u64) -> [CopyStep; 6] {
    let [begin, end, old_mark, new_mark] =
        [mark.begin, mark.end, FlushMark::offset(mark.begin), FlushMark::offset(mark.end)]
            .map(|position| (position - offset) as usize);
    let after_old_mark = old_mark + MARK_BYTES;
    [
        CopyStep::Bytes(begin..begin + LENGTH_FIELD.start),
        CopyStep::Bytes(begin + LENGTH_FIELD.end..end.min(old_mark)),
        // These two are empty if the batch ends in the block of the old mark.
        CopyStep::Bytes(after_old_mark..end.max(after_old_mark)),
        CopyStep::Bytes(new_mark.max(after_old_mark)..new_mark + MARK_BYTES),
        CopyStep::Length(begin + LENGTH_FIELD.start),
        CopyStep::Mark(old_mark),
    ]
}

#[cfg(test)]
mod tests;
