//! A cleanup job empties the data directories of running members.

use crate::{LONG_SESSION_MS, recovery::catch_up::same_state};
use std::fs;
use support::{
    Kind, await_ok, await_that,
    cluster::{Cluster, Shape},
};
use zkfast_wire::ErrorCode;

/// Danger: the job runs on all hosts at once, so no member is left from which the others could copy the data.
#[test]
fn members_recreate_their_files_and_survive_a_kill() {
    const NAMES: [&str; 4] = ["acceptedEpoch", "currentEpoch", "memberLines", "zkfast.origin"];
    let mut cluster = Cluster::start(&[Kind::Zkfast; 3], Shape::default());
    let mut client = cluster.server(cluster.leader()).client(LONG_SESSION_MS);
    client.create("/kept", b"value", 0).expect("a node");
    client.close();
    same_state(&cluster);
    let directories = [0, 1, 2].map(|index| cluster.data_dir(index).join("version-2"));
    let contents =
        || directories.each_ref().map(|path| NAMES.map(|name| fs::read(path.join(name)).expect(name)));
    let before = contents();
    for (index, directory) in directories.iter().enumerate() {
        // Frozen, so that one check finds all of the damage.
        cluster.server(index).freeze(true);
        for file in fs::read_dir(directory).expect("version-2").flatten() {
            fs::remove_file(file.path()).expect("a file");
        }
        cluster.server(index).freeze(false);
    }
    for index in 0..3 {
        cluster.server(index).await_log(&["a restart needs is missing"]);
        for name in NAMES {
            cluster.server(index).await_log(&[name, "recreated"]);
        }
    }
    assert_eq!(contents(), before);
    (0..3).for_each(|index| cluster.kill(index));
    cluster.join_all(0..3);
    for index in 0..3 {
        let (data, _) = cluster.server(index).client(LONG_SESSION_MS).get("/kept", false).expect("the node");
        assert_eq!(data.as_deref(), Some(&b"value"[..]));
    }
}

/// Danger: a package's script deletes `dataDir` on one host after the other. The first stops a healthy
/// quorum, or after the second the ensemble acknowledges writes that only one disk has.
#[test]
fn writes_are_refused_while_a_majority_has_no_data_directory() {
    let mut cluster = Cluster::start(&[Kind::Zkfast; 3], Shape::default());
    let leader = cluster.leader();
    let followers = [1, 2].map(|step| (leader + step) % 3);
    let mut client = cluster.server(leader).client(LONG_SESSION_MS);
    client.create("/before", b"", 0).expect("a node");
    let delete = |index| {
        await_ok("the directory is deleted", || fs::remove_dir_all(cluster.data_dir(index)));
        cluster.server(index).await_log(&["were deleted, and cannot be recreated"]);
    };
    delete(followers[0]);
    client.create("/with-quorum", b"", 0).expect("a node");
    delete(followers[1]);
    await_that("writes are refused", || client.set("/", b"", -1).err() == Some(ErrorCode::SYSTEM_ERROR.0));

    for index in followers {
        fs::create_dir(cluster.data_dir(index)).expect("a directory");
        cluster.server(index).await_log(&["are replaced: writes are accepted"]);
        cluster.server(index).await_log(&["currentEpoch", "recreated"]);
    }
    await_ok("writes are accepted", || client.create("/after", b"", 0));
    same_state(&cluster);
    (0..3).for_each(|index| cluster.kill(index));
    cluster.join_all(followers);
    let mut client = cluster.server(cluster.leader()).client(LONG_SESSION_MS);
    for path in ["/before", "/with-quorum", "/after"] {
        client.exists(path, false).expect(path);
    }
}
