//! Reads logs for the tools: in bounded memory, without changing them, and past a damaged file to the next.
//!
//! It checks the end of a file and a hole between two files as `replay` does, but reports each fault instead of stopping at the
//! first. The files may belong to a running server: the end of a log is not checked if its writer has locked it, or appends to it
//! during the scan.

use crate::{
    data_dirs::{NamedFile, log_zxid},
    history::previous_log,
    map::FileMap,
    records::{self, Ending, Record},
    replay::was_taken_over,
    segment::{LOG_HEADER, RECORD_OVERHEAD_BYTES, is_zero},
    tail::{self, Verdict},
};
use std::{
    fmt,
    fs::{File, TryLockError},
    io::{self, Read},
    path::{Path, PathBuf},
};
use zkfast_wire::Zxid;

/// Bytes read at a time; more for a longer record.
const READ_BYTES: u64 = 256 << 10;

/// The header of each log that Apache writes.
const APACHE_HEADER: [u8; LOG_HEADER.len()] = *b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0";

/// Is told the number of bytes of each read, for a progress bar.
pub(crate) type OnRead<'a> = &'a dyn Fn(u64);

/// Something that is wrong with a file.
#[derive(Clone, Debug)]
pub struct Finding {
    pub path: PathBuf,
    /// Data may be lost. Otherwise it is a warning: a server starts, and has all that it acknowledged.
    pub is_damage: bool,
    pub offset: Option<u64>,
    pub message: String,
}

impl Finding {
    pub fn damage(path: &Path, message: impl fmt::Display) -> Self {
        Self { path: path.to_owned(), is_damage: true, offset: None, message: message.to_string() }
    }

    pub fn warning(path: &Path, message: impl fmt::Display) -> Self {
        Self { is_damage: false, ..Self::damage(path, message) }
    }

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
    Finding(Finding),
}

/// Reads `logs`, oldest first. The state at `base` is known from a snapshot, so holes up to there are only warnings.
///
/// # Errors
/// That of `visit`, which ends the scan. A file that cannot be read is a [`Finding`].
pub fn scan<E>(
    logs: &[NamedFile],
    base: Zxid,
    on_read: OnRead<'_>,
    mut visit: impl FnMut(LogEvent<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let mut last = None;
    for (index, log) in logs.iter().enumerate() {
        let path = &*log.path;
        let mut read = || -> io::Result<Result<(), E>> {
            let mut file = Reading::open(path, on_read)?;
            if let Some(finding) = file.check_header(path, &logs[index + 1..])? {
                let is_unreadable = !file.buffer.starts_with(b"ZKLG");
                let outcome = visit(LogEvent::Finding(finding));
                if is_unreadable || outcome.is_err() {
                    return Ok(outcome);
                }
            }
            let mut is_first = true;
            let ending = loop {
                let record = match file.next_record()? {
                    Ok(record) => record,
                    Err(ending) => break ending,
                };
                let hole =
                    if std::mem::take(&mut is_first) { hole(path, last, base, record.zxid)? } else { None };
                last = last.max(Some(record.zxid));
                let mut events =
                    hole.map(LogEvent::Finding).into_iter().chain([LogEvent::Record(record, path)]);
                if let Err(error) = events.try_for_each(&mut visit) {
                    return Ok(Err(error));
                }
            };
            let before = last.filter(|_| !is_first).unwrap_or(Zxid(log.zxid.0.saturating_sub(1)));
            let finding = file.check_end(path, ending, before, &logs[index + 1..])?;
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
    Ok(())
}

/// One log file of any name, for [`scan`].
pub fn alone(path: &Path) -> NamedFile {
    let zxid = path.file_name().and_then(|name| log_zxid(name.to_str()?));
    NamedFile { zxid: zxid.unwrap_or(Zxid(1)), path: path.to_owned() }
}

/// The gap between `last` and `first`, the first record of the file at `path`.
fn hole(path: &Path, last: Option<Zxid>, base: Zxid, first: Zxid) -> io::Result<Option<Finding>> {
    let is_needed = first > base;
    let Some(reached) = (if is_needed { last.max(Some(base)) } else { last }) else { return Ok(None) };
    if first.0 <= reached.0.saturating_add(1) {
        return Ok(None);
    }
    Ok(match previous_log(path)? {
        Some(previous) if previous > reached => {
            let message = format!(
                "the transactions after {reached} through {previous} are missing: this log begins with {first}"
            );
            Some(if is_needed {
                Finding::damage(path, message + ". A log is gone, or the end of one")
            } else {
                Finding::warning(path, message + ". A later snapshot has their effects")
            })
        }
        None if is_needed && first.epoch() == reached.epoch() => Some(Finding::warning(
            path,
            format!(
                "there is no transaction between {reached} and {first}. Either a log is gone, or an Apache leader used those \
                 zxids up without logging anything"
            ),
        )),
        Some(_) | None => None,
    })
}

/// Whether nothing was ever written to any of these logs.
fn are_unused(logs: &[NamedFile]) -> io::Result<bool> {
    for log in logs {
        let mut head = Vec::new();
        File::open(&log.path)?.take(READ_BYTES).read_to_end(&mut head)?;
        if !is_zero(head.get(LOG_HEADER.len()..).unwrap_or_default()) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A window that moves over one file.
struct Reading<'a> {
    file: File,
    length: u64,
    is_being_written: bool,
    buffer: Vec<u8>,
    /// File offset of the buffer.
    start: usize,
    /// Of the next record, in the buffer.
    at: usize,
    on_read: OnRead<'a>,
}

impl<'a> Reading<'a> {
    fn open(path: &Path, on_read: OnRead<'a>) -> io::Result<Self> {
        let file = File::open(path)?;
        // Check the lock before reading: a log that is finished now will not change.
        let is_being_written = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
        let length = file.metadata()?.len();
        let mut this = Self { file, length, is_being_written, buffer: Vec::new(), start: 0, at: 0, on_read };
        this.fill()?;
        this.at = LOG_HEADER.len().min(this.buffer.len());
        Ok(this)
    }

    /// Reads on; false at the end of the file.
    fn fill(&mut self) -> io::Result<bool> {
        self.buffer.drain(..self.at);
        self.start += std::mem::take(&mut self.at);
        let wanted = READ_BYTES.max(self.buffer.len() as u64);
        let read = (&self.file).take(wanted).read_to_end(&mut self.buffer)?;
        (self.on_read)(read as u64);
        Ok(read > 0)
    }

    fn check_header(&self, path: &Path, later: &[NamedFile]) -> io::Result<Option<Finding>> {
        let header = self.buffer.first_chunk();
        Ok(if header == Some(&LOG_HEADER) || header == Some(&APACHE_HEADER) {
            None
        } else if is_zero(&self.buffer) && are_unused(later)? {
            Some(Finding::warning(
                path,
                "is empty, as a crash can leave the newest log. The next start removes it",
            ))
        } else if header.is_some_and(|header| header.starts_with(b"ZKLG")) {
            Some(Finding::warning(path, "has an unknown version or database id. Servers ignore both").at(4))
        } else {
            Some(Finding::damage(path, "is not a transaction log: it does not begin with ZKLG").at(0))
        })
    }

    fn next_record(&mut self) -> io::Result<Result<Record<'_>, Ending>> {
        loop {
            let rest = &self.buffer[self.at..];
            let claimed =
                rest.get(8..12).map(|length| i32::from_be_bytes(*length.first_chunk().expect("4 bytes")));
            let needed = RECORD_OVERHEAD_BYTES + claimed.map_or(0, |length| length.max(0) as usize);
            // A damaged length may reach beyond the file.
            let fits = (self.start + self.at + needed) as u64 <= self.length;
            if rest.len() >= needed || !fits || !self.fill()? {
                break;
            }
        }
        Ok(records::read(&self.buffer, self.at).map(|record| {
            self.at = record.end;
            Record { offset: self.start + record.offset, end: self.start + record.end, ..record }
        }))
    }

    /// Checks what follows the last good record, which is `last`.
    fn check_end(
        &self,
        path: &Path,
        ending: Ending,
        last: Zxid,
        later: &[NamedFile],
    ) -> io::Result<Option<Finding>> {
        (self.on_read)(self.length.saturating_sub((self.start + self.buffer.len()) as u64));
        if self.is_being_written {
            return Ok(None);
        }
        let (bytes, end) = (FileMap::open(path)?, self.start + self.at);
        if end > bytes.len() {
            return Err(io::Error::other("it was cut while it was read"));
        }
        let verdict = tail::judge(&bytes, end, ending, last);
        // Apache does not lock its log. A good record where the scan found none was appended since. This check comes after the
        // verdict, so that it sees every append that the verdict saw.
        let has_grown = later.is_empty() && records::read(&bytes, end).is_ok();
        if verdict == Verdict::Clean || has_grown {
            return Ok(None);
        }
        let may_be_torn =
            are_unused(later)? || was_taken_over(&bytes, &later[0]).map_err(io::Error::other)?;
        let finding = if verdict == Verdict::Torn && may_be_torn {
            let message = format!(
                "the write after {last} is incomplete, as a crash leaves it. The next start cuts it off"
            );
            Finding::warning(path, message)
        } else {
            Finding::damage(path, format!("damaged after {last}: {ending}. See zkfast log repair"))
        };
        Ok(Some(finding.at(end)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::segment::push_record;
    use std::os::unix::fs::FileExt;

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
        let scanned = scan(&[alone(file.path())], Zxid::ZERO, &|_| {}, |event| {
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
