//! Removes snapshots and logs that nobody needs any more (row P36; ZooKeeper's `PurgeTxnLog`).
//!
//! Only *verified* snapshots count: each of the ones to keep is read and its checksum compared (ZOOKEEPER-3231: a purge
//! that counted files deleted the only good one). Kept are the N newest of them, every log from the one in which the
//! oldest of them is continued, and every snapshot newer than that, valid or not. Runs on a helper; it blocks.

use super::{
    data_dirs::{DataDirs, NamedFile, first_log_for, list, sync_names},
    snapshot::SUPERSEDED_PREFIX,
    snapshot_scan::is_whole,
};
use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};
use zkfast_wire::Zxid;

/// Fewest snapshots to keep, whatever `autopurge.snapRetainCount` says.
pub const KEPT_MIN: usize = 3;

/// How far the logs were purged, for whoever tells history from them.
#[derive(Debug)]
pub struct PurgeMark(AtomicI64);

impl Default for PurgeMark {
    fn default() -> Self {
        Self(AtomicI64::new(i64::MIN))
    }
}

impl PurgeMark {
    /// The zxid of the oldest snapshot that is kept: records through this one may be gone. The smallest zxid before the
    /// first purge.
    pub fn floor(&self) -> Zxid {
        Zxid(self.0.load(Ordering::Acquire))
    }

    fn raise(&self, floor: Zxid) {
        self.0.fetch_max(floor.0, Ordering::Release);
    }
}

/// What a purge did.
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
    /// What was attempted.
    pub action: &'static str,
    /// On what.
    pub path: PathBuf,
    /// What the system said.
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
    /// One that keeps [`KEPT_MIN`] snapshots of these directories.
    pub fn new(dirs: DataDirs, mark: Arc<PurgeMark>) -> Self {
        Self { dirs, mark, whole: BTreeSet::new() }
    }

    /// As [`purge`].
    ///
    /// # Errors
    /// [`PurgeError`].
    pub fn purge(&mut self) -> Result<Purged, PurgeError> {
        let whole = &mut self.whole;
        let purged = purge_by(&self.dirs, KEPT_MIN, &self.mark, |path| {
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
    purge_by(dirs, kept, mark, is_whole)
}

fn purge_by(
    dirs: &DataDirs,
    kept: usize,
    mark: &PurgeMark,
    is_whole: impl FnMut(&Path) -> bool,
) -> Result<Purged, PurgeError> {
    let failed = |action, path: &Path| {
        let path = path.to_owned();
        move |source| PurgeError { action, path, source }
    };
    let snapshots = dirs.snapshots().map_err(failed("list", &dirs.snapshots))?;
    let logs = dirs.logs().map_err(failed("list", &dirs.logs))?;
    let mut outcome = Purged::default();
    let kept = kept.max(KEPT_MIN);
    let oldest_kept = oldest_to_keep(&snapshots, kept, &mut outcome.invalid, is_whole);
    for directory in [&dirs.snapshots, &dirs.logs] {
        // What is in such a folder is older than the snapshot that it is named after. Each has a snapshot at least.
        let superseded =
            |name: &str| i64::from_str_radix(name.strip_prefix(SUPERSEDED_PREFIX)?, 16).ok().map(Zxid);
        let folders = list(directory, superseded).map_err(failed("list", directory))?;
        for (newer, folder) in folders.into_iter().rev().enumerate() {
            if newer >= kept || Some(folder.zxid) <= oldest_kept {
                fs::remove_dir_all(&folder.path).map_err(failed("remove", &folder.path))?;
                outcome.removed.push(folder.path);
            }
        }
    }
    let Some(oldest_kept) = oldest_kept else {
        return Ok(outcome);
    };
    mark.raise(oldest_kept);
    // The snapshots first: interrupted, there are logs too many, never too few.
    let old_snapshots = snapshots.iter().filter(|snapshot| snapshot.zxid < oldest_kept);
    let needed_from = first_log_for(&logs, Zxid(oldest_kept.0.saturating_add(1)));
    for file in old_snapshots.chain(&logs[..needed_from]) {
        match fs::remove_file(&file.path) {
            // A snapshot of the leader's has just taken the place of everything.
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
