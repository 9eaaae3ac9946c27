//! The append side of the transaction log (ARCHITECTURE.md, "Integrity").
//!
//! The log runs on the pipeline's thread. Its files are preallocated *segments*, which a *helper* thread
//! creates and renames (`log/preparer.rs`). Records are appended to one of two buffers (each a [`Half`]), and
//! [`TxnLog::flush`] writes that buffer if no write is in flight. The records that arrive during a write form
//! the next batch, which gives group commit without a timer.
//!
//! Guarantees: records are reported durable in zxid order, and only when the name of their file is durable too. After the first
//! failure every call fails. The log does not interpret transactions.
//!
//! Why the name matters: 1. A segment is created as `prepared-7`. 2. Records are flushed into it and acknowledged. 3. The power
//! fails before the rename to `log.<zxid>` is durable. 4. Recovery looks for `log.*` and finds nothing. So step 2 waits for the
//! rename and the directory's fsync, which a helper thread performs meanwhile.

mod buffers;
mod current;
mod deleted;
mod open;
mod preparer_link;
mod rotation;
mod watermarks;
mod writer;

pub use rotation::LogStart;
pub use watermarks::Flushed;

use super::{
    batch_lengths::BatchLengths,
    failure::LogFailure,
    gauges::LogGauges,
    log_index::LogIndexer,
    preparer::{Answer, Request, Segment, Shared},
    segment::BLOCK_BYTES,
    window::Half,
};
use crate::device::{
    LogDevice,
    disk::{Flusher, LogWrite},
};
use buffers::LogBuffers;
use current::CurrentFile;
use deleted::Replacement;
use preparer_link::HelperLink;
use rotation::FileRotation;
use std::{
    io,
    path::PathBuf,
    sync::{Arc, atomic::Ordering, mpsc::SyncSender},
    time::{Duration, Instant},
};
use watermarks::Watermarks;
use writer::SegmentWriter;
use zkfast_wire::Zxid;

/// How long [`TxnLog::settle`] waits for the rename of the log file on a full disk, or in a deleted
/// directory.
const HELPER_TIMEOUT: Duration = Duration::from_secs(2);
/// How often [`TxnLog::settle`] retries a write that failed with ENOSPC.
const SETTLING_TRIES: u32 = 2;
/// The interval at which [`TxnLog::settle`] polls the helper.
const HELPER_POLL: Duration = Duration::from_micros(200);

/// Whether the disk has space for more records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reserve {
    /// There is enough space.
    Enough,
    /// There is no space for the next segment.
    Short,
    /// The segment in use is nearly full, and the helper has not tried to reserve the next one yet. This lasts milliseconds.
    Unknown,
}

/// The append side of the log.
#[derive(Debug)]
pub struct TxnLog<F: Flusher = LogDevice> {
    writer: SegmentWriter<F>,
    helper: HelperLink<F::File>,
    buffers: LogBuffers,
    current: CurrentFile<F::File>,
    rotation: FileRotation<F::File>,
    replacement: Replacement,
    watermarks: Watermarks,
    batch_lengths: BatchLengths,
    gauges: Arc<LogGauges>,
    /// `None` on a simulated disk.
    directory: Option<PathBuf>,
    indexer: Option<LogIndexer>,
    /// The first failure, which every later call returns.
    failed: Option<LogFailure>,
}

impl<F: Flusher> TxnLog<F> {
    /// Builds a log from its parts. [`TxnLog::open`] passes a real disk and starts the helper thread. The
    /// crash tests pass a simulated disk, and step a `Preparer` themselves.
    pub fn assemble(
        flusher: F,
        halves: [Half; 2],
        shared: Arc<Shared<F::File>>,
        requests: SyncSender<Request<F::File>>,
        first: Segment<F::File>,
        last: Zxid,
        size_limit_kib: Option<u64>,
    ) -> Self {
        Self {
            writer: SegmentWriter::new(flusher),
            helper: HelperLink { shared, requests, thread: None },
            buffers: LogBuffers::new(halves),
            rotation: FileRotation::new(first.sequence, size_limit_kib),
            current: CurrentFile::new(first, 0),
            replacement: Replacement::Unneeded,
            watermarks: Watermarks::new(last),
            batch_lengths: BatchLengths::default(),
            gauges: Arc::default(),
            directory: None,
            indexer: None,
            failed: None,
        }
    }

    /// Last zxid appended.
    pub fn appended(&self) -> Zxid {
        self.watermarks.appended
    }

    /// Last zxid reported durable.
    pub fn durable(&self) -> Zxid {
        self.watermarks.durable
    }

    /// The files begun since the last call, oldest first.
    pub fn take_begun(&mut self) -> Vec<LogStart> {
        std::mem::take(&mut self.rotation.begun)
    }

    /// Lets segments whose size follows the load reach `bytes`, if that is above their usual limit.
    pub fn let_files_grow_to(&self, bytes: u64) {
        self.helper.shared.large_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Makes new files leave `bytes.end` of the disk free, unless less than `bytes.start` is free already.
    pub fn keep_free(&self, bytes: std::ops::Range<u64>) {
        self.helper.shared.useful_free_bytes.store(bytes.start, Ordering::Relaxed);
        self.helper.shared.kept_free_bytes.store(bytes.end, Ordering::Relaxed);
    }

    /// The free bytes of the disk if it has no space for the next file. Otherwise `None`.
    pub fn left_on_full_disk(&self) -> Option<u64> {
        self.space_is_low().then(|| self.helper.shared.left_bytes.load(Ordering::Relaxed))
    }

    /// After `count` more files, the last one grows past its reserved size, as far as the disk allows. A [`roll`](Self::roll) and
    /// `txnLogSizeLimitInKb` still end it.
    pub fn limit_new_files(&mut self, count: usize) {
        self.rotation.files_left = count;
    }

    /// How far the last file that [`Self::limit_new_files`] allows may grow, in bytes. It is 0 on a disk with
    /// little free space.
    pub fn spare_bytes(&self) -> u64 {
        self.helper.shared.spare_bytes.load(Ordering::Relaxed)
    }

    /// Whether `txnLogSizeLimitInKb` is set.
    pub fn has_size_limit(&self) -> bool {
        self.rotation.has_size_limit()
    }

    /// Whether a record of `transaction_bytes` can be appended now. If not, flush and poll until it can.
    ///
    /// A record larger than the write buffer is accepted when no other record is pending.
    pub fn room(&self, transaction_bytes: usize) -> bool {
        self.buffers.has_room(transaction_bytes)
    }

    /// Whether the disk had no space for the next segment, or for the write under way: refuse writes, keep serving reads. The
    /// segment in use still has its reserved space. The helper checks again every 500 ms.
    pub fn space_is_low(&self) -> bool {
        self.writer.lacks_space || self.helper.shared.space_is_low()
    }

    /// Whether the appended records cannot become durable until disk space is freed.
    pub fn is_starved(&self) -> bool {
        self.writer.lacks_space || self.watermarks.has_unreported() && self.helper.shared.space_is_low()
    }

    /// Whether written records wait until their file has its name.
    pub fn awaits_name(&self) -> bool {
        self.watermarks.has_unreported()
    }

    /// Whether a record of `transaction_bytes` fits into the reserved space of the segment in use, after
    /// everything that was appended. This is for the few records that a full disk must still take, so it
    /// counts exactly. It may use the margin that [`reserve`](Self::reserve) keeps from the others.
    ///
    /// The segment need not have its name, which it gets only with its first record. A rename rarely needs
    /// space. If it does, the record waits as after any other ENOSPC.
    pub fn has_reserve(&self, transaction_bytes: usize) -> bool {
        let unwritten_bytes = self.pending_bytes() as usize + Half::bytes_for(transaction_bytes);
        !self.writer.lacks_space && self.current.has_reserved(unwritten_bytes)
    }

    /// Whether the record fits with a margin of one write buffer, even if the current buffer is full.
    fn is_reserved(&self, transaction_bytes: usize) -> bool {
        self.current.has_reserved(self.buffers.unwritten_bytes_max(transaction_bytes))
    }

    /// Call before accepting a record, with its size plus that of all accepted records not yet appended. A segment that
    /// grows into unreserved space would fail in the middle of a record on a disk that is nearly full.
    ///
    /// When the answer first is [`Reserve::Unknown`], a whole write buffer still fits. Act on the result
    /// without checking again: the helper may find space at any moment, of which nothing is reserved yet.
    #[must_use = "a second look may see something else"]
    #[inline]
    pub fn reserve(&mut self, transaction_bytes: usize) -> Reserve {
        // The answer is certain if the next segment is ready, or if the record fits into the current one.
        let is_known = self.rotation.has_next() || self.is_reserved(transaction_bytes);
        if !is_known {
            self.take_answers();
        }
        if self.space_is_low() {
            Reserve::Short
        } else if is_known
            || self.rotation.has_next()
            || self.helper.shared.may_grow()
            || self.failed.is_some()
        {
            Reserve::Enough
        } else {
            self.helper.shared.request_segment();
            Reserve::Unknown
        }
    }

    /// Call before sleeping on [`Reserve::Unknown`]: the eventfd is signalled when the next segment is ready.
    pub fn wake_with_segment(&self) {
        self.helper.shared.arm_wake();
    }

    /// Whether anything was appended that is not reported durable yet.
    pub fn is_busy(&self) -> bool {
        self.watermarks.durable < self.watermarks.appended
    }

    /// The number of records that wait for the next write.
    pub fn pending_records(&self) -> u64 {
        self.buffers.pending.records
    }

    /// Bytes of records that wait for the next write.
    pub fn pending_bytes(&self) -> u64 {
        self.buffers.pending.bytes
    }

    /// Whether a write is in flight or one that is done waits for its file's name.
    pub fn is_in_flight(&self) -> bool {
        !self.writer.is_idle() || self.watermarks.has_unreported()
    }

    /// Encodes one record into the write buffer: checksum, length, transaction, end byte.
    ///
    /// # Panics
    /// If `zxid` is not above the last one, the record is empty, or there is no [`room`](Self::room).
    #[inline]
    pub fn append(&mut self, zxid: Zxid, transaction: &[u8]) {
        assert!(zxid > self.watermarks.appended, "{zxid} after {}", self.watermarks.appended);
        if self.buffers.pending.records == 0 {
            self.begin_batch(zxid, transaction.len());
        }
        self.buffers.append(zxid, transaction);
        self.watermarks.appended = zxid;
    }

    /// Decides where the batch that begins with `first` goes.
    fn begin_batch(&mut self, first: Zxid, transaction_bytes: usize) {
        if self.wants_next_segment(transaction_bytes) {
            self.next_segment();
        }
        if self.current.is_empty() {
            let previous = self.appended();
            let rename = self.current.begin(first, previous);
            self.rotation.note_begun(LogStart { first, previous });
            self.gauges.begin_file(first, self.current.segment.reserved_bytes);
            self.indexer = self.directory.as_ref().map(|path| LogIndexer::new(path.join(&self.current.name)));
            self.request(rename);
        }
        if let Some(indexer) = &mut self.indexer {
            indexer.note(first, self.current.written);
        }
        if !self.buffers.filling.fits(transaction_bytes) {
            self.buffers.grow_for(transaction_bytes);
        }
    }

    /// Whether the next batch, which begins with a record of `transaction_bytes`, should go to a new file, if there is
    /// one.
    fn wants_next_segment(&mut self, transaction_bytes: usize) -> bool {
        // A server that starts on a full disk gets a segment of one block. Any space freed since then went to the next segment.
        if self.current.is_empty() && self.current.segment.reserved_bytes == BLOCK_BYTES as u64 {
            self.take_answers();
            return self.rotation.has_next();
        }
        // The first record's name must be durable before the next file may get one.
        if self.current.is_empty() || !self.rotation.is_named(self.current.segment.sequence) {
            return false;
        }
        let batch_bytes = self.buffers.half_bytes.max(Half::bytes_for(transaction_bytes));
        let end = self.current.written + batch_bytes as u64;
        let is_due = self.rotation.is_due(&self.current, batch_bytes);
        if !self.rotation.has_next() {
            self.take_answers();
        }
        if self.rotation.must_keep_growing(&self.current, self.spare_bytes()) {
            return false;
        }
        if is_due && !self.rotation.has_next() {
            // Meanwhile the old file grows past its reserved size, which is slower but correct.
            self.helper.shared.request_segment();
        }
        // A batch beyond the zero-filled part would flush more slowly, so it also starts the next segment.
        self.rotation.has_next() && (is_due || end > self.current.segment.zeroed_bytes)
    }

    fn next_segment(&mut self) {
        self.rotation.switch(&mut self.current);
        self.trim_previous();
        self.helper.shared.cancel_request();
        self.buffers.filling.begin_file();
    }

    /// Requests the truncation of the previous segment, once no write is in flight.
    fn trim_previous(&mut self) {
        if self.writer.is_idle()
            && let Some(trim) = self.rotation.pending_trim.take()
        {
            self.request(trim);
        }
    }

    fn request(&mut self, request: Request<F::File>) {
        if let Err(failure) = self.helper.send(request) {
            self.failed.get_or_insert(failure);
        }
    }

    /// Starts one write of everything appended, if none is in flight. Cheap when there is nothing to do.
    pub fn flush(&mut self) -> Result<(), LogFailure> {
        self.fail_if_failed()?;
        if self.writer.lacks_space {
            let retried = self.writer.retry();
            return self.latch_failure(retried);
        }
        if self.buffers.pending.records == 0 || self.replacement.blocks_writes() || !self.writer.is_idle() {
            return Ok(());
        }
        let (offset, batch) = self.current.next_batch(&mut self.buffers);
        assert!(batch.records.last > self.watermarks.written && batch.records.last <= self.appended());
        let started = self.writer.start(&self.current, &self.gauges, offset, batch);
        self.latch_failure(started)
    }

    /// Call when disk space may have been freed: the next flush retries a write that failed with ENOSPC.
    pub fn retry_now(&mut self) {
        self.writer.retry_now();
    }

    /// The records that have become durable since the last call, if any. Makes no system call.
    ///
    /// # Errors
    /// [`LogFailure`]: end the process; nothing that was not reported may be acknowledged.
    pub fn poll(&mut self) -> Result<Option<Flushed>, LogFailure> {
        self.fail_if_failed()?;
        if !self.is_in_flight() {
            return Ok(None);
        }
        if !self.writer.is_idle() {
            match self.writer.flusher.finished() {
                Ok(None) => {}
                Ok(Some((write, outcome))) => self.finish(write, outcome)?,
                Err(failure) => return self.latch_failure(Err(failure)),
            }
        }
        let Some(sequence) = self.watermarks.unreported_segment() else { return Ok(None) };
        if !self.rotation.is_named(sequence) {
            self.take_answers();
            self.fail_if_failed()?;
            if !self.rotation.is_named(sequence) {
                if self.replacement.advance(self.writer.is_idle()) {
                    self.request(self.current.replace_request());
                }
                return Ok(None);
            }
        }
        Ok(self.watermarks.report().inspect(|flushed| self.gauges.note_durable(flushed.through)))
    }

    /// Takes the outcome of a write.
    fn finish(&mut self, write: LogWrite<F::File>, outcome: io::Result<usize>) -> Result<(), LogFailure> {
        let file = || self.rotation.written_file(&self.current);
        let completed = self.writer.complete(&self.gauges, write, outcome, file);
        if let Some((written, half)) = self.latch_failure(completed)? {
            self.buffers.recycle(half);
            self.watermarks.note_written(&written);
            let length = self.batch_lengths.note(written.records.records, written.records.bytes);
            self.helper.shared.note_length(length);
        }
        self.trim_previous();
        Ok(())
    }

    fn take_answers(&mut self) {
        while let Some(answer) = self.helper.shared.answer() {
            match answer {
                Answer::Prepared(segment) => self.rotation.note_prepared(segment),
                Answer::Named(sequence) => self.rotation.note_named(sequence),
                Answer::Deleted => self.replacement = Replacement::Needed,
                Answer::Replaced(file) => {
                    self.current.segment.file = file;
                    self.replacement = Replacement::Unneeded;
                }
                Answer::Failed(failure) => {
                    self.failed.get_or_insert(failure);
                }
            }
        }
    }

    /// Call before sleeping while [`is_in_flight`](Self::is_in_flight). The eventfd is signalled when
    /// [`poll`](Self::poll) has work, or now if it already has. A signal may also come without a report, so
    /// poll, arm and sleep in a loop.
    pub fn arm_wake(&mut self) -> Result<(), LogFailure> {
        self.fail_if_failed()?;
        // No event signals free disk space. The caller's sleep has a timeout, after which it retries.
        if !self.writer.is_idle() {
            self.writer.flusher.wake_when_finished();
        }
        if self.watermarks.has_unreported() {
            self.helper.shared.arm_wake();
        }
        Ok(())
    }

    /// Requests a new file (P12).
    ///
    /// The file changes at the next batch for which a prepared segment is ready. The log never waits for one.
    /// Until then, records still go to the old file.
    pub fn roll(&mut self) {
        self.rotation.is_requested = !self.current.is_empty();
    }

    /// Whether further records may still go to the file that a [`roll`](Self::roll) ends. Requests the next
    /// segment if it is missing. False on a full disk, where none will come.
    pub fn is_rolling(&mut self) -> bool {
        if !self.rotation.is_requested || self.space_is_low() {
            return false;
        }
        self.take_answers();
        if !self.rotation.has_next() {
            self.helper.shared.request_segment();
            return true;
        }
        self.buffers.pending.records > 0 || !self.rotation.is_named(self.current.segment.sequence)
    }

    /// Makes everything appended durable and waits for it. For shutdown and changes of role only: it blocks.
    ///
    /// # Errors
    /// [`LogFailure`]: end the process. Here a full disk is a failure too.
    pub fn settle(&mut self) -> Result<(), LogFailure> {
        let (mut tries, begun) = (0, Instant::now());
        while self.is_busy() {
            if let Some(error) = self.writer.no_space_error() {
                if tries == SETTLING_TRIES {
                    let failure = error.clone();
                    return self.latch_failure(Err(failure));
                }
                tries += 1;
                self.retry_now();
            }
            self.flush()?;
            let waited = self.writer.flusher.wait();
            self.latch_failure(waited)?;
            self.poll()?;
            if self.writer.is_idle() && self.watermarks.has_unreported() {
                if begun.elapsed() > HELPER_TIMEOUT
                    && let Some(cause) = self.naming_obstacle()
                {
                    let (file, source) = (self.current.name.clone(), Arc::new(cause.into()));
                    return self.latch_failure(Err(LogFailure::Segment { action: "name", file, source }));
                }
                if self.helper.has_died() {
                    return self.latch_failure(Err(LogFailure::HelperGone));
                }
                // The rename takes about 1 ms, and only a shutdown or a change of role waits for it here.
                std::thread::sleep(HELPER_POLL);
            }
        }
        Ok(())
    }

    /// Why the helper cannot name a file until an operator acts. Blocks.
    fn naming_obstacle(&self) -> Option<io::ErrorKind> {
        let is_deleted = || self.directory.as_deref().is_some_and(crate::data_dirs::is_missing);
        let full = self.helper.shared.space_is_low().then_some(io::ErrorKind::StorageFull);
        full.or_else(|| is_deleted().then_some(io::ErrorKind::NotFound))
    }

    /// Makes everything appended durable, trims the file to its used size and ends the helper. Blocks.
    ///
    /// # Errors
    /// [`LogFailure`]: records that were not reported durable may be lost.
    pub fn close(mut self) -> Result<(), LogFailure> {
        self.shut()
    }

    /// Ends this log so that its files may be cut: everything appended is durable, no file is open for writing, the
    /// helper has ended. Blocks. Call [`TxnLog::reopen`] afterwards.
    pub fn shut(&mut self) -> Result<(), LogFailure> {
        self.settle()?;
        self.stop_helper();
        self.fail_if_failed()
    }

    fn stop_helper(&mut self) {
        let unused = self.current.is_empty().then_some(self.current.segment.sequence);
        let may_trim = unused.is_none() && self.failed.is_none() && !self.writer.lacks_space;
        self.helper.stop(may_trim.then(|| self.current.trim_request()), unused);
    }

    fn fail_if_failed(&self) -> Result<(), LogFailure> {
        self.failed.clone().map_or(Ok(()), Err)
    }

    fn latch_failure<T>(&mut self, outcome: Result<T, LogFailure>) -> Result<T, LogFailure> {
        if let Err(failure) = &outcome {
            self.failed.get_or_insert_with(|| failure.clone());
        }
        outcome
    }
}

impl<F: Flusher> Drop for TxnLog<F> {
    fn drop(&mut self) {
        // After a failure, the file keeps its zeros, as Apache's does. The write in flight must complete
        // before the file is truncated or its buffer is freed.
        if let Err(failure) = self.writer.flusher.wait() {
            self.failed.get_or_insert(failure);
        }
        self.stop_helper();
    }
}
