//! Reads the logs back, from the right file to the last record, and returns the repairs needed (rows P9, P10, P15,
//! P31).
//!
//! Reading and repairing are two steps: nothing on the disk changes before everything was read and checked, and each
//! repair may be interrupted and done again.
//!
//! Promises: records come in strictly rising zxid order; none that was logged is missing, from the snapshot on, as far as
//! the files can tell; only the last log with anything in it may be torn, or one that Apache took over so. Damage among the
//! transactions that the snapshot covers is logged as a warning.
//!
//! A missing zxid is not necessarily lost. Apache's leader consumes a zxid without logging anything when it fails to
//! prepare a multi (for example, a part without a path), and its own followers and restarts ignore the gap. A loss within
//! a file is always detected. Between two files, `LogBoundary` decides. If a file is lost, the server must
//! not start. If the files cannot prove either case, the gap is reported prominently, and the history before
//! it is not sent to other servers.

use super::{cut_off::is_unsynced_tail, read_rules::ReadRules};
use crate::{
    data_dirs::{DataDirs, NamedFile, first_log_after, first_log_for, sync_names, with_fix},
    log::{
        boundary::LogBoundary,
        log_cursor::{LogCursor, are_unused},
        log_index::LogIndexer,
        log_scan,
        records::{Ending, Record},
        segment::{FlushMark, LOG_HEADER},
        tail::{self, Verdict},
    },
    markers::lock,
};
use rustix::fs::Advice;
use std::{
    fmt,
    fs::{self, File, OpenOptions},
    io,
    path::{Path, PathBuf},
};
use zkfast_wire::Zxid;

/// Why the logs cannot be used as they are.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// Acknowledged records may be lost.
    #[error(
        "{} is damaged at byte {offset}, after zxid {after} ({ending}): acknowledged transactions may be gone, so it is not cut. \
         Restore the file from a backup; or, in an ensemble, \
         check with `zkfast status` that the other servers have a leader and that your data is there, then move this \
         server's version-2 directory aside and let it copy their state; or let zkfast log repair cut the log there, and lose what follows. \
         With --skip, the repair of a standalone server's log drops only the damaged part",
        path.display()
    )]
    Damaged {
        /// The log file.
        path: PathBuf,
        /// Where reading stopped.
        offset: u64,
        /// The last good transaction before.
        after: Zxid,
        /// The way the records end there.
        ending: Ending,
    },
    /// A log that is not the last one is empty, or a file is no log at all.
    #[error("{} is not a transaction log ({reason}): restore it from a backup, or remove it if it is not one of this server's", path.display())]
    NotALog {
        /// The file.
        path: PathBuf,
        /// The cause of the error.
        reason: &'static str,
    },
    /// Transactions are missing between two files, or between the snapshot and the first one.
    #[error(
        "transactions are missing: {found} in {} (byte {offset}) was logged after {previous}, but what is there ends with \
         {after}; a log file is gone, or the end of the one before. Restore it from a backup; or, in an ensemble, \
         check with `zkfast status` that the other servers have a leader and that your data is there, then move this \
         server's version-2 directory aside and let it copy their state",
        path.display()
    )]
    Missing {
        /// The log file.
        path: PathBuf,
        /// Where the later record lies.
        offset: u64,
        /// The last transaction before the hole.
        after: Zxid,
        /// The last transaction that was in the log when the file was begun.
        previous: Zxid,
        /// The first one after it.
        found: Zxid,
    },
    /// A file operation failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// On what.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

pub(crate) fn io_error<'a>(
    action: &'static str,
    path: &'a Path,
) -> impl FnOnce(io::Error) -> ReplayError + 'a {
    move |source| ReplayError::Io { action, path: path.to_owned(), source: with_fix(source) }
}

/// A repair that the logs need before the next server uses them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Repair {
    /// Cut a torn tail: nothing after `bytes` was acknowledged.
    Cut {
        /// The log file.
        path: PathBuf,
        /// Its good bytes.
        bytes: u64,
    },
    /// Finish a whole log that has a progress mark still, which earlier releases take for damage once another log follows.
    /// Or remove harmless damage from the end of a log, before another repair removes the proof that it is
    /// harmless.
    Trim {
        /// The log file.
        path: PathBuf,
        /// Its bytes through its last flush mark, or through its last record.
        bytes: u64,
    },
    /// Remove a log without a record. Its name is the zxid that the next transaction will get.
    Remove {
        /// The log file.
        path: PathBuf,
    },
}

impl Repair {
    /// Ends a log at `end`, or removes it if no record would remain.
    pub(crate) fn ending_at(path: &Path, end: usize) -> Self {
        let path = path.to_owned();
        if end > LOG_HEADER.len() { Self::Cut { path, bytes: end as u64 } } else { Self::Remove { path } }
    }

    /// The same for damage that hides no needed transaction, and is not reported as a torn write.
    fn trimming_at(path: &Path, end: usize) -> Self {
        match Self::ending_at(path, end) {
            Self::Cut { path, bytes } => Self::Trim { path, bytes },
            removal => removal,
        }
    }

    fn removes(&self, log: &NamedFile) -> bool {
        matches!(self, Self::Remove { path } if *path == log.path)
    }
}

/// Zxids of one epoch without a transaction, between two that have one. Of several that were never logged and whose
/// later neighbours are in one file, the first is told.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Gap {
    /// The transaction before.
    pub after: Zxid,
    /// The one after it.
    pub found: Zxid,
    /// The file of the one after it.
    pub path: PathBuf,
    /// How it came about, as far as the files can tell.
    pub cause: GapCause,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (path, first, last) = (self.path.display(), Zxid(self.after.0 + 1), Zxid(self.found.0 - 1));
        let zxids = if first == last {
            format!("no transaction {first}")
        } else {
            format!("none of {first} to {last}")
        };
        match &self.cause {
            GapCause::NeverLogged { count } => write!(
                f,
                "{path} has {zxids}: no server ever logged it ({count} such gaps in the file). Apache's leader uses up a zxid \
                 so when it cannot prepare a multi"
            ),
            GapCause::Unknown { before } => {
                let before = before.as_ref().map_or_else(
                    || format!("the snapshot at {}", self.after),
                    |before| format!("{}, which ends with {}", before.display(), self.after),
                );
                write!(
                    f,
                    "there is {zxids} between {before} and {path}, which begins with {}. Either an Apache leader used up \
                     those zxids without a transaction, which it does when it cannot prepare a multi; or a log file is \
                     GONE, and the state that is served now lacks what was in it: compare with the other servers of the \
                     ensemble, or with a backup",
                    self.found
                )
            }
        }
    }
}

/// How zxids came to have no transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum GapCause {
    /// Nobody ever logged them: both neighbours are in one file, which has so many gaps, or the later file says so.
    NeverLogged {
        /// Gaps in the file.
        count: u64,
    },
    /// They may have been in a file that is gone.
    Unknown {
        /// The file before, if any was read.
        before: Option<PathBuf>,
    },
}

/// The result of a replay.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Replayed {
    /// The last zxid in the logs, or the one to start after.
    pub last: Zxid,
    /// Records handed out.
    pub records: u64,
    /// Records that were not above the one before, and skipped.
    pub(crate) repeated: u64,
    /// Zxids without a transaction: to be told in the server's log.
    pub gaps: Vec<Gap>,
    /// To be carried out with [`repair`], in this order.
    pub repairs: Vec<Repair>,
    /// Files that were read.
    pub files: Vec<PathBuf>,
}

/// The damage that has not stopped a replay.
#[derive(Default)]
pub struct SurvivedDamage {
    /// The logs that are damaged only where the snapshot covers them, and the first such offset in each.
    pub(super) covered: Vec<(PathBuf, usize)>,
    pub(super) unsynced: Option<UnsyncedTail>,
}

/// The place at which a power cut has ended the last log of a server with `forceSync=no`.
pub(super) struct UnsyncedTail {
    pub(super) path: PathBuf,
    /// The offset after the last good record, and that record's zxid.
    pub(super) end: usize,
    pub(super) last: Zxid,
}

impl UnsyncedTail {
    /// `None` if `error` has another cause.
    fn of(dirs: &DataDirs, error: &ReplayError) -> Option<Self> {
        let (path, end, last) = match error {
            ReplayError::Damaged { path, offset, after, .. } => (path, *offset as usize, *after),
            ReplayError::NotALog { path, .. } => {
                (path, 0, Zxid(log_scan::alone(path).zxid.0.saturating_sub(1)))
            }
            ReplayError::Missing { .. } | ReplayError::Io { .. } => return None,
        };
        is_unsynced_tail(dirs, path, end).then(|| Self { path: path.clone(), end, last })
    }

    pub(super) fn repair(&self) -> Repair {
        Repair::ending_at(&self.path, self.end)
    }
}

/// How a replay treats the records that the snapshot covers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Covered {
    /// They are read and checked.
    Read,
    /// Where the log's last flush mark allows it, they are left to `DeferredCheck`.
    Skip,
}

/// Passes every record after `after` to `apply`, in order.
///
/// # Errors
/// `E` from [`ReplayError`] or from `apply`, which ends the reading.
pub fn replay<E: From<ReplayError>>(
    dirs: &DataDirs,
    after: Zxid,
    covered: Covered,
    rules: ReadRules,
    mut apply: impl FnMut(Place<'_>) -> Result<(), E>,
) -> Result<(Replayed, SurvivedDamage), E> {
    let logs = dirs.logs().map_err(io_error("list", &dirs.logs))?;
    let (older, needed) = logs.split_at(first_log_after(&logs, after));
    let (used, unused) = needed.split_at(count_used(needed)?);
    let mut progress = ReplayProgress::new(after, rules);
    progress.plan_removals(unused);
    for (index, log) in used.iter().enumerate() {
        let file = File::open(&log.path).map_err(io_error("open", &log.path))?;
        // Check the lock before reading: a log that is finished now will not change.
        let is_being_written = rules.is_shared() && lock::is_being_written(&file);
        let mut cursor =
            LogCursor::of(file, log, Some(after), Advice::Sequential).map_err(io_error("open", &log.path))?;
        if covered == Covered::Skip && index == 0 {
            cursor.skip_to_last_flush();
        }
        let ending = progress.apply_records(&mut cursor, &log.path, &mut apply)?;
        let later = &used[index + 1..];
        let finished = if is_being_written {
            progress.finish_open_file(cursor, ending, later)
        } else {
            progress.finish_file(cursor, &log.path, ending, later)
        };
        if let Err(error) = finished {
            let tail = if rules.is_durable { None } else { UnsyncedTail::of(dirs, &error) };
            progress.plan_cut(tail.ok_or(error)?);
        }
        progress.check();
    }
    // A repair must not remove the proof that other damage is harmless, or the next start would refuse:
    // 1. The end of log 1 is damaged. 2. The name or the mark of log 2 shows that nothing needed was there.
    // 3. Log 2 is torn, and is cut or removed. So that damage is removed first, from the oldest log on.
    let ReplayProgress { mut outcome, covered_tails, survived, .. } = progress;
    if outcome.repairs.len() > unused.len() {
        outcome.repairs = [covered_tails, outcome.repairs].concat();
    }
    let is_first_removed =
        needed.first().is_some_and(|first| outcome.repairs.iter().any(|repair| repair.removes(first)));
    // These repairs decide nothing, and a running server may still be finishing the older log.
    if is_first_removed && !rules.is_shared() {
        outcome.repairs = [repairs_of_superseded(older, after), outcome.repairs].concat();
    }
    Ok((outcome, survived))
}

/// The repairs that let a replay begin in the last of `logs`, when the log that supersedes them is removed.
/// The snapshot at `after` has all their transactions, so a file that cannot be opened is no error here.
fn repairs_of_superseded(logs: &[NamedFile], after: Zxid) -> Vec<Repair> {
    let mut repairs = Vec::new();
    for log in logs.iter().rev() {
        let Ok(mut cursor) = LogCursor::open(log, Some(after)) else { break };
        let ending = loop {
            if let Err(ending) = cursor.advance() {
                break ending;
            }
        };
        let Ok((verdict, _)) = cursor.judge(ending, &[]) else { break };
        let has_records = cursor.offset() > LOG_HEADER.len();
        if cursor.last > after || (has_records && verdict == Verdict::Clean) {
            break;
        }
        log::warn!(
            "{} is damaged or incomplete after byte {}, and that part is removed. No data is lost: the \
             snapshot at {after} has its transactions. Check the disk",
            log.path.display(),
            cursor.offset()
        );
        repairs.insert(0, Repair::trimming_at(&log.path, cursor.offset()));
        if has_records {
            break;
        }
    }
    repairs
}

/// The number of logs through the last one to which anything was written.
fn count_used(logs: &[NamedFile]) -> Result<usize, ReplayError> {
    for (index, log) in logs.iter().enumerate().rev() {
        if !are_unused(std::slice::from_ref(log)).map_err(io_error("open", &log.path))? {
            return Ok(index + 1);
        }
    }
    Ok(0)
}

/// The position of a record in its file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum RecordRank {
    First,
    Later,
}

/// How a record follows the transaction that was applied before it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Continuity {
    /// The files show no sign of a loss between them.
    Unbroken,
    /// A log between them may be gone.
    AfterHole,
}

/// The state that a replay carries from record to record, and from file to file.
struct ReplayProgress {
    /// The snapshot covers the transactions through this one.
    after: Zxid,
    rules: ReadRules,
    /// The newest zxid of any record seen, those below the snapshot included.
    newest: Option<Zxid>,
    /// The first gap in the current file that was never logged. It counts the later ones.
    gap_inside: Option<Gap>,
    /// The repairs that would remove the harmless damage at the ends of logs, oldest first.
    covered_tails: Vec<Repair>,
    survived: SurvivedDamage,
    outcome: Replayed,
}

impl ReplayProgress {
    fn new(after: Zxid, rules: ReadRules) -> Self {
        Self {
            after,
            rules,
            newest: None,
            gap_inside: None,
            covered_tails: Vec::new(),
            survived: SurvivedDamage::default(),
            outcome: Replayed { last: after, ..Replayed::default() },
        }
    }

    /// Unused logs are removed before a log is cut, newest first, so that an interruption leaves no hole.
    fn plan_removals(&mut self, unused: &[NamedFile]) {
        assert!(self.outcome.repairs.is_empty());
        self.outcome.repairs.extend(unused.iter().rev().map(|log| Repair::Remove { path: log.path.clone() }));
    }

    /// Ends the history at `tail`, which is in the last log.
    fn plan_cut(&mut self, tail: UnsyncedTail) {
        self.outcome.gaps.extend(self.gap_inside.take());
        self.outcome.repairs.push(tail.repair());
        self.outcome.files.push(tail.path.clone());
        self.survived.unsynced = Some(tail);
    }

    /// Applies the new records of one file, and returns how its records end.
    fn apply_records<E: From<ReplayError>>(
        &mut self,
        cursor: &mut LogCursor,
        path: &Path,
        apply: &mut impl FnMut(Place<'_>) -> Result<(), E>,
    ) -> Result<Ending, E> {
        let mut indexer = LogIndexer::new(path.to_owned());
        let mut next_rank = RecordRank::First;
        loop {
            let Record { zxid, offset, transaction, .. } = match cursor.advance() {
                Ok(_) => cursor.record(),
                Err(ending) => return Ok(ending),
            };
            let offset = offset as u64;
            let rank = std::mem::replace(&mut next_rank, RecordRank::Later);
            if self.newest.is_some_and(|newest| zxid <= newest) {
                self.outcome.repeated += 1;
                continue;
            }
            self.newest = Some(zxid);
            if cursor.skipped.is_none() {
                indexer.note(zxid, offset);
            }
            if zxid <= self.after {
                continue;
            }
            let is_next = zxid.0 == self.outcome.last.0 + 1;
            let continuity =
                if is_next { Continuity::Unbroken } else { self.note_jump(zxid, rank, path, offset)? };
            let is_after_hole = matches!(continuity, Continuity::AfterHole);
            apply(Place { zxid, transaction, path, offset, is_after_hole })?;
            self.outcome.last = zxid;
            self.outcome.records += 1;
        }
    }

    /// Classifies a record whose zxid, `found`, is not the next one. Fails if the files prove a loss.
    #[cold]
    fn note_jump(
        &mut self,
        found: Zxid,
        rank: RecordRank,
        path: &Path,
        offset: u64,
    ) -> Result<Continuity, ReplayError> {
        let after = self.outcome.last;
        assert!(found > after);
        let boundary = match rank {
            RecordRank::First => {
                LogBoundary::before_file(path, after, found).map_err(io_error("read", path))?
            }
            // Records within one file are contiguous, so nothing is lost between two of them.
            RecordRank::Later => LogBoundary::of(after, found, Some(after)),
        };
        let gap = |cause| Gap { after, found, path: path.to_owned(), cause };
        match boundary {
            LogBoundary::Missing { previous } => {
                Err(ReplayError::Missing { path: path.to_owned(), offset, after, previous, found })
            }
            LogBoundary::Complete | LogBoundary::UnprovenEpochChange => Ok(Continuity::Unbroken),
            LogBoundary::NeverLogged => {
                match &mut self.gap_inside {
                    Some(Gap { cause: GapCause::NeverLogged { count }, .. }) => *count += 1,
                    first => *first = Some(gap(GapCause::NeverLogged { count: 1 })),
                }
                Ok(Continuity::Unbroken)
            }
            LogBoundary::UnexplainedGap => {
                let before = self.outcome.files.last().cloned();
                self.outcome.gaps.push(gap(GapCause::Unknown { before }));
                Ok(Continuity::AfterHole)
            }
        }
    }

    /// Judges the bytes after a file's last record, and plans their repair. Fails if they are damage.
    fn finish_file(
        &mut self,
        mut cursor: LogCursor,
        path: &Path,
        ending: Ending,
        later: &[NamedFile],
    ) -> Result<(), ReplayError> {
        let end = cursor.offset();
        let (verdict, bytes) = cursor.judge(ending, later).map_err(io_error("read", path))?;
        let may_grow = self.rules.is_shared() && later.is_empty();
        match verdict {
            Verdict::Torn | Verdict::Damage if may_grow && cursor.is_being_appended(&bytes) => {}
            Verdict::Clean if cursor.is_tail_skipped => {
                self.covered_tails.push(Repair::trimming_at(path, end))
            }
            Verdict::Clean if tail::progress(&bytes).is_some() && cursor.skipped.is_none() => {
                // In the last block the progress mark lies where the flush mark would, which never arrived.
                let marked = FlushMark::file_end(end as u64);
                let bytes = if marked < bytes.len() as u64 { marked } else { end as u64 };
                assert!(bytes >= end as u64, "trimming keeps every record");
                self.outcome.repairs.push(Repair::Trim { path: path.to_owned(), bytes });
            }
            Verdict::Clean => {}
            Verdict::Torn => self.outcome.repairs.push(Repair::ending_at(path, end)),
            Verdict::Damage => return Err(damage(cursor, ending, self.newest, &bytes)),
        }
        self.note_file(&cursor);
        Ok(())
    }

    /// The same for a file that a server is writing, which needs no repair.
    fn finish_open_file(
        &mut self,
        mut cursor: LogCursor,
        ending: Ending,
        later: &[NamedFile],
    ) -> Result<(), ReplayError> {
        if cursor.is_damaged_while_written(later).map_err(io_error("read", cursor.path()))? {
            return Err(damage(cursor, ending, self.newest, &LOG_HEADER));
        }
        self.note_file(&cursor);
        Ok(())
    }

    fn note_file(&mut self, cursor: &LogCursor) {
        let path = cursor.path();
        self.outcome.gaps.extend(self.gap_inside.take());
        if let Some(offset) = cursor.skipped {
            warn_of_covered_damage(path, offset, self.after);
            self.survived.covered.push((path.to_owned(), offset));
        }
        self.outcome.files.push(path.to_owned());
    }

    /// Holds after each file, whatever the file contains.
    fn check(&self) {
        let newest = self.newest.map_or(self.after, |newest| newest.max(self.after));
        assert_eq!(self.outcome.last, newest, "the newest record is applied, or the snapshot covers it");
        assert_eq!(self.outcome.records > 0, self.outcome.last > self.after);
    }
}

pub(super) fn warn_of_covered_damage(path: &Path, offset: usize, snapshot: Zxid) {
    log::warn!(
        "{} is damaged or unreadable at byte {offset}. No data is lost: recovery from the snapshot at \
         {snapshot} does not need that part. Check the disk",
        path.display()
    );
}

/// The error for the damage at which `cursor` has stopped in the file's `bytes`, after the transaction `last`.
fn damage(cursor: LogCursor, ending: Ending, last: Option<Zxid>, bytes: &[u8]) -> ReplayError {
    let (path, offset) = (cursor.path().to_owned(), cursor.offset() as u64);
    match cursor.read_error {
        Some(source) => io_error("read", &path)(source),
        None if bytes.is_empty() => {
            ReplayError::NotALog { path, reason: "length 0, with newer logs after it" }
        }
        None if offset == 0 => ReplayError::NotALog { path, reason: "its first bytes are not ZKLG" },
        None => ReplayError::Damaged { path, offset, after: last.unwrap_or(cursor.last), ending },
    }
}

/// A record and where it was found.
#[derive(Clone, Copy, Debug)]
pub struct Place<'a> {
    /// From its header.
    pub zxid: Zxid,
    /// Header, body and perhaps a digest.
    pub transaction: &'a [u8],
    /// The log file.
    pub path: &'a Path,
    /// Byte offset in it.
    pub offset: u64,
    /// Earlier transactions may be gone ([`GapCause::Unknown`]).
    pub(crate) is_after_hole: bool,
}

/// Carries out the repairs and makes durable what was read: records that nobody was told of yet are about to be
/// applied and shown, so they must not vanish with the next power cut. Call it when all maps are gone.
///
/// # Errors
/// [`ReplayError::Io`]. Interrupted at any point, the next recovery finds the same records.
pub fn repair(dirs: &DataDirs, replayed: &Replayed) -> Result<(), ReplayError> {
    for repair in &replayed.repairs {
        match repair {
            Repair::Cut { path, bytes } | Repair::Trim { path, bytes } => {
                let file = OpenOptions::new().write(true).open(path).map_err(io_error("open", path))?;
                file.set_len(*bytes).map_err(io_error("cut", path))?;
                file.sync_all().map_err(io_error("sync", path))?;
            }
            Repair::Remove { path } => {
                fs::remove_file(path).map_err(io_error("remove", path))?;
                sync_names(&dirs.logs).map_err(io_error("sync", &dirs.logs))?;
            }
        }
    }
    for path in &replayed.files {
        match File::open(path).and_then(|file| file.sync_all()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            outcome => outcome.map_err(io_error("sync", path))?,
        }
    }
    sync_names(&dirs.logs).map_err(io_error("sync", &dirs.logs))
}

/// Cuts the logs after `keep`, the last transaction to stay (P14), as a leader demands of a follower whose tail was
/// never committed. Later files go first, newest first, so that an interruption leaves a longer log but never a hole
/// (ZOOKEEPER-3701: a truncation that fails must be seen to fail). No log may be open.
///
/// Returns the last zxid that the logs then hold, if any is left.
///
/// # Errors
/// [`ReplayError`]: nothing is cut unless the file in which `keep` lies can be read up to it, from an indexed record or its start.
pub fn truncate(dirs: &DataDirs, keep: Zxid) -> Result<Option<Zxid>, ReplayError> {
    let logs = dirs.logs().map_err(io_error("list", &dirs.logs))?;
    let Some(first) = logs.first() else { return Ok(None) };
    if first.zxid > keep {
        // Everything in the logs is above: all of them go.
        return remove_logs(dirs, &logs).map(|()| None);
    }
    let index = first_log_for(&logs, keep);
    let (log, later) = (&logs[index], &logs[index + 1..]);
    let mut cursor = LogCursor::open(log, None).map_err(io_error("open", &log.path))?;
    cursor.skip_towards(keep);
    let (mut end, mut last) = (0, None);
    while last != Some(keep) {
        match cursor.advance() {
            Ok(zxid) if zxid <= keep => (end, last) = (cursor.offset(), Some(zxid)),
            Ok(_) => break,
            Err(ending) => match cursor.judge(ending, later).map_err(io_error("read", &log.path))? {
                (Verdict::Clean, _) => break,
                // Recovery has cut a torn tail of the last log, so one that is there now is damage.
                (Verdict::Torn, _) if !later.is_empty() => break,
                (_, bytes) => return Err(damage(cursor, ending, last, &bytes)),
            },
        }
    }
    remove_logs(dirs, later)?;
    repair(dirs, &Replayed { repairs: vec![Repair::ending_at(&log.path, end)], ..Replayed::default() })?;
    Ok(last)
}

fn remove_logs(dirs: &DataDirs, logs: &[NamedFile]) -> Result<(), ReplayError> {
    for log in logs.iter().rev() {
        fs::remove_file(&log.path).map_err(io_error("remove", &log.path))?;
    }
    sync_names(&dirs.logs).map_err(io_error("sync", &dirs.logs))
}
