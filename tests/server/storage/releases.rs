//! Data directories of zkfast's earlier releases: every archive in `tests/golden/zkfast-*` is opened, and
//! compared with what that release served.

use super::golden::{expect_tree_of, expected_nodes, golden, node_json, opened};
use serde_json::{Map, Value};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use support::{
    Kind, Server, Settings,
    cluster::{Cluster, Shape},
    script, tree,
};
use zkfast_storage::{
    DataDirs,
    epochs::{self, EpochFile},
    member_lines, needed_log, origin, proven, session_log,
};
use zkfast_tree::Tree;
use zkfast_wire::Zxid;

const LINES: [&str; 2] = ["extendedTypesEnabled=true", "skipACL=yes"];

fn entries(directory: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

fn name(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

/// The archives whose names begin with `prefix`.
fn archives(prefix: &str) -> Vec<PathBuf> {
    let releases = entries(&golden("")).into_iter().filter(|path| name(path).starts_with("zkfast-"));
    let mut archives: Vec<_> = releases.flat_map(|release| entries(&release)).collect();
    archives.retain(|path| name(path).starts_with(prefix));
    assert!(!archives.is_empty());
    archives
}

/// Creates `data` and `expected.json` in `home`.
pub(super) fn unpack(archive: &Path, home: &Path) {
    println!("{}", archive.display());
    fs::create_dir_all(home).unwrap();
    let mut tar = Command::new("tar");
    tar.args(["--strip-components=1", "--no-same-owner", "-xzf"]).arg(archive);
    script::transcript(tar.current_dir(home));
}

/// Reads the files beside the logs and snapshots. Most readers take an invalid file for a missing one, so a
/// server that starts proves nothing about them.
fn expect_small_files(data: &Path, tree: &Tree) {
    let dirs = DataDirs::new(data, None);
    let (directory, last) = (&dirs.snapshots, tree.last_applied());
    let epoch = |file| epochs::read(directory, file).unwrap();
    for path in [entries(data), entries(directory)].concat() {
        match name(&path) {
            "acceptedEpoch" => assert_eq!(epoch(EpochFile::Accepted), Some(last.epoch())),
            "currentEpoch" => assert_eq!(epoch(EpochFile::Current), Some(last.epoch())),
            "committedZxid" if tree.members().is_none() => assert_eq!(proven::read(directory), proven::ALL),
            "committedZxid" => assert!((Zxid(1)..=last).contains(&proven::read(directory))),
            "memberLines" => assert_eq!(member_lines::read(directory).unwrap(), tree.members().unwrap()),
            "neededLog" => assert_eq!(needed_log::read(directory), dirs.logs().unwrap().last().unwrap().zxid),
            "zkfast.origin" => assert!(origin::is_created_here(&dirs).unwrap()),
            "zkfast_sessions.log" => {
                let clients = session_log::read(&path, &|_| true).unwrap();
                assert_eq!(clients.len(), fs::read_to_string(&path).unwrap().lines().count());
                assert!(clients.iter().any(|client| tree.sessions().contains(client.session)));
            }
            "version-2" | "myid" | "zkfast.lock" => {}
            other => {
                let is_history =
                    ["log.", "snapshot.", "prepared-"].iter().any(|kind| other.starts_with(kind));
                assert!(is_history, "add a check for the file {other}");
            }
        }
    }
}

/// Danger: after an upgrade a server refuses what the one before left when it was killed, or cuts it short.
#[test]
fn directories_of_earlier_releases_open_as_their_clients_saw_them() {
    for archive in archives("") {
        let home = support::directory();
        unpack(&archive, home.path());
        let data = home.path().join("data");
        let dirs = DataDirs::new(&data, None);
        // From each snapshot, so that every log is read. A member's first one lacks its configuration, which
        // no log has.
        let snapshots = dirs.snapshots().unwrap().split_off(data.join("myid").exists().into());
        assert!(!snapshots.is_empty());
        for newest in snapshots.iter().rev() {
            let recovered = opened(&dirs);
            assert!(recovered.skipped.is_empty() && recovered.replayed.repairs.is_empty());
            assert!(recovered.replayed.records > 0);
            assert_eq!(recovered.tree.digest_mismatches(), (0, None));
            expect_tree_of(&recovered.tree, home.path());
            expect_small_files(&data, &recovered.tree);
            fs::remove_file(&newest.path).unwrap();
        }
    }
}

/// Compares all that outlasts a restart, and writes once. The old sessions may expire at any moment, and the
/// members have other ports now.
fn expect_served(server: &Server, home: &Path) {
    let mut expected = expected_nodes(home);
    let mut client = server.client(30_000);
    // An expiry would change the tree while it is read, so the ephemerals are deleted first.
    let ephemerals = expected.iter().filter(|(_, node)| node["ephemeralOwner"] != 0);
    let ephemerals: Vec<String> = ephemerals.map(|(path, _)| path.clone()).collect();
    for path in &ephemerals {
        let _ = client.delete(path, -1);
        expected.remove(path);
    }
    let nodes = tree::read(&mut client, "/").into_iter();
    let mut served: Map<String, Value> =
        nodes.map(|(path, node)| (path, node_json(node.data.as_deref(), &node.acl, &node.stat))).collect();
    for nodes in [&mut expected, &mut served] {
        nodes["/zookeeper/config"].take();
        for path in &ephemerals {
            let parent = Path::new(path).parent().unwrap().to_str().unwrap();
            for field in ["cversion", "pzxid", "numChildren"] {
                nodes[parent][field].take();
            }
        }
    }
    assert_eq!(served.len(), expected.len());
    for (path, node) in &expected {
        assert_eq!(served.get(path), Some(node), "{path}");
    }
    client.create("/after-upgrade", b"", 0).expect("a write");
}

/// Danger: recovery reads an old directory, but another check of the startup refuses it.
#[test]
fn standalone_server_serves_the_data_of_each_release() {
    for archive in archives("standalone") {
        let home = support::directory();
        unpack(&archive, home.path());
        expect_served(&Server::start(Kind::Zkfast, home.path(), &Settings::with(&LINES)), home.path());
    }
}

/// Danger: members take their old files for damaged ones and do not vote. Two of three run, so both must.
#[test]
fn ensemble_serves_the_data_of_each_release() {
    for archive in archives("member") {
        let mut cluster = Cluster::new(&[Kind::Zkfast; 3], Shape::with(&LINES));
        for index in 0..2 {
            unpack(&archive, cluster.home(index));
        }
        cluster.join_all(0..2);
        expect_served(cluster.server(0), cluster.home(0));
    }
}
