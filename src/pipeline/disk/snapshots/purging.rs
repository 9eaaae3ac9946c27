//! Removes old snapshots and logs: after each snapshot, and when the disk is nearly full.

use super::LOG_TARGET;
use crate::{
    metrics::mutex::locked,
    runtime::{
        background::BackgroundTasks,
        worker::{Worker, WorkerTask},
    },
};
use std::sync::{Arc, Mutex};
use zkfast_storage::{
    DataDirs,
    purge::{PurgeMark, Purger},
};

/// The purger, and the thread that runs it between snapshots.
#[derive(Debug)]
pub(super) struct AutoPurger {
    mark: Arc<PurgeMark>,
    pub(super) purger: Arc<Mutex<Purger>>,
    worker: Worker,
    space_check: Option<WorkerTask>,
    /// Makes the next space check a full purge. Set after a leader's snapshot has superseded all older files.
    is_purge_due: bool,
}

impl AutoPurger {
    pub(super) fn new(dirs: DataDirs, mark: Arc<PurgeMark>, tasks: BackgroundTasks) -> Self {
        Self {
            purger: Arc::new(Mutex::new(Purger::new(dirs, Arc::clone(&mark)))),
            mark,
            worker: Worker::new("space-check", tasks),
            space_check: None,
            is_purge_due: false,
        }
    }

    /// Whether a purge follows each snapshot.
    pub(super) fn is_default(&self) -> bool {
        self.mark.default_purging().is_some()
    }

    pub(super) const fn request_purge(&mut self) {
        self.is_purge_due = true;
    }

    /// With default purging, removes old history in the background if the disk is nearly full.
    pub(super) fn check_space(&mut self) {
        if self.is_default() && self.space_check.as_ref().is_none_or(WorkerTask::is_finished) {
            let purger = Arc::clone(&self.purger);
            let work = if std::mem::take(&mut self.is_purge_due) { purge } else { make_room };
            // Without a thread this check is skipped.
            self.space_check = self.worker.start(move || work(&purger)).ok();
        }
    }

    pub(super) fn await_space_check(&mut self) {
        if let Some(task) = self.space_check.take() {
            task.wait();
        }
    }
}

/// Purges the files that the new snapshot supersedes. A failure only costs disk space until the next purge.
pub(super) fn purge(purger: &Mutex<Purger>) {
    match locked(purger).purge() {
        Ok(purged) => log::debug!(target: LOG_TARGET, "purge: removed {:?}", purged.removed),
        Err(error) => {
            log::error!(target: LOG_TARGET, "purge: {error}. It is tried again after the next snapshot.")
        }
    }
}

/// Removes old history early if the disk is nearly full.
pub(super) fn make_room(purger: &Mutex<Purger>) {
    match locked(purger).make_room() {
        Ok(removed) if removed.is_empty() => {}
        Ok(removed) => log::warn!(
            target: LOG_TARGET, "purge: the disk is nearly full, so old history was removed early: {removed:?}. The current data is not affected. \
             Free space there, or use a larger disk"
        ),
        Err(error) => {
            log::error!(target: LOG_TARGET, "purge: {error}. The disk is nearly full; free space there")
        }
    }
}
