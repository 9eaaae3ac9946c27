//! A standalone server does not serve an empty or shortened tree if its files show that it had more.

use crate::busy_machine::{LONG_SESSION_MS, long_sessions};
use std::{
    fs,
    path::{Path, PathBuf},
};
use support::{Client, Kind, Refusal, Server, Settings, damage::Damage, script, server};
use zkfast_storage::{DataDirs, records::Records};

fn dirs(home: &Path) -> DataDirs {
    DataDirs::new(&home.join("data"), None)
}

fn names(server: &Server) -> Vec<String> {
    let mut names = server.client(LONG_SESSION_MS).children("/", false).expect("a list").0;
    names.retain(|name| name != "zookeeper");
    names.sort();
    names
}

/// Both tools predict the refusal, and a second start is refused too. Returns the server's log.
fn assert_refused(home: &Path, settings: &Settings, text: &str) -> String {
    let config = server::write_config(home, server::free_port(), settings);
    script::run(support::zkfast(&["check"]).arg(&config)).expect(1, &[text]);
    script::run(support::zkfast(&["verify"]).arg(&config)).expect(1, &[text, "start: fails"]);
    Server::assert_refused(home, settings, 3, &[text]);
    Server::assert_refused(home, settings, 3, &[text])
}

/// Danger: a cleanup job deletes `log.*` and `snapshot.*`, and applications read an empty tree.
#[test]
fn deleted_snapshots_and_logs_stop_the_start() {
    for is_killed in [false, true] {
        let (home, settings) = (support::directory(), long_sessions(Settings::default()));
        let server = Server::start(Kind::Zkfast, home.path(), &settings);
        let mut client = server.client(LONG_SESSION_MS);
        client.create("/kept", b"", 0).expect("a znode");
        if is_killed {
            server.kill();
        } else {
            server.stop();
        }
        for file in [dirs(home.path()).snapshots(), dirs(home.path()).logs()].into_iter().flatten().flatten()
        {
            fs::remove_file(file.path).expect("a file");
        }
        let refusal = assert_refused(home.path(), &settings, "all snapshots and logs are missing");
        script::follow_advice(&refusal).expect(0, &["The tree is empty"]);
        let server = Server::start(Kind::Zkfast, home.path(), &settings);
        assert_eq!(Client::handshake(server.address, &client.ticket()).err(), Some(Refusal::Expired));
        assert_eq!(names(&server), [""; 0]);
    }
}

/// Danger: after an orderly stop no log is needed, so the loss of the newest files goes unnoticed.
#[test]
fn files_that_end_before_the_last_commit_stop_the_start() {
    let (home, settings) = (support::directory(), Settings::default());
    for path in ["/old", "/new"] {
        let server = Server::start(Kind::Zkfast, home.path(), &settings);
        server.client(LONG_SESSION_MS).create(path, b"", 0).expect("a znode");
        server.stop();
    }
    for files in [dirs(home.path()).snapshots(), dirs(home.path()).logs()] {
        fs::remove_file(files.expect("a listing").pop().expect("a file").path).expect("a file");
    }
    let refusal = assert_refused(home.path(), &settings, "end at 0x2");
    script::follow_advice(&refusal).expect(0, &["through zxid 0x2 is kept"]);
    assert_eq!(names(&Server::start(Kind::Zkfast, home.path(), &settings)), ["old"]);
}

/// Copies some of Apache's files, and returns their new directory.
fn copy_apaches(home: &Path, names: &[&str]) -> PathBuf {
    let (source, target) = (script::test_file("golden/apache-3.9.5-plain/version-2"), dirs(home).logs);
    fs::create_dir_all(&target).expect("a directory");
    for name in names {
        fs::copy(source.join(name), target.join(name)).expect("a copy");
    }
    target
}

/// Danger: Apache's logs do not record their predecessor, so a lost one looks like zxids that were skipped.
#[test]
fn gap_in_apaches_logs_that_the_digests_confirm_stops_the_start() {
    let (home, settings) =
        (support::directory(), Settings::with(&["extendedTypesEnabled=true", "skipACL=yes"]));
    let target = copy_apaches(home.path(), &["snapshot.0", "log.1", "log.243"]);
    let refusal = assert_refused(home.path(), &settings, "transactions are missing between 0x16e");
    script::follow_advice(&refusal).expect(0, &["through zxid 0x16e", "before-repair-1"]);
    assert!(target.join("before-repair-1/log.243").exists());
    assert_eq!(names(&Server::start(Kind::Zkfast, home.path(), &settings)), ["golden"]);
}

/// Danger: the guard takes the transactions that an operator has skipped for a lost log.
#[test]
fn skipped_end_of_apaches_log_is_no_gap() {
    let (home, settings) = (support::directory(), Settings::with(&["extendedTypesEnabled=true"]));
    let directory = copy_apaches(home.path(), &["snapshot.0", "log.1", "log.16f", "log.243"]);
    let log = directory.join("log.1");
    let last = Records::new(&fs::read(&log).expect("a log")).last().expect("a record").end;
    Damage::FlippedBit.apply(&log, last as u64 - 20);
    script::run(support::zkfast(&["log", "repair", "--skip"]).arg(&log)).ok();
    assert_eq!(names(&Server::start(Kind::Zkfast, home.path(), &settings)), ["golden"]);
}

/// Danger: a supervisor takes the stop for an orderly one.
#[test]
fn stop_without_a_data_directory_fails() {
    let home = support::directory();
    let server = Server::start(Kind::Zkfast, home.path(), &Settings::default());
    server.client(LONG_SESSION_MS).create("/kept", b"", 0).expect("a znode");
    fs::rename(home.path().join("data"), home.path().join("gone")).expect("a directory");
    assert_eq!(server.stop().code(), Some(3));
}

/// Danger: a relative dataDir leads to a new, empty directory, although the data lies beside zoo.cfg.
#[test]
fn relative_data_directory_is_refused_from_another_directory() {
    for config in ["zoo.cfg", "conf/zoo.cfg"] {
        let (home, elsewhere) = (support::directory(), support::directory());
        let server = Server::start(Kind::Zkfast, home.path(), &Settings::default());
        server.client(LONG_SESSION_MS).create("/kept", b"", 0).expect("a znode");
        server.stop();
        let (config, port) = (home.path().join(config), server::free_port());
        fs::create_dir_all(home.path().join("conf")).expect("a directory");
        let lines = format!(
            "dataDir=data\nclientPort={port}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n"
        );
        fs::write(&config, lines).expect("zoo.cfg");
        let run = |verb, directory: &Path| {
            script::run(support::zkfast(&[verb]).arg(&config).current_dir(directory))
        };

        let advice = format!("Run this command in the directory {}", home.path().display());
        run("check", elsewhere.path()).expect(1, &[&advice]);
        run("start-foreground", elsewhere.path()).expect(3, &["dataDir=data is relative", &advice]);
        let snapshot = dirs(home.path()).snapshots().expect("a listing").pop().expect("a snapshot").path;
        let mut restore = support::zkfast(&["restore", "--force", "--config"]);
        script::run(restore.arg(&config).arg(snapshot).current_dir(&elsewhere)).expect(2, &[&advice]);
        assert!(!elsewhere.path().join("data").exists());
        Server::start(Kind::Zkfast, elsewhere.path(), &Settings::default()).kill();
        run("check", elsewhere.path()).expect(1, &[&advice]);
        run("verify", home.path()).expect(0, &["start: succeeds"]);
    }
}
