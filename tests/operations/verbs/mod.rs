//! The verbs of `zkServer.sh`: what scripts read of `start`, `stop`, `restart` and `status`, and that Debian's script
//! and zkfast stop and ask each other's servers.
//!
//! With `ZKFAST_UNDER_TEST=apache` the same expectations are held against Debian's `zkServer.sh`.

mod expiry_log;
mod modes;
mod monitors;
mod names;
mod networks;
mod options;
mod real_files;
mod server_log;
mod shell;
mod stopping;

use std::{fs, process::Command};
use support::{Client, Daemon, Kind, Process, Ran, await_ok, await_that, daemon::is_running, script, server};

/// `status` until it names a mode: `start` of Apache does not wait for the server to serve.
fn await_mode(site: &Daemon, kind: Kind) -> String {
    await_ok("status names a mode", || {
        let ran = site.verb(kind, "status");
        if ran.code == 0 { Ok(ran.out) } else { Err(ran) }
    })
}

/// Runs `start` or `stop`, which must succeed with the words of `zkServer.sh`.
#[track_caller]
fn succeeds(site: &Daemon, kind: Kind, verb: &str) {
    let words =
        if verb == "stop" { "Stopping zookeeper ... STOPPED" } else { "Starting zookeeper ... STARTED" };
    assert_eq!(last_line(&site.verb(kind, verb).ok()), words);
}

/// The last line that a script would read; Debian's script prints the path of java first.
fn last_line(text: &str) -> &str {
    text.lines().last().unwrap_or_default()
}

/// O106. Danger: a deployment script that parses these words takes a running server for a dead one, or starts a second.
#[test]
fn a_server_s_life_is_told_in_the_words_of_zk_server_sh() {
    let kind = Kind::under_test();
    let site = Daemon::standalone();
    let Ran { code, out, err } = site.verb(kind, "status");
    assert_eq!((code, last_line(&out)), (1, "Error contacting service. It is probably not running."));
    assert!(err.contains(&format!("Using config: {}\n", site.config.display())), "{err}");

    let Ran { code, out, err } = site.verb(kind, "stop");
    let missing = format!(
        "Stopping zookeeper ... no zookeeper to stop (could not find file {})",
        site.pid_file().display()
    );
    assert_eq!((code, last_line(&out)), (0, missing.as_str()), "{err}");

    succeeds(&site, kind, "start");
    let pid = site.pid().expect("a pid file");
    assert!(is_running(pid));

    let out = await_mode(&site, kind);
    assert_eq!(last_line(&out), "Mode: standalone");
    let port = format!("Client port found: {}. Client address: 127.0.0.1. Client SSL: false.\n", site.port);
    assert!(out.contains(&port), "{out}");
    Client::connect(site.address(), 5_000).close();

    let Ran { code, out, .. } = site.verb(kind, "start");
    let again = format!("already running as process {pid}.");
    assert!(code == 1 && last_line(&out).ends_with(&again), "{code:?} {out}");

    let Ran { code, out, err } = site.verb(kind, "restart");
    assert_eq!(code, 0, "{out}{err}");
    assert!(out.contains("Stopping zookeeper ... STOPPED\n"), "{out}");
    assert_eq!(last_line(&out), "Starting zookeeper ... STARTED");
    let next = site.pid().expect("a pid file");
    assert!(next != pid && !is_running(pid) && is_running(next));

    succeeds(&site, kind, "stop");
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
#[ignore = "needs java, procps"]
fn each_kind_asks_and_stops_the_other_s_server() {
    let site = Daemon::standalone();
    for (starter, stopper) in [(Kind::Zkfast, Kind::Apache), (Kind::Apache, Kind::Zkfast)] {
        succeeds(&site, starter, "start");
        let pid = site.pid().expect("a pid file");
        assert_eq!(last_line(&await_mode(&site, stopper)), "Mode: standalone");
        let Ran { code, out, .. } = site.verb(stopper, "start");
        assert!(code == 1 && out.contains(&format!("already running as process {pid}.")), "{out}");
        succeeds(&site, stopper, "stop");
        // The script waits one second only.
        await_that("the process ends", || !is_running(pid));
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
    let site = Daemon::standalone();
    let text = fs::read_to_string(&site.config).expect("zoo.cfg").replace("4lw.commands.whitelist=*\n", "");
    fs::write(&site.config, text).expect("zoo.cfg");
    let beside =
        |name: &str, text: &str| fs::write(site.home.path().join(name), text).expect("a file of flags");
    beside("java.env", "#!/bin/sh\nexport JVMFLAGS=\"-Xmx2g -Djute.maxbuffer=4194304 $JVMFLAGS\"\n");
    beside(
        "zookeeper-env.sh",
        "SERVER_JVMFLAGS='-Dzookeeper.4lw.commands.whitelist=ruok'\nif x; then JVMFLAGS=; fi\n",
    );
    site.verb(kind, "start").ok();
    let mut client = Client::connect(site.address(), 5_000);
    client.create("/large", &vec![b'x'; 2 << 20], 0).expect("2 MB, as the flag allows");
    client.close();
    assert_eq!(server::four_letter(site.address(), "ruok").as_deref(), Some("imok"));
    let log = site.output();
    assert!(log.contains("zookeeper-env.sh:2: only assignments"), "{log}");
    assert_eq!(site.verb(kind, "stop").code, 0);
    // A lock that is asked for there is no less one.
    beside("java.env", "export JVMFLAGS=-Dzookeeper.sessionRequireClientSASLAuth=true\n");
    site.verb(kind, "start").fails(1, "java.env: sessionRequireClientSASLAuth=true");
}

/// Danger: three servers share one file, as in the README, with a relative `dataDir`. The machine restarts, server 2 has the number
/// that server 1 had, and `stop` of the one ends the other.
#[test]
fn a_server_with_the_same_file_and_another_directory_is_another_one() {
    if Kind::under_test() != Kind::Zkfast {
        return support::skip::because("Apache behaves differently");
    }
    let (home, port) = (support::directory(), server::free_port());
    let text = format!("dataDir=data\nclientPort={port}\nclientPortAddress=127.0.0.1\n");
    fs::write(home.path().join("zoo.cfg"), text).expect("a file for both");
    let [first, second] = [(); 2].map(|()| Daemon::below(home.path(), port));
    second.verb(Kind::Zkfast, "start").ok();
    let pid = second.pid().expect("a server");
    fs::write(first.pid_file(), pid.to_string()).expect("a pid file of before");
    let out = first.verb(Kind::Zkfast, "stop").text();
    assert!(is_running(pid) && out.contains("nothing was stopped"), "{out}");
    let stopped = second.verb(Kind::Zkfast, "stop");
    assert!(!is_running(pid), "{stopped:?}");
}

/// Danger: after a restart of the machine `stop` ends a process that has nothing to do with it, and `start` refuses.
#[test]
fn a_stale_pid_file_is_nobody_s_process() {
    if Kind::under_test() != Kind::Zkfast {
        return support::skip::because("Apache's script kills whichever process has the number");
    }
    let site = Daemon::standalone();
    let mut other = Process::spawn(Command::new("/bin/sleep").arg("1000"));
    for verb in ["stop", "restart", "start"] {
        if site.pid() != Some(other.id()) {
            site.verb(Kind::Zkfast, "stop");
        }
        fs::write(site.pid_file(), other.id().to_string()).expect("a pid file of before");
        let Ran { code, out, err } = site.verb(Kind::Zkfast, verb);
        assert_eq!(code, 0, "{verb}: {out}{err}");
        assert!(other.status().is_none(), "{verb} ended it");
        if verb != "stop" {
            assert_eq!(last_line(&await_mode(&site, Kind::Zkfast)), "Mode: standalone");
            assert_ne!(site.pid(), Some(other.id()));
        }
    }
    // The lock of the directory knows the server that a lost file does not name.
    let pid = site.pid().expect("a server");
    fs::write(site.pid_file(), other.id().to_string()).expect("a pid file of before");
    let Ran { code, out, .. } = site.verb(Kind::Zkfast, "start");
    assert!(code == 1 && out.contains(&format!("already running as process {pid}.")), "{out}");
    site.verb(Kind::Zkfast, "stop");
    assert!(!is_running(pid) && other.status().is_none());
}

/// Danger: in a container `start` has the number that the server had, and takes itself for it; a server whose file is lost
/// can neither be stopped nor started.
#[test]
fn a_verb_is_not_the_server_and_finds_it_without_a_pid_file() {
    let site = Daemon::standalone();
    for verb in ["stop", "start"] {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", "printf $$ > \"$0\"; exec \"$@\""]).arg(site.pid_file());
        script::transcript(shell.args([support::program(), verb]).arg(&site.config));
    }
    await_mode(&site, Kind::Zkfast);
    let pid = site.pid().expect("a server");
    fs::remove_file(site.pid_file()).expect("its file");
    let Ran { out, .. } = site.verb(Kind::Zkfast, "stop");
    fs::write(site.pid_file(), pid.to_string()).expect("a file, by which it ends with the test");
    assert!(!is_running(pid), "{out}");
}

/// Danger: `start` says STARTED of a server that could not start, and nobody is told why.
#[test]
fn a_start_that_fails_is_not_called_started() {
    if Kind::under_test() != Kind::Zkfast {
        return support::skip::because("Apache behaves differently");
    }
    let site = Daemon::standalone();
    fs::write(&site.config, fs::read_to_string(&site.config).expect("zoo.cfg") + "tickTime=fast\n")
        .expect("zoo.cfg");
    let Ran { code, out, err } = site.verb(Kind::Zkfast, "start");
    assert_eq!((code, out.as_str()), (1, "Starting zookeeper ... FAILED TO START\n"));
    assert!(err.contains("tickTime=fast") && err.contains(".out"), "{err}");
    assert_eq!(site.pid(), None);

    script::run(&mut support::zkfast(&["start", "/nowhere/zoo.cfg"])).fails(1, "/nowhere/zoo.cfg");
}

/// Danger: a script reads STOPPED, and copies or deletes the files of a server that still runs.
#[test]
#[ignore = "slow"]
fn stop_reports_a_server_that_does_not_end() {
    let site = Daemon::standalone();
    succeeds(&site, Kind::Zkfast, "start");
    let pid = site.pid().expect("a server");
    let shell = |command: &str| script::run(Command::new("sh").args(["-c", command])).ok();
    shell(&format!("kill -STOP {pid}"));
    let Ran { out, err, .. } = site.verb(Kind::Zkfast, "stop").expect(1, &[]);
    assert_eq!((last_line(&out), site.pid()), ("Stopping zookeeper ... FAILED TO STOP", Some(pid)));
    shell(err.split_once("run: ").expect(&err).1);
    await_that("the server has ended", || !is_running(pid));
}
