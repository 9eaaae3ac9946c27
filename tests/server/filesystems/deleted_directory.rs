//! A package's script deletes the whole `dataDir`, as `dpkg --purge zookeeper` does with
//! `/var/lib/zookeeper`.

use crate::busy_machine::{LONG_SESSION_MS, long_sessions};
use std::{fs, path::Path};
use support::{Client, Kind, Server, Settings, await_ok, await_that, script, server, tools};
use zkfast_wire::ErrorCode;

const REFUSED: Result<(), i32> = Err(ErrorCode::SYSTEM_ERROR.0);
const STALLS: [&str; 3] = ["has taken more than", "stood still for", "is paused or busy"];

fn delete(directory: &Path) {
    // The server may create a file in it meanwhile.
    await_ok("the directory is deleted", || fs::remove_dir_all(directory));
}

fn follow_logged_advice(server: &Server) {
    let log = server.log_text();
    let command = log.split_once("as root, run: ").and_then(|(_, rest)| rest.lines().next()).expect(&log);
    script::transcript(tools::command("/bin/sh").args(["-c", command]));
}

fn create(client: &mut Client, path: &str) -> Result<(), i32> {
    client.create(path, b"", 0).map(drop)
}

fn assert_restart_has_only_the_acknowledged_writes(home: &Path, settings: &Settings) {
    let server = Server::start(Kind::Zkfast, home, settings);
    let mut client = server.client(LONG_SESSION_MS);
    let found = ["/before", "/refused", "/after"].map(|path| client.exists(path, false).is_ok());
    assert_eq!(found, [true, false, true]);
}

fn assert_log_does_not_mislead(log: &str) {
    // A slow disk or a busy machine is reported at any time, and truly loses no data.
    let is_about_a_stall = |line: &&str| STALLS.iter().any(|text| line.contains(text));
    for line in log.lines().filter(|line| !is_about_a_stall(line)) {
        assert!(!line.contains("no data is") && !line.contains("is full"), "{log}");
    }
}

/// Danger: the server acknowledges writes that no restart can read, and logs that no data is affected.
#[test]
fn server_refuses_writes_until_it_has_replaced_its_files() {
    for (has_log_dir, deleted) in [(false, "data"), (true, "data"), (true, "logs")] {
        let home = support::directory();
        let lines = has_log_dir.then(|| format!("dataLogDir={}", home.path().join("logs").display()));
        let settings = long_sessions(Settings { lines: Vec::from_iter(lines), ..Settings::default() });
        let server = Server::start(Kind::Zkfast, home.path(), &settings);
        let mut client = server.client(LONG_SESSION_MS);
        create(&mut client, "/before").expect("a create");

        delete(&home.path().join(deleted));
        server.await_log(&["ERROR", "were deleted, and cannot be recreated", "refuses writes"]);
        assert_eq!(create(&mut client, "/refused"), REFUSED);
        client.exists("/before", false).expect("reads go on");
        assert_eq!(server.monitor("zk_log_space_low").as_deref(), Some("1"));

        follow_logged_advice(&server);
        server.await_log(&["writes are accepted"]);
        assert_log_does_not_mislead(&server.log_text().to_lowercase());
        create(&mut client, "/after").expect("a create");
        server.kill();
        assert_restart_has_only_the_acknowledged_writes(home.path(), &settings);
    }
}

/// Danger: the log is deleted, the snapshot that should replace it fails, and the server goes on
/// acknowledging.
#[test]
fn failed_replacement_of_a_deleted_log_refuses_writes() {
    let (home, settings) = (support::directory(), long_sessions(Settings::default()));
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    let mut client = server.client(LONG_SESSION_MS);
    create(&mut client, "/before").expect("a create");
    // Even root cannot rename a file to the name of a directory.
    let obstacle = home.path().join("data/version-2/snapshot.2");
    fs::create_dir(&obstacle).expect("a directory");
    fs::remove_file(obstacle.with_file_name("log.1")).expect("a log");
    server.await_log(&["ERROR", "no snapshot can be written", "refuses writes"]);
    assert_eq!(create(&mut client, "/refused"), REFUSED);

    fs::remove_dir(obstacle).expect("a directory");
    server.await_log(&["writes are accepted"]);
    create(&mut client, "/after").expect("a create");
    server.kill();
    assert_restart_has_only_the_acknowledged_writes(home.path(), &settings);
}

/// Danger: the server exits when it cannot name its next log, and its memory had the only copy of the data.
#[test]
fn write_to_a_new_log_waits_for_the_deleted_directory() {
    let (home, settings) = (support::directory(), long_sessions(Settings::default()));
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    let mut client = server.client(LONG_SESSION_MS);
    create(&mut client, "/before").expect("a create");
    assert!(server.stop().success());

    // After a start, the first write begins a log.
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    let mut client = client.again(server.address).expect("its session");
    delete(&home.path().join("data"));
    let outcome = std::thread::scope(|scope| {
        let write = scope.spawn(|| create(&mut client, "/waiting"));
        server.await_log(&["were deleted, and cannot be recreated"]);
        follow_logged_advice(&server);
        write.join().expect("a reply")
    });
    server.await_log(&["writes are accepted"]);
    server.kill();
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    let mut client = server.client(LONG_SESSION_MS);
    client.exists("/before", false).expect("it was acknowledged");
    // On a busy machine, the server's check may come before the write.
    assert_eq!(client.exists("/waiting", false).is_ok(), outcome.is_ok());
}

/// Danger: a server that can replace its files refuses writes meanwhile.
#[test]
fn deleted_inner_directory_refuses_no_write() {
    let home = support::directory();
    let server = Server::start(Kind::Zkfast, home.path(), &long_sessions(Settings::default()));
    let mut client = server.client(LONG_SESSION_MS);
    delete(&home.path().join("data/version-2"));
    await_that("a new snapshot", || {
        client.set("/", b"", -1).expect("a write");
        server.log_text().contains("wrote ")
    });
    assert_eq!(server.monitor("zk_log_space_refused_count").as_deref(), Some("0"));
}

/// Danger: `check` passes data that a purge of Debian's package deletes, or its command loses the data.
#[test]
#[ignore = "needs namespaces"]
fn command_of_check_moves_the_data_out_of_the_debian_package() {
    let (home, mut command) = (support::directory(), tools::command("unshare"));
    command
        .args(["--map-root-user", "--mount", "bash"])
        .arg(script::test_file("server/filesystems/debian_package.sh"));
    script::transcript(
        command.args([support::program(), &server::free_port().to_string()]).current_dir(&home),
    );
}
