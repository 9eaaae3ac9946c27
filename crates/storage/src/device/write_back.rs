//! Flushes a mapped log in the background, where no write waits for a flush (`forceSync=no`).
//!
//! The kernel would keep the pages for 30 s, and only a flush reports that it could not write them.

use super::disk::SegmentFile;
use std::{
    io,
    sync::{Arc, Mutex, MutexGuard},
    thread::{self, JoinHandle},
    time::Duration,
};

/// The pause between two flushes.
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
struct UnflushedFiles {
    /// The files that were written since their last flush, oldest first.
    files: Vec<Arc<SegmentFile>>,
    failure: Option<io::Error>,
    stops: bool,
}

/// The thread that flushes.
#[derive(Debug)]
pub(super) struct WriteBack {
    pending: Arc<Mutex<UnflushedFiles>>,
    thread: Option<JoinHandle<()>>,
}

fn lock(pending: &Mutex<UnflushedFiles>) -> MutexGuard<'_, UnflushedFiles> {
    pending.lock().expect("no thread panics with this lock")
}

impl WriteBack {
    pub(super) fn start() -> io::Result<Self> {
        let pending = Arc::default();
        let of_thread = Arc::clone(&pending);
        let thread = thread::Builder::new().name("log-flusher".to_owned()).spawn(move || run(&of_thread))?;
        Ok(Self { pending, thread: Some(thread) })
    }

    /// Has `file` flushed soon.
    ///
    /// # Errors
    /// If an earlier flush has failed. That is fatal even on a full disk, because its batches are gone.
    pub(super) fn note_written(&self, file: &Arc<SegmentFile>) -> io::Result<()> {
        let mut pending = lock(&self.pending);
        if let Some(error) = &pending.failure {
            return Err(io::Error::other(format!("an earlier flush has failed: {error}")));
        }
        if !pending.files.last().is_some_and(|last| Arc::ptr_eq(last, file)) {
            pending.files.push(Arc::clone(file));
            // A power cut should not leave a gap between two files.
            if let (2.., Some(thread)) = (pending.files.len(), &self.thread) {
                thread.thread().unpark();
            }
        }
        Ok(())
    }
}

fn run(pending: &Mutex<UnflushedFiles>) {
    loop {
        thread::park_timeout(INTERVAL);
        let stops = lock(pending).stops;
        let files = std::mem::take(&mut lock(pending).files);
        if let Err(error) = files.iter().try_for_each(|file| file.batches.sync_data()) {
            lock(pending).failure = Some(error);
        }
        if stops {
            return;
        }
    }
}

impl Drop for WriteBack {
    fn drop(&mut self) {
        lock(&self.pending).stops = true;
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            let _ = thread.join();
        }
    }
}
