//! Transaction logs: recovery, the tools' scan, and `zkfast log repair`. The input is up to three files.

use super::{
    Target, scratch,
    sketch::{self, SIZED, group, literal},
    trees,
};
use std::{convert::Infallible, fs};
use zkfast_storage::{
    DataDirs,
    data_dirs::first_log_after,
    log_repair::{LogSurvey, LossPolicy},
    log_scan::{self, Finding, LogEvent, ScanOptions},
    records::Records,
    recovery::{self, Recovered, RecoveryError, RecoveryOptions},
    segment::{self, FlushMark, LOG_HEADER, MARK_BYTES, ProgressMark, SECTOR_BYTES},
};
use zkfast_wire::{Zxid, frame};

pub const TARGET: Target = Target { seeds, repair, check, fixed_bytes: 8 << 20 };

pub(super) const RECORD: u8 = b'R';
/// The content of a mark is the offset at which the flush began (2 bytes), the previous zxid, the number of
/// zero portions, and the number of bytes that the flush has lost at its end.
const FLUSH_MARK: u8 = b'M';
const PROGRESS_MARK: u8 = b'P';
/// Its content is followed by zeros to the end of the sector.
const SECTOR: u8 = b'Z';

/// The sketch of consecutive log records.
pub(super) fn records_sketch(transactions: &[impl AsRef<[u8]>]) -> Vec<u8> {
    transactions.iter().flat_map(|bytes| group(RECORD, &sketch::of_jute(bytes.as_ref()))).collect()
}

fn seeds() -> Vec<Vec<u8>> {
    let file = |header: &[u8], records, end| group(SIZED, &[literal(header), records, end].concat());
    let own = |records, mark, previous| {
        file(&LOG_HEADER, records_sketch(records), group(mark, &[0, 16, previous, 0, 0]))
    };
    let (_, records) = trees::history(&trees::writes());
    let apache = include_bytes!("../../golden/apache-3.9.5-plain/version-2/log.1");
    let first: Vec<_> = Records::new(apache).take(6).map(|record| record.transaction).collect();
    vec![
        own(&records[..], FLUSH_MARK, 0),
        own(&records[..2], FLUSH_MARK, 0),
        own(&records[..7], PROGRESS_MARK, 0),
        [own(&records[..2], FLUSH_MARK, 0), own(&records[2..5], FLUSH_MARK, 2)].concat(),
        file(&apache[..LOG_HEADER.len()], records_sketch(&first), group(SECTOR, &[])),
    ]
}

fn repair(input: &[u8]) -> Vec<u8> {
    sketch::expand(input, frame)
}

pub(super) fn frame(kind: u8, content: Vec<u8>, out: &mut Vec<u8>) {
    match (kind, &content[..]) {
        (RECORD, [_, ..]) => segment::push_record(out, &content),
        (FLUSH_MARK | PROGRESS_MARK, &[high, low, previous, zero_portions, lost]) => {
            let begin = u16::from_be_bytes([high, low]).into();
            let end = out.len() as u64 + u64::from(lost);
            let previous = Zxid(previous.into());
            let file_end = FlushMark::file_end(end);
            out.extend(vec![0; file_end as usize - MARK_BYTES - out.len()]);
            out.extend(match kind {
                FLUSH_MARK => {
                    FlushMark { begin, end, previous, zero_portions: zero_portions.into() }.encode()
                }
                _ => ProgressMark { durable: begin, previous }.encode(file_end),
            });
        }
        (SECTOR, _) => {
            out.extend(content);
            out.resize(out.len().next_multiple_of(SECTOR_BYTES), 0);
        }
        _ => out.extend(content),
    }
}

fn check(bytes: &[u8]) -> bool {
    let home = scratch();
    let dirs = DataDirs { snapshots: home.path().to_owned(), logs: home.path().to_owned() };
    for (number, file) in (1..=3).zip(frame::decoders(bytes, bytes.len()).map_while(Result::ok)) {
        let first = Records::new(file.rest()).next().map_or(Zxid(2 * number - 1), |record| record.zxid);
        fs::write(dirs.logs.join(segment::log_name(first)), file.rest()).expect("a log file");
    }
    let damage = scan_for_damage(&dirs);
    let Ok(mut first) = recover(&dirs) else {
        check_repair(&dirs, if bytes.len().is_multiple_of(2) { LossPolicy::Cut } else { LossPolicy::Skip });
        return false;
    };
    // A server does not read a file that the next file supersedes.
    let is_read = |finding: &&Finding| first.replayed.files.contains(&finding.path);
    assert!(damage.iter().find(is_read).is_none(), "the server starts, but the tools report {damage:?}");
    if !first.replayed.repairs.is_empty() {
        check_second_start(&dirs, &first);
    }
    trees::check_restart(&mut first.tree);
    first.replayed.records > 0
}

/// The repairs of a start keep its state.
fn check_second_start(dirs: &DataDirs, first: &Recovered) {
    let logs = dirs.logs().expect("the logs");
    let oldest_needed = logs.get(first_log_after(&logs, Zxid::ZERO));
    // A removed log no longer supersedes the previous one, whose records may contradict the names here.
    if oldest_needed.is_none_or(|log| first.replayed.files.contains(&log.path)) {
        let second = recover(dirs).unwrap_or_else(|error| panic!("the second start fails: {error}"));
        assert_eq!((second.last, second.tree.digest()), (first.last, first.tree.digest()));
    }
}

fn recover(dirs: &DataDirs) -> Result<Recovered, RecoveryError> {
    let options = RecoveryOptions { trusts_empty: true, ..RecoveryOptions::default() };
    recovery::recover(dirs, &trees::config(), &options)
}

/// Returns the damage in the logs, except in parts that recovery does not need.
fn scan_for_damage(dirs: &DataDirs) -> Vec<Finding> {
    let logs = dirs.logs().expect("the logs");
    let mut damage = Vec::new();
    let visit = |event: LogEvent<'_>| {
        match event {
            LogEvent::Finding(finding) if finding.is_damage => damage.push(finding),
            LogEvent::Finding(_) | LogEvent::Record(..) => {}
        }
        Ok::<_, Infallible>(())
    };
    let options = ScanOptions { checks_ends: true, ..ScanOptions::after(Zxid::ZERO) };
    let Ok(_) = log_scan::scan(&logs, options, &|_| {}, visit);
    damage
}

/// A repaired log needs no second repair, and has the records that the survey has promised.
fn check_repair(dirs: &DataDirs, policy: LossPolicy) {
    let Some(log) = dirs.logs().expect("the logs").into_iter().next() else { return };
    let survey = LogSurvey::of(&log.path, &|_| {}).expect("a readable file");
    if survey.is_whole() || !survey.is_log() {
        return;
    }
    let (promised, _) = survey.kept(policy);
    survey.repair(policy, Zxid::ZERO).expect("a writable directory");
    // A log without records is removed.
    if let Ok(repaired) = LogSurvey::of(&log.path, &|_| {}) {
        assert!(repaired.is_whole());
        // A skipped stretch can leave one transaction that does nothing.
        let fillers = if policy == LossPolicy::Skip { survey.lost().count() as u64 } else { 0 };
        assert!((promised..=promised + fillers).contains(&repaired.kept(policy).0));
    }
}
