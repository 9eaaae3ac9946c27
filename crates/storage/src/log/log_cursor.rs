//! Reads the records of one log file in bounded memory, for recovery, for learners and for the tools.
//!
//! A *flush mark* is the trailer with which zkfast ends each write (`segment.rs`).
//!
//! An unreadable block is damage like any other. Damage is skipped where the files prove that it lies among
//! *covered* transactions: those that the caller does not need, because a snapshot or the learner has them.

use super::{
    log_index,
    records::{self, Ending, Record},
    segment::{BLOCK_BYTES, FlushMark, LOG_HEADER, MARK_BYTES, PREFIX_BYTES, block_floor, is_own, is_zero},
    tail::{self, Verdict},
    unused,
    window::HALF_BYTES,
};
use crate::{
    data_dirs::NamedFile,
    device::map::{self, FileMap},
    markers::lock::has_writer,
};
use memmap2::MmapMut;
use rustix::fs::Advice;
use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    time::Duration,
};
use zkfast_wire::Zxid;

/// Bytes read at a time. A flush of the log waits for the reads before it, so they are short (docs/internals/design-decisions.md,
/// "Learners that catch up").
pub(crate) const READ_BYTES: usize = 128 << 10;

/// Startup leaves files of at least this size to `DeferredCheck`. A cloud volume reads a smaller file within
/// 30 ms.
pub(crate) const DEFERRED_BYTES_MIN: u64 = 4 << 20;

/// Bytes of a record through its zxid, which follows the session and the cxid.
const HEAD_BYTES: usize = PREFIX_BYTES + 8 + 4 + 8;

/// The pauses before each new read of the end of a log that is being written. One read can mix the bytes from
/// before and after a write, so damage is real only if all reads find it.
const REREAD_PAUSES: [Duration; 3] = [Duration::ZERO, Duration::from_millis(10), Duration::from_millis(100)];

/// Such a read copies at most this many bytes other than zeros. That is many flushes, and only one can be
/// torn.
const REREAD_BYTES_MAX: usize = 64 << 20;

/// A position in a log file. Only [`judge`](Self::judge) maps the file; during all other calls the file may be cut.
#[derive(Debug)]
pub(crate) struct LogCursor {
    path: PathBuf,
    file: File,
    length: usize,
    /// Its first `filled` bytes are those at file offset `start`.
    buffer: Vec<u8>,
    filled: usize,
    start: usize,
    /// Where the current record begins and ends in the buffer.
    record_begin: usize,
    record_end: usize,
    covered: Option<Zxid>,
    /// The file offset before which [`skip_to_last_flush`](Self::skip_to_last_flush) has left the file
    /// unread.
    unread_end: usize,
    /// Whether the zeros after the records are all read, even where a flush mark shows that they are unused.
    pub(crate) reads_all_zeros: bool,
    /// The zxid of the current record, or the one before the file's name.
    pub(crate) last: Zxid,
    pub(crate) header: [u8; LOG_HEADER.len()],
    /// The offset of the first damage that was skipped.
    pub(crate) skipped: Option<usize>,
    /// Whether [`judge`](Self::judge) has skipped damage after the last record.
    pub(crate) is_tail_skipped: bool,
    /// The error of an unreadable block that was not skipped.
    pub(crate) read_error: Option<io::Error>,
}

impl LogCursor {
    /// Starts before the first record. The caller needs no transaction through `covered`; with `None`, no damage is skipped.
    pub(crate) fn open(log: &NamedFile, covered: Option<Zxid>) -> io::Result<Self> {
        Self::of(File::open(&log.path)?, log, covered, Advice::Sequential)
    }

    /// Like [`Self::open`], for an open file and with a hint for the kernel's readahead.
    pub(crate) fn of(file: File, log: &NamedFile, covered: Option<Zxid>, advice: Advice) -> io::Result<Self> {
        let _ = rustix::fs::fadvise(&file, 0, None, advice);
        let mut cursor = Self {
            path: log.path.clone(),
            length: file.metadata()?.len() as usize,
            file,
            buffer: Vec::new(),
            filled: 0,
            start: 0,
            record_begin: 0,
            record_end: 0,
            covered,
            unread_end: 0,
            reads_all_zeros: false,
            last: Zxid(log.zxid.0.saturating_sub(1)),
            header: Default::default(),
            skipped: None,
            is_tail_skipped: false,
            read_error: None,
        };
        cursor.header = cursor.load(LOG_HEADER.len()).first_chunk().copied().unwrap_or_default();
        // P5: version and dbid are not verified.
        if cursor.header.starts_with(b"ZKLG") {
            cursor.record_end = LOG_HEADER.len();
        }
        Ok(cursor)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// File offset after the current record. It stays 0 in a file without a log's header.
    pub(crate) fn offset(&self) -> usize {
        self.start + self.record_end
    }

    pub(crate) fn seek(&mut self, offset: usize) {
        (self.start, self.record_end, self.filled) = (offset, 0, 0);
    }

    /// Skips records below `wanted` without reading them, as far as the index allows. Call it before the first record.
    pub(crate) fn skip_towards(&mut self, wanted: Zxid) {
        if let (first @ 1.., Some((zxid, offset))) = (self.offset(), log_index::find(&self.path, wanted)) {
            let before = (self.last, self.read_error.take());
            self.seek(offset as usize);
            if self.read_record() == Ok(zxid) {
                self.record_end = self.record_begin;
            } else {
                self.seek(first);
            }
            (self.last, self.read_error) = before;
        }
    }

    /// Skips to the last flush of a long, finished log of zkfast, if only covered records precede it. Returns
    /// whether it has. Call it before the first record.
    ///
    /// Only a file that ends with an intact flush and its mark qualifies, so its end is known to be clean.
    pub(crate) fn skip_to_last_flush(&mut self) -> bool {
        if !is_own(&self.header) || (self.length as u64) < DEFERRED_BYTES_MIN {
            return false;
        }
        let (first, before) = (self.offset(), (self.last, self.read_error.take()));
        let flush = self.find_last_flush();
        self.seek(flush.unwrap_or(first));
        self.unread_end = flush.unwrap_or(0);
        (self.last, self.read_error) = before;
        flush.is_some()
    }

    fn find_last_flush(&mut self) -> Option<usize> {
        let (covered, length) = (self.covered?, self.length);
        self.seek(length - MARK_BYTES);
        let mark = FlushMark::decode(self.load(MARK_BYTES).first_chunk()?, length as u64)?;
        self.seek(mark.begin as usize);
        self.read_record().ok().filter(|first| *first <= covered)?;
        while (self.offset() as u64) < mark.end {
            self.read_record().ok()?;
        }
        let is_intact = self.offset() as u64 == mark.end && self.is_rest_zero(MARK_BYTES);
        (is_intact && self.read_error.is_none()).then_some(mark.begin as usize)
    }

    /// Moves to the next record and returns its zxid.
    #[inline]
    pub(crate) fn advance(&mut self) -> Result<Zxid, Ending> {
        let read = if self.offset() == 0 { Err(Ending::ZeroLength) } else { self.read_record() };
        read.or_else(|ending| self.skip_damage().ok_or(ending))
    }

    /// The record that [`advance`](Self::advance) has just found.
    #[inline]
    pub(crate) fn record(&self) -> Record<'_> {
        let transaction = &self.buffer[self.record_begin + PREFIX_BYTES..self.record_end - 1];
        Record { offset: self.start + self.record_begin, end: self.offset(), zxid: self.last, transaction }
    }

    fn read_record(&mut self) -> Result<Zxid, Ending> {
        let claimed = records::claimed_bytes(self.load(PREFIX_BYTES));
        // A damaged length may reach beyond the file.
        let wanted = claimed.filter(|bytes| self.offset() + bytes <= self.length).unwrap_or(0);
        let Record { zxid, end, .. } = records::read(self.load(wanted), 0)?;
        (self.last, self.record_begin, self.record_end) = (zxid, self.record_end, self.record_end + end);
        Ok(zxid)
    }

    /// Searches past damage for a good record, and moves to it if only covered transactions can precede it.
    #[cold]
    fn skip_damage(&mut self) -> Option<Zxid> {
        let covered = self.covered.filter(|covered| self.last < *covered)?;
        let (damage, wanted) = (self.offset(), self.last.0 + 1..=covered.0.saturating_add(1));
        let used = self.used_length(&[]);
        while self.offset() < used
            && let Some(head) = self.load(HEAD_BYTES).first_chunk::<HEAD_BYTES>()
        {
            let zxid = i64::from_be_bytes(*head.last_chunk().expect("8 bytes"));
            if head.starts_with(&[0; 4]) && wanted.contains(&zxid) && self.read_record().is_ok() {
                (self.skipped, self.read_error) = (self.skipped.or(Some(damage)), None);
                return Some(self.last);
            }
            let is_padding = self.load(BLOCK_BYTES).get(..BLOCK_BYTES).is_some_and(is_zero);
            self.record_end += if is_padding { BLOCK_BYTES - PREFIX_BYTES } else { 1 };
        }
        self.seek(damage);
        None
    }

    /// The length of the file without its unused part (`unused.rs`). Call it where the good records end.
    /// `later` are the logs after this one.
    fn used_length(&self, later: &[NamedFile]) -> usize {
        if self.reads_all_zeros || !is_own(&self.header) {
            return self.length;
        }
        unused::used_length(&self.file, self.offset(), self.length, || {
            later.first().is_some_and(|next| {
                self.last.next() == Some(next.zxid)
                    || previous_log(&next.path).is_ok_and(|previous| previous == Some(self.last))
            })
        })
    }

    /// The bytes after the current record: at least `wanted`, unless the file ends.
    fn load(&mut self, wanted: usize) -> &[u8] {
        while self.filled - self.record_end < wanted && self.start + self.filled < self.length {
            self.buffer.copy_within(self.record_end..self.filled, 0);
            (self.start, self.filled, self.record_end) = (self.offset(), self.filled - self.record_end, 0);
            self.buffer.resize(self.buffer.len().max(self.filled + READ_BYTES), 0);
            let offset = self.start + self.filled;
            let space = &mut self.buffer[self.filled..][..READ_BYTES.min(self.length - offset)];
            match map::read_at(&self.file, space, offset) {
                Ok(0) => self.length = offset,
                Ok(read) => self.filled += read,
                Err(error) => {
                    space.fill(map::UNREADABLE);
                    self.filled += space.len().min(BLOCK_BYTES - offset % BLOCK_BYTES);
                    self.read_error = Some(error);
                }
            }
        }
        &self.buffer[self.record_end..self.filled]
    }

    /// Whether only zeros follow, apart from the last `ignored` bytes of each block.
    fn is_rest_zero(&mut self, ignored: usize) -> bool {
        while self.offset() < self.length {
            let wanted = BLOCK_BYTES - self.offset() % BLOCK_BYTES;
            let found = self.load(wanted).len().min(wanted);
            if !is_zero(&self.load(0)[..found.min(wanted.saturating_sub(ignored))]) {
                return false;
            }
            self.record_end += found;
        }
        true
    }

    /// Call it after the last record. Returns an error that names the file, unless only padding and flush
    /// marks follow.
    pub(crate) fn into_damage(mut self, ending: Ending) -> Option<io::Error> {
        let offset = self.offset();
        self.length = self.used_length(&[]);
        (offset == 0 || !self.is_rest_zero(MARK_BYTES)).then(|| {
            let reason = self.read_error.map_or(ending.to_string(), |error| error.to_string());
            let message = format!("{} is damaged at byte {offset} ({reason})", self.path.display());
            io::Error::new(io::ErrorKind::InvalidData, message)
        })
    }

    /// Classifies the bytes after the last record of a file that is no longer written, and returns a map of
    /// the file's used part too. `later` are the logs after this one. Only the last log in use may be torn,
    /// or a log after which Apache took over. Damage among covered transactions counts as a clean end.
    pub(crate) fn judge(&mut self, ending: Ending, later: &[NamedFile]) -> io::Result<(Verdict, FileMap)> {
        // A file without an unused part is mapped as long as it is now, because Apache may have appended.
        let used = Some(self.used_length(later)).filter(|used| *used < self.length);
        let range = self.unread_end..used.unwrap_or(usize::MAX);
        let ((bytes, is_readable), end) = (FileMap::with_gaps(&self.file, range)?, self.offset());
        if end > bytes.len() {
            return Err(io::Error::other("it was cut while it was read"));
        }
        Ok((self.verdict(&bytes, is_readable, ending, later)?, bytes))
    }

    fn verdict(
        &mut self,
        bytes: &[u8],
        is_readable: bool,
        ending: Ending,
        later: &[NamedFile],
    ) -> io::Result<Verdict> {
        let end = self.offset();
        Ok(match tail::judge_with_gaps(bytes, end, ending, self.last, is_readable) {
            Verdict::Clean if end > 0 => Verdict::Clean,
            Verdict::Torn if end > 0 && (are_unused(later)? || was_taken_over(bytes, &later[0])?) => {
                Verdict::Torn
            }
            _ if self.is_rest_covered(bytes, later) => {
                self.skipped.get_or_insert(end);
                self.is_tail_skipped = true;
                Verdict::Clean
            }
            _ => Verdict::Damage,
        })
    }

    /// Whether a start after a crash would find damage after the last record of a log that a server is
    /// writing. False if the records end here, or if the server has appended more since they were read.
    pub(crate) fn is_damaged_while_written(&mut self, later: &[NamedFile]) -> io::Result<bool> {
        for pause in REREAD_PAUSES {
            std::thread::sleep(pause);
            let Some((bytes, ending)) = self.reread_end(HALF_BYTES, later)? else { return Ok(false) };
            if self.verdict(&bytes, self.read_error.is_none(), ending, later)? != Verdict::Damage {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether [`judge`](Self::judge) would find a clean end. This neither maps nor reads the records again.
    pub(crate) fn ends_cleanly(&mut self, later: &[NamedFile]) -> io::Result<bool> {
        if self.offset() == 0 || self.read_error.is_some() {
            return Ok(false);
        }
        let Some((bytes, ending)) = self.reread_end(0, later)? else { return Ok(false) };
        Ok(self.read_error.is_none()
            && tail::judge(&bytes, self.offset(), ending, self.last) == Verdict::Clean)
    }

    /// Reads the last `record_bytes` of the records again, and all that follows them. Returns the file's
    /// used part, with zeros in place of the earlier records.
    /// `None` if the records no longer end at this position. A map would fault when the server trims the file.
    fn reread_end(
        &mut self,
        record_bytes: usize,
        later: &[NamedFile],
    ) -> io::Result<Option<(MmapMut, Ending)>> {
        let (end, log) = (self.offset(), NamedFile { zxid: self.last, path: self.path.clone() });
        let mut fresh = Self::of(self.file.try_clone()?, &log, None, Advice::Sequential)?;
        if end == 0 && fresh.offset() > 0 {
            return Ok(None);
        }
        if end > fresh.length {
            return Err(io::Error::other("it was cut while it was read"));
        }
        fresh.seek(end);
        let Err(ending) = fresh.advance() else { return Ok(None) };
        (fresh.reads_all_zeros, fresh.last) = (self.reads_all_zeros, self.last);
        fresh.length = fresh.used_length(later);
        // Pages that are never written take no memory.
        let (mut bytes, mut copied) = (MmapMut::map_anon(fresh.length)?, 0);
        bytes.iter_mut().zip(fresh.header).for_each(|(byte, header)| *byte = header);
        fresh.seek(end.saturating_sub(record_bytes));
        while copied < REREAD_BYTES_MAX
            && let (offset, piece @ [_, ..]) = (fresh.offset(), fresh.load(1))
        {
            if !is_zero(piece) {
                bytes[offset..][..piece.len()].copy_from_slice(piece);
                copied += piece.len();
            }
            fresh.record_end = fresh.filled;
        }
        self.read_error = fresh.read_error;
        Ok(records::read(&bytes, end).is_err().then_some((bytes, ending)))
    }

    /// Whether Apache, which does not lock its log, is appending to this file: the last record is half
    /// written, or a good one has arrived since it was read. Call it if the last log, mapped as `bytes`,
    /// looks torn or damaged.
    pub(crate) fn is_being_appended(&self, bytes: &[u8]) -> bool {
        let end = self.offset();
        let is_half_written = || {
            !is_own(&self.header)
                && tail::good_record_from(bytes, end + 1, self.last).is_none()
                && has_writer(&self.path)
        };
        // The record is read last, because Apache may finish it and close the file at any time.
        self.read_error.is_none() && end > 0 && (is_half_written() || records::read(bytes, end).is_ok())
    }

    /// Whether the rest of the file can hold only covered transactions. Either the next log records where
    /// this one ended, or the rest is a single record, the last covered one.
    fn is_rest_covered(&self, bytes: &[u8], later: &[NamedFile]) -> bool {
        let Some(covered) = self.covered else { return false };
        match later.first().and_then(|next| previous_log(&next.path).ok()?) {
            Some(previous) => previous <= covered.max(self.last),
            None => {
                self.last.next() == Some(covered) && tail::is_last_record(bytes, self.offset(), self.last)
            }
        }
    }
}

/// Whether nothing was ever written to any of these logs: each has length 0 (P10), only zeros, or a header and zeros.
pub(crate) fn are_unused(logs: &[NamedFile]) -> io::Result<bool> {
    for log in logs {
        let mut cursor = LogCursor::open(log, None)?;
        let is_half_header = cursor.length < LOG_HEADER.len() && cursor.load(0).starts_with(b"ZKLG");
        if !is_half_header && !cursor.is_rest_zero(0) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether zkfast was killed while it wrote this file, and Apache continued in `next`. Apache leaves a torn
/// tail in place.
fn was_taken_over(bytes: &[u8], next: &NamedFile) -> io::Result<bool> {
    // A finished file ends with a flush mark, or with a record.
    let is_unfinished = tail::progress(bytes).is_some() || bytes.ends_with(&[0; BLOCK_BYTES]);
    Ok(is_own(bytes) && is_unfinished && !is_own(&LogCursor::open(next, None)?.header))
}

/// The last transaction before this log's first, if zkfast wrote the log. Any of its marks has that value.
pub(crate) fn previous_log(path: &Path) -> io::Result<Option<Zxid>> {
    let log = NamedFile { zxid: Zxid::ZERO, path: path.to_owned() };
    let mut cursor = LogCursor::of(File::open(path)?, &log, None, Advice::Random)?;
    let length = if is_own(&cursor.header) { cursor.length } else { 0 };
    let search = |cursor: &mut LogCursor, offset: usize| {
        cursor.seek(offset);
        tail::previous_of_blocks(cursor.load(READ_BYTES), offset as u64)
    };
    // A finished log ends with its mark. In any other, the mark follows the records, and gigabytes of zeros
    // may follow the mark. Only if the records end in a torn flush or in damage are those zeros searched.
    let mut backwards = (0..length).step_by(READ_BYTES).rev();
    let previous = backwards.next().and_then(|last| {
        search(&mut cursor, last)
            .or_else(|| {
                cursor.seek(LOG_HEADER.len());
                cursor.skip_towards(Zxid(i64::MAX));
                while cursor.advance().is_ok() {}
                let end = block_floor(cursor.offset() as u64);
                search(&mut cursor, end as usize)
            })
            .or_else(|| backwards.find_map(|offset| search(&mut cursor, offset)))
    });
    cursor.read_error.filter(|_| previous.is_none()).map_or(Ok(previous), Err)
}
