//! The options for opening the log.

use super::{
    gauges::LogGauges,
    preparer::{SEGMENT_BYTES_FIRST, SEGMENT_BYTES_MIN},
    segment::BLOCK_BYTES,
};
use crate::device::disk::LogDirectory;
use std::{io, path::PathBuf, sync::Arc};
use zkfast_config::log_writes::LogWay;

/// The configuration of the transaction log. A *segment* is a preallocated log file.
#[derive(Clone, Debug)]
pub struct LogConfig {
    /// `dataLogDir/version-2`. Must exist.
    pub log_dir: PathBuf,
    /// `preAllocSize`: KiB of each segment (P8). Apache's default is 65536.
    pub prealloc_kib: u64,
    /// Whether segments start small and grow to `prealloc_kib` with use.
    pub grows: bool,
    /// `forceSync` (P11). Without it, writes keep their order, but are reported before they reach the disk.
    pub force_sync: bool,
    /// `txnLogSizeLimitInKb` (P12): a new file once this many KiB are in one.
    pub size_limit_kib: Option<u64>,
    /// `txnLogWriter`; `None` selects the method that suits the disk. Mapping installs a handler for SIGBUS.
    pub way: Option<LogWay>,
    /// The caller performs short writes and io_uring's system calls itself. It gets them from
    /// `TxnLog::take_due`, between `TxnLog::flush` and `TxnLog::poll`.
    pub writes_in_place: bool,
    /// The gauges in which the log publishes its current activity.
    pub gauges: Arc<LogGauges>,
}

impl LogConfig {
    /// Apache's defaults in `log_dir`.
    pub fn new(log_dir: impl Into<PathBuf>) -> Self {
        Self {
            log_dir: log_dir.into(),
            prealloc_kib: 65536,
            grows: false,
            force_sync: true,
            size_limit_kib: None,
            way: None,
            writes_in_place: false,
            gauges: Arc::default(),
        }
    }

    /// Bytes of the first segment, and of the largest.
    pub(crate) fn segment_bytes(&self, directory: &LogDirectory) -> io::Result<(u64, u64)> {
        // `preAllocSize` may be below the minimum. In Apache, 0 disables the preallocation.
        let largest = self.prealloc_kib.saturating_mul(1024);
        let largest = largest.next_multiple_of(BLOCK_BYTES as u64).max(SEGMENT_BYTES_MIN);
        if !self.grows {
            return Ok((largest, largest));
        }
        // Start with the size of the last log, which is large on a busy server.
        let last = directory.last_log_bytes()?.next_multiple_of(SEGMENT_BYTES_FIRST);
        Ok((last.clamp(SEGMENT_BYTES_FIRST, largest), largest))
    }
}
