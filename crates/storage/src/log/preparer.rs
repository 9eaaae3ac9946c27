//! The helper thread of the log. It creates *segments* (preallocated log files) in advance, renames each from
//! `prepared-N` to `log.<zxid>` when it is first used, and truncates it when it is full. So none of this
//! delays a flush.
//!
//! A new segment gets its space from `fallocate`, and then a durable file header, so it is a valid, empty log
//! as soon as it is renamed. It is then filled with zeros, because a write over zeros needs no journal
//! commit: 65 us against 99 us for 4 KiB on ext4 (docs/internals/design-decisions.md, "Log writes"). The
//! zeros are written in small chunks, take 25 % of the disk's time, and pause while the log writes long
//! batches (`batch_lengths.rs`). If the log needs the segment earlier, it gets it without the remaining
//! zeros, unless the disk is nearly full.
//!
//! A full disk is not fatal: creating, naming or syncing a file is retried if it fails for lack of space. Meanwhile the log
//! reports the lack of space to callers that write.
//!
//! Answers come in the order of the requests. `Named` is sent only when the rename is durable.

use super::{
    batch_lengths::BatchLength,
    failure::LogFailure,
    segment::{BLOCK_BYTES, log_name},
    window::HALF_BYTES,
};
use crate::device::{
    disk::{self, Directory, ZERO_CHUNK_BYTES},
    writer::signal,
};
use crossbeam::queue::ArrayQueue;
use std::{
    io,
    os::fd::OwnedFd,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering, fence},
        mpsc::{Receiver, RecvTimeoutError},
    },
    thread::{self, Thread},
    time::{Duration, Instant},
};
use zkfast_wire::Zxid;

/// The capacity for requests: a rename, a trim and a stop for each of two segments, and a margin.
pub const REQUESTS_MAX: usize = 8;

/// Answers not yet taken: one per request, and a prepared segment.
const ANSWERS_MAX: usize = 16;

/// The smallest segment if `preAllocSize` is set. A smaller one would be rolled at every flush.
pub(crate) const SEGMENT_BYTES_MIN: u64 = 8 << 20;
const _: () = assert!(SEGMENT_BYTES_MIN <= crate::device::space::NEEDED_BYTES_MAX);

/// The size of the first segments if `preAllocSize` is not set. It holds three of the longest batches. An
/// idle server has two such files.
pub(crate) const SEGMENT_BYTES_FIRST: u64 = 4 << 20;

/// After a full segment, the next one is this many times as large. A busy server thus has large segments
/// after the third.
const GROWTH_FACTOR: u64 = 4;

/// The factor after a segment that a snapshot has ended early. The logs between snapshots differ by this
/// factor, because their threshold is random. Zeros beyond that would never be used.
const EXPECTED_FACTOR: u64 = 2;

/// The disk must have this much free space besides the next segment. Otherwise the current segment must not
/// grow past its end, and the next one must get all its zeros. It is many times what the log writes in the
/// milliseconds until the next segment is ready. That a segment fits proves nothing, because a small one
/// (`preAllocSize`) fits on a disk that is nearly full.
const GROWTH_BYTES: u64 = 64 << 20;

/// A large segment takes at most this fraction of the free disk space. Three snapshots need three logs, and two more are in use.
const DISK_SHARE: u64 = 16;

/// Zero-filling pauses this long after the last long batch. An idle server then prepares for short batches.
const LONG_BATCH_PAUSE: Duration = Duration::from_secs(1);

/// Meanwhile, the helper looks for further long batches at this interval. The log wakes it for anything else.
const LONG_BATCH_POLL: Duration = Duration::from_millis(250);

/// The interval between retries on a full disk.
const SPACE_RETRY: Duration = Duration::from_millis(500);

/// The interval between checks of the free space on a copy-on-write file system. A disk that is written to at
/// 600 MB/s loses no more than [`GROWTH_BYTES`] meanwhile.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A request from the log to the helper.
#[derive(Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum Request<F> {
    /// Rename the segment `sequence` after its `first` transaction. The previous segment has `before_bytes`,
    /// or 0 if there was none.
    Name { sequence: u64, first: Zxid, before_bytes: u64 },
    /// The segment is finished: truncate it to its used size, `bytes`, and close it.
    Trim { segment: Segment<F>, bytes: u64 },
    /// Copy the first `bytes` of a deleted segment, and rename the copy. The log sends this after
    /// [`Answer::Deleted`], once no write is in flight.
    Replace { segment: Segment<F>, bytes: u64 },
    /// Remove the prepared segments, and end the thread. `unused` is a segment that the log has but never
    /// wrote to.
    Stop { unused: Option<u64> },
}

/// The helper's reply.
#[derive(Debug)]
pub enum Answer<F> {
    /// A segment to write to.
    Prepared(Segment<F>),
    /// The name of this segment is durable.
    Named(u64),
    /// Another program has deleted the segment that was to be named.
    Deleted,
    /// The copy that replaces the deleted segment. `Named` follows.
    Replaced(F),
    /// A file operation has failed, which is fatal.
    Failed(LogFailure),
}

/// An open segment.
#[derive(Clone, Debug)]
pub struct Segment<F> {
    /// The open file.
    pub file: F,
    /// The N in `prepared-N`. It counts the segments of this log.
    pub sequence: u64,
    /// Bytes for which there is space on the disk.
    pub reserved_bytes: u64,
    /// Bytes from the start that are zero-written.
    pub(crate) zeroed_bytes: u64,
}

/// The state shared by the log and the helper.
#[derive(Debug)]
pub struct Shared<F> {
    answers: ArrayQueue<Answer<F>>,
    /// The log needs the next segment now, even without all its zeros.
    wanted: AtomicBool,
    /// The log's batches were [`BatchLength::Long`] since the helper's last check.
    wrote_long: AtomicBool,
    /// The same for [`BatchLength::LongOfSmallRecords`].
    wrote_long_of_small_records: AtomicBool,
    /// There was no space for the next segment.
    space_is_low: AtomicBool,
    /// The current segment may grow past its end until the next one is ready. That holds if the disk has
    /// [`GROWTH_BYTES`] free besides the next segment, or if only a file descriptor is missing.
    may_grow: AtomicBool,
    /// The size to which segments may grow if the tree is large, bytes.
    pub(crate) large_bytes: AtomicU64,
    /// How far the segment in use may grow past its end although the next one is ready, bytes.
    pub(crate) spare_bytes: AtomicU64,
    /// Disk space that new segments leave free, bytes.
    pub(crate) kept_free_bytes: AtomicU64,
    /// If less than this is free already, `kept_free_bytes` does not apply.
    pub(crate) useful_free_bytes: AtomicU64,
    /// While `space_is_low`: the disk's free space at the last check, bytes.
    pub(crate) left_bytes: AtomicU64,
    /// The pipeline may sleep, so the next answer must wake it.
    wake_wanted: AtomicBool,
    wake: Option<Arc<OwnedFd>>,
    /// The helper's thread, once it runs.
    helper: OnceLock<Thread>,
    /// The number of checks that report no space, regardless of the helper's state.
    #[cfg(feature = "test-hooks")]
    low_checks: std::sync::atomic::AtomicU32,
}

impl<F> Shared<F> {
    /// `wake` is the pipeline's eventfd, which [`Self::arm_wake`] arms.
    pub fn new(wake: Option<Arc<OwnedFd>>) -> Arc<Self> {
        Arc::new(Self {
            answers: ArrayQueue::new(ANSWERS_MAX),
            wanted: AtomicBool::new(false),
            wrote_long: AtomicBool::new(false),
            wrote_long_of_small_records: AtomicBool::new(false),
            space_is_low: AtomicBool::new(false),
            may_grow: AtomicBool::new(false),
            large_bytes: AtomicU64::new(0),
            spare_bytes: AtomicU64::new(0),
            kept_free_bytes: AtomicU64::new(0),
            useful_free_bytes: AtomicU64::new(0),
            left_bytes: AtomicU64::new(0),
            wake_wanted: AtomicBool::new(false),
            wake,
            helper: OnceLock::new(),
            #[cfg(feature = "test-hooks")]
            low_checks: 0.into(),
        })
    }

    /// Makes the next `checks` calls of [`Self::space_is_low`] return true.
    #[cfg(feature = "test-hooks")]
    pub fn find_space_after(&self, checks: u32) {
        self.low_checks.store(checks, Ordering::Relaxed);
    }

    /// The next answer, without a system call.
    pub fn answer(&self) -> Option<Answer<F>> {
        self.answers.pop()
    }

    /// Requests the next segment now, even without all its zeros.
    pub(crate) fn request_segment(&self) {
        if !self.wanted.swap(true, Ordering::Relaxed) {
            self.wake_helper();
        }
    }

    /// Ends the helper's pause between two steps.
    pub(super) fn wake_helper(&self) {
        self.helper.get().inspect(|helper| helper.unpark());
    }

    pub(super) fn note_length(&self, length: BatchLength) {
        match length {
            BatchLength::Short => {}
            BatchLength::LongOfSmallRecords => {
                self.wrote_long_of_small_records.store(true, Ordering::Relaxed)
            }
            BatchLength::Long => self.wrote_long.store(true, Ordering::Relaxed),
        }
    }

    /// Cancels `request_segment`: the writer has received a segment.
    pub(crate) fn cancel_request(&self) {
        self.wanted.store(false, Ordering::Relaxed);
    }

    /// Whether the disk had no space for the next segment.
    pub fn space_is_low(&self) -> bool {
        #[cfg(feature = "test-hooks")]
        {
            let left = self.low_checks.load(Ordering::Relaxed);
            self.low_checks.store(left.saturating_sub(1), Ordering::Relaxed);
            if left > 0 {
                return true;
            }
        }
        self.space_is_low.load(Ordering::Relaxed)
    }

    /// Whether the current segment may grow past its end. False on a disk that is nearly full, and until the
    /// helper has checked the free space.
    pub fn may_grow(&self) -> bool {
        self.may_grow.load(Ordering::Relaxed)
    }

    /// Arranges for the next answer to signal the eventfd. If an answer is waiting, signals it now.
    pub fn arm_wake(&self) {
        self.wake_wanted.store(true, Ordering::Relaxed);
        // Pairs with the fence in `push`: either the helper sees the flag or we see its answer.
        fence(Ordering::SeqCst);
        if !self.answers.is_empty() {
            self.send_wake();
        }
    }

    fn push(&self, answer: Answer<F>) {
        let kept = self.answers.push(answer);
        assert!(kept.is_ok(), "one answer for each of at most {REQUESTS_MAX} requests");
        fence(Ordering::SeqCst);
        if self.wake_wanted.load(Ordering::Relaxed) {
            self.send_wake();
        }
    }

    fn send_wake(&self) {
        if self.wake_wanted.swap(false, Ordering::Relaxed)
            && let Some(wake) = &self.wake
        {
            signal(wake);
        }
    }
}

/// The progress of the next segment.
#[derive(Debug)]
enum Stage<F> {
    /// Not created yet. After a failure, the next attempt waits until `not_before`.
    Absent { not_before: Option<Instant> },
    /// Reserved and with a header; zeros follow.
    Zeroing(Segment<F>),
    /// The log has it. The following segment is created once this one is in use and renamed.
    HandedOver { sequence: u64 },
}

/// A rename that is not durable yet. It is retried after an error such as a full disk.
#[derive(Clone, Copy, Debug)]
struct PendingRename {
    sequence: u64,
    first: Zxid,
    /// The file has its name, and the directory is not synced.
    is_renamed: bool,
    /// When to retry. Set by the next step, which receives the current time.
    not_before: Option<Instant>,
}

/// The helper.
#[derive(Debug)]
pub struct Preparer<D: Directory> {
    directory: D,
    shared: Arc<Shared<D::File>>,
    stage: Stage<D::File>,
    /// Size of the next segment.
    segment_bytes: u64,
    /// The usual limit of that size, if it adapts to the load.
    grows_to: Option<u64>,
    /// The sizes of the segment that was renamed last, and of the one that was created last.
    named_bytes: u64,
    created_bytes: u64,
    /// No zeros are written before this time.
    zeros_from: Option<Instant>,
    next_sequence: u64,
    /// After the next segment was created, [`GROWTH_BYTES`] were still free.
    has_free_space: bool,
    /// A rename that has failed, and will be retried.
    pending_rename: Option<PendingRename>,
    /// The rename of a deleted segment, until the log requests its replacement.
    deleted: Option<PendingRename>,
    /// The deleted segment and its used size, until it is copied.
    to_copy: Option<(Segment<D::File>, u64)>,
    /// There was no file descriptor for the next segment, and this has been logged.
    has_logged_no_descriptor: bool,
}

/// The result of one step of the helper.
#[derive(Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant explains its field")]
pub enum Step {
    /// More work follows after this `pause`, which leaves the disk to the log.
    More { pause: Duration },
    /// There is no work until the next request, or until the time `again` has passed.
    Idle { again: Option<Duration> },
}

fn prepared_name(sequence: u64) -> String {
    format!("{}{sequence}", disk::PREPARED_PREFIX)
}

/// Whether the error means that the disk is full, which is a transient condition (R15).
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether this process (EMFILE) or the machine (ENFILE) has no file descriptor left. That is transient, like
/// a full disk (R6).
pub fn lacks_descriptors(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

/// Whether another program has deleted the file or its directory. A missing directory is not fatal, because
/// the server's memory may then have the only copy of the data.
fn is_gone(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
}

impl<D: Directory> Preparer<D> {
    /// A helper for segments of `segment_bytes` bytes.
    pub fn new(directory: D, shared: Arc<Shared<D::File>>, segment_bytes: u64) -> Self {
        assert!(segment_bytes.is_multiple_of(BLOCK_BYTES as u64));
        let stage = Stage::Absent { not_before: None };
        Self {
            directory,
            shared,
            stage,
            segment_bytes,
            grows_to: None,
            named_bytes: 0,
            created_bytes: 0,
            zeros_from: None,
            next_sequence: 0,
            has_free_space: false,
            pending_rename: None,
            deleted: None,
            to_copy: None,
            has_logged_no_descriptor: false,
        }
    }

    /// Makes the size of the segments follow the load, up to `bytes`.
    pub(crate) fn growing_to(self, bytes: u64) -> Self {
        assert!(bytes.is_multiple_of(BLOCK_BYTES as u64) && bytes >= SEGMENT_BYTES_FIRST);
        Self { grows_to: Some(bytes), ..self }
    }

    /// Makes the first segment, zero-written up to `zeroed_bytes`, while the server starts.
    pub fn first_segment(&mut self, zeroed_bytes: u64) -> io::Result<Segment<D::File>> {
        let mut segment = match self.create() {
            // Enough to start and to serve reads. Writes are refused until there is space for the next one.
            Err(error) if is_full(&error) => {
                self.shared.space_is_low.store(true, Ordering::Relaxed);
                self.create_sized(BLOCK_BYTES as u64)?
            }
            created => created?,
        };
        while segment.zeroed_bytes < zeroed_bytes.min(segment.reserved_bytes) {
            self.zero_chunk(&mut segment)?;
        }
        self.directory.sync(&segment.file)?;
        Ok(segment)
    }

    /// Creates the next segment. On a disk that is nearly full, its size is halved until it fits, down to
    /// [`SEGMENT_BYTES_MIN`]. So the remaining space is used before writes are refused.
    fn create(&mut self) -> io::Result<Segment<D::File>> {
        let mut bytes = self.segment_bytes;
        loop {
            match self.create_sized(bytes) {
                Err(error) if is_full(&error) && bytes > SEGMENT_BYTES_MIN => {
                    let half = (bytes / 2).next_multiple_of(BLOCK_BYTES as u64);
                    bytes = half.max(SEGMENT_BYTES_MIN);
                }
                outcome => return outcome,
            }
        }
    }

    /// Whether the log may take `bytes` more without using the space that is kept free.
    fn may_take(&self, bytes: u64) -> bool {
        let kept = self.shared.kept_free_bytes.load(Ordering::Relaxed);
        // A file system without a limit reports no free space. A full one refuses the allocation itself.
        let useful = self.shared.useful_free_bytes.load(Ordering::Relaxed).max(1);
        kept == 0 || !self.directory.free_bytes().is_ok_and(|free| (useful..kept + bytes).contains(&free))
    }

    fn create_sized(&mut self, bytes: u64) -> io::Result<Segment<D::File>> {
        if !self.may_take(bytes) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let sequence = self.next_sequence;
        let file = self.create_file(sequence, bytes)?;
        self.next_sequence += 1;
        self.created_bytes = bytes;
        Ok(Segment { file, sequence, reserved_bytes: bytes, zeroed_bytes: BLOCK_BYTES as u64 })
    }

    fn create_file(&mut self, sequence: u64, bytes: u64) -> io::Result<D::File> {
        let name = prepared_name(sequence);
        let file = self.directory.create(&name).inspect_err(|error| {
            // The file is opened twice. The first open may have left a file that would block the next attempt.
            if lacks_descriptors(error) {
                let _ = self.directory.remove(&name);
            }
        })?;
        let reserved = self.directory.reserve(&file, bytes).and_then(|()| self.directory.write_header(&file));
        if let Err(error) = reserved {
            let _ = self.directory.remove(&name);
            return Err(error);
        }
        Ok(file)
    }

    /// Recreates a deleted segment, if there is one, with its records.
    fn copy_deleted(&mut self) -> io::Result<()> {
        let Some((source, bytes)) = self.to_copy.clone() else { return Ok(()) };
        let (name, end) = (prepared_name(source.sequence), source.reserved_bytes);
        let file = self.create_file(source.sequence, end)?;
        self.directory
            .copy(&source.file, &file, 0..bytes)
            .and_then(|()| self.directory.sync(&file))
            .inspect_err(|_| drop(self.directory.remove(&name)))?;
        log::warn!(
            "another program deleted {name} from the log directory. The file was recreated with its records. \
             Exclude it from cleanup jobs"
        );
        self.to_copy = None;
        self.shared.push(Answer::Replaced(file));
        Ok(())
    }

    fn zero_chunk(&mut self, segment: &mut Segment<D::File>) -> io::Result<()> {
        let bytes = ZERO_CHUNK_BYTES.min(segment.reserved_bytes - segment.zeroed_bytes);
        self.directory.write_zeros(&segment.file, segment.zeroed_bytes, bytes)?;
        segment.zeroed_bytes += bytes;
        Ok(())
    }

    fn fail(&self, action: &'static str, file: String, source: io::Error) {
        self.shared.push(Answer::Failed(LogFailure::Segment { action, file, source: Arc::new(source) }));
    }

    /// Handles a request. Returns false after [`Request::Stop`].
    pub fn serve(&mut self, request: Request<D::File>) -> bool {
        match request {
            Request::Name { sequence, first, before_bytes } => {
                if let Some(usual_max) = self.grows_to.filter(|_| before_bytes > 0) {
                    self.segment_bytes = self.next_size(before_bytes, usual_max);
                }
                self.named_bytes = if sequence == 0 { self.segment_bytes } else { self.created_bytes };
                self.name(PendingRename { sequence, first, is_renamed: false, not_before: None });
                if matches!(self.stage, Stage::HandedOver { sequence: ready } if ready == sequence) {
                    self.shared.may_grow.store(false, Ordering::Relaxed);
                    self.stage = Stage::Absent { not_before: None };
                }
            }
            Request::Replace { segment, bytes } => {
                let pending_rename = self.deleted.take().expect("only a deleted segment is replaced");
                self.to_copy = Some((segment, bytes));
                self.name(pending_rename);
            }
            Request::Trim { segment, bytes } => {
                // A failure is harmless: zeros may follow the last record, and all records are already
                // durable.
                let _ = self.directory.trim(&segment.file, bytes);
            }
            Request::Stop { unused } => {
                if let Some(sequence) = unused {
                    let _ = self.directory.remove(&prepared_name(sequence));
                }
                match std::mem::replace(&mut self.stage, Stage::Absent { not_before: None }) {
                    Stage::Absent { .. } => {}
                    Stage::Zeroing(Segment { sequence, .. }) | Stage::HandedOver { sequence } => {
                        let _ = self.directory.remove(&prepared_name(sequence));
                    }
                }
                return false;
            }
        }
        true
    }

    /// The size of the next segment, after a log of `before_bytes`. `usual_max` is the limit unless the tree
    /// is large.
    fn next_size(&self, before_bytes: u64, usual_max: u64) -> u64 {
        // A segment ends when the longest batch no longer fits.
        let was_full = before_bytes + HALF_BYTES as u64 >= self.named_bytes;
        let wanted = match was_full {
            // Go straight to the largest size, because each step on the way would cost a snapshot.
            true if before_bytes + HALF_BYTES as u64 >= usual_max => u64::MAX,
            true => (before_bytes * GROWTH_FACTOR).next_multiple_of(SEGMENT_BYTES_FIRST),
            false => (before_bytes * EXPECTED_FACTOR).next_multiple_of(SEGMENT_BYTES_FIRST),
        };
        let large = self.shared.large_bytes.load(Ordering::Relaxed);
        if wanted.min(large) <= usual_max {
            return wanted.min(usual_max);
        }
        let share = self.directory.free_bytes().unwrap_or(0) / DISK_SHARE;
        wanted.min(large).min(share).next_multiple_of(SEGMENT_BYTES_FIRST).max(usual_max)
    }

    /// Renames a segment durably, or schedules a retry. Its records are not reported durable until then.
    fn name(&mut self, mut segment: PendingRename) {
        let to = log_name(segment.first);
        let mut attempt = || {
            if !segment.is_renamed {
                self.copy_deleted()?;
                self.directory.rename(&prepared_name(segment.sequence), &to)?;
                segment.is_renamed = true;
            }
            self.directory.sync_names()
        };
        match attempt() {
            Ok(()) => {
                self.end_rename_retries();
                self.shared.push(Answer::Named(segment.sequence));
            }
            Err(error) if is_full(&error) => {
                self.shared.space_is_low.store(true, Ordering::Relaxed);
                self.pending_rename = Some(PendingRename { not_before: None, ..segment });
            }
            Err(error) if lacks_descriptors(&error) || is_gone(&error) && self.to_copy.is_some() => {
                self.pending_rename = Some(PendingRename { not_before: None, ..segment })
            }
            Err(error) if is_gone(&error) && !segment.is_renamed => {
                self.end_rename_retries();
                self.deleted = Some(segment);
                self.shared.push(Answer::Deleted);
            }
            Err(error) => self.fail("name the log segment", to, error),
        }
    }

    fn end_rename_retries(&mut self) {
        if self.pending_rename.take().is_some() {
            self.shared.space_is_low.store(false, Ordering::Relaxed);
        }
    }

    fn report_free_bytes(&self) -> u64 {
        let free = self.directory.free_bytes().unwrap_or(0);
        self.shared.left_bytes.store(free, Ordering::Relaxed);
        free
    }

    /// Reservations guarantee nothing on a copy-on-write file system, so this checks the disk's free space instead.
    fn check_free_space(&mut self) -> Step {
        if self.directory.overwrites_in_place() {
            return Step::Idle { again: None };
        }
        let has_room = self.report_free_bytes() >= GROWTH_BYTES;
        self.shared.space_is_low.store(!has_room, Ordering::Relaxed);
        Step::Idle { again: Some(SPACE_CHECK_INTERVAL) }
    }

    /// Schedules another attempt to create the next segment.
    fn retry_later(&mut self, now: Instant) -> Step {
        self.stage = Stage::Absent { not_before: Some(now + SPACE_RETRY) };
        Step::Idle { again: Some(SPACE_RETRY) }
    }

    fn retry_on_full_disk(&mut self, now: Instant) -> Step {
        self.report_free_bytes();
        self.shared.space_is_low.store(true, Ordering::Relaxed);
        self.retry_later(now)
    }

    /// Handles a failed `action` on the next segment. On a full disk the segment is created again later; other errors are fatal.
    fn abandon(&mut self, now: Instant, sequence: u64, action: &'static str, error: io::Error) -> Step {
        if is_full(&error) && self.directory.remove(&prepared_name(sequence)).is_ok() {
            return self.retry_on_full_disk(now);
        }
        self.fail(action, prepared_name(sequence), error);
        Step::Idle { again: None }
    }

    /// One small piece of the work on the next segment.
    pub fn step(&mut self, now: Instant) -> Step {
        // The copy of a deleted segment gets disk space before the next segment does.
        if self.deleted.is_some() {
            return Step::Idle { again: None };
        }
        if let Some(segment) = &mut self.pending_rename {
            let not_before = *segment.not_before.get_or_insert(now + SPACE_RETRY);
            if now < not_before {
                return Step::Idle { again: Some(not_before - now) };
            }
            let segment = *segment;
            self.name(segment);
            return Step::More { pause: Duration::ZERO };
        }
        match std::mem::replace(&mut self.stage, Stage::Absent { not_before: None }) {
            Stage::Absent { not_before: Some(time) } if now < time => {
                self.stage = Stage::Absent { not_before: Some(time) };
                Step::Idle { again: Some(time - now) }
            }
            Stage::Absent { .. } => match self.create() {
                Ok(segment) => {
                    let free = self.directory.free_bytes().unwrap_or(0);
                    // The segment in use may grow by its share of the free space, if that share is large
                    // enough and leaves the space that is kept free.
                    let spare = Some(free / DISK_SHARE).filter(|spare| *spare >= GROWTH_BYTES);
                    let spare = spare.filter(|spare| self.may_take(*spare));
                    self.shared.spare_bytes.store(spare.unwrap_or(0), Ordering::Relaxed);
                    self.has_free_space = free >= GROWTH_BYTES;
                    let may_grow = self.has_free_space && self.may_take(GROWTH_BYTES);
                    self.shared.may_grow.store(may_grow, Ordering::Relaxed);
                    let is_low = !self.has_free_space && !self.directory.overwrites_in_place();
                    self.shared.space_is_low.store(is_low, Ordering::Relaxed);
                    self.has_logged_no_descriptor = false;
                    self.stage = Stage::Zeroing(segment);
                    Step::More { pause: Duration::ZERO }
                }
                Err(error) if is_full(&error) => self.retry_on_full_disk(now),
                // The server's check of its files refuses writes meanwhile.
                Err(error) if is_gone(&error) => self.retry_later(now),
                // Writes are still accepted, and the current segment grows.
                Err(error) if lacks_descriptors(&error) => {
                    self.shared.may_grow.store(true, Ordering::Relaxed);
                    if !std::mem::replace(&mut self.has_logged_no_descriptor, true) {
                        log::warn!(
                            "no file descriptor for the next segment of the log ({error}): the one in use grows until \
                             there is one. Raise the limit on open files (ulimit -n, or LimitNOFILE= of its service)."
                        );
                    }
                    self.retry_later(now)
                }
                Err(error) => {
                    self.fail("make the log segment", prepared_name(self.next_sequence), error);
                    Step::Idle { again: Some(SPACE_RETRY) }
                }
            },
            Stage::Zeroing(mut segment) => {
                let is_wanted = self.shared.wanted.load(Ordering::Relaxed);
                // On a disk that is nearly full, the first write to an unwritten extent can fail for lack of
                // a metadata block, which would end the log. So there the segment gets all its zeros first.
                let may_lack_zeros = self.has_free_space;
                if is_wanted && may_lack_zeros || segment.zeroed_bytes == segment.reserved_bytes {
                    return self.hand_over(now, segment, is_wanted && may_lack_zeros);
                }
                if may_lack_zeros && self.is_zeroing_paused(now) {
                    self.stage = Stage::Zeroing(segment);
                    return Step::More { pause: LONG_BATCH_POLL };
                }
                match self.zero_chunk(&mut segment) {
                    Ok(()) => {
                        self.stage = Stage::Zeroing(segment);
                        // Leave 75 % of the disk's time to flushes, unless the log may be waiting for these
                        // zeros.
                        Step::More { pause: if may_lack_zeros { now.elapsed() * 3 } else { Duration::ZERO } }
                    }
                    Err(error) => self.abandon(now, segment.sequence, "write zeros to", error),
                }
            }
            Stage::HandedOver { sequence } => {
                self.stage = Stage::HandedOver { sequence };
                self.check_free_space()
            }
        }
    }

    fn is_zeroing_paused(&mut self, now: Instant) -> bool {
        let Shared { wrote_long, wrote_long_of_small_records, .. } = &*self.shared;
        let [is_long, is_long_of_small_records] =
            [wrote_long, wrote_long_of_small_records].map(|flag| flag.swap(false, Ordering::Relaxed));
        // Rows 3 and 5 of the table in `batch_lengths.rs`, or row 2.
        if is_long || is_long_of_small_records && self.directory.first_write_is_cheap() {
            self.zeros_from = Some(now + LONG_BATCH_PAUSE);
        }
        self.zeros_from.is_some_and(|from| now < from)
    }

    fn hand_over(&mut self, now: Instant, segment: Segment<D::File>, is_wanted: bool) -> Step {
        // This sync turns the zeros into initialized extents. A log that already needs the segment must not
        // wait for it, so its first flushes do that work instead.
        if !is_wanted && let Err(error) = self.directory.sync(&segment.file) {
            return self.abandon(now, segment.sequence, "sync", error);
        }
        self.shared.wanted.store(false, Ordering::Relaxed);
        self.stage = Stage::HandedOver { sequence: segment.sequence };
        self.shared.push(Answer::Prepared(segment));
        self.check_free_space()
    }

    /// Runs until [`Request::Stop`], or until the log is dropped.
    pub fn run(mut self, requests: &Receiver<Request<D::File>>) {
        self.shared.helper.get_or_init(thread::current);
        let mut wait = Some(Duration::ZERO);
        loop {
            let request = match wait {
                Some(wait) => requests.recv_timeout(wait),
                None => requests.recv().map_err(|_| RecvTimeoutError::Disconnected),
            };
            match request {
                Ok(request) => {
                    if !self.serve(request) {
                        return;
                    }
                    wait = Some(Duration::ZERO);
                }
                Err(RecvTimeoutError::Timeout) => {
                    wait = match self.step(Instant::now()) {
                        Step::More { pause } => {
                            thread::park_timeout(pause);
                            Some(Duration::ZERO)
                        }
                        Step::Idle { again } => again,
                    };
                }
                Err(RecvTimeoutError::Disconnected) => {
                    self.serve(Request::Stop { unused: None });
                    return;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
