//! The real storage and the real tree of one server, over a disk that forgets: `TxnLog` and its helper, recovery,
//! replay, snapshots, purge, epoch files and told history, all as the server uses them.
//!
//! The log is written to the simulated disk of `support/simulated_disk.rs`, sector by sector; what a loss of power
//! leaves of it is laid into a directory, in memory where there is such a file system, and read back by the real
//! recovery. Snapshots and epoch files are written to that directory directly: their crash points are the simulator's
//! own events, before and after each step.

use super::rng::Rng;
use crate::simulated::{
    disk::{Disk, Image, Random},
    log::{SimulatedLog, Sizes},
};
use bytes::Bytes;
use std::{fs, path::Path, time::Instant};
use zkfast_storage::{
    data_dirs::DataDirs,
    epochs,
    history::LogReader,
    proven,
    purge::{PurgeMark, purge},
    recovery::{RecoveryOptions, recover},
    replay,
    snapshot::{self, IncomingSnapshot, SnapshotOptions, StoredSnapshot},
};
use zkfast_tree::{Tree, TreeConfig};
use zkfast_wire::{Epoch, Zxid};
use zkfast_zab::{EpochFile, RecoveredHistory, Tail};

/// Small, so that a schedule of a few hundred transactions fills several.
const SIZES: Sizes = Sizes { segment: 32 * 1024, half: 8 * 1024 };

impl SimulatedLog {
    /// Everything that the helper has to do.
    fn help_with_all(&mut self) {
        while self.serve() {}
        self.help(Instant::now());
    }

    fn append(&mut self, zxid: Zxid, record: &[u8]) {
        while !self.log.room(record.len()) {
            self.turn();
        }
        self.log.append(zxid, record);
    }

    fn turn(&mut self) {
        self.log.flush().expect("this disk does not fail");
        self.disk.complete();
        self.help_with_all();
        self.log.poll().expect("this disk does not fail");
    }

    fn complete_through(&mut self, zxid: Zxid) {
        while self.log.durable() < zxid {
            self.disk.complete();
            self.help_with_all();
            self.log.poll().expect("this disk does not fail");
            if self.log.durable() < zxid {
                self.turn();
            }
        }
    }
}

/// What recovery found.
pub struct Found {
    pub last: Zxid,
    pub history: RecoveredHistory,
}

pub struct Store {
    dirs: DataDirs,
    life: Option<SimulatedLog>,
    pub tree: Tree,
    mark: PurgeMark,
    stored: Option<StoredSnapshot>,
    images: u64,
    /// A sabotaged installation: the image's own snapshot is to vanish too, or it would give the break away.
    hides: Option<Zxid>,
}

fn config() -> TreeConfig {
    TreeConfig { has_digests: true, ..TreeConfig::default() }
}

impl Store {
    pub fn new(root: &Path) -> Self {
        let dirs = DataDirs::new(root, None);
        dirs.prepare(true).expect("a directory of ours");
        let (tree, mark) = (Tree::new(config()), PurgeMark::default());
        let mut store = Self { dirs, life: None, tree, mark, stored: None, images: 0, hides: None };
        store.recover();
        store
    }

    fn life(&mut self) -> &mut SimulatedLog {
        self.life.as_mut().expect("the log is open")
    }

    // The log

    pub fn append(&mut self, zxid: Zxid, record: &[u8]) {
        self.life().append(zxid, record);
    }

    pub fn start_flush(&mut self) {
        self.life().log.flush().expect("this disk does not fail");
    }

    pub fn complete_through(&mut self, zxid: Zxid) {
        self.life().complete_through(zxid);
    }

    /// Records of the history as a learner is told them: what is durable is read from the files.
    pub fn read_history(&mut self, after: Zxid, through: Zxid) -> Vec<(Zxid, Bytes)> {
        let through = through.min(self.life().log.durable());
        if after >= through {
            return Vec::new();
        }
        let contents = self.life().disk.contents();
        self.lay_down(&contents);
        let mut reader = LogReader::new(&self.dirs, after, through).expect("a directory of ours");
        let mut records = Vec::new();
        while let Some((zxid, record)) = reader.next_record().expect("history that was promised") {
            records.push((zxid, Bytes::copy_from_slice(record)));
        }
        records
    }

    /// Everything appended is durable and in the files; none is open.
    fn shut(&mut self) {
        let life = self.life();
        let appended = life.log.appended();
        life.complete_through(appended);
        let contents = life.disk.contents();
        self.life = None;
        self.lay_down(&contents);
    }

    fn reopen(&mut self, last: Zxid) {
        self.life = Some(SimulatedLog::open(Disk::new(&self.pick_up()), last, SIZES));
    }

    fn lay_down(&self, logs: &Image) {
        for name in self.pick_up().into_keys().filter(|name| !logs.contains_key(name)) {
            fs::remove_file(self.dirs.logs.join(name)).expect("it was listed");
        }
        for (name, bytes) in logs {
            fs::write(self.dirs.logs.join(name), bytes).expect("room");
        }
    }

    fn pick_up(&self) -> Image {
        fs::read_dir(&self.dirs.logs)
            .expect("a directory of ours")
            .map(|entry| entry.expect("a directory of ours"))
            .filter_map(|entry| entry.file_name().into_string().ok().map(|name| (name, entry.path())))
            .filter(|(name, _)| name.starts_with("log.") || name.starts_with("prepared-"))
            .map(|(name, path)| (name, fs::read(path).expect("it was listed")))
            .collect()
    }

    // Crashes

    /// Power is lost: sectors of the write in flight are there or not, and so are names.
    pub fn lose_power(&mut self, rng: &mut Rng) {
        if let Some(life) = self.life.take() {
            let left = life.disk.crash(&mut Random::new(rng.next()));
            self.lay_down(&left);
        }
        // Its file stays, under its temporary name.
        std::mem::forget(self.stored.take());
    }

    /// What the next start finds; the log is open behind it, and the tree shows it.
    pub fn recover(&mut self) -> Found {
        let options = RecoveryOptions { history_bytes_max: u64::MAX, ..RecoveryOptions::default() };
        let recovered = recover(&self.dirs, &config(), &options).unwrap_or_else(|error| {
            panic!("a crash is never damage: {error}");
        });
        let zxids = recovered.history.iter().flat_map(|(first, last)| (first.0..=last.0).map(Zxid));
        let tail = Tail::with_records(recovered.floor, zxids);
        assert!(tail.appended() == recovered.last, "{} recovered, {} told", recovered.last, tail.appended());
        let read = |file| epochs::read(&self.dirs.snapshots, file).expect("epoch files are never torn");
        let (accepted_epoch, current_epoch) =
            (read(epochs::EpochFile::Accepted), read(epochs::EpochFile::Current));
        self.tree = recovered.tree;
        self.mark = PurgeMark::default();
        self.reopen(recovered.last);
        let committed = proven::read(&self.dirs.snapshots);
        Found {
            last: recovered.last,
            history: RecoveredHistory { tail, accepted_epoch, current_epoch, committed, members: None },
        }
    }

    // Epochs, snapshots

    pub fn save_epoch(&self, file: EpochFile, epoch: Epoch) {
        epochs::write(&self.dirs.snapshots, real(file), epoch).expect("room");
    }

    /// Stores what is known to be committed.
    pub fn prove(&self, zxid: Zxid) {
        proven::write(&self.dirs.snapshots, zxid).expect("room");
    }

    /// The disk is replaced by an empty one.
    pub fn wipe(&mut self) -> Found {
        self.life = None;
        for directory in [&self.dirs.snapshots, &self.dirs.logs] {
            for file in fs::read_dir(directory).expect("a directory of ours").flatten() {
                // Both may be one directory.
                let _ = fs::remove_file(file.path());
            }
        }
        self.recover()
    }

    /// Somebody removed the file.
    pub fn lose_epoch(&self, file: EpochFile) {
        fs::remove_file(self.dirs.snapshots.join(real(file).name())).expect("a file");
    }

    /// Power was lost while the file was written.
    pub fn tear_epoch(&self, file: EpochFile) {
        let temporary = self.dirs.snapshots.join(format!("{}.tmp", real(file).name()));
        fs::write(temporary, b"").expect("room");
    }

    /// Takes a snapshot of what the tree shows, and purges what it makes needless; through which zxid.
    pub fn snapshot(&mut self) -> Zxid {
        let written = snapshot::write(self.tree.snapshot(), &self.dirs, SnapshotOptions::default(), None)
            .expect("room, and a digest that agrees with the nodes");
        if let Some(hidden) = self.hides.take_if(|hidden| *hidden < written.zxid) {
            let _ = fs::remove_file(self.dirs.snapshots.join(format!("snapshot.{:x}", hidden.0)));
        }
        let contents = self.life().disk.contents();
        let first = |name: &&String| i64::from_str_radix(name.trim_start_matches("log."), 16).unwrap_or(-1);
        let open = contents.keys().max_by_key(first).cloned();
        self.lay_down(&contents);
        let purged = purge(&self.dirs, 0, &self.mark).expect("a directory of ours");
        for path in purged.removed {
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default().to_owned();
            assert!(open.as_ref() != Some(&name), "the log in use was purged");
            if name.starts_with("log.") {
                self.life().disk.forget(&name);
            }
        }
        self.mark.floor()
    }

    /// The image that a learner is sent.
    pub fn image(&mut self) -> Bytes {
        let (mut image, mut bytes) = (self.tree.snapshot(), Vec::new());
        while image.next_chunk(&mut bytes) {}
        bytes.into()
    }

    // Giving up history: the steps of `pipeline/peers/history/catch_up.rs`

    pub fn truncate(&mut self, zxid: Zxid) {
        self.shut();
        snapshot::remove_above(&self.dirs, zxid).expect("a directory of ours");
        replay::truncate(&self.dirs, zxid).expect("a log of ours");
        if self.tree.last_applied() > zxid {
            let found = self.recover();
            assert!(found.last == zxid, "rebuilt to {}, not to {zxid}", found.last);
        } else {
            self.reopen(zxid);
        }
    }

    /// The image has come and is durable under a temporary name.
    pub fn take_snapshot_reader(&mut self, zxid: Zxid, bytes: &[u8]) {
        self.images += 1;
        let mut image = IncomingSnapshot::begin(&self.dirs, zxid, self.images).expect("room");
        image.put(bytes).expect("room");
        self.stored = Some(image.finish().expect("room"));
    }

    pub fn install_cut(&mut self, zxid: Zxid) {
        self.shut();
        replay::truncate(&self.dirs, zxid).expect("a log of ours");
    }

    pub fn install_rename(&mut self) {
        let stored = self.stored.take().expect("an image came");
        self.tree = stored.load(config()).expect("the image of a server of ours");
        self.tree.settle_digest();
        stored.adopt(&self.dirs).expect("a directory of ours");
    }

    pub fn install_done(&mut self, zxid: Zxid, keeps_superseded: bool) {
        if keeps_superseded {
            self.hides = Some(zxid);
        } else {
            snapshot::remove_superseded(&self.dirs, zxid).expect("a directory of ours");
        }
        self.reopen(zxid);
    }
}

fn real(file: EpochFile) -> epochs::EpochFile {
    match file {
        EpochFile::Accepted => epochs::EpochFile::Accepted,
        EpochFile::Current => epochs::EpochFile::Current,
    }
}
