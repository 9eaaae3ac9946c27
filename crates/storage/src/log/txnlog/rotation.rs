//! The change from one log file to the next: when it is due, and the segments (preallocated files) before and
//! after the current one.

use super::current::CurrentFile;
use crate::log::preparer::{Request, Segment};
use zkfast_wire::Zxid;

/// Where a log file begins.
#[derive(Clone, Copy, Debug)]
pub struct LogStart {
    /// Its first transaction.
    pub first: Zxid,
    /// The last transaction before it.
    pub previous: Zxid,
}

#[derive(Debug)]
pub(super) struct FileRotation<F> {
    /// The next segment, once the helper has prepared it.
    next: Option<Segment<F>>,
    /// Truncates the previous segment. It is sent when the last write to that segment has completed.
    pub(super) pending_trim: Option<Request<F>>,
    /// Segments with a lower sequence number have durable names.
    named_below: u64,
    /// `TxnLog::roll` has requested a new file.
    pub(super) is_requested: bool,
    size_limit_bytes: u64,
    /// After this many more files, the current one grows instead of ending.
    pub(super) files_left: usize,
    /// The files begun since `TxnLog::take_begun`.
    pub(super) begun: Vec<LogStart>,
}

impl<F: Clone> FileRotation<F> {
    pub(super) fn new(first_sequence: u64, size_limit_kib: Option<u64>) -> Self {
        Self {
            next: None,
            pending_trim: None,
            named_below: first_sequence,
            is_requested: false,
            size_limit_bytes: size_limit_kib.map_or(u64::MAX, |kib| kib.saturating_mul(1024)),
            files_left: usize::MAX,
            begun: Vec::new(),
        }
    }

    pub(super) fn has_size_limit(&self) -> bool {
        self.size_limit_bytes != u64::MAX
    }

    pub(super) fn has_next(&self) -> bool {
        self.next.is_some()
    }

    pub(super) fn note_prepared(&mut self, segment: Segment<F>) {
        assert!(self.next.replace(segment).is_none(), "one ahead");
    }

    /// Whether the name of the segment with this sequence number is durable.
    pub(super) fn is_named(&self, sequence: u64) -> bool {
        sequence < self.named_below
    }

    pub(super) fn note_named(&mut self, sequence: u64) {
        self.named_below = self.named_below.max(sequence + 1);
    }

    pub(super) fn note_begun(&mut self, start: LogStart) {
        self.begun.push(start);
        self.files_left = self.files_left.saturating_sub(1);
    }

    /// Whether the current file is the last one allowed, and has not yet grown by `spare_bytes`.
    pub(super) fn must_keep_growing(&self, current: &CurrentFile<F>, spare_bytes: u64) -> bool {
        self.files_left == 0
            && !self.is_requested
            && !self.has_size_limit()
            && current.written.saturating_sub(current.segment.reserved_bytes) < spare_bytes
    }

    /// Whether a batch of up to `batch_bytes` needs a new file.
    pub(super) fn is_due(&self, current: &CurrentFile<F>, batch_bytes: usize) -> bool {
        self.is_requested || !current.has_reserved(batch_bytes) || current.written >= self.size_limit_bytes
    }

    /// Makes the next segment the current one.
    pub(super) fn switch(&mut self, current: &mut CurrentFile<F>) {
        let next = self.next.take().expect("checked by the caller");
        assert!(current.segment.sequence < next.sequence);
        assert!(
            self.pending_trim.is_none(),
            "a switch waits for the name, which waits for the trim before it"
        );
        self.pending_trim = Some(current.trim_request());
        self.is_requested = false;
        *current = CurrentFile::new(next, current.written);
    }

    /// The file that the write in flight goes to, for error messages.
    pub(super) fn written_file(&self, current: &CurrentFile<F>) -> String {
        match self.pending_trim {
            Some(_) => format!("the log before {}", current.name),
            None => current.name.clone(),
        }
    }
}
