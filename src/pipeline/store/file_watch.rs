//! Keeps the data directory sufficient for a recovery while other programs delete files in it.
//!
//! Backup and cleanup jobs that were written for Apache's server assume that the newest snapshot is recent, and that it needs only
//! the newest log. So each new log starts a snapshot, and a log grows until the next snapshot may start.
//! A helper thread also checks that the files still exist. If one that a recovery needs is gone, the log rolls and a snapshot is
//! written from memory. If that is impossible, the server refuses writes, because no restart could read them.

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
    path::{Path, PathBuf},
    sync::{
        Arc,
        mpsc::{Receiver, TryRecvError, sync_channel},
    },
};
use zkfast_host::text::absolute_word;
use zkfast_storage::{
    DataDirs, OnlyCopies, data_dirs::is_missing, helper_files::HelperFiles, snapshot_scan::is_whole,
};
use zkfast_wire::Zxid;

/// The time between two polls, which do no I/O. A busy server takes longer to fill a log.
const POLL_MS: u64 = 50;

/// The time between two checks of the directories.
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

/// The result of a check that could list both directories.
struct Findings {
    expected_snapshot: Option<Zxid>,
    /// The expected snapshot, or else a newer one, such as the AdminServer writes.
    snapshot: Option<Zxid>,
    /// The first transactions of the missing logs, in rising order.
    missing_logs: Vec<Zxid>,
    /// The result of recreating the directories and the small files in them, such as the epochs.
    restored: io::Result<()>,
    only_copies: OnlyCopies,
}

struct Report {
    findings: io::Result<Findings>,
    /// `dataDir` or `dataLogDir`, if its `version-2` is missing and cannot be recreated.
    lost_directory: Option<PathBuf>,
}

impl Check {
    fn run(self) -> Report {
        let findings = self.examine();
        let lost_parent = |inner: &Path| {
            let outer = inner.parent()?;
            is_missing(if self.may_create { inner } else { outer }).then(|| outer.to_owned())
        };
        let lost_directory = findings.is_err().then(|| self.dirs.distinct().find_map(lost_parent)).flatten();
        Report { findings, lost_directory }
    }

    fn examine(&self) -> io::Result<Findings> {
        if !self.may_create && (is_missing(&self.dirs.snapshots) || is_missing(&self.dirs.logs)) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let mut restored = self.helpers.restore_directories();
        // A purge deletes snapshots before their logs. Listing the logs first never mistakes it for a loss.
        let (logs, snapshots) = ((self.list_logs)(&self.dirs)?, self.dirs.snapshots()?);
        let snapshot = self.snapshot.and_then(|expected| {
            let mut candidates = snapshots.iter().filter(|file| file.zxid >= expected);
            candidates.find(|file| file.zxid == expected || is_whole(&file.path)).map(|file| file.zxid)
        });
        let missing = self.logs.iter().filter(|(first, _)| logs.binary_search(first).is_err());
        // Helper files are recreated only beside a snapshot that covers all deleted logs.
        if snapshot >= Some(missing.clone().map(|(_, last)| *last).fold(self.deleted_through, Zxid::max)) {
            restored = restored.and_then(|()| self.helpers.restore_files());
        }
        let missing_logs = missing.map(|(first, _)| *first).collect();
        let only_copies = OnlyCopies::of(&self.dirs);
        Ok(Findings { expected_snapshot: self.snapshot, snapshot, missing_logs, restored, only_copies })
    }
}

/// Runs the checks, and starts a snapshot when the files require one.
pub(in crate::pipeline) struct FileWatch {
    dirs: DataDirs,
    helpers: Arc<HelperFiles>,
    checker: Worker,
    running: Option<Receiver<Report>>,
    next_poll_ms: u64,
    next_check_ms: u64,
    /// Checks that have failed in a row.
    failures: u64,
    /// The directory that the last check found missing and could not recreate.
    lost_directory: Option<PathBuf>,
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
            lost_directory: None,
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
        state.snapshots.collect();
        self.needed_log.update(log, state.snapshots.newest());
        state.snapshots.note_spare_bytes(log.txn_log().spare_bytes());
        log.txn_log().let_files_grow_to(state.snapshots.log_file_bytes());
        let snapshots = &state.snapshots;
        let may_roll = snapshots.allows_new_log()
            && snapshots.newest().is_some_and(|newest| log.files().count_after(newest) <= 1);
        // After a failure the disk may be full, so the log keeps to its reserved space.
        log.limit_new_files(if snapshots.has_failed() { usize::MAX } else { may_roll.into() });
        match self.running.as_ref().map(Receiver::try_recv) {
            Some(Ok(report)) => self.handle_report(report, log, state),
            Some(Err(TryRecvError::Disconnected)) => self.running = None,
            None if now_ms >= self.next_check_ms => {
                self.next_check_ms = now_ms + CHECK_MS;
                // A server with an empty tree purges no files.
                if state.last_applied() > Zxid::ZERO {
                    state.snapshots.check_space();
                }
                let (check, (sender, receiver)) = (self.plan_check(log, state), sync_channel(1));
                // Without a thread this check is skipped.
                let started = self.checker.start(move || drop(sender.send(check.run())));
                self.running = started.is_ok().then_some(receiver);
            }
            Some(Err(TryRecvError::Empty)) | None => {}
        }
        self.judge_files(log, state, is_committed);
        if is_committed {
            self.start_snapshot(log, state);
        }
        if self.is_disk_shared {
            log.txn_log().keep_free(state.snapshots.kept_free_bytes(state.tree()));
        }
    }

    /// Checks on this thread, for a server that stops.
    pub(in crate::pipeline) fn check_now<F: LogDisk>(
        &mut self,
        log: &mut LogWriter<F>,
        state: &mut StateMachine,
    ) {
        state.snapshots.await_threads();
        let report = Check { may_create: true, ..self.plan_check(log, state) }.run();
        self.handle_report(report, log, state);
        self.needed_log.await_write();
        self.needed_log.update(log, state.snapshots.newest());
        self.needed_log.await_write();
    }

    fn plan_check<F: LogDisk>(&self, log: &mut LogWriter<F>, state: &StateMachine) -> Check {
        let (durable, files) = (log.durable(), log.files());
        Check {
            dirs: self.dirs.clone(),
            helpers: Arc::clone(&self.helpers),
            list_logs: F::list_logs,
            snapshot: state.snapshots.newest(),
            // A log file is renamed into place, at the latest when its first record is durable.
            logs: files.spans.iter().copied().filter(|(first, _)| *first <= durable).collect(),
            deleted_through: files.deleted_through,
            may_create: self.failures > 0,
        }
    }

    fn handle_report<F: LogDisk>(
        &mut self,
        Report { findings, lost_directory }: Report,
        log: &mut LogWriter<F>,
        state: &mut StateMachine,
    ) {
        (self.running, self.lost_directory) = (None, lost_directory);
        let outcome = findings.and_then(|findings| {
            if state.snapshots.newest() == findings.expected_snapshot {
                state.snapshots.note_on_disk(findings.snapshot);
            }
            log.files().remove(&findings.missing_logs);
            if log.files().is_newest_deleted {
                log.roll();
            }
            log.note_only_copies(findings.only_copies);
            findings.restored
        });
        self.failures = if outcome.is_ok() { 0 } else { self.failures + 1 };
        // Warn once, at the second failure in a row.
        if let (Err(error), 2) = (outcome, self.failures) {
            log::warn!(
                "cannot check or recreate the files in {} and {}: {error}. If files were deleted there, a restart may lose data. \
                 Check that both directories exist and are writable",
                self.dirs.snapshots.display(),
                self.dirs.logs.display()
            );
        }
    }

    /// Refuses writes while a directory is lost, or the snapshot that replaces deleted files has failed. They
    /// resume when that snapshot is complete. A member needs a leader to write it, so it must be able to join
    /// one.
    fn judge_files<F: LogDisk>(&self, log: &mut LogWriter<F>, state: &StateMachine, is_committed: bool) {
        let (snapshots, were_lost) = (&state.snapshots, log.are_files_lost());
        let lacks_snapshot = is_committed
            && (were_lost || snapshots.has_failed())
            && snapshots.newest() < Some(log.files().deleted_through);
        let are_lost = self.lost_directory.is_some() || lacks_snapshot;
        if are_lost != were_lost {
            log.set_files_lost(are_lost);
            self.report_files(are_lost);
        }
    }

    #[cold]
    fn report_files(&self, are_lost: bool) {
        const EFFECT: &str = "A restart would lose this server's data, so it refuses writes and new sessions; \
                              reads go on. Keep it running, and save the data with zkfast backup";
        let snapshots = self.dirs.snapshots.display();
        match &self.lost_directory {
            _ if !are_lost => log::warn!("the deleted files are replaced: writes are accepted"),
            Some(directory) => log::error!(
                "the files in {} were deleted, and cannot be recreated. {EFFECT}. If its volume is missing, \
                 mount it. Otherwise, to let the server write its files again, as root, run: install -d -m 750 \
                 -o {} {}",
                directory.display(),
                rustix::process::geteuid().as_raw(),
                absolute_word(directory)
            ),
            None => log::error!(
                "files that a restart needs were deleted, and no snapshot can be written to {snapshots}. \
                 {EFFECT}. Check the free space and the permissions of that directory"
            ),
        }
    }

    /// Starts a snapshot if a needed file is missing, the newest one is old, or it lets logs be purged.
    fn start_snapshot<F: LogDisk>(&self, log: &mut LogWriter<F>, state: &mut StateMachine) {
        let (snapshots, applied) = (&state.snapshots, state.last_applied());
        let fits = |left_bytes| !self.is_disk_shared || left_bytes >= snapshots.expected_bytes(state.tree());
        let is_urgent = snapshots.has_default_purging() && log.free_bytes_on_full_disk().is_some_and(fits);
        let may_supersede_logs = if is_urgent {
            snapshots.may_start(SnapshotReason::FullDisk)
        } else {
            // With `txnLogSizeLimitInKb` Apache's snapshots need any number of logs, too.
            !log.txn_log().has_size_limit() && snapshots.may_start(SnapshotReason::NewLog)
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
        // Besides an old or a requested snapshot, one is due if a recovery needs several logs now, and would
        // need at most one afterwards.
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
