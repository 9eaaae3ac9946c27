//! Opens a log on a real disk: selects the device, creates the first segment and starts the helper thread.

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
use zkfast_wire::Zxid;

/// Zeros written while the server starts; the helper prepares a whole segment meanwhile.
const FIRST_ZEROED_BYTES: u64 = 8 * 1024 * 1024;

impl TxnLog {
    /// Opens the log after `last`, the last zxid that recovery found: the next record goes to a new file, an older
    /// one is never appended to. `wake` is an eventfd; see [`TxnLog::arm_wake`]. It is duplicated.
    ///
    /// Prepared files of an earlier process are removed, the first segment is created, the helper thread is started.
    ///
    /// # Errors
    /// [`LogError`]: no memory, no space, no access.
    pub fn open(config: LogConfig, last: Zxid, wake: RawFd) -> Result<Self, LogError> {
        Self::open_with(config, None, last, wake)
    }

    /// As [`TxnLog::open`], with a chosen way to make batches durable; `None` for the device's default.
    ///
    /// # Errors
    /// As [`TxnLog::open`].
    pub fn open_with(
        config: LogConfig,
        durability: Option<Durability>,
        last: Zxid,
        wake: RawFd,
    ) -> Result<Self, LogError> {
        Self::open_device(config, durability, last, |config, halves| LogDevice::open(config, wake, halves))
    }

    /// As [`TxnLog::open`], with `txnLogWriter=mmap`. It installs a handler for SIGBUS.
    ///
    /// # Errors
    /// As [`TxnLog::open`].
    pub fn open_mapped(config: LogConfig, last: Zxid, wake: RawFd) -> Result<Self, LogError> {
        Self::open_device(config, None, last, |config, halves| LogDevice::open_mapped(config, wake, halves))
    }

    fn open_device(
        config: LogConfig,
        durability: Option<Durability>,
        last: Zxid,
        open: impl FnOnce(&LogConfig, &mut [Half; 2]) -> Result<LogDevice, LogError>,
    ) -> Result<Self, LogError> {
        let at = |action: &'static str| {
            let path = config.log_dir.clone();
            move |source| LogError::Io { action, path, source }
        };
        let no_memory = || at("map memory for the log's window");
        let half = || Half::new(HALF_BYTES).map_err(no_memory());
        let mut halves = [half()?, half()?];
        let device = open(&config, &mut halves)?;
        let shared = Shared::new(Some(Arc::clone(&device.wake)));

        let mut directory = LogDirectory::open(&config.log_dir, durability.unwrap_or(device.durability))?;
        if device.is_buffered {
            directory.buffer_batches();
        }
        let (segment_bytes, most) = config.segment_bytes(&directory).map_err(at("look for logs"))?;
        let preparer = Preparer::new(directory, Arc::clone(&shared), segment_bytes);
        let mut preparer = if config.grows { preparer.growing_to(most) } else { preparer };
        let first = preparer.first_segment(FIRST_ZEROED_BYTES).map_err(|source| match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                let bytes = BLOCK_BYTES as u64;
                LogError::NoSpace { path: config.log_dir.clone(), bytes, source }
            }
            io::ErrorKind::FileTooLarge => {
                LogError::TooLarge { path: config.log_dir.clone(), bytes: segment_bytes, source }
            }
            _ => at("make a log segment")(source),
        })?;

        let (requests, receiver) = sync_channel(REQUESTS_MAX);
        let helper = std::thread::Builder::new()
            .name("log-preparer".into())
            .spawn(move || preparer.run(&receiver))
            .map_err(|source| LogError::Helper { source })?;
        let mut log = Self::assemble(device, halves, shared, requests, first, last, config.size_limit_kib);
        log.helper.attach(helper);
        log.directory = Some(config.log_dir);
        log.gauges = config.gauges;
        log.gauges.note_durable(last);
        Ok(log)
    }

    /// Continues after `last` in a new file, after [`TxnLog::shut`] and whatever was done to the files.
    ///
    /// # Errors
    /// As [`TxnLog::open`]; the log stays shut then.
    pub fn reopen(&mut self, config: LogConfig, last: Zxid, wake: RawFd) -> Result<(), LogError> {
        assert!(!self.helper.is_attached() && !self.is_busy(), "a log is shut before it is opened again");
        let open = if self.device().is_mapped() { Self::open_mapped } else { Self::open };
        *self = open(config, last, wake)?;
        Ok(())
    }

    /// The device that performs the writes.
    pub fn device(&self) -> &LogDevice {
        self.writer.flusher()
    }

    /// The write that [`flush`](Self::flush) has left to the caller ([`LogConfig::writes_in_place`]). There is no second one before the
    /// first has completed.
    pub fn take_due(&mut self) -> Option<DueWrite> {
        self.writer.flusher_mut().take_due()
    }
}
