//! Counts the bytes of snapshots and logs that servers write, and deletes Apache's obsolete files.
//!
//! A thread polls the data directories, because a purged file must still count. Apache's own purge runs at most once an hour.

use rustix::fs::{Advice, fadvise};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    thread,
    time::{Duration, SystemTime},
};

/// The polling interval. It is far shorter than the life of a file, which lasts until a later snapshot is
/// complete.
const POLL: Duration = Duration::from_millis(250);
/// The last bytes of a complete snapshot: the string "/" (`SnapStream.sealStream`).
const SNAPSHOT_END: [u8; 5] = *b"\0\0\0\x01/";
/// The block size of the search for a log's end. No transaction of a load has so many consecutive zeros.
const BLOCK_BYTES: u64 = 4096;

/// Totals since the start of the servers, including deleted files.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct FileTotals {
    pub snapshots: u64,
    pub snapshot_bytes: u64,
    /// The size of the logs, without preallocated space.
    pub log_bytes: u64,
}

/// Polls until it is dropped.
pub struct FileMeter(Arc<Mutex<FileSizes>>);

impl FileMeter {
    /// Watches the `version-2` directories. With `purges`, it deletes the files that a restart does not need.
    pub fn start(directories: Vec<PathBuf>, purges: bool) -> Self {
        let sizes = Arc::new(Mutex::new(FileSizes { directories, purges, ..FileSizes::default() }));
        let weak = Arc::downgrade(&sizes);
        thread::spawn(move || {
            // A lasting error is returned by `totals`.
            while weak.upgrade().map(|sizes| sizes.lock().expect("not poisoned").scan(false)).is_some() {
                thread::sleep(POLL);
            }
        });
        Self(sizes)
    }

    /// Call it while the servers are idle.
    pub fn totals(&self) -> io::Result<FileTotals> {
        self.0.lock().expect("not poisoned").scan(true)
    }
}

#[derive(Default)]
struct FileSizes {
    directories: Vec<PathBuf>,
    purges: bool,
    snapshots: BTreeMap<PathBuf, u64>,
    /// The used bytes of each log, as of a modification time.
    logs: BTreeMap<PathBuf, (SystemTime, u64)>,
}

impl FileSizes {
    /// Reads the newest log only if the servers are idle, because a read would disturb their direct writes to it.
    fn scan(&mut self, is_idle: bool) -> io::Result<FileTotals> {
        for directory in &self.directories {
            let (snapshots, logs) = (by_zxid(directory, "snapshot.")?, by_zxid(directory, "log.")?);
            // A file that the server purges meanwhile keeps its entry. Sizes never fall, in case it is truncated first.
            for path in snapshots.values() {
                let known = self.snapshots.entry(path.clone()).or_default();
                *known = path.metadata().map_or(0, |file| file.len()).max(*known);
            }
            for path in logs.values().rev().skip(usize::from(!is_idle)) {
                let known = self.logs.entry(path.clone()).or_insert((SystemTime::UNIX_EPOCH, 0));
                if let Ok(modified) = path.metadata().and_then(|file| file.modified())
                    && (is_idle || modified != known.0)
                    && let Ok(bytes) = used_bytes(path)
                {
                    *known = (modified, bytes.max(known.1));
                }
            }
            if self.purges
                && let Some((kept, _)) =
                    snapshots.iter().rfind(|(_, path)| is_complete(path).unwrap_or(false))
            {
                // The last log that starts before the snapshot may hold later transactions too.
                let obsolete = snapshots.range(..kept).chain(logs.range(..=kept).rev().skip(1));
                obsolete.map(|(_, path)| path).try_for_each(fs::remove_file)?;
            }
        }
        Ok(FileTotals {
            snapshots: self.snapshots.len() as u64,
            snapshot_bytes: self.snapshots.values().sum(),
            log_bytes: self.logs.values().map(|(_, bytes)| bytes).sum(),
        })
    }
}

fn by_zxid(directory: &Path, prefix: &str) -> io::Result<BTreeMap<u64, PathBuf>> {
    let named = |entry: fs::DirEntry| {
        let zxid = u64::from_str_radix(entry.file_name().to_str()?.strip_prefix(prefix)?, 16).ok()?;
        Some((zxid, entry.path()))
    };
    Ok(fs::read_dir(directory)?.flatten().filter_map(named).collect())
}

fn is_complete(snapshot: &Path) -> io::Result<bool> {
    let (file, mut end) = (File::open(snapshot)?, [0; SNAPSHOT_END.len()]);
    file.read_exact_at(&mut end, file.metadata()?.len().saturating_sub(SNAPSHOT_END.len() as u64))?;
    Ok(end == SNAPSHOT_END)
}

/// The length of a log without the preallocated zeros at its end, by binary search.
fn used_bytes(log: &Path) -> io::Result<u64> {
    let file = File::open(log)?;
    fadvise(&file, 0, None, Advice::Random)?;
    let (mut low, mut high, mut used) = (0, file.metadata()?.len().div_ceil(BLOCK_BYTES), 0);
    while low < high {
        let (middle, mut block) = (u64::midpoint(low, high), [0; BLOCK_BYTES as usize]);
        let read = file.read_at(&mut block, middle * BLOCK_BYTES)?;
        match block[..read].iter().rposition(|byte| *byte != 0) {
            Some(last) => (low, used) = (middle + 1, middle * BLOCK_BYTES + last as u64 + 1),
            None => high = middle,
        }
    }
    Ok(used)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: preallocated space counts as log, which understates the snapshot bytes per log byte.
    #[test]
    fn preallocated_zeros_do_not_count() {
        let log = tempfile::NamedTempFile::new().unwrap();
        for (used, zeros) in [(0, 0), (0, 9000), (1, 0), (4096, 4096), (4097, 50_000), (70_001, 3)] {
            fs::write(&log, [vec![b'B'; used], vec![0; zeros]].concat()).unwrap();
            assert_eq!(used_bytes(log.path()).unwrap(), used as u64, "{zeros} zeros");
        }
    }

    /// Danger: the disk fills, a restart lacks a file, or deleted files drop out of the totals.
    #[test]
    fn purge_keeps_the_last_complete_snapshot_and_the_totals() {
        let home = tempfile::tempdir().unwrap();
        for name in ["snapshot.f", "snapshot.20", "snapshot.40.tmp", "log.1", "log.11", "log.22"] {
            fs::write(home.path().join(name), SNAPSHOT_END).unwrap();
        }
        fs::write(home.path().join("snapshot.30"), "partial").unwrap();
        let left = |prefix| by_zxid(home.path(), prefix).unwrap().into_keys().collect::<Vec<_>>();
        let mut sizes = FileSizes { directories: vec![home.path().to_owned()], ..FileSizes::default() };
        assert_eq!(sizes.scan(false).unwrap().log_bytes, 10, "without the log in use");
        assert_eq!(left("snapshot."), [0xf, 0x20, 0x30]);
        sizes.purges = true;
        sizes.scan(false).unwrap();
        assert_eq!([left("snapshot."), left("log.")], [[0x20, 0x30], [0x11, 0x22]]);
        assert_eq!(sizes.scan(true).unwrap(), FileTotals { snapshots: 3, snapshot_bytes: 17, log_bytes: 15 });
    }
}
