//! Power cuts: whatever subset of the unsynced bytes reaches the disk, no acknowledged record is lost and the server
//! starts again.
//!
//! The real log (`TxnLog`, `Preparer`) runs over a simulated disk that remembers what was synced. At random moments the
//! power fails; directory images are built from the synced bytes, a random subset of the 512-byte sectors of the
//! write in flight, and a random prefix of the unsynced changes of names and sizes. Each image is recovered by the real
//! recovery, part of which is interrupted once; one image of each crash is carried on with, so that torn tails, cuts
//! and reused zxids of several generations pile up in one directory.
//!
//! Each image is also damaged, and must be refused then. And what a killed process would leave is read as Apache reads it.
//!
//! `ZKFAST_CRASH_IMAGES=1000000 cargo test --release -p simulators crash_images::` for longer runs;
//! `ZKFAST_CRASH_SEED=n` repeats one seed.

use crate::simulated::{
    disk::{Disk, Image, Random},
    log::{SimulatedLog, Sizes},
    seeds_from,
};
use std::{collections::BTreeMap, fs, io, path::Path, time::Instant};
use zkfast_storage::{
    LogFailure, Reserve,
    data_dirs::DataDirs,
    records::Records,
    recovery::read_rules::ReadRules,
    replay::{self, Covered, ReplayError, Replayed, ReplayedRecord, repair},
    segment::{BLOCK_BYTES, MARK_BYTES, ProgressMark, RECORD_OVERHEAD_BYTES, SECTOR_BYTES, is_zero},
    tail,
};
use zkfast_wire::{ErrorCode, OpCode, SessionId, Txn, TxnHeader, Zxid};

/// Reads the logs as a start with the default settings does.
fn replay(
    dirs: &DataDirs,
    after: Zxid,
    apply: impl FnMut(ReplayedRecord<'_>) -> Result<(), ReplayError>,
) -> Result<Replayed, ReplayError> {
    Ok(replay::replay(dirs, after, Covered::Read, ReadRules::START, apply)?.0)
}

const SIZES: Sizes = Sizes { segment: 64 * 1024, half: 16 * 1024 };
/// With room for long batches.
const WIDE: Sizes = Sizes { segment: 256 * 1024, half: 64 * 1024 };

/// What was appended, and how much of it was acknowledged.
#[derive(Clone, Default)]
struct Truth {
    appended: BTreeMap<i64, Vec<u8>>,
    acknowledged: i64,
}

/// What was checked.
#[derive(Default, Debug)]
struct Tally {
    /// Images, by the batches that were in flight.
    images: [u64; 2],
    flipped_bits: u64,
}

/// A log with small or large buffers.
fn open_any(image: &Image, last: i64, random: &mut Random) -> SimulatedLog {
    SimulatedLog::open(Disk::new(image), Zxid(last), [SIZES, WIDE][random.below(2) as usize])
}

/// The log of one life of a server, between two power cuts.
fn open(image: &Image, last: i64) -> SimulatedLog {
    SimulatedLog::open(Disk::new(image), Zxid(last), SIZES)
}

impl SimulatedLog {
    fn append_at_random(&mut self, random: &mut Random, truth: &mut Truth) {
        let padding = match random.below(20) {
            0..=9 => random.below(200),
            10..=15 => random.below(1200),
            16..=18 => random.below(6000),
            _ => random.below(3 * SIZES.half as u64),
        };
        self.append_with(padding, random.below(6) == 0, random, truth);
    }

    /// Many short records, while the disk ends a write behind one of so many.
    fn press(&mut self, slowness: u64, random: &mut Random, truth: &mut Truth) -> Result<(), LogFailure> {
        for _ in 0..random.below(80) {
            self.append_with(random.below(2000), false, random, truth);
            if random.below(slowness) == 0 {
                self.disk.complete_any(random);
                self.poll(truth)?;
            }
            self.log.flush()?;
        }
        Ok(())
    }

    fn append_with(&mut self, padding: u64, is_zeros: bool, random: &mut Random, truth: &mut Truth) {
        let zxid = self.log.appended().0 + 1;
        let bytes = transaction(zxid, padding as usize, is_zeros, random);
        if self.log.room(bytes.len()) {
            self.log.append(Zxid(zxid), &bytes);
            truth.appended.insert(zxid, bytes);
        }
    }

    fn poll(&mut self, truth: &mut Truth) -> Result<(), LogFailure> {
        if let Some(flushed) = self.log.poll()? {
            assert!(flushed.through.0 > truth.acknowledged);
            truth.acknowledged = flushed.through.0;
        }
        Ok(())
    }

    /// One random thing happens.
    fn turn_at_random(&mut self, random: &mut Random, truth: &mut Truth) -> Result<(), LogFailure> {
        match random.below(16) {
            0..=5 => self.append_at_random(random, truth),
            6..=8 => self.log.flush()?,
            9..=10 => _ = self.disk.complete_any(random),
            11..=12 => self.poll(truth)?,
            13..=14 => self.help(Instant::now()),
            _ if random.below(8) == 0 => self.log.roll(),
            // The disk is full for a while, and whoever writes finds out. Later it tries again.
            _ if random.below(4) == 0 => self.disk.starve(true),
            _ => {
                self.disk.starve(false);
                self.log.retry_now();
            }
        }
        Ok(())
    }
}

fn transaction(zxid: i64, padding: usize, is_zeros: bool, random: &mut Random) -> Vec<u8> {
    let header = TxnHeader {
        session: SessionId(random.next() as i64),
        cxid: 1,
        zxid: Zxid(zxid),
        time_ms: 5,
        kind: OpCode::Error,
    };
    let mut out = Vec::new();
    Txn::Error(ErrorCode::NO_NODE).encode_record(&header, &mut out);
    let length = out.len() + padding;
    while !is_zeros && out.len() < length {
        out.extend_from_slice(&random.next().to_be_bytes());
    }
    out.resize(length, 0);
    out
}

fn write_image(image: &Image, path: &Path) {
    let _ = fs::remove_dir_all(path);
    fs::create_dir_all(path).unwrap();
    for (name, bytes) in image {
        fs::write(path.join(name), bytes).unwrap();
    }
}

fn read_image(path: &Path) -> Image {
    fs::read_dir(path)
        .unwrap()
        .map(|entry| entry.unwrap())
        .map(|entry| (entry.file_name().into_string().unwrap(), fs::read(entry.path()).unwrap()))
        .collect()
}

/// Recovers the image in `path` and compares with the truth; returns the last zxid.
fn recover(dirs: &DataDirs, truth: &Truth, random: &mut Random) -> i64 {
    let read = || {
        replay(dirs, Zxid::ZERO, |place| {
            let expected = truth.appended.get(&place.zxid.0).expect("nothing is invented");
            assert!(expected == place.transaction, "zxid {} is not what was appended", place.zxid);
            Ok(())
        })
        .unwrap_or_else(|error| {
            for log in dirs.logs().unwrap() {
                let bytes = fs::read(&log.path).unwrap();
                let used = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
                eprintln!("{}: {} bytes, {used} used", log.path.display(), bytes.len());
            }
            panic!("a crash is never damage: {error}")
        })
    };
    let first = read();
    assert!(
        first.last.0 >= truth.acknowledged,
        "recovered {}, acknowledged {:x}",
        first.last,
        truth.acknowledged
    );
    assert_eq!(first.records, first.last.0 as u64, "none is missing");
    // The power fails again in the middle of the repair.
    let mut interrupted = first.clone();
    interrupted.repairs.truncate(random.below(interrupted.repairs.len() as u64 + 1) as usize);
    repair(dirs, &interrupted).unwrap();
    let second = read();
    assert_eq!((second.last, second.records), (first.last, first.records));
    repair(dirs, &second).unwrap();
    let third = read();
    assert_eq!((third.last, third.repairs), (first.last, vec![]), "a repaired directory needs no repair");
    third.last.0
}

/// Damages one of the last acknowledged records of the image in `dirs`, which must be refused then, and mends it. Left out is what
/// `tail` calls ambiguous. `before` is the last record of earlier lives.
fn damage(
    image: &Image,
    dirs: &DataDirs,
    before: i64,
    truth: &Truth,
    random: &mut Random,
    tally: &mut Tally,
) {
    let zxid = Zxid(truth.acknowledged - random.below(3) as i64);
    let Some(log) = dirs.logs().unwrap().into_iter().rfind(|log| before < log.zxid.0 && log.zxid <= zxid)
    else {
        return;
    };
    let good = &image[log.path.file_name().unwrap().to_str().unwrap()];
    let record = Records::new(good).find(|record| record.zxid == zxid).expect("it was acknowledged");
    let mut bad = good.clone();
    let bytes = [12, record.end - record.offset][random.below(2) as usize];
    let at = random.below(bytes as u64) as usize;
    bad[record.offset + at] ^= 1 << random.below(8);
    let head = &bad[record.offset + 4..(record.offset + 5).next_multiple_of(SECTOR_BYTES)];
    let has_zeros = is_zero(head) || record.transaction.ends_with(&[0; 400]);
    if has_zeros || (8..12).contains(&at) {
        return;
    }
    tally.flipped_bits += 1;
    fs::write(&log.path, bad).unwrap();
    let outcome = replay(dirs, Zxid(log.zxid.0 - 1), |_| Ok(()));
    assert!(outcome.is_err(), "a start though {zxid} has a flipped bit: {outcome:?}");
    fs::write(&log.path, good).unwrap();
}

/// The process is killed: each write was made whole or not at all. Apache finds all that was acknowledged.
fn kill(life: &mut SimulatedLog, dirs: &DataDirs, before: i64, truth: &Truth) {
    life.log.poll().unwrap();
    // A write without room is torn as by a power cut.
    if life.log.is_starved() {
        return;
    }
    let mut image = life.disk.contents();
    image.retain(|name, _| i64::from_str_radix(&name["log.".len()..], 16).unwrap() > before);
    write_image(&image, &dirs.logs);
    let found = support::naive_log::read_all(&dirs.logs);
    assert!(before + found.len() as i64 >= truth.acknowledged);
    assert!(found.iter().zip(before + 1..).all(|(record, zxid)| record.transaction == truth.appended[&zxid]));
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

/// Runs one seed: several lives in one directory.
fn run(seed: u64, root: &Path, tally: &mut Tally) {
    let mut random = Random::new(seed);
    let mut truth = Truth::default();
    let mut image = Image::new();
    let mut last = 0;
    // The directory of a server: `version-2` below a root.
    let dirs = DataDirs::new(root, None);
    for _ in 0..1 + random.below(5) {
        let (mut life, before) = (open_any(&image, last, &mut random), last);
        for _ in 0..random.below(400) {
            life.turn_at_random(&mut random, &mut truth).unwrap();
        }
        for slowness in [3, 40].into_iter().take(random.below(3) as usize) {
            life.press(slowness, &mut random, &mut truth).unwrap();
        }
        kill(&mut life, &dirs, before, &truth);
        for _ in 0..4 {
            image = life.disk.crash(&mut random);
            write_image(&image, &dirs.logs);
            damage(&image, &dirs, before, &truth, &mut random, tally);
            last = recover(&dirs, &truth, &mut random);
            tally.images[life.disk.writes_in_flight()] += 1;
        }
        image = read_image(&dirs.logs);
        // What was not recovered never happened; its zxids are given out again.
        truth.appended.split_off(&(last + 1));
        truth.acknowledged = last;
    }
}

#[test]
fn no_acknowledged_record_is_lost_in_any_crash_image() {
    let root = tempfile::tempdir_in(if Path::new("/dev/shm").is_dir() { "/dev/shm" } else { "." }).unwrap();
    if let Some(seed) = number("ZKFAST_CRASH_SEED") {
        run(seed, root.path(), &mut Tally::default());
        return;
    }
    let wanted = number("ZKFAST_CRASH_IMAGES").unwrap_or(1000);
    let first = seeds_from(0, 1).start;
    let (mut seed, mut tally, begun) = (first, Tally::default(), Instant::now());
    while tally.images.iter().sum::<u64>() < wanted {
        let outcome =
            std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run(seed, root.path(), &mut tally)));
        if let Err(panic) = outcome {
            eprintln!("ZKFAST_CRASH_SEED={seed}");
            std::panic::resume_unwind(panic);
        }
        seed += 1;
        if seed % 1000 == 0 {
            println!("{} seeds so far: {tally:?}", seed - first);
        }
    }
    println!("{} seeds in {:.1} s: {tally:?}", seed - first, begun.elapsed().as_secs_f64());
    let is_much = !tally.images.contains(&0) && tally.flipped_bits > 0;
    assert!(is_much || wanted < 1000, "nothing much happened");
}

/// Earlier releases had several writes in flight. Their active log ends with a progress mark, and any sector after the mark's offset
/// may be missing. Danger: such a log is rejected, it keeps its mark, or a hole before the offset is accepted.
#[test]
fn log_with_a_progress_mark_is_recovered() {
    let home = tempfile::tempdir().unwrap();
    let dirs = DataDirs::new(home.path(), None);
    for seed in seeds_from(0, 100) {
        let (mut random, mut truth) = (Random::new(seed), Truth::default());
        let mut life = SimulatedLog::open(Disk::new(&Image::new()), Zxid::ZERO, WIDE);
        for _ in 0..30 {
            life.append_with(600 + random.below(1000), false, &mut random, &mut truth);
        }
        life.log.flush().unwrap();
        life.disk.complete();
        while life.serve() {}
        let mut file = life.disk.contents().remove("log.1").unwrap();
        let ends: Vec<usize> = Records::new(&file).map(|record| record.end).collect();
        // The mark is in the last block of the records, or in a later one.
        let length = (ends[29] + 2 * MARK_BYTES).next_multiple_of(BLOCK_BYTES)
            + random.below(3) as usize * BLOCK_BYTES;
        file.truncate(ends[29]);
        file.resize(length, 0);
        truth.acknowledged = 5 + random.below(20) as i64;
        let durable = ends[truth.acknowledged as usize - 1];
        let mark = ProgressMark { durable: durable as u64, previous: Zxid::ZERO };
        *file.last_chunk_mut().unwrap() = mark.encode(length as u64);
        let write_without = |sectors: &[usize]| {
            let mut file = file.clone();
            sectors.iter().for_each(|sector| file[sector * SECTOR_BYTES..][..SECTOR_BYTES].fill(0));
            write_image(&Image::from([("log.1".to_owned(), file)]), &dirs.logs);
        };

        write_without(&[(durable - 1) / SECTOR_BYTES]);
        assert!(replay(&dirs, Zxid::ZERO, |_| Ok(())).is_err(), "seed {seed}");
        let unsynced = durable.div_ceil(SECTOR_BYTES)..ends[29] / SECTOR_BYTES;
        write_without(&unsynced.filter(|_| random.below(30) == 0).collect::<Vec<_>>());
        recover(&dirs, &truth, &mut random);
        assert_eq!(tail::progress(&read_image(&dirs.logs)["log.1"]), None, "seed {seed}");
    }
}

/// After a failed or a short write nothing more may be reported, ever: what the disk holds is unknown (ATC'20).
#[test]
fn a_failed_or_short_write_is_fatal_and_never_retried() {
    for seed in seeds_from(0, 300) {
        let mut random = Random::new(seed);
        let mut truth = Truth::default();
        let mut life = open_any(&Image::new(), 0, &mut random);
        let fatal_write = 1 + random.below(20);
        let is_short = random.below(2) == 0;
        life.disk.fail_write(fatal_write, is_short);
        let failure = (0..5000).find_map(|_| life.turn_at_random(&mut random, &mut truth).err());
        let failure = failure.expect("the fault was met");
        let started = life.disk.writes_started();
        for _ in 0..100 {
            let _ = life.turn_at_random(&mut random, &mut truth);
            assert!(life.log.flush().is_err() && life.log.poll().is_err(), "failed for good");
        }
        let expected = match &failure {
            LogFailure::Short { written, length, .. } => is_short && written < length,
            LogFailure::Write { source, .. } => !is_short && source.raw_os_error() == Some(5),
            _ => false,
        };
        assert!(expected, "seed {seed}: {failure}");
        assert_eq!(life.disk.writes_started(), started, "seed {seed}: no write after the failed one");
    }
}

/// R15. Danger: a write without room ends the server, or is reported, or what is written in its place is not the same.
#[test]
fn write_is_retried_after_enospc_and_not_acknowledged_early() {
    for seed in seeds_from(0, 300) {
        let mut random = Random::new(seed);
        let mut truth = Truth::default();
        let mut life = open_any(&Image::new(), 0, &mut random);
        for _ in 0..random.below(200) {
            life.turn_at_random(&mut random, &mut truth).unwrap();
        }
        life.press(4, &mut random, &mut truth).unwrap();
        life.disk.starve(true);
        life.append_at_random(&mut random, &mut truth);
        for _ in 0..4 {
            // Whatever was under way ends; the next write finds no room.
            life.log.flush().unwrap();
            life.disk.complete();
            while life.serve() {}
            life.poll(&mut truth).unwrap();
        }
        assert!(life.log.is_starved() && life.log.space_is_low() && !life.log.has_reserve(1), "seed {seed}");
        let (acknowledged, appended) = (truth.acknowledged, life.log.appended().0);
        assert!(acknowledged < appended, "seed {seed}");
        for _ in 0..20 {
            life.append_at_random(&mut random, &mut truth);
            life.log.retry_now();
            life.log.flush().unwrap();
            assert!(life.log.space_is_low(), "seed {seed}: one more try is no room");
            life.disk.complete();
            life.poll(&mut truth).unwrap();
        }
        assert_eq!(truth.acknowledged, acknowledged, "seed {seed}: reported without room");
        life.disk.starve(false);
        for _ in 0..8 {
            life.log.retry_now();
            life.log.flush().unwrap();
            life.disk.complete();
            while life.serve() {}
            life.poll(&mut truth).unwrap();
        }
        assert_eq!(truth.acknowledged, life.log.appended().0, "seed {seed}: there is room");
        assert!(!life.log.is_starved());
        let home = tempfile::tempdir().unwrap();
        let dirs = DataDirs::new(home.path(), None);
        write_image(&life.disk.crash(&mut random), &dirs.logs);
        assert_eq!(recover(&dirs, &truth, &mut random), truth.acknowledged, "seed {seed}");
    }
}

/// A log that is closed on a full disk says so, and does not wait for ever.
#[test]
fn a_log_without_room_can_be_closed() {
    let mut random = Random::new(3);
    let mut life = open(&Image::new(), 0);
    life.disk.starve(true);
    life.append_at_random(&mut random, &mut Truth::default());
    let failure = life.log.settle().unwrap_err();
    assert!(
        matches!(&failure, LogFailure::Write { source, .. } if source.kind() == io::ErrorKind::StorageFull),
        "{failure}"
    );
}

/// A full disk is met before it happens: writes can be refused while there is still room for what is under way.
#[test]
fn a_full_disk_is_reported_ahead_and_forgotten_when_there_is_space_again() {
    let mut random = Random::new(1);
    let mut truth = Truth::default();
    let mut life = open(&Image::new(), 0);
    life.disk.set_full(true);
    life.help(Instant::now());
    assert!(life.log.space_is_low());
    for _ in 0..50 {
        life.append_at_random(&mut random, &mut truth);
        life.log.flush().unwrap();
        life.disk.complete();
        while life.serve() {}
        life.poll(&mut truth).unwrap();
    }
    assert!(truth.acknowledged >= 20, "the segment in use still has its space");
    life.disk.set_full(false);
    life.help(Instant::now() + std::time::Duration::from_secs(1));
    assert!(!life.log.space_is_low());
}

/// A rename or directory sync that fails: the records are on the disk, but nobody would find them.
#[test]
fn a_segment_that_cannot_be_named_is_fatal() {
    let mut random = Random::new(2);
    let mut truth = Truth::default();
    let mut life = open(&Image::new(), 0);
    life.disk.fail_names();
    life.append_at_random(&mut random, &mut truth);
    life.log.flush().unwrap();
    life.disk.complete();
    life.help(Instant::now());
    let failure = life.poll(&mut truth).unwrap_err();
    assert!(
        matches!(&failure, LogFailure::Segment { source, .. } if source.kind() == io::ErrorKind::Other),
        "{failure}"
    );
    assert_eq!(truth.acknowledged, 0);
}

/// More than the record that ends a session with a few locks.
const SESSION_END_BYTES: usize = 1000;

impl SimulatedLog {
    /// Appends a record, and waits until it is durable. The helper serves requests, and prepares no segment.
    fn write_through(&mut self, padding: u64, truth: &mut Truth) {
        self.append_with(padding, true, &mut Random::new(1), truth);
        self.log.flush().unwrap();
        self.disk.complete();
        while self.serve() {}
        self.poll(truth).unwrap();
        assert!(!self.log.is_busy());
    }

    /// Lets the helper find that the next segment does not fit.
    fn report_full_disk(&mut self) {
        self.disk.set_full(true);
        self.help(Instant::now());
        assert_eq!(self.log.reserve(SESSION_END_BYTES), Reserve::Short);
    }
}

/// R15. Danger: the helper reports the full disk late, so ordinary writes have taken all that they may. The
/// end of a session is then refused too, and its locks stay. Or ends are accepted beyond the reserved space.
#[test]
fn session_end_fits_after_the_last_ordinary_write() {
    let mut truth = Truth::default();
    let mut life = SimulatedLog::open(Disk::new(&Image::new()), Zxid(0), WIDE);
    while life.log.reserve(4000) == Reserve::Enough {
        life.write_through(3900, &mut truth);
    }
    // The pipeline still takes the group of requests that has got this answer.
    life.write_through(WIDE.half as u64 * 3 / 4, &mut truth);
    life.report_full_disk();
    let mut ends = 0;
    while life.log.has_reserve(SESSION_END_BYTES) {
        // Records count before their flush, too.
        life.append_with(900, true, &mut Random::new(1), &mut truth);
        ends += 1;
        if ends % 40 == 0 {
            life.write_through(0, &mut truth);
        }
    }
    assert!(ends >= 50, "{ends} sessions could end");
    let bytes: usize = truth.appended.values().map(|record| record.len() + RECORD_OVERHEAD_BYTES).sum();
    assert!(bytes + BLOCK_BYTES <= WIDE.segment as usize, "{bytes} bytes");
}

/// R15. Danger: after a start on a full disk no session can end, because the first segment gets its name only
/// with its first record. The same holds for a moment after each change of segments.
#[test]
fn session_end_fits_into_a_segment_without_a_name() {
    let (mut life, mut truth) = (open(&Image::new(), 0), Truth::default());
    life.report_full_disk();
    assert!(life.log.has_reserve(SESSION_END_BYTES), "before the first record");
    life.append_with(100, true, &mut Random::new(1), &mut truth);
    assert!(life.log.has_reserve(SESSION_END_BYTES), "while the helper names the segment");
    life.write_through(100, &mut truth);
}
