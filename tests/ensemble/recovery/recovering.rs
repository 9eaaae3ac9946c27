//! A member that may have forgotten or changed something does not count until a leader has refilled it.

use crate::LONG_SESSION_MS;
use std::{collections::BTreeSet, fs, path::Path};
use support::{
    Kind, Ran, Server, Settings, await_that,
    cluster::{Cluster, Shape},
    naive_log, script,
};
use zkfast_storage::DataDirs;

const WAITS: &str = "No leader can be elected";

fn shape(lines: &[&str]) -> Shape {
    Shape { lists_client_ports: true, ..Shape::with(lines) }
}

fn dirs(cluster: &Cluster, index: usize) -> DataDirs {
    DataDirs::new(&cluster.data_dir(index), None)
}

fn wipe(cluster: &Cluster, index: usize) {
    fs::remove_dir_all(dirs(cluster, index).snapshots).expect("a directory");
}

/// Creates znodes, and waits until every running member has them.
fn write(cluster: &Cluster, count: usize) {
    let mut client = cluster.server(cluster.leader()).client(LONG_SESSION_MS);
    (0..count).for_each(|_| drop(client.create("/item-", b"acknowledged", 2).expect("a znode")));
    client.close();
    await_that("every member has logged them", || {
        let running = (0..cluster.size()).filter(|index| cluster.is_running(*index));
        let logged = |index| last_logged(&dirs(cluster, index).logs);
        let applied = |index| cluster.server(index).monitor("zk_znode_count");
        running.map(|index| (logged(index), applied(index))).collect::<BTreeSet<_>>().len() == 1
    });
}

/// The last zxid in the logs of a running server. A new log of Apache is empty until it gets its header.
fn last_logged(directory: &Path) -> Option<i64> {
    let logs = naive_log::names(directory).into_iter().map(|name| directory.join(name));
    let with_header = logs.filter(|log| log.metadata().expect("a log").len() > 0);
    with_header.flat_map(|log| naive_log::read(&log)).last().map(|record| record.zxid)
}

/// Waits until all running members serve, and checks that each has so many of those znodes.
fn check_all_have(cluster: &Cluster, count: usize) {
    cluster.await_all();
    for index in (0..cluster.size()).filter(|index| cluster.is_running(*index)) {
        let mut client = cluster.server(index).client(LONG_SESSION_MS);
        client.sync("/");
        assert_eq!(client.children("/", false).expect("a list").0.len() - 1, count, "server {}", index + 1);
        client.close();
        assert!(!dirs(cluster, index).snapshots.join("memberState").exists());
    }
}

/// Waits until the member reports that the election waits, with these words. Fails if anybody serves instead.
fn check_waits(cluster: &Cluster, index: usize, words: &str) {
    await_that("the election waits", || {
        assert!(cluster.modes().iter().all(Option::is_none), "a leader was elected");
        cluster.server(index).four_letter("srvr").is_some_and(|reply| reply.contains(words))
    });
    cluster.server(index).await_log(&[WAITS, words, "zkfast members accept-loss"]);
}

fn run(cluster: &Cluster, index: usize, arguments: &[&str]) -> Ran {
    script::run(support::zkfast(arguments).arg(cluster.zoo_cfg(index)))
}

fn flip_bit(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).expect("a file");
    bytes[offset] ^= 1;
    fs::write(path, bytes).expect("a file");
}

fn remove_snapshots_but_the_first(dirs: &DataDirs) {
    dirs.snapshots().expect("snapshots")[1..]
        .iter()
        .for_each(|file| fs::remove_file(&file.path).expect("a file"));
}

fn lose_newest_log(cluster: &Cluster, index: usize) {
    let dirs = dirs(cluster, index);
    let log = dirs.logs().expect("logs").pop().expect("a log");
    zkfast_storage::snapshot::remove_above(&dirs, log.zxid).expect("snapshots");
    fs::remove_file(log.path).expect("a log");
}

fn damage_newest_log(cluster: &Cluster, index: usize) {
    let dirs = dirs(cluster, index);
    remove_snapshots_but_the_first(&dirs);
    flip_bit(&dirs.logs().expect("logs").pop().expect("a log").path, 40);
}

/// Leaves one snapshot, which has the empty tree under the zxid of the first create. The log after it contradicts it.
fn falsify_snapshot(cluster: &Cluster, index: usize) {
    let dirs = dirs(cluster, index);
    remove_snapshots_but_the_first(&dirs);
    let name = format!("snapshot.{:x}", dirs.logs().expect("logs")[0].zxid.0 + 1);
    fs::rename(&dirs.snapshots().expect("snapshots")[0].path, dirs.snapshots.join(name)).expect("a snapshot");
}

/// All are stopped. Server 1 has 10 znodes, and servers 2 and 3 have 35, of which the last 25 are in a log of their own.
fn with_lagging_first(first: Kind, lines: &[&str]) -> Cluster {
    let mut cluster = Cluster::start(&[first, Kind::Zkfast, Kind::Zkfast], shape(lines));
    write(&cluster, 10);
    (0..2).for_each(|index| cluster.stop(index));
    cluster.join(1);
    write(&cluster, 25);
    (1..3).for_each(|index| cluster.stop(index));
    cluster
}

const FAULTS: [fn(&Cluster, usize); 4] = [wipe, lose_newest_log, damage_newest_log, falsify_snapshot];

/// Danger: a member that has lost acknowledged writes, or has a wrong tree, forms a quorum with a lagging one.
#[test]
#[ignore = "slow"]
fn damaged_member_and_lagging_member_wait_for_the_third() {
    for fault in FAULTS {
        let mut cluster = with_lagging_first(Kind::Zkfast, &[]);
        fault(&cluster, 1);
        (0..2).for_each(|index| cluster.launch(index));
        (0..2).for_each(|index| check_waits(&cluster, index, "Waiting for server 3"));
        let status = run(&cluster, 0, &["status", "--cluster"]).text();
        assert!(
            status.contains("Waiting for server 3") && status.contains("accept-loss` on server 2"),
            "{status}"
        );
        cluster.kill(1);
        cluster.launch(1);
        check_waits(&cluster, 1, "Waiting for server 3");
        cluster.launch(2);
        check_all_have(&cluster, 35);
        cluster.kill(2);
        check_all_have(&cluster, 35);
    }
}

#[test]
#[ignore = "slow"]
fn accept_loss_ends_the_wait() {
    for fault in FAULTS {
        let mut cluster = with_lagging_first(Kind::Zkfast, &[]);
        fault(&cluster, 1);
        (0..2).for_each(|index| cluster.launch(index));
        check_waits(&cluster, 1, "Start server 3. To continue without those writes");
        run(&cluster, 0, &["members", "accept-loss"]).fails(1, "is not recovering");
        run(&cluster, 1, &["members", "accept-loss"]).ok();
        check_all_have(&cluster, 10);
        cluster.kill(1);
        cluster.launch(1);
        check_all_have(&cluster, 10);
        cluster.launch(2);
        cluster.server(2).await_log(&["not following server"]);
        await_that("the divergence is recorded", || dirs(&cluster, 2).snapshots.join("diverged").exists());
        run(&cluster, 2, &["members", "accept-loss"]).fails(1, "Diverged members");
    }
}

/// Danger: the operator follows the advice, and expects to lose only the latest writes.
#[test]
fn wait_warns_if_consent_would_leave_an_empty_tree() {
    let mut cluster = with_lagging_first(Kind::Zkfast, &[]);
    wipe(&cluster, 0);
    damage_newest_log(&cluster, 1);
    (0..2).for_each(|index| cluster.launch(index));
    (0..2).for_each(|index| check_waits(&cluster, index, "To continue with an EMPTY tree"));
    run(&cluster, 0, &["members", "accept-loss"]).ok();
    check_all_have(&cluster, 0);
}

/// Danger: a restore script cannot end the wait that it causes; or the new history reuses the zxids of the old one.
#[test]
fn one_accept_loss_ends_the_wait_after_a_scripted_restore() {
    for is_running in [false, true] {
        let mut cluster = with_lagging_first(Kind::Zkfast, &[]);
        cluster.launch(0);
        cluster.launch(1);
        check_all_have(&cluster, 35);
        (0..2).for_each(|index| cluster.stop(index));
        let snapshot = dirs(&cluster, 0).snapshots().expect("snapshots").remove(0).path;
        let bytes = fs::read(&snapshot).expect("a snapshot");
        for dirs in [0, 1, 2].map(|index| dirs(&cluster, index)) {
            for file in dirs.logs().expect("logs").into_iter().chain(dirs.snapshots().expect("snapshots")) {
                fs::remove_file(file.path).expect("a file");
            }
            fs::write(dirs.snapshots.join(snapshot.file_name().expect("a name")), &bytes).expect("room");
        }
        assert!(is_running || run(&cluster, 0, &["members", "accept-loss"]).code == 0);
        (0..2).for_each(|index| cluster.launch(index));
        if is_running {
            cluster.launch(2);
            check_waits(&cluster, 0, "No intact server has all writes");
            run(&cluster, 0, &["members", "accept-loss"]).ok();
        }
        check_all_have(&cluster, 0);
        assert!(current_epoch(&cluster, 1) > 1000);
    }
}

/// Danger: a forgotten consent on a stopped server gives up writes that the others acknowledge afterwards.
#[test]
fn accept_loss_does_not_cover_later_writes() {
    let mut cluster = with_lagging_first(Kind::Zkfast, &[]);
    run(&cluster, 0, &["members", "accept-loss"]).ok();
    cluster.join_all(1..3);
    write(&cluster, 5);
    (1..3).for_each(|index| cluster.stop(index));
    (1..3).for_each(|index| lose_newest_log(&cluster, index));
    (0..3).for_each(|index| cluster.launch(index));
    check_waits(&cluster, 1, "No intact server has all writes");
}

fn current_epoch(cluster: &Cluster, index: usize) -> i64 {
    let text = fs::read_to_string(dirs(cluster, index).snapshots.join("currentEpoch")).expect("a file");
    text.trim().parse().expect("a number")
}

/// Danger: Apache's leader continues with an epoch that the absent server has used.
#[test]
#[ignore = "needs java"]
fn consent_on_a_wiped_server_moves_apaches_epoch_ahead() {
    let mut cluster = with_lagging_first(Kind::Apache, &[]);
    wipe(&cluster, 1);
    run(&cluster, 1, &["members", "accept-loss"]).ok();
    (0..2).for_each(|index| cluster.launch(index));
    check_all_have(&cluster, 10);
    assert!(current_epoch(&cluster, 0) > 1000);
}

/// Danger: the files of a member that was recovering, or had consent, when it was upgraded from 3d87877.
#[test]
fn released_member_states_keep_their_meaning() {
    let mut cluster = with_lagging_first(Kind::Zkfast, &[]);
    let path = dirs(&cluster, 1).snapshots.join("memberState");
    fs::write(&path, "lost 0 0 0 0\n").expect("room");
    (0..2).for_each(|index| cluster.launch(index));
    check_waits(&cluster, 1, "Waiting for server 3");
    cluster.stop(1);
    fs::write(&path, "lost 0 0 0 0\nloss accepted\n").expect("room");
    cluster.launch(1);
    check_all_have(&cluster, 35);
}

/// Danger: the wrong member leads, the empty one copies it, and the two outvote the last intact copy.
#[test]
fn wrong_member_and_empty_member_are_refilled_by_the_intact_one() {
    let mut cluster = Cluster::start(&[Kind::Zkfast; 3], shape(&[]));
    write(&cluster, 10);
    (0..3).for_each(|index| cluster.kill(index));
    wipe(&cluster, 1);
    falsify_snapshot(&cluster, 2);
    (1..3).for_each(|index| cluster.launch(index));
    check_waits(&cluster, 2, "Waiting for server 1");
    cluster.launch(0);
    check_all_have(&cluster, 10);
}

/// Danger: the only intact member leads, although the damaged ones show that it lacks writes.
#[test]
fn lagging_member_does_not_refill_two_damaged_ones() {
    let mut cluster = with_lagging_first(Kind::Zkfast, &[]);
    (1..3).for_each(|index| damage_newest_log(&cluster, index));
    (0..3).for_each(|index| cluster.launch(index));
    check_waits(&cluster, 0, "No intact server has all writes");
    // The files are still in place, and an operator restores one.
    cluster.stop(1);
    damage_newest_log(&cluster, 1);
    cluster.launch(1);
    check_all_have(&cluster, 35);
}

/// Danger: data whose digests never matched keeps a whole ensemble down, although Apache serves it.
#[test]
fn members_that_all_contradict_their_logs_serve() {
    let mut cluster = Cluster::start(&[Kind::Zkfast; 3], shape(&[]));
    write(&cluster, 10);
    (0..3).for_each(|index| cluster.kill(index));
    (0..3).for_each(|index| falsify_snapshot(&cluster, index));
    (0..3).for_each(|index| cluster.launch(index));
    check_all_have(&cluster, 9);
}

/// Danger: the small files that a script leaves behind keep a reset ensemble down.
#[test]
fn ensemble_without_snapshots_and_logs_starts_empty() {
    let mut cluster = with_lagging_first(Kind::Zkfast, &[]);
    for index in 0..3 {
        let dirs = dirs(&cluster, index);
        for file in dirs.logs().expect("logs").into_iter().chain(dirs.snapshots().expect("snapshots")) {
            fs::remove_file(file.path).expect("a file");
        }
        cluster.launch(index);
    }
    check_all_have(&cluster, 0);
}

#[test]
fn short_log_counts_without_force_sync() {
    let mut cluster = with_lagging_first(Kind::Zkfast, &["forceSync=no"]);
    lose_newest_log(&cluster, 1);
    (0..2).for_each(|index| cluster.launch(index));
    check_all_have(&cluster, 10);
}

#[test]
fn damaged_member_refuses_to_start_without_auto_repair() {
    let mut cluster = with_lagging_first(Kind::Zkfast, &["autoRepair=false"]);
    damage_newest_log(&cluster, 1);
    cluster.launch(1);
    assert_eq!(cluster.await_end(1).code(), Some(1));
    assert!(cluster.log_text(1).contains("is damaged at byte"));
}

/// Danger: both histories have epoch 1, so the first is continued by a DIFF of the second, and then "repaired".
#[test]
fn history_with_the_same_zxids_is_not_continued() {
    // As many transactions as the joining member; more; and more, from the files of a restarted leader.
    for (count, is_restarted) in [(20, false), (50, false), (50, true)] {
        let mut cluster = Cluster::new(&[Kind::Zkfast; 3], shape(&["standaloneEnabled=false"]));
        cluster.launch_knowing(0, &[0]);
        write(&cluster, 20);
        cluster.stop(0);
        cluster.join_all(1..3);
        write(&cluster, count);
        if is_restarted {
            (1..3).for_each(|index| cluster.kill(index));
            cluster.join_all(1..3);
        }
        cluster.launch(0);
        await_that("the member refuses", || {
            assert_eq!(cluster.mode(0), None, "it has joined");
            cluster.log_text(0).contains("has another transaction under the zxid")
        });
        (0..3).for_each(|index| cluster.stop(index));
        (1..3).for_each(|index| wipe(&cluster, index));
        fs::remove_file(dirs(&cluster, 0).snapshots.join("diverged")).expect("the record of the divergence");
        cluster.launch(0);
        cluster.server(0).await_log(&["looking for a leader"]);
        (1..3).for_each(|index| cluster.launch(index));
        check_all_have(&cluster, 20);
    }
}

/// As with `emptyDir` volumes, and pods that start one after another.
#[test]
#[ignore = "needs java"]
fn rolling_restart_without_disks_keeps_the_data() {
    for first in [Kind::Zkfast, Kind::Apache] {
        let mut cluster = Cluster::new(&[first, Kind::Zkfast, Kind::Zkfast], shape(&[]));
        cluster.join_all(0..2);
        write(&cluster, 10);
        cluster.launch(2);
        for index in [2, 1, 0, 1] {
            check_all_have(&cluster, 10);
            cluster.stop(index);
            wipe(&cluster, index);
            cluster.launch(index);
        }
        check_all_have(&cluster, 10);
    }
}

#[test]
#[ignore = "needs java"]
fn empty_members_wait_beside_apache_and_are_refilled_by_it() {
    let mut cluster = with_lagging_first(Kind::Apache, &[]);
    (1..3).for_each(|index| wipe(&cluster, index));
    (0..2).for_each(|index| cluster.launch(index));
    check_waits(&cluster, 1, "Waiting for server 3");
    cluster.launch(2);
    check_all_have(&cluster, 10);
}

/// Danger: the command that the log names succeeds, and no leader appears.
#[test]
fn accept_loss_unites_hosts_that_ran_standalone() {
    let mut cluster = Cluster::new(&[Kind::Zkfast; 3], shape(&[]));
    for index in 0..3 {
        fs::create_dir_all(cluster.home(index)).expect("a directory");
        let server = Server::start(Kind::Zkfast, cluster.home(index), &Settings::default());
        server.client(LONG_SESSION_MS).create(&format!("/of-{index}"), b"", 0).expect("a znode");
        server.stop();
    }
    (0..3).for_each(|index| cluster.launch(index));
    let named = support::await_ok("a server offers to give up its data", || {
        let advice =
            |index| format!("this server's data, run `zkfast members accept-loss` on server {}", index + 1);
        (0..3).find(|index| cluster.log_text(*index).contains(&advice(*index))).ok_or(())
    });
    script::follow_advice(&cluster.log_text(named)).ok();
    cluster.await_modes("that server has a leader", |modes| modes[named].is_some());
    let mut client = cluster.server(named).client(LONG_SESSION_MS);
    assert_eq!(client.children("/", false).expect("a list").0.len(), 2);
    assert_eq!(client.exists(&format!("/of-{named}"), false).err(), Some(-101));
    cluster.server(named).await_log(&["before the repair are kept"]);
}

#[test]
fn advice_leads_to_an_empty_tree_if_all_snapshots_are_damaged() {
    let mut cluster = Cluster::start(&[Kind::Zkfast; 3], shape(&[]));
    write(&cluster, 3);
    for index in 0..3 {
        cluster.stop(index);
        dirs(&cluster, index)
            .snapshots()
            .expect("snapshots")
            .iter()
            .for_each(|file| flip_bit(&file.path, 40));
    }
    (0..3).for_each(|index| cluster.launch(index));
    cluster.server(0).await_log(&["EMPTY tree, stop this server, move its version-2 directories aside"]);
    assert!(!cluster.log_text(0).contains("accept-loss"));
    cluster.stop(0);
    wipe(&cluster, 0);
    cluster.launch(0);
    check_waits(
        &cluster,
        0,
        "EMPTY tree, run `zkfast members accept-loss` on server 1 or server 2 or server 3",
    );
    run(&cluster, 0, &["members", "accept-loss"]).ok();
    check_all_have(&cluster, 0);
}
