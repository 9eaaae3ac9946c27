//! Other programs delete files in the data directory of a running server.

use std::{
    fs,
    path::Path,
    time::{Duration, SystemTime},
};
use support::{DEADLINE, Kind, Server, Settings, await_within, client};
use zkfast_storage::{DataDirs, data_dirs::first_log_for, lock::DirectoryLock};
use zkfast_wire::{OpCode, Zxid};

fn start(home: &Path) -> (Server, DataDirs) {
    let settings = Settings { has_default_files: true, tick_ms: 3000, ..Settings::default() };
    (Server::start(Kind::Zkfast, home, &settings), DataDirs::new(&home.join("data"), None))
}

/// Returns the number of deleted files.
fn delete(dirs: &DataDirs, prefix: &str) -> usize {
    let files = fs::read_dir(&dirs.logs).expect("version-2").flatten();
    let chosen = files.filter(|file| file.file_name().to_string_lossy().starts_with(prefix));
    chosen.filter(|file| fs::remove_file(file.path()).is_ok()).count()
}

fn until(what: &str, is_met: impl Fn() -> bool) {
    await_within(2 * DEADLINE, what, || is_met().then_some(()).ok_or(false));
}

fn value(version: i32) -> Vec<u8> {
    version.to_be_bytes().repeat(64 << 10)
}

/// Gives the root these versions, 256 KiB each.
fn write(server: &Server, versions: std::ops::RangeInclusive<i32>) {
    let mut client = server.client(60_000);
    for version in versions {
        client.set("/", &value(version), version - 1).expect("set");
    }
}

fn assert_recovers(home: &Path, version: i32) {
    let (data, stat) = start(home).0.client(60_000).get("/", false).expect("get");
    assert_eq!(stat.version, version);
    assert!(data == Some(value(version)));
}

fn survives_kill_after(damage: impl Fn(&DataDirs)) {
    let home = support::directory();
    let (server, dirs) = start(home.path());
    write(&server, 1..=2);
    until("the next log is prepared", || {
        dirs.logs.join("prepared-1").metadata().is_ok_and(|file| file.len() > 0)
    });
    damage(&dirs);
    server.await_log(&["wrote", "snapshot."]);
    // The log rolls as soon as the next segment is ready. Until then snapshots cover the writes.
    write(&server, 3..=4);
    let has_log = || dirs.logs().expect("version-2").first().map(|log| log.zxid.0 - 1);
    until("the files hold all 6 transactions", || {
        dirs.snapshots()
            .expect("version-2")
            .last()
            .is_some_and(|newest| newest.zxid.0 >= has_log().unwrap_or(6))
    });
    server.kill();
    assert_recovers(home.path(), 4);
}

/// Danger: the server acknowledges writes that no restart can read.
#[test]
fn deleted_open_log_is_replaced() {
    survives_kill_after(|dirs| assert_eq!(delete(dirs, "log."), 1));
}

/// Danger: the logs continue a state that is gone.
#[test]
fn deleted_snapshot_is_replaced() {
    survives_kill_after(|dirs| assert_eq!(delete(dirs, "snapshot."), 1));
}

/// Danger: the server has no place for its next file.
#[test]
fn moved_directory_is_recreated() {
    survives_kill_after(|dirs| fs::rename(&dirs.logs, dirs.logs.with_file_name("away")).expect("a move"));
}

/// Danger: the server exits at the next log roll, or loses the records that went to the deleted file.
#[test]
fn deleted_prepared_segment_loses_no_write() {
    let home = support::directory();
    let (server, dirs) = start(home.path());
    until("the next log is prepared", || {
        dirs.logs.join("prepared-1").metadata().is_ok_and(|file| file.len() > 0)
    });
    assert_eq!(delete(&dirs, "prepared-"), 2);
    write(&server, 1..=20);
    server.kill();
    assert_recovers(home.path(), 20);
}

/// Danger: a stop writes no snapshot, because nothing has changed since the deleted one.
#[test]
fn stop_replaces_deleted_files() {
    let home = support::directory();
    let (server, dirs) = start(home.path());
    write(&server, 1..=1);
    assert!(server.stop().success());
    let (server, _) = start(home.path());
    assert!(delete(&dirs, "snapshot.") > 0 && delete(&dirs, "log.") > 0);
    assert!(server.stop().success());
    assert_recovers(home.path(), 1);
}

/// Danger: a backup of the newest snapshot and the newest log has a gap.
#[test]
fn each_new_log_gets_a_snapshot() {
    let home = support::directory();
    let (server, dirs) = start(home.path());
    let (logs, mut version) = (|| dirs.logs().expect("version-2"), 0);
    while logs().len() < 3 {
        assert!(version < 4000, "a log never ends");
        write(&server, version + 1..=version + 4);
        version += 4;
        support::await_that("the newest snapshot needs only the newest log", || {
            let (logs, snapshot) = (logs(), dirs.snapshots().expect("version-2").pop().expect("a snapshot"));
            first_log_for(&logs, Zxid(snapshot.zxid.0 + 1)) == logs.len() - 1
        });
    }
    server.kill();
    logs().iter().rev().skip(1).for_each(|log| fs::remove_file(&log.path).expect("a log"));
    assert_recovers(home.path(), version);
}

/// Danger: a snapshot starts before its log has ended. It then needs that log too, and a restart after a
/// crash reads all of it.
#[test]
fn snapshots_under_load_need_no_earlier_log() {
    let home = support::directory();
    let lines = vec!["snapCount=40000".into(), "preAllocSize=65536".into()];
    let settings = Settings { has_default_files: true, tick_ms: 3000, lines, ..Settings::default() };
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    let dirs = DataDirs::new(&home.path().join("data"), None);
    let snapshots = || dirs.snapshots().expect("version-2");
    // With several writers, the next batch fills while the last one is applied.
    std::thread::scope(|scope| {
        for _ in 0..8 {
            let mut writer = server.client(60_000);
            scope.spawn(move || {
                for _ in 0..300 {
                    writer.call_all(vec![(OpCode::SetData, client::set("/", None, -1)); 50]);
                }
            });
        }
    });
    support::await_that("two snapshots", || snapshots().len() > 2);
    let snapshots = snapshots();
    // A log gets its name with its first record.
    server.client(60_000).set("/", b"", -1).expect("set");
    let logs = dirs.logs().expect("version-2");
    for (index, snapshot) in snapshots.iter().enumerate() {
        let needed = first_log_for(&logs, Zxid(snapshot.zxid.0 + 1));
        assert!(needed >= index, "{} needs {}", snapshot.path.display(), logs[needed].path.display());
    }
}

/// Danger: further logs begin while no snapshot may start.
#[test]
fn log_grows_until_its_snapshot_may_start() {
    let home = support::directory();
    // With a schedule of its own, the server delays the snapshot for a minute.
    let lines = vec!["snapCount=1000000".into()];
    let settings = Settings { has_default_files: true, tick_ms: 3000, lines, ..Settings::default() };
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    write(&server, 1..=200);
    server.kill();
    let logs = DataDirs::new(&home.path().join("data"), None).logs().expect("version-2");
    logs.iter().rev().skip(1).for_each(|log| fs::remove_file(&log.path).expect("a log"));
    assert_recovers(home.path(), 200);
}

/// Danger: `find -mtime +7 -delete` removes the only snapshot of an idle server.
#[test]
fn old_snapshot_is_written_again_without_writes() {
    let home = support::directory();
    let (server, dirs) = start(home.path());
    server.kill();
    let (path, day) = (dirs.snapshots.join("snapshot.0"), Duration::from_secs(24 * 3600));
    fs::File::open(&path)
        .and_then(|file| file.set_modified(SystemTime::now() - 2 * day))
        .expect("a snapshot");
    start(home.path()).0.await_log(&["wrote", "snapshot.0"]);
    assert!(path.metadata().and_then(|file| file.modified()).expect("a snapshot") > SystemTime::now() - day);
}

/// Danger: two servers write to one directory.
#[test]
fn deleted_lock_file_admits_no_second_server() {
    let home = support::directory();
    let (server, dirs) = start(home.path());
    server.freeze(true);
    assert_eq!(delete(&dirs, "zkfast.lock"), 1);
    let second = DirectoryLock::take(&dirs.logs);
    server.freeze(false);
    let refusal = second.expect_err("the directory is locked").to_string();
    assert!(refusal.contains("is in use by"), "{refusal}");
    server.await_log(&["zkfast.lock", "recreated"]);
    let refusal = DirectoryLock::take(&dirs.logs).expect_err("it is locked").to_string();
    assert!(refusal.contains(&format!("process {}", server.pid())), "{refusal}");
}
