//! Writes one snapshot at a time on a helper thread, and records how the last attempt ended.

use super::{
    LOG_TARGET,
    purging::{make_room, purge},
};
use crate::{
    metrics::PipelineCounters,
    runtime::{
        background::{BackgroundTask, BackgroundTasks},
        clock::Clock,
    },
};
use std::{
    ops::Range,
    sync::{Arc, Mutex, OnceLock},
};
use zkfast_mutation::Mutation;
use zkfast_storage::{
    DataDirs,
    preparer::lacks_descriptors,
    purge::Purger,
    snapshot::{self, SnapshotError, SnapshotInfo, SnapshotOptions},
};
use zkfast_tree::{SnapshotWriter, Tree};
use zkfast_wire::Zxid;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum AttemptOutcome {
    Written {
        zxid: Zxid,
        bytes: u64,
        ended_ms: u64,
    },
    /// The attempt found no free file descriptor (R6), or was cancelled.
    Interrupted,
    Failed,
}

/// The thread that writes a snapshot, and its last attempt.
#[derive(Debug)]
pub(super) struct BackgroundWriter {
    dirs: DataDirs,
    clock: Clock,
    counters: Arc<PipelineCounters>,
    tasks: BackgroundTasks,
    running: Option<BackgroundTask>,
    /// When the last attempt began and ended, in milliseconds of `clock`.
    pub(super) attempt_ms: Range<u64>,
    /// The outcome of the last attempt, set by its thread.
    outcome: Arc<OnceLock<AttemptOutcome>>,
}

impl BackgroundWriter {
    pub(super) fn new(dirs: DataDirs, clock: Clock, counters: Arc<PipelineCounters>, now_ms: u64) -> Self {
        let tasks = BackgroundTasks::new(clock);
        Self {
            dirs,
            clock,
            counters,
            tasks,
            running: None,
            attempt_ms: now_ms..now_ms,
            outcome: Arc::default(),
        }
    }

    /// Whether there is a thread that was not [joined](Self::join) yet.
    pub(super) const fn has_thread(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn is_writing(&self) -> bool {
        self.running.as_ref().is_some_and(|running| !running.is_finished())
    }

    pub(super) fn outcome(&self) -> Option<AttemptOutcome> {
        self.outcome.get().copied()
    }

    pub(super) fn forget_outcome(&mut self) {
        self.outcome = Arc::default();
    }

    /// Starts a snapshot of the tree as it is now. The previous thread must have been joined.
    pub(super) fn start(
        &mut self,
        tree: &mut Tree,
        options: SnapshotOptions,
        purger: Option<Arc<Mutex<Purger>>>,
    ) {
        self.attempt_ms.start = self.clock.now_ms();
        self.forget_outcome();
        let (outcome, clock, tasks) = (Arc::clone(&self.outcome), self.clock, self.tasks);
        let (dirs, counters) = (self.dirs.clone(), Arc::clone(&self.counters));
        let snapshot = tree.snapshot();
        // An injected fault for the simulator: a reader that keeps all old versions.
        let pinned = Mutation::SnapshotPins.is_on().then(|| tree.reader());
        let work = move || {
            let _pinned = pinned;
            purger.as_deref().into_iter().for_each(make_room);
            match write(snapshot, &dirs, options, tasks) {
                Ok(SnapshotInfo { zxid, bytes, path, elapsed, .. }) => {
                    outcome.get_or_init(|| AttemptOutcome::Written { zxid, bytes, ended_ms: clock.now_ms() });
                    counters.snapshot_latency.record(elapsed.as_nanos() as u64);
                    let (path, elapsed_ms) = (path.display(), elapsed.as_millis());
                    log::info!(target: LOG_TARGET, "wrote {path}: {bytes} bytes in {elapsed_ms} ms");
                    if let Some(purger) = purger {
                        purge(&purger);
                        make_room(&purger);
                    }
                }
                Err(error) => {
                    counters.snapshot_errors.increment();
                    report_failure(&error, &outcome);
                }
            }
        };
        match tasks.start("snapshot", work) {
            Ok(running) => self.running = Some(running),
            Err(error) => {
                log::error!(target: LOG_TARGET, "cannot start a thread for a snapshot: {error}");
                self.end_attempt();
            }
        }
    }

    /// Waits for the thread and returns its outcome, if there is a thread.
    pub(super) fn join(&mut self) -> Option<AttemptOutcome> {
        if self.running.take()?.join().is_err() {
            log::error!(target: LOG_TARGET, "the snapshot thread panicked");
        }
        Some(self.end_attempt())
    }

    fn end_attempt(&mut self) -> AttemptOutcome {
        self.attempt_ms.end = self.clock.now_ms();
        let outcome = *self.outcome.get_or_init(|| AttemptOutcome::Failed);
        if let AttemptOutcome::Written { ended_ms, .. } = outcome {
            self.attempt_ms.end = ended_ms;
        }
        outcome
    }

    /// Runs `work` in place of a snapshot.
    #[cfg(test)]
    pub(super) fn start_stand_in(&mut self, work: impl FnOnce() + Send + 'static) {
        self.running = Some(BackgroundTasks::new(Clock::start()).start("snapshot", work).expect("a thread"));
    }
}

/// Logs a failure, and records whether it was an interruption. The log still has every transaction, so no data
/// is lost.
fn report_failure(error: &SnapshotError, outcome: &OnceLock<AttemptOutcome>) {
    if lacks_descriptors(&error.source) {
        outcome.get_or_init(|| AttemptOutcome::Interrupted);
        log::error!(
            target: LOG_TARGET, "{error}. It is tried again. Raise the limit on open files (ulimit -n, or LimitNOFILE= of \
             its service)."
        );
    } else {
        if error.source.to_string() == snapshot::CANCELLED {
            outcome.get_or_init(|| AttemptOutcome::Interrupted);
        }
        log::error!(target: LOG_TARGET, "{error}");
    }
}

/// Writes the snapshot. A *paced* one, which runs while clients are served, has a low priority unless writes
/// wait for it. The purge that follows on this thread has a low priority too.
fn write(
    snapshot: SnapshotWriter,
    dirs: &DataDirs,
    options: SnapshotOptions,
    tasks: BackgroundTasks,
) -> Result<SnapshotInfo, SnapshotError> {
    if !options.is_paced {
        return snapshot::write(snapshot, dirs, options, None);
    }
    let outcome = snapshot::write(snapshot, dirs, options, Some(&|work| tasks.try_in_background(work)));
    tasks.lower_priority();
    outcome
}
