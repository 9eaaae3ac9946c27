//! Keeps the file `neededLog` up to date, so that a start detects a lost log.
//!
//! The value changes with each new log, and when a snapshot has caught up with the log. No request waits for
//! the write, because the disk of the snapshots may be slow.

use super::log_writer::LogWriter;
use crate::{
    pipeline::options::LogDisk,
    runtime::background::{BackgroundTask, BackgroundTasks},
};
use std::path::{Path, PathBuf};
use zkfast_storage::needed_log;
use zkfast_wire::Zxid;

/// The stored value, and the thread that writes it.
pub(in crate::pipeline) struct NeededLog {
    directory: PathBuf,
    tasks: BackgroundTasks,
    /// A member with other voters detects a lost log by `committedZxid`, and is refilled.
    is_only_voter: bool,
    stored: Zxid,
    writer: Option<BackgroundTask>,
}

impl NeededLog {
    pub(in crate::pipeline) fn new(directory: PathBuf, tasks: BackgroundTasks, is_only_voter: bool) -> Self {
        Self { stored: needed_log::read(&directory), directory, tasks, is_only_voter, writer: None }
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
            // A file has its name once its first record is durable. A deleted file is still needed.
            let newest = log.files().spans.iter().rfind(|(first, _)| *first <= durable);
            newest.map_or(self.stored, |(first, _)| self.stored.max(*first))
        };
        if needed != self.stored && self.writer.as_ref().is_none_or(BackgroundTask::is_finished) {
            self.start_write(needed);
        }
    }

    #[cold]
    fn start_write(&mut self, needed: Zxid) {
        self.stored = needed;
        let directory = self.directory.clone();
        self.writer = self.tasks.start("needed-log", move || store_needed_log(&directory, needed)).ok();
        if self.writer.is_none() {
            store_needed_log(&self.directory, needed);
        }
    }

    pub(in crate::pipeline) fn await_write(&mut self) {
        if let Some(writer) = self.writer.take() {
            // The thread logs its own errors.
            let _ = writer.join();
        }
    }
}

/// Writes the file, and logs a failure.
pub(crate) fn store_needed_log(directory: &Path, first: Zxid) {
    if let Err(error) = needed_log::write(directory, first) {
        log::warn!(
            "cannot write {}: {error}. No data is affected, but the next start may not detect a lost log. \
             Check that directory's free space and permissions",
            directory.join(needed_log::NAME).display()
        );
    }
}
