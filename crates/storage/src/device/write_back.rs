//! Flushes a buffered or mapped log in the background, where no write waits for a flush (`forceSync=no`).
//!
//! The kernel would keep the pages for 30 s, and only a flush reports that it could not write them.

use super::{
    disk::{LogWrite, SegmentFile},
    writer::{BlockingWrite, write_from},
};
use std::{
    io,
    sync::{Arc, Mutex, MutexGuard},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

/// The pause between two flushes.
const INTERVAL: Duration = Duration::from_secs(1);

/// A flush that takes longer is logged. No write waits for it, so nothing else shows that the disk hangs.
const HUNG_FLUSH: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
struct UnflushedFiles {
    /// The files that were written since their last flush, oldest first.
    files: Vec<Arc<SegmentFile>>,
    /// When the running flush began. `None` once the warning about it has been logged.
    flushing_since: Option<Instant>,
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
        let for_thread = Arc::clone(&pending);
        let thread = thread::Builder::new().name("log-flusher".to_owned()).spawn(move || run(&for_thread))?;
        Ok(Self { pending, thread: Some(thread) })
    }

    /// Schedules a flush of `file`.
    ///
    /// # Errors
    /// If an earlier flush has failed. That is fatal even on a full disk, because the kernel has dropped the
    /// pages of that flush.
    pub(super) fn note_written(&self, file: &Arc<SegmentFile>) -> io::Result<()> {
        let mut pending = lock(&self.pending);
        if let Some(error) = &pending.failure {
            return Err(io::Error::other(format!("an earlier flush has failed: {error}")));
        }
        if let Some(since) = pending.flushing_since.take_if(|since| since.elapsed() > HUNG_FLUSH) {
            log::warn!(
                "a flush of the transaction log has not ended after {} s. With forceSync=no, writes are still \
                 acknowledged, and a crash of the machine would lose them. Check the disk of dataLogDir",
                since.elapsed().as_secs()
            );
        }
        if !pending.files.last().is_some_and(|last| Arc::ptr_eq(last, file)) {
            pending.files.push(Arc::clone(file));
            // Flush at once after a change of file, so that a power cut leaves no gap between two files.
            if let (2.., Some(thread)) = (pending.files.len(), &self.thread) {
                thread.thread().unpark();
            }
        }
        Ok(())
    }
}

/// A plain write into the page cache, which the thread flushes later.
impl BlockingWrite for WriteBack {
    fn write(&mut self, write: &LogWrite) -> io::Result<usize> {
        let written = write_from(write, 0)?;
        // Schedule the flush only after the write, or the flush could miss these bytes.
        self.note_written(&write.file)?;
        Ok(written)
    }
}

fn run(pending: &Mutex<UnflushedFiles>) {
    loop {
        thread::park_timeout(INTERVAL);
        let stops = lock(pending).stops;
        let files = std::mem::take(&mut lock(pending).files);
        lock(pending).flushing_since = Some(Instant::now());
        if let Err(error) = files.iter().try_for_each(|file| file.batches.sync_data()) {
            lock(pending).failure = Some(error);
        }
        lock(pending).flushing_since = None;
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device::disk::{Directory, Durability, LogDirectory};

    /// Danger: a hung disk goes unreported, or is reported for each write.
    #[test]
    fn next_write_reports_a_flush_that_hangs() {
        let home = tempfile::tempdir().unwrap();
        let file = LogDirectory::open(home.path(), Durability::None).unwrap().create("log").unwrap();
        let write_back = WriteBack { pending: Arc::default(), thread: None };
        for (age, is_reported) in [(Duration::ZERO, false), (2 * HUNG_FLUSH, true)] {
            lock(&write_back.pending).flushing_since = Some(Instant::now() - age);
            write_back.note_written(&file).unwrap();
            assert_eq!(lock(&write_back.pending).flushing_since.is_none(), is_reported);
        }
    }
}
