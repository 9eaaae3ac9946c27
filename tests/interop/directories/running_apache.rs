//! The directories of a running Apache. It takes no lock, and loses acknowledged writes beside a second
//! writer.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::Stdio,
    thread,
};
use support::{
    Kind, Process, Ran, Server, Settings, script,
    server::{self, free_port},
    tools,
};

fn zkfast(home: &Path, line: &str) -> Ran {
    script::run(support::zkfast(&Vec::from_iter(line.split(' '))).current_dir(home))
}

/// Each file and directory, with the time of its last change.
fn changes(path: &Path) -> BTreeMap<PathBuf, (i64, i64)> {
    let found = path.metadata().expect("a file");
    let below = fs::read_dir(path).into_iter().flatten().flatten().flat_map(|entry| changes(&entry.path()));
    below.chain([(path.to_owned(), (found.ctime(), found.ctime_nsec()))]).collect()
}

/// Starts Apache, and copies its configuration to `zoo.cfg` and, with another client port, to `other.cfg`.
fn start_apache(home: &Path) -> Server {
    // No session expires, so Apache itself changes no file.
    let settings = Settings::with(&["maxSessionTimeout=600000"]);
    let apache = Server::start(Kind::Apache, home, &settings);
    fs::copy(server::config_path(home, apache.address.port()), home.join("zoo.cfg")).expect("a copy");
    fs::rename(server::write_config(home, free_port(), &settings), home.join("other.cfg")).expect("a copy");
    apache
}

/// Danger: a start or a tool writes there, and Apache loses its later writes at its restart.
#[test]
#[ignore = "needs java"]
fn nothing_writes_beside_a_running_apache() {
    let home = support::directory();
    let (home, data) = (home.path(), home.path().join("data"));
    let mut apache = start_apache(home);
    apache.client(600_000).create("/a", b"", 0).expect("a create");
    zkfast(home, "backup saved --from zoo.cfg --whole-log").ok();
    let members = (1..=3).map(|id| format!("server.{id}=127.0.0.1:{}:{}\n", free_port(), free_port()));
    let other = fs::read_to_string(home.join("other.cfg")).expect("a file");
    fs::write(
        home.join("member.cfg"),
        format!("{other}initLimit=10\nsyncLimit=5\n{}", String::from_iter(members)),
    )
    .expect("a file");
    fs::write(data.join("myid"), "1\n").expect("myid");

    let (before, holder) = (changes(&data), format!("in use by Apache ZooKeeper, process {}", apache.pid()));
    let commands = [
        "start-foreground other.cfg",
        "start other.cfg",
        "check other.cfg",
        "restore saved --data-dir data --force",
        "log repair data/version-2/log.1",
        "cleanup -n 3 zoo.cfg",
        "members accept-loss zoo.cfg",
        "members accept-loss member.cfg",
        "members recover member.cfg",
        "initialize --configfile zoo.cfg --force",
    ];
    // Each waits 10 s.
    let refusals = thread::scope(|scope| {
        commands.map(|line| scope.spawn(move || zkfast(home, line))).map(|run| run.join().expect("a command"))
    });
    for (line, ran) in commands.iter().zip(&refusals) {
        assert!(ran.code == 1 && ran.text().contains(&holder), "{line}: {ran:?}");
    }
    // The migration guide's check, with the client port that Apache is to give up.
    zkfast(home, "check zoo.cfg")
        .expect(0, &[&holder, "is writable", "the files reach the zxid that Apache serves"]);
    assert_eq!(changes(&data), before);

    let command = refusals[0].err.split('`').nth(1).expect("a command");
    script::transcript(tools::command("/bin/sh").args(["-c", command]));
    apache.ended();
    let server = Server::start(Kind::Zkfast, home, &Settings::default());
    server.client(10_000).exists("/a", false).expect("Apache's znode");
}

/// Danger: the migration fails, because `zkServer.sh stop` returns before Apache has exited. An Apache that
/// has not logged anything yet counts too.
#[test]
#[ignore = "needs java"]
fn start_waits_for_an_apache_that_exits() {
    let home = support::directory();
    let apache = start_apache(home.path());
    let server = Server::launch(Kind::Zkfast, home.path(), free_port(), &Settings::default());
    server.await_log(&[&format!("process {}: waiting", apache.pid())]);
    apache.client(10_000).create("/last", b"", 0).expect("a create");
    apache.stop();
    support::await_that("zkfast serves", || server.mode().is_some());
    server.client(10_000).exists("/last", false).expect("Apache's last write");
}

/// Danger: a copy is refused, because it has Apache's PID file, or because Apache's zoo.cfg now names it.
#[test]
#[ignore = "needs java"]
fn copy_starts_beside_a_running_apache() {
    let (home, copy) = (support::directory(), support::directory());
    let apache = start_apache(home.path());
    apache.client(10_000).create("/a", b"", 0).expect("a create");
    fs::write(home.path().join("data/zookeeper_server.pid"), apache.pid().to_string()).expect("a PID file");
    script::transcript(tools::command("cp").arg("-a").arg(home.path().join("data")).arg(copy.path()));
    let edited = format!("dataDir={}\n", copy.path().join("data").display());
    fs::write(server::config_path(home.path(), apache.address.port()), edited).expect("zoo.cfg");
    let server = Server::start(Kind::Zkfast, copy.path(), &Settings::default());
    server.client(10_000).exists("/a", false).expect("Apache's znode");
    assert!(!server.log_text().contains("in use by"), "{}", server.log_text());
}

/// Danger: an Apache that another program embeds, or that runs in another container, is not found. Or a
/// program that only reads a log keeps the server out.
#[test]
#[ignore = "needs namespaces"]
fn any_writer_of_a_log_is_found_but_no_reader() {
    let home = support::directory();
    let server = Server::start(Kind::Zkfast, home.path(), &Settings::default());
    server.client(10_000).create("/a", b"", 0).expect("a create");
    let config = server::config_path(home.path(), server.address.port());
    assert!(server.stop().success());
    let hold = |is_writer| {
        let log =
            fs::File::options().read(true).write(is_writer).open(home.path().join("data/version-2/log.1"));
        Process::spawn(tools::command("cat").stdin(Stdio::piped()).stdout(log.expect("a log")))
    };
    let check = |launcher: &[&str]| {
        let words = Vec::from_iter(
            launcher.iter().chain(&[support::program(), "check"]).map(|word| (*word).to_owned()),
        );
        script::run(script::command(&words).arg(&config))
    };
    let _reader = hold(false);
    check(&[]).ok();
    let writer = hold(true);
    check(&[]).expect(1, &[&format!("in use by process {}, which writes to log.1", writer.id())]);
    check(&["unshare", "--map-root-user", "--pid", "--fork", "--mount-proc"])
        .expect(1, &["in use by a process of another user or container, which writes to log.1"]);
}
