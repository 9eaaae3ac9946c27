//! The zeros that a crash leaves after the records of a log: how many are read, and what they cannot hide.

use super::{
    bytes_read::io_counter,
    recovery::{create_with, empty, write_own_log},
};
use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate};
use std::{fs::File, os::unix::fs::FileExt, path::Path};
use zkfast_storage::{
    DataDirs,
    history::{HistoryError, LogReader},
    log_scan::{self, LogEvent, ScanOptions},
    recovery::read_rules::ReadRules,
    replay::{Covered, Repair, ReplayError, Replayed, replay},
    segment::{BLOCK_BYTES, FlushMark, MARK_BYTES, push_record},
};
use zkfast_wire::{Epoch, Zxid};

const MIB: u64 = 1 << 20;
const FILE_BYTES: u64 = 192 * MIB;

/// The most zeros that a start may read.
const READ_BYTES_MAX: u64 = 128 * MIB;

/// A little more than readahead takes.
const FEW_BYTES: u64 = 24 * MIB;

#[derive(Clone, Copy, Debug)]
enum Space {
    Zeros,
    Unwritten,
    Hole,
}

/// Gives a finished log the length that it has after a crash.
fn extend(path: &Path, space: Space) -> File {
    let file = File::options().read(true).write(true).open(path).unwrap();
    match space {
        Space::Zeros => {
            let zeros = vec![0; MIB as usize];
            for offset in (file.metadata().unwrap().len()..FILE_BYTES).step_by(zeros.len()) {
                file.write_all_at(&zeros, offset).unwrap();
            }
        }
        Space::Unwritten => fallocate(&file, FallocateFlags::empty(), 0, FILE_BYTES).unwrap(),
        Space::Hole => {}
    }
    file.set_len(FILE_BYTES).unwrap();
    file
}

/// Runs `action` with none of the logs in the page cache. Limits both its `read` calls and what it gets from
/// the disk, which includes maps and readahead.
#[track_caller]
fn cold<T>(dirs: &DataDirs, bytes_max: u64, action: impl FnOnce() -> T) -> T {
    for log in dirs.logs().unwrap() {
        let file = File::open(&log.path).unwrap();
        file.sync_all().unwrap();
        fadvise(&file, 0, None, Advice::DontNeed).unwrap();
    }
    let before = ["rchar", "read_bytes"].map(|name| (name, io_counter(name)));
    let result = action();
    for (name, before) in before {
        let bytes = io_counter(name) - before;
        assert!(bytes <= bytes_max, "{name}: {bytes}, more than {bytes_max}");
    }
    result
}

fn replay_after(dirs: &DataDirs, after: i64) -> Result<Replayed, ReplayError> {
    replay(dirs, Zxid(after), Covered::Skip, ReadRules::START, |_| Ok(())).map(|(replayed, _)| replayed)
}

fn has_damage(dirs: &DataDirs, options: ScanOptions) -> bool {
    let scanned = log_scan::scan(&dirs.logs().unwrap(), options, &|_| {}, |event| match event {
        LogEvent::Finding(finding) if finding.is_damage => Err(()),
        LogEvent::Finding(_) | LogEvent::Record(..) => Ok(()),
    });
    scanned.is_err()
}

/// Writes a whole flush of one record at `begin`, which starts a block.
fn put_flush(file: &File, begin: u64, data_bytes: u64) {
    let mut bytes = Vec::new();
    push_record(&mut bytes, &create_with(1000, &vec![1; data_bytes as usize]));
    let mark = FlushMark { begin, end: begin + bytes.len() as u64, previous: Zxid::ZERO, zero_portions: 0 };
    bytes.resize((FlushMark::file_end(mark.end) - begin) as usize - MARK_BYTES, 0);
    bytes.extend(mark.encode());
    file.write_all_at(&bytes, begin).unwrap();
}

/// Danger: a start after a crash, or a backup, reads gigabytes of zeros.
#[test]
fn readers_of_a_crashed_log_skip_its_unused_space() {
    let (_root, dirs) = empty();
    let file = extend(&write_own_log(&dirs, 0, 1..=3), Space::Zeros);
    let replayed = cold(&dirs, READ_BYTES_MAX, || replay_after(&dirs, 0)).unwrap();
    assert_eq!((replayed.last, replayed.repairs), (Zxid(3), vec![]));
    let options = ScanOptions { checks_ends: true, ..ScanOptions::after(Zxid::ZERO) };
    assert!(!cold(&dirs, READ_BYTES_MAX, || has_damage(&dirs, options)));

    // The snapshot is ahead of the log. These search twice, the second time in the page cache.
    let from_disk = io_counter("read_bytes");
    assert_eq!(cold(&dirs, 2 * READ_BYTES_MAX, || replay_after(&dirs, 5)).unwrap().last, Zxid(5));
    assert!(io_counter("read_bytes") - from_disk <= READ_BYTES_MAX);
    let mut reader = LogReader::new(&dirs, Zxid(3), Zxid(5)).unwrap();
    let outcome = cold(&dirs, READ_BYTES_MAX, || reader.next_record().map(drop));
    assert!(matches!(outcome, Err(HistoryError::Gone { .. })), "{outcome:?}");

    // Only a later sector of the next flush has arrived.
    file.write_all_at(&[1; 512], MIB).unwrap();
    let replayed = cold(&dirs, READ_BYTES_MAX, || replay_after(&dirs, 0)).unwrap();
    assert!(matches!(replayed.repairs[..], [Repair::Cut { .. }]), "{replayed:?}");
}

/// Danger: space that was never written is searched as if it were data.
#[test]
fn holes_and_unwritten_extents_are_not_read() {
    for space in [Space::Unwritten, Space::Hole] {
        let (_root, dirs) = empty();
        extend(&write_own_log(&dirs, 0, 1..=3), space);
        assert_eq!(cold(&dirs, FEW_BYTES, || replay_after(&dirs, 0)).unwrap().last, Zxid(3), "{space:?}");
    }
}

/// Danger: each crash adds its zeros to the next start; or the search for the mark of a new epoch's log reads
/// all its zeros.
#[test]
fn zeros_are_searched_only_in_the_newest_log() {
    let (_root, dirs) = empty();
    let first = Zxid::new(Epoch(1), 1).0;
    extend(&write_own_log(&dirs, 0, 1..=3), Space::Zeros);
    let middle = write_own_log(&dirs, 3, 4..=6);
    extend(&write_own_log(&dirs, 6, first..=first + 1), Space::Zeros);
    assert_eq!(cold(&dirs, READ_BYTES_MAX, || replay_after(&dirs, 0)).unwrap().records, 8);
    let mut reader = LogReader::new(&dirs, Zxid(6), Zxid(first)).unwrap();
    assert_eq!(cold(&dirs, FEW_BYTES, || reader.next_record().unwrap().unwrap().0), Zxid(first));

    std::fs::remove_file(middle).unwrap();
    assert!(matches!(replay_after(&dirs, 0), Err(ReplayError::Missing { .. })));
}

/// Danger: a start takes a long stretch of lost records for unused space, and serves without them.
#[test]
fn one_record_beyond_any_stretch_of_zeros_is_damage() {
    for space in [Space::Zeros, Space::Unwritten, Space::Hole] {
        let (_root, dirs) = empty();
        let file = extend(&write_own_log(&dirs, 0, 1..=3), space);
        // The later flushes have overwritten the mark, and the damage begins exactly where a record ends.
        file.write_all_at(&[0; MARK_BYTES], (BLOCK_BYTES - MARK_BYTES) as u64).unwrap();
        put_flush(&file, FILE_BYTES - 2 * BLOCK_BYTES as u64, 10);
        assert!(matches!(replay_after(&dirs, 0), Err(ReplayError::Damaged { .. })), "{space:?}");
    }
}

/// Danger: a disk has lost acknowledged writes, so an old mark is still there, and a start believes it.
#[test]
fn records_after_an_old_mark_are_damage() {
    let last_blocks = FILE_BYTES - 2 * BLOCK_BYTES as u64;
    for (space, flushes) in [
        (Space::Zeros, &[(MIB, 10), (2 * MIB, 10), (96 * MIB, 10), (150 * MIB, MIB / 4)][..]),
        (Space::Unwritten, &[(last_blocks, 10)]),
        (Space::Hole, &[(last_blocks, 10)]),
    ] {
        let (_root, dirs) = empty();
        let file = extend(&write_own_log(&dirs, 0, 1..=3), space);
        for &(begin, data_bytes) in flushes {
            put_flush(&file, begin, data_bytes);
            let outcome = replay_after(&dirs, 0);
            assert!(matches!(outcome, Err(ReplayError::Damaged { .. })), "{space:?} {begin}: {outcome:?}");
            file.write_all_at(&vec![0; data_bytes as usize + BLOCK_BYTES], begin).unwrap();
        }
    }
}

/// Danger: `verify` takes samples too, so no command finds the writes between them.
#[test]
fn verify_reads_all_zeros() {
    let (_root, dirs) = empty();
    let file = extend(&write_own_log(&dirs, 0, 1..=3), Space::Zeros);
    put_flush(&file, FILE_BYTES - 2 * BLOCK_BYTES as u64, 10);
    assert!(has_damage(&dirs, ScanOptions::thorough(Zxid::ZERO)));
}
