//! A member whose history is not the leader's: it stays out if it has data to lose, and joins if it has none.

use crate::{LONG_SESSION_MS, recovery::catch_up::same_state};
use std::{fs, path::Path};
use support::{
    Client, Kind, Server, Settings, await_that, client,
    cluster::{Cluster, Shape},
    naive_log,
};
use zkfast_wire::OpCode;

const NEWER: usize = 20;
const REFUSAL: &str = "not following server";

fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for file in fs::read_dir(from).expect("a directory").flatten().filter(|file| file.path().is_file()) {
        fs::copy(file.path(), to.join(file.file_name())).expect("a copy");
    }
}

/// Servers 1 and 2 run on a backup. Server 3 is stopped, and has newer writes: `/app/newer-N`.
fn restored_from_a_backup(shape: Shape) -> Cluster {
    restored_after(shape, |_| {})
}

/// The same, with one more step before the servers stop.
fn restored_after(shape: Shape, step: impl FnOnce(&mut Cluster)) -> Cluster {
    let mut cluster = Cluster::start(&[Kind::Zkfast; 3], shape);
    let mut client = cluster.server(cluster.leader()).client(LONG_SESSION_MS);
    client.create("/app", b"", 0).expect("a node");
    same_state(&cluster);
    let data = |cluster: &Cluster, index| cluster.data_dir(index).join("version-2");
    for index in 0..2 {
        copy_files(&data(&cluster, index), &cluster.home(index).join("backup"));
    }
    for number in 0..NEWER {
        client.create(&format!("/app/newer-{number}"), b"acknowledged", 0).expect("a node");
    }
    client.close();
    step(&mut cluster);
    same_state(&cluster);
    (0..3).rev().for_each(|index| cluster.stop(index));
    for index in 0..2 {
        fs::remove_dir_all(data(&cluster, index)).expect("a directory");
        copy_files(&cluster.home(index).join("backup"), &data(&cluster, index));
    }
    cluster.join_all(0..2);
    cluster
}

/// Writes until a member that missed it is sent a snapshot. By that snapshot, server 3's newer znodes could have been deleted.
fn churn(cluster: &Cluster) {
    let mut client = cluster.server(cluster.leader()).client(LONG_SESSION_MS);
    let create = client::create("/app/item", None, &[zkfast_wire::Acl::OPEN], 0);
    let delete = client::path_version("/app/item", -1);
    for _ in 0..12 {
        client.call_all([(OpCode::Create, &create), (OpCode::Delete, &delete)].repeat(500));
    }
    client.close();
}

/// Starts server 3, and waits until it has either refused its leader or joined it.
fn check_stays_out(cluster: &mut Cluster) {
    let refusals = |cluster: &Cluster| cluster.log_text(2).matches(REFUSAL).count();
    let before = refusals(cluster);
    cluster.launch(2);
    cluster.await_modes("decision", |modes| modes[2].is_some() || refusals(cluster) > before);
    assert_eq!(cluster.mode(2), None, "it has given its newer writes up");
    cluster.stop(2);
}

/// The documented steps for keeping server 3's data.
fn check_recovery(mut cluster: Cluster) {
    for index in 0..2 {
        cluster.stop(index);
        fs::rename(cluster.data_dir(index).join("version-2"), cluster.home(index).join("aside"))
            .expect("a move");
    }
    fs::remove_file(cluster.data_dir(2).join("version-2/diverged")).expect("the record of the divergence");
    for index in [2, 0] {
        cluster.launch(index);
    }
    cluster.server(0).await_log(&["Waiting for server 2"]);
    cluster.join(1);
    same_state(&cluster);
    assert_eq!(
        cluster.server(1).client(LONG_SESSION_MS).children("/app", false).expect("a list").0.len(),
        NEWER
    );
}

/// A loss of power leaves the same files as the backup does.
///
/// Danger: with `forceSync=no` the member that has kept the most stays out, although nobody promised those
/// writes.
#[test]
fn member_gives_up_recent_writes_that_the_others_have_not_flushed() {
    let mut cluster = restored_from_a_backup(Shape::with(&["forceSync=no"]));
    cluster.join(2);
    same_state(&cluster);
    assert!(!cluster.log_text(2).contains(REFUSAL));
    cluster.server(2).await_log(&["which may have been acknowledged"]);
}

/// Danger: `forceSync=no` also lets a member give up writes that only a lost disk explains.
#[test]
fn member_keeps_writes_that_the_others_must_have_flushed() {
    let mut cluster = restored_from_a_backup(Shape::with(&["forceSync=no"]));
    postdate_last_record(&cluster.data_dir(2).join("version-2"), 120_000);
    check_stays_out(&mut cluster);
}

/// Leaves server 3 with a leader's snapshot, and a log of one transaction.
fn refill(cluster: &mut Cluster) {
    cluster.stop(2);
    fs::remove_dir_all(cluster.data_dir(2).join("version-2")).expect("a directory");
    cluster.join(2);
    cluster.server(2).await_log(&["installed the leader's snapshot"]);
    cluster.server(2).client(LONG_SESSION_MS);
}

/// Danger: the age of a write is known only from the log, so a member gives up all that is in its snapshot.
#[test]
fn member_keeps_old_writes_that_only_its_snapshot_has() {
    let mut cluster = restored_after(Shape::with(&["forceSync=no"]), refill);
    postdate_last_record(&cluster.data_dir(2).join("version-2"), 120_000);
    check_stays_out(&mut cluster);
}

/// Danger: a member defends all that is in its snapshot, although the others need not have flushed it.
#[test]
fn member_gives_up_recent_writes_that_only_its_snapshot_has() {
    let mut cluster = restored_after(Shape::with(&["forceSync=no"]), refill);
    cluster.join(2);
    same_state(&cluster);
    assert!(!cluster.log_text(2).contains(REFUSAL));
}

/// Danger: a start with `forceSync=no` stores how little it defends, and the next start takes that over.
#[test]
fn start_without_flushes_does_not_weaken_the_next_start() {
    let mut cluster = restored_from_a_backup(Shape::default());
    (0..2).for_each(|index| cluster.stop(index));
    cluster.set_lines(vec!["forceSync=no".to_owned()]);
    cluster.launch(2);
    await_that("server 3 runs", || cluster.server(2).four_letter("srvr").is_some());
    cluster.stop(2);
    cluster.set_lines(Vec::new());
    cluster.join_all(0..2);
    check_stays_out(&mut cluster);
}

/// Makes the last transaction later, so that all before it are at least so old.
fn postdate_last_record(directory: &Path, by_ms: i64) {
    let path = directory.join(naive_log::names(directory).pop().expect("a log"));
    let mut transaction = naive_log::read(&path).pop().expect("a record").transaction;
    let mut bytes = fs::read(&path).expect("a log");
    let start =
        bytes.windows(transaction.len()).rposition(|window| window == transaction).expect("it was read");
    // The time follows the session, the cxid and the zxid. The checksum and the length precede the
    // transaction.
    let time_ms = i64::from_be_bytes(transaction[20..28].try_into().expect("8 bytes"));
    transaction[20..28].copy_from_slice(&(time_ms + by_ms).to_be_bytes());
    bytes[start - 12..start - 4].copy_from_slice(&u64::from(naive_log::adler32(&transaction)).to_be_bytes());
    bytes[start..start + transaction.len()].copy_from_slice(&transaction);
    fs::write(path, bytes).expect("a log");
}

/// Danger: a member refuses to truncate its acknowledged writes, and later installs a snapshot that lacks them.
#[test]
fn a_divergence_is_remembered() {
    let mut cluster = restored_from_a_backup(Shape::default());
    check_stays_out(&mut cluster);
    churn(&cluster);
    // The leader's log no longer reaches back to where the histories part, so the snapshot is all that it offers.
    for index in 0..2 {
        cluster.stop(index);
        for file in fs::read_dir(cluster.data_dir(index).join("version-2")).expect("a directory").flatten() {
            // The server that stops last writes no snapshot, and would notice its loss.
            if ["log.", "committedZxid"]
                .iter()
                .any(|name| file.file_name().to_string_lossy().starts_with(name))
            {
                fs::remove_file(file.path()).expect("a file");
            }
        }
    }
    cluster.join_all(0..2);
    check_stays_out(&mut cluster);
    check_recovery(cluster);
}

/// Danger: the member comes back so late that a snapshot is the first thing that it is offered.
#[test]
fn a_divergence_is_found_before_a_snapshot() {
    let mut cluster = restored_from_a_backup(Shape::with(&["forceSnapshotSync=true"]));
    churn(&cluster);
    check_stays_out(&mut cluster);
    let log = cluster.log_text(2);
    assert!(log.contains("which side is right") && log.contains(&format!("{} znodes", NEWER + 6)), "{log}");
    // The documented steps for giving its data up.
    fs::rename(cluster.data_dir(2).join("version-2"), cluster.home(2).join("aside")).expect("a move");
    cluster.join(2);
    same_state(&cluster);
}

/// Runs a standalone server in this member's directory.
fn run_standalone(cluster: &Cluster, index: usize, is_killed: bool, work: impl FnOnce(&mut Client)) {
    fs::create_dir_all(cluster.home(index)).expect("a directory");
    let server = Server::start(Kind::Zkfast, cluster.home(index), &Settings::default());
    work(&mut server.client(LONG_SESSION_MS));
    if is_killed {
        server.kill();
    } else {
        server.stop();
    }
}

/// Danger: a host that a package started standalone has seen a session and no data, and refuses its new ensemble. Or it joins,
/// and takes its own zxids for the ensemble's first ones, which it then lacks.
#[test]
fn a_standalone_server_without_data_joins() {
    for (has_grown, is_killed) in [(false, false), (true, true)] {
        let mut cluster = Cluster::new(&[Kind::Zkfast; 3], Shape::default());
        run_standalone(&cluster, 2, is_killed, |client| {
            drop(client.create("/probe", b"", 1).expect("a node"))
        });
        if has_grown {
            run_standalone(&cluster, 0, true, |client| {
                for path in ["/first", "/second"] {
                    client.create(path, b"", 0).expect("a node");
                }
            });
        }
        cluster.join_all(0..2);
        cluster.server(cluster.leader()).client(LONG_SESSION_MS).create("/real", b"", 0).expect("a node");
        cluster.launch(2);
        cluster.await_modes("decision", |modes| modes[2].is_some() || cluster.log_text(2).contains(REFUSAL));
        assert_eq!(cluster.mode(2).as_deref(), Some("follower"));
        let mut names = cluster.server(2).client(LONG_SESSION_MS).children("/", false).expect("a list").0;
        names.sort();
        let expected = ["first", "real", "second", "zookeeper"];
        let is_expected = |name: &&str| has_grown || !matches!(*name, "first" | "second");
        assert_eq!(names, expected.into_iter().filter(is_expected).collect::<Vec<_>>());
    }
}
