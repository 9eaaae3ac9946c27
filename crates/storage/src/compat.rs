//! Public names of earlier releases that have moved or were renamed. Nothing in the project uses them.

use crate::{
    LogConfig, LogDevice, LogError, LogFailure, Reserve, TxnLog,
    device::disk::{Durability, EndedWrite, Flusher, LogDirectory, LogWrite, SegmentFile, writes_through},
    log::window::Half,
};
use std::{
    fs::File,
    io,
    os::fd::{AsRawFd, OwnedFd, RawFd},
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};
use zkfast_config::log_writes::LogWay;

#[doc(hidden)]
#[deprecated = "only `txnLogWriter=mmap` maps the log"]
pub const fn suits_mapping(_config: &LogConfig) -> bool {
    false
}

#[doc(hidden)]
impl Durability {
    #[deprecated = "`LogDevice` chooses how the log is written"]
    pub fn of_device(directory: &File) -> Self {
        let path = format!("/proc/self/fd/{}", directory.as_raw_fd());
        if writes_through(Path::new(&path)) { Self::Dsync } else { Self::Fsync }
    }
}

#[doc(hidden)]
impl LogDirectory {
    #[deprecated = "prepared segments are removed when the directory is opened"]
    pub fn remove_prepared(&mut self) -> io::Result<()> {
        self.remove_prepared_segments()
    }
}

#[doc(hidden)]
impl<F: Flusher> TxnLog<F> {
    #[deprecated = "has no effect: the log has 1 write in flight"]
    pub fn allow(&mut self, _overlap: Overlap) -> io::Result<()> {
        Ok(())
    }

    /// Whether the disk has no space for the next segment. Blocks for up to 2 s until that is known.
    #[deprecated = "use `reserve`, which does not block"]
    #[must_use]
    pub fn await_reserve(&mut self, transaction_bytes: usize) -> bool {
        let deadline = Instant::now() + Duration::from_secs(2);
        loop {
            match self.reserve(transaction_bytes) {
                Reserve::Unknown if Instant::now() < deadline => {
                    std::thread::sleep(Duration::from_micros(200))
                }
                reserve => return reserve == Reserve::Short,
            }
        }
    }
}

/// The argument of `TxnLog::allow`.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct Overlap {
    pub in_flight_max: usize,
    pub from_bytes: u64,
}

impl Overlap {
    /// One batch at a time.
    pub const NONE: Self = Self { in_flight_max: 1, from_bytes: 0 };
}

/// `zkfast::storage::ring::Ring`: a [`LogDevice`] with a fixed writer and 1 write in flight.
#[derive(Debug)]
pub struct ReleasedRing(LogDevice);

impl ReleasedRing {
    /// Writes through io_uring.
    pub fn new(wake: RawFd, halves: &mut [Half; 2]) -> Result<Self, LogError> {
        Self::open(LogWay::Ring, wake, halves)
    }

    /// Writes without io_uring.
    pub fn in_place(wake: RawFd) -> Result<Self, LogError> {
        // Only io_uring registers the buffers.
        let unused = || Half::untouched(Half::bytes_for(0)).map_err(|source| LogError::Helper { source });
        Self::open(LogWay::Threads, wake, &mut [unused()?, unused()?])
    }

    fn open(way: LogWay, wake: RawFd, halves: &mut [Half; 2]) -> Result<Self, LogError> {
        LogDevice::open(
            &LogConfig { way: Some(way), writes_in_place: false, ..LogConfig::new("") },
            wake,
            halves,
        )
        .map(Self)
    }

    /// The eventfd that a finished write signals.
    pub fn wake_event(&self) -> Arc<OwnedFd> {
        Arc::clone(&self.0.wake)
    }
}

impl Flusher for ReleasedRing {
    type File = Arc<SegmentFile>;

    fn start(&mut self, write: LogWrite) -> Result<(), LogFailure> {
        self.0.start(write)
    }

    fn finished(&mut self) -> Result<Option<EndedWrite>, LogFailure> {
        self.0.finished()
    }

    fn wake_when_finished(&mut self) {
        self.0.wake_when_finished();
    }

    fn wait(&mut self) -> Result<(), LogFailure> {
        self.0.wait()
    }
}
