//! A disk that is slow for snapshots, and as fast as ever for the log.
//!
//! A preloaded library delays the flushes of snapshot files. The server's thread then waits where it would
//! wait for a real disk. A frozen thread could instead hold a lock or a view, which no disk causes.

use super::preload::Preload;
use std::fs;

const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/snapshot_disk.so"));

pub struct SnapshotDisk(Preload);

impl SnapshotDisk {
    /// It is fast until [`Self::set_rate`].
    pub fn new() -> Self {
        Self(Preload::new(LIBRARY))
    }

    /// Words in front of the command of a server that uses this disk.
    pub fn launcher(&self) -> Vec<String> {
        self.0.launcher("SNAPSHOT_DISK", "")
    }

    /// Sets the bytes per second, also for a snapshot that is being written. 0 means no delay.
    pub fn set_rate(&self, rate: u64) {
        let (new, path) = (self.0.path("new-rate"), self.0.path("rate"));
        fs::write(&new, rate.to_string()).and_then(|()| fs::rename(new, path)).expect("a file");
    }

    /// The size of a snapshot at the last flush that was delayed.
    pub fn delayed_bytes(&self) -> u64 {
        self.0.path("delayed").metadata().map_or(0, |file| file.len())
    }

    /// Fails if the server writes its snapshots in a way that the library does not intercept.
    #[track_caller]
    pub fn assert_has_delayed(&self) {
        assert!(self.delayed_bytes() > 0, "snapshot_disk.c has delayed no snapshot");
    }
}
