//! File systems on which Apache runs, although they lack shared mappings, locks, a directory's `fsync`, or
//! `chmod` and hard links. `lack_operations.py` imitates them.

use std::{
    fs,
    os::unix::fs::{FileExt, MetadataExt},
    path::Path,
};
use support::{Kind, Ran, Server, Settings, script, server};

const ALL: &str = "mmap,flock,fsync,chmod";

fn lacking(operations: &str) -> Settings {
    let script = script::test_file("server/filesystems/lack_operations.py").display().to_string();
    Settings { launcher: vec!["python3".to_owned(), script, operations.to_owned()], ..Settings::default() }
}

/// Runs a zkfast command in `home`, on the file system of `settings`.
fn tool(home: &Path, settings: &Settings, line: &str) -> Ran {
    script::run(
        script::command(&settings.launcher).arg(support::program()).args(line.split(' ')).current_dir(home),
    )
}

fn start_with(home: &Path, settings: &Settings, znodes: &[&str]) -> Server {
    let server = Server::start(Kind::Zkfast, home, settings);
    let mut client = server.client(10_000);
    for path in znodes {
        assert_eq!(client.get(path, false).expect(path).0, Some(path.as_bytes().to_vec()));
    }
    server
}

fn create(server: &Server, path: &str) {
    server.client(10_000).create(path, path.as_bytes(), 0).expect("a create");
}

/// Danger: the server accepts writes and never starts again, or a tool calls intact files damaged.
#[test]
#[ignore = "needs python"]
fn server_and_tools_work_without_each_operation() {
    for operations in ALL.split(',').chain([ALL]) {
        println!("without {operations}");
        let (home, settings) = (support::directory(), lacking(operations));
        let home = home.path();
        let run = |line: &str, texts: &[&str]| drop(tool(home, &settings, line).expect(0, texts));
        fs::rename(server::write_config(home, server::free_port(), &settings), home.join("zoo.cfg"))
            .expect("zoo.cfg");

        let server = start_with(home, &settings, &[]);
        create(&server, "/a");
        run(&format!("cli --server {} export / export.json", server.address), &[]);
        run("verify zoo.cfg", &["start: succeeds", "result: ok"]);
        server.kill();
        // The repair restores the end byte of the first record.
        let log = fs::File::options()
            .read(true)
            .write(true)
            .open(home.join("data/version-2/log.1"))
            .expect("a log");
        let mut length = [0; 4];
        log.read_exact_at(&mut length, 24).expect("a record");
        log.write_all_at(b"x", 28 + u64::from(u32::from_be_bytes(length))).expect("a write");
        drop(log);
        run("log repair data/version-2/log.1", &["Mended without loss: 1"]);
        assert!(home.join("data/version-2/before-repair-1/log.1").exists());

        let server = start_with(home, &settings, &["/a"]);
        create(&server, "/b");
        assert!(server.stop().success());
        run("check zoo.cfg", &["has a valid checksum"]);
        run("cleanup -n 3 zoo.cfg", &[]);
        run("secure zoo.cfg", &[]);
        // This replaces the server's certificate.
        run("secure zoo.cfg --name zk1.example.org", &[]);
        run("backup saved --from zoo.cfg", &[]);
        run("restore saved --data-dir data --force", &[]);
        assert!(start_with(home, &settings, &["/a", "/b"]).stop().success());
    }
}

/// Danger: the mapped log needs a shared mapping, and loses the batches that it cannot copy.
#[test]
#[ignore = "needs python"]
fn mapped_log_works_without_shared_mappings() {
    let home = support::directory();
    let settings = Settings { lines: vec!["txnLogWriter=mmap".to_owned()], ..lacking("mmap") };
    create(&start_with(home.path(), &settings, &[]), "/a");
    start_with(home.path(), &settings, &["/a"]);
}

/// Danger: a reconfig commits, but a rollback to Apache finds the old members in the files.
#[test]
#[ignore = "needs python"]
fn reconfig_rewrites_the_files_without_chmod() {
    let (home, [port, quorum, election, other]) =
        (support::directory(), [(); 4].map(|()| server::free_port()));
    let line = |election| format!("server.1=127.0.0.1:{quorum}:{election}:participant;127.0.0.1:{port}");
    let keys =
        ["reconfigEnabled=true", "standaloneEnabled=false", "skipACL=yes", "initLimit=10", "syncLimit=5"];
    let lines = keys.map(String::from).into_iter().chain([line(election)]).collect();
    let settings = Settings { lines, id: Some(1), ..lacking(ALL) };
    let server = Server::start_at(Kind::Zkfast, home.path(), port, &settings);
    tool(home.path(), &settings, &format!("cli --server {} reconfig -add {}", server.address, line(other)))
        .ok();
    support::await_that("zoo.cfg names a file with the new line", || {
        let config = fs::read_to_string(server::config_path(home.path(), port)).expect("zoo.cfg");
        let named = config.lines().find_map(|line| line.strip_prefix("dynamicConfigFile="));
        named.is_some_and(|file| fs::read_to_string(file).expect(file) == line(other))
    });
}

/// Danger: two servers write to one directory, because `flock` has failed for one of them or for both. Or the
/// lock of a killed server stays.
#[test]
#[ignore = "needs python"]
fn recorded_holder_keeps_others_out_while_it_lives() {
    let (without, with) = (lacking("flock"), Settings::default());
    for (first, second) in [(&without, &without), (&without, &with), (&with, &without)] {
        let home = support::directory();
        let server = start_with(home.path(), first, &[]);
        create(&server, "/a");
        Server::assert_refused(
            home.path(),
            second,
            1,
            &[&format!("in use by zkfast, process {}:", server.pid())],
        );
        server.kill();
        start_with(home.path(), second, &["/a"]);
    }
}

/// Danger: two hosts use one share without locks. Or a host is kept out after an orderly stop, or from a
/// copy.
#[test]
#[ignore = "needs python"]
fn holder_on_another_host_counts_until_it_stops_or_its_lock_is_removed() {
    let (home, settings) = (support::directory(), lacking("flock"));
    let lock = home.path().join("data/version-2/zkfast.lock");
    let server = start_with(home.path(), &settings, &[]);
    create(&server, "/a");
    let first_line = format!("zkfast, process {}\n", server.pid());
    let second_line = format!("without flock, in inode {} on ", lock.metadata().expect("a lock").ino());
    assert!(fs::read_to_string(&lock).expect("a lock").starts_with(&format!("{first_line}{second_line}")));
    assert!(server.stop().success());
    assert_eq!(fs::read_to_string(&lock).expect("a lock"), first_line);

    fs::write(&lock, format!("{first_line}{second_line}zk2.example.org\n")).expect("a lock");
    let copy = support::directory();
    script::transcript(
        support::tools::command("cp").arg("-a").arg(home.path().join("data")).arg(copy.path()),
    );
    start_with(copy.path(), &settings, &["/a"]);

    let config = server::write_config(home.path(), server::free_port(), &settings);
    tool(home.path(), &settings, &format!("check {}", config.display())).expect(1, &["on zk2.example.org"]);
    let refusal = Server::assert_refused(home.path(), &settings, 1, &["on zk2.example.org"]);
    script::transcript(
        support::tools::command("/bin/sh").args(["-c", refusal.split('`').nth(1).expect(&refusal)]),
    );
    start_with(home.path(), &settings, &["/a"]);
}
