//! Removes snapshots and logs that nobody needs any more (row P36; ZooKeeper's `PurgeTxnLog`).
//!
//! A purge keeps the N newest *verified* snapshots, which were read and have the right checksum
//! (ZOOKEEPER-3231: a purge that counted files deleted the only good one). It also keeps every newer
//! snapshot, valid or not, the logs after the oldest kept snapshot, and the logs that a learner still needs
//! ([`LogHold`]). Older files stay as *history* while they are younger than `historyRetention` and the disk
//! has space. A purge blocks, so it runs on a helper thread.

use crate::{
    data_dirs::{DataDirs, NamedFile, first_log_after, hex, list, sync_names},
    device::space::Space,
    markers::watched::locked,
    recovery::cut_off,
    snapshot::{SUPERSEDED_PREFIX, snapshot_scan::is_whole_uncached},
};
use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};
use zkfast_wire::Zxid;

/// Fewest snapshots to keep, whatever `autopurge.snapRetainCount` says.
pub const KEPT_MIN: usize = 3;

/// Bounds of the free space that is kept for new logs: two of the smallest log files, and 2 s of writes at 256 MiB/s.
const LOG_RESERVE_BYTES: (u64, u64) = (16 << 20, 512 << 20);

/// History may take a tenth of the space that would be free without it.
const HISTORY_DISK_DIVISOR: u64 = 10;

/// The most snapshots that are kept as history. A small `snapCount` would otherwise leave so many files that starts are slow.
const HISTORY_SNAPSHOTS_MAX: usize = 200;

/// The limits of purging. Purges share them with the pipeline, which sends transactions from the logs to
/// learners.
#[derive(Debug)]
pub struct PurgeMark {
    floor: AtomicI64,
    holds: Mutex<Vec<Weak<Zxid>>>,
    /// Whether default purging applies, and `historyRetention`.
    rule: Mutex<(bool, Duration)>,
}

/// Until it is dropped, the records after its zxid are not purged.
#[derive(Clone, Debug)]
pub struct LogHold {
    _after: Arc<Zxid>,
}

impl Default for PurgeMark {
    fn default() -> Self {
        Self { floor: AtomicI64::new(i64::MIN), holds: Mutex::default(), rule: (true, Duration::ZERO).into() }
    }
}

impl PurgeMark {
    /// Records through this zxid may be gone. It is the zxid of the oldest kept snapshot, or an older one
    /// that a learner needs. Before the first purge it is the smallest zxid.
    pub fn floor(&self) -> Zxid {
        Zxid(self.floor.load(Ordering::Acquire))
    }

    /// Keeps the records after `after`, unless a purge is already removing them.
    pub fn hold(&self, after: Zxid) -> LogHold {
        let (after, mut holds) = (Arc::new(after), locked(&self.holds));
        holds.retain(|hold| hold.strong_count() > 0);
        holds.push(Arc::downgrade(&after));
        LogHold { _after: after }
    }

    /// The age up to which history is kept. `None` while `autopurge.*` decides, and a [`Purger`] does nothing.
    pub fn default_purging(&self) -> Option<Duration> {
        let (is_default, history) = *locked(&self.rule);
        is_default.then_some(history)
    }

    /// Sets the result of [`Self::default_purging`].
    pub fn set_rule(&self, is_default: bool, history: Duration) {
        *locked(&self.rule) = (is_default, history);
    }

    fn oldest_hold(&self) -> Option<Zxid> {
        let holds = locked(&self.holds);
        holds.iter().filter_map(Weak::upgrade).map(|after| *after).min()
    }
}

/// The result of a purge.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Purged {
    /// Removed snapshots and logs, oldest first.
    pub removed: Vec<PathBuf>,
    /// Snapshots that failed the check, newest first.
    pub invalid: Vec<PathBuf>,
}

/// A file operation of a purge failed. The files that it had already removed were not needed.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {}: {source}", path.display())]
pub struct PurgeError {
    /// The operation that failed.
    pub action: &'static str,
    /// The file or directory.
    pub path: PathBuf,
    /// The underlying I/O error.
    pub source: io::Error,
}

/// Runs the default purge after each new snapshot. It reads a snapshot at most once, and only if a removal
/// depends on it, because that read competes with the log for a cloud volume's bandwidth.
#[derive(Debug)]
pub struct Purger {
    dirs: DataDirs,
    mark: Arc<PurgeMark>,
    /// The snapshots whose checksum was verified.
    verified: BTreeSet<PathBuf>,
}

impl Purger {
    /// Creates a purger that keeps [`KEPT_MIN`] snapshots of these directories.
    pub fn new(dirs: DataDirs, mark: Arc<PurgeMark>) -> Self {
        Self { dirs, mark, verified: BTreeSet::new() }
    }

    /// Like [`purge`], but does nothing unless default purging applies.
    pub fn purge(&mut self) -> Result<Purged, PurgeError> {
        let Some(history) = self.mark.default_purging() else { return Ok(Purged::default()) };
        self.keep(KEPT_MIN, history).inspect(warn_of_invalid)
    }

    /// Removes old history while a disk lacks space for the next snapshot and the logs until then. The newest verified snapshot and
    /// its logs always stay, and so do the [`OnlyCopies`](crate::OnlyCopies). Returns what was removed.
    pub fn make_room(&mut self) -> Result<Vec<PathBuf>, PurgeError> {
        let (dirs, mut removed) = (self.dirs.clone(), Vec::new());
        if self.mark.default_purging().is_none() {
            return Ok(removed);
        }
        // The server's check of its files reports a directory that cannot be listed.
        let snapshots = dirs.snapshots().unwrap_or_default();
        let snapshot_bytes = total_bytes(snapshots.last());
        let lacks_space = |directory: &Path| {
            Space::of(directory).is_ok_and(|disk| {
                let log_bytes = disk.total_bytes / 8;
                let reserve = 2 * snapshot_bytes + log_bytes.clamp(LOG_RESERVE_BYTES.0, LOG_RESERVE_BYTES.1);
                disk.total_bytes > 0 && disk.free_bytes < reserve
            })
        };
        remove_folders(&dirs, SUPERSEDED_PREFIX, &mut removed, |folder, _| lacks_space(&folder.path))?;
        remove_folders(&dirs, cut_off::PREFIX, &mut removed, |folder, _| {
            cut_off::is_uncommitted(&folder.path) && lacks_space(&folder.path)
        })?;
        for kept in (1..=KEPT_MIN).rev() {
            if lacks_space(&dirs.snapshots) || lacks_space(&dirs.logs) {
                // Verify the remaining snapshots again before their fallback is removed.
                self.verified.retain(|_| snapshots.len() <= kept);
                removed.extend(self.keep(kept, Duration::ZERO)?.removed);
            }
        }
        Ok(removed)
    }

    fn keep(&mut self, kept: usize, history: Duration) -> Result<Purged, PurgeError> {
        let (known, verified) = (self.verified.clone(), &mut self.verified);
        let purged = purge_by(&self.dirs, (kept, history), &self.mark, Some(&known), |path| {
            verified.contains(path) || is_whole_uncached(path) && verified.insert(path.to_owned())
        })?;
        self.verified.retain(|path| !purged.removed.contains(path));
        Ok(purged)
    }
}

/// Keeps the `kept` newest verified snapshots (at least three) and the logs that continue them, and removes
/// older files. With fewer verified snapshots, it removes only `superseded-*` folders beyond the `kept`
/// newest. The floor in `mark` is raised before a snapshot or log is removed.
pub fn purge(dirs: &DataDirs, kept: usize, mark: &PurgeMark) -> Result<Purged, PurgeError> {
    let history = locked(&mark.rule).1;
    purge_by(dirs, (kept.max(KEPT_MIN), history), mark, None, is_whole_uncached).inspect(warn_of_invalid)
}

fn warn_of_invalid(purged: &Purged) {
    for invalid in &purged.invalid {
        log::warn!(
            "purge: {} is not a valid snapshot: it is kept, and not counted among those to retain. Check it with 'zkfast verify', and remove it if it is damaged",
            invalid.display()
        );
    }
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

/// `known` are the snapshots that were verified earlier. Without it, the newest ones are always verified.
fn purge_by(
    dirs: &DataDirs,
    (kept, history): (usize, Duration),
    mark: &PurgeMark,
    known: Option<&BTreeSet<PathBuf>>,
    is_whole: impl FnMut(&Path) -> bool,
) -> Result<Purged, PurgeError> {
    let snapshots = dirs.snapshots().map_err(failed("list", &dirs.snapshots))?;
    let logs = dirs.logs().map_err(failed("list", &dirs.logs))?;
    let mut outcome = Purged::default();
    // A tenth of the history plus the free space is a ninth of the free space alone.
    let bytes = free_bytes(&dirs.snapshots).min(free_bytes(&dirs.logs)) / (HISTORY_DISK_DIVISOR - 1);
    // The oldest snapshot to keep, and the allowance that this leaves.
    let with_history = |needed: Option<Zxid>| {
        let mut allowance = HistoryAllowance { age: history, bytes };
        (needed.map(|needed| allowance.oldest_snapshot(&snapshots, &logs, needed)), allowance)
    };
    let if_all_valid = with_history(snapshots.iter().rev().nth(kept - 1).map(|snapshot| snapshot.zxid));
    // With `known` and a history, snapshots are read only if a removal depends on it. None is read if there
    // are too few, if no file is old enough to remove, or if enough of those that stay are verified already.
    let (oldest_kept, mut allowance) = match (if_all_valid, known.filter(|_| !history.is_zero())) {
        ((None, allowance), Some(_)) => (None, allowance),
        ((Some(oldest), allowance), Some(_)) if !has_older(&snapshots, &logs, oldest) => (None, allowance),
        ((Some(oldest), allowance), Some(known)) if count_known(&snapshots, oldest, known) >= kept => {
            (Some(oldest), allowance)
        }
        _ => with_history(oldest_to_keep(&snapshots, kept, &mut outcome.invalid, is_whole)),
    };
    let folders = dirs.superseded().into_iter().rev().take(HISTORY_SNAPSHOTS_MAX).take_while(|(_, part)| {
        allowance.admit(&part.snapshots, [part.snapshots(), part.logs()].iter().flatten().flatten())
    });
    let oldest_folder = folders.last().map(|(zxid, _)| zxid);
    remove_folders(dirs, SUPERSEDED_PREFIX, &mut outcome.removed, |folder, newer| match history {
        // The files in such a folder are older than the snapshot in its name. Each folder has at least one
        // snapshot.
        Duration::ZERO => newer >= kept || Some(folder.zxid) <= oldest_kept,
        _ => oldest_folder.is_none_or(|oldest| folder.zxid < oldest),
    })?;
    let Some(oldest_kept) = oldest_kept else {
        return Ok(outcome);
    };
    remove_folders(dirs, cut_off::PREFIX, &mut outcome.removed, |folder, _| {
        folder.zxid < oldest_kept && cut_off::is_uncommitted(&folder.path)
    })?;
    let floor = log_floor(&logs, oldest_kept, mark.oldest_hold(), free_bytes(&dirs.logs));
    mark.floor.fetch_max(floor.0, Ordering::Release);
    // Remove snapshots first, so that an interruption leaves extra logs and never too few.
    let old_snapshots = snapshots.iter().filter(|snapshot| snapshot.zxid < oldest_kept);
    let needed_from = first_log_after(&logs, floor);
    for file in old_snapshots.chain(&logs[..needed_from]) {
        match super::paced_removal::remove_file(&file.path) {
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

/// Whether a purge that keeps the snapshot at `oldest` has any file to remove.
fn has_older(snapshots: &[NamedFile], logs: &[NamedFile], oldest: Zxid) -> bool {
    snapshots[0].zxid < oldest || first_log_after(logs, oldest) > 0
}

/// How many of the snapshots from `oldest` on are `known`.
fn count_known(snapshots: &[NamedFile], oldest: Zxid, known: &BTreeSet<PathBuf>) -> usize {
    snapshots.iter().filter(|snapshot| snapshot.zxid >= oldest && known.contains(&snapshot.path)).count()
}

fn total_bytes<'a>(files: impl IntoIterator<Item = &'a NamedFile>) -> u64 {
    files.into_iter().filter_map(|file| file.path.metadata().ok()).map(|file| file.len()).sum()
}

fn free_bytes(directory: &Path) -> u64 {
    Space::of(directory).map_or(u64::MAX, |disk| disk.free_bytes)
}

/// How much more history may be kept.
#[derive(Clone, Copy)]
struct HistoryAllowance {
    age: Duration,
    bytes: u64,
}

impl HistoryAllowance {
    /// Whether `files` are kept, which uses up their bytes. They became history when `successor` was written.
    fn admit<'a>(&mut self, successor: &Path, files: impl Iterator<Item = &'a NamedFile>) -> bool {
        let written = successor.metadata().and_then(|file| file.modified());
        let left = self.bytes.checked_sub(total_bytes(files));
        self.bytes = left.unwrap_or(0);
        left.is_some() && written.is_ok_and(|time| time.elapsed().unwrap_or_default() < self.age)
    }

    /// The oldest snapshot to keep, given the oldest one that is `needed`.
    fn oldest_snapshot(&mut self, snapshots: &[NamedFile], logs: &[NamedFile], needed: Zxid) -> Zxid {
        let pairs = snapshots.array_windows().rev().filter(|[older, _]| older.zxid < needed);
        let kept = pairs.take(HISTORY_SNAPSHOTS_MAX).take_while(|[older, newer]| {
            let between = &logs[first_log_after(logs, older.zxid)..first_log_after(logs, newer.zxid)];
            self.admit(&newer.path, between.iter().chain([older]))
        });
        kept.last().map_or(needed, |[older, _]| older.zxid)
    }
}

impl DataDirs {
    /// The folders of the files that a leader's snapshot has replaced, oldest first, each with that snapshot's zxid.
    pub fn superseded(&self) -> Vec<(Zxid, Self)> {
        let folders =
            list(&self.snapshots, |name| hex(name.strip_prefix(SUPERSEDED_PREFIX)?)).unwrap_or_default();
        let logs = |folder: &NamedFile| self.logs.join(folder.path.file_name().unwrap_or_default());
        folders
            .into_iter()
            .map(|folder| (folder.zxid, Self { logs: logs(&folder), snapshots: folder.path }))
            .collect()
    }
}

/// The zxid after which the logs are kept. A learner that never catches up must not fill the disk: the logs that are kept only for
/// it may take as much as is still free.
fn log_floor(logs: &[NamedFile], oldest_snapshot: Zxid, hold: Option<Zxid>, free_bytes: u64) -> Zxid {
    let Some(hold) = hold.filter(|hold| *hold < oldest_snapshot) else { return oldest_snapshot };
    let held = &logs[first_log_after(logs, hold)..first_log_after(logs, oldest_snapshot)];
    let held_bytes = total_bytes(held);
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

/// Zxid of the oldest snapshot to keep: the `kept`-th verified one from the newest. Adds those that fail
/// the check to `invalid`.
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

    /// Danger: a few restarts erase a recent delete; or history stays for ever, or fills the disk.
    #[test]
    fn history_is_kept_by_age_and_size() {
        let home = tempfile::tempdir().unwrap();
        let (dirs, hour) = (DataDirs::new(home.path(), None), Duration::from_secs(3600));
        dirs.prepare(true).unwrap();
        let set_age = |path: &Path, hours| {
            fs::File::open(path).unwrap().set_modified(std::time::SystemTime::now() - hour * hours).unwrap()
        };
        let folder = dirs.snapshots.join("superseded-10");
        fs::create_dir(&folder).unwrap();
        set_age(&folder, 8);
        for number in 1..=8 {
            let snapshot = dirs.snapshots.join(format!("snapshot.{number}0"));
            fs::write(&snapshot, [0; 10]).unwrap();
            set_age(&snapshot, 8 - number);
            fs::write(dirs.logs.join(format!("log.{number}1")), [0; 100]).unwrap();
        }
        let (snapshots, logs) = (dirs.snapshots().unwrap(), dirs.logs().unwrap());
        let within = |bytes| {
            HistoryAllowance { age: 24 * hour, bytes }.oldest_snapshot(&snapshots, &logs, Zxid(0x60)).0
        };
        assert_eq!([109, 219, 220].map(within), [0x60, 0x50, 0x40]);
        let after = |hours| {
            purge_by(&dirs, (KEPT_MIN, hour * hours), &PurgeMark::default(), None, |_| true).unwrap();
            (folder.exists(), dirs.snapshots().unwrap()[0].zxid.0, dirs.logs().unwrap()[0].zxid.0)
        };
        assert_eq!([24, 5, 0].map(after), [(true, 0x10, 0x11), (false, 0x30, 0x31), (false, 0x60, 0x61)]);
    }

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
            purge_by(&dirs, (KEPT_MIN, Duration::ZERO), &mark, None, |_| true).unwrap();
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

    /// Danger: each snapshot is read back, which competes with the log for a volume's bandwidth. Or files are
    /// removed although fewer than three of the remaining snapshots were found whole.
    #[test]
    fn snapshots_are_read_only_when_a_removal_depends_on_them() {
        const HISTORY_HOURS: u32 = 12;
        for damaged in [0..0, 14..30] {
            let home = tempfile::tempdir().unwrap();
            let (dirs, hour) = (DataDirs::new(home.path(), None), Duration::from_secs(3600));
            dirs.prepare(true).unwrap();
            let (mut known, mut reads) = (BTreeSet::new(), 0);
            // One snapshot an hour.
            for number in 1..=60 {
                for older in dirs.snapshots().unwrap() {
                    let file = fs::File::open(older.path).unwrap();
                    file.set_modified(file.metadata().unwrap().modified().unwrap() - hour).unwrap();
                }
                let content = if damaged.contains(&number) { "damaged" } else { "whole" };
                fs::write(dirs.snapshots.join(format!("snapshot.{number:x}0")), content).unwrap();
                fs::write(dirs.logs.join(format!("log.{number:x}1")), "").unwrap();
                let (rule, earlier) = ((KEPT_MIN, hour * HISTORY_HOURS), known.clone());
                let is_whole = |path: &Path| {
                    reads += 1;
                    let is_whole = fs::read(path).unwrap() == b"whole";
                    known.extend(is_whole.then(|| path.to_owned()));
                    is_whole
                };
                let purged = purge_by(&dirs, rule, &PurgeMark::default(), Some(&earlier), is_whole).unwrap();
                let verified = count_known(&dirs.snapshots().unwrap(), Zxid::ZERO, &known);
                assert!(purged.removed.is_empty() || verified >= KEPT_MIN, "{damaged:?} {number}");
                assert!(number > HISTORY_HOURS || reads == 0, "{number}");
            }
            assert_eq!(dirs.snapshots().unwrap().len(), HISTORY_HOURS as usize + 1);
            assert!(!damaged.is_empty() || reads <= 15, "{reads}");
        }
    }
}
