//! How much of the logs a truncation, a reader and a start read.

use super::{
    golden::{config, opened},
    recovery::{create_with, empty, write_log, write_snapshot},
};
use std::{
    fs,
    ops::RangeInclusive,
    os::{fd::AsRawFd, unix::net::UnixStream},
    path::Path,
};
use support::{Kind, Server, Settings, damage::Damage};
use zkfast_storage::{
    DataDirs, LogConfig, TxnLog, cut_off,
    history::{self, LogReader},
    recovery::{RecoveryOptions, deferred_check::DeferredCheck, recover},
    replay::{ReplayError, truncate},
    segment::{LOG_HEADER, push_record},
    snapshot::{self, SnapshotOptions},
};
use zkfast_tree::Tree;
use zkfast_wire::Zxid;

/// With these, a log has 6 MB.
const LAST: i64 = 60;
const DATA_BYTES: usize = 100_001;

/// A counter of this thread's I/O.
pub(super) fn io_counter(name: &str) -> u64 {
    let counts = fs::read_to_string("/proc/thread-self/io").unwrap();
    counts.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap().parse().unwrap()
}

/// Whether the page cache had the page at `offset` before this call.
fn was_cached(file: &fs::File, offset: u64) -> bool {
    let (mut page, flags) = ([0; 4096], rustix::io::ReadWriteFlags::NOWAIT);
    let from_disk = io_counter("read_bytes");
    let read = rustix::io::preadv2(file, &mut [std::io::IoSliceMut::new(&mut page)], offset, flags);
    // The call starts to fetch a missing page, and succeeds if the disk is quick enough.
    read.is_ok() && io_counter("read_bytes") == from_disk
}

/// Counts the `read` calls of this thread only.
#[track_caller]
fn reading_at_most<T>(bytes: u64, action: impl FnOnce() -> T) -> T {
    let before = io_counter("rchar");
    let result = action();
    let read = io_counter("rchar") - before;
    assert!(read <= bytes, "read {read} bytes, more than {bytes}");
    result
}

fn log_bytes(zxids: RangeInclusive<i64>, data_bytes: usize) -> Vec<u8> {
    let mut bytes = LOG_HEADER.to_vec();
    zxids.for_each(|zxid| push_record(&mut bytes, &create_with(zxid, &vec![1; data_bytes])));
    bytes
}

fn append_large_log(dirs: &DataDirs) {
    let (_wake, sender) = UnixStream::pair().unwrap();
    let mut log = TxnLog::open(LogConfig::new(&dirs.logs), Zxid::ZERO, sender.as_raw_fd()).unwrap();
    for zxid in 1..=LAST {
        log.append(Zxid(zxid), &create_with(zxid, &vec![1; DATA_BYTES]));
        if zxid % 3 == 0 {
            log.settle().unwrap();
        }
    }
    log.close().unwrap();
}

fn recover_large_log(dirs: &DataDirs) {
    opened(dirs);
    fs::write(dirs.logs.join("log.1"), log_bytes(1..=LAST, DATA_BYTES)).unwrap();
    opened(dirs);
}

/// Danger: a role change or a learner waits while a whole log is read; or a seek skips a record.
#[test]
fn reader_and_truncation_seek_in_a_large_log() {
    const BYTES_MAX: u64 = 2 << 20;
    for prepare in [append_large_log, recover_large_log] {
        let (_root, dirs) = empty();
        prepare(&dirs);
        for after in 0..LAST {
            let mut reader = LogReader::new(&dirs, Zxid(after), Zxid(LAST)).unwrap();
            let next = reading_at_most(BYTES_MAX, || reader.next_record().unwrap().unwrap().0);
            assert_eq!(next, Zxid(after + 1));
        }
        // These span more than 1 MiB, so one of them has a remembered offset.
        for last in (LAST - 13..=LAST).rev() {
            let kept = Zxid(last - 1);
            reading_at_most(BYTES_MAX, || cut_off::save(&dirs, kept, Zxid(last))).unwrap();
            let copy = dirs.logs.join(format!("cut-{last:x}/log.{last:x}"));
            assert!(fs::read(copy).unwrap() == log_bytes(last..=last, DATA_BYTES));
            assert_eq!(reading_at_most(BYTES_MAX, || truncate(&dirs, kept)).unwrap(), Some(kept));
            assert!(fs::read(dirs.logs.join("log.1")).unwrap() == log_bytes(1..=kept.0, DATA_BYTES));
        }
    }
}

/// Danger: an offset of a file that was replaced since then leads to a cut in the wrong place.
#[test]
fn truncation_ignores_stale_offsets() {
    let overhead = log_bytes(1..=1, 0).len() - LOG_HEADER.len();
    assert!((DATA_BYTES + overhead).is_multiple_of(2), "a record can be exactly half as long");
    // The offsets then lie beyond the end, inside records, and at the start of later records.
    for data_bytes in [10, DATA_BYTES - 1, (DATA_BYTES - overhead) / 2] {
        let (_root, dirs) = empty();
        let path = dirs.logs.join("log.1");
        recover_large_log(&dirs);
        fs::write(&path, log_bytes(1..=LAST, data_bytes)).unwrap();
        assert_eq!(truncate(&dirs, Zxid(30)).unwrap(), Some(Zxid(30)));
        assert!(fs::read(&path).unwrap() == log_bytes(1..=30, data_bytes), "{data_bytes}");
    }
}

/// Danger: after a seek, a truncation cuts at damage and drops committed transactions.
#[test]
fn truncation_after_a_seek_cuts_exactly_or_not_at_all() {
    for damaged in 15..=30 {
        let (_root, dirs) = empty();
        let path = dirs.logs.join("log.1");
        recover_large_log(&dirs);
        let end_of = |zxid| log_bytes(1..=zxid, DATA_BYTES).len() as u64;
        Damage::FlippedBit.apply(&path, end_of(damaged) - 100);
        let last = match truncate(&dirs, Zxid(30)) {
            Ok(Some(Zxid(30))) if damaged < 30 => 30,
            Err(ReplayError::Damaged { .. }) => LAST,
            other => panic!("record {damaged}: {other:?}"),
        };
        assert_eq!(fs::metadata(&path).unwrap().len(), end_of(last), "record {damaged}");
    }
}

/// Danger: a start reads the old logs again for each old snapshot before a hole.
#[test]
fn old_logs_are_not_read_once_for_each_snapshot() {
    let (_root, dirs) = empty();
    write_snapshot(&dirs, []);
    let mut bytes = 0;
    for last in (10..=2000).step_by(10) {
        fs::copy(dirs.snapshots.join("snapshot.0"), dirs.snapshots.join(format!("snapshot.{last:x}")))
            .unwrap();
        bytes += fs::metadata(write_log(&dirs, last - 9..=last, 0)).unwrap().len();
    }
    let check = |bytes_max: u64, floor: i64| {
        let found =
            reading_at_most(2 * bytes_max, || history::find_older_history(&dirs, Zxid(2000), bytes_max));
        assert_eq!(found.unwrap(), Some((Zxid(floor), vec![(Zxid(floor + 1), Zxid(2000))])));
    };
    check(bytes, 0);
    check(bytes / 10, 1800);
    check(bytes / 10 - 1, 1810);
    // The zxid of a snapshot is not in the log, as if the snapshot came from a leader.
    fs::remove_file(dirs.logs.join(format!("log.{:x}", 1501))).unwrap();
    write_log(&dirs, (1491..=1510).filter(|zxid| *zxid != 1500), 0);
    check(bytes, 1500);
    fs::remove_file(dirs.logs.join(format!("log.{:x}", 1901))).unwrap();
    check(bytes, 1910);
}

/// Stops a standalone server after 30 MB of sets. Its first snapshot is empty, and its last one is small.
fn stopped_after_large_sets(home: &Path) -> (Settings, DataDirs) {
    let settings = Settings::with(&["preAllocSize=65536", "snapCount=1000000"]);
    let server = Server::start(Kind::Zkfast, home, &settings);
    let mut client = server.client(10_000);
    client.create("/a", b"", 0).expect("create");
    for number in 0..60 {
        client.set("/a", &vec![number; 500_000], -1).expect("set");
    }
    client.set("/a", b"last", -1).expect("set");
    assert!(server.stop().success());
    (settings, DataDirs::new(&home.join("data"), None))
}

/// Danger: a start after an orderly stop reads the whole log, although the snapshot has all of it; or
/// damage in the part that it skips is never reported.
#[test]
fn start_leaves_the_covered_records_to_the_background() {
    let home = support::directory();
    let (settings, dirs) = stopped_after_large_sets(home.path());
    let log = dirs.logs().unwrap().pop().unwrap().path;
    assert!(log.metadata().unwrap().len() > 16 << 20);
    let file = fs::File::open(&log).unwrap();
    rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    let last = opened(&dirs).last;
    assert_eq!(last, dirs.snapshots().unwrap().last().unwrap().zxid);
    assert!(!was_cached(&file, 14 << 20), "the middle of the log was read");

    Damage::FlippedBit.apply(&log, 1 << 20);
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    assert_eq!(server.client(10_000).get("/a", false).expect("get").0.unwrap(), b"last");
    server.await_log(&["is damaged or unreadable at byte", "No data is lost"]);
}

/// Danger: a start skips records that its snapshot lacks, or misses damage to them.
#[test]
fn start_skips_only_what_the_snapshot_has() {
    for covered in [0, 30, LAST - 3, LAST - 2, LAST - 1, LAST] {
        let (_root, dirs) = empty();
        write_snapshot(&dirs, 1..=covered);
        append_large_log(&dirs);
        let recovered = opened(&dirs);
        assert_eq!((recovered.last, recovered.replayed.records), (Zxid(LAST), (LAST - covered) as u64));
        if covered < LAST {
            let log = dirs.logs.join("log.1");
            Damage::FlippedBit.apply(&log, log_bytes(1..=covered + 1, DATA_BYTES).len() as u64 - 100);
            assert!(recover(&dirs, &config(), &RecoveryOptions::default()).is_err(), "{covered}");
        }
    }
}

/// Danger: a member reads a second large snapshot before it votes; or damage to it is never reported.
#[test]
fn member_checks_its_older_snapshot_in_the_background() {
    let (_root, dirs) = empty();
    let mut tree = Tree::new(config());
    for zxid in 1..=LAST + 1 {
        tree.apply(&create_with(zxid, &vec![1; DATA_BYTES]).into()).unwrap();
        if zxid >= LAST {
            snapshot::write(tree.snapshot(), &dirs, SnapshotOptions::default(), None).unwrap();
        }
    }
    fs::write(dirs.logs.join(format!("log.{:x}", LAST + 1)), log_bytes(LAST + 1..=LAST + 1, DATA_BYTES))
        .unwrap();
    let older = dirs.snapshots().unwrap().remove(0).path;
    Damage::FlippedBit.apply(&older, 1 << 20);
    let options = RecoveryOptions { history_bytes_max: u64::MAX, ..RecoveryOptions::default() };
    let recovered = recover(&dirs, &config(), &options).unwrap();
    assert_eq!(recovered.floor, Zxid(LAST), "the start has read the older snapshot");
    let check = DeferredCheck::after(&recovered, &dirs).expect("a check");
    assert_eq!(check.run(|_| true), [older]);
}
