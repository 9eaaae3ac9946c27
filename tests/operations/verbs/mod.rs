//! The verbs of `zkServer.sh`: what scripts read of `start`, `stop`, `restart` and `status`, and that Debian's script
//! and zkfast stop and ask each other's servers.
//!
//! With `ZKFAST_UNDER_TEST=apache` the same expectations are held against Debian's `zkServer.sh`.

mod monitors;
mod names;
mod networks;
mod real_files;
mod shell;

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    process::{Command, Output},
};
use support::{Client, DEADLINE, Kind, Settings, script, server};

/// A configuration, and the process that its pid file names, ended with the test.
struct Site {
    home: tempfile::TempDir,
    config: PathBuf,
    port: u16,
}

impl Site {
    fn new() -> Self {
        let home = support::directory();
        let port = server::free_port();
        let config = server::write_config(home.path(), port, &Settings::default());
        Self { home, config, port }
    }

    fn pid_file(&self) -> PathBuf {
        self.home.path().join("data/zookeeper_server.pid")
    }

    fn pid(&self) -> Option<u32> {
        fs::read_to_string(self.pid_file()).ok().map(|text| text.parse().expect("a number and nothing else"))
    }

    /// Runs a verb of `kind`: exit code, standard output, standard error.
    fn verb(&self, kind: Kind, verb: &str) -> (Option<i32>, String, String) {
        let mut command = match kind {
            Kind::Zkfast => Command::new(support::program()),
            Kind::Apache => support::tools::zk_server(),
        };
        command.arg(verb).arg(&self.config).env("ZOO_LOG_DIR", self.home.path().join("logs"));
        let Output { status, stdout, stderr } = script::run(&mut command);
        (status.code(), script::text(&stdout), script::text(&stderr))
    }

    /// What zkfast wrote in the background.
    fn output(&self) -> String {
        let files = fs::read_dir(self.home.path().join("logs")).expect("ZOO_LOG_DIR").flatten();
        files.map(|file| fs::read_to_string(file.path()).expect("log lines")).collect()
    }

    fn address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.port))
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if let Some(pid) = self.pid().filter(|pid| is_running(*pid)) {
            let _ = Command::new("sh").args(["-c", &format!("kill -9 {pid}")]).status();
        }
    }
}

fn is_running(pid: u32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    !status.is_empty() && !status.contains("State:\tZ")
}

/// `status` until it names a mode: `start` of Apache does not wait for the server to serve.
fn await_mode(site: &Site, kind: Kind) -> String {
    let deadline = std::time::Instant::now() + DEADLINE;
    loop {
        let (code, out, _) = site.verb(kind, "status");
        if code == Some(0) {
            return out;
        }
        assert!(std::time::Instant::now() < deadline, "no mode: {out}");
    }
}

/// The last line that a script would read; Debian's script prints the path of java first.
fn last_line(text: &str) -> &str {
    text.lines().last().unwrap_or_default()
}

/// O106. Danger: a deployment script that parses these words takes a running server for a dead one, or starts a second.
#[test]
fn a_server_s_life_is_told_in_the_words_of_zk_server_sh() {
    let kind = Kind::under_test();
    let site = Site::new();
    let (code, out, err) = site.verb(kind, "status");
    assert_eq!((code, last_line(&out)), (Some(1), "Error contacting service. It is probably not running."));
    assert!(err.contains(&format!("Using config: {}\n", site.config.display())), "{err}");

    let (code, out, err) = site.verb(kind, "stop");
    let missing = format!(
        "Stopping zookeeper ... no zookeeper to stop (could not find file {})",
        site.pid_file().display()
    );
    assert_eq!((code, last_line(&out)), (Some(0), missing.as_str()), "{err}");

    let (code, out, err) = site.verb(kind, "start");
    assert_eq!((code, last_line(&out)), (Some(0), "Starting zookeeper ... STARTED"), "{err}");
    let pid = site.pid().expect("a pid file");
    assert!(is_running(pid));

    let out = await_mode(&site, kind);
    assert_eq!(last_line(&out), "Mode: standalone");
    let port = format!("Client port found: {}. Client address: 127.0.0.1. Client SSL: false.\n", site.port);
    assert!(out.contains(&port), "{out}");
    Client::connect(site.address(), 5_000).close();

    let (code, out, _) = site.verb(kind, "start");
    let again = format!("already running as process {pid}.");
    assert!(code == Some(1) && last_line(&out).ends_with(&again), "{code:?} {out}");

    let (code, out, err) = site.verb(kind, "restart");
    assert_eq!(code, Some(0), "{out}{err}");
    assert!(out.contains("Stopping zookeeper ... STOPPED\n"), "{out}");
    assert_eq!(last_line(&out), "Starting zookeeper ... STARTED");
    let next = site.pid().expect("a pid file");
    assert!(next != pid && !is_running(pid) && is_running(next));

    let (code, out, err) = site.verb(kind, "stop");
    assert_eq!((code, last_line(&out)), (Some(0), "Stopping zookeeper ... STOPPED"), "{err}");
    assert_eq!(site.pid(), None, "the pid file is gone");
    if kind == Kind::Apache {
        return support::skip::because("Apache's script does not wait for the server to exit");
    }
    assert!(!is_running(next), "stop waits for the end");
    let log_dir = fs::read_dir(site.home.path().join("logs")).expect("ZOO_LOG_DIR");
    let names: Vec<_> =
        log_dir.map(|entry| entry.expect("a file").file_name().into_string().expect("a name")).collect();
    assert!(names.iter().any(|name| name.starts_with("zookeeper-") && name.ends_with(".out")), "{names:?}");
}

/// Danger: a host that is migrated cannot stop the server of the other kind, or does not see that it runs.
#[test]
fn each_kind_asks_and_stops_the_other_s_server() {
    let site = Site::new();
    for (starter, stopper) in [(Kind::Zkfast, Kind::Apache), (Kind::Apache, Kind::Zkfast)] {
        let (code, out, err) = site.verb(starter, "start");
        assert_eq!((code, last_line(&out)), (Some(0), "Starting zookeeper ... STARTED"), "{err}");
        let pid = site.pid().expect("a pid file");
        assert_eq!(last_line(&await_mode(&site, stopper)), "Mode: standalone");
        let (code, out, _) = site.verb(stopper, "start");
        assert!(code == Some(1) && out.contains(&format!("already running as process {pid}.")), "{out}");
        let (code, out, err) = site.verb(stopper, "stop");
        assert_eq!((code, last_line(&out)), (Some(0), "Stopping zookeeper ... STOPPED"), "{err}");
        let deadline = std::time::Instant::now() + DEADLINE;
        while is_running(pid) {
            assert!(std::time::Instant::now() < deadline, "process {pid} does not end");
            // Polled: it is no child of this process, and the script waits one second only.
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
    }
}

/// O108. Danger: a server that moves here loses its flags without a word: the longest request, the super user, the
/// four-letter words.
#[test]
fn flags_in_java_env_count() {
    let kind = Kind::under_test();
    if kind == Kind::Apache {
        return support::skip::because("the tests' zkEnv.sh reads no java.env");
    }
    let site = Site::new();
    let text = fs::read_to_string(&site.config).expect("zoo.cfg").replace("4lw.commands.whitelist=*\n", "");
    fs::write(&site.config, text).expect("zoo.cfg");
    let beside =
        |name: &str, text: &str| fs::write(site.home.path().join(name), text).expect("a file of flags");
    beside("java.env", "#!/bin/sh\nexport JVMFLAGS=\"-Xmx2g -Djute.maxbuffer=4194304 $JVMFLAGS\"\n");
    beside(
        "zookeeper-env.sh",
        "SERVER_JVMFLAGS='-Dzookeeper.4lw.commands.whitelist=ruok'\nif x; then JVMFLAGS=; fi\n",
    );
    let (code, out, err) = site.verb(kind, "start");
    assert_eq!(code, Some(0), "{out}{err}");
    let mut client = Client::connect(site.address(), 5_000);
    client.create("/large", &vec![b'x'; 2 << 20], 0).expect("2 MB, as the flag allows");
    client.close();
    assert_eq!(server::four_letter(site.address(), "ruok").as_deref(), Some("imok"));
    let log = site.output();
    assert!(log.contains("zookeeper-env.sh:2: only assignments"), "{log}");
    assert_eq!(site.verb(kind, "stop").0, Some(0));
    // A lock that is asked for there is no less one.
    beside("java.env", "export JVMFLAGS=-Dzookeeper.sessionRequireClientSASLAuth=true\n");
    let (code, out, err) = site.verb(kind, "start");
    assert!(code == Some(1) && err.contains("java.env: sessionRequireClientSASLAuth=true"), "{out}{err}");
}

/// Danger: three servers share one file, as in the README, with a relative `dataDir`. The machine restarts, server 2 has the number
/// that server 1 had, and `stop` of the one ends the other.
#[test]
fn a_server_with_the_same_file_and_another_directory_is_another_one() {
    if Kind::under_test() != Kind::Zkfast {
        return support::skip::because("Apache behaves differently");
    }
    let home = support::directory();
    let text = format!("dataDir=data\nclientPort={}\nclientPortAddress=127.0.0.1\n", server::free_port());
    fs::write(home.path().join("zoo.cfg"), text).expect("a file for both");
    let verb = |place: &str, verb: &str| {
        fs::create_dir_all(home.path().join(place).join("data")).expect("a directory");
        let mut command = Command::new(support::program());
        let output = script::run(command.args([verb, "../zoo.cfg"]).current_dir(home.path().join(place)));
        (output.status.code(), script::text(&output.stdout) + &script::text(&output.stderr))
    };
    let (code, out) = verb("2", "start");
    assert_eq!(code, Some(0), "{out}");
    let pid_file = |place: &str| home.path().join(place).join("data/zookeeper_server.pid");
    let pid = fs::read_to_string(pid_file("2")).expect("a server");
    fs::create_dir_all(home.path().join("1/data")).expect("a directory");
    fs::write(pid_file("1"), &pid).expect("a pid file of before");
    let (_, out) = verb("1", "stop");
    let lives = is_running(pid.parse().expect("a number"));
    let (_, stopped) = verb("2", "stop");
    assert!(lives && out.contains("nothing was stopped"), "{out}");
    assert!(!is_running(pid.parse().expect("a number")), "{stopped}");
}

/// Danger: after a restart of the machine `stop` ends a process that has nothing to do with it, and `start` refuses.
#[test]
fn a_stale_pid_file_is_nobody_s_process() {
    if Kind::under_test() != Kind::Zkfast {
        return support::skip::because("Apache's script kills whichever process has the number");
    }
    let site = Site::new();
    let mut other = Command::new("/bin/sleep").arg("1000").spawn().expect("another process");
    for verb in ["stop", "restart", "start"] {
        if site.pid() != Some(other.id()) {
            site.verb(Kind::Zkfast, "stop");
        }
        fs::write(site.pid_file(), other.id().to_string()).expect("a pid file of before");
        let (code, out, err) = site.verb(Kind::Zkfast, verb);
        assert_eq!(code, Some(0), "{verb}: {out}{err}");
        assert!(other.try_wait().expect("a child").is_none(), "{verb} ended it");
        if verb != "stop" {
            assert_eq!(last_line(&await_mode(&site, Kind::Zkfast)), "Mode: standalone");
            assert_ne!(site.pid(), Some(other.id()));
        }
    }
    // The lock of the directory knows the server that a lost file does not name.
    let pid = site.pid().expect("a server");
    fs::write(site.pid_file(), other.id().to_string()).expect("a pid file of before");
    let (code, out, _) = site.verb(Kind::Zkfast, "start");
    assert!(code == Some(1) && out.contains(&format!("already running as process {pid}.")), "{out}");
    site.verb(Kind::Zkfast, "stop");
    assert!(!is_running(pid) && other.try_wait().expect("a child").is_none());
    other.kill().and_then(|()| other.wait()).expect("our own child");
}

/// Danger: in a container `start` has the number that the server had, and takes itself for it; a server whose file is lost
/// can neither be stopped nor started.
#[test]
fn a_verb_is_not_the_server_and_finds_it_without_a_pid_file() {
    let site = Site::new();
    for verb in ["stop", "start"] {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", "printf $$ > \"$0\"; exec \"$@\""]).arg(site.pid_file());
        script::transcript(shell.args([support::program(), verb]).arg(&site.config));
    }
    await_mode(&site, Kind::Zkfast);
    let pid = site.pid().expect("a server");
    fs::remove_file(site.pid_file()).expect("its file");
    let (_, out, _) = site.verb(Kind::Zkfast, "stop");
    fs::write(site.pid_file(), pid.to_string()).expect("a file, by which it ends with the test");
    assert!(!is_running(pid), "{out}");
}

/// Danger: `start` says STARTED of a server that could not start, and nobody is told why.
#[test]
fn a_start_that_fails_is_not_called_started() {
    if Kind::under_test() != Kind::Zkfast {
        return support::skip::because("Apache behaves differently");
    }
    let site = Site::new();
    fs::write(&site.config, fs::read_to_string(&site.config).expect("zoo.cfg") + "tickTime=fast\n")
        .expect("zoo.cfg");
    let (code, out, err) = site.verb(Kind::Zkfast, "start");
    assert_eq!((code, out.as_str()), (Some(1), "Starting zookeeper ... FAILED TO START\n"));
    assert!(err.contains("tickTime=fast") && err.contains(".out"), "{err}");
    assert_eq!(site.pid(), None);

    let output = script::run(Command::new(support::program()).args(["start", "/nowhere/zoo.cfg"]));
    let err = script::text(&output.stderr);
    assert!(output.status.code() == Some(1) && err.contains("/nowhere/zoo.cfg"), "{err}");
}
