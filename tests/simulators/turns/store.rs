//! The data directory of one server, on a disk that loses unsynced writes.
//!
//! The log is written to the simulated disk. Snapshots, epochs and the other files go to a directory in
//! memory. Before the log's files are read (at a start, before a truncation, or to send history), the
//! simulated disk is copied into that directory.

use super::network::SimulatedLinks;
use crate::simulated::{
    disk::{Disk, Image, Random, SimulatedFlusher},
    log::{self, Helper, Sizes},
    scratch::ScratchDirectory,
};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fs, io,
    os::fd::RawFd,
    path::Path,
    rc::Rc,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use zkfast::internals::LogDisk;
use zkfast_storage::{
    DataDirs, LogConfig, LogError, LogFailure, TxnLog,
    history::LogReader,
    member_state, proven,
    records::Records,
    recovery::{Recovered, RecoveryOptions, recover},
    replay, snapshot,
};
use zkfast_tree::TreeConfig;
use zkfast_wire::Zxid;
use zkfast_zab::{Condition, Health};

/// Small, so that a run fills several segments.
const SEGMENT_BYTES: u64 = 160 << 10;

/// The free space of a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Room {
    Plenty,
    /// Only the space that the log has reserved.
    Reserved,
    /// Not even the reserved space, as after a snapshot of the volume.
    None,
}

/// A disk under the directory of a log, between two openings of it.
pub struct Mount {
    buffer_kib: usize,
    /// Files that were there before.
    older: Vec<String>,
    pub disk: Disk,
    pub room: Cell<Room>,
    /// The log was reopened, and now uses another mount.
    pub is_replaced: Cell<bool>,
    begun: Instant,
    helper: Arc<Mutex<Helper>>,
}

impl Mount {
    fn helper(&self) -> MutexGuard<'_, Helper> {
        self.helper.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs the log's helper until it is idle. Returns whether it had work.
    pub fn help(&self, now_ms: u64, room: Room) -> bool {
        let now = self.begun + Duration::from_millis(now_ms);
        if self.room.replace(room) != room {
            self.disk.set_full(room != Room::Plenty);
            self.disk.starve(room == Room::None);
        }
        self.disk.set_time(now);
        let mut helper = self.helper();
        let has_work = helper.help(now);
        while has_work && helper.serve() {}
        has_work
    }
}

thread_local! {
    /// By the directory of the log.
    static MOUNTS: RefCell<BTreeMap<OsString, Rc<Mount>>> = const { RefCell::new(BTreeMap::new()) };
}

/// The disk under this directory.
pub fn mount(logs: &Path) -> Rc<Mount> {
    MOUNTS.with_borrow(|mounts| mounts[logs.as_os_str()].clone())
}

/// Opens the log in its directory, to continue after `last`.
pub fn open(logs: &Path, last: Zxid, buffer_kib: usize) -> TxnLog<SimulatedFlusher> {
    // A log never writes to a file of an earlier one: those stay where they are, and the simulated disk has the new ones.
    let disk = Disk::new(&Image::new());
    let older = names(logs).collect();
    let (log, helper) = log::open(&disk, last, Sizes { segment: SEGMENT_BYTES, half: buffer_kib * 1024 });
    let helper = Arc::new(Mutex::new(helper));
    let waiting = Arc::downgrade(&helper);
    disk.while_waited_for(move || {
        if let Some(helper) = waiting.upgrade() {
            while helper.lock().unwrap_or_else(PoisonError::into_inner).serve() {}
        }
    });
    let former = MOUNTS.with_borrow_mut(|mounts| {
        mounts.insert(
            logs.into(),
            Rc::new(Mount {
                buffer_kib,
                older,
                disk,
                room: Cell::new(Room::Plenty),
                is_replaced: Cell::new(false),
                begun: Instant::now(),
                helper,
            }),
        )
    });
    former.inspect(|former| former.is_replaced.set(true));
    log
}

pub fn tree_config() -> TreeConfig {
    TreeConfig { has_digests: true, skip_acl: true, ..TreeConfig::default() }
}

pub fn recovery() -> RecoveryOptions {
    RecoveryOptions { history_bytes_max: u64::MAX, ..RecoveryOptions::default() }
}

/// Recovers these directories, as a start would.
pub fn recovered(dirs: &DataDirs) -> Recovered {
    recover(dirs, &tree_config(), &recovery())
        .unwrap_or_else(|error| panic!("a crash is never damage: {error}"))
}

/// The condition in the file `memberState`.
pub fn condition(dirs: &DataDirs) -> Condition {
    member_state::read(&dirs.snapshots)
        .and_then(|text| Health::parse(&text))
        .unwrap_or(Health::INTACT)
        .condition
}

pub fn is_recovering(dirs: &DataDirs) -> bool {
    condition(dirs).is_recovering()
}

/// Writes the contents of the simulated disk into the directory.
pub fn lay_down(logs: &Path, files: &Image) {
    let older = &mount(logs).older;
    for name in names(logs).filter(|name| !files.contains_key(name) && !older.contains(name)) {
        fs::remove_file(logs.join(name)).expect("it was listed");
    }
    for (name, bytes) in files.iter().filter(|(name, _)| name.starts_with("log.")) {
        assert!(!older.contains(name), "{name} is taken");
        fs::write(logs.join(name), bytes).expect("room");
    }
}

fn names(logs: &Path) -> impl Iterator<Item = String> {
    let files = fs::read_dir(logs).expect("a directory of ours").flatten();
    let names = files.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| name.starts_with("log."))
}

/// The names in the directory and on the simulated disk under it.
pub fn all_names(logs: &Path) -> BTreeSet<String> {
    let files = fs::read_dir(logs).expect("a directory of ours").flatten();
    files.filter_map(|entry| entry.file_name().into_string().ok()).chain(mount(logs).disk.names()).collect()
}

/// Simulates a power loss. Each unsynced sector and file name is kept or lost at random.
pub fn lose_power(logs: &Path, random: &mut Random) {
    let left = mount(logs).disk.crash(random);
    lay_down(logs, &left);
}

/// Damage that a start can detect.
#[derive(Clone, Copy, Debug)]
pub enum FileDamage {
    /// The log ends before the stored commit.
    ShortLog,
    /// The only snapshot has the empty tree, under a later zxid.
    WrongSnapshot,
    Wiped,
    /// In a record of the newest log, which no snapshot covers.
    FlippedBit,
    NoSnapshot,
}

impl FileDamage {
    pub const ALL: [Self; 5] =
        [Self::ShortLog, Self::WrongSnapshot, Self::Wiped, Self::FlippedBit, Self::NoSnapshot];

    /// Wipes the disk if it has too little for this kind.
    pub fn inflict(self, dirs: &DataDirs, random: &mut Random) {
        let (Recovered { tree, last, floor, .. }, committed) =
            (recovered(dirs), proven::read(&dirs.snapshots));
        let remove_snapshots_above = |zxid| _ = snapshot::remove_above(dirs, zxid).expect("files of ours");
        match (self, dirs.logs().expect("files of ours").pop()) {
            (Self::ShortLog, Some(_)) if committed.counter() > 0 => {
                let kept = Zxid(committed.0 - 1 - random.below(committed.counter().into()) as i64);
                remove_snapshots_above(kept);
                replay::truncate(dirs, kept).expect("files of ours");
            }
            (Self::WrongSnapshot, Some(_))
                if floor == Zxid::ZERO && tree.holds_data() && epoch_has_digest(dirs, last) =>
            {
                remove_snapshots_above(Zxid::ZERO);
                let name = |zxid: Zxid| dirs.snapshots.join(format!("snapshot.{:x}", zxid.0));
                fs::rename(name(Zxid::ZERO), name(last)).expect("the first snapshot");
            }
            (Self::FlippedBit, Some(log)) => {
                remove_snapshots_above(Zxid(log.zxid.0 - 1));
                let mut bytes = fs::read(&log.path).expect("files of ours");
                let end = Records::new(&bytes).next().expect("a record").end;
                bytes[end - 1 - random.below(32) as usize] ^= 1 << random.below(8);
                fs::write(log.path, bytes).expect("room");
            }
            (Self::NoSnapshot, Some(_)) => remove_snapshots_above(Zxid(-1)),
            _ => replace_disk(dirs),
        }
    }
}

/// Copies the files of a directory, without its folders.
pub fn copy_files(from: &Path, to: &Path) {
    for entry in
        fs::read_dir(from).expect("a directory of ours").flatten().filter(|entry| entry.path().is_file())
    {
        fs::copy(entry.path(), to.join(entry.file_name())).expect("room");
    }
}

/// Gives a file that was just written the simulated time, which is long before the real one.
pub fn stamp(path: &Path, now_ms: u64) {
    let now = std::time::UNIX_EPOCH + Duration::from_millis(now_ms);
    if let Ok(file) = fs::File::open(path)
        && file.metadata().and_then(|file| file.modified()).expect("a file of ours") > now
    {
        file.set_modified(now).expect("a file of ours");
    }
}

pub fn replace_disk(dirs: &DataDirs) {
    zkfast_storage::member_mark::remove(&dirs.snapshots).expect("files of ours");
    wipe(dirs);
}

/// Deletes `version-2`, and keeps `zkfast.member`.
pub fn wipe(dirs: &DataDirs) {
    fs::remove_dir_all(&dirs.snapshots).expect("files of ours");
    dirs.prepare(true).expect("a directory of ours");
}

/// Whether a start can check a snapshot at `last`.
fn epoch_has_digest(dirs: &DataDirs, last: Zxid) -> bool {
    let mut log = LogReader::new(dirs, Zxid::new(last.epoch(), 0), last).expect("files of ours");
    while let Ok(Some((_, record))) = log.next_record() {
        if zkfast_wire::Txn::decode_record(record).expect("a record").2.is_some() {
            return true;
        }
    }
    false
}

impl LogDisk for SimulatedFlusher {
    type Links = SimulatedLinks;

    fn list_logs(dirs: &DataDirs) -> io::Result<Vec<Zxid>> {
        let zxid = |name: String| i64::from_str_radix(name.strip_prefix("log.")?, 16).ok().map(Zxid);
        let mut logs: Vec<Zxid> = all_names(&dirs.logs).into_iter().filter_map(zxid).collect();
        logs.sort_unstable();
        Ok(logs)
    }

    fn shut(log: &mut TxnLog<Self>, dirs: &DataDirs) -> Result<(), LogFailure> {
        log.shut()?;
        lay_down(&dirs.logs, &mount(&dirs.logs).disk.contents());
        Ok(())
    }

    fn reopen(log: &mut TxnLog<Self>, config: LogConfig, last: Zxid, _: RawFd) -> Result<(), LogError> {
        *log = open(&config.log_dir, last, mount(&config.log_dir).buffer_kib);
        Ok(())
    }
}

/// The disks of all servers of one run. Dropping this deletes them.
pub struct Disks(ScratchDirectory);

impl Disks {
    pub fn new() -> Self {
        Self(ScratchDirectory::new())
    }

    /// The empty disk of a server.
    pub fn directories(&self, server: usize) -> DataDirs {
        let dirs = DataDirs::new(&self.0.of(server), None);
        dirs.prepare(true).expect("a directory of ours");
        dirs
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        MOUNTS.with_borrow_mut(|mounts| mounts.retain(|logs, _| !Path::new(logs).starts_with(self.0.path())));
    }
}
