//! The exit code of `stop` while the server runs on: 1 under zkfast's name, and 0 under Apache's.

use std::{fs, os::unix::fs::symlink, process::Command};
use support::{Daemon, Kind, Server, Settings, script, server::config_path};

/// Danger: `zkfast stop && rm -r data` deletes the files of a server that a service manager runs.
#[track_caller]
fn assert_stop_is_refused(kind: Kind, cause: &str) {
    let home = support::directory();
    let server = Server::start(kind, home.path(), &Settings::default());
    let config = config_path(home.path(), server.address.port());
    script::run(support::zkfast(&["stop"]).arg(&config)).expect(1, &["... FAILED TO STOP\n", cause]);
    let link = home.path().join("zkServer.sh");
    symlink(support::program(), &link).expect("a link");
    script::run(Command::new(link).arg("stop").arg(&config)).expect(0, &["... no zookeeper to stop", cause]);
    assert_eq!(server.mode().as_deref(), Some("standalone"));
}

#[test]
fn stop_fails_beside_a_server_in_the_foreground() {
    assert_stop_is_refused(Kind::Zkfast, "runs in the foreground");
}

/// Danger: `stop` finds no server, because `dataDir` is relative or was changed after the start.
#[test]
fn stop_fails_while_the_client_port_is_open() {
    let home = support::directory();
    let server = Server::start(Kind::Zkfast, home.path(), &Settings::default());
    let (config, port) = (home.path().join("changed.cfg"), server.address.port());
    let stop = |host: &str| {
        fs::write(&config, format!("dataDir=elsewhere\nclientPort={port}\n{host}")).expect("a file");
        script::run(support::zkfast(&["stop"]).arg(&config).current_dir(home.path()))
    };
    for host in ["", "clientPortAddress=127.0.0.1"] {
        stop(host).expect(1, &["FAILED TO STOP", &format!("one listens on {}", server.address)]);
    }
    stop("clientPortAddress=127.0.0.2").expect(0, &["no zookeeper to stop"]);
}

#[test]
#[ignore = "needs java"]
fn stop_fails_beside_an_apache_without_a_pid_file() {
    assert_stop_is_refused(Kind::Apache, "is in use by Apache ZooKeeper");
}

/// Danger: `stop` in another container reports STOPPED, and deletes the PID file of the running server.
#[test]
#[ignore = "needs namespaces, root"]
fn stop_fails_if_it_cannot_see_the_server() {
    if !support::skip::is_root_to("hide processes and change the user") {
        return;
    }
    let site = Daemon::standalone();
    site.verb(Kind::Zkfast, "start").ok();
    let program = site.home.path().join("zkfast");
    fs::copy(support::program(), &program).expect("a program that every user can reach");
    script::transcript(Command::new("chmod").arg("o+rx").args([site.home.path(), &program, &site.config]));
    for (wrapper, cause) in [
        ("--pid --fork --mount-proc", "another user or container"),
        ("--setuid 65534 --setgid 65534", "or as root"),
    ] {
        let mut command = Command::new("unshare");
        command.args(wrapper.split(' ')).arg(&program).arg("stop").arg(&site.config);
        script::run(&mut command).expect(1, &["FAILED TO STOP", cause]);
        assert!(site.pid().is_some());
    }
    site.verb(Kind::Zkfast, "stop").expect(0, &["STOPPED"]);
}
