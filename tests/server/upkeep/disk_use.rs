//! What a server takes of its disk where zoo.cfg says nothing of it: little at first, and never all.

use crate::busy_machine::{LONG_SESSION_MS, long_sessions};
use rustix::fs::{CWD, Mode, mkfifoat};
use std::{fs, os::unix::fs::MetadataExt, path::Path, time::Duration};
use support::{
    Client, Kind, Server, Settings, client,
    small_disk::{Medium, SmallDisk},
};
use zkfast_wire::{ErrorCode, OpCode};

const MEBIBYTE: u64 = 1 << 20;
const VALUE_BYTES: usize = 256 << 10;

fn defaults() -> Settings {
    Settings { has_default_files: true, ..Settings::default() }
}

/// What the files in a directory take of the disk, and their names.
fn taken(directory: &Path) -> (u64, Vec<String>) {
    let entries: Vec<_> = fs::read_dir(directory).expect("version-2").flatten().collect();
    let bytes =
        entries.iter().filter_map(|entry| entry.metadata().ok()).map(|facts| facts.blocks() * 512).sum();
    (bytes, entries.iter().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect())
}

fn snapshots(names: &[String]) -> usize {
    names.iter().filter(|name| name.starts_with("snapshot.")).count()
}

/// Sets one node until so many bytes are written.
fn write(client: &mut Client, bytes: u64) {
    let value = vec![b'v'; VALUE_BYTES];
    for index in 0..bytes / VALUE_BYTES as u64 {
        client.set("/often", &value, -1).unwrap_or_else(|code| panic!("write {index} is refused: {code}"));
    }
}

/// As [`write`]. On a busy machine, a client that never waits could fill any disk while the snapshot thread runs at low priority.
fn write_between_snapshots(server: &Server, client: &mut Client, bytes: u64) {
    for _ in 0..bytes / (8 * MEBIBYTE) {
        write(client, 8 * MEBIBYTE);
        support::await_that("the snapshot and its purge are complete", || {
            client.ping();
            let threads = fs::read_dir(format!("/proc/{}/task", server.pid())).expect("a running server");
            let mut names = threads.flatten().filter_map(|thread| fs::read(thread.path().join("comm")).ok());
            !names.any(|name| name == b"snapshot\n")
        });
    }
}

/// P8. Danger: each of a hundred small ensembles takes 128 MiB before anybody writes.
#[test]
#[ignore = "needs java"]
fn a_new_directory_takes_little_and_apache_opens_it() {
    let home = support::directory();
    let server = Server::start(Kind::Zkfast, home.path(), &defaults());
    let mut client = server.client(10_000);
    client.create("/a", b"value", 0).expect("create");
    let (bytes, names) = taken(&home.path().join("data/version-2"));
    assert!(bytes < 9 * MEBIBYTE, "{bytes} bytes for {names:?}");
    // As much as several files hold, and then some: the log is read from one to the next.
    client.create("/often", b"", 0).expect("create");
    write(&mut client, 48 * MEBIBYTE);
    server.kill();
    for kind in [Kind::Apache, Kind::Zkfast] {
        let server = Server::start(kind, home.path(), &defaults());
        let mut client = server.client(10_000);
        assert_eq!(client.get("/a", false).expect("get").0.as_deref(), Some(&b"value"[..]), "{kind:?}");
        let (_, stat) = client.get("/often", false).expect("get");
        assert_eq!(stat.version as u64, 48 * MEBIBYTE / VALUE_BYTES as u64, "{kind:?}");
        server.kill();
    }
}

/// O27, P13, P36. Danger: a server that is written to for a night fills its disk with what no restart needs.
#[test]
#[ignore = "needs namespaces"]
fn a_server_leaves_room_on_a_small_disk() {
    const DISK_MEBIBYTES: u32 = 160;
    let home = support::directory();
    let Some(disk) = SmallDisk::mount(home.path(), Medium::Tmpfs, DISK_MEBIBYTES, "rw") else { return };
    let settings = Settings { launcher: disk.launcher(), ..defaults() };
    let mut version = 0;
    for _ in 0..2 {
        let server = Server::start(Kind::Zkfast, home.path(), &settings);
        server.await_log(&["zkfast created", "deletes older files", "autopurge.purgeInterval=0"]);
        let mut client = server.client(10_000);
        if version == 0 {
            client.create("/often", b"", 0).expect("create");
        }
        // Twice what the disk has.
        write_between_snapshots(&server, &mut client, 2 * u64::from(DISK_MEBIBYTES) * MEBIBYTE);
        version = client.exists("/often", false).expect("exists").version;
        assert_eq!(server.monitor("zk_log_space_low").as_deref(), Some("0"));
        let (bytes, names) = taken(&disk.file("version-2"));
        println!("{} MiB: {names:?}", bytes / MEBIBYTE);
        // History is limited by its size, so the number of its snapshots varies.
        assert!(snapshots(&names) >= 3, "{names:?}");
        assert!(bytes < u64::from(DISK_MEBIBYTES) * MEBIBYTE * 3 / 4, "{bytes} bytes for {names:?}");
        server.kill();
    }
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    assert_eq!(server.client(10_000).exists("/often", false).expect("exists").version, version);
}

/// Danger: a tree of large values is written again after a short log, and read back each time, which takes
/// half of a volume's quota from the log. Both the tree and the disk are half as large as in the benchmark.
#[test]
#[ignore = "needs namespaces"]
fn large_values_cost_little_more_than_their_bytes() {
    static VALUE: [u8; 64 << 10] = [7; 64 << 10];
    const ZNODES: usize = 500;
    let home = support::directory();
    let Some(disk) = SmallDisk::mount(home.path(), Medium::Tmpfs, 8 << 10, "rw") else { return };
    // The process's counters leave out what goes through io_uring.
    let lines = vec!["txnLogWriter=threads".to_owned()];
    let settings = long_sessions(Settings { launcher: disk.launcher(), lines, ..defaults() });
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    let mut client = server.client(LONG_SESSION_MS);
    (0..ZNODES).for_each(|number| _ = client.create(&format!("/{number}"), &VALUE, 0).expect("create"));
    let mut paths = (0..ZNODES).cycle().map(|number| format!("/{number}"));
    let mut write = |mebibytes: u64| {
        for _ in 0..mebibytes {
            let sets = paths.by_ref().take(16).map(|path| client::set(&path, Some(&VALUE), -1));
            client.call_all(sets.map(|set| (OpCode::SetData, set)));
            // Sleeps to stay below the rate of a cloud volume. A faster writer gets fewer snapshots.
            std::thread::sleep(Duration::from_millis(8));
        }
    };
    let transferred = || -> u64 {
        let counts = fs::read_to_string(format!("/proc/{}/io", server.pid())).expect("a running server");
        // The first two lines are rchar and wchar.
        counts.lines().take(2).map(|line| line["rchar: ".len()..].parse::<u64>().expect("a number")).sum()
    };
    // The first log files are small.
    write(256);
    let before = transferred();
    write(512);
    let per_byte = (transferred() - before) as f64 / (512 * MEBIBYTE) as f64;
    println!("{per_byte:.3}: {:?}", taken(&disk.file("version-2")).1);
    assert!((0.99..=1.2).contains(&per_byte), "{per_byte} bytes read and written for each byte of a value");
}

/// The disk for a writer that outruns the purge.
const OUTRUN_MEBIBYTES: u32 = 96;

/// Starts a server whose snapshot needs more space than the smallest log file.
fn start_with_large_tree(home: &Path, settings: &Settings) -> (Server, Client) {
    let server = Server::start(Kind::Zkfast, home, settings);
    let mut client = server.client(10_000);
    client.create("/often", b"", 0).expect("create");
    for _ in 0..12 * MEBIBYTE / VALUE_BYTES as u64 {
        client.create("/large", &vec![b'v'; VALUE_BYTES], 2).expect("create");
    }
    (server, client)
}

/// Writes more than the disk holds, and repeats refused writes. Those must have had no effect.
fn check_writes_resume(server: &Server, client: &mut Client) {
    let value = vec![b'v'; VALUE_BYTES];
    let mut stat = client.exists("/often", false).expect("reads go on");
    for _ in 0..u64::from(OUTRUN_MEBIBYTES) * MEBIBYTE / VALUE_BYTES as u64 {
        stat = support::await_ok("the server frees space by itself", || {
            let outcome = client.set("/often", &value, stat.version);
            outcome.inspect_err(|code| assert_eq!(*code, ErrorCode::SYSTEM_ERROR.0))
        });
    }
    assert_eq!(server.monitor("zk_snapshot_error_count").as_deref(), Some("0"), "{}", server.log_text());
}

/// Danger: logs fill the disk while the purge is held up, and writes stay refused after it has continued.
#[test]
#[ignore = "needs namespaces"]
fn writes_resume_after_outrunning_the_purge() {
    let home = support::directory();
    let Some(disk) = SmallDisk::mount(home.path(), Medium::Tmpfs, OUTRUN_MEBIBYTES, "rw") else { return };
    let settings = Settings { launcher: disk.launcher(), ..defaults() };
    let (server, mut client) = start_with_large_tree(home.path(), &settings);
    // A purge verifies the newest snapshot first, and opening a pipe blocks until that has a writer.
    let pipe = disk.file("version-2/snapshot.7fffffff");
    mkfifoat(CWD, &pipe, Mode::RWXU).expect("a pipe");
    let value = vec![b'v'; VALUE_BYTES];
    let mut attempts = 0..2 * u64::from(OUTRUN_MEBIBYTES) * MEBIBYTE / VALUE_BYTES as u64;
    let refusal = attempts.find_map(|_| client.set("/often", &value, -1).err());
    assert_eq!(refusal, Some(ErrorCode::SYSTEM_ERROR.0));
    server.await_log(&["WARN", "is full", "reads go on"]);
    let _writer = fs::File::options().read(true).write(true).open(&pipe).expect("the pipe");
    fs::remove_file(&pipe).expect("the pipe");
    check_writes_resume(&server, &mut client);
}

/// Danger: logs fill the disk before a snapshot is due. Then none starts or fits, so no log is purged.
#[test]
#[ignore = "needs namespaces"]
fn writes_resume_after_outrunning_the_snapshots() {
    let home = support::directory();
    let Some(disk) = SmallDisk::mount(home.path(), Medium::Tmpfs, OUTRUN_MEBIBYTES, "rw") else { return };
    let lines = vec!["snapCount=100000".to_owned(), "snapSizeLimitInKb=4194304".to_owned()];
    let settings = Settings { launcher: disk.launcher(), lines, ..defaults() };
    let (server, mut client) = start_with_large_tree(home.path(), &settings);
    check_writes_resume(&server, &mut client);
}

/// O27. Danger: files go on which somebody counts: in a directory that Apache made, or where zoo.cfg says that they stay.
#[test]
#[ignore = "needs java"]
fn default_purge_keeps_foreign_and_explicitly_retained_files() {
    for (first, line) in [(Kind::Apache, ""), (Kind::Zkfast, "autopurge.purgeInterval=0"), (Kind::Zkfast, "")]
    {
        let home = support::directory();
        let directory = home.path().join("data/version-2");
        // Many snapshots, each with a log behind it.
        let settings = Settings {
            snap_count: 10,
            lines: vec![line.to_owned(), "historyRetention=0".to_owned()],
            ..Settings::default()
        };
        let mut kind = first;
        for _ in 0..2 {
            let server = Server::start(kind, home.path(), &settings);
            let mut client = server.client(10_000);
            for _ in 0..600 {
                client.set("/", b"", -1).expect("set");
            }
            client.close();
            if kind == Kind::Zkfast && (first == Kind::Apache || !line.is_empty()) {
                server.await_log(&["nothing is purged in", "autopurge.purgeInterval=1"]);
            }
            server.stop();
            kind = Kind::Zkfast;
        }
        let names = taken(&directory).1;
        let is_purged = first == Kind::Zkfast && line.is_empty();
        println!("{first:?} {line:?}: {} snapshots", snapshots(&names));
        assert_eq!(snapshots(&names) < 8, is_purged, "made by {first:?}, {line:?}: {names:?}");
    }
}

/// Danger: a large tree is written again for every two logs of 64 MiB.
#[test]
fn logs_grow_with_the_tree() {
    let home = support::directory();
    let server = Server::start(Kind::Zkfast, home.path(), &defaults());
    let mut client = server.client(40_000);
    client.create("/often", b"", 0).expect("create");
    for _ in 0..110 {
        client.create("/large", &vec![7; 1_000_000], 2).expect("create");
    }
    server.stop();
    let server = Server::start(Kind::Zkfast, home.path(), &defaults());
    let mut client = server.client(40_000);
    let is_large = |file: fs::DirEntry| {
        file.file_name().to_string_lossy().starts_with("prepared-")
            && file.metadata().is_ok_and(|facts| facts.len() > 75 * MEBIBYTE)
    };
    assert!((0..40).any(|_| {
        write(&mut client, 8 * MEBIBYTE);
        fs::read_dir(home.path().join("data/version-2")).expect("version-2").flatten().any(is_large)
    }));
}

/// P13. Danger: a server that was killed replays the same log at each start from then on, though it was stopped in order since.
#[test]
fn a_stop_leaves_nothing_to_replay() {
    let home = support::directory();
    let server = Server::start(Kind::Zkfast, home.path(), &defaults());
    server.client(10_000).create("/a", b"", 0).expect("create");
    server.kill();
    assert!(Server::start(Kind::Zkfast, home.path(), &defaults()).stop().success());
    let server = Server::start(Kind::Zkfast, home.path(), &defaults());
    server.await_log(&["recovered from", "and 0 transactions"]);
}

/// Danger: 3 snapshots of a large tree and their logs fill the disk, and writes are refused for good.
#[test]
#[ignore = "needs namespaces"]
fn old_snapshots_are_removed_before_a_write_is_refused() {
    let home = support::directory();
    let Some(disk) = SmallDisk::mount(home.path(), Medium::Tmpfs, 256, "rw") else { return };
    let settings = Settings { launcher: disk.launcher(), ..defaults() };
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    let mut client = server.client(10_000);
    client.create("/often", b"", 0).expect("create");
    for _ in 0..45_000_000 / VALUE_BYTES {
        client.create("/large", &vec![b'v'; VALUE_BYTES], 2).expect("create");
    }
    write_between_snapshots(&server, &mut client, 512 * MEBIBYTE);
    server.await_log(&["WARN", "nearly full", "snapshot."]);
    let stat = client.exists("/often", false).expect("exists");
    server.kill();
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    assert_eq!(server.client(10_000).exists("/often", false), Ok(stat));
}

/// Danger: the server's own history keeps the disk full. Or another program fills the disk, and the server
/// removes the only copy of acknowledged writes.
#[test]
#[ignore = "needs namespaces"]
fn full_disk_removes_history_and_lists_the_only_copies() {
    let home = support::directory();
    let Some(disk) = SmallDisk::mount(home.path(), Medium::Tmpfs, 128, "rw") else { return };
    let server =
        Server::start(Kind::Zkfast, home.path(), &Settings { launcher: disk.launcher(), ..defaults() });
    let mut client = server.client(10_000);
    client.create("/a", b"", 0).expect("create");
    let folders =
        ["superseded-9", "cut-5", "before-repair-1", "before-repair-100000003", "before-restore-1", "cut-6"];
    for (folder, mebibytes) in folders.into_iter().zip([20, 20, 11, 12, 13, 1]) {
        fs::create_dir(disk.file("version-2").join(folder)).expect("a folder");
        disk.fill(&format!("version-2/{folder}/log.1"), mebibytes << 20);
    }
    disk.fill("version-2/cut-5/uncommitted", 0);
    let fill = |name: &str| {
        server.freeze(true);
        disk.fill(name, usize::MAX);
        server.freeze(false);
    };
    let left =
        || Vec::from_iter(folders.into_iter().filter(|folder| disk.file("version-2").join(folder).exists()));
    for (index, folder) in folders[..2].iter().enumerate() {
        fill(&format!("other-{index}"));
        server.await_log(&["WARN", "nearly full", folder]);
        assert_eq!(left(), folders[index + 1..]);
    }
    client.create("/b", b"", 0).expect("create");

    fill("rest");
    support::await_that("a write is refused", || client.set("/b", &[0; 256 << 10], -1).is_err());
    let sizes = ["repair-1 (11 MiB)", "repair-100000003 (12 MiB)", "restore-1 (13 MiB)", "cut-6 (1024 KiB)"];
    server.await_log(&[&["is full:", "only copy"][..], &sizes].concat());
    server.kill();
    let dirs = zkfast_storage::DataDirs::new(&disk.file(""), None);
    zkfast_storage::purge::Purger::new(dirs, Default::default()).make_room().expect("a purge");
    assert_eq!(left(), folders[2..]);
}

/// Danger: a self-repair removes the files of an earlier repair, which may be the only copy of a write.
#[test]
fn self_repair_removes_no_earlier_copy() {
    let home = support::directory();
    let dirs = zkfast_storage::DataDirs { snapshots: home.path().into(), logs: home.path().into() };
    fs::create_dir(home.path().join("before-repair-1")).expect("a folder");
    for epoch in 1..=4 {
        zkfast_storage::rebuild::keep_copy(&dirs, zkfast_wire::Zxid(epoch << 32)).expect("a copy");
    }
    let (_, mut names) = taken(home.path());
    names.sort();
    assert_eq!(
        names,
        ["1", "100000000", "200000000", "300000000", "400000000"].map(|end| format!("before-repair-{end}"))
    );
}
