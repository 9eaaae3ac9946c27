//! Starts the log's writes one at a time, tracks them until they complete, and retries them on a full disk.
//!
//! ENOSPC does not fail the log: none of the write was reported, its bytes are still in memory, and the disk holds what a crash
//! during the write would have left. So the same bytes are written to the same offset until there is space. Segments are
//! preallocated, so this happens only where an overwrite needs new space: on btrfs after a snapshot of the volume, and on XFS
//! after `cp --reflink`.

use super::{
    buffers::{RecordRun, WriteBatch},
    current::CurrentFile,
};
use crate::{
    device::disk::{Flusher, LogWrite},
    log::{failure::LogFailure, gauges::LogGauges, preparer::is_full, window::Half},
};
use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

/// The interval between retries of a write that failed with ENOSPC.
const NO_SPACE_RETRY: Duration = Duration::from_millis(250);

/// A write that is not durable yet.
#[derive(Debug)]
pub(super) struct InFlightWrite {
    pub(super) records: RecordRun,
    /// The sequence number of its segment.
    pub(super) sequence: u64,
    pub(super) started: Instant,
}

#[derive(Debug)]
pub(super) struct SegmentWriter<F: Flusher> {
    pub(super) flusher: F,
    in_flight: Option<InFlightWrite>,
    /// The write in flight and its error, between ENOSPC and the retry.
    awaiting_retry: Option<(LogWrite<F::File>, LogFailure)>,
    /// When that write is retried.
    retry_at: Instant,
    /// The write in flight has failed with ENOSPC at least once.
    pub(super) lacks_space: bool,
}

impl<F: Flusher> SegmentWriter<F> {
    pub(super) fn new(flusher: F) -> Self {
        Self { flusher, in_flight: None, awaiting_retry: None, retry_at: Instant::now(), lacks_space: false }
    }

    /// The error of a write that waits for space.
    pub(super) fn no_space_error(&self) -> Option<&LogFailure> {
        self.awaiting_retry.as_ref().map(|(_, failure)| failure)
    }

    /// Whether no write is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_none()
    }

    /// Starts to write a batch at `offset` of the current file.
    pub(super) fn start(
        &mut self,
        current: &CurrentFile<F::File>,
        gauges: &LogGauges,
        offset: u64,
        WriteBatch { records, half, length }: WriteBatch,
    ) -> Result<(), LogFailure> {
        assert!(self.is_idle(), "consecutive batches share a block, so their writes must not overlap");
        let (file, sequence) = (current.segment.file.clone(), current.segment.sequence);
        let started = Instant::now();
        self.in_flight = Some(InFlightWrite { records, sequence, started });
        gauges.begin_write(started, length, current.written);
        self.flusher.start(LogWrite { file, offset, half, length })
    }

    /// Records the outcome of the write to `file`. Returns the write with its buffer, or `None` after ENOSPC.
    pub(super) fn complete(
        &mut self,
        gauges: &LogGauges,
        write: LogWrite<F::File>,
        outcome: io::Result<usize>,
        file: impl FnOnce() -> String,
    ) -> Result<Option<(InFlightWrite, Half)>, LogFailure> {
        let lacks_space = matches!(&outcome, Err(error) if is_full(error));
        let LogWrite { offset, length, .. } = write;
        let failure = match outcome {
            Ok(written) if written == length => {
                gauges.end_write();
                self.lacks_space = false;
                return Ok(Some((self.in_flight.take().expect("the write was started"), write.half)));
            }
            Ok(written) => LogFailure::Short { file: file(), offset, length, written },
            Err(source) => LogFailure::Write { file: file(), offset, length, source: Arc::new(source) },
        };
        if !lacks_space {
            return Err(failure);
        }
        gauges.note_no_space();
        self.lacks_space = true;
        self.retry_at = self.flusher.now() + NO_SPACE_RETRY;
        self.awaiting_retry = Some((write, failure));
        Ok(None)
    }

    /// Makes the next retry due at once.
    pub(super) fn retry_now(&mut self) {
        self.retry_at = self.flusher.now();
    }

    /// Restarts a write that failed with ENOSPC, if its retry is due.
    #[cold]
    pub(super) fn retry(&mut self) -> Result<(), LogFailure> {
        if self.flusher.now() >= self.retry_at
            && let Some((write, _)) = self.awaiting_retry.take()
        {
            self.in_flight.as_mut().expect("the write was started").started = Instant::now();
            self.flusher.start(write)?;
        }
        Ok(())
    }
}
