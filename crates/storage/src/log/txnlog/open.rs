//! Opens a log on a real disk: selects the device, creates the first segment (a preallocated log file) and
//! starts the helper thread.

use super::TxnLog;
use crate::{
    device::{
        DueWrite, LogDevice,
        disk::{Durability, LogDirectory},
    },
    log::{
        failure::LogError,
        log_config::LogConfig,
        preparer::{Preparer, REQUESTS_MAX, Shared},
        segment::BLOCK_BYTES,
        window::{HALF_BYTES, Half},
    },
};
use std::{
    io,
    os::fd::RawFd,
    sync::{Arc, mpsc::sync_channel},
};
use zkfast_config::log_writes::LogWay;
use zkfast_wire::Zxid;

/// This much of the first segment is zero-filled at startup. The helper prepares a whole segment while it is
/// used.
const FIRST_ZEROED_BYTES: u64 = 8 * 1024 * 1024;

impl TxnLog {
    /// Opens the log after `last`, the last zxid that recovery found: the next record goes to a new file, an
    /// older one is never appended to. `wake` is the eventfd that [`TxnLog::arm_wake`] arms. It is
    /// duplicated.
    ///
    /// Prepared files of an earlier process are removed, the first segment is created, the helper thread is started.
    ///
    /// # Errors
    /// If memory, disk space or permissions are lacking.
    pub fn open(config: LogConfig, last: Zxid, wake: RawFd) -> Result<Self, LogError> {
        Self::open_with(config, None, last, wake)
    }

    /// As [`TxnLog::open`], with a chosen way to make batches durable; `None` for the device's default.
    pub fn open_with(
        config: LogConfig,
        durability: Option<Durability>,
        last: Zxid,
        wake: RawFd,
    ) -> Result<Self, LogError> {
        let io_error = |action: &'static str| {
            let path = config.log_dir.clone();
            move |source| LogError::Io { action, path, source }
        };
        let new_buffer = || Half::new(HALF_BYTES).map_err(io_error("map memory for the log's window"));
        let mut halves = [new_buffer()?, new_buffer()?];
        let device = LogDevice::open(&config, wake, &mut halves)?;
        let shared = Shared::new(Some(Arc::clone(&device.wake)));

        let mut directory = LogDirectory::open(&config.log_dir, durability.unwrap_or(device.durability))?;
        if device.is_buffered {
            directory.buffer_batches();
        }
        let (segment_bytes, segment_bytes_max) =
            config.segment_bytes(&directory).map_err(io_error("look for logs"))?;
        let preparer = Preparer::new(directory, Arc::clone(&shared), segment_bytes);
        let mut preparer = if config.grows { preparer.growing_to(segment_bytes_max) } else { preparer };
        let first = preparer.first_segment(FIRST_ZEROED_BYTES).map_err(|source| match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                let bytes = BLOCK_BYTES as u64;
                LogError::NoSpace { path: config.log_dir.clone(), bytes, source }
            }
            io::ErrorKind::FileTooLarge => {
                LogError::TooLarge { path: config.log_dir.clone(), bytes: segment_bytes, source }
            }
            _ => io_error("make a log segment")(source),
        })?;

        let (requests, receiver) = sync_channel(REQUESTS_MAX);
        let helper = std::thread::Builder::new()
            .name("log-preparer".into())
            .spawn(move || preparer.run(&receiver))
            .map_err(|source| LogError::Helper { source })?;
        let mut log = Self::assemble(device, halves, shared, requests, first, last, config.size_limit_kib);
        log.helper.thread = Some(helper);
        log.directory = Some(config.log_dir);
        log.gauges = config.gauges;
        log.gauges.note_durable(last);
        Ok(log)
    }

    /// Continues after `last` in a new file, after [`TxnLog::shut`] and whatever was done to the files.
    ///
    /// # Errors
    /// As [`TxnLog::open`]; the log stays shut then.
    pub fn reopen(&mut self, mut config: LogConfig, last: Zxid, wake: RawFd) -> Result<(), LogError> {
        assert!(self.helper.thread.is_none() && !self.is_busy(), "a log is shut before it is opened again");
        // Mapping is not tried again after it has failed.
        config.way.take_if(|way| *way == LogWay::Mapped && !self.device().is_mapped());
        *self = Self::open(config, last, wake)?;
        Ok(())
    }

    /// The device that performs the writes.
    pub fn device(&self) -> &LogDevice {
        &self.writer.flusher
    }

    /// The write that [`flush`](Self::flush) has left to the caller ([`LogConfig::writes_in_place`]). There is no second one before the
    /// first has completed.
    pub fn take_due(&mut self) -> Option<DueWrite> {
        self.writer.flusher.take_due()
    }
}
