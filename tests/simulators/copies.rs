//! Copies of a running server's directories, in each way of docs/backup.md, "Copy a data directory".
//!
//! The real log runs over a simulated disk, beside snapshots, purges and `neededLog`. Each change of the
//! files is one moment. At each moment each tool begins a copy, with one directory and with two. The copy
//! must start, at the latest after the advised repairs, with all writes that were acknowledged at that
//! moment. `tests/server/upkeep/copies.rs` runs the printed commands beside a real server.

use crate::simulated::{
    disk::{Disk, Image, Random},
    log::{SimulatedLog, Sizes},
    scratch::ScratchDirectory,
    seeds_from,
};
use std::{fs, path::Path, time::Instant};
use zkfast_storage::{
    DataDirs,
    data_dirs::{log_zxid, snapshot_zxid},
    log_repair::{self, LogSurvey, LossPolicy},
    misnamed, needed_log,
    purge::KEPT_MIN,
    recovery::{self, RecoveryOptions},
    replay::ReplayError,
    segment::log_name,
    snapshot::{self, SnapshotOptions},
};
use zkfast_tree::{Tree, TreeConfig};
use zkfast_wire::{ErrorCode, OpCode, SessionId, Txn, TxnHeader, Zxid};

/// The indexes of the two directories.
const DATA: usize = 0;
const LOGS: usize = 1;

/// The files of the original between two changes.
struct Moment {
    /// As a reader sees them.
    files: [Image; 2],
    /// The logs in a snapshot of their volume, which has any part of the write in flight.
    log_volume: Image,
    acknowledged: Zxid,
}

/// The server whose files are copied.
struct Original {
    life: SimulatedLog,
    /// The real directory in which snapshots and `neededLog` are written.
    dirs: DataDirs,
    acknowledged: Zxid,
    random: Random,
    moments: Vec<Moment>,
}

impl Original {
    /// Writes 5 logs, and a snapshot during each.
    fn run(seed: u64, home: &Path) -> Vec<Moment> {
        let dirs = DataDirs::new(home, None);
        dirs.prepare(true).unwrap();
        let sizes = Sizes { segment: 64 * 1024, half: 16 * 1024 };
        let life = SimulatedLog::open(Disk::new(&Image::new()), Zxid::ZERO, sizes);
        let mut this =
            Self { life, dirs, acknowledged: Zxid::ZERO, random: Random::new(seed), moments: Vec::new() };
        this.write_snapshot(Zxid::ZERO);
        for _ in 0..5 {
            // The snapshot begins with the log, or later.
            let (begin, mut pinned) = (this.random.below(3), Zxid::ZERO);
            for flush in 0..7 {
                if flush == begin {
                    pinned = this.acknowledged;
                }
                this.write_batch();
                if flush == begin + 2 {
                    this.write_snapshot(pinned);
                    this.purge();
                }
            }
            this.life.log.roll();
        }
        this.moments
    }

    fn note_moment(&mut self) {
        let read =
            |entry: fs::DirEntry| (entry.file_name().into_string().unwrap(), fs::read(entry.path()).unwrap());
        let data: Image = fs::read_dir(&self.dirs.snapshots).unwrap().flatten().map(read).collect();
        let (files, acknowledged) = ([data, self.life.disk.contents()], self.acknowledged);
        let is_same = |last: &Moment| last.files == files && last.acknowledged == acknowledged;
        if self.life.disk.writes_in_flight() > 0 || !self.moments.last().is_some_and(is_same) {
            let log_volume = self.life.disk.crash(&mut self.random);
            self.moments.push(Moment { files, log_volume, acknowledged });
        }
    }

    fn write_batch(&mut self) {
        for _ in 0..20 + self.random.below(80) {
            let zxid = Zxid(self.life.log.appended().0 + 1);
            let header = TxnHeader { session: SessionId(1), cxid: 1, zxid, time_ms: 1, kind: OpCode::Error };
            let mut transaction = Vec::new();
            Txn::Error(ErrorCode::SYSTEM_ERROR).encode_record(&header, &mut transaction);
            if self.life.log.room(transaction.len()) {
                self.life.log.append(zxid, &transaction);
            }
        }
        for _ in 0..8 {
            self.life.log.flush().unwrap();
            self.note_moment();
            self.life.disk.complete();
            self.note_moment();
            self.life.help(Instant::now());
            self.note_moment();
            if let Some(flushed) = self.life.log.poll().unwrap() {
                self.acknowledged = flushed.through;
            }
            self.note_moment();
        }
        if let Some(newest) = self.logs().into_iter().rfind(|first| *first <= self.acknowledged) {
            needed_log::write(&self.dirs.snapshots, newest).unwrap();
            self.note_moment();
        }
    }

    fn logs(&self) -> Vec<Zxid> {
        let mut logs: Vec<Zxid> = self.life.disk.names().iter().filter_map(|name| log_zxid(name)).collect();
        logs.sort();
        logs
    }

    fn write_snapshot(&mut self, zxid: Zxid) {
        if !self.moments.is_empty() {
            let unfinished = self.dirs.snapshots.join(format!("writing-snapshot.{:x}.1", zxid.0));
            fs::write(&unfinished, snapshot::SNAPSHOT_HEADER).unwrap();
            self.note_moment();
            fs::remove_file(unfinished).unwrap();
        }
        let mut tree = Tree::new(TreeConfig::default());
        tree.set_last_applied(zxid);
        snapshot::write(tree.snapshot(), &self.dirs, SnapshotOptions::default(), None).unwrap();
        self.note_moment();
    }

    fn purge(&mut self) {
        let snapshots = self.dirs.snapshots().unwrap();
        let (old, kept) = snapshots.split_at(snapshots.len().saturating_sub(KEPT_MIN));
        for snapshot in old {
            fs::remove_file(&snapshot.path).unwrap();
            self.note_moment();
        }
        for pair in self.logs().windows(2).filter(|pair| pair[1] <= kept[0].zxid) {
            self.life.disk.forget(&log_name(pair[0]));
            self.note_moment();
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Tool {
    /// Takes each volume at one moment, `dataDir` first.
    VolumeSnapshot,
    /// Lists a directory, and then reads each file to its end.
    Cp,
    /// The same, but each file gets the length that it had when it was opened. `rsync` does that too.
    Tar,
}

/// A copy in progress. The original continues between any two reads.
struct Copier<'a> {
    moments: &'a [Moment],
    now: usize,
    random: &'a mut Random,
}

impl<'a> Copier<'a> {
    /// The moment of the next read: with a chance of 1 in `odds`, a later one.
    fn moment(&mut self, odds: u64) -> &'a Moment {
        if self.random.below(odds) == 0 {
            self.now = (self.now + self.random.below(24) as usize).min(self.moments.len() - 1);
        }
        &self.moments[self.now]
    }

    fn copy(&mut self, tool: Tool, is_separate: bool) -> [Image; 2] {
        if tool == Tool::VolumeSnapshot {
            let first = &self.moments[self.now];
            let second = if is_separate { self.moment(2) } else { first };
            return [first.files[DATA].clone(), second.log_volume.clone()];
        }
        let mut copied = [Image::new(), Image::new()];
        let listings: &[&[usize]] = if is_separate { &[&[DATA], &[LOGS]] } else { &[&[DATA, LOGS]] };
        for &places in listings {
            let listed = self.moment(4);
            let mut files = Vec::new();
            for &place in places {
                files.extend(listed.files[place].keys().map(|name| (place, name)));
            }
            while !files.is_empty() {
                let (place, name) = files.swap_remove(self.random.below(files.len() as u64) as usize);
                copied[place].extend(self.read(tool, place, name).map(|bytes| (name.clone(), bytes)));
            }
        }
        copied
    }

    /// `None` if the file is gone. A file that is deleted meanwhile ends there, as a purge shortens it.
    fn read(&mut self, tool: Tool, place: usize, name: &str) -> Option<Vec<u8>> {
        let length = self.moment(8).files[place].get(name)?.len();
        let chunk = if tool == Tool::Tar { 2560 } else { 4096 };
        let mut bytes = Vec::new();
        while let Some(file) = self.moment(8).files[place].get(name)
            && bytes.len() < file.len()
        {
            let from = bytes.len();
            bytes.extend_from_slice(&file[from..file.len().min(from + chunk)]);
        }
        if tool == Tool::Tar {
            bytes.resize(length, 0);
        }
        Some(bytes)
    }
}

/// How many copies met each outcome.
#[derive(Default, Debug)]
struct Tally {
    started_at_once: u64,
    repaired: u64,
    lost_log: u64,
}

/// Follows the advice of a start, and starts twice. Returns the last zxid, and whether advice was needed.
fn start(dirs: &DataDirs, tally: &mut Tally) -> Result<(Zxid, bool), Box<dyn std::error::Error>> {
    dirs.prepare(false)?;
    misnamed::check(dirs)?;
    let mut was_refused = false;
    // Each repair concerns another log.
    for _ in dirs.logs()? {
        match recovery::check_logs(dirs) {
            Ok(()) => break,
            Err(ReplayError::Damaged { path, .. }) => {
                let snapshot = dirs.snapshots()?.pop().ok_or("no snapshot")?.zxid;
                LogSurvey::of(&path, &|_| {})?.repair(LossPolicy::Cut, snapshot)?;
            }
            Err(ReplayError::Missing { path, .. }) => _ = log_repair::set_aside_from(&path)?,
            Err(without_advice) => return Err(without_advice.into()),
        }
        was_refused = true;
        tally.repaired += 1;
    }
    // `accept-loss` keeps what the following recovery finds.
    if needed_log::find_lost(dirs).is_some() {
        was_refused = true;
        tally.lost_log += 1;
    }
    tally.started_at_once += u64::from(!was_refused);
    let recover = || recovery::recover(dirs, &TreeConfig::default(), &RecoveryOptions::default());
    let first = recover()?;
    let base = first.snapshot.as_ref().ok_or("no snapshot")?.zxid;
    if first.replayed.records != (first.last.0 - base.0) as u64 {
        return Err("the history has a hole".into());
    }
    if !first.replayed.repairs.is_empty() && recover()?.last != first.last {
        return Err("the second start has other data".into());
    }
    Ok((first.last, was_refused))
}

fn write_copy(files: [Image; 2], home: &Path, is_separate: bool) -> DataDirs {
    let _ = fs::remove_dir_all(home);
    let dirs = DataDirs::new(&home.join("data"), Some(&home.join(if is_separate { "logs" } else { "data" })));
    for (image, directory) in files.into_iter().zip([&dirs.snapshots, &dirs.logs]) {
        fs::create_dir_all(directory).unwrap();
        for (name, bytes) in image {
            fs::write(directory.join(name), bytes).unwrap();
        }
    }
    dirs
}

/// Danger: a copy is a dead end, or starts without writes that were acknowledged before it began.
#[test]
fn copy_begun_at_any_moment_starts_with_the_writes_of_that_moment() {
    let mut tally = Tally::default();
    for seed in seeds_from(0, 1) {
        let scratch = ScratchDirectory::new();
        let moments = Original::run(seed, &scratch.of(0));
        let mut random = Random::new(seed);
        for (begin, moment) in moments.iter().enumerate() {
            let newest = moment.files[DATA].keys().max_by_key(|name| snapshot_zxid(name)).unwrap();
            for tool in [Tool::VolumeSnapshot, Tool::Cp, Tool::Tar] {
                for is_separate in [false, true] {
                    let mut copier = Copier { moments: &moments, now: begin, random: &mut random };
                    let files = copier.copy(tool, is_separate);
                    // The manual's exception: the copy has outlasted its snapshot.
                    if !moments[copier.now].files[DATA].contains_key(newest) {
                        continue;
                    }
                    let case =
                        format!("seed {seed}, moment {begin}, {tool:?}, two directories: {is_separate}");
                    let dirs = write_copy(files, &scratch.of(1), is_separate);
                    let (last, was_refused) =
                        start(&dirs, &mut tally).unwrap_or_else(|error| panic!("{case}: {error}"));
                    assert!(last >= moment.acknowledged, "{case}: {last} < {}", moment.acknowledged);
                    assert!(!was_refused || tool != Tool::VolumeSnapshot, "{case}: the start was refused");
                }
            }
        }
    }
    assert!(tally.started_at_once > 0 && tally.repaired > 0 && tally.lost_log > 0, "{tally:?}");
}
