//! The helper of the log, step by step, on a disk that only counts.

use super::*;
use std::sync::{Mutex, atomic::AtomicU64};

/// A disk with so many bytes left after what was reserved.
#[derive(Clone)]
struct Disk {
    free_bytes: Arc<AtomicU64>,
    overwrites_in_place: bool,
    has_journal: bool,
    /// No directory takes another name.
    refuses_names: Arc<AtomicBool>,
    reserved: Arc<Mutex<Vec<u64>>>,
}

impl Disk {
    fn new(free_bytes: u64) -> Self {
        Self {
            free_bytes: Arc::new(free_bytes.into()),
            overwrites_in_place: true,
            has_journal: true,
            refuses_names: Arc::default(),
            reserved: Arc::default(),
        }
    }
}

fn preparer(disk: &Disk, segment_bytes: u64) -> (Arc<Shared<()>>, Preparer<Disk>) {
    let shared = Shared::new(None);
    (Arc::clone(&shared), Preparer::new(disk.clone(), shared, segment_bytes))
}

/// Steps until the next answer.
fn answer(preparer: &mut Preparer<Disk>, now: Instant) -> Answer<()> {
    for _ in 0..1000 {
        if let Some(answer) = preparer.shared.answer() {
            return answer;
        }
        preparer.step(now);
    }
    panic!("no answer");
}

fn prepared(preparer: &mut Preparer<Disk>, now: Instant) -> Segment<()> {
    match answer(preparer, now) {
        Answer::Prepared(segment) => segment,
        other => panic!("{other:?}"),
    }
}

fn name(sequence: u64, before_bytes: u64) -> Request<()> {
    Request::Name { sequence, first: Zxid(1), before_bytes }
}

impl Directory for Disk {
    type File = ();

    fn create(&mut self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn reserve(&mut self, (): &(), bytes: u64) -> io::Result<()> {
        self.reserved.lock().unwrap().push(bytes);
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(self.free_bytes.load(Ordering::Relaxed))
    }

    fn overwrites_in_place(&self) -> bool {
        self.overwrites_in_place
    }

    fn first_write_is_cheap(&self) -> bool {
        !self.has_journal
    }

    fn write_header(&mut self, (): &()) -> io::Result<()> {
        Ok(())
    }

    fn write_zeros(&mut self, (): &(), _: u64, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn sync(&mut self, (): &()) -> io::Result<()> {
        Ok(())
    }

    fn trim(&mut self, (): &(), _: u64) -> io::Result<()> {
        Ok(())
    }

    fn rename(&mut self, _: &str, _: &str) -> io::Result<()> {
        match self.refuses_names.load(Ordering::Relaxed) {
            true => Err(io::ErrorKind::StorageFull.into()),
            false => Ok(()),
        }
    }

    fn sync_names(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn remove(&mut self, _: &str) -> io::Result<()> {
        Ok(())
    }
}

/// Danger: a small segment fits into the last corner of a disk, the one in use grows meanwhile, and the log dies of a
/// full disk in the middle of a record.
#[test]
fn a_segment_grows_only_where_there_is_room_behind_the_next_one() {
    for (free_bytes, has_free_space) in [(0, false), (GROWTH_BYTES - 1, false), (GROWTH_BYTES, true)] {
        let (shared, mut preparer) = preparer(&Disk::new(free_bytes), SEGMENT_BYTES_MIN);
        let now = Instant::now();
        assert!(!shared.may_grow(), "nobody has looked");
        preparer.step(now);
        assert_eq!(shared.may_grow(), has_free_space, "{free_bytes} left");
        assert!(!shared.space_is_low());
        // A segment that must not grow gets the next one with all its zeros, and soon.
        shared.request_segment();
        let segment = prepared(&mut preparer, now);
        assert_eq!(segment.zeroed_bytes == segment.reserved_bytes, !has_free_space);
        assert!(preparer.serve(name(segment.sequence, 0)));
        assert!(!shared.may_grow(), "nobody has looked for the one after it");
    }
}

/// Danger: zeros take half of a volume's quota; or small writes lack them, for a while or for ever.
#[test]
fn zeros_wait_for_long_batches_where_they_spare_little() {
    for (has_journal, free_bytes, length, waits) in [
        (false, u64::MAX, BatchLength::LongOfSmallRecords, true),
        (true, u64::MAX, BatchLength::LongOfSmallRecords, false),
        (true, u64::MAX, BatchLength::Long, true),
        (false, GROWTH_BYTES - 1, BatchLength::Long, false),
        (false, u64::MAX, BatchLength::Short, false),
    ] {
        let (shared, mut preparer) =
            preparer(&Disk { has_journal, ..Disk::new(free_bytes) }, SEGMENT_BYTES_MIN);
        let mut now = Instant::now();
        for _ in 0..2 * SEGMENT_BYTES_MIN / ZERO_CHUNK_BYTES {
            shared.note_length(length);
            // The helper takes many steps between two batches.
            for _ in 0..10 {
                now += LONG_BATCH_PAUSE / 20;
                preparer.step(now);
            }
        }
        assert_eq!(shared.answers.is_empty(), waits, "{has_journal}, {free_bytes}, {length:?}");
        let segment = prepared(&mut preparer, now + LONG_BATCH_PAUSE);
        assert_eq!(segment.zeroed_bytes, SEGMENT_BYTES_MIN, "the load is over");
    }
}

/// Danger: a log that is always busy never gets its next segment.
#[test]
fn a_wanted_segment_does_not_wait_for_long_batches() {
    let (shared, mut preparer) =
        preparer(&Disk { has_journal: false, ..Disk::new(u64::MAX) }, SEGMENT_BYTES_MIN);
    preparer.step(Instant::now());
    shared.note_length(BatchLength::Long);
    shared.request_segment();
    preparer.step(Instant::now());
    assert!(matches!(shared.answer(), Some(Answer::Prepared(_))));
}

/// Danger: a server that nobody uses takes 128 MiB of the disk, or a busy one rolls its log all the time; or
/// with frequent snapshots, most zeros are never used.
#[test]
fn segments_grow_with_use() {
    const MEBIBYTE: u64 = 1 << 20;
    let disk = Disk::new(u64::MAX);
    let (_, preparer) = preparer(&disk, SEGMENT_BYTES_FIRST);
    let mut preparer = preparer.growing_to(64 * MEBIBYTE);
    let now = Instant::now();
    preparer.first_segment(0).unwrap();
    // What the log before held, each time that a new one is begun; and what is made for the one after that.
    for before in [0, 4, 4, 16, 64, 64, 5, 1, 0] {
        let next = prepared(&mut preparer, now);
        preparer.serve(name(next.sequence, before * MEBIBYTE));
        assert!(matches!(preparer.shared.answer(), Some(Answer::Named(_))));
    }
    prepared(&mut preparer, now);
    let reserved = disk.reserved.lock().unwrap();
    let reserved: Vec<u64> = reserved.iter().map(|bytes| bytes / MEBIBYTE).collect();
    assert_eq!(reserved, [4, 4, 4, 16, 16, 64, 64, 64, 12, 4, 4]);
}

/// Danger: a large tree is written again for every 128 MB of log; or its large logs fill a small disk.
#[test]
fn segments_grow_with_the_tree_as_far_as_the_disk_allows() {
    for (disk_mib, tree_mib, before_mib, expected_mib) in [
        (9000, 10, 64, 64),
        (9000, 400, 16, 64),
        (9000, 400, 64, 400),
        (9000, 400, 256, 400),
        (9000, 400, 1, 4),
        (1600, 400, 256, 100),
        (200, 400, 256, 64),
    ] {
        let (shared, preparer) = preparer(&Disk::new(disk_mib << 20), SEGMENT_BYTES_FIRST);
        shared.large_bytes.store(tree_mib << 20, Ordering::Relaxed);
        assert_eq!(preparer.next_size(before_mib << 20, 64 << 20) >> 20, expected_mib);
    }
}

/// Danger: a log that waits for a snapshot grows until the disk is full.
#[test]
fn waiting_log_gets_a_share_of_a_large_disk_only() {
    for (free_mib, spare_mib) in [(1000, 0), (1600, 100)] {
        let (shared, mut preparer) = preparer(&Disk::new(free_mib << 20), SEGMENT_BYTES_MIN);
        preparer.step(Instant::now());
        assert_eq!(shared.spare_bytes.load(Ordering::Relaxed) >> 20, spare_mib);
    }
}

/// Danger: the server ends because a full disk has no block for a longer directory.
#[test]
fn naming_a_segment_waits_for_disk_space() {
    let disk = Disk::new(u64::MAX);
    let (shared, mut preparer) = preparer(&disk, SEGMENT_BYTES_MIN);
    let now = Instant::now();
    let segment = prepared(&mut preparer, now);
    disk.refuses_names.store(true, Ordering::Relaxed);
    preparer.serve(name(segment.sequence, 0));
    for waits in 0..3 {
        preparer.step(now + waits * SPACE_RETRY);
        assert!(shared.answer().is_none() && shared.space_is_low());
    }
    disk.refuses_names.store(false, Ordering::Relaxed);
    let named = answer(&mut preparer, now + 3 * SPACE_RETRY);
    assert!(matches!(named, Answer::Named(sequence) if sequence == segment.sequence), "{named:?}");
    assert!(!shared.space_is_low());
}

/// Danger: where each write needs space of its own, a log that has reserved its segment dies of a full disk.
#[test]
fn free_space_is_checked_on_copy_on_write_file_systems() {
    for overwrites_in_place in [true, false] {
        let disk = Disk { overwrites_in_place, ..Disk::new(GROWTH_BYTES) };
        let (shared, mut preparer) = preparer(&disk, SEGMENT_BYTES_MIN);
        let now = Instant::now();
        prepared(&mut preparer, now);
        assert!(!shared.space_is_low());
        for (free_bytes, is_low) in [(GROWTH_BYTES - 1, true), (GROWTH_BYTES, false)] {
            disk.free_bytes.store(free_bytes, Ordering::Relaxed);
            let step = preparer.step(now);
            assert_eq!(step == Step::Idle { again: None }, overwrites_in_place, "somebody looks again");
            assert_eq!(shared.space_is_low(), is_low && !overwrites_in_place, "{free_bytes} bytes left");
        }
    }
}
