//! Chooses how the log is written to a real disk when the log is opened, and performs those writes.
//!
//! | device | pipeline | who writes |
//! |---|---|---|
//! | tmpfs | has its own thread | threads, as below |
//! | any, with `forceSync=no` | has its own thread | threads, into the page cache |
//! | writes through, or has FUA | any | the ring, with O_DSYNC |
//! | any other | has its own thread | threads; short writes the pipeline itself, while the disk is fast |
//! | any other | shares it with clients | the ring, with a linked fsync |
//!
//! "The ring" is the log's io_uring instance. Threads perform the writes if io_uring is unavailable, or if a
//! seccomp filter forbids it. `txnLogWriter` can force each method. The reasons are in
//! docs/internals/design-decisions.md, "Log writes".

pub mod disk;
#[allow(unsafe_code)]
pub mod map;
mod mapped;
#[allow(unsafe_code)]
pub mod ring;
pub(crate) mod space;
mod write_back;
#[allow(unsafe_code)]
mod write_map;
pub(crate) mod writer;

use crate::log::{
    failure::{LogError, LogFailure},
    log_config::LogConfig,
    window::Half,
};
use disk::{Durability, EndedWrite, Flusher, LogWrite, SegmentFile, copies_on_write, writes_through};
use mapped::{AfterCopy, Copier, MappedWriter};
use ring::{Ring, RingCall, duplicate};
use space::is_in_memory;
use std::{
    fmt, io,
    os::fd::{OwnedFd, RawFd},
    sync::Arc,
};
use write_back::WriteBack;
use writer::{ShortWrite, Writer, signal};
use zkfast_config::log_writes::LogWay;

/// A pipeline with its own thread performs a write of up to this size (about 80 records of 200 bytes) itself,
/// instead of waking the log thread. A longer write means that many requests are queued, which the pipeline
/// can handle meanwhile.
pub const IN_PLACE_BYTES_MAX: usize = 16 * 1024;

/// Performs the writes of a log. Its `Display` output describes the write method.
pub struct LogDevice {
    engine: Engine,
    /// The engine has a write in flight, or one that has ended and was not returned yet.
    is_busy: bool,
    /// The write of a mapped log that `wait` has completed, until `finished` returns it.
    completed_in_wait: Option<EndedWrite>,
    /// The caller performs short writes and io_uring's system calls, which it gets from [`Self::take_due`].
    is_in_place: bool,
    /// Whether the batches stay in the page cache until a background flush.
    pub(crate) is_buffered: bool,
    /// Why io_uring is unavailable, although it would suit this disk.
    ring_error: Option<io::Error>,
    /// A duplicate of the pipeline's eventfd.
    pub(crate) wake: Arc<OwnedFd>,
    pub(crate) durability: Durability,
}

enum Engine {
    Ring(Ring),
    Threads(Writer),
    Mapped(MappedWriter),
}

/// A system call that may block. The log leaves it to the pipeline's thread, which makes it at a point where
/// the standby thread can take over.
#[must_use = "the log waits for it"]
pub struct DueWrite(Due);

enum Due {
    Call(RingCall),
    Write(ShortWrite),
}

impl DueWrite {
    /// Takes 0.1 ms, or as long as the disk hangs. The log may be used by another thread meanwhile.
    pub fn perform(self) {
        match self.0 {
            Due::Call(call) => call.perform(),
            Due::Write(write) => write.perform(),
        }
    }
}

/// Chooses the write method by the table in this file's header.
fn choose_method(config: &LogConfig, writes_through: bool) -> LogWay {
    let suits_ring = writes_through && config.force_sync || !config.writes_in_place;
    config.way.unwrap_or(if suits_ring { LogWay::Ring } else { LogWay::Threads })
}

/// Whether `txnLogWriter=auto` leaves the batches in the page cache. A tmpfs has nothing to write back.
fn suits_buffering(config: &LogConfig) -> bool {
    let is_auto = config.way.is_none();
    is_auto && config.writes_in_place && !config.force_sync && !is_in_memory(&config.log_dir)
}

/// Before Linux 6.7, a page fault that waits for a hung disk blocks every thread that maps memory.
fn faults_lock_only_their_mapping() -> bool {
    let release = rustix::system::uname().release().to_string_lossy().into_owned();
    let numbers = release.split(|letter: char| !letter.is_ascii_digit()).map_while(|text| text.parse().ok());
    numbers.take(2).cmp([6_u32, 7]).is_ge()
}

fn no_thread(source: io::Error) -> LogError {
    LogError::Helper { source }
}

impl LogDevice {
    /// Sets up the write method that suits the log's disk. `wake` is the pipeline's eventfd, and is
    /// duplicated. `halves` are the log's two write buffers.
    ///
    /// # Errors
    /// If a thread or a file descriptor is unavailable, or io_uring is although `txnLogWriter` requires it.
    pub fn open(config: &LogConfig, wake: RawFd, halves: &mut [Half; 2]) -> Result<Self, LogError> {
        if config.way == Some(LogWay::Mapped) {
            return Self::open_mapped(config, wake, halves);
        }
        let wake = duplicate(wake)?;
        if suits_buffering(config) {
            let write_back = Box::new(WriteBack::start().map_err(no_thread)?);
            let engine =
                Engine::Threads(Writer::start(Arc::clone(&wake), Some(write_back)).map_err(no_thread)?);
            return Ok(Self { is_buffered: true, ..Self::new(engine, config, wake, Durability::None) });
        }
        let writes_through = writes_through(&config.log_dir);
        let way = choose_method(config, writes_through);
        let (engine, ring_error) = match (way == LogWay::Ring).then(|| Ring::new(Arc::clone(&wake), halves)) {
            Some(Ok(ring)) => (Engine::Ring(ring), None),
            Some(Err(source)) if config.way.is_some() => return Err(LogError::Ring { source }),
            refused => {
                let writer = Writer::start(Arc::clone(&wake), None).map_err(no_thread)?;
                (Engine::Threads(writer), refused.and_then(Result::err))
            }
        };
        let durability = match engine {
            _ if !config.force_sync => Durability::None,
            Engine::Ring(_) if !writes_through => Durability::Fsync,
            // A thread, or a device that writes through, needs no kernel worker for O_DSYNC.
            _ => Durability::Dsync,
        };
        Ok(Self { ring_error, ..Self::new(engine, config, wake, durability) })
    }

    /// As [`Self::open`], for `txnLogWriter=mmap`.
    fn open_mapped(config: &LogConfig, wake: RawFd, halves: &mut [Half; 2]) -> Result<Self, LogError> {
        // On a full btrfs, each page fault waits for a commit of the file system.
        let enabled = match copies_on_write(&config.log_dir) {
            true => Err(io::Error::other("its file system copies on write")),
            false => write_map::enable(),
        };
        if let Err(error) = enabled {
            log::info!("the transaction log is not mapped, because {error}");
            return Self::open(&LogConfig { way: None, ..config.clone() }, wake, halves);
        }
        let wake = duplicate(wake)?;
        let is_in_memory = is_in_memory(&config.log_dir);
        if !is_in_memory && !faults_lock_only_their_mapping() {
            log::warn!(
                "with txnLogWriter=mmap before Linux 6.7, a hung disk can pause the whole server. No data is \
                 affected. Remove that setting, or upgrade the kernel"
            );
        }
        let (after, flushes, ring_error) = if is_in_memory {
            (AfterCopy::StayInMemory, None, None)
        } else if !config.force_sync {
            (AfterCopy::WriteBack(WriteBack::start().map_err(no_thread)?), None, None)
        } else {
            match Ring::new(Arc::clone(&wake), halves) {
                Ok(ring) => (AfterCopy::LeaveToRing, Some(ring), None),
                Err(error) => (AfterCopy::Flush, None, Some(error)),
            }
        };
        let copies =
            Writer::start(Arc::clone(&wake), Some(Box::new(Copier::new(after)))).map_err(no_thread)?;
        let engine = Engine::Mapped(MappedWriter { copies, flushes });
        let durability = if config.force_sync { Durability::Dsync } else { Durability::None };
        Ok(Self { ring_error, ..Self::new(engine, config, wake, durability) })
    }

    fn new(engine: Engine, config: &LogConfig, wake: Arc<OwnedFd>, durability: Durability) -> Self {
        let is_in_place = config.writes_in_place;
        Self {
            engine,
            is_busy: false,
            completed_in_wait: None,
            is_in_place,
            is_buffered: false,
            ring_error: None,
            wake,
            durability,
        }
    }

    pub(crate) const fn is_mapped(&self) -> bool {
        matches!(self.engine, Engine::Mapped(_))
    }

    /// The system call that the caller must perform, if there is one.
    pub fn take_due(&mut self) -> Option<DueWrite> {
        let due = match &mut self.engine {
            Engine::Ring(ring) => ring.take_due().map(Due::Call),
            Engine::Threads(writer) => writer.take_due().map(Due::Write),
            Engine::Mapped(mapped) => mapped.take_due(),
        };
        due.map(DueWrite)
    }

    /// Performs the pending system call now, unless the caller takes it with [`Self::take_due`].
    fn perform_due(&mut self) {
        if !self.is_in_place
            && let Some(due) = self.take_due()
        {
            due.perform();
        }
    }
}

impl fmt::Display for LogDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match &self.engine {
            Engine::Ring(_) => "io_uring",
            Engine::Threads(_) if self.is_buffered => "buffered threads",
            Engine::Threads(_) => "threads",
            Engine::Mapped(MappedWriter { flushes: Some(_), .. }) => "mmap and io_uring",
            Engine::Mapped(_) => "mmap",
        })?;
        if let Some(why) = &self.ring_error {
            write!(f, " (no io_uring: {})", why.kind())?;
        }
        write!(f, " with 1 write in flight")
    }
}

impl fmt::Debug for LogDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Flusher for LogDevice {
    type File = Arc<SegmentFile>;

    fn start(&mut self, write: LogWrite) -> Result<(), LogFailure> {
        assert!(!self.is_busy, "the log has one write in flight");
        let is_in_place = self.is_in_place && write.length <= IN_PLACE_BYTES_MAX;
        match &mut self.engine {
            Engine::Ring(ring) => ring.queue(write)?,
            Engine::Threads(writer) | Engine::Mapped(MappedWriter { copies: writer, .. }) => {
                match is_in_place && writer.is_fast() {
                    true => writer.keep_for_caller(write),
                    false => writer.submit(write),
                }
            }
        }
        self.is_busy = true;
        self.perform_due();
        Ok(())
    }

    fn finished(&mut self) -> Result<Option<EndedWrite>, LogFailure> {
        let ended = match &mut self.engine {
            Engine::Ring(ring) => ring.take()?,
            Engine::Threads(writer) => writer.take(),
            Engine::Mapped(mapped) => mapped.take()?,
        };
        // Submit the flush of a copy, or a write that the kernel did not accept earlier.
        self.perform_due();
        self.is_busy &= ended.is_none();
        Ok(ended.or_else(|| self.completed_in_wait.take()))
    }

    fn wake_when_finished(&mut self) {
        match &mut self.engine {
            _ if self.completed_in_wait.is_some() => signal(&self.wake),
            Engine::Ring(ring) => ring.wake_when_finished(),
            Engine::Threads(writer) => writer.wake_when_finished(),
            Engine::Mapped(mapped) => mapped.wake_when_finished(),
        }
    }

    fn wait(&mut self) -> Result<(), LogFailure> {
        match &mut self.engine {
            _ if !self.is_busy => {}
            Engine::Ring(ring) => ring.wait()?,
            Engine::Threads(writer) => writer.wait(),
            Engine::Mapped(mapped) => {
                self.completed_in_wait = Some(mapped.finish()?);
                self.is_busy = false;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: the chosen write method is slow on this disk.
    #[test]
    fn write_method_suits_the_disk() {
        let check = |writes_through, writes_in_place, expected| {
            let config = LogConfig { writes_in_place, ..LogConfig::new("") };
            assert_eq!(choose_method(&config, writes_through), expected);
        };
        check(true, true, LogWay::Ring);
        check(false, true, LogWay::Threads);
        check(false, false, LogWay::Ring);
    }
}
