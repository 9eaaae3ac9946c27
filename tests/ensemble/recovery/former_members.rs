//! A server that has been a member does not begin another history by itself: neither without its data, nor
//! under a standalone configuration.

use crate::LONG_SESSION_MS;
use std::{fs, path::Path, process::Command};
use support::{
    Kind, Server, Settings,
    cluster::{Cluster, Shape},
    script, server,
};

/// A stopped ensemble whose members all have `/kept`.
fn stopped() -> Cluster {
    let mut cluster = Cluster::start(&[Kind::Zkfast; 3], Shape::default());
    cluster.server(0).client(LONG_SESSION_MS).create("/kept", b"", 0).expect("a znode");
    (0..3).for_each(|index| assert!(has_kept(cluster.server(index))));
    (0..3).for_each(|index| cluster.stop(index));
    cluster
}

fn has_kept(server: &Server) -> bool {
    let mut client = server.client(LONG_SESSION_MS);
    client.sync("/");
    client.exists("/kept", false).is_ok()
}

fn delete_data(cluster: &Cluster, index: usize) {
    fs::remove_dir_all(cluster.data_dir(index).join("version-2")).expect("a directory");
}

/// Servers 1 and 2 have lost `version-2`, and wait for server 3.
fn waiting() -> Cluster {
    let mut cluster = stopped();
    for index in 0..2 {
        delete_data(&cluster, index);
        script::run(support::zkfast(&["check"]).arg(cluster.zoo_cfg(index))).expect(0, &["logs are gone"]);
        cluster.launch(index);
    }
    for index in 0..2 {
        cluster.server(index).await_log(&["Waiting for server 3", "EMPTY tree", "On this host, run:"]);
        assert_eq!(cluster.mode(index), None);
    }
    cluster
}

/// Danger: the majority serves an empty tree, and then locks out the server that has the data.
#[test]
fn majority_without_data_waits_for_the_last_copy() {
    let mut cluster = waiting();
    cluster.kill(0);
    cluster.launch(0);
    cluster.join(2);
    assert!((0..3).all(|index| has_kept(cluster.server(index))));
}

#[test]
fn printed_command_ends_the_wait() {
    let cluster = waiting();
    script::follow_advice(&cluster.log_text(0)).ok();
    cluster.await_all();
    assert!(!has_kept(cluster.server(0)));
}

/// The file counts for one start, and its effect must outlast that start.
#[test]
fn initialize_ends_the_wait() {
    let mut cluster = waiting();
    (0..2).for_each(|index| cluster.kill(index));
    for index in 0..2 {
        fs::write(cluster.data_dir(index).join("initialize"), "").expect("a file");
        cluster.launch(index);
        cluster.server(index).await_log(&["looking for a leader; clients on"]);
        cluster.kill(index);
    }
    cluster.join_all(0..2);
    assert!(!has_kept(cluster.server(0)));
}

/// Danger: the guard blocks the usual reset.
#[test]
fn ensemble_starts_empty_after_a_reset_of_all_servers() {
    for whole_directories in [0, 1, 3] {
        let mut cluster = stopped();
        (0..3).for_each(|index| delete_data(&cluster, index));
        (0..whole_directories)
            .for_each(|index| fs::remove_dir_all(cluster.data_dir(index)).expect("a directory"));
        cluster.join_all(0..3);
        assert!((0..3).all(|index| !has_kept(cluster.server(index))));
    }
}

#[test]
fn member_serves_without_a_marker_that_it_cannot_write() {
    let mut cluster = Cluster::new(&[Kind::Zkfast; 3], Shape::default());
    fs::create_dir_all(cluster.data_dir(0).join("zkfast.member.tmp")).expect("a directory");
    cluster.join_all(0..3);
    cluster.server(0).await_log(&["WARN", "zkfast.member"]);
    cluster.server(0).client(LONG_SESSION_MS).create("/new", b"", 0).expect("a znode");
}

/// Danger: only `committedZxid` would show that the newest log is gone.
#[test]
fn member_with_a_damaged_committed_zxid_is_refilled() {
    let mut cluster = stopped();
    fs::write(cluster.data_dir(0).join("version-2/committedZxid"), "").expect("a file");
    let verify = |cluster: &Cluster| script::run(support::zkfast(&["verify"]).arg(cluster.zoo_cfg(0)));
    verify(&cluster).expect(3, &["start: recovering"]);
    cluster.join_all(0..3);
    cluster.server(0).await_log(&["is recovering", "committedZxid is damaged"]);
    assert!(has_kept(cluster.server(0)));
    cluster.stop(0);
    verify(&cluster).expect(0, &["start: succeeds"]);
}

/// Danger: a migration meets the package's standalone zoo.cfg.
#[test]
fn directory_of_apaches_member_is_refused_under_a_standalone_configuration() {
    let cluster = stopped();
    for name in ["zkfast.member", "version-2/memberLines", "version-2/committedZxid"] {
        fs::remove_file(cluster.data_dir(0).join(name)).expect("a file that Apache does not write");
    }
    run_removal(&Server::assert_refused(
        cluster.home(0),
        &Settings::default(),
        2,
        &["member of an ensemble"],
    ));
    assert!(has_kept(&standalone(cluster.home(0), &[])));
}

/// Runs the `rm` command in a refusal.
fn run_removal(refusal: &str) {
    let command = refusal.split_once("run: ").expect("a command").1.lines().next().expect("a line");
    script::run(Command::new("sh").args(["-c", command])).ok();
}

fn standalone(home: &Path, lines: &[&str]) -> Server {
    Server::start(Kind::Zkfast, home, &Settings::with(lines))
}

/// Danger: after a reinstallation, the package's zoo.cfg makes a member acknowledge writes that its ensemble
/// lacks. The image's default has a `server` line.
#[test]
fn members_directory_is_refused_under_a_standalone_configuration() {
    let cluster = stopped();
    fs::remove_file(cluster.data_dir(1).join("zkfast.member")).expect("the marker");
    for (index, lines) in [(0, &[][..]), (1, &[]), (2, &["server.1=localhost:2888:3888"])] {
        let (home, settings) = (cluster.home(index), Settings::with(lines));
        let config = server::write_config(home, server::free_port(), &settings);
        script::run(support::zkfast(&["check"]).arg(&config)).expect(1, &["configured as standalone"]);
        script::run(support::zkfast(&["verify"]).arg(&config)).expect(1, &["start: fails"]);
        let refusal = Server::assert_refused(home, &settings, 2, &["configured as standalone", "server.3="]);
        run_removal(&refusal);
        assert!(has_kept(&standalone(home, lines)));
    }
}

/// Danger: the guard refuses a copy, or an ensemble whose lines were reduced to one server.
#[test]
fn copy_and_last_remaining_server_start_standalone() {
    let cluster = stopped();
    fs::remove_file(cluster.data_dir(1).join("zkfast.member")).expect("the marker");
    for (index, command) in
        [(0, "cp -r \"$0\" data"), (1, "cp -a \"$0\" data"), (1, "mkdir data && cp -r \"$0/version-2\" data")]
    {
        let home = support::directory();
        script::run(Command::new("sh").args(["-c", command]).arg(cluster.data_dir(index)).current_dir(&home))
            .ok();
        assert!(has_kept(&standalone(home.path(), &[])), "{command}");
    }
    assert!(has_kept(&standalone(cluster.home(0), &[&cluster.server_line(0, 0)])));
}
