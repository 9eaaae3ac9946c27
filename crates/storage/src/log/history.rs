//! Reads the log of a running server: for learners that missed transactions, and at the start, to find the
//! oldest transaction that this server can send (rows Q49-Q51).
//!
//! The files are read with `pread`, not mapped. A log may be truncated or purged meanwhile, which only
//! shortens a read, but would raise SIGBUS in a map. Only durable records may be requested, because newer
//! bytes of the same file may still be in flight. All calls block, so they run on helper threads.

use super::{
    boundary::LogBoundary,
    log_cursor::LogCursor,
    records::Ending,
    segment::{checksum, is_own},
};
use crate::{
    data_dirs::{DataDirs, NamedFile, add_path, first_log_after},
    snapshot::snapshot_scan::is_whole,
};
use rustix::fs::Advice;
use std::{
    fs::{self, File},
    io,
    path::Path,
};
use zkfast_wire::Zxid;

/// The end of each warning about a damaged file that is older than the newest snapshot.
const COVERED_DAMAGE_ADVICE: &str = "No data is lost, because a newer snapshot covers it. Check the disk";

/// Why a range of transactions cannot be read from the logs.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The start of the range was purged, or a file was removed meanwhile.
    #[error("the log does not hold what follows {after}: the next record is {found:?}")]
    Gone {
        /// The last record that was found.
        after: Zxid,
        /// The zxid found instead of the expected one.
        found: Option<Zxid>,
    },
    /// A file operation failed, or a log is damaged or unreadable (`InvalidData`). The message names the file.
    #[error("cannot read the logs: {0}")]
    Io(#[from] io::Error),
}

/// Reads the records above one zxid, through another one, oldest first.
#[derive(Debug)]
pub struct LogReader {
    /// The logs that are not opened yet, oldest first.
    files: std::vec::IntoIter<NamedFile>,
    cursor: Option<LogCursor>,
    /// The zxid of the record that was returned last, or the one to start after.
    last: Zxid,
    last_offset: u64,
    through: Zxid,
}

impl LogReader {
    /// A reader of the records above `after`, through `through`, which must be durable.
    pub fn new(dirs: &DataDirs, after: Zxid, through: Zxid) -> io::Result<Self> {
        Ok(Self::from_logs(dirs.logs()?, after, through))
    }

    fn from_logs(mut logs: Vec<NamedFile>, after: Zxid, through: Zxid) -> Self {
        logs.drain(..first_log_after(&logs, after));
        Self { files: logs.into_iter(), cursor: None, last: after, last_offset: 0, through }
    }

    /// A reader that continues after the record `after`, and the checksum of that record. `None` if the logs
    /// do not hold it.
    ///
    /// `hint` is that record's [`last_offset`](Self::last_offset). It saves reading the file from its start.
    pub fn resume(
        dirs: &DataDirs,
        after: Zxid,
        through: Zxid,
        hint: Option<u64>,
    ) -> Result<Option<(Self, u32)>, HistoryError> {
        let previous = Zxid(after.0.saturating_sub(1));
        // Read the record `after` itself: at the hinted offset first, and then without the hint.
        for hint in hint.map(Some).into_iter().chain([None]) {
            let mut reader = Self::new(dirs, previous, after)?;
            if let Some(offset) = hint {
                let Ok(cursor) = reader.open_next() else { continue };
                cursor.seek(offset.min(i64::MAX as u64) as usize);
            }
            match reader.next_record() {
                Ok(Some((_, transaction))) => {
                    let sum = checksum(transaction);
                    reader.through = through;
                    return Ok(Some((reader, sum)));
                }
                Ok(None) | Err(HistoryError::Gone { .. }) => {}
                // A wrong hint looks like damage.
                Err(_) if hint.is_some() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// The file offset of the record that was returned last.
    pub fn last_offset(&self) -> u64 {
        self.last_offset
    }

    /// The next record: header, body and perhaps a digest. `None` after the last one.
    ///
    /// # Errors
    /// The records returned before the error are valid. The remaining ones cannot be read.
    pub fn next_record(&mut self) -> Result<Option<(Zxid, &[u8])>, HistoryError> {
        if self.last >= self.through {
            return Ok(None);
        }
        let mut zxid = self.last;
        while zxid <= self.last {
            zxid = match self.cursor.as_mut().map_or(Err(Ending::EndOfFile), LogCursor::advance) {
                Ok(zxid) => zxid,
                Err(ending) => self.enter_next_file(ending)?,
            };
        }
        if zxid > self.through {
            return Err(HistoryError::Gone { after: self.last, found: Some(zxid) });
        }
        let record = self.cursor.as_ref().expect("it has read a record").record();
        (self.last, self.last_offset) = (zxid, record.offset as u64);
        Ok(Some((zxid, record.transaction)))
    }

    /// Moves to the first record of the next file, after the current file has stopped with `ending`.
    ///
    /// Unlike recovery, it fails at a gap that may be a lost log: a learner would never notice the loss.
    fn enter_next_file(&mut self, mut ending: Ending) -> Result<Zxid, HistoryError> {
        // The current file and any empty files after it, each with the reason why its records ended.
        let mut ended_files = Vec::new();
        let after = self.last;
        let found = loop {
            ended_files.extend(self.cursor.take().map(|cursor| (cursor, ending)));
            match self.open_next().map(LogCursor::advance) {
                Ok(Ok(zxid)) => break Some(zxid),
                Ok(Err(next)) => ending = next,
                Err(HistoryError::Gone { .. }) => break None,
                Err(error) => return Err(error),
            }
        };
        let mut outcome = Err(HistoryError::Gone { after, found });
        if let Some((zxid, path)) = found.zip(self.cursor.as_ref().map(LogCursor::path)) {
            match LogBoundary::before_file(path, after, zxid).map_err(add_path(path))? {
                LogBoundary::Complete | LogBoundary::NeverLogged => return Ok(zxid),
                LogBoundary::UnprovenEpochChange => {
                    // The next file does not record its predecessor, so Apache has written it. If Apache
                    // replaced a zkfast that was killed in a write, it has left that torn tail in place,
                    // which is no damage. So the ends of zkfast's files are not checked below.
                    ended_files.retain(|(cursor, _)| !is_own(&cursor.header));
                    outcome = Ok(zxid);
                }
                LogBoundary::UnexplainedGap | LogBoundary::Missing { .. } => {}
            }
        }
        // Damage at the end of a file may hide records, so it is reported in place of the outcome.
        let damage = ended_files.into_iter().find_map(|(cursor, ending)| cursor.into_damage(ending));
        damage.map_or(outcome, |damage| Err(damage.into()))
    }

    fn open_next(&mut self) -> Result<&mut LogCursor, HistoryError> {
        let log = self.files.next().ok_or(HistoryError::Gone { after: self.last, found: None })?;
        // Without this advice the kernel reads megabytes ahead, and a flush of the log waits for that.
        let cursor =
            File::open(&log.path).and_then(|file| LogCursor::of(file, &log, Some(self.last), Advice::Random));
        let cursor = self.cursor.insert(cursor.map_err(add_path(&log.path))?);
        cursor.skip_towards(Zxid(self.last.0.saturating_add(1)));
        Ok(cursor)
    }
}

/// Consecutive zxids: the first and the last.
pub type Run = (Zxid, Zxid);

/// Adds a zxid to runs in rising order.
pub(crate) fn add_to_runs(runs: &mut Vec<Run>, zxid: Zxid) {
    match runs.last_mut() {
        Some((_, last)) if last.next() == Some(zxid) => *last = zxid,
        _ => runs.push((zxid, zxid)),
    }
}

/// Finds how far back the history before the snapshot at `newest` can be sent to learners. Returns the zxid
/// of an older, valid snapshot from which the logs lead to `newest` without a gap, and the zxids between the
/// two. `None` if there is no such snapshot. Reads at most `bytes_max` bytes of log.
///
/// The log contains the zxid of each snapshot that this server has taken. Any other snapshot came from a
/// leader. The files before it belong to another history, or lack a part of this one
/// (`snapshot::remove_superseded`).
pub fn find_older_history(
    dirs: &DataDirs,
    newest: Zxid,
    bytes_max: u64,
) -> io::Result<Option<(Zxid, Vec<Run>)>> {
    find_older_history_with(dirs, newest, bytes_max, is_whole)
}

/// Like [`find_older_history`], with the test that the older snapshot must pass.
pub(crate) fn find_older_history_with(
    dirs: &DataDirs,
    newest: Zxid,
    bytes_max: u64,
    is_usable: impl Fn(&Path) -> bool,
) -> io::Result<Option<(Zxid, Vec<Run>)>> {
    let logs = dirs.logs()?;
    let mut bytes = 0;
    // Counting back from `newest`, the index of the first log that exceeds `bytes_max`.
    let beyond_limit = logs[..logs.partition_point(|log| log.zxid <= newest)].iter().rposition(|log| {
        bytes += fs::metadata(&log.path).map_or(0, |metadata| metadata.len());
        bytes > bytes_max
    });
    let snapshots = dirs.snapshots()?;
    // A break in the history rules out all snapshots before it, so the logs are not read again for each of them.
    let mut broken_at = Zxid(i64::MIN);
    for snapshot in &snapshots {
        let is_too_old = beyond_limit.is_some_and(|index| first_log_after(&logs, snapshot.zxid) <= index);
        if is_too_old || !(broken_at..newest).contains(&snapshot.zxid) {
            continue;
        }
        let mut reader = LogReader::from_logs(logs.clone(), snapshot.zxid, newest);
        let Some(runs) = read_runs(&mut reader)? else {
            broken_at = reader.last;
            continue;
        };
        let mut later = snapshots.iter().filter(|later| later.zxid > snapshot.zxid && later.zxid <= newest);
        // A later snapshot whose zxid is not in the logs came from a leader, which breaks the history.
        if let Some(from_leader) = later.rfind(|later| !runs_contain(&runs, later.zxid)) {
            broken_at = from_leader.zxid;
        } else if is_usable(&snapshot.path) {
            return Ok(Some((snapshot.zxid, runs)));
        } else {
            warn_of_older_snapshot(&snapshot.path);
        }
    }
    Ok(None)
}

pub(crate) fn warn_of_older_snapshot(path: &Path) {
    log::warn!("{} is damaged or unreadable. {COVERED_DAMAGE_ADVICE}", path.display());
}

fn runs_contain(runs: &[Run], zxid: Zxid) -> bool {
    runs.iter().any(|(first, last)| *first <= zxid && zxid <= *last)
}

/// All zxids of `reader`; `None` if the logs have a hole or damage there.
fn read_runs(reader: &mut LogReader) -> io::Result<Option<Vec<Run>>> {
    let mut runs = Vec::new();
    loop {
        match reader.next_record() {
            Ok(Some((zxid, _))) => add_to_runs(&mut runs, zxid),
            Ok(None) => return Ok(Some(runs)),
            Err(HistoryError::Gone { .. }) => return Ok(None),
            Err(HistoryError::Io(error)) if error.kind() == io::ErrorKind::PermissionDenied => {
                return Err(error);
            }
            Err(HistoryError::Io(error)) => {
                log::warn!("{error}. {COVERED_DAMAGE_ADVICE}");
                return Ok(None);
            }
        }
    }
}
