//! A sparse index from zxids to file offsets, for the logs that this process has written or replayed.
//!
//! A binary search in the file would be unsafe, because the data of a znode can look like a record. The index is global because readers
//! on any thread have only a path. Files are cut and removed without notice, so `LogCursor::skip_towards` validates each entry.

use std::{
    collections::VecDeque,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};
use zkfast_wire::Zxid;

/// Reading from one entry to the next takes about 1 ms.
const STEP_BYTES: u64 = 1 << 20;
/// The entries cover the newest 4 GiB, which is Apache's default limit for the log between two snapshots.
const ENTRIES_MAX: usize = 4096;

fn entries() -> MutexGuard<'static, VecDeque<(PathBuf, Zxid, u64)>> {
    static ENTRIES: Mutex<VecDeque<(PathBuf, Zxid, u64)>> = Mutex::new(VecDeque::new());
    ENTRIES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The zxid and offset of a file's last indexed record that is not above `wanted`.
pub(crate) fn find(log: &Path, wanted: Zxid) -> Option<(Zxid, u64)> {
    entries().iter().rfind(|(path, zxid, _)| *zxid <= wanted && path == log).map(|entry| (entry.1, entry.2))
}

/// Adds the entries of one file.
#[derive(Debug)]
pub(crate) struct LogIndexer {
    path: PathBuf,
    next_offset: u64,
}

impl LogIndexer {
    /// Removes the entries of any earlier file with this path.
    pub(crate) fn new(path: PathBuf) -> Self {
        entries().retain(|(other, ..)| *other != path);
        Self { path, next_offset: STEP_BYTES }
    }

    /// A record begins at `offset`. All earlier records of the file must have lower zxids.
    pub(crate) fn note(&mut self, zxid: Zxid, offset: u64) {
        if offset >= self.next_offset {
            self.next_offset = offset + STEP_BYTES;
            let mut entries = entries();
            if entries.len() == ENTRIES_MAX {
                entries.pop_front();
            }
            entries.push_back((self.path.clone(), zxid, offset));
        }
    }
}
