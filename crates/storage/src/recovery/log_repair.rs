//! Makes a readable log of a damaged one, and keeps the original.
//!
//! [`LogSurvey::of`] finds the good records and the damage between them, and changes nothing. [`LogSurvey::repair`] writes
//! the new file. A record whose transaction still matches its checksum is repaired without loss; the operator chooses how to
//! handle the others ([`LossPolicy`]).

use crate::{
    data_dirs::{
        NamedFile, add_path, create_aside, create_like, give_to_owner_of, link_or_copy, logs_in, sync_names,
    },
    device::map::FileMap,
    log::{
        log_cursor::previous_log,
        log_scan::{OnRead, alone},
        records,
        segment::{LOG_HEADER, PREFIX_BYTES, checksum, push_record},
        tail::{self, Verdict},
    },
};
use std::{
    fs,
    io::{self, BufWriter, Write},
    ops::Range,
    path::{Path, PathBuf},
};
use zkfast_wire::{ErrorCode, OpCode, SessionId, Txn, TxnHeader, Zxid};

/// The policy for a log that has lost transactions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LossPolicy {
    /// History ends before the first lost transaction: a state that the server really had.
    Cut,
    /// Each lost transaction becomes one that does nothing, and all others stay.
    Skip,
}

/// A contiguous part of the damaged file.
enum Stretch {
    /// Whole records.
    Good {
        bytes: Range<usize>,
        count: u64,
        last: Zxid,
    },
    /// A transaction that matches its checksum, in a damaged frame.
    Mended {
        transaction: Range<usize>,
        zxid: Zxid,
    },
    Lost(LostStretch),
}

/// Bytes in which transactions were lost.
#[derive(Clone, Debug)]
pub struct LostStretch {
    /// The position of the first byte in the log.
    pub offset: usize,
    /// The last transaction before the lost ones.
    pub after: Zxid,
    /// The last lost transaction, if the following records show it.
    pub through: Option<Zxid>,
    /// The time of the transaction `after`.
    time_ms: i64,
}

/// The damage found in one log.
pub struct LogSurvey {
    path: PathBuf,
    bytes: FileMap,
    stretches: Vec<Stretch>,
    /// The later logs in the same directory.
    later: Vec<NamedFile>,
    has_bad_header: bool,
    /// The log ends with a torn write that was never acknowledged.
    pub is_torn: bool,
}

/// The result of a repair.
pub struct RepairedLog {
    /// The folder with the original, and with the later logs that were cut off.
    pub originals: PathBuf,
    /// The number of transactions that the new log has kept.
    pub kept: u64,
    /// The last transaction in the new log.
    pub last: Option<Zxid>,
    /// The number of later logs that were moved to `originals`.
    pub later_logs_moved: usize,
}

impl LogSurvey {
    /// Reads the log at `path`, which no server may be using.
    pub fn of(path: &Path, on_read: OnRead<'_>) -> io::Result<Self> {
        let path = fs::canonicalize(path)?;
        let (log, (bytes, is_readable)) =
            (alone(&path), FileMap::with_gaps(&fs::File::open(&path)?, 0..usize::MAX)?);
        let mut later = logs_in(&path.with_file_name(""))?;
        // A copy under another name has no successor logs.
        later.drain(
            ..later.iter().position(|other| other.path == path).map_or(later.len(), |index| index + 1),
        );
        let has_bad_header = !bytes.starts_with(b"ZKLG") || bytes.len() < LOG_HEADER.len();
        let mut survey = Self { path, bytes, stretches: Vec::new(), later, has_bad_header, is_torn: false };
        survey.walk(Zxid(log.zxid.0.saturating_sub(1)), is_readable, on_read)?;
        Ok(survey)
    }

    fn walk(&mut self, mut last: Zxid, is_readable: bool, on_read: OnRead<'_>) -> io::Result<()> {
        let bytes = &*self.bytes;
        let (mut at, mut time_ms) = (LOG_HEADER.len().min(bytes.len()), 0);
        // A log written by zkfast records the last zxid of the previous log.
        let recorded_last =
            self.later.first().map(|next| previous_log(&next.path).map_err(add_path(&next.path)));
        let recorded_last = recorded_last.transpose()?.flatten();
        // A log written by Apache does not, but within an epoch its name follows that zxid.
        let before_next = self.later.first().map(|next| Zxid(next.zxid.0.saturating_sub(1)));
        loop {
            let ending = match records::read(bytes, at) {
                Ok(record) => {
                    match self.stretches.last_mut() {
                        Some(Stretch::Good { bytes, count, last }) => {
                            (bytes.end, *count, *last) = (record.end, *count + 1, record.zxid);
                        }
                        _ => self.stretches.push(Stretch::Good {
                            bytes: at..record.end,
                            count: 1,
                            last: record.zxid,
                        }),
                    }
                    on_read((record.end - at) as u64);
                    (at, last) = (record.end, record.zxid);
                    time_ms = TxnHeader::time_of(record.transaction).unwrap_or(time_ms);
                    continue;
                }
                Err(ending) => ending,
            };
            let claimed_end = records::claimed_bytes(&bytes[at..]).map(|claimed| at + claimed);
            let verdict = tail::judge_with_gaps(bytes, at, ending, last, is_readable);
            if verdict == Verdict::Clean {
                return Ok(());
            }
            let next = tail::good_record_from(bytes, at + 1, last).map(|record| record.offset);
            if let Some((transaction, zxid)) = intact_transaction(bytes, at, [claimed_end, next], last) {
                (at, last) = (transaction.end + 1, zxid);
                self.stretches.push(Stretch::Mended { transaction, zxid });
                continue;
            }
            // Nothing acknowledged is lost if the newest log ends with a torn write, or if the next log
            // records that this one ended here.
            if verdict == Verdict::Torn && self.later.is_empty()
                || next.is_none() && recorded_last == Some(last)
            {
                self.is_torn = true;
                return Ok(());
            }
            // The data of a znode may look like a record. So prefer the position that the damaged record's
            // length gives, if the next zxid is found there.
            let is_successor =
                |at| records::read(bytes, at).is_ok_and(|record| record.zxid.0 == last.0.wrapping_add(2));
            let next = claimed_end.filter(|end| is_successor(*end)).or(next);
            let found = next.and_then(|next| records::read(bytes, next).ok());
            let last_in_file = recorded_last.or(before_next.filter(|zxid| zxid.epoch() == last.epoch()));
            let through = found
                .map(|record| Zxid(record.zxid.0 - 1))
                .or(last_in_file)
                .filter(|through| *through > last);
            self.stretches.push(Stretch::Lost(LostStretch { offset: at, after: last, through, time_ms }));
            let Some(next) = next else { return Ok(()) };
            at = next;
        }
    }

    /// Whether a server can read the log without a repair.
    pub fn is_whole(&self) -> bool {
        !self.has_bad_header && !self.is_torn && self.mended() == 0 && self.lost().next().is_none()
    }

    /// Whether the file is a log at all: it is empty, or has a log's header or a good record.
    pub fn is_log(&self) -> bool {
        !self.has_bad_header || self.bytes.is_empty() || self.kept(LossPolicy::Skip).0 > 0
    }

    /// The stretches that cannot be repaired, in file order.
    pub fn lost(&self) -> impl Iterator<Item = &LostStretch> {
        self.stretches.iter().filter_map(|stretch| match stretch {
            Stretch::Lost(lost) => Some(lost),
            Stretch::Good { .. } | Stretch::Mended { .. } => None,
        })
    }

    /// The number of records that can be repaired without loss.
    pub fn mended(&self) -> usize {
        self.stretches.iter().filter(|stretch| matches!(stretch, Stretch::Mended { .. })).count()
    }

    fn stretches(&self, policy: LossPolicy) -> impl Iterator<Item = &Stretch> {
        self.stretches
            .iter()
            .take_while(move |stretch| policy == LossPolicy::Skip || !matches!(stretch, Stretch::Lost(_)))
    }

    /// How many transactions of this file stay, and the last of them.
    pub fn kept(&self, policy: LossPolicy) -> (u64, Option<Zxid>) {
        self.stretches(policy).fold((0, None), |(sum, before), stretch| match stretch {
            Stretch::Good { count, last, .. } => (sum + count, Some(*last)),
            Stretch::Mended { zxid, .. } => (sum + 1, Some(*zxid)),
            Stretch::Lost(_) => (sum, before),
        })
    }

    /// The later logs that [`LossPolicy::Cut`] removes: all of them, unless the snapshot at `snapshot` covers
    /// this file.
    pub fn cut_logs(&self, snapshot: Zxid) -> &[NamedFile] {
        let needs_this = self.later.first().is_some_and(|next| next.zxid.0 > snapshot.0.saturating_add(1));
        if needs_this && self.lost().next().is_some() { &self.later } else { &[] }
    }

    /// Replaces the log, durably. `snapshot` is the zxid of the newest whole snapshot. An interrupted repair
    /// can be run again.
    pub fn repair(&self, policy: LossPolicy, snapshot: Zxid) -> io::Result<RepairedLog> {
        let directory = self.path.with_file_name("");
        let original_metadata = fs::metadata(&self.path)?;
        let originals = create_aside(&directory, "before-repair")?;
        give_to_owner_of(&original_metadata, &originals)?;
        let aside = |path: &Path| originals.join(path.file_name().unwrap_or_default());
        let repaired = originals.join("repairing");
        let written = self.write(policy, &repaired).and_then(|has_records| {
            give_to_owner_of(&original_metadata, &repaired)?;
            let original = aside(&self.path);
            link_or_copy(&self.path, &original)?;
            fs::File::open(original)?.sync_all()?;
            sync_names(&originals)?;
            Ok(has_records)
        });
        let has_records = written.inspect_err(|_| drop(fs::remove_dir_all(&originals)))?;
        let later = if policy == LossPolicy::Cut { self.cut_logs(snapshot) } else { &[] };
        // Move the newest first, and before the damaged log is replaced. An interruption then leaves no gap
        // that a server would overlook.
        for log in later.iter().rev() {
            fs::rename(&log.path, aside(&log.path))?;
        }
        sync_names(&originals)?;
        sync_names(&directory)?;
        if has_records {
            fs::rename(&repaired, &self.path)?;
        } else {
            fs::remove_file(&repaired)?;
            fs::remove_file(&self.path)?;
        }
        sync_names(&directory)?;
        let (kept, last) = self.kept(policy);
        Ok(RepairedLog { originals, kept, last, later_logs_moved: later.len() })
    }

    /// Writes the new file. Returns whether it has any record.
    fn write(&self, policy: LossPolicy, path: &Path) -> io::Result<bool> {
        let mut out = BufWriter::new(create_like(&fs::metadata(&self.path)?, path)?);
        out.write_all(if self.has_bad_header { &LOG_HEADER } else { &self.bytes[..LOG_HEADER.len()] })?;
        let put = |out: &mut BufWriter<_>, transaction: &[u8]| {
            let mut record = Vec::new();
            push_record(&mut record, transaction);
            out.write_all(&record)
        };
        for stretch in self.stretches(policy) {
            match stretch {
                Stretch::Good { bytes, .. } => out.write_all(&self.bytes[bytes.clone()])?,
                Stretch::Mended { transaction, .. } => put(&mut out, &self.bytes[transaction.clone()])?,
                // Servers take a gap within a file for unused zxids, but a gap at its end for a lost file. So
                // the last lost zxid gets a transaction without effect.
                Stretch::Lost(LostStretch { through: Some(zxid), time_ms, .. }) => {
                    let (zxid, time_ms) = (*zxid, *time_ms);
                    let header =
                        TxnHeader { session: SessionId(0), cxid: 0, zxid, time_ms, kind: OpCode::Error };
                    let mut no_op = Vec::new();
                    Txn::Error(ErrorCode::SYSTEM_ERROR).encode_record(&header, &mut no_op);
                    put(&mut out, &no_op)?;
                }
                Stretch::Lost(_) => {}
            }
        }
        let file = out.into_inner()?;
        file.sync_all()?;
        Ok(file.metadata()?.len() > LOG_HEADER.len() as u64)
    }
}

/// Moves the log at `path` and all later ones into a new folder, durably, and returns that folder.
pub fn set_aside_from(path: &Path) -> io::Result<PathBuf> {
    let (directory, first) = (path.with_file_name(""), alone(path).zxid);
    let originals = create_aside(&directory, "before-repair")?;
    give_to_owner_of(&fs::metadata(path)?, &originals)?;
    // Newest first: after an interruption, a start still finds the gap before `path`.
    for log in logs_in(&directory)?.iter().rev().take_while(|log| log.zxid >= first) {
        fs::rename(&log.path, originals.join(log.path.file_name().unwrap_or_default()))?;
    }
    sync_names(&originals)?;
    sync_names(&directory)?;
    Ok(originals)
}

/// The transaction of the bad record at `at`, if it matches its checksum when the record ends at one of `ends`.
fn intact_transaction(
    bytes: &[u8],
    at: usize,
    ends: [Option<usize>; 2],
    last: Zxid,
) -> Option<(Range<usize>, Zxid)> {
    let sum = u32::from_be_bytes(*bytes.get(at + 4..)?.first_chunk()?);
    ends.into_iter().flatten().find_map(|end| {
        let range = at + PREFIX_BYTES..end - 1;
        let transaction = bytes.get(range.clone()).filter(|transaction| checksum(transaction) == sum)?;
        let (header, ..) = Txn::decode_record(transaction).ok()?;
        (header.zxid > last && end <= bytes.len()).then_some((range, header.zxid))
    })
}
