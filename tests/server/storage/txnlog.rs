//! The append side of the log on real file systems.

use crate::busy_machine::has_io_uring;
use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use std::{
    os::fd::{AsRawFd, OwnedFd},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};
use support::naive_log;
use tempfile::TempDir;
use zkfast_config::log_writes::LogWay;
use zkfast_storage::{Flushed, LogConfig, LogFailure, TxnLog, segment::FlushMark};
use zkfast_wire::{ErrorCode, OpCode, SessionId, Txn, TxnHeader, Zxid};

/// A transaction with this zxid and `padding` bytes behind it (readers ignore them).
fn transaction(zxid: i64, padding: usize) -> Vec<u8> {
    let header =
        TxnHeader { session: SessionId(7), cxid: 1, zxid: Zxid(zxid), time_ms: 5, kind: OpCode::Error };
    let mut out = Vec::new();
    Txn::Error(ErrorCode::NO_NODE).encode_record(&header, &mut out);
    out.extend((0..padding).map(|i| (i * 31 + zxid as usize) as u8));
    out
}

struct Fixture {
    log: TxnLog,
    wake: OwnedFd,
    path: PathBuf,
    _directory: TempDir,
}

impl Fixture {
    /// Sleeps until something is reported, as the pipeline does.
    fn await_report(&mut self) {
        if let Some(due) = self.log.take_due() {
            due.perform();
        }
        while self.log.poll().unwrap().is_none() {
            self.log.arm_wake().unwrap();
            let limit = Timespec { tv_sec: 30, tv_nsec: 0 };
            let woken = rustix::io::retry_on_intr(|| {
                poll(&mut [PollFd::new(&self.wake, PollFlags::IN)], Some(&limit))
            });
            assert_eq!(woken, Ok(1), "no wake-up");
            rustix::io::read(&self.wake, &mut [0; 8]).unwrap();
        }
    }
}

fn open_in(parent: &Path, change: impl FnOnce(&mut LogConfig)) -> Fixture {
    let directory = tempfile::tempdir_in(parent).unwrap();
    let wake = eventfd(0, EventfdFlags::CLOEXEC).unwrap();
    let mut config = LogConfig::new(directory.path());
    config.prealloc_kib = 64;
    change(&mut config);
    let log = TxnLog::open(config, Zxid::ZERO, wake.as_raw_fd()).unwrap();
    Fixture { log, wake, path: directory.path().to_owned(), _directory: directory }
}

fn open(change: impl FnOnce(&mut LogConfig)) -> Fixture {
    open_in(&std::env::temp_dir(), change)
}

/// Leaves the CPU to the log's threads between two polls.
fn pause() {
    // Polled: these tests do not arm the wake-up.
    std::thread::sleep(Duration::from_micros(100));
}

/// Polls until something is reported.
fn flushed(log: &mut TxnLog) -> Flushed {
    let deadline = Instant::now() + Duration::from_secs(20);
    loop {
        if let Some(flushed) = log.poll().unwrap() {
            return flushed;
        }
        assert!(Instant::now() < deadline, "no report");
        pause();
    }
}

fn expect_on_disk(path: &Path, transactions: &[Vec<u8>]) {
    let found = naive_log::read_all(path);
    assert_eq!(found.len(), transactions.len());
    for (found, expected) in found.iter().zip(transactions) {
        assert!(found.transaction == *expected, "zxid {:x} differs", found.zxid);
    }
}

/// A record that is reported durable must be readable by everybody else, whatever its size and place in a block.
#[test]
fn what_is_reported_is_in_the_file() {
    for parent in [std::env::temp_dir(), PathBuf::from("/dev/shm")] {
        let mut fixture = open_in(&parent, |_| {});
        let mut all = Vec::new();
        let mut reported = 0;
        for (zxid, padding) in (1..).zip([0, 1, 3000, 4096, 500, 80_000, 7, 0, 0, 1_048_000, 4052]) {
            let bytes = transaction(zxid, padding);
            assert!(fixture.log.room(bytes.len()));
            fixture.log.append(Zxid(zxid), &bytes);
            all.push(bytes);
            fixture.log.flush().unwrap();
            let flushed = flushed(&mut fixture.log);
            assert_eq!((flushed.through, flushed.records), (Zxid(zxid), 1));
            reported += flushed.bytes;
            expect_on_disk(&fixture.path, &all);
        }
        fixture.log.close().unwrap();
        expect_on_disk(&fixture.path, &all);
        let size = std::fs::metadata(fixture.path.join("log.1")).unwrap().len();
        assert_eq!(size, FlushMark::file_end(16 + reported), "trimmed to the end of its last mark");
        assert_eq!(std::fs::read_dir(&fixture.path).unwrap().count(), 1, "nothing prepared is left behind");
    }
}

/// P8: `preAllocSize` is what a log takes of the disk while it is written; behind its records are zeros.
#[test]
fn a_log_in_use_is_as_long_as_the_configuration_says() {
    const SEGMENT_BYTES: u64 = 12 << 20;
    let mut fixture = open(|config| config.prealloc_kib = SEGMENT_BYTES / 1024);
    let bytes = transaction(1, 100);
    fixture.log.append(Zxid(1), &bytes);
    fixture.log.flush().unwrap();
    flushed(&mut fixture.log);
    let file = std::fs::read(fixture.path.join("log.1")).unwrap();
    assert_eq!(file.len() as u64, SEGMENT_BYTES);
    let end = FlushMark::file_end(16 + bytes.len() as u64 + 13) as usize;
    assert!(file[end..].iter().all(|byte| *byte == 0));
    expect_on_disk(&fixture.path, &[bytes]);
}

/// Group commit: what arrives during a flush is one batch behind it, and the report covers it whole.
#[test]
fn records_that_arrive_during_a_flush_are_the_next_batch() {
    let mut fixture = open(|_| {});
    let mut all = Vec::new();
    let (mut through, mut largest) = (0, 0);
    let mut poll = |log: &mut TxnLog| {
        if let Some(flushed) = log.poll().unwrap() {
            through += flushed.records as i64;
            largest = largest.max(flushed.records);
            assert_eq!(flushed.through, Zxid(through));
        }
    };
    for zxid in 1..=20_000i64 {
        let bytes = transaction(zxid, (zxid % 300) as usize);
        while !fixture.log.room(bytes.len()) {
            pause();
            fixture.log.flush().unwrap();
            poll(&mut fixture.log);
        }
        fixture.log.append(Zxid(zxid), &bytes);
        all.push(bytes);
        if zxid % 7 == 0 {
            fixture.log.flush().unwrap();
        }
        // However fast the disk is: a flush is under way until somebody looks.
        if zxid % 50 == 0 {
            poll(&mut fixture.log);
        }
    }
    assert!(largest > 7, "one flush for several batches");
    fixture.log.close().unwrap();
    expect_on_disk(&fixture.path, &all);
}

/// A lost wake-up would leave the pipeline asleep with an answer in its hands.
#[test]
fn a_sleeper_is_woken_by_every_flush() {
    let mut fixture = open(|_| {});
    for zxid in 1..=2000i64 {
        fixture.log.append(Zxid(zxid), &transaction(zxid, 100));
        fixture.log.flush().unwrap();
        if zxid % 3 == 0 {
            // Sometimes the write is over before the wake-up is armed.
            let until = Instant::now() + Duration::from_micros(150);
            while Instant::now() < until {
                std::hint::spin_loop();
            }
        }
        fixture.await_report();
    }
    fixture.log.close().unwrap();
}

/// Danger: under load a block is left out or written over, a wake-up is lost, or a finished file differs.
#[test]
#[ignore = "needs io_uring"]
fn each_write_method_leaves_the_same_records() {
    for (way, is_in_place) in
        [LogWay::Ring, LogWay::Threads].into_iter().flat_map(|way| [(way, false), (way, true)])
    {
        if way == LogWay::Ring && !has_io_uring() {
            continue;
        }
        let mut fixture = open(|config| {
            config.way = Some(way);
            config.writes_in_place = is_in_place;
        });
        let mut all = Vec::new();
        for zxid in 1..=4000 {
            let bytes = transaction(zxid, (zxid * 7 % 900) as usize);
            fixture.log.append(Zxid(zxid), &bytes);
            all.push(bytes);
            // No write ends before somebody looks, and something waits whenever one does.
            if zxid % 400 == 0 {
                while fixture.log.durable().0 + 400 <= zxid && fixture.log.is_in_flight() {
                    fixture.await_report();
                }
            }
            fixture.log.flush().unwrap();
        }
        fixture.log.settle().unwrap();
        expect_on_disk(&fixture.path, &all);
        fixture.log.close().unwrap();
        expect_on_disk(&fixture.path, &all);
    }
}

/// Segments follow one another without a gap, also when the writer is faster than the helper.
#[test]
fn a_full_segment_is_followed_by_the_next() {
    let mut fixture = open(|_| {});
    let mut all = Vec::new();
    for zxid in 1..=600i64 {
        let bytes = transaction(zxid, 60_000);
        while !fixture.log.room(bytes.len()) {
            pause();
            fixture.log.flush().unwrap();
            fixture.log.poll().unwrap();
        }
        fixture.log.append(Zxid(zxid), &bytes);
        all.push(bytes);
    }
    fixture.log.settle().unwrap();
    assert!(naive_log::names(&fixture.path).len() > 1);
    expect_on_disk(&fixture.path, &all);
    fixture.log.close().unwrap();
    expect_on_disk(&fixture.path, &all);
    let used: u64 = all.iter().map(|bytes| bytes.len() as u64 + 13).sum();
    let names = naive_log::names(&fixture.path);
    let sizes: u64 = names.iter().map(|name| std::fs::metadata(fixture.path.join(name)).unwrap().len()).sum();
    let spare = sizes - used - 16 * names.len() as u64;
    assert!(spare < 2 * 4096 * names.len() as u64, "finished segments are trimmed to their last mark");
}

/// P12: after a snapshot began, its log must start in a file of its own, or purge could never remove the old one.
#[test]
fn roll_starts_a_new_file() {
    let mut fixture = open(|_| {});
    let mut zxid = 0;
    let mut all = Vec::new();
    let deadline = Instant::now() + Duration::from_secs(20);
    while naive_log::names(&fixture.path).len() < 5 {
        assert!(Instant::now() < deadline);
        zxid += 1;
        all.push(transaction(zxid, 50));
        fixture.log.append(Zxid(zxid), all.last().unwrap());
        fixture.log.flush().unwrap();
        flushed(&mut fixture.log);
        fixture.log.roll();
    }
    fixture.log.close().unwrap();
    expect_on_disk(&fixture.path, &all);
}

/// P12: `txnLogSizeLimitInKb`. Danger: an operator who limits the files by it finds one that fills the disk, or one for each
/// transaction.
#[test]
fn a_file_that_has_its_limit_is_followed_by_another() {
    const LIMIT_BYTES: usize = 64 << 10;
    let mut fixture = open(|config| config.size_limit_kib = Some(LIMIT_BYTES as u64 / 1024));
    let (mut all, mut bytes) = (Vec::new(), 16);
    while naive_log::names(&fixture.path).len() < 2 {
        // Without a limit the second file comes behind some seven megabytes.
        assert!(all.len() < 3000, "no other file");
        let record = transaction(all.len() as i64 + 1, 1_000);
        bytes += record.len() + 13;
        fixture.log.append(Zxid(all.len() as i64 + 1), &record);
        all.push(record);
        fixture.log.flush().unwrap();
        flushed(&mut fixture.log);
        if bytes >= LIMIT_BYTES {
            // Sleeps while the helper prepares the next file: 30 s in all.
            std::thread::sleep(Duration::from_millis(10));
        }
    }
    fixture.log.close().unwrap();
    expect_on_disk(&fixture.path, &all);
    let first = naive_log::read(&fixture.path.join("log.1"));
    let bytes: usize = 16 + first.iter().map(|record| record.transaction.len() + 13).sum::<usize>();
    assert!(bytes >= LIMIT_BYTES, "the first file has {bytes} bytes");
}

/// A close of a session with many ephemerals is one transaction that can outgrow any window.
#[test]
fn a_record_larger_than_the_window_passes() {
    let mut fixture = open(|_| {});
    let mut all = Vec::new();
    for (zxid, padding) in (1..).zip([10, 5_000_000, 6_000_000, 20, 3_000_000, 30]) {
        let bytes = transaction(zxid, padding);
        while !fixture.log.room(bytes.len()) {
            pause();
            fixture.log.flush().unwrap();
            fixture.log.poll().unwrap();
        }
        fixture.log.append(Zxid(zxid), &bytes);
        all.push(bytes);
        fixture.log.flush().unwrap();
    }
    fixture.log.close().unwrap();
    expect_on_disk(&fixture.path, &all);
}

/// P11: without sync the order stays.
#[test]
fn without_force_sync_everything_is_still_written() {
    let mut fixture = open(|config| config.force_sync = false);
    let all: Vec<_> = (1..500).map(|zxid| transaction(zxid, 200)).collect();
    for (zxid, bytes) in (1..).zip(&all) {
        fixture.log.append(Zxid(zxid), bytes);
        fixture.log.flush().unwrap();
    }
    fixture.log.settle().unwrap();
    expect_on_disk(&fixture.path, &all);
}

/// Two processes that name the same file would overwrite acknowledged records.
#[test]
fn a_taken_file_name_is_a_failure_and_nothing_is_reported() {
    let mut fixture = open(|_| {});
    std::fs::write(fixture.path.join("log.1"), b"somebody else's").unwrap();
    fixture.log.append(Zxid(1), &transaction(1, 0));
    fixture.log.flush().unwrap();
    let deadline = Instant::now() + Duration::from_secs(10);
    let failure = loop {
        match fixture.log.poll() {
            Ok(report) => assert_eq!(report, None),
            Err(failure) => break failure,
        }
        assert!(Instant::now() < deadline);
        pause();
    };
    assert!(matches!(failure, LogFailure::Segment { .. }), "{failure}");
    for later in [fixture.log.flush().err(), fixture.log.poll().err()] {
        assert!(matches!(later, Some(LogFailure::Segment { .. })), "failed for good: {later:?}");
    }
    assert_eq!(std::fs::read(fixture.path.join("log.1")).unwrap(), b"somebody else's");
}
