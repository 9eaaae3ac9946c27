//! Keeps the data directory sufficient for a recovery while other programs delete files in it.
//!
//! Backup and cleanup jobs that were written for Apache's server assume that the newest snapshot is recent, and that it needs only
//! the newest log. So each new log starts a snapshot, and a log grows until the next snapshot may start.
//! A helper thread also checks that the files still exist. If one that a recovery needs is gone, the log rolls and a snapshot is
//! written from memory.

use crate::{
    pipeline::{
        context::TurnContext,
        disk::{log_writer::LogWriter, needed_log::NeededLog, snapshots::SnapshotReason},
        options::LogDisk,
        store::state::StateMachine,
    },
    runtime::{background::BackgroundTasks, worker::Worker},
};
use std::{
    io,
    os::unix::fs::MetadataExt,
    path::Path,
    sync::{
        Arc,
        mpsc::{Receiver, TryRecvError, sync_channel},
    },
};
use zkfast_storage::{DataDirs, data_dirs::is_missing, helper_files::HelperFiles, snapshot_scan::is_whole};
use zkfast_wire::Zxid;

/// Between two polls, which do no I/O. Shorter than the time that a busy server takes to fill a log.
const POLL_MS: u64 = 50;

/// Between two checks of the directories.
const CHECK_MS: u64 = 2000;

/// The files that should exist, as input for the helper thread.
struct Check {
    dirs: DataDirs,
    helpers: Arc<HelperFiles>,
    list_logs: fn(&DataDirs) -> io::Result<Vec<Zxid>>,
    snapshot: Option<Zxid>,
    /// The first and the last transaction of each log.
    logs: Vec<(Zxid, Zxid)>,
    deleted_through: Zxid,
    /// False until a check has failed: `rm -r` or a move of the directory may still be in progress.
    may_create: bool,
}

struct Findings {
    expected_snapshot: Option<Zxid>,
    /// The expected snapshot, or else a newer one, such as the AdminServer writes.
    snapshot: Option<Zxid>,
    /// By their first transactions, in rising order.
    missing_logs: Vec<Zxid>,
    restored: io::Result<()>,
}

impl Check {
    fn run(self) -> io::Result<Findings> {
        if !self.may_create && (is_missing(&self.dirs.snapshots) || is_missing(&self.dirs.logs)) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let mut restored = self.helpers.restore_directories();
        // A purge deletes snapshots before their logs. In this order its work is never taken for a loss.
        let (logs, snapshots) = ((self.list_logs)(&self.dirs)?, self.dirs.snapshots()?);
        let snapshot = self.snapshot.and_then(|expected| {
            let mut candidates = snapshots.iter().filter(|file| file.zxid >= expected);
            candidates.find(|file| file.zxid == expected || is_whole(&file.path)).map(|file| file.zxid)
        });
        let missing = self.logs.iter().filter(|(first, _)| logs.binary_search(first).is_err());
        if snapshot >= Some(missing.clone().map(|(_, last)| *last).fold(self.deleted_through, Zxid::max)) {
            restored = restored.and_then(|()| self.helpers.restore_files());
        }
        let missing_logs = missing.map(|(first, _)| *first).collect();
        Ok(Findings { expected_snapshot: self.snapshot, snapshot, missing_logs, restored })
    }
}

/// Runs the checks, and starts the snapshots that the files call for.
pub(in crate::pipeline) struct FileWatch {
    dirs: DataDirs,
    helpers: Arc<HelperFiles>,
    checker: Worker,
    running: Option<Receiver<io::Result<Findings>>>,
    next_poll_ms: u64,
    next_check_ms: u64,
    /// Checks that have failed in a row.
    failures: u64,
    /// Logs and snapshots are on one file system.
    is_disk_shared: bool,
    pub(in crate::pipeline) needed_log: NeededLog,
}

impl FileWatch {
    pub(in crate::pipeline) fn new(context: &TurnContext, is_only_voter: bool) -> Self {
        let tasks = BackgroundTasks::new(context.clock);
        let device = |directory: &Path| directory.metadata().ok().map(|found| found.dev());
        Self {
            needed_log: NeededLog::new(context.options.dirs.clone(), tasks, is_only_voter),
            dirs: context.options.dirs.clone(),
            helpers: Arc::new(HelperFiles::watch(&context.options.dirs)),
            checker: Worker::new("file-check", tasks),
            running: None,
            next_poll_ms: 0,
            next_check_ms: context.now_ms + CHECK_MS,
            failures: 0,
            is_disk_shared: device(&context.options.dirs.logs) == device(&context.options.dirs.snapshots),
        }
    }

    pub(in crate::pipeline) const fn is_due(&self, now_ms: u64) -> bool {
        now_ms >= self.next_poll_ms
    }

    /// Collects a finished check and starts the next. A snapshot is started only if the tree `is_committed`.
    pub(in crate::pipeline) fn poll<F: LogDisk>(
        &mut self,
        log: &mut LogWriter<F>,
        state: &mut StateMachine,
        is_committed: bool,
        now_ms: u64,
    ) {
        self.next_poll_ms = now_ms + POLL_MS;
        state.snapshots_mut().collect();
        self.needed_log.update(log, state.snapshots().newest());
        state.snapshots_mut().note_spare_bytes(log.spare_bytes());
        log.let_files_grow_to(state.snapshots().log_file_bytes());
        let snapshots = state.snapshots();
        let may_roll = snapshots.allows_new_log()
            && snapshots.newest().is_some_and(|newest| log.files().count_after(newest) <= 1);
        // After a failure the disk may be full, so the log keeps to its reserved space.
        log.limit_new_files(if snapshots.has_failed() { usize::MAX } else { may_roll.into() });
        match self.running.as_ref().map(Receiver::try_recv) {
            Some(Ok(findings)) => self.note(findings, log, state),
            Some(Err(TryRecvError::Disconnected)) => self.running = None,
            None if now_ms >= self.next_check_ms => {
                self.next_check_ms = now_ms + CHECK_MS;
                // A server that has loaded nothing leaves its files as they are.
                if state.last_applied() > Zxid::ZERO {
                    state.snapshots_mut().check_space();
                }
                let (check, (sender, receiver)) = (self.check(log, state), sync_channel(1));
                // Without a thread this check is skipped.
                let started = self.checker.start(move || drop(sender.send(check.run())));
                self.running = started.is_ok().then_some(receiver);
            }
            Some(Err(TryRecvError::Empty)) | None => {}
        }
        if is_committed {
            self.start_snapshot(log, state);
        }
        if self.is_disk_shared {
            log.keep_free(state.snapshots().kept_free_bytes(state.tree()));
        }
    }

    /// Checks on this thread, for a server that stops.
    pub(in crate::pipeline) fn check_now<F: LogDisk>(
        &mut self,
        log: &mut LogWriter<F>,
        state: &mut StateMachine,
    ) {
        state.await_snapshot();
        let findings = Check { may_create: true, ..self.check(log, state) }.run();
        self.note(findings, log, state);
        self.needed_log.await_write();
        self.needed_log.update(log, state.snapshots().newest());
        self.needed_log.await_write();
    }

    fn check<F: LogDisk>(&self, log: &mut LogWriter<F>, state: &StateMachine) -> Check {
        let (durable, files) = (log.durable(), log.files());
        Check {
            dirs: self.dirs.clone(),
            helpers: Arc::clone(&self.helpers),
            list_logs: F::list_logs,
            snapshot: state.snapshots().newest(),
            // A file surely has its name once its first record is durable.
            logs: files.spans.iter().copied().filter(|(first, _)| *first <= durable).collect(),
            deleted_through: files.deleted_through,
            may_create: self.failures > 0,
        }
    }

    fn note<F: LogDisk>(
        &mut self,
        findings: io::Result<Findings>,
        log: &mut LogWriter<F>,
        state: &mut StateMachine,
    ) {
        self.running = None;
        let outcome = findings.and_then(|findings| {
            if state.snapshots().newest() == findings.expected_snapshot {
                state.snapshots_mut().note_on_disk(findings.snapshot);
            }
            log.files().remove(&findings.missing_logs);
            if log.files().is_newest_deleted {
                log.roll();
            }
            findings.restored
        });
        self.failures = if outcome.is_ok() { 0 } else { self.failures + 1 };
        if let (Err(error), 2) = (outcome, self.failures) {
            log::warn!(
                "cannot check or recreate the files in {} and {}: {error}. If files were deleted there, a restart may lose data. \
                 Check that both directories exist and are writable",
                self.dirs.snapshots.display(),
                self.dirs.logs.display()
            );
        }
    }

    fn start_snapshot<F: LogDisk>(&self, log: &mut LogWriter<F>, state: &mut StateMachine) {
        let (snapshots, applied) = (state.snapshots(), state.last_applied());
        let fits = |left_bytes| !self.is_disk_shared || left_bytes >= snapshots.expected_bytes(state.tree());
        let is_urgent = snapshots.has_default_purging() && log.left_on_full_disk().is_some_and(fits);
        let may_supersede_logs = if is_urgent {
            snapshots.may_start(SnapshotReason::FullDisk)
        } else {
            // With `txnLogSizeLimitInKb` Apache's snapshots need any number of logs, too.
            !log.has_size_limit() && snapshots.may_start(SnapshotReason::NewLog)
        };
        let files = log.files();
        let Some(newest) = snapshots.newest().filter(|newest| *newest >= files.deleted_through) else {
            if applied >= files.deleted_through && snapshots.may_start(SnapshotReason::Missing) {
                let (kind, directory) = match snapshots.newest() {
                    Some(_) => ("log", &self.dirs.logs),
                    None => ("snapshot", &self.dirs.snapshots),
                };
                log::warn!(
                    "a {kind} that a restart needs is missing from {}. Writing a new snapshot; a crash before it is complete \
                     loses this server's data. Make cleanup jobs keep the newest snapshot and the logs after it",
                    directory.display()
                );
                state.take_snapshot();
            }
            return;
        };
        if snapshots.may_start(SnapshotReason::Age) {
            log.roll();
            state.take_snapshot();
        } else if may_supersede_logs && files.count_after(newest) > 1 && files.count_after(applied) <= 1
            || snapshots.is_ready(log, applied)
        {
            state.take_snapshot();
        }
    }
}
