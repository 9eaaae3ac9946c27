//! Servers whose disks were lost, while another one still has all that there was.

use crate::{LONG_SESSION_MS, recovery::catch_up::same_state};
use std::fs;
use support::{
    Kind,
    cluster::{Cluster, Shape},
};

const KEPT: usize = 20;

/// An ensemble of three in its third epoch or later, with nodes in it, that has stopped.
fn with_data() -> Cluster {
    let mut cluster = Cluster::start(&[Kind::under_test(); 3], Shape::default());
    for _ in 0..2 {
        (0..3).for_each(|index| cluster.stop(index));
        cluster.join_all(0..3);
    }
    let mut client = cluster.server(cluster.leader()).client(LONG_SESSION_MS);
    for number in 0..KEPT {
        client.create(&format!("/kept-{number}"), b"there", 0).expect("a node");
    }
    client.close();
    same_state(&cluster);
    (0..3).for_each(|index| cluster.stop(index));
    cluster
}

fn lose_disk(cluster: &Cluster, index: usize) {
    fs::remove_dir_all(cluster.data_dir(index)).expect("a directory");
}

/// How many nodes this server has whose names begin so.
fn count(cluster: &Cluster, index: usize, prefix: &str) -> usize {
    let mut client = cluster.server(index).client(LONG_SESSION_MS);
    client.sync("/");
    let (children, _) = client.children("/", false).expect("the root");
    client.close();
    children.iter().filter(|name| name.starts_with(prefix)).count()
}

/// The third server came last, and stays out.
fn await_refusal(cluster: &Cluster) {
    if cluster.kind(2) == Kind::Zkfast {
        cluster.server(2).await_log(&["not following server", "which side is right"]);
    } else {
        cluster.server(2).await_log(&["is less than accepted epoch"]);
    }
    assert_eq!(cluster.mode(2), None, "it serves nobody");
}

/// The operator decides that the third server's data is right.
fn choose_third(cluster: &mut Cluster) {
    if cluster.kind(2) == Kind::Zkfast {
        fs::remove_file(cluster.data_dir(2).join("version-2/diverged"))
            .expect("the record of the divergence");
    }
    cluster.launch(2);
    cluster.launch(0);
    cluster.await_modes("contact", |modes| {
        modes[0].is_some() || cluster.log_text(0).contains("Waiting for server 2")
    });
    cluster.join(1);
}

/// Danger: two of three servers lose their disks and elect one another; the third, which has everything, comes last, and is
/// told to cut its log behind nothing: the last copy of the data is gone.
#[test]
fn last_copy_of_the_data_is_not_truncated() {
    let mut cluster = with_data();
    for index in 0..2 {
        lose_disk(&cluster, index);
        cluster.launch(index);
    }
    let leader = cluster.leader();
    cluster.launch(2);
    await_refusal(&cluster);
    assert_eq!(cluster.leader(), leader, "it costs the others nothing");
    // What its log line tells an operator to do.
    for index in 0..2 {
        cluster.stop(index);
        lose_disk(&cluster, index);
    }
    cluster.stop(2);
    choose_third(&mut cluster);
    for index in 0..3 {
        assert_eq!(count(&cluster, index, "kept-"), KEPT, "on server {}", index + 1);
    }
    same_state(&cluster);
}

/// The same, where those that started over have taken writes, and go through more epochs than there were before. Danger: one
/// history eats the other without a word, whichever is longer by then.
#[test]
fn diverged_histories_are_both_preserved() {
    let mut cluster = with_data();
    for index in 0..2 {
        lose_disk(&cluster, index);
        cluster.launch(index);
    }
    let mut client = cluster.server(cluster.leader()).client(LONG_SESSION_MS);
    for number in 0..5 {
        client.create(&format!("/new-{number}"), b"there", 0).expect("a node");
    }
    client.close();
    for _ in 0..5 {
        (0..2).for_each(|index| cluster.stop(index));
        (0..2).for_each(|index| cluster.launch(index));
        cluster.leader();
        let mut client = cluster.server(cluster.leader()).client(LONG_SESSION_MS);
        client.create("/new-epoch-", b"", 2).expect("a node");
        client.close();
    }
    cluster.launch(2);
    if cluster.kind(2) == Kind::Zkfast {
        await_refusal(&cluster);
        assert_eq!(cluster.mode(2), None, "it serves nobody");
    }
    for index in 0..2 {
        assert_eq!(count(&cluster, index, "new-"), 10, "on server {}", index + 1);
    }
    // The one with the old data, and servers with nothing to lose.
    cluster.stop(0);
    cluster.stop(1);
    cluster.stop(2);
    (0..2).for_each(|index| lose_disk(&cluster, index));
    choose_third(&mut cluster);
    for index in [0, 2] {
        assert_eq!(count(&cluster, index, "kept-"), KEPT, "on server {}", index + 1);
    }
}

/// The same in the first epoch, with a directory that does not say what is committed: Apache's, or one of format 1.
#[test]
fn directory_without_proven_zxid_is_not_emptied() {
    let mut cluster = Cluster::start(&[Kind::Zkfast; 3], Shape::default());
    cluster.server(2).client(LONG_SESSION_MS).create("/kept", b"there", 0).expect("a node");
    (0..3).rev().for_each(|index| cluster.stop(index));
    fs::remove_file(cluster.data_dir(2).join("version-2/committedZxid")).expect("a file");
    for index in 0..2 {
        lose_disk(&cluster, index);
        cluster.launch(index);
    }
    cluster.leader();
    cluster.launch(2);
    await_refusal(&cluster);
}
