//! A standalone server and the file tools, on files that are damaged or that the disk cannot read.

use std::{
    fs,
    path::{Path, PathBuf},
};
use support::{
    Kind, Server, Settings,
    damage::{Damage, PAGE_BYTES, failing_disk},
    script, server,
    small_disk::SmallDisk,
};
use zkfast_storage::{DataDirs, history::LogReader, rebuild::Rebuild, records::Records, snapshot};
use zkfast_wire::Zxid;

/// Each run of the server creates so many znodes of 1 kB.
const ZNODES: usize = 40;

/// An offset among the first 10 of them.
const EARLY: u64 = PAGE_BYTES + 500;

struct DamagedSite {
    _disk: Option<SmallDisk>,
    home: tempfile::TempDir,
    dirs: DataDirs,
    settings: Settings,
}

impl DamagedSite {
    fn new(damage: Damage) -> Option<Self> {
        let home = support::directory();
        if damage == Damage::Unreadable && std::env::var_os("ZKFAST_EMULATED").is_some() {
            support::skip::because("qemu-user ignores MADV_POPULATE_READ, which finds unreadable blocks");
            return None;
        }
        let disk = if damage == Damage::Unreadable { Some(failing_disk(home.path())?) } else { None };
        let data = disk.as_ref().map_or(home.path().join("data"), |disk| disk.file(""));
        let launcher = disk.as_ref().map(SmallDisk::launcher).unwrap_or_default();
        let settings = Settings { launcher, tick_ms: 3000, ..Settings::default() };
        Some(Self { _disk: disk, home, dirs: DataDirs::new(&data, None), settings })
    }

    fn start(&self) -> Server {
        Server::start(Kind::Zkfast, self.home.path(), &self.settings)
    }

    fn start_and_write(&self) -> Server {
        let server = self.start();
        let mut client = server.client(60_000);
        for _ in 0..ZNODES {
            client.create("/n", &[b'v'; 1000], 2).expect("a znode");
        }
        client.close();
        server
    }

    fn assert_refusal(&self, words: &[&str]) {
        Server::assert_refused(self.home.path(), &self.settings, 1, words);
    }

    /// Runs `zkfast` in the directory that holds `data` and `zoo.cfg`.
    fn assert_tool(&self, arguments: &str, code: i32, words: &[&str]) {
        let config = server::write_config(self.home.path(), server::free_port(), &self.settings);
        fs::rename(config, self.home.path().join("zoo.cfg")).unwrap();
        let mut command = support::tools::command("env");
        command.args(&self.settings.launcher).args(["env", "-C"]).arg(self.home.path());
        script::run(command.arg(support::program()).args(arguments.split(' '))).expect(code, words);
    }

    fn first_log(&self) -> PathBuf {
        self.dirs.logs.join("log.1")
    }

    /// Writes a snapshot from the middle of a log, as a busy server does.
    fn snapshot_at(&self, zxid: Zxid) {
        let mut tree = Rebuild::from_newest(&self.dirs, zxid).unwrap().load(super::golden::config()).unwrap();
        snapshot::write(tree.snapshot(), &self.dirs, Default::default(), None).unwrap();
    }
}

fn znode_count(server: &Server) -> usize {
    server.client(60_000).children("/", false).expect("the root").0.len() - 1
}

fn name(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

/// Danger: SIGBUS ends the recovery, the purge or a tool.
#[test]
#[ignore = "needs mkfs, namespaces, root"]
fn unreadable_snapshot_is_named_and_skipped() {
    for index in [1, 2] {
        let Some(site) = DamagedSite::new(Damage::Unreadable) else { return };
        (0..2).for_each(|_| assert!(site.start_and_write().stop().success()));
        let path = &site.dirs.snapshots().unwrap()[index].path;
        Damage::Unreadable.apply(path, EARLY);
        let words = [name(path), "os error 5"];
        site.assert_tool("verify data", 1, &words);
        site.assert_tool(&format!("snapshot dump data/version-2/{}", name(path)), 1, &words);
        site.assert_tool("check zoo.cfg", 0, &words[..index - 1]);
        site.assert_tool("backup copy --from data --history", 0, &[]);
        site.assert_tool("cleanup data -n 3", 0, &words[..1]);
        let server = site.start();
        server.await_log(&["WARN", "purge", name(path)]);
        assert_eq!(znode_count(&server), 2 * ZNODES);
    }
}

/// Danger: an unreadable block passes for a torn write, and acknowledged writes are cut.
#[test]
#[ignore = "needs mkfs, namespaces, root"]
fn unreadable_needed_log_is_refused_and_can_be_repaired() {
    for is_last_block in [false, true] {
        let Some(site) = DamagedSite::new(Damage::Unreadable) else { return };
        site.start_and_write().kill();
        let bytes = fs::read(site.first_log()).unwrap();
        let ends: Vec<_> = Records::new(&bytes).map(|record| record.end as u64).collect();
        let offset = if is_last_block { ends[ends.len() - 1] - 1 } else { EARLY };
        Damage::Unreadable.apply(&site.first_log(), offset);
        let words = ["log.1", "os error 5"];
        site.assert_refusal(&words);
        for arguments in ["verify data", "log dump data", "check zoo.cfg", "backup copy --from data"] {
            site.assert_tool(arguments, 1, &words);
        }
        site.assert_tool("log repair data/version-2/log.1", 1, &["--cut"]);
        site.assert_tool("log repair data/version-2/log.1 --cut", 0, &[]);
        let readable = ends.iter().filter(|end| **end <= offset / PAGE_BYTES * PAGE_BYTES).count();
        assert_eq!(znode_count(&site.start()), readable - 1, "the first record is the session");
    }
}

/// Danger: a bad block in preallocated space prevents the start.
#[test]
#[ignore = "needs mkfs, namespaces, root"]
fn unreadable_block_after_the_last_record_loses_nothing() {
    let Some(site) = DamagedSite::new(Damage::Unreadable) else { return };
    site.start_and_write().kill();
    Damage::Unreadable.apply(&site.first_log(), 20 * PAGE_BYTES);
    let server = site.start();
    server.await_log(&["WARN", "log.1"]);
    assert_eq!(znode_count(&server), ZNODES);
}

/// Danger: the server refuses to start, or cannot send its history, because of records that it does not need.
#[test]
#[ignore = "needs mkfs, namespaces, root"]
fn damage_that_the_snapshot_covers_is_a_warning() {
    for damage in [Damage::FlippedBit, Damage::ZeroedPage, Damage::Unreadable] {
        for offset in [0, EARLY] {
            let Some(site) = DamagedSite::new(damage) else { return };
            site.start_and_write().kill();
            site.snapshot_at(Zxid(20));
            damage.apply(&site.first_log(), offset);
            site.assert_tool("check zoo.cfg", 0, &["log.1", "does not need"]);
            site.assert_tool("backup copy --from data", 0, &["log.1", "does not need"]);
            site.assert_tool(
                "backup all --from data --history",
                3,
                &["history starts at 0x14", "snapshot.0"],
            );
            site.assert_tool("verify data", 1, &["log.1"]);
            let server = site.start();
            server.await_log(&["WARN", "log.1", "No data is lost"]);
            assert_eq!(znode_count(&server), ZNODES, "{damage:?} at {offset}");
            let mut reader = LogReader::new(&site.dirs, Zxid(20), Zxid(30)).unwrap();
            assert_eq!(reader.next_record().unwrap().unwrap().0, Zxid(21));
        }
    }
}

/// Danger: after a power cut the server stays down where Apache starts; or a server that promised durability cuts its log.
#[test]
fn zeroed_page_ends_the_log_only_without_force_sync() {
    for (offset, kept, folder) in [(EARLY, 3, "cut-4"), (0, 0, "cut-0")] {
        let mut site = DamagedSite::new(Damage::ZeroedPage).unwrap();
        let unsynced = vec!["forceSync=no".to_owned()];
        site.settings.lines = unsynced.clone();
        site.start_and_write().kill();
        for (damage, lines) in [(Damage::FlippedBit, unsynced.clone()), (Damage::ZeroedPage, Vec::new())] {
            damage.apply(&site.first_log(), offset);
            site.settings.lines = lines;
            site.assert_tool("check zoo.cfg", 1, &["log.1"]);
            site.assert_refusal(&["log.1"]);
        }
        site.settings.lines = unsynced;
        let original = fs::read(site.first_log()).unwrap();
        site.assert_tool("check zoo.cfg", 0, &["log.1", "cuts it there"]);
        let server = site.start_and_write();
        server.await_log(&["WARN", "log.1", "forceSync=no", folder]);
        server.kill();
        assert!(fs::read(site.dirs.logs.join(folder).join("log.1")).unwrap() == original);
        assert_eq!(znode_count(&site.start()), kept + ZNODES);
    }
}
