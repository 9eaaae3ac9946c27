//! Keeps the file `neededLog` up to date, so that a start detects a lost log. The file has the first zxid of
//! the newest log that a recovery needs, or 0 if the snapshot suffices.
//!
//! The value changes with each new log, and when a snapshot has caught up with the log. No request waits for
//! the write, because the disk of the snapshots may be slow.

use super::log_writer::LogWriter;
use crate::{
    pipeline::options::LogDisk,
    runtime::{
        background::BackgroundTasks,
        worker::{Worker, WorkerTask},
    },
};
use std::{fs::File, io, path::Path};
use zkfast_storage::{DataDirs, data_dirs::sync_names, needed_log};
use zkfast_wire::Zxid;

pub(in crate::pipeline) struct NeededLog {
    dirs: DataDirs,
    worker: Worker,
    /// Only a sole voter needs the file. Another member detects a lost log by `committedZxid`.
    is_only_voter: bool,
    stored: Zxid,
    writer: Option<WorkerTask>,
}

impl NeededLog {
    pub(in crate::pipeline) fn new(dirs: DataDirs, tasks: BackgroundTasks, is_only_voter: bool) -> Self {
        let stored = needed_log::read(&dirs.snapshots);
        Self { dirs, worker: Worker::new("needed-log", tasks), is_only_voter, stored, writer: None }
    }

    pub(in crate::pipeline) const fn set_only_voter(&mut self, is_only_voter: bool) {
        self.is_only_voter = is_only_voter;
    }

    /// Starts a write if the value has changed, unless the last write is unfinished.
    #[inline]
    pub(in crate::pipeline) fn update<F: LogDisk>(&mut self, log: &mut LogWriter<F>, snapshot: Option<Zxid>) {
        let durable = log.durable();
        let needed = if !self.is_only_voter || snapshot >= Some(durable) {
            Zxid::ZERO
        } else {
            // A log is visible on disk once its first record is durable. A deleted log is still needed.
            let newest = log.files().spans.iter().rfind(|(first, _)| *first <= durable);
            newest.map_or(self.stored, |(first, _)| self.stored.max(*first))
        };
        if needed != self.stored && self.writer.as_ref().is_none_or(WorkerTask::is_finished) {
            self.start_write(needed);
        }
    }

    #[cold]
    fn start_write(&mut self, needed: Zxid) {
        self.stored = needed;
        let dirs = self.dirs.clone();
        let store = move || {
            if needed != Zxid::ZERO {
                // The log's own writes report a broken disk.
                let _ = flush_logs(&dirs, needed);
            }
            store_needed_log(&dirs.snapshots, needed);
        };
        self.writer = self.worker.start(store.clone()).ok();
        if self.writer.is_none() {
            store();
        }
    }

    pub(in crate::pipeline) fn await_write(&mut self) {
        if let Some(writer) = self.writer.take() {
            writer.wait();
        }
    }
}

/// Syncs the needed log, so that it survives a power failure like `neededLog` does, even with `forceSync=no`.
/// The previous log is synced first, or the failure could leave a gap between the two.
fn flush_logs(dirs: &DataDirs, needed: Zxid) -> io::Result<()> {
    let mut logs = dirs.logs()?;
    logs.retain(|log| log.zxid <= needed);
    // A purge may have removed the previous one.
    let mut files = logs[logs.len().saturating_sub(2)..].iter().flat_map(|log| File::open(&log.path));
    files.try_for_each(|file| file.sync_all())?;
    sync_names(&dirs.logs)
}

pub(crate) fn store_needed_log(directory: &Path, first: Zxid) {
    if let Err(error) = needed_log::write(directory, first) {
        log::warn!(
            "cannot write {}: {error}, so the next start may not detect a lost log. \
             Check that directory's free space and permissions",
            directory.join(needed_log::NAME).display()
        );
    }
}
