//! The transaction log as the pipeline uses it: appends that never fail, flushes, and free space on its disk (row R15).
//!
//! A record that does not fit into the log's buffer waits in the **backlog**. A member continues meanwhile,
//! because a quorum can commit without its disk.
//!
//! The log writes into preallocated files (**segments**), which a helper thread prepares. Their unused space
//! is the **reserve**. Writes are refused when no more can be reserved, before the disk is full, and while
//! deleted files cannot be replaced.

use super::log_files::LogFiles;
use crate::{
    metrics::PipelineCounters,
    pipeline::{context::TurnContext, fatal::or_exit, options::LogDisk, pacing::Unflushed, pause::Pause},
};
use bytes::Bytes;
use std::{collections::VecDeque, os::fd::RawFd, sync::Arc};
use zkfast_storage::{
    DataDirs, DueWrite, LogConfig, LogDevice, LogFailure, OnlyCopies, Reserve, TxnLog,
    device::IN_PLACE_BYTES_MAX, segment::RECORD_OVERHEAD_BYTES, txnlog::LogStart,
};
use zkfast_wire::{Zxid, quorum::Proposals};

/// An upper bound for the size of a closeSession record, without the paths in it.
pub(in crate::pipeline) const CLOSE_RECORD_BYTES: usize = 512;

/// The longest time for which requests wait until the helper reports whether the next segment fits. After
/// that the helper counts as hung, and the current segment grows instead.
pub(in crate::pipeline) const RESERVE_TIMEOUT_MS: u64 = 2000;

/// The same on a leader whose followers can commit without it.
const DISPENSABLE_RESERVE_TIMEOUT_MS: u64 = 100;

/// Turns follow each other within 150 ms, even while the disk hangs. After a longer gap than this, the
/// pipeline was not running.
pub(in crate::pipeline) const PAUSE_MS_MIN: u64 = 500;

/// With this many buffered bytes, the next flush starts before the finished one is applied. A smaller flush
/// would occupy the disk when the next requests arrive. The pipeline would also write it itself, which delays
/// the answers.
const FLUSHED_AHEAD_BYTES: u64 = IN_PLACE_BYTES_MAX as u64;

/// The results of the latest checks of the log's reserved space.
#[derive(Debug, Default)]
struct ReserveWatch {
    /// No requests are taken, because it is not known whether there is space.
    is_awaited: bool,
    unknown_since_ms: Option<u64>,
    /// The reserve was too small earlier in this turn, so the current segment may be used up.
    was_short: bool,
    /// The followers can commit without this leader's disk.
    is_dispensable: bool,
}

impl ReserveWatch {
    /// Returns whether the current request must be refused.
    fn note(&mut self, reserve: Reserve, now_ms: u64) -> bool {
        if reserve == Reserve::Unknown {
            let timeout_ms =
                if self.is_dispensable { DISPENSABLE_RESERVE_TIMEOUT_MS } else { RESERVE_TIMEOUT_MS };
            self.is_awaited = now_ms < *self.unknown_since_ms.get_or_insert(now_ms) + timeout_ms;
        } else {
            *self = Self { was_short: reserve == Reserve::Short, ..Self::default() };
        }
        self.was_short
    }
}

/// Owns the log and the records on their way into it.
pub(in crate::pipeline) struct LogWriter<F: LogDisk> {
    log: TxnLog<F>,
    backlog: VecDeque<(Zxid, Bytes)>,
    backlog_bytes: usize,
    /// All new records wait in the backlog, because a reconfig among them must not be durable yet.
    is_held: bool,
    reserve: ReserveWatch,
    /// On a leader: the followers' disks leave no quorum with space.
    is_quorum_full: bool,
    /// Files that a restart needs are deleted, and cannot be replaced. This counts as a full disk.
    are_files_lost: bool,
    /// The copies from repairs and restores, for the warning about a full disk. Listing them at that moment
    /// could block the pipeline.
    only_copies: OnlyCopies,
    files: LogFiles,
    dirs: DataDirs,
    /// `fsync.warningthresholdms`.
    flush_warning_ms: u32,
    polled_ms: u64,
    /// For how long the pipeline was not running during the flush in flight.
    paused_ms: u64,
    counters: Arc<PipelineCounters>,
}

impl<F: LogDisk> LogWriter<F> {
    pub(in crate::pipeline) fn new(
        log: TxnLog<F>,
        dirs: DataDirs,
        flush_warning_ms: u32,
        counters: Arc<PipelineCounters>,
    ) -> Self {
        // Recovery has just read this directory. Should the listing fail, only this run's files are watched.
        let (mut files, older) = (LogFiles::default(), F::list_logs(&dirs).unwrap_or_default());
        let start = |first: Zxid| LogStart { first, previous: Zxid(first.0.saturating_sub(1)) };
        files.extend(older.into_iter().map(start), log.appended());
        Self {
            log,
            backlog: VecDeque::new(),
            backlog_bytes: 0,
            is_held: false,
            reserve: ReserveWatch::default(),
            is_quorum_full: false,
            are_files_lost: false,
            only_copies: OnlyCopies::of(&dirs),
            files,
            dirs,
            flush_warning_ms,
            polled_ms: 0,
            paused_ms: 0,
            counters,
        }
    }

    // Appending and flushing

    /// Puts records into the log's buffer, or keeps them until they fit.
    pub(in crate::pipeline) fn append(&mut self, batch: &Proposals) {
        for (zxid, record) in batch.records() {
            if self.backlog.is_empty() && !self.is_held && self.log.room(record.len()) {
                self.log.append(zxid, record);
            } else {
                self.backlog_bytes += record.len();
                self.backlog.push_back((zxid, batch.buffer().slice_ref(record)));
            }
        }
    }

    pub(in crate::pipeline) fn append_backlog(&mut self) {
        while !self.is_held
            && let Some((zxid, record)) = self.backlog.pop_front_if(|(_, record)| self.log.room(record.len()))
        {
            self.log.append(zxid, &record);
            self.backlog_bytes -= record.len();
        }
    }

    /// Whether the backlog needs another turn at once. The end of a write in flight wakes the pipeline.
    pub(in crate::pipeline) fn can_append_backlog(&self) -> bool {
        self.has_backlog() && !self.is_held && !self.log.is_in_flight()
    }

    pub(in crate::pipeline) const fn set_held(&mut self, is_held: bool) {
        self.is_held = is_held;
    }

    pub(in crate::pipeline) const fn is_held(&self) -> bool {
        self.is_held
    }

    #[inline]
    pub(in crate::pipeline) fn unflushed(&self) -> Unflushed {
        Unflushed {
            last: self.log.appended(),
            records: self.log.pending_records(),
            bytes: self.log.pending_bytes(),
        }
    }

    /// Starts a flush of the buffered records, if the log may start one.
    pub(in crate::pipeline) fn flush(&mut self) -> Result<(), LogFailure> {
        self.log.flush().map(drop)
    }

    /// The last record of a flush that has completed since the last call, if one has.
    pub(in crate::pipeline) fn poll(&mut self, context: &TurnContext) -> Result<Option<Zxid>, LogFailure> {
        let gap_ms = context.now_ms - std::mem::replace(&mut self.polled_ms, context.now_ms);
        if gap_ms >= PAUSE_MS_MIN && self.log.is_in_flight() {
            self.paused_ms += gap_ms;
        }
        let Some(flushed) = self.log.poll()? else { return Ok(None) };
        let elapsed_ns = flushed.elapsed_ns.saturating_sub(std::mem::take(&mut self.paused_ms) * 1_000_000);
        let elapsed_ms = elapsed_ns / 1_000_000;
        self.counters.flush_latency.record(elapsed_ns);
        self.counters.flush_records.record(flushed.records);
        if elapsed_ms >= u64::from(self.flush_warning_ms) {
            self.counters.flushes_slow.increment();
            log::warn!(
                "fsync-ing the write ahead log took {elapsed_ms} ms for {} records, {} bytes, which will adversely \
                 effect operation latency: the disk of dataLogDir is slow or shared",
                flushed.records,
                flushed.bytes
            );
        }
        // Start a large flush now, so that it runs while the finished one is applied.
        if self.log.pending_bytes() >= FLUSHED_AHEAD_BYTES && context.options.flush_delay.delay_ms == 0 {
            self.log.flush()?;
        }
        Ok(Some(flushed.through))
    }

    /// Requests a new file. Some more records may go to the old one.
    pub(in crate::pipeline) fn roll(&mut self) {
        self.log.roll();
    }

    /// The last transaction of the file that has `zxid`. `None` while a [`roll`](Self::roll) is under way.
    pub(in crate::pipeline) fn end_of_file(&mut self, zxid: Zxid) -> Option<Zxid> {
        if self.log.is_rolling() {
            return None;
        }
        let span = self.files().spans.iter().rfind(|(first, _)| *first <= zxid);
        Some(span.map_or(zxid, |(_, last)| *last))
    }

    /// Lets the end of a flush wake the sleeping pipeline, and also the next segment if `wants_segment`.
    pub(in crate::pipeline) fn arm_wake(&mut self, wants_segment: bool) -> Result<(), LogFailure> {
        self.log.arm_wake()?;
        if self.reserve.is_awaited && wants_segment {
            self.log.wake_with_segment();
        }
        Ok(())
    }

    // Progress and files

    /// The log's files, up to the last appended record.
    pub(in crate::pipeline) fn files(&mut self) -> &mut LogFiles {
        self.files.extend(self.log.take_begun(), self.log.appended());
        &mut self.files
    }

    /// The log without the backlog. Only this type appends to it.
    pub(in crate::pipeline) const fn txn_log(&self) -> &TxnLog<F> {
        &self.log
    }

    pub(in crate::pipeline) fn free_bytes_on_full_disk(&self) -> Option<u64> {
        // Records that wait for space get it first.
        self.log.left_on_full_disk().filter(|_| !self.is_starved())
    }

    pub(in crate::pipeline) fn limit_new_files(&mut self, count: usize) {
        self.log.limit_new_files(count);
    }

    /// The last record in the log's buffer or on its disk.
    pub(in crate::pipeline) fn appended(&self) -> Zxid {
        self.log.appended()
    }

    pub(in crate::pipeline) fn durable(&self) -> Zxid {
        self.log.durable()
    }

    pub(in crate::pipeline) fn is_all_durable(&self) -> bool {
        !self.log.is_busy() && self.backlog.is_empty()
    }

    pub(in crate::pipeline) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    pub(in crate::pipeline) const fn backlog_bytes(&self) -> usize {
        self.backlog_bytes
    }

    #[inline]
    pub(in crate::pipeline) fn pause(&self, context: &TurnContext) -> Option<Pause> {
        if self.has_backlog() && (!context.is_member || self.backlog_bytes > context.budget.unwritten_bytes())
        {
            Some(self.disk_pause())
        } else {
            self.reserve.is_awaited.then_some(Pause::LogPreallocation)
        }
    }

    /// The reason for a pause while records wait for the disk.
    #[cold]
    pub(in crate::pipeline) fn disk_pause(&self) -> Pause {
        if self.is_starved() { Pause::FullDisk } else { Pause::SlowDisk }
    }

    // Free space

    /// Whether the log has no space for the transaction of a request of `bytes`, so that the request must be
    /// refused. If that is not known yet, this request is accepted, and the next ones wait in their lanes.
    #[must_use = "a second check may see something else"]
    #[inline]
    pub(in crate::pipeline) fn lacks_space(&mut self, bytes: usize, now_ms: u64) -> bool {
        let reserve = self.log.reserve(self.backlog_bytes + bytes + CLOSE_RECORD_BYTES);
        let is_short = self.reserve.note(reserve, now_ms) | self.are_files_lost;
        self.report_space(is_short, false);
        is_short || self.is_quorum_full
    }

    /// Refuses writes as if this disk were full, or accepts them again.
    pub(in crate::pipeline) fn set_quorum_full(&mut self, is_full: bool) {
        match (std::mem::replace(&mut self.is_quorum_full, is_full), is_full) {
            (false, true) => log::warn!(
                "the log disks of so many followers are full that no quorum has space: writes and new sessions are refused; \
                 reads go on. Run `zkfast status --cluster`, and free space on the servers that it names"
            ),
            (true, false) => log::info!("writes are no longer refused because of the followers' disks"),
            (false, false) | (true, true) => {}
        }
    }

    /// Refuses writes because a restart would lose them, or accepts them again. The caller logs the change.
    pub(in crate::pipeline) fn set_files_lost(&mut self, are_lost: bool) {
        self.are_files_lost = are_lost;
        self.counters.log_space_low.set(u64::from(are_lost));
    }

    pub(in crate::pipeline) const fn are_files_lost(&self) -> bool {
        self.are_files_lost
    }

    pub(in crate::pipeline) fn note_only_copies(&mut self, copies: OnlyCopies) {
        self.only_copies = copies;
    }

    /// Checks the reserve before a turn takes requests. Only a server that orders writes waits for space.
    pub(in crate::pipeline) fn check_space(
        &mut self,
        is_leader: bool,
        now_ms: u64,
        is_dispensable: impl FnOnce() -> bool,
    ) {
        if !is_leader {
            self.reserve = ReserveWatch::default();
            return;
        }
        let reserve = self.log.reserve(self.backlog_bytes + CLOSE_RECORD_BYTES);
        self.reserve.was_short = false;
        self.reserve.is_dispensable = reserve == Reserve::Unknown && is_dispensable();
        self.reserve.note(reserve, now_ms);
    }

    /// Whether the close of a session with these ephemerals still fits on a full disk. The rest of the
    /// current segment is kept for such records, so that the locks of dead clients are released.
    pub(in crate::pipeline) fn has_space_to_close<'a>(
        &self,
        ephemerals: impl Iterator<Item = &'a str>,
    ) -> bool {
        let paths: usize = ephemerals.map(|path| 4 + path.len()).sum();
        let backlog = self.backlog_bytes + self.backlog.len() * RECORD_OVERHEAD_BYTES;
        self.log.has_reserve(backlog + CLOSE_RECORD_BYTES + paths)
    }

    /// Whether the disk has no space for the next segment of the log, or the [files are
    /// lost](Self::set_files_lost).
    pub(in crate::pipeline) fn is_disk_full(&self) -> bool {
        self.log.space_is_low() || self.are_files_lost
    }

    /// Returns whether the disk is full, and logs any change.
    pub(in crate::pipeline) fn watch_disk(&mut self, is_learner: bool) -> bool {
        let is_full = self.is_disk_full();
        self.report_space(is_full, is_learner);
        is_full
    }

    /// Whether records wait for space on a full disk, or for a deleted directory.
    pub(in crate::pipeline) fn is_starved(&self) -> bool {
        self.log.is_starved() || self.are_files_lost && self.log.awaits_name()
    }

    fn report_space(&self, is_full: bool, is_learner: bool) {
        if is_full == (self.counters.log_space_low.get() != 0) {
            return;
        }
        self.counters.log_space_low.set(u64::from(is_full));
        let directory = self.dirs.logs.display();
        let effect = match (is_full, is_learner) {
            (false, _) => return log::warn!("{directory} has free space again: writes are accepted"),
            (true, true) => {
                "this server follows until its current log file is full, and rejoins when there is space"
            }
            (true, false) => "writes and new sessions are refused until the next log file fits; reads go on",
        };
        log::warn!(
            "the disk of {directory} is full: {effect}. Free space there; `zkfast cleanup` and autopurge.purgeInterval remove \
             old snapshots and logs.{}",
            self.only_copies
        );
    }

    // Closing

    /// Makes all records durable without reporting that, and closes the files so that they can be truncated.
    /// Ends the process if that fails.
    pub(in crate::pipeline) fn shut(&mut self) {
        assert!(!self.is_held, "the caller has waited for dataDir");
        loop {
            self.append_backlog();
            or_exit("the transaction log failed", self.log.flush());
            or_exit("the transaction log failed", self.log.settle());
            if self.backlog.is_empty() {
                break;
            }
        }
        or_exit("the transaction log failed", F::shut(&mut self.log, &self.dirs));
    }

    /// Continues the log at `last` after [`shut`](Self::shut). Each finished write signals the eventfd
    /// `wake`.
    pub(in crate::pipeline) fn reopen(&mut self, config: LogConfig, last: Zxid, wake: RawFd) {
        self.files().truncate(last);
        or_exit("the transaction log cannot be reopened", F::reopen(&mut self.log, config, last, wake));
        assert!(self.log.appended() == last && self.log.durable() == last);
    }

    pub(in crate::pipeline) fn await_flushes(&mut self) -> Result<(), LogFailure> {
        self.log.settle().map(drop)
    }

    pub(in crate::pipeline) fn close(self) -> Result<(), LogFailure> {
        self.log.close()
    }

    pub(in crate::pipeline) fn check(&self) {
        assert!(self.log.durable() <= self.log.appended());
        assert!(self.backlog.front().is_none_or(|(zxid, _)| *zxid > self.log.appended()));
        assert_eq!(self.backlog_bytes, self.backlog.iter().map(|(_, record)| record.len()).sum::<usize>());
    }
}

impl LogWriter<LogDevice> {
    /// Takes a write that the calling thread must perform now, after it has parked the pipeline.
    pub(in crate::pipeline) fn take_due(&mut self) -> Option<DueWrite> {
        self.log.take_due()
    }
}
