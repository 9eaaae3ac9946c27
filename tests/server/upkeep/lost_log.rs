//! A standalone server does not start without a log that it needs, until an operator accepts the loss.

use crate::busy_machine::{LONG_SESSION_MS, long_sessions};
use std::fs;
use support::{Client, Handshake, Kind, Ran, Refusal, Server, Settings, await_that, script, server};
use zkfast_storage::{DataDirs, needed_log};
use zkfast_wire::Zxid;

/// A server with a `dataLogDir` of its own.
struct TwoVolumes {
    home: tempfile::TempDir,
    settings: Settings,
    dirs: DataDirs,
}

impl TwoVolumes {
    fn new() -> Self {
        let home = support::directory();
        let logs = home.path().join("logs");
        let settings = long_sessions(Settings::with(&[&format!("dataLogDir={}", logs.display())]));
        let dirs = DataDirs::new(&home.path().join("data"), Some(&logs));
        Self { home, settings: Settings { has_default_files: true, ..settings }, dirs }
    }

    fn start(&self) -> Server {
        Server::start(Kind::Zkfast, self.home.path(), &self.settings)
    }

    fn run(&self, words: &[&str]) -> Ran {
        let config = server::write_config(self.home.path(), server::free_port(), &self.settings);
        script::run(support::zkfast(words).arg(config))
    }

    /// Leaves `/old` in a snapshot, and `/new` only in the newest log. Returns the writer's ticket.
    fn write_and_kill(&self) -> Handshake {
        let first = self.start();
        let mut client = first.client(LONG_SESSION_MS);
        client.create("/old", b"", 0).expect("a znode");
        first.stop();
        let second = self.start();
        let mut client = client.again(second.address).expect("the same session");
        client.create("/new", b"", 0).expect("a znode");
        await_that("the log is recorded", || needed_log::read(&self.dirs.snapshots) > Zxid::ZERO);
        second.kill();
        client.ticket()
    }

    fn lose_volume(&self) {
        fs::remove_dir_all(self.home.path().join("logs/version-2")).expect("a directory");
    }

    fn empty_newest_log(&self) {
        fs::write(self.dirs.logs().expect("logs").pop().expect("a log").path, "").expect("a file");
    }

    fn lose_newest_log(&self) {
        fs::remove_file(self.dirs.logs().expect("logs").pop().expect("a log").path).expect("a file");
    }
}

fn names(server: &Server) -> Vec<String> {
    let mut names = server.client(LONG_SESSION_MS).children("/", false).expect("a list").0;
    names.retain(|name| name != "zookeeper");
    names.sort();
    names
}

/// Danger: a container without a volume for its log is replaced, and serves older data without a word.
#[test]
fn lost_log_stops_the_start_until_the_loss_is_accepted() {
    for lose in [TwoVolumes::lose_volume, TwoVolumes::lose_newest_log, TwoVolumes::empty_newest_log] {
        let site = TwoVolumes::new();
        let ticket = site.write_and_kill();
        site.run(&["members", "accept-loss"]).fails(1, "Nothing was changed");
        let by_directory = |words| script::run(support::zkfast(words).arg(site.home.path().join("data")));
        by_directory(&["members", "accept-loss", "--data-dir"]).fails(1, "Set that key again");
        by_directory(&["verify"]).expect(3, &["logs are not here"]);
        lose(&site);
        by_directory(&["verify"]).expect(1, &["logs/version-2/log.3"]);
        site.run(&["verify"]).expect(1, &["log.3", "is missing", "result: damaged"]);
        site.run(&["check"]).expect(1, &["log.3 is missing"]);
        // The first refusal must not clear the way for a second start.
        let start = || Server::assert_refused(site.home.path(), &site.settings, 3, &["accept-loss"]);
        start();
        let refusal = start();

        script::follow_advice(&refusal).expect(0, &["through zxid 0x2 is kept"]);
        let server = site.start();
        assert_eq!(Client::handshake(server.address, &ticket).err(), Some(Refusal::Expired));
        let (_, stat) = server.client(LONG_SESSION_MS).create("/later", b"", 0).expect("a znode");
        assert!(stat.czxid.epoch() > ticket.last_zxid.epoch(), "no zxid is used twice");
        server.kill();
        site.run(&["verify"]).expect(0, &["result: ok"]);
        assert_eq!(names(&site.start()), ["later", "old"]);
    }
}

#[test]
fn only_voter_of_an_ensemble_detects_its_lost_log() {
    let mut site = TwoVolumes::new();
    let line = format!("server.1=127.0.0.1:{}:{}", server::free_port(), server::free_port());
    site.settings
        .lines
        .extend([&line, "standaloneEnabled=false", "initLimit=100", "syncLimit=100"].map(String::from));
    fs::create_dir(site.home.path().join("data")).expect("a directory");
    fs::write(site.home.path().join("data/myid"), "1").expect("a file");
    site.write_and_kill();
    site.lose_volume();
    let refusal = Server::assert_refused(site.home.path(), &site.settings, 3, &["accept-loss"]);
    script::follow_advice(&refusal).ok();
    assert_eq!(names(&site.start()), ["old"]);
}

#[test]
fn loss_is_accepted_without_a_configuration_file() {
    let site = TwoVolumes::new();
    site.write_and_kill();
    site.lose_volume();
    let (data, moved) = (site.home.path().join("data"), site.home.path().join("it's here"));
    fs::rename(&data, &moved).expect("a directory");
    let refused = script::run(support::zkfast(&["--client-port", "0", "--data-dir"]).arg(&moved));
    script::follow_advice(&refused.expect(3, &[]).text()).ok();
    fs::rename(&moved, &data).expect("a directory");
    assert_eq!(names(&site.start()), ["old"]);
}

/// Danger: the guard stops a server that has lost nothing, or whose operator has replaced its data.
#[test]
fn server_starts_without_logs_after_a_stop_a_restore_or_a_reset() {
    let site = TwoVolumes::new();
    site.write_and_kill();
    site.start().stop();
    site.lose_volume();
    fs::create_dir(&site.dirs.logs).expect("a directory");
    site.run(&["backup", site.home.path().join("backup").to_str().expect("UTF-8"), "--from"]).ok();
    let server = site.start();
    assert_eq!(names(&server), ["new", "old"]);
    await_that("the log is recorded", || needed_log::read(&site.dirs.snapshots) > Zxid::ZERO);
    server.kill();

    let snapshot = site.dirs.snapshots().expect("snapshots").pop().expect("a snapshot").path;
    let copy = site.home.path().join(snapshot.file_name().expect("a name"));
    fs::copy(snapshot, &copy).expect("a copy");
    site.lose_volume();
    site.run(&["restore", copy.to_str().expect("UTF-8"), "--force", "--config"]).ok();
    let server = site.start();
    assert_eq!(names(&server), ["new", "old"]);
    await_that("the log is recorded", || needed_log::read(&site.dirs.snapshots) > Zxid::ZERO);
    server.kill();

    site.lose_volume();
    fs::remove_dir_all(&site.dirs.snapshots).expect("a directory");
    site.start().kill();
    assert_eq!(names(&site.start()), [""; 0]);
}

/// Danger: the snapshot looks like one that Apache has not finished, so the server starts without the writes
/// that only it and the lost log had.
#[test]
fn truncated_snapshot_beside_a_lost_log_stops_the_start() {
    let site = TwoVolumes::new();
    site.write_and_kill();
    site.start().stop();
    let newest = site.dirs.snapshots().expect("snapshots").pop().expect("a snapshot").path;
    fs::write(&newest, &fs::read(&newest).expect("a file")[..100]).expect("a file");
    site.lose_volume();
    Server::assert_refused(site.home.path(), &site.settings, 1, &["acknowledged transactions would be gone"]);
}
