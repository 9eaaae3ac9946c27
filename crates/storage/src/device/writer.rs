//! The log thread. It performs one blocking write at a time, while the pipeline continues.
//!
//! io_uring does not help on a disk with a write-back cache: a synchronous write must block, so the kernel
//! passes it to a worker, which may be bound to a busy CPU (see [`super::disk::Durability`]). This thread
//! runs on any free CPU. Waking it and being woken by it costs about 10 us of CPU time. So while the disk is
//! fast, the pipeline performs short writes itself ([`Writer::take_due`]).
//!
//! No wake-up is lost: the pipeline (1) sets `wake_wanted`, (2) fences, (3) reads `finished`; the writer (a)
//! sets `finished`, (b) fences, (c) reads `wake_wanted`. The thread that comes second sees the other's flag.

use super::disk::{Durability, EndedWrite, LogWrite};
use crate::log::segment::BLOCK_BYTES;
use std::{
    io,
    os::{fd::OwnedFd, unix::fs::FileExt},
    sync::{
        Arc, Condvar, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU16, Ordering, fence},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

/// A write that takes longer is slow. The pipeline must not block for slow writes, because its followers may
/// commit without this disk.
const FAST_WRITE: Duration = Duration::from_millis(2);

/// Replaces the plain `pwrite`, for a mapped or buffered log.
pub(super) trait BlockingWrite: std::fmt::Debug + Send {
    /// Returns the bytes written.
    fn write(&mut self, write: &LogWrite) -> io::Result<usize>;
}

/// A short write that the pipeline performs on its own thread.
#[derive(Debug)]
pub(crate) struct ShortWrite(LogWrite, Arc<Shared>);

impl ShortWrite {
    /// Writes, and waits until it is durable.
    pub(crate) fn perform(self) {
        self.1.perform(self.0);
    }
}

/// Passes the write between the pipeline and the log thread.
#[derive(Debug, Default)]
struct Handoff {
    submitted: Option<LogWrite>,
    ended: Option<EndedWrite>,
    /// A thread is blocked in [`Writer::wait`].
    is_awaited: bool,
    stops: bool,
}

#[derive(Debug)]
struct Shared {
    handoff: Mutex<Handoff>,
    submitted: Condvar,
    ended: Condvar,
    /// The write has completed.
    finished: AtomicBool,
    /// One bit for each of the last 16 writes, set if it was slow.
    slow_writes: AtomicU16,
    /// The pipeline may sleep, so the end of the write must signal its eventfd, `wake`.
    wake_wanted: AtomicBool,
    wake: Arc<OwnedFd>,
    /// For a mapped or buffered log. Only the thread that has the write locks it.
    custom_write: Option<Mutex<Box<dyn BlockingWrite>>>,
}

impl Shared {
    fn handoff(&self) -> MutexGuard<'_, Handoff> {
        self.handoff.lock().expect("no thread panics with this lock")
    }

    /// Waits for the next write. Returns `None` when the thread must stop.
    fn next(&self) -> Option<LogWrite> {
        let handoff = self
            .submitted
            .wait_while(self.handoff(), |handoff| handoff.submitted.is_none() && !handoff.stops);
        handoff.expect("no thread panics with this lock").submitted.take()
    }

    /// Performs a write, and passes its outcome to the pipeline.
    fn perform(&self, write: LogWrite) {
        let begun = Instant::now();
        let outcome = match &self.custom_write {
            Some(custom_write) => custom_write.lock().expect("no thread panics with this lock").write(&write),
            None => write_from(&write, 0),
        };
        let earlier = self.slow_writes.load(Ordering::Relaxed) << 1;
        self.slow_writes.store(earlier | u16::from(begun.elapsed() > FAST_WRITE), Ordering::Relaxed);
        {
            let mut handoff = self.handoff();
            handoff.ended = Some((write, outcome));
            self.finished.store(true, Ordering::Release);
            if handoff.is_awaited {
                self.ended.notify_one();
            }
        }
        fence(Ordering::SeqCst);
        self.send_wake();
    }

    fn send_wake(&self) {
        if self.wake_wanted.swap(false, Ordering::Relaxed) {
            signal(&self.wake);
        }
    }
}

/// The pipeline's side of the thread.
#[derive(Debug)]
pub(crate) struct Writer {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
    /// A short write that has not been started yet.
    due: Option<LogWrite>,
}

impl Writer {
    /// Starts the thread. [`Writer::wake_when_finished`] arms the eventfd `wake`.
    pub(super) fn start(
        wake: Arc<OwnedFd>,
        custom_write: Option<Box<dyn BlockingWrite>>,
    ) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            handoff: Mutex::default(),
            submitted: Condvar::new(),
            ended: Condvar::new(),
            finished: AtomicBool::new(false),
            slow_writes: AtomicU16::new(0),
            wake_wanted: AtomicBool::new(false),
            wake,
            custom_write: custom_write.map(Mutex::new),
        });
        let for_thread = Arc::clone(&shared);
        let run = move || {
            while let Some(write) = for_thread.next() {
                for_thread.perform(write);
            }
        };
        let thread = std::thread::Builder::new().name("log-writer".to_owned()).spawn(run)?;
        Ok(Self { shared, thread: Some(thread), due: None })
    }

    /// Whether the last writes were fast enough for the caller to wait for the next one. A single slow write
    /// happens on any shared disk, and says little about the next.
    pub(crate) fn is_fast(&self) -> bool {
        self.shared.slow_writes.load(Ordering::Relaxed).count_ones() <= 1
    }

    /// Passes a write to the log thread.
    pub(crate) fn submit(&mut self, write: LogWrite) {
        self.shared.handoff().submitted = Some(write);
        self.shared.submitted.notify_one();
    }

    /// Keeps a write for [`take_due`](Self::take_due).
    pub(crate) fn keep_for_caller(&mut self, write: LogWrite) {
        self.due = Some(write);
    }

    /// The write that was kept for the caller, which must perform it.
    pub(crate) fn take_due(&mut self) -> Option<ShortWrite> {
        Some(ShortWrite(self.due.take()?, Arc::clone(&self.shared)))
    }

    /// Returns the write if it has completed. Makes no system call while there is none.
    pub(crate) fn take(&mut self) -> Option<EndedWrite> {
        if !self.shared.finished.load(Ordering::Acquire) {
            return None;
        }
        self.shared.finished.store(false, Ordering::Relaxed);
        self.shared.handoff().ended.take()
    }

    /// Arranges for the eventfd to be signalled when the write completes, or now if it has. A signal may also
    /// come early, and the caller must then call this again.
    pub(crate) fn wake_when_finished(&self) {
        // The caller is about to perform the write itself, so it will not sleep.
        if self.due.is_some() {
            return;
        }
        self.shared.wake_wanted.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        if self.shared.finished.load(Ordering::Relaxed) {
            self.shared.send_wake();
        }
    }

    /// Waits until the write has completed. A write must be in flight.
    pub(crate) fn wait(&mut self) {
        if let Some(due) = self.take_due() {
            due.perform();
        }
        let waited = self.shared.ended.wait_while(self.shared.handoff(), |handoff| {
            handoff.is_awaited = handoff.ended.is_none();
            handoff.is_awaited
        });
        drop(waited.expect("no thread panics with this lock"));
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.shared.handoff().stops = true;
        self.shared.submitted.notify_all();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Wakes the thread that waits for `eventfd`. If its counter is saturated, the write fails but the thread
/// still wakes.
pub(crate) fn signal(eventfd: &OwnedFd) {
    let _ = rustix::io::write(eventfd, &1u64.to_ne_bytes());
}

/// Continues a write of which `done` bytes are written. Returns the total bytes written.
///
/// Nearly always one `pwrite`. A short write is continued because the next call returns the error code, which distinguishes a
/// full disk from a broken one.
pub(crate) fn write_from(write: &LogWrite, mut done: usize) -> io::Result<usize> {
    let file = &write.file.batches;
    loop {
        // O_DIRECT requires whole blocks.
        done -= done % BLOCK_BYTES;
        match file.write_at(&write.bytes()[done..], write.offset + done as u64) {
            Ok(written) if done + written == write.length => {
                if write.file.durability == Durability::Fsync {
                    file.sync_data()?;
                }
                return Ok(write.length);
            }
            Ok(written) if written < BLOCK_BYTES => return Ok(done + written),
            Ok(written) => done += written,
            // Nothing was written yet: this is no failure of the disk.
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        device::disk::{Directory, LogDirectory, SegmentFile},
        log::window::Half,
    };
    use std::{
        os::fd::AsFd,
        time::{Duration, Instant},
    };

    fn writer() -> (tempfile::TempDir, Arc<SegmentFile>, Writer, Arc<OwnedFd>) {
        let directory = tempfile::tempdir().unwrap();
        let mut logs = LogDirectory::open(directory.path(), Durability::Dsync).unwrap();
        let file = logs.create("prepared-1").unwrap();
        let wake = Arc::new(rustix::event::eventfd(0, rustix::event::EventfdFlags::empty()).unwrap());
        (directory, file, Writer::start(Arc::clone(&wake), None).unwrap(), wake)
    }

    fn sleep(wake: &OwnedFd) {
        let mut wait = [rustix::event::PollFd::new(wake, rustix::event::PollFlags::IN)];
        let limit = rustix::event::Timespec { tv_sec: 10, tv_nsec: 0 };
        assert_eq!(rustix::event::poll(&mut wait, Some(&limit)).unwrap(), 1, "nobody wakes the pipeline");
        rustix::io::read(wake.as_fd(), &mut [0; 8]).unwrap();
    }

    fn job(file: &Arc<SegmentFile>, offset: u64) -> LogWrite {
        LogWrite { file: Arc::clone(file), offset, half: Half::new(8192).unwrap(), length: 8192 }
    }

    /// Danger: the pipeline sleeps and is not woken when its write completes. The wake-up is armed before the
    /// completion in odd rounds, and after it in even ones.
    #[test]
    fn write_completion_wakes_the_waiter() {
        let (_directory, file, mut writer, wake) = writer();
        for round in 0..200 {
            writer.submit(job(&file, round * 8192));
            if round % 2 == 0 {
                writer.wait();
            }
            // A wake-up from the previous round may arrive late, so arm again if nothing has completed.
            let (job, outcome) = loop {
                writer.wake_when_finished();
                sleep(&wake);
                if let Some(done) = writer.take() {
                    break done;
                }
            };
            assert_eq!((outcome.unwrap(), job.offset), (8192, round * 8192));
            assert!(writer.take().is_none());
        }
    }

    /// Danger: one slow write makes the next 16 cost two more wake-ups each, or a slow disk blocks the
    /// pipeline.
    #[test]
    fn disk_counts_as_slow_from_its_second_slow_write() {
        #[derive(Debug)]
        struct SlowDisk;
        impl BlockingWrite for SlowDisk {
            fn write(&mut self, write: &LogWrite) -> io::Result<usize> {
                // Sleeps in place of the disk.
                std::thread::sleep(2 * FAST_WRITE);
                Ok(write.length)
            }
        }
        let (_directory, file, _, wake) = writer();
        let mut writer = Writer::start(wake, Some(Box::new(SlowDisk))).unwrap();
        for is_fast in [true, false] {
            writer.submit(job(&file, 0));
            writer.wait();
            assert!(writer.take().is_some());
            assert_eq!(writer.is_fast(), is_fast);
        }
    }

    /// Danger: an error of the disk is taken for a success.
    #[test]
    fn failed_write_returns_an_error() {
        let (_directory, file, mut writer, _wake) = writer();
        // No file has such an offset.
        writer.submit(job(&file, 1 << 63));
        writer.wait();
        assert_eq!(writer.take().unwrap().1.unwrap_err().raw_os_error(), Some(libc::EINVAL));
    }

    /// Danger: a server that stops hangs on its helper.
    #[test]
    fn the_thread_ends_with_its_owner() {
        let (_directory, file, mut writer, _wake) = writer();
        writer.submit(job(&file, 0));
        writer.wait();
        let started = Instant::now();
        drop(writer);
        assert!(started.elapsed() < Duration::from_secs(5));
    }
}
