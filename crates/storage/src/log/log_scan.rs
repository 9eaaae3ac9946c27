//! Reads logs for the tools: in bounded memory, and without changing them. A damaged file does not end the
//! scan.
//!
//! It checks the end of a file and a hole between two files as `replay` does, but reports each fault instead of stopping at the
//! first. The files may belong to a running server: a record that it is appending during the scan is no
//! damage.

use super::{
    boundary::LogBoundary,
    log_cursor::{LogCursor, READ_BYTES, are_unused},
    records::{self, Ending, Record},
    segment::{LOG_HEADER, PREFIX_BYTES},
    tail::Verdict,
};
use crate::{
    data_dirs::{NamedFile, log_zxid},
    markers::lock,
};
use rustix::fs::Advice;
use std::{
    fmt,
    fs::File,
    io,
    ops::RangeInclusive,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    time::Instant,
};
use zkfast_wire::{TxnHeader, Zxid};

/// The header of each log that Apache writes.
const APACHE_HEADER: [u8; LOG_HEADER.len()] = *b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0";

/// Receives the number of bytes of each read, for a progress bar.
pub(crate) type OnRead<'a> = &'a dyn Fn(u64);

/// Something that is wrong with a file.
#[derive(Clone, Debug)]
pub struct Finding {
    /// The file.
    pub path: PathBuf,
    /// Data may be lost. Otherwise it is a warning: a server starts, and has all that it acknowledged.
    pub is_damage: bool,
    /// The position in bytes, unless the finding concerns the whole file.
    pub offset: Option<u64>,
    /// The text for the operator, without the path and the offset.
    pub message: String,
}

impl Finding {
    /// A finding that data may be lost.
    pub fn damage(path: &Path, message: impl fmt::Display) -> Self {
        Self { path: path.to_owned(), is_damage: true, offset: None, message: message.to_string() }
    }

    /// A finding without loss of data.
    pub fn warning(path: &Path, message: impl fmt::Display) -> Self {
        Self { is_damage: false, ..Self::damage(path, message) }
    }

    /// Adds the position in bytes.
    pub fn at(self, offset: usize) -> Self {
        Self { offset: Some(offset as u64), ..self }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.path.display())?;
        if let Some(offset) = self.offset {
            write!(f, ", byte {offset}")?;
        }
        write!(f, ": {}", self.message)
    }
}

/// An item found by a scan, in log order.
pub enum LogEvent<'a> {
    /// A record with a good checksum, and its file.
    Record(Record<'a>, &'a Path),
    /// Damage or a warning.
    Finding(Finding),
}

/// What a scan reports.
#[derive(Clone, Copy, Debug)]
pub struct ScanOptions {
    /// The state at this zxid is known from a snapshot, so holes up to there are only warnings.
    pub base: Zxid,
    /// Damage among the transactions through this zxid is skipped, as in a recovery. With `None`, even the
    /// unused space of a log is read whole.
    pub covered: Option<Zxid>,
    /// If false, the rest of a file whose records end in the usual way is not read. Records that are lost at
    /// its end then show only as a hole before the next file.
    pub checks_ends: bool,
}

impl ScanOptions {
    /// Reports all damage.
    pub const fn thorough(base: Zxid) -> Self {
        Self { base, covered: None, checks_ends: true }
    }

    /// For a reader that needs only the records after `base`.
    pub const fn after(base: Zxid) -> Self {
        Self { base, covered: Some(base), checks_ends: false }
    }
}

/// Reads `logs`, oldest first. Returns a warning for each file in which it has skipped damage.
///
/// # Errors
/// An error of `visit` ends the scan. A file that cannot be read is a [`Finding`].
pub fn scan<E>(
    logs: &[NamedFile],
    ScanOptions { base, covered, checks_ends }: ScanOptions,
    on_read: OnRead<'_>,
    mut visit: impl FnMut(LogEvent<'_>) -> Result<(), E>,
) -> Result<Vec<Finding>, E> {
    let (mut last, mut skipped) = (None, Vec::new());
    for (index, log) in logs.iter().enumerate() {
        let path = &*log.path;
        let mut read = || -> io::Result<Result<(), E>> {
            let file = File::open(path)?;
            // Check the lock before reading: a log that is finished now will not change.
            let is_being_written = lock::is_being_written(&file);
            let length = file.metadata()?.len();
            let mut cursor = LogCursor::of(file, log, covered, Advice::Sequential)?;
            cursor.reads_all_zeros = covered.is_none();
            if cursor.offset() > 0 && ![LOG_HEADER, APACHE_HEADER].contains(&cursor.header) {
                let message = "has an unknown version or database id. Servers ignore both";
                if let Err(error) = visit(LogEvent::Finding(Finding::warning(path, message).at(4))) {
                    return Ok(Err(error));
                }
            }
            let (mut is_first, mut reported) = (true, 0);
            let ending = loop {
                let record = match cursor.advance() {
                    Ok(_) => cursor.record(),
                    Err(ending) => break ending,
                };
                if record.end >= reported + READ_BYTES {
                    on_read((record.end - std::mem::replace(&mut reported, record.end)) as u64);
                }
                let gap = if std::mem::take(&mut is_first) {
                    check_boundary(path, last, base, record.zxid)?
                } else {
                    None
                };
                last = last.max(Some(record.zxid));
                let mut events =
                    gap.map(LogEvent::Finding).into_iter().chain([LogEvent::Record(record, path)]);
                if let Err(error) = events.try_for_each(&mut visit) {
                    return Ok(Err(error));
                }
            };
            on_read(length.saturating_sub(reported as u64));
            let ends_normally =
                cursor.offset() > 0 && matches!(ending, Ending::ZeroLength | Ending::EndOfFile);
            // Without `checks_ends`, an open log or a normal end needs only a header and no read error.
            let finding = if !checks_ends && (is_being_written || ends_normally) {
                cursor.read_error.take().map_or(Ok(header_damage(&cursor)), Err)?
            } else if is_being_written {
                check_open_end(&mut cursor, ending, &logs[index..])?
            } else {
                check_end(&mut cursor, ending, &logs[index..])?
            };
            let message = "damaged or unreadable, in a part that recovery does not need";
            skipped.extend(cursor.skipped.map(|offset| Finding::warning(path, message).at(offset)));
            Ok(finding.map_or(Ok(()), |finding| visit(LogEvent::Finding(finding))))
        };
        match read() {
            Ok(outcome) => outcome?,
            // Purged since it was listed. If it was needed, the next file shows the hole.
            Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => {}
            Err(error) => {
                visit(LogEvent::Finding(Finding::damage(path, format!("cannot be read: {error}"))))?
            }
        }
    }
    Ok(skipped)
}

/// Visits records of a log of this process, until `visit` returns false. It begins at or before the start of
/// `zxids`, as closely as the index allows. It does not read ahead, which would delay the log's flushes.
///
/// # Errors
/// The file is unreadable or damaged, or `deadline` has passed.
pub fn scan_stretch(
    log: &NamedFile,
    zxids: RangeInclusive<Zxid>,
    deadline: Instant,
    visit: &mut dyn FnMut(Record<'_>) -> bool,
) -> io::Result<()> {
    let mut cursor = LogCursor::of(File::open(&log.path)?, log, None, Advice::Random)?;
    cursor.skip_towards(*zxids.start());
    let mut next_deadline_check = 0;
    // The record after the range may be half written.
    while cursor.last < *zxids.end() {
        if cursor.offset() >= next_deadline_check {
            next_deadline_check = cursor.offset() + READ_BYTES;
            if Instant::now() >= deadline {
                return Err(io::ErrorKind::TimedOut.into());
            }
        }
        match cursor.advance() {
            Ok(zxid) if zxid <= *zxids.end() && visit(cursor.record()) => {}
            Ok(_) => break,
            Err(Ending::ZeroLength | Ending::EndOfFile) if cursor.offset() > 0 => break,
            Err(ending) => return Err(io::Error::other(format!("damaged after {}: {ending}", cursor.last))),
        }
    }
    Ok(())
}

/// Whether transactions may be missing between `reached` and the start of `log`.
pub fn may_follow_hole(log: &NamedFile, reached: Zxid) -> bool {
    let boundary = LogBoundary::before_file(&log.path, reached, log.zxid);
    matches!(boundary, Err(_) | Ok(LogBoundary::Missing { .. } | LogBoundary::UnexplainedGap))
}

/// The zxid and the time of a log's first transaction. It reads 60 bytes, and so verifies no checksum.
pub fn first_transaction(log: &NamedFile) -> Option<(Zxid, i64)> {
    let mut header = [0; TxnHeader::ENCODED_BYTES];
    File::open(&log.path).ok()?.read_exact_at(&mut header, (LOG_HEADER.len() + PREFIX_BYTES) as u64).ok()?;
    let zxid = records::zxid_of(&header);
    (zxid > Zxid::ZERO).then_some((zxid, TxnHeader::time_of(&header)?))
}

/// Wraps a single log file for [`scan`]. If its name has no zxid, 1 is assumed.
pub fn alone(path: &Path) -> NamedFile {
    let zxid = path.file_name().and_then(|name| log_zxid(name.to_str()?));
    NamedFile { zxid: zxid.unwrap_or(Zxid(1)), path: path.to_owned() }
}

/// Reports a gap between `last` and `first`, the first record of the file at `path`.
fn check_boundary(path: &Path, last: Option<Zxid>, base: Zxid, first: Zxid) -> io::Result<Option<Finding>> {
    let is_needed = first > base;
    let Some(reached) = (if is_needed { last.max(Some(base)) } else { last }) else { return Ok(None) };
    Ok(match LogBoundary::before_file(path, reached, first)? {
        LogBoundary::Missing { previous } => {
            let message = format!(
                "the transactions after {reached} through {previous} are missing: this log begins with {first}"
            );
            Some(if is_needed {
                Finding::damage(path, message + ". A log is gone, or the end of one")
            } else {
                Finding::warning(
                    path,
                    message + ". Recovery begins at a later snapshot, and does not need them",
                )
            })
        }
        LogBoundary::UnexplainedGap if is_needed => Some(Finding::warning(
            path,
            format!(
                "there is no transaction between {reached} and {first}. Either a log is gone, or an Apache leader used those \
                 zxids up without logging anything"
            ),
        )),
        LogBoundary::Complete
        | LogBoundary::NeverLogged
        | LogBoundary::UnprovenEpochChange
        | LogBoundary::UnexplainedGap => None,
    })
}

fn header_damage(cursor: &LogCursor) -> Option<Finding> {
    let message = "is not a transaction log: it does not begin with ZKLG";
    (cursor.offset() == 0).then(|| Finding::damage(cursor.path(), message).at(0))
}

/// Checks what follows the last good record in the first of `logs`.
fn check_end(cursor: &mut LogCursor, ending: Ending, logs: &[NamedFile]) -> io::Result<Option<Finding>> {
    let (path, end, last) = (&logs[0].path, cursor.offset(), cursor.last);
    if end == 0 && are_unused(logs)? {
        let message = "is empty, as a crash can leave the newest log. The next start removes it";
        return Ok(Some(Finding::warning(path, message)));
    }
    if cursor.ends_cleanly(&logs[1..])? {
        return Ok(None);
    }
    let (verdict, bytes) = cursor.judge(ending, &logs[1..])?;
    // This check comes after the verdict, so that it sees every append that the verdict saw.
    if verdict == Verdict::Clean || logs.len() == 1 && cursor.is_being_appended(&bytes) {
        return Ok(None);
    }
    // Apache has left the torn write in place, and has gone on in the next log. No start needs to cut it.
    if verdict == Verdict::Torn && !are_unused(&logs[1..])? {
        return Ok(None);
    }
    if verdict == Verdict::Torn {
        let message =
            format!("the write after {last} is incomplete, as a crash leaves it. The next start cuts it off");
        return Ok(Some(Finding::warning(path, message).at(end)));
    }
    Ok(Some(end_damage(cursor, ending)))
}

/// Like [`check_end`], for a log that a server is writing.
fn check_open_end(cursor: &mut LogCursor, ending: Ending, logs: &[NamedFile]) -> io::Result<Option<Finding>> {
    let is_unused = cursor.offset() == 0 && are_unused(logs)?;
    Ok((!is_unused && cursor.is_damaged_while_written(&logs[1..])?).then(|| end_damage(cursor, ending)))
}

fn end_damage(cursor: &LogCursor, ending: Ending) -> Finding {
    let finding = if let Some(error) = &cursor.read_error {
        Finding::damage(cursor.path(), format!("cannot be read: {error}"))
    } else {
        let message = format!("damaged after {}: {ending}. See zkfast log repair", cursor.last);
        header_damage(cursor).unwrap_or(Finding::damage(cursor.path(), message))
    };
    finding.at(cursor.offset())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::segment::push_record;

    /// A preallocated Apache log with the transactions 1 to `last`.
    fn apache_log(last: i64) -> Vec<u8> {
        let mut bytes = APACHE_HEADER.to_vec();
        for zxid in 1..=last {
            push_record(&mut bytes, &[&[1; 12][..], &zxid.to_be_bytes(), &[1; 12]].concat());
        }
        bytes.resize(8192, 0);
        bytes
    }

    /// Scans a log of one transaction whose content becomes `later` during the scan. Returns the findings.
    fn findings_when_rewritten(later: &[u8]) -> Vec<Finding> {
        let (file, mut findings) = (tempfile::NamedTempFile::new().unwrap(), Vec::new());
        file.as_file().write_all_at(&apache_log(1), 0).unwrap();
        let scanned = scan(&[alone(file.path())], ScanOptions::thorough(Zxid::ZERO), &|_| {}, |event| {
            if let LogEvent::Finding(finding) = event {
                findings.push(finding);
            }
            file.as_file().write_all_at(later, 0)
        });
        scanned.unwrap();
        findings
    }

    /// Danger: the log of a running Apache server is reported as damaged, and an operator repairs it.
    #[test]
    fn records_appended_during_a_scan_are_no_damage() {
        let mut grown = apache_log(3);
        let findings = findings_when_rewritten(&grown);
        assert!(findings.is_empty(), "{findings:?}");
        let second = records::read(&grown, APACHE_HEADER.len()).unwrap().end;
        grown[second + 20] ^= 1;
        assert!(matches!(&findings_when_rewritten(&grown)[..], [Finding { is_damage: true, .. }]));
    }
}
