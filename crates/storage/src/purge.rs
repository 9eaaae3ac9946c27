//! Removes snapshots and logs that nobody needs any more (row P36; ZooKeeper's `PurgeTxnLog`).
//!
//! Only *verified* snapshots count: each of the ones to keep is read and its checksum compared (ZOOKEEPER-3231: a purge
//! that counted files deleted the only good one). Kept are the N newest of them, every log from the one in which the
//! oldest of them is continued, and every snapshot newer than that, valid or not. So are the logs that a learner still needs
//! ([`LogHold`]). Runs on a helper; it blocks.

use crate::{
    cut_off,
    data_dirs::{DataDirs, NamedFile, first_log_after, hex, list, sync_names},
    rebuild::COPY_PREFIX,
    snapshot::SUPERSEDED_PREFIX,
    snapshot_scan::is_whole,
    watched::locked,
};
use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicI64, Ordering},
    },
};
use zkfast_wire::Zxid;

/// Fewest snapshots to keep, whatever `autopurge.snapRetainCount` says.
pub const KEPT_MIN: usize = 3;

/// Bounds of the free space that is kept for new logs: two of the smallest log files, and 2 s of writes at 256 MiB/s.
const LOG_RESERVE_BYTES: (u64, u64) = (16 << 20, 512 << 20);

/// How far the logs were purged, and how far they may be: shared by a purge and the pipeline, which sends history from them.
#[derive(Debug)]
pub struct PurgeMark {
    floor: AtomicI64,
    holds: Mutex<Vec<Weak<Zxid>>>,
}

/// While it lives, the records after a zxid are not purged.
#[derive(Clone, Debug)]
pub struct LogHold {
    _after: Arc<Zxid>,
}

impl Default for PurgeMark {
    fn default() -> Self {
        Self { floor: AtomicI64::new(i64::MIN), holds: Mutex::default() }
    }
}

impl PurgeMark {
    /// Records through this zxid may be gone: that of the oldest snapshot that is kept, or an older one that a learner needs. The
    /// smallest zxid before the first purge.
    pub fn floor(&self) -> Zxid {
        Zxid(self.floor.load(Ordering::Acquire))
    }

    /// Keeps the records after `after`, as far as a purge has not chosen them yet.
    pub fn hold(&self, after: Zxid) -> LogHold {
        let (after, mut holds) = (Arc::new(after), locked(&self.holds));
        holds.retain(|hold| hold.strong_count() > 0);
        holds.push(Arc::downgrade(&after));
        LogHold { _after: after }
    }

    fn oldest_hold(&self) -> Option<Zxid> {
        let holds = locked(&self.holds);
        holds.iter().filter_map(Weak::upgrade).map(|after| *after).min()
    }

    fn raise(&self, floor: Zxid) {
        self.floor.fetch_max(floor.0, Ordering::Release);
    }
}

/// The result of a purge.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Purged {
    /// Removed snapshots and logs, oldest first.
    pub removed: Vec<PathBuf>,
    /// Snapshots that failed the check, newest first: to be logged as a warning.
    pub invalid: Vec<PathBuf>,
}

/// A file operation of a purge failed. What was removed before was not needed.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {}: {source}", path.display())]
pub struct PurgeError {
    /// The operation that failed.
    pub action: &'static str,
    /// On what.
    pub path: PathBuf,
    /// The underlying I/O error.
    pub source: io::Error,
}

/// Purges again and again while new snapshots come: it reads each of them once.
#[derive(Debug)]
pub struct Purger {
    dirs: DataDirs,
    mark: Arc<PurgeMark>,
    /// Snapshots that proved to be whole.
    whole: BTreeSet<PathBuf>,
}

impl Purger {
    /// Creates a purger that keeps [`KEPT_MIN`] snapshots of these directories.
    pub fn new(dirs: DataDirs, mark: Arc<PurgeMark>) -> Self {
        Self { dirs, mark, whole: BTreeSet::new() }
    }

    /// As [`purge`].
    ///
    /// # Errors
    /// [`PurgeError`].
    pub fn purge(&mut self) -> Result<Purged, PurgeError> {
        self.keep(KEPT_MIN)
    }

    /// Removes old history while a disk lacks space for the next snapshot and the logs until then. The newest verified snapshot and
    /// its logs always stay. Returns what was removed.
    #[doc(hidden)]
    pub fn make_room(&mut self) -> Result<Vec<PathBuf>, PurgeError> {
        let (dirs, mut removed) = (self.dirs.clone(), Vec::new());
        // The server's check of its files reports a directory that cannot be listed.
        let snapshots = dirs.snapshots().unwrap_or_default();
        let snapshot_bytes =
            snapshots.last().and_then(|file| file.path.metadata().ok()).map_or(0, |file| file.len());
        let is_short = |directory: &Path, divisor: u64| {
            rustix::fs::statvfs(directory).is_ok_and(|disk| {
                let log_bytes = (disk.f_blocks / 8).saturating_mul(disk.f_frsize);
                let reserve = 2 * snapshot_bytes + log_bytes.clamp(LOG_RESERVE_BYTES.0, LOG_RESERVE_BYTES.1);
                // A file system without a limit reports no blocks.
                disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < reserve / divisor
            })
        };
        remove_folders(&dirs, SUPERSEDED_PREFIX, &mut removed, |folder, _| is_short(&folder.path, 1))?;
        for kept in (1..KEPT_MIN).rev() {
            if is_short(&dirs.snapshots, 1) || is_short(&dirs.logs, 1) {
                // Verify the remaining snapshots again before their fallback is removed.
                self.whole.retain(|_| snapshots.len() <= kept);
                removed.extend(self.keep(kept)?.removed);
            }
        }
        // These may hold the last copy of a write. They wait until half of the reserve is used, and for the next call: some file
        // systems report freed space late.
        for prefix in [cut_off::PREFIX, COPY_PREFIX] {
            if removed.is_empty() {
                remove_folders(&dirs, prefix, &mut removed, |folder, _| is_short(&folder.path, 2))?;
            }
        }
        Ok(removed)
    }

    fn keep(&mut self, kept: usize) -> Result<Purged, PurgeError> {
        let whole = &mut self.whole;
        let purged = purge_by(&self.dirs, kept, &self.mark, |path| {
            whole.contains(path) || is_whole(path) && whole.insert(path.to_owned())
        })?;
        self.whole.retain(|path| !purged.removed.contains(path));
        Ok(purged)
    }
}

/// Keeps the `kept` newest verified snapshots (at least three) and the logs that continue them; removes what is older.
/// With fewer verified snapshots than that, only folders of superseded files go, but for the `kept` newest.
/// `mark` is raised before anything goes.
///
/// # Errors
/// [`PurgeError`].
pub fn purge(dirs: &DataDirs, kept: usize, mark: &PurgeMark) -> Result<Purged, PurgeError> {
    purge_by(dirs, kept.max(KEPT_MIN), mark, is_whole)
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> PurgeError {
    move |source| PurgeError { action, path: path.to_owned(), source }
}

/// Removes folders named `prefix` and a zxid, oldest first. `is_unwanted` receives each with the number of newer ones.
fn remove_folders(
    dirs: &DataDirs,
    prefix: &str,
    removed: &mut Vec<PathBuf>,
    is_unwanted: impl Fn(&NamedFile, usize) -> bool,
) -> Result<(), PurgeError> {
    for directory in [&dirs.snapshots, &dirs.logs] {
        let folders = list(directory, |name| hex(name.strip_prefix(prefix)?)).unwrap_or_default();
        for (newer, folder) in folders.into_iter().rev().enumerate().rev() {
            if is_unwanted(&folder, newer) {
                fs::remove_dir_all(&folder.path).map_err(failed("remove", &folder.path))?;
                removed.push(folder.path);
            }
        }
    }
    Ok(())
}

fn purge_by(
    dirs: &DataDirs,
    kept: usize,
    mark: &PurgeMark,
    is_whole: impl FnMut(&Path) -> bool,
) -> Result<Purged, PurgeError> {
    let snapshots = dirs.snapshots().map_err(failed("list", &dirs.snapshots))?;
    let logs = dirs.logs().map_err(failed("list", &dirs.logs))?;
    let mut outcome = Purged::default();
    let oldest_kept = oldest_to_keep(&snapshots, kept, &mut outcome.invalid, is_whole);
    // What is in such a folder is older than the snapshot that it is named after. Each has a snapshot at least.
    remove_folders(dirs, SUPERSEDED_PREFIX, &mut outcome.removed, |folder, newer| {
        newer >= kept || Some(folder.zxid) <= oldest_kept
    })?;
    let Some(oldest_kept) = oldest_kept else {
        return Ok(outcome);
    };
    let free_bytes =
        rustix::fs::statvfs(&dirs.logs).map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
    let floor = log_floor(&logs, oldest_kept, mark.oldest_hold(), free_bytes);
    mark.raise(floor);
    // Remove snapshots first, so that an interruption leaves extra logs and never too few.
    let old_snapshots = snapshots.iter().filter(|snapshot| snapshot.zxid < oldest_kept);
    let needed_from = first_log_after(&logs, floor);
    for file in old_snapshots.chain(&logs[..needed_from]) {
        match fs::remove_file(&file.path) {
            // A snapshot from the leader has just replaced all files.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            removed => removed.map_err(failed("remove", &file.path))?,
        }
        outcome.removed.push(file.path.clone());
    }
    for directory in [&dirs.snapshots, &dirs.logs] {
        sync_names(directory).map_err(failed("sync", directory))?;
    }
    Ok(outcome)
}

/// The zxid after which the logs are kept. A learner that never catches up must not fill the disk: the logs that are kept only for
/// it may take as much as is still free.
fn log_floor(logs: &[NamedFile], oldest_snapshot: Zxid, hold: Option<Zxid>, free_bytes: u64) -> Zxid {
    let Some(hold) = hold.filter(|hold| *hold < oldest_snapshot) else { return oldest_snapshot };
    let held = &logs[first_log_after(logs, hold)..first_log_after(logs, oldest_snapshot)];
    let held_bytes: u64 =
        held.iter().filter_map(|log| fs::metadata(&log.path).ok()).map(|file| file.len()).sum();
    if held_bytes <= free_bytes {
        return hold;
    }
    log::warn!(
        "purge: removing {} MiB of logs that a learner still needs, since the disk has only {} MiB free. That server starts \
         over with a new snapshot. Give it a faster link, or this server a larger disk",
        held_bytes >> 20,
        free_bytes >> 20
    );
    oldest_snapshot
}

/// Zxid of the oldest snapshot to keep: the `kept`-th verified one from the newest.
fn oldest_to_keep(
    snapshots: &[NamedFile],
    kept: usize,
    invalid: &mut Vec<PathBuf>,
    mut is_whole: impl FnMut(&Path) -> bool,
) -> Option<Zxid> {
    let mut verified = 0;
    for snapshot in snapshots.iter().rev() {
        if is_whole(&snapshot.path) {
            verified += 1;
        } else {
            invalid.push(snapshot.path.clone());
        }
        if verified == kept {
            return Some(snapshot.zxid);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a learner's log is purged while it receives a snapshot; or it is kept for ever, or until the disk is full.
    #[test]
    fn logs_are_held_for_a_learner_while_the_disk_has_space() {
        let home = tempfile::tempdir().unwrap();
        let (dirs, mark) = (DataDirs::new(home.path(), None), PurgeMark::default());
        dirs.prepare(true).unwrap();
        for zxid in (0x10..=0x60).step_by(0x10) {
            fs::write(dirs.snapshots.join(format!("snapshot.{zxid:x}")), "").unwrap();
            fs::write(dirs.logs.join(format!("log.{:x}", zxid + 1)), [0; 100]).unwrap();
        }
        let purged_to = || {
            purge_by(&dirs, KEPT_MIN, &mark, |_| true).unwrap();
            (mark.floor().0, dirs.logs().unwrap()[0].zxid.0)
        };
        let hold = mark.hold(Zxid(0x25));
        assert_eq!(purged_to(), (0x25, 0x21));
        let floor =
            |free_bytes| log_floor(&dirs.logs().unwrap(), Zxid(0x40), mark.oldest_hold(), free_bytes).0;
        assert_eq!([200, 199].map(floor), [0x25, 0x40]);
        drop(hold);
        assert_eq!(purged_to(), (0x40, 0x41));
    }
}
