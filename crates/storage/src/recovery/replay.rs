//! Reads the logs from the snapshot's zxid to the last record, and returns the repairs that they need (rows
//! P9, P10, P15, P31).
//!
//! Reading and repairing are two steps: nothing on the disk changes before everything was read and checked, and each
//! repair may be interrupted and done again.
//!
//! Records are delivered in strictly rising zxid order. As far as the files can show, none after the snapshot
//! is missing. Only the last non-empty log may be torn, or a log after which Apache took over. Damage among
//! the *covered* transactions, which the snapshot already has, is only logged as a warning. `log/segment.rs`
//! describes the flush marks and progress marks.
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
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum ReplayError {
    /// Acknowledged records may be lost. `after` is the last good transaction before `offset`.
    #[error(
        "{} is damaged at byte {offset}, after zxid {after} ({ending}): acknowledged transactions may be gone, so it is not cut. \
         Restore the file from a backup; or, in an ensemble, \
         check with `zkfast status` that the other servers have a leader and that your data is there, then move this \
         server's version-2 directory aside and let it copy their state; or let zkfast log repair cut the log there, and lose what follows. \
         With --skip, the repair of a standalone server's log drops only the damaged part",
        path.display()
    )]
    Damaged { path: PathBuf, offset: u64, after: Zxid, ending: Ending },
    /// A log that is not the last one is empty, or a file is no log at all.
    #[error("{} is not a transaction log ({reason}): restore it from a backup, or remove it if it is not one of this server's", path.display())]
    NotALog { path: PathBuf, reason: &'static str },
    /// Transactions are missing between two files, or between the snapshot and the first file. The history
    /// ends with `after`, but the log that begins with `found` was started after `previous`.
    #[error(
        "transactions are missing: {found} in {} (byte {offset}) was logged after {previous}, but what is there ends with \
         {after}; a log file is gone, or the end of the one before. Restore it from a backup; or, in an ensemble, \
         check with `zkfast status` that the other servers have a leader and that your data is there, then move this \
         server's version-2 directory aside and let it copy their state",
        path.display()
    )]
    Missing { path: PathBuf, offset: u64, after: Zxid, previous: Zxid, found: Zxid },
    /// A file operation failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
}

pub(crate) fn io_error<'a>(
    action: &'static str,
    path: &'a Path,
) -> impl FnOnce(io::Error) -> ReplayError + 'a {
    move |source| ReplayError::Io { action, path: path.to_owned(), source: with_fix(source) }
}

/// A repair that the logs need before the next server uses them.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum Repair {
    /// Truncate a torn tail: nothing after the first `bytes` was acknowledged.
    Cut { path: PathBuf, bytes: u64 },
    /// Truncate a log to `bytes` without losing a record. This removes a progress mark, which earlier
    /// releases take for damage once another log follows. Or it removes harmless damage from the end of a
    /// log, before another repair removes the proof that it is harmless.
    Trim { path: PathBuf, bytes: u64 },
    /// Remove a log without a record. Its name is the zxid that the next transaction will get.
    Remove { path: PathBuf },
}

impl Repair {
    /// Ends a log at `end`, or removes it if no record would remain.
    pub(crate) fn ending_at(path: &Path, end: usize) -> Self {
        let path = path.to_owned();
        if end > LOG_HEADER.len() { Self::Cut { path, bytes: end as u64 } } else { Self::Remove { path } }
    }

    /// Like [`Self::ending_at`], for damage that hides no needed transaction, and is not reported as a torn
    /// write.
    fn trimming_at(path: &Path, end: usize) -> Self {
        match Self::ending_at(path, end) {
            Self::Cut { path, bytes } => Self::Trim { path, bytes },
            removal => removal,
        }
    }
}

/// A range of zxids within one epoch that have no transaction. If one file has several gaps that were never
/// logged, only the first is reported.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Gap {
    /// The transaction before the gap.
    pub after: Zxid,
    /// The transaction after the gap.
    pub found: Zxid,
    /// The file that holds `found`.
    pub path: PathBuf,
    /// The cause, as far as the files show it.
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
    /// No server ever logged them. Either both neighbours are in one file, or the later file records its
    /// predecessor.
    NeverLogged {
        /// The number of such gaps in the file.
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
    /// The number of records passed to `apply`.
    pub records: u64,
    /// The zxids without a transaction, for the server's log.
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
    mut apply: impl FnMut(ReplayedRecord<'_>) -> Result<(), E>,
) -> Result<(Replayed, SurvivedDamage), E> {
    let logs = dirs.logs().map_err(io_error("list", &dirs.logs))?;
    let (older, needed) = logs.split_at(first_log_after(&logs, after));
    let (used, unused) = needed.split_at(count_used(needed)?);
    let mut progress = ReplayProgress::new(after, rules, unused);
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
    let is_first_removed = needed
        .first()
        .is_some_and(|first| outcome.repairs.contains(&Repair::Remove { path: first.path.clone() }));
    // A tool skips these repairs: they do not affect the outcome, and a running server may still be finishing
    // the older log.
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
    /// Plans to remove the `unused` logs. They are removed before a log is cut, newest first, so that an
    /// interruption leaves no hole.
    fn new(after: Zxid, rules: ReadRules, unused: &[NamedFile]) -> Self {
        let repairs = unused.iter().rev().map(|log| Repair::Remove { path: log.path.clone() }).collect();
        Self {
            after,
            rules,
            newest: None,
            gap_inside: None,
            covered_tails: Vec::new(),
            survived: SurvivedDamage::default(),
            outcome: Replayed { last: after, repairs, ..Replayed::default() },
        }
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
        apply: &mut impl FnMut(ReplayedRecord<'_>) -> Result<(), E>,
    ) -> Result<Ending, E> {
        let mut indexer = LogIndexer::new(path.to_owned());
        let mut is_at_start = true;
        loop {
            let Record { zxid, offset, transaction, .. } = match cursor.advance() {
                Ok(_) => cursor.record(),
                Err(ending) => return Ok(ending),
            };
            let offset = offset as u64;
            let is_first_in_file = std::mem::take(&mut is_at_start);
            if self.newest.is_some_and(|newest| zxid <= newest) {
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
            let is_after_hole = !is_next && self.note_jump(zxid, is_first_in_file, path, offset)?;
            apply(ReplayedRecord { zxid, transaction, path, offset, is_after_hole })?;
            self.outcome.last = zxid;
            self.outcome.records += 1;
        }
    }

    /// Classifies a record whose zxid, `found`, is not the next one. Returns whether a log before it may be
    /// gone. Fails if the files prove a loss.
    #[cold]
    fn note_jump(
        &mut self,
        found: Zxid,
        is_first_in_file: bool,
        path: &Path,
        offset: u64,
    ) -> Result<bool, ReplayError> {
        let after = self.outcome.last;
        assert!(found > after);
        let boundary = if is_first_in_file {
            LogBoundary::before_file(path, after, found).map_err(io_error("read", path))?
        } else {
            // Records within one file are contiguous, so nothing is lost between two of them.
            LogBoundary::of(after, found, Some(after))
        };
        let gap = |cause| Gap { after, found, path: path.to_owned(), cause };
        match boundary {
            LogBoundary::Missing { previous } => {
                Err(ReplayError::Missing { path: path.to_owned(), offset, after, previous, found })
            }
            LogBoundary::Complete | LogBoundary::UnprovenEpochChange => Ok(false),
            LogBoundary::NeverLogged => {
                match &mut self.gap_inside {
                    Some(Gap { cause: GapCause::NeverLogged { count }, .. }) => *count += 1,
                    first => *first = Some(gap(GapCause::NeverLogged { count: 1 })),
                }
                Ok(false)
            }
            LogBoundary::UnexplainedGap => {
                let before = self.outcome.files.last().cloned();
                self.outcome.gaps.push(gap(GapCause::Unknown { before }));
                Ok(true)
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

    /// Like [`Self::finish_file`], for a file that a server is writing, which needs no repair.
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

    /// Asserts the invariants that hold after each file, whatever the file contains.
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
pub struct ReplayedRecord<'a> {
    /// The zxid in the transaction's header.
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

/// Carries out the repairs, and syncs the logs that were read. Their unacknowledged records are about to
/// become visible, so they must survive the next power cut. Call it when no log is mapped.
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

/// Cuts the logs after `keep`, the last transaction to stay (P14), as a leader demands of a follower whose
/// tail was never committed. Later files are removed first, newest first, so that an interruption leaves a
/// longer log but never a hole (ZOOKEEPER-3701: a truncation that fails must be seen to fail). No log may be
/// open.
///
/// Returns the last zxid that the logs then hold, if any is left.
///
/// # Errors
/// [`ReplayError`]: nothing is cut unless the file in which `keep` lies can be read up to it, from an indexed record or its start.
pub fn truncate(dirs: &DataDirs, keep: Zxid) -> Result<Option<Zxid>, ReplayError> {
    let logs = dirs.logs().map_err(io_error("list", &dirs.logs))?;
    let Some(first) = logs.first() else { return Ok(None) };
    if first.zxid > keep {
        // Every record is after `keep`, so all logs are removed.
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
