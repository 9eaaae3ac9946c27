//! The two halves of a recovery. [`RecoveryPlan::read`] reads the files and decides, and changes nothing. A
//! start then carries out the plan's repairs, while `check` and `verify` only report it.

use super::{
    Recovered, RecoveryError, RecoveryOptions, SNAPSHOTS_TRIED_MAX, SkippedSnapshot, check_without_snapshot,
    cut_off,
    log_batches::{self, LogsRead},
    read_error_at,
    read_rules::{FileAccess, ReadRules},
    rebuild,
    replay::{self, Gap, GapCause, ReplayError, Replayed, SurvivedDamage, UnsyncedTail},
    traces::{self, DataMarkers},
};
use crate::{
    data_dirs::{DataDirs, NamedFile, add_path},
    log::log_scan::Finding,
    markers::{lock::has_writer, needed_log, proven},
    snapshot::{self, InvalidSnapshot, SnapshotFile, snapshot_scan},
};
use std::{io, path::Path, thread::Scope, time::Instant};
use zkfast_tree::{Tree, TreeConfig};
use zkfast_wire::Zxid;

/// The number of older snapshots that are tried if the newest contradicts the log's digests. Each costs a
/// whole recovery.
const OLDER_TRIED_MAX: usize = 3;

/// What a start recovers, and the repairs that it needs.
pub struct RecoveryPlan {
    recovered: Recovered,
    has_tree: bool,
    damage: SurvivedDamage,
    /// The snapshots that contradict the digests in the log, and that an older one replaces.
    wrong: Vec<NamedFile>,
}

impl RecoveryPlan {
    /// Makes all decisions of a recovery from `dirs`, which must exist. Changes no file.
    pub fn read(
        dirs: &DataDirs,
        config: &TreeConfig,
        options: &RecoveryOptions,
        rules: ReadRules,
    ) -> Result<Self, RecoveryError> {
        let markers = options.is_only_copy.then(|| DataMarkers::read(dirs, options.doubts_empty));
        let plan = Self::of_best_snapshot(RecoverySource { dirs, config, options, rules })?;
        traces::check_gaps(&plan.recovered, options.is_only_copy)?;
        if let Some(markers) = markers {
            markers.check(dirs, &plan.recovered, rules.is_durable)?;
        }
        Ok(plan)
    }

    /// Reads from the newest valid snapshot, or from an older one if only that matches the digests.
    fn of_best_snapshot(source: RecoverySource<'_>) -> Result<Self, RecoveryError> {
        let (plan, suspect) = source.read_without(&[])?;
        let Some(suspect) = suspect else { return Ok(plan) };
        let mut files = source.dirs.snapshots().unwrap_or_default();
        files.retain(|file| file.zxid <= suspect);
        if files.len() < 2 {
            return Ok(plan);
        }
        let last = plan.recovered.last;
        // The memory limit may not hold two trees.
        drop(plan);
        let replacement = (0..files.len() - 1).rev().take(OLDER_TRIED_MAX).find_map(|index| {
            let (plan, _) = source.read_without(&files[index + 1..]).ok()?;
            plan.is_confirmed(&files[index], last).then_some(plan)
        });
        replacement.map_or_else(|| source.read_without(&[]).map(|(plan, _)| plan), Ok)
    }

    /// Whether the logs lead from `snapshot` through `last`, without a hole and with matching digests.
    fn is_confirmed(&self, snapshot: &NamedFile, last: Zxid) -> bool {
        let Recovered { tree, snapshot: used, replayed, .. } = &self.recovered;
        self.has_tree
            && used.as_ref().is_some_and(|used| used.path == snapshot.path)
            && replayed.last >= last
            && !replayed.gaps.iter().any(may_be_loss)
            && matches!(tree.digest_comparison(), (at, None) if at > snapshot.zxid)
            && tree.digest_mismatches().0 == 0
    }

    /// False if the tree exceeded a tool's memory limit. The recovered tree is then empty, and no rule about
    /// znodes was checked.
    pub fn has_tree(&self) -> bool {
        self.has_tree
    }

    /// The faults that a start survives, other than a torn write.
    pub fn findings(&self, dirs: &DataDirs) -> Vec<Finding> {
        let Recovered { tree, skipped, replayed, .. } = &self.recovered;
        let mut findings = Vec::new();
        // Apache writes a snapshot under its final name.
        for SkippedSnapshot { path, reason, .. } in skipped.iter().filter(|file| !has_writer(&file.path)) {
            let message = format!("is damaged or unfinished ({reason}). A start uses an older snapshot");
            findings.push(Finding::damage(path, message));
        }
        for file in &self.wrong {
            let message = "does not match the digests in the log. A start uses an older snapshot";
            findings.push(Finding::warning(&file.path, message));
        }
        for (path, offset) in &self.damage.covered {
            let message = "damaged or unreadable, in a part that recovery does not need";
            findings.push(Finding::damage(path, message).at(*offset));
        }
        if let Some(tail) = &self.damage.unsynced {
            let message = "has an unwritten block. With forceSync=no, the next start keeps a copy of the log and \
                           cuts it there";
            findings.push(Finding::damage(&tail.path, message).at(tail.end));
        }
        let holes = replayed.gaps.iter().filter(|gap| may_be_loss(gap));
        findings.extend(holes.map(|gap| Finding::warning(&gap.path, gap)));
        findings.extend(digest_finding(tree, &dirs.logs));
        findings
    }

    /// The state that a start would have, without any repair.
    pub fn into_recovered(self) -> Recovered {
        self.recovered
    }

    /// Changes the files, which must have been locked since they were read.
    pub(super) fn repair(
        self,
        dirs: &DataDirs,
        config: &TreeConfig,
        options: &RecoveryOptions,
    ) -> Result<Recovered, RecoveryError> {
        let Self { mut recovered, has_tree, damage, wrong } = self;
        assert!(has_tree, "only a tool limits the tree");
        let started = Instant::now();
        if let Some(used) = &recovered.snapshot {
            rebuild::set_wrong_ones_aside(dirs, &wrong, &used.path);
        }
        match &damage.unsynced {
            Some(tail) => cut_unsynced(dirs, tail, &mut recovered.replayed)?,
            None => replay::repair(dirs, &recovered.replayed)?,
        }
        if recovered.snapshot.is_none() && (recovered.replayed.records > 0 || !options.doubts_empty) {
            // Snapshot the initial tree even if the logs hold transactions: it is the state that was trusted,
            // it fits on a nearly full disk, and it survives when a leader truncates the log.
            let mut initial_tree = Tree::new(TreeConfig { growth: None, ..config.clone() });
            snapshot::write(initial_tree.snapshot(), dirs, options.snapshot, None)?;
        }
        recovered.elapsed += started.elapsed();
        Ok(recovered)
    }
}

/// Keeps a copy of the log that `tail` ends, and then carries out the repairs of `replayed`, which cut it.
fn cut_unsynced(dirs: &DataDirs, tail: &UnsyncedTail, replayed: &mut Replayed) -> Result<(), ReplayError> {
    let UnsyncedTail { path, end, last } = tail;
    cut_off::save_log(path, *last).map_err(replay::io_error("keep a copy of", path))?;
    replay::repair(dirs, replayed)?;
    // The server would report this cut as a torn write, which was never acknowledged.
    replayed.repairs.retain(|repair| *repair != tail.repair());
    log::warn!(
        "{} has an unwritten block after byte {end}, as a power cut can leave it with forceSync=no. The log is cut after {last}, \
         and acknowledged writes may be lost. The original is kept in {}. Remove forceSync=no to prevent this",
        path.display(),
        dirs.logs.join(cut_off::folder(*last)).display()
    );
    Ok(())
}

/// A warning if the settled digests of `tree`, which was read from `path`, did not match.
pub fn digest_finding(tree: &Tree, path: &Path) -> Option<Finding> {
    let (count, last) = tree.digest_mismatches();
    let message = format!(
        "the tree differs from what its server had: {count} digests do not match, the last at {}",
        last?
    );
    Some(Finding::warning(path, message))
}

/// Whether the tree of the snapshot at `path`, which has `plain_bytes`, takes at most `bytes_max` of memory.
pub fn snapshot_fits(path: &Path, plain_bytes: u64, bytes_max: u64) -> bool {
    // Znodes take at most 4 times their bytes in a plain snapshot, so a small file needs no scan.
    plain_bytes <= bytes_max / 4 || snapshot_scan::tree_bytes(path).is_some_and(|bytes| bytes <= bytes_max)
}

fn may_be_loss(gap: &Gap) -> bool {
    matches!(gap.cause, GapCause::Unknown { .. })
}

/// The inputs of [`RecoveryPlan::read`].
#[derive(Clone, Copy)]
struct RecoverySource<'a> {
    dirs: &'a DataDirs,
    config: &'a TreeConfig,
    options: &'a RecoveryOptions,
    rules: ReadRules,
}

impl<'a> RecoverySource<'a> {
    /// Reads as if the snapshots `wrong` did not exist. Also returns the zxid of the snapshot that it has
    /// used, if that contradicts the digests in the log.
    fn read_without(self, wrong: &[NamedFile]) -> Result<(RecoveryPlan, Option<Zxid>), RecoveryError> {
        let (started, mut skipped) = (Instant::now(), Vec::new());
        let mut snapshots = self.dirs.snapshots().map_err(read_error_at(&self.dirs.snapshots))?;
        snapshots.retain(|file| !wrong.contains(file));
        let (mut tree, snapshot, LogsRead { replayed, damage, floor, history }) =
            std::thread::scope(|scope| self.load_and_replay(scope, snapshots, &mut skipped))?;
        // Only zkfast writes these files, and it names a snapshot only once that is complete.
        let is_own =
            [needed_log::NAME, proven::NAME].iter().any(|name| self.dirs.snapshots.join(name).exists());
        let were_complete = self.rules.is_durable && is_own;
        if let Some((index, before)) = first_lost(&skipped, &replayed, were_complete) {
            let SkippedSnapshot { path, zxid, reason } = skipped.swap_remove(index);
            return Err(RecoveryError::SnapshotLost { path, reason, zxid, before });
        }
        let mut suspect = None;
        if let Some(tree) = &mut tree {
            tree.settle_digest();
            let loaded = snapshot.as_ref().map(|used| used.zxid).filter(|_| self.config.has_digests);
            suspect = loaded.filter(|zxid| rebuild::contradicts_log(self.dirs, tree, *zxid));
            tree.remove_dead_ephemerals()?;
        }
        let has_tree = tree.is_some();
        let tree = tree.unwrap_or_else(|| Tree::new(self.config.clone()));
        let (last, elapsed) = (replayed.last, started.elapsed());
        let recovered = Recovered { tree, last, floor, history, snapshot, skipped, replayed, elapsed };
        Ok((RecoveryPlan { recovered, has_tree, damage, wrong: wrong.to_vec() }, suspect))
    }

    /// Loads the newest of `snapshots` that parses with a good checksum, and replays the logs after it. Adds
    /// newer snapshots to `skipped`. Returns no tree if it exceeds a tool's memory limit.
    fn load_and_replay<'scope>(
        self,
        scope: &'scope Scope<'scope, '_>,
        snapshots: Vec<NamedFile>,
        skipped: &mut Vec<SkippedSnapshot>,
    ) -> Result<(Option<Tree>, Option<snapshot::SnapshotInfo>, LogsRead), RecoveryError>
    where
        'a: 'scope,
    {
        let Self { dirs, config, options, rules } = self;
        for NamedFile { zxid, path } in snapshots.into_iter().rev().take(SNAPSHOTS_TRIED_MAX) {
            let started = Instant::now();
            // The logs are read up to the snapshot's zxid while it loads.
            let loaded = self.open(&path).and_then(|file| {
                let replay = log_batches::start(scope, dirs, config, zxid, options.history_bytes_max, rules);
                let tree = file.as_ref().map(|file| file.load(config.clone(), zxid)).transpose()?;
                Ok((tree, file.map_or(0, |file| file.len() as u64), replay))
            });
            match loaded {
                Ok((mut tree, bytes, replay)) => {
                    let used = snapshot::SnapshotInfo { zxid, path, bytes, elapsed: started.elapsed() };
                    return replay(&mut tree).map(|logs| (tree, Some(used), logs));
                }
                // Falling back to an older snapshot would not fix this error.
                Err(InvalidSnapshot::Io(error)) if error.kind() == io::ErrorKind::PermissionDenied => {
                    return Err(read_error_at(&dirs.snapshots)(add_path(&path)(error)));
                }
                Err(reason) => skipped.push(SkippedSnapshot { path, zxid, reason }),
            }
        }
        if !skipped.is_empty() {
            let (tried, newest) = (skipped.len(), skipped.swap_remove(0));
            return Err(RecoveryError::NoValidSnapshot {
                path: dirs.snapshots.clone(),
                tried,
                newest: newest.path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
                reason: newest.reason,
            });
        }
        check_without_snapshot(dirs, options.trusts_empty)?;
        let mut tree = Some(Tree::new(config.clone()));
        log_batches::start(scope, dirs, config, Zxid::ZERO, 0, rules)(&mut tree)
            .map(|logs| (tree, None, logs))
    }

    /// Opens and verifies a snapshot. Returns `None` for a valid one whose tree would exceed a tool's memory
    /// limit.
    fn open(self, path: &Path) -> Result<Option<SnapshotFile>, InvalidSnapshot> {
        let FileAccess::Shared { tree_bytes_max } = self.rules.access else {
            return SnapshotFile::open(path).map(Some);
        };
        // A compressed snapshot is in memory beside its tree.
        let file = SnapshotFile::open_within(path, tree_bytes_max / 2)?;
        Ok(file.filter(|file| snapshot_fits(path, file.len() as u64, tree_bytes_max)))
    }
}

/// Finds a skipped snapshot whose state the logs do not reach. Returns its index, and the last transaction
/// before it.
///
/// An unfinished snapshot counts only if the logs continue after it. Otherwise its server died while writing
/// it, and had acknowledged nothing that depends on it. That server may have been a learner whose log does
/// not reach the snapshot. But if the snapshots `were_complete`, an unfinished one was truncated later, and
/// always counts.
fn first_lost(
    skipped: &[SkippedSnapshot],
    replayed: &Replayed,
    were_complete: bool,
) -> Option<(usize, Zxid)> {
    skipped.iter().enumerate().find_map(|(index, skipped)| {
        let hole = replayed
            .gaps
            .iter()
            .find(|gap| may_be_loss(gap) && gap.after < skipped.zxid && skipped.zxid < gap.found);
        let was_complete = were_complete || !matches!(skipped.reason, InvalidSnapshot::Unfinished);
        let is_beyond_logs = skipped.zxid > replayed.last && was_complete;
        hole.map(|gap| gap.after).or(is_beyond_logs.then_some(replayed.last)).map(|before| (index, before))
    })
}
