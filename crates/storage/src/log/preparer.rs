//! Creates log segments in advance, renames them when they are used, and truncates them when they are full.
//!
//! Lives on a helper thread, so that none of it delays a flush: `fallocate` at once, zeros ahead of use (a write into
//! zero-written space needs no journal commit: 65 us against 99 us for 4 KiB on ext4; docs/internals/design-decisions.md, "Log
//! writes"). A prepared file already holds its durable file header, so that once it has its name it is a valid, empty log for
//! every reader. Zeros go out in small chunks at a quarter of the disk's time; a segment that is wanted before it is
//! zeroed is handed over as it is: the writer does not wait for zeros, it only writes a little slower without them,
//! unless the disk is nearly full. Zeros wait while the log writes long batches (`batch_lengths`).
//!
//! A full disk is not fatal: creating, naming or syncing a file is retried if it fails for lack of space. Meanwhile the log
//! reports the lack of space to callers that write.
//!
//! Promise: answers come in the order of the requests, and `Named` only when the name is durable.

use super::{
    batch_lengths::BatchLength,
    failure::LogFailure,
    segment::{BLOCK_BYTES, log_name},
    window::HALF_BYTES,
};
use crate::device::disk::{self, Directory, ZERO_CHUNK_BYTES};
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

/// Requests under way: a name, a trim and a stop for each of two segments, and space to spare.
pub const REQUESTS_MAX: usize = 8;

/// Answers not yet taken: one per request, and a prepared segment.
const ANSWERS_MAX: usize = 16;

/// Least size of a segment where its size is set: one that cannot hold a few batches would be rolled at every flush.
pub(crate) const SEGMENT_BYTES_MIN: u64 = 8 << 20;
const _: () = assert!(SEGMENT_BYTES_MIN <= crate::device::space::NEEDED_BYTES_MAX);

/// Size of the first segments where it is not set: what an idle server takes of the disk is twice that. It holds three of
/// the longest batches.
pub(crate) const SEGMENT_BYTES_FIRST: u64 = 4 << 20;

/// After a segment that was full, the next is so many times as large: a busy server has its large ones after
/// the third.
const GROWTH_FACTOR: u64 = 4;

/// The same after a segment that a snapshot has ended early. The logs between snapshots differ by this
/// factor, because their threshold is random. Zeros beyond that would never be used.
const EXPECTED_FACTOR: u64 = 2;

/// Bytes that a disk must have left behind the next segment for the one in use to grow past its end, or to be handed over
/// before it has its zeros: many times what is written in the milliseconds until the next one comes. The size of the
/// segment tells nothing: a small one (`preAllocSize`) fits into the last corner of a disk.
const GROWTH_BYTES: u64 = 64 << 20;

/// A large segment takes at most this fraction of the free disk space. Three snapshots need three logs, and two more are in use.
const DISK_SHARE: u64 = 16;

/// How long zeros wait after the last long batch. An idle server then prepares for short ones.
const LONG_BATCH_PAUSE: Duration = Duration::from_secs(1);

/// Meanwhile, the helper looks for further long batches at this interval. The log wakes it for anything else.
const LONG_BATCH_POLL: Duration = Duration::from_millis(250);

/// How long to wait before asking again for space that was not there.
const SPACE_RETRY: Duration = Duration::from_millis(500);

/// Between two looks at what is left of a disk on which each write needs new space. A disk that is written to at 600 MB/s
/// loses no more than [`GROWTH_BYTES`] meanwhile.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A request from the log to the helper.
#[derive(Debug)]
pub enum Request<F> {
    /// Name this segment after its first transaction.
    Name {
        /// The segment.
        sequence: u64,
        /// Its first transaction.
        first: Zxid,
        /// Bytes in the segment before it, 0 if there was none.
        before_bytes: u64,
    },
    /// Nothing more will be written to this segment: cut it to its used size and close it.
    Trim {
        /// The segment.
        segment: Segment<F>,
        /// Its used size.
        bytes: u64,
    },
    /// After [`Answer::Deleted`]: no write is in flight any more. Copy the segment and name the copy.
    Replace {
        /// The deleted segment.
        segment: Segment<F>,
        /// Its used size.
        bytes: u64,
    },
    /// Remove what was prepared and not used, and end.
    Stop {
        /// A segment in the writer's hands that never got a name.
        unused: Option<u64>,
    },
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
    /// The copy that takes its place. `Named` follows.
    Replaced(F),
    /// Fatal.
    Failed(LogFailure),
}

/// An open segment.
#[derive(Clone, Debug)]
pub struct Segment<F> {
    /// The open file.
    pub file: F,
    /// Counts segments of this process.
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
    /// The writer wants the next segment even if it is not zeroed yet.
    wanted: AtomicBool,
    /// Its batches were [`BatchLength::Long`] since the helper last looked.
    wrote_long: AtomicBool,
    /// The same for [`BatchLength::LongOfSmallRecords`].
    wrote_many: AtomicBool,
    /// There was no space for the next segment.
    space_is_low: AtomicBool,
    /// The next segment has its space and the disk more ([`GROWTH_BYTES`]), or it is not for lack of space that there is none:
    /// the one in use may grow past its end until it comes.
    may_grow: AtomicBool,
    /// The size to which segments may grow beside a large tree, bytes.
    pub(crate) large_bytes: AtomicU64,
    /// How far the segment in use may grow past its end although the next one is ready, bytes.
    pub(crate) spare_bytes: AtomicU64,
    /// Disk space that new segments leave free, bytes.
    pub(crate) kept_free_bytes: AtomicU64,
    /// With less free space than this, none is kept.
    pub(crate) useful_free_bytes: AtomicU64,
    /// While `space_is_low`: the disk's free space at the last check, bytes.
    pub(crate) left_bytes: AtomicU64,
    /// The writer may sleep: wake it with the next answer.
    wake_wanted: AtomicBool,
    wake: Option<Arc<OwnedFd>>,
    /// The helper's thread, once it runs.
    helper: OnceLock<Thread>,
    /// The number of checks that report no space, regardless of the helper's state.
    #[cfg(feature = "test-hooks")]
    low_checks: std::sync::atomic::AtomicU32,
}

impl<F> Shared<F> {
    /// State at start. `wake` is the eventfd to add to when the writer sleeps.
    pub fn new(wake: Option<Arc<OwnedFd>>) -> Arc<Self> {
        Arc::new(Self {
            answers: ArrayQueue::new(ANSWERS_MAX),
            wanted: AtomicBool::new(false),
            wrote_long: AtomicBool::new(false),
            wrote_many: AtomicBool::new(false),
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

    /// Says that the next segment is needed as it is.
    pub(crate) fn want(&self) {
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
            BatchLength::LongOfSmallRecords => self.wrote_many.store(true, Ordering::Relaxed),
            BatchLength::Long => self.wrote_long.store(true, Ordering::Relaxed),
        }
    }

    /// Cancels `want`: the writer has received a segment.
    pub(crate) fn have(&self) {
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

    /// Whether the segment in use may grow past its end: not on a disk that is nearly full, and not while nobody has
    /// looked.
    pub fn may_grow(&self) -> bool {
        self.may_grow.load(Ordering::Relaxed)
    }

    /// From now on the next answer wakes. If there is one already, it wakes at once.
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
            // If the eventfd counter is saturated, the write fails but the writer still wakes.
            let _ = rustix::io::write(&**wake, &1u64.to_ne_bytes());
        }
    }
}

/// The segment being made.
#[derive(Debug)]
enum Stage<F> {
    /// None yet; not before this time if the disk was full.
    Absent { not_before: Option<Instant> },
    /// Reserved and with a header; zeros follow.
    Zeroing(Segment<F>),
    /// Handed over; the next is made when this one has got its name, that is, when it is in use.
    HandedOver { sequence: u64 },
}

/// A segment whose name is not durable yet, because the disk is full.
#[derive(Clone, Copy, Debug)]
struct Unnamed {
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
    /// Their largest size, where it follows from use.
    grows_to: Option<u64>,
    /// The sizes of the newest segment with a name, and of the one that was made last.
    named_bytes: u64,
    created_bytes: u64,
    /// No zeros are written before this time.
    zeros_from: Option<Instant>,
    next_sequence: u64,
    /// When the next segment was made there was space for [`GROWTH_BYTES`] more.
    has_free_space: bool,
    /// A segment for whose name there was no space.
    unnamed: Option<Unnamed>,
    /// A segment that was deleted before it had its name, until the log requests its replacement.
    deleted: Option<Unnamed>,
    /// That segment and its used size, until it is copied.
    to_copy: Option<(Segment<D::File>, u64)>,
    /// There was no file descriptor for the next segment, and this has been logged.
    lacks_files: bool,
}

/// The result of one step of the helper.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// There is more to do, after this pause.
    More {
        /// Time to leave to others.
        pause: Duration,
    },
    /// Nothing to do before the next request, or before this long has passed.
    Idle {
        /// When to look again without a request.
        again: Option<Duration>,
    },
}

fn prepared_name(sequence: u64) -> String {
    format!("{}{sequence}", disk::PREPARED_PREFIX)
}

/// Whether the error means that the disk is full, which is a transient condition (R15).
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether this process (EMFILE) or the machine (ENFILE) has no file descriptor left. Passes, like a full disk (R6).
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
            unnamed: None,
            deleted: None,
            to_copy: None,
            lacks_files: false,
        }
    }

    /// The same, with segments that become larger with use, up to `bytes`, and smaller without.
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

    /// The next segment, as large as it should be or, on a disk that is nearly full, as large as there is space for,
    /// down to [`SEGMENT_BYTES_MIN`]: what is left of the disk is used before writes are refused.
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

    /// Does what was asked. Returns false when it was asked to end.
    pub fn serve(&mut self, request: Request<D::File>) -> bool {
        match request {
            Request::Name { sequence, first, before_bytes } => {
                if let Some(most) = self.grows_to.filter(|_| before_bytes > 0) {
                    self.segment_bytes = self.next_size(before_bytes, most);
                }
                self.named_bytes = if sequence == 0 { self.segment_bytes } else { self.created_bytes };
                self.name(Unnamed { sequence, first, is_renamed: false, not_before: None });
                if matches!(self.stage, Stage::HandedOver { sequence: ready } if ready == sequence) {
                    self.shared.may_grow.store(false, Ordering::Relaxed);
                    self.stage = Stage::Absent { not_before: None };
                }
            }
            Request::Replace { segment, bytes } => {
                let unnamed = self.deleted.take().expect("only a deleted segment is replaced");
                self.to_copy = Some((segment, bytes));
                self.name(unnamed);
            }
            Request::Trim { segment, bytes } => {
                // Zeros after the last record are harmless, so a failure to cut them is too; a failure to sync is
                // not, but all records in it were durable before.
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

    /// The size of the next segment, after a log of `before_bytes`. `most` is the limit beside a small tree.
    fn next_size(&self, before_bytes: u64, most: u64) -> u64 {
        // A segment ends when the longest batch no longer fits.
        let was_full = before_bytes + HALF_BYTES as u64 >= self.named_bytes;
        let wanted = match was_full {
            // Each further step would cost a snapshot.
            true if before_bytes + HALF_BYTES as u64 >= most => u64::MAX,
            true => (before_bytes * GROWTH_FACTOR).next_multiple_of(SEGMENT_BYTES_FIRST),
            false => (before_bytes * EXPECTED_FACTOR).next_multiple_of(SEGMENT_BYTES_FIRST),
        };
        let large = self.shared.large_bytes.load(Ordering::Relaxed);
        if wanted.min(large) <= most {
            return wanted.min(most);
        }
        let share = self.directory.free_bytes().unwrap_or(0) / DISK_SHARE;
        wanted.min(large).min(share).next_multiple_of(SEGMENT_BYTES_FIRST).max(most)
    }

    /// Gives a segment its name, durably; or notes that there was no space for it. Its records wait for that.
    fn name(&mut self, mut segment: Unnamed) {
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
                if self.unnamed.take().is_some() {
                    self.shared.space_is_low.store(false, Ordering::Relaxed);
                }
                self.shared.push(Answer::Named(segment.sequence));
            }
            Err(error) if is_full(&error) => {
                self.shared.space_is_low.store(true, Ordering::Relaxed);
                self.unnamed = Some(Unnamed { not_before: None, ..segment });
            }
            Err(error) if lacks_descriptors(&error) || is_gone(&error) && self.to_copy.is_some() => {
                self.unnamed = Some(Unnamed { not_before: None, ..segment })
            }
            Err(error) if is_gone(&error) && !segment.is_renamed => {
                if self.unnamed.take().is_some() {
                    self.shared.space_is_low.store(false, Ordering::Relaxed);
                }
                self.deleted = Some(segment);
                self.shared.push(Answer::Deleted);
            }
            Err(error) => self.fail("name the log segment", to, error),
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

    /// There was no space for the next segment: it is made again later.
    fn give_way(&mut self, now: Instant) -> Step {
        self.report_free_bytes();
        self.shared.space_is_low.store(true, Ordering::Relaxed);
        self.stage = Stage::Absent { not_before: Some(now + SPACE_RETRY) };
        Step::Idle { again: Some(SPACE_RETRY) }
    }

    /// Handles a failed `action` on the next segment. On a full disk the segment is created again later; other errors are fatal.
    fn abandon(&mut self, now: Instant, sequence: u64, action: &'static str, error: io::Error) -> Step {
        if is_full(&error) && self.directory.remove(&prepared_name(sequence)).is_ok() {
            return self.give_way(now);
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
        if let Some(segment) = &mut self.unnamed {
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
                    let spare = Some(free / DISK_SHARE).filter(|spare| *spare >= GROWTH_BYTES);
                    let spare = spare.filter(|spare| self.may_take(*spare));
                    self.shared.spare_bytes.store(spare.unwrap_or(0), Ordering::Relaxed);
                    self.has_free_space = free >= GROWTH_BYTES;
                    let may_grow = self.has_free_space && self.may_take(GROWTH_BYTES);
                    self.shared.may_grow.store(may_grow, Ordering::Relaxed);
                    let is_low = !self.has_free_space && !self.directory.overwrites_in_place();
                    self.shared.space_is_low.store(is_low, Ordering::Relaxed);
                    self.lacks_files = false;
                    self.stage = Stage::Zeroing(segment);
                    Step::More { pause: Duration::ZERO }
                }
                Err(error) if is_full(&error) => self.give_way(now),
                // The server's check of its files refuses writes meanwhile.
                Err(error) if is_gone(&error) => {
                    self.stage = Stage::Absent { not_before: Some(now + SPACE_RETRY) };
                    Step::Idle { again: Some(SPACE_RETRY) }
                }
                // Writes are taken meanwhile: without a next segment the one in use grows.
                Err(error) if lacks_descriptors(&error) => {
                    self.shared.may_grow.store(true, Ordering::Relaxed);
                    if !std::mem::replace(&mut self.lacks_files, true) {
                        log::warn!(
                            "no file descriptor for the next segment of the log ({error}): the one in use grows until \
                             there is one. Raise the limit on open files (ulimit -n, or LimitNOFILE= of its service)."
                        );
                    }
                    self.stage = Stage::Absent { not_before: Some(now + SPACE_RETRY) };
                    Step::Idle { again: Some(SPACE_RETRY) }
                }
                Err(error) => {
                    self.fail("make the log segment", prepared_name(self.next_sequence), error);
                    Step::Idle { again: Some(SPACE_RETRY) }
                }
            },
            Stage::Zeroing(mut segment) => {
                let is_wanted = self.shared.wanted.load(Ordering::Relaxed);
                // On a disk that is nearly full a write into space without zeros may fail for lack of a block to note them
                // in, and the log with it: such a segment is zeroed first.
                let may_lack_zeros = self.has_free_space;
                if is_wanted && may_lack_zeros || segment.zeroed_bytes == segment.reserved_bytes {
                    return self.hand_over(now, segment, is_wanted && may_lack_zeros);
                }
                if may_lack_zeros && self.must_zeros_wait(now) {
                    self.stage = Stage::Zeroing(segment);
                    return Step::More { pause: LONG_BATCH_POLL };
                }
                match self.zero_chunk(&mut segment) {
                    Ok(()) => {
                        self.stage = Stage::Zeroing(segment);
                        // Three quarters of the disk's time are for flushes, unless they may have to wait for this.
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

    fn must_zeros_wait(&mut self, now: Instant) -> bool {
        let Shared { wrote_long, wrote_many, .. } = &*self.shared;
        let [is_long, is_many] = [wrote_long, wrote_many].map(|flag| flag.swap(false, Ordering::Relaxed));
        if is_long || is_many && self.directory.first_write_is_cheap() {
            self.zeros_from = Some(now + LONG_BATCH_PAUSE);
        }
        self.zeros_from.is_some_and(|from| now < from)
    }

    fn hand_over(&mut self, now: Instant, segment: Segment<D::File>, is_wanted: bool) -> Step {
        // Zeros become initialised extents with this sync; without it the first flushes pay for it, which is better
        // than making a writer that is already out of space wait.
        if !is_wanted && let Err(error) = self.directory.sync(&segment.file) {
            return self.abandon(now, segment.sequence, "sync", error);
        }
        self.shared.wanted.store(false, Ordering::Relaxed);
        self.stage = Stage::HandedOver { sequence: segment.sequence };
        self.shared.push(Answer::Prepared(segment));
        self.check_free_space()
    }

    /// Runs until told to stop, or until the log is gone.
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
