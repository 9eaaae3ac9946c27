//! Tests of when snapshots start.

use super::*;

/// P13. Danger: the log grows without an end, or all servers of an ensemble write a snapshot at the same moment.
#[test]
fn a_snapshot_is_due_between_half_and_all_of_either_limit() {
    let data = tempfile::tempdir().unwrap();
    let mut thresholds = Vec::new();
    for (transactions, log_bytes) in [(1000, 0), (1_000_000, 100_000)] {
        let policy = SnapshotPolicy { transactions, log_bytes, ..SnapshotPolicy::default() };
        let dirs = DataDirs::new(data.path(), None);
        let mut snapshots = Snapshots::new(policy, dirs, Zxid::ZERO, Arc::default(), Clock::start());
        for _ in 0..200 {
            let mut count = 0;
            while !snapshots.is_due() {
                count += 1;
                snapshots.count(1, 100);
            }
            thresholds.push(count);
            snapshots.growth.start_round();
        }
    }
    // Above a threshold drawn from the upper half: 500 to 999 transactions, 50,000 to 99,999 bytes.
    assert!(thresholds[..200].iter().all(|count| (501..=1000).contains(count)), "{thresholds:?}");
    assert!(thresholds[200..].iter().all(|count| (501..=1000).contains(count)), "{thresholds:?}");
    for drawn in thresholds.chunks(200) {
        let (least, most) = (drawn.iter().min().unwrap(), drawn.iter().max().unwrap());
        assert!(most - least > 250, "not spread: {drawn:?}");
    }
}

/// Danger: a snapshot that failed counts as recent, or is retried without a pause.
#[test]
fn daily_snapshot_is_retried_until_it_is_written() {
    let (data, time) = (tempfile::tempdir().unwrap(), crate::runtime::clock::ManualTime::begin());
    let (dirs, mut tree) = (DataDirs::new(data.path(), None), Tree::new(Default::default()));
    let mut snapshots = Snapshots::new(
        SnapshotPolicy::default(),
        dirs.clone(),
        Zxid::ZERO,
        Arc::default(),
        Clock::manual(time),
    );
    snapshots.note_on_disk(None);
    // The first attempt finds no directory.
    for (wait_ms, newest) in
        [(AGE_MS_MAX, None), (LONG_PAUSE_MS, Some(Zxid::ZERO)), (AGE_MS_MAX, Some(Zxid::ZERO))]
    {
        for (ms, is_due) in [(wait_ms - 1, false), (1, true)] {
            time.pass(std::time::Duration::from_millis(ms));
            assert_eq!(snapshots.may_start(SnapshotReason::Age), is_due);
        }
        snapshots.take(&mut tree);
        snapshots.collect();
        assert_eq!(snapshots.newest(), newest);
        dirs.prepare(true).unwrap();
    }
}

/// Danger: snapshots write more bytes than logs, take most of the time, or run on all members at once.
#[test]
fn new_log_waits_for_its_size_and_a_random_pause() {
    let (data, time) = (tempfile::tempdir().unwrap(), crate::runtime::clock::ManualTime::begin());
    let policy = SnapshotPolicy { awaits_growth: true, loaded_bytes: 1000, ..SnapshotPolicy::default() };
    let (dirs, clock) = (DataDirs::new(data.path(), None), Clock::manual(time));
    let mut snapshots = Snapshots::new(policy, dirs, Zxid::ZERO, Arc::default(), clock);
    snapshots.writer.attempt_ms.end += 1000;
    for (pass_ms, bytes, expected) in
        [(9999, 1500, 0..=0), (3000, 1500, 350..=650), (3000, 1500, 1000..=1000), (0, 1499, 0..=0)]
    {
        time.pass(std::time::Duration::from_millis(pass_ms));
        let allowed = (0..1000).filter(|_| {
            snapshots.growth.start_round();
            snapshots.count(1, bytes);
            snapshots.allows_new_log()
        });
        assert!(expected.contains(&allowed.count()), "{expected:?}");
    }
}

/// Danger: under sustained writes, all members write each snapshot at the same zxid.
#[test]
fn latest_start_of_a_snapshot_is_random() {
    let data = tempfile::tempdir().unwrap();
    let policy = SnapshotPolicy {
        transactions: 10,
        awaits_growth: true,
        loaded_bytes: 1000,
        ..SnapshotPolicy::default()
    };
    let dirs = DataDirs::new(data.path(), None);
    let mut snapshots = Snapshots::new(policy, dirs, Zxid::ZERO, Arc::default(), Clock::start());
    snapshots.note_spare_bytes(u64::MAX);
    for (log_bytes, expected) in [(2499, 0..=0), (2750, 350..=650), (3000, 1000..=1000)] {
        let due = (0..1000).filter(|_| {
            snapshots.growth.start_round();
            snapshots.count(100, log_bytes);
            snapshots.is_due()
        });
        assert!(expected.contains(&due.count()), "{log_bytes}");
    }
}

/// Danger: a server that is killed now and then replays more with each start, for ever.
#[test]
fn replayed_transactions_count_towards_next_snapshot() {
    let data = tempfile::tempdir().unwrap();
    let policy = SnapshotPolicy { transactions: 1000, replayed: 990, ..SnapshotPolicy::default() };
    let dirs = DataDirs::new(data.path(), None);
    let mut snapshots = Snapshots::new(policy, dirs, Zxid(990), Arc::default(), Clock::start());
    (0..10).for_each(|_| snapshots.count(1, 100));
    assert!(snapshots.is_due());
}

/// Danger: the first snapshot after a restart writes a large tree again for the sake of a short log. Or the log
/// takes the disk space that the next snapshot needs.
#[test]
fn next_snapshot_waits_for_log_to_outgrow_loaded_snapshot() {
    let data = tempfile::tempdir().unwrap();
    let check = |loaded_bytes, transactions, spare_bytes, is_due| {
        let policy = SnapshotPolicy {
            transactions: 1000,
            awaits_growth: true,
            loaded_bytes,
            ..SnapshotPolicy::default()
        };
        let dirs = DataDirs::new(data.path(), None);
        let mut snapshots = Snapshots::new(policy, dirs, Zxid::ZERO, Arc::default(), Clock::start());
        snapshots.note_spare_bytes(spare_bytes);
        (0..transactions).for_each(|_| snapshots.count(1, 200));
        assert_eq!(snapshots.is_due(), is_due, "{loaded_bytes} {transactions} {spare_bytes}");
    };
    check(0, 1000, u64::MAX, true);
    check(0, 400, u64::MAX, false);
    check(100_000, 1000, u64::MAX, false);
    check(100_000, 1500, u64::MAX, true);
    check(u64::MAX, 5000, u64::MAX, false);
    check(100_000, 1000, 50_000, true);
    check(200_000, 1000, 0, true);
    check(300_000, 1000, 0, false);
}

/// Danger: a log of large values ends long before the documented threshold. Or a log of small ones, which
/// takes longer to replay, grows with it; or the bound for a small disk is lost.
#[test]
fn log_files_of_large_values_reach_the_threshold() {
    const MIB: u64 = 1 << 20;
    let data = tempfile::tempdir().unwrap();
    for (tree_mib, transaction_bytes, limit_mib, expected_mib) in [
        (64, 64 << 10, 1024, 1024..=1024),
        (64, 64 << 10, 256, 256..=256),
        (64, 200, 1024, 96..=160),
        (1, 64 << 10, 1024, 48..=80),
        (1000, 200, 1024, 1500..=2500),
    ] {
        let (loaded_bytes, log_bytes) = (tree_mib * MIB, limit_mib * MIB);
        let policy = SnapshotPolicy { awaits_growth: true, loaded_bytes, log_bytes, ..Default::default() };
        let dirs = DataDirs::new(data.path(), None);
        let mut snapshots = Snapshots::new(policy, dirs, Zxid::ZERO, Arc::default(), Clock::start());
        snapshots.count(100, 100 * transaction_bytes);
        for _ in 0..2 {
            let file_mib = snapshots.log_file_bytes() / MIB;
            assert!(expected_mib.contains(&file_mib), "{tree_mib} {transaction_bytes}: {file_mib}");
            snapshots.growth.start_round();
        }
    }
}
