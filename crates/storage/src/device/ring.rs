//! Writes the log through io_uring, one write at a time. A completion wakes the pipeline.
//!
//! Used on the pipeline's thread. This module may use `unsafe`, because the kernel reads a write buffer
//! ([`Half`]) that Rust must not free or change meanwhile. Ownership guarantees that: the ring owns the
//! buffer until the write's completion, and dropping the ring waits for that completion.
//!
//! The ring has no setup flags. With COOP_TASKRUN or DEFER_TASKRUN, a completion appears only after a system
//! call, but a busy pipeline polls this ring from user space.

use super::{
    disk::{Durability, EndedWrite, LogWrite},
    writer::{signal, write_from},
};
use crate::log::{
    failure::{LogError, LogFailure},
    window::Half,
};
use io_uring::{IoUring, opcode, squeue, types};
use std::{
    io,
    os::fd::{AsRawFd, BorrowedFd, OwnedFd, RawFd},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

/// A write and its fsync.
const ENTRIES: u32 = 2;

/// The user data of the fsync.
const SYNC: u64 = 1;

/// The log's own ring.
pub(crate) struct Ring {
    shared: Arc<SharedRing>,
    wake: Arc<OwnedFd>,
    in_flight: Option<InFlightWrite>,
}

/// The state that a [`RingCall`] shares with the ring. Only the ring touches the queues.
struct SharedRing {
    ring: IoUring,
    /// A [`RingCall`] is under way. It holds the kernel's lock of the ring, so a second call would block too.
    is_called: AtomicBool,
    failure: OnceLock<LogFailure>,
}

impl SharedRing {
    /// Submits the queued entries, and waits for this number of `completions`.
    fn enter(&self, completions: usize) {
        let Err(error) = self.ring.submit_and_wait(completions) else { return };
        // After these errors, unsubmitted entries stay queued and are submitted by the next call.
        if !matches!(error.raw_os_error(), Some(libc::EINTR | libc::EAGAIN | libc::EBUSY)) {
            self.failure.get_or_init(|| ring_failure("submit", error));
        }
    }

    fn fail_if_failed(&self) -> Result<(), LogFailure> {
        self.failure.get().cloned().map_or(Ok(()), Err)
    }
}

/// The system call that starts the queued write. It does not wait for it, but may block in a file system that is frozen.
pub(crate) struct RingCall(Arc<SharedRing>);

impl RingCall {
    pub(crate) fn perform(self) {
        self.0.enter(0);
        self.0.is_called.store(false, Ordering::Release);
    }
}

/// A write in flight.
struct InFlightWrite {
    write: LogWrite,
    /// Result of the write: bytes, or an error number below 0.
    written: Option<i32>,
    /// Result of the fsync linked to it; 0 from the start if there is none.
    synced: Option<i32>,
}

impl InFlightWrite {
    fn is_complete(&self) -> bool {
        self.written.is_some() && self.synced.is_some()
    }

    /// The outcome of the write. A failed or short write cancels its fsync, so the write's result is checked
    /// first.
    fn end(self) -> EndedWrite {
        let (written, synced) = (self.written.expect("it is over"), self.synced.expect("it is over"));
        let was_not_started = |result: i32| matches!(-result, libc::ECANCELED | libc::EAGAIN | libc::EINTR);
        let outcome = match usize::try_from(written) {
            // The kernel had no worker for it, at a limit on threads for example. That is no error of the
            // disk.
            Err(_) if was_not_started(written) => write_from(&self.write, 0),
            Err(_) => Err(io::Error::from_raw_os_error(-written)),
            // Write the remainder to get the error code. Blocking this thread is acceptable: short writes occur only on a full
            // or broken disk.
            Ok(done) if done < self.write.length => write_from(&self.write, done),
            Ok(done) if was_not_started(synced) => self.write.file.batches.sync_data().map(|()| done),
            Ok(_) if synced < 0 => Err(io::Error::from_raw_os_error(-synced)),
            Ok(done) => Ok(done),
        };
        (self.write, outcome)
    }
}

impl Ring {
    /// Sets up the ring and registers the two write buffers. Each completion signals the eventfd `wake`.
    ///
    /// Where the memory cannot be registered (RLIMIT_MEMLOCK), unregistered writes are used, which are
    /// slightly slower.
    pub(crate) fn new(wake: Arc<OwnedFd>, halves: &mut [Half; 2]) -> io::Result<Self> {
        check_seccomp()?;
        let ring = IoUring::new(ENTRIES)?;
        // This feature was added together with plain writes, in Linux 5.6.
        if !ring.params().is_feature_rw_cur_pos() {
            return Err(io::ErrorKind::Unsupported.into());
        }
        ring.submitter().register_eventfd(wake.as_raw_fd())?;
        // A sandbox may forbid this call alone.
        ring.submit()?;
        let vectors = halves.each_ref().map(|half| libc::iovec {
            iov_base: half.memory().as_ptr().cast_mut().cast(),
            iov_len: half.memory().len(),
        });
        // SAFETY: the kernel pins these pages, so they stay valid even if a half is dropped; they are addressed only
        // through the index stored in the half that owns the memory, while the ring owns that half.
        if unsafe { ring.submitter().register_buffers(&vectors) }.is_ok() {
            for (half, index) in halves.iter_mut().zip(0..) {
                half.registered = Some(index);
            }
        }
        let shared =
            Arc::new(SharedRing { ring, is_called: AtomicBool::new(false), failure: OnceLock::new() });
        Ok(Self { shared, wake, in_flight: None })
    }

    fn queued(&mut self) -> squeue::SubmissionQueue<'_> {
        // SAFETY: no other view of this queue exists: it is made here alone, and borrows the ring exclusively.
        unsafe { self.shared.ring.submission_shared() }
    }

    /// Queues a write for the next [`RingCall`].
    pub(crate) fn queue(&mut self, write: LogWrite) -> Result<(), LogFailure> {
        let bytes = u32::try_from(write.length)
            .map_err(|_| ring_failure("write more than 4 GiB at once", io::ErrorKind::FileTooLarge.into()))?;
        let (file, memory) = (types::Fd(write.file.batches.as_raw_fd()), write.bytes().as_ptr());
        let entry = match write.half.registered {
            Some(index) => opcode::WriteFixed::new(file, memory, bytes, index).offset(write.offset).build(),
            None => opcode::Write::new(file, memory, bytes).offset(write.offset).build(),
        };
        let is_linked = write.file.durability == Durability::Fsync;
        let entries: &[squeue::Entry] =
            if is_linked { &[entry.flags(squeue::Flags::IO_LINK), flush_entry(&write)] } else { &[entry] };
        self.push(InFlightWrite { write, written: None, synced: (!is_linked).then_some(0) }, entries);
        Ok(())
    }

    /// Queues only the flush of a write that is in the page cache already.
    pub(crate) fn queue_flush(&mut self, write: LogWrite) {
        let (entry, written) = (flush_entry(&write), i32::try_from(write.length).unwrap_or(i32::MAX));
        self.push(InFlightWrite { write, written: Some(written), synced: None }, &[entry]);
    }

    pub(crate) const fn is_busy(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Queues the `entries` of this write.
    fn push(&mut self, write: InFlightWrite, entries: &[squeue::Entry]) {
        assert!(self.in_flight.is_none(), "the kernel may be reading the last write");
        self.in_flight = Some(write);
        // SAFETY: the entries name a half and a file that `in_flight` owns until their completions were seen; `Drop` waits for them.
        let pushed = unsafe { self.queued().push_multiple(entries) };
        assert!(pushed.is_ok(), "all that may be in flight fits into {ENTRIES} entries");
    }

    /// The system call that submits the queued entries, if there are any. The caller must perform it.
    pub(crate) fn take_due(&mut self) -> Option<RingCall> {
        let is_due = !self.queued().is_empty() && !self.shared.is_called.swap(true, Ordering::Acquire);
        is_due.then(|| RingCall(Arc::clone(&self.shared)))
    }

    /// Drains the completion queue into `in_flight`.
    fn reap(&mut self) {
        // SAFETY: no other view of this queue exists: it is made here alone, while the ring is borrowed exclusively.
        for completion in unsafe { self.shared.ring.completion_shared() } {
            let pending = self.in_flight.as_mut().expect("a completion belongs to a write in flight");
            let result =
                if completion.user_data() == SYNC { &mut pending.synced } else { &mut pending.written };
            assert!(result.replace(completion.result()).is_none());
        }
    }

    /// Returns the write if it has completed.
    pub(crate) fn take(&mut self) -> Result<Option<EndedWrite>, LogFailure> {
        self.shared.fail_if_failed()?;
        self.reap();
        Ok(self.in_flight.take_if(|pending| pending.is_complete()).map(InFlightWrite::end))
    }

    /// Signals the eventfd if the write has already completed. The kernel's own signal may have been consumed
    /// while the pipeline polled its sockets.
    pub(crate) fn wake_when_finished(&mut self) {
        self.reap();
        if self.in_flight.as_ref().is_some_and(InFlightWrite::is_complete) {
            signal(&self.wake);
        }
    }

    /// Waits until the write has completed.
    pub(crate) fn wait(&mut self) -> Result<(), LogFailure> {
        loop {
            self.reap();
            if self.in_flight.as_ref().is_none_or(InFlightWrite::is_complete) {
                return Ok(());
            }
            self.shared.enter(1);
            self.shared.fail_if_failed()?;
        }
    }
}

fn flush_entry(write: &LogWrite) -> squeue::Entry {
    let file = types::Fd(write.file.batches.as_raw_fd());
    opcode::Fsync::new(file).flags(types::FsyncFlags::DATASYNC).build().user_data(SYNC)
}

impl Drop for Ring {
    fn drop(&mut self) {
        if self.wait().is_err() {
            // The kernel may still be reading: leak the memory rather than let something else be written from it.
            std::mem::forget(self.in_flight.take());
        }
    }
}

/// Checks that this process survives io_uring's system calls. A seccomp filter may kill the caller, so a child process tries them.
///
/// # Errors
/// EPERM if it would not, or if that cannot be determined.
pub fn check_seccomp() -> io::Result<()> {
    static IS_SAFE: OnceLock<bool> = OnceLock::new();
    let is_filtered =
        || zkfast_procfs::Fields::read("/proc/self/status").is_ok_and(|own| own.number("Seccomp") == Some(2));
    let is_safe = *IS_SAFE.get_or_init(|| !is_filtered() || child_survives_calls());
    if is_safe { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::EPERM)) }
}

fn child_survives_calls() -> bool {
    let mut status = -1;
    // SAFETY: the child only makes system calls, so it needs no lock of another thread. The kernel rejects their arguments.
    unsafe {
        let child = libc::fork();
        if child == 0 {
            libc::prctl(libc::PR_SET_DUMPABLE, 0usize);
            for call in [libc::SYS_io_uring_setup, libc::SYS_io_uring_enter, libc::SYS_io_uring_register] {
                libc::syscall(call, -1isize, 0usize, 0usize, 0usize, 0usize, 0usize);
            }
            libc::_exit(0);
        }
        child > 0 && libc::waitpid(child, &mut status, 0) == child && status == 0
    }
}

/// Duplicates the pipeline's eventfd for the log.
pub(crate) fn duplicate(wake: RawFd) -> Result<Arc<OwnedFd>, LogError> {
    // SAFETY: the caller owns `wake` and keeps it open during this call; it is duplicated before we return.
    let wake = unsafe { BorrowedFd::borrow_raw(wake) }.try_clone_to_owned();
    Ok(Arc::new(wake.map_err(|source| LogError::Wake { source })?))
}

fn ring_failure(action: &'static str, source: io::Error) -> LogFailure {
    LogFailure::Ring { action, source: Arc::new(source) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device::disk::{Directory, LogDirectory};

    /// Danger: a limit on threads ends the server; or a disk error is retried, and the retry hides it.
    #[test]
    fn unstarted_write_is_retried_and_failed_write_is_not() {
        let check = |written, synced, expected, file_bytes| {
            let home = tempfile::tempdir().unwrap();
            let file = LogDirectory::open(home.path(), Durability::Fsync).unwrap().create("a").unwrap();
            let write = LogWrite { file, offset: 0, half: Half::new(4096).unwrap(), length: 4096 };
            let (write, outcome) =
                InFlightWrite { write, written: Some(written), synced: Some(synced) }.end();
            assert_eq!((outcome.ok(), write.file.batches.metadata().unwrap().len()), (expected, file_bytes));
        };
        check(-libc::ECANCELED, -libc::ECANCELED, Some(4096), 4096);
        check(4096, -libc::ECANCELED, Some(4096), 0);
        check(-libc::EIO, -libc::ECANCELED, None, 0);
        check(4096, -libc::EIO, None, 0);
    }
}
