//! Decides when a snapshot starts. A helper thread writes the tree as of one zxid, while transactions continue
//! (P13, P16).

mod growth;
mod purging;
#[cfg(test)]
mod tests;
mod writer;

use super::log_writer::LogWriter;
use crate::{
    metrics::PipelineCounters,
    pipeline::options::{LogDisk, SnapshotPolicy},
    runtime::{background::BackgroundTasks, clock::Clock},
};
use growth::LogGrowth;
use purging::AutoPurger;
use std::{ops::Range, sync::Arc};
use writer::{AttemptOutcome, BackgroundWriter};
use zkfast_storage::{DataDirs, compression::Compression, snapshot::SnapshotOptions};
use zkfast_tree::Tree;
use zkfast_wire::Zxid;

/// The log lines of all parts show this module's name.
const LOG_TARGET: &str = module_path!();

/// The most transactions that a restart with a small tree replays, unless `snapCount` is set. Two busy CPUs
/// replay about 500,000 sets of 100 bytes a second.
pub(crate) const REPLAYED_TRANSACTIONS: u64 = 2_000_000;

/// The most bytes of log that a restart with a small tree replays, unless `snapSizeLimitInKb` is set.
pub(crate) const REPLAYED_BYTES: u64 = 1 << 30;

/// A snapshot does not wait for the end of a shorter log. The next file could take longer to prepare than
/// such a log takes to write, so snapshots would be rarer than `snapCount` says.
const AWAITED_LOG_BYTES_MIN: u64 = 256 << 10;

/// Pause before a failed snapshot is retried, if it was interrupted or replaces a missing file.
const RETRY_MS: u64 = 5000;

/// Pause before a snapshot that can wait: after a failure, or where `zoo.cfg` sets its own schedule.
const LONG_PAUSE_MS: u64 = 60_000;

/// Age at which the newest snapshot is written again, even without a transaction. That also recomputes the
/// tree's digest.
const AGE_MS_MAX: u64 = 24 * 3600 * 1000;

/// A snapshot that can wait follows a pause of this many times the duration of the last one, so that
/// snapshots take at most 10 % of the time.
const PAUSE_FACTOR: u64 = 9;

/// A znode's record in a snapshot, without its path and data: two lengths, the ACL's number and the stat.
const ZNODE_RECORD_BYTES: u64 = 4 + 4 + 8 + 60;

/// Why a snapshot is wanted before the policy's thresholds are reached.
#[derive(Clone, Copy, Debug)]
pub(in crate::pipeline) enum SnapshotReason {
    /// A file that a recovery needs is gone.
    Missing,
    /// The newest snapshot is a day old.
    Age,
    /// The newest snapshot needs more than the newest log.
    NewLog,
    /// The disk is full, and logs can be purged only after another snapshot.
    FullDisk,
}

/// A snapshot that waits for the end of a log. If it started earlier, it would need that log too.
#[derive(Clone, Copy, Debug)]
struct DueSnapshot {
    /// The last transaction of that log at the time of the request.
    zxid: Zxid,
    /// Whether to wait for the end of the log. False for a short log, and once another snapshot is due.
    may_wait: bool,
}

/// The newest complete snapshot on disk.
#[derive(Clone, Copy, Debug)]
struct Newest {
    /// `None` if the file was deleted.
    zxid: Option<Zxid>,
    /// 0 if there has been no snapshot.
    bytes: u64,
    /// When the snapshot becomes too old, in milliseconds of the server's clock.
    too_old_at_ms: u64,
}

/// Starts snapshots, one at a time, and purges the files that they supersede.
#[derive(Debug)]
pub(in crate::pipeline) struct Snapshots {
    options: SnapshotOptions,
    clock: Clock,
    growth: LogGrowth,
    requested: Option<DueSnapshot>,
    writer: BackgroundWriter,
    newest: Newest,
    purging: Option<AutoPurger>,
}

impl Snapshots {
    pub(in crate::pipeline) fn new(
        policy: SnapshotPolicy,
        dirs: DataDirs,
        last: Zxid,
        counters: Arc<PipelineCounters>,
        clock: Clock,
    ) -> Self {
        let (now_ms, age_ms) = (clock.now_ms(), age_ms(&dirs, policy.loaded_zxid).unwrap_or(0));
        Self {
            options: policy.snapshot,
            clock,
            growth: LogGrowth::new(&policy, clock.seed()),
            requested: None,
            newest: Newest {
                zxid: Some(policy.loaded_zxid.min(last)),
                bytes: policy.loaded_bytes,
                too_old_at_ms: now_ms + AGE_MS_MAX.saturating_sub(age_ms),
            },
            purging: policy
                .purges
                .map(|mark| AutoPurger::new(dirs.clone(), mark, BackgroundTasks::new(clock))),
            writer: BackgroundWriter::new(dirs, clock, counters, now_ms),
        }
    }

    // When a snapshot starts

    /// Counts transactions that were appended to the log.
    pub(in crate::pipeline) const fn count(&mut self, transactions: usize, bytes: usize) {
        self.growth.count(transactions, bytes);
    }

    /// Whether the log should roll and a snapshot begin.
    ///
    /// The thresholds bound the replay of a restart. Under heavy load they would make the server write a large
    /// tree every few seconds. So with the default thresholds, a snapshot also waits until the log has outgrown
    /// the last snapshot. Usually a full log file starts a snapshot before that.
    pub(in crate::pipeline) fn is_due(&self) -> bool {
        self.growth.is_over_threshold()
            && !self.writer.is_writing()
            && self.growth.has_outgrown(self.last_bytes())
    }

    /// Rolls the log and requests a snapshot, because one [is due](Self::is_due).
    #[cold]
    pub(in crate::pipeline) fn request<F: LogDisk>(&mut self, log: &mut LogWriter<F>) {
        let may_wait = self.growth.bytes() >= AWAITED_LOG_BYTES_MIN;
        log.roll();
        self.growth.start_round();
        match &mut self.requested {
            Some(request) => request.may_wait = false,
            None => self.requested = Some(DueSnapshot { zxid: log.appended(), may_wait }),
        }
    }

    /// Whether a requested snapshot can start from a tree that is at `applied`.
    #[inline]
    pub(in crate::pipeline) fn is_ready<F: LogDisk>(&self, log: &mut LogWriter<F>, applied: Zxid) -> bool {
        let Some(DueSnapshot { zxid, may_wait }) = self.requested else { return false };
        zxid <= applied && (!may_wait || log.end_of_file(zxid).is_some_and(|last| last <= applied))
    }

    /// Whether a full log may end: its snapshot can start at once, and is smaller than that log.
    pub(in crate::pipeline) fn allows_new_log(&self) -> bool {
        self.growth.fills_log_file(self.last_bytes()) && self.may_start(SnapshotReason::NewLog)
    }

    pub(in crate::pipeline) fn is_retry_due(&self) -> bool {
        self.writer.outcome() == Some(AttemptOutcome::Interrupted)
            && self.clock.now_ms() >= self.writer.attempt_ms.start + RETRY_MS
    }

    pub(in crate::pipeline) fn has_failed(&self) -> bool {
        matches!(self.writer.outcome(), Some(AttemptOutcome::Interrupted | AttemptOutcome::Failed))
    }

    pub(in crate::pipeline) fn may_start(&self, reason: SnapshotReason) -> bool {
        let has_failed = self.has_failed();
        let Range { start: begun_ms, end: ended_ms } = self.writer.attempt_ms;
        let paced_ms = ended_ms.saturating_sub(begun_ms) * PAUSE_FACTOR;
        let long_ms = paced_ms.max(LONG_PAUSE_MS);
        let from_ms = match reason {
            SnapshotReason::Missing if has_failed => ended_ms + RETRY_MS,
            SnapshotReason::Missing => 0,
            SnapshotReason::Age if has_failed => self.newest.too_old_at_ms.max(ended_ms + long_ms),
            SnapshotReason::Age => self.newest.too_old_at_ms,
            SnapshotReason::FullDisk if has_failed => ended_ms + long_ms,
            SnapshotReason::FullDisk => 0,
            SnapshotReason::NewLog if has_failed || !self.growth.awaits_growth => ended_ms + long_ms,
            // Small logs fill at the same moment on all members, so the pause is random too.
            SnapshotReason::NewLog => ended_ms + self.growth.jittered(paced_ms),
        };
        !self.writer.has_thread() && self.clock.now_ms() >= from_ms
    }

    // Writing

    /// Starts a snapshot of the tree as it is now, unless the previous one still runs.
    pub(in crate::pipeline) fn take(&mut self, tree: &mut Tree) {
        self.start(tree, true);
    }

    /// Writes a snapshot at an orderly stop, unless the newest one is current. The next start then replays
    /// nothing.
    pub(in crate::pipeline) fn take_last(&mut self, tree: &mut Tree) {
        self.join();
        if self.newest.zxid < Some(tree.last_applied()) {
            self.start(tree, false);
            self.join();
        }
    }

    fn start(&mut self, tree: &mut Tree, is_paced: bool) {
        if self.requested.take().is_none() {
            self.growth.start_round();
        }
        if self.writer.is_writing() {
            log::info!("the previous snapshot is still being written: skipping this one");
            return;
        }
        self.join();
        let purger = self.purging.as_ref().map(|purging| Arc::clone(&purging.purger));
        self.writer.start(tree, SnapshotOptions { is_paced, ..self.options }, purger);
    }

    /// Runs `work` in place of a snapshot.
    #[cfg(test)]
    pub(in crate::pipeline) fn begin_with(&mut self, work: impl FnOnce() + Send + 'static) {
        self.writer.start_stand_in(work);
    }

    /// Records the outcome of a snapshot that has ended. Does not wait.
    pub(in crate::pipeline) fn collect(&mut self) {
        if !self.writer.is_writing() {
            self.join();
        }
    }

    fn join(&mut self) {
        if let Some(AttemptOutcome::Written { zxid, bytes, .. }) = self.writer.join() {
            self.set_newest(zxid, bytes);
        }
    }

    /// Waits for the space check and the snapshot, if they run. While a leader's snapshot replaces the files, the
    /// check could mistake it for an old one.
    pub(in crate::pipeline) fn await_threads(&mut self) {
        self.purging.iter_mut().for_each(AutoPurger::await_space_check);
        self.join();
    }

    // The newest snapshot

    /// The newest complete snapshot, as of the last [`collect`](Self::collect); `None` if it was deleted.
    pub(in crate::pipeline) const fn newest(&self) -> Option<Zxid> {
        self.newest.zxid
    }

    /// The size of the last snapshot; 0 if there is none.
    pub(in crate::pipeline) fn last_bytes(&self) -> u64 {
        match self.writer.outcome() {
            Some(AttemptOutcome::Written { bytes, .. }) => bytes,
            Some(AttemptOutcome::Interrupted | AttemptOutcome::Failed) | None => self.newest.bytes,
        }
    }

    /// Replaces [`newest`](Self::newest) by the snapshot that a check of the directory has found, if any.
    pub(in crate::pipeline) const fn note_on_disk(&mut self, found: Option<Zxid>) {
        self.newest.zxid = found;
    }

    /// Records that a leader's snapshot was installed, and is the newest one now.
    pub(in crate::pipeline) fn note_installed(&mut self, zxid: Zxid, bytes: u64) {
        self.purging.iter_mut().for_each(AutoPurger::request_purge);
        self.growth.start_round();
        self.writer.forget_outcome();
        self.set_newest(zxid, bytes);
    }

    fn set_newest(&mut self, zxid: Zxid, bytes: u64) {
        self.newest = Newest { zxid: Some(zxid), bytes, too_old_at_ms: self.clock.now_ms() + AGE_MS_MAX };
    }

    // Disk space

    /// Records the size to which the disk lets one log file grow.
    pub(in crate::pipeline) const fn note_spare_bytes(&mut self, bytes: u64) {
        self.growth.note_spare_bytes(bytes);
    }

    /// The size to which log files may grow, which depends on the size of the last snapshot.
    pub(in crate::pipeline) fn log_file_bytes(&self) -> u64 {
        self.growth.log_file_bytes(self.last_bytes())
    }

    /// Whether a purge follows each snapshot.
    pub(in crate::pipeline) fn has_default_purging(&self) -> bool {
        self.purging.as_ref().is_some_and(AutoPurger::is_default)
    }

    pub(in crate::pipeline) fn check_space(&mut self) {
        self.purging.iter_mut().for_each(AutoPurger::check_space);
    }

    pub(in crate::pipeline) fn expected_bytes(&self, tree: &Tree) -> u64 {
        match self.options.compression {
            Compression::Plain => {
                tree.approximate_data_size() + tree.node_count() as u64 * ZNODE_RECORD_BYTES
            }
            _ => self.last_bytes(),
        }
    }

    /// The disk space that the log must leave free for the next snapshot. The end of the range is the wanted
    /// space. If less than its start is free, the snapshot cannot fit anyway, and the log may use the space.
    ///
    /// Otherwise: 1. Clients fill the disk with logs while a snapshot is late. 2. The snapshot does not fit.
    /// 3. No log can be purged without it, so writes are refused for good.
    pub(in crate::pipeline) fn kept_free_bytes(&self, tree: &Tree) -> Range<u64> {
        // Without purging, a snapshot frees no space, so the log may use it all. A failed snapshot is
        // retried.
        if !self.has_default_purging() {
            return 0..0;
        }
        let expected = self.expected_bytes(tree);
        // A running snapshot has taken a part of its space.
        let useful = if self.writer.has_thread() { 0 } else { expected };
        // The margin is for sessions, ACLs and growth.
        useful..expected + expected / 8
    }
}

/// The age of the snapshot at `zxid`, by the time of its file.
fn age_ms(dirs: &DataDirs, zxid: Zxid) -> Option<u64> {
    let file = dirs.snapshots().ok()?.into_iter().rfind(|file| file.zxid == zxid)?;
    file.path.metadata().ok()?.modified().ok()?.elapsed().ok()?.as_millis().try_into().ok()
}
