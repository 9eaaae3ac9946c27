//! Directories written by Apache ZooKeeper 3.9.5, opened and compared with what that server showed.

use super::naive_snapshot;
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};
use support::naive_log;
use tempfile::TempDir;
use zkfast_storage::{
    compression::Compression,
    data_dirs::DataDirs,
    recovery::{Recovered, RecoveryOptions, recover},
    snapshot::{self, SnapshotFile, SnapshotOptions},
};
use zkfast_tree::{Tree, TreeConfig};
use zkfast_wire::{Acl, OpCode, SessionId, Stat, Txn, Zxid, txn::TxnDigest};

const DIRECTORIES: [&str; 2] = ["apache-3.9.5-plain", "apache-3.9.5-snappy"];

pub fn golden(name: &str) -> PathBuf {
    support::repository().join("tests/golden").join(name)
}

/// A copy to work on.
pub fn copy(name: &str) -> (TempDir, DataDirs) {
    let root = tempfile::tempdir().unwrap();
    let dirs = DataDirs::new(root.path(), None);
    dirs.prepare(true).unwrap();
    for entry in fs::read_dir(golden(name).join("version-2")).unwrap() {
        let entry = entry.unwrap();
        let target = dirs.logs.join(entry.file_name());
        fs::write(target, fs::read(entry.path()).unwrap()).unwrap();
    }
    (root, dirs)
}

pub fn config() -> TreeConfig {
    TreeConfig { hash_seed: 7, extended_types: true, has_digests: true, ..TreeConfig::default() }
}

pub fn opened(dirs: &DataDirs) -> Recovered {
    recover(dirs, &config(), &RecoveryOptions::default()).unwrap()
}

fn base64(bytes: &[u8]) -> String {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut out = String::new();
    for chunk in bytes.chunks(3) {
        let word =
            chunk.iter().fold(0u32, |word, &byte| word << 8 | u32::from(byte)) << (8 * (3 - chunk.len()));
        for place in 0..4 {
            let letter = LETTERS[(word >> (18 - 6 * place)) as usize & 63] as char;
            out.push(if place <= chunk.len() { letter } else { '=' });
        }
    }
    out
}

/// Every znode, data, ACL and Stat.
fn expect_tree(tree: &Tree, name: &str) {
    expect_tree_of(tree, &golden(name));
}

/// The znodes in the `expected.json` of a directory, by path.
pub fn expected_nodes(directory: &Path) -> serde_json::Map<String, serde_json::Value> {
    serde_json::from_slice(&fs::read(directory.join("expected.json")).unwrap()).unwrap()
}

/// A znode in the form of `expected.json`.
pub fn node_json(data: Option<&[u8]>, acl: &[Acl<'_>], stat: &Stat) -> serde_json::Value {
    let acl: Vec<_> =
        acl.iter().map(|acl| serde_json::json!([acl.perms.0, acl.id.scheme, acl.id.id])).collect();
    serde_json::json!({
        "data": data.map(base64),
        "acl": acl,
        "czxid": stat.czxid.0,
        "mzxid": stat.mzxid.0,
        "pzxid": stat.pzxid.0,
        "ctime": stat.ctime_ms,
        "mtime": stat.mtime_ms,
        "version": stat.version,
        "cversion": stat.cversion,
        "aversion": stat.aversion,
        "ephemeralOwner": stat.ephemeral_owner.0,
        "dataLength": stat.data_length,
        "numChildren": stat.num_children,
    })
}

pub fn expect_tree_of(tree: &Tree, directory: &Path) {
    let expected = expected_nodes(directory);
    assert!(expected.len() > 250);
    for (path, expected) in &expected {
        let node = tree.node(path).unwrap_or_else(|| panic!("{path} is missing"));
        let number = |field: &str| expected[field].as_i64().unwrap();
        // The statistics of quotas among them: whoever loads the files counts (T40, T41).
        assert_eq!(&node_json(node.data(), node.acl(), &node.stat()), expected, "{path}");
        if number("ephemeralOwner") != 0 {
            let owner = SessionId(number("ephemeralOwner"));
            assert!(tree.sessions().contains(owner), "the session of {path}");
            assert!(tree.ephemerals_of(owner).any(|owned| owned == path));
        }
    }
    // T4: the root is counted under two names.
    assert_eq!(tree.node_count(), expected.len() + 1);
}

/// P29, P15: the newest snapshot and the logs behind it.
#[test]
fn apaches_directories_open_as_its_clients_saw_them() {
    for name in DIRECTORIES {
        let (_root, dirs) = copy(name);
        let recovered = opened(&dirs);
        assert!(recovered.skipped.is_empty() && recovered.replayed.repairs.is_empty());
        assert!(recovered.snapshot.is_some() && recovered.replayed.records > 0);
        expect_tree(&recovered.tree, name);
    }
}

/// P14, P30: replay over an older, fuzzy snapshot must come to the same tree.
#[test]
fn every_older_snapshot_with_more_log_leads_to_the_same_tree() {
    for name in DIRECTORIES {
        let (_root, dirs) = copy(name);
        let mut snapshots = dirs.snapshots().unwrap();
        let mut records = 0;
        while let Some(newest) = snapshots.pop() {
            let recovered = opened(&dirs);
            assert_eq!(recovered.snapshot.unwrap().path, newest.path);
            assert!(recovered.replayed.records > records);
            records = recovered.replayed.records;
            // P34: each of Apache's transactions carries the digest that Apache's tree had then, and so do its snapshots.
            assert_eq!(recovered.tree.digest_mismatches(), (0, None));
            assert_eq!(recovered.tree.digest(), recovered.tree.recounted_digest());
            expect_tree(&recovered.tree, name);
            fs::remove_file(newest.path).unwrap();
        }
    }
}

/// P3, P28. What is written here must be complete for every reader: ours, a naive one, and each compression.
#[test]
fn a_snapshot_of_apaches_tree_reads_back_the_same() {
    for compression in [Compression::Plain, Compression::Gzip, Compression::Snappy] {
        let name = DIRECTORIES[0];
        let (_root, dirs) = copy(name);
        let mut recovered = opened(&dirs);
        let options = SnapshotOptions { compression, ..SnapshotOptions::default() };
        let written = snapshot::write(recovered.tree.snapshot(), &dirs, options, None).unwrap();
        assert_eq!(written.zxid, recovered.last);
        assert!(written.path.to_str().unwrap().ends_with(&format!(
            "snapshot.{:x}{}",
            recovered.last.0,
            compression.suffix()
        )));
        let tree = SnapshotFile::open(&written.path).unwrap().load(config(), written.zxid).unwrap();
        expect_tree(&tree, name);
        let again = opened(&dirs);
        assert_eq!((again.snapshot.unwrap().zxid, again.replayed.records), (written.zxid, 0));
        expect_tree(&again.tree, name);
        // P27: whoever was killed while writing it leaves the one before, and the logs.
        let whole = fs::read(&written.path).unwrap();
        for cut in [0, 1, 9, 30, whole.len() / 2, whole.len() - 1] {
            fs::write(&written.path, &whole[..cut]).unwrap();
            let recovered = opened(&dirs);
            let skipped: Vec<_> = recovered.skipped.iter().map(|skipped| &skipped.path).collect();
            assert_eq!(skipped, [&written.path], "{compression:?} cut at {cut}");
            expect_tree(&recovered.tree, name);
        }
    }
}

/// Our snapshot of Apache's snapshot holds, byte by byte, the nodes, lists and stats (J11) of Apache's file. A naive reader
/// takes both for a header and four parts (P19): sessions, lists, nodes and their end (P20-P23), and what seals them (P24).
#[test]
fn snapshot_equals_apaches_file_node_by_node() {
    let (_root, dirs) = copy(DIRECTORIES[0]);
    for file in dirs.snapshots().unwrap() {
        let theirs = naive_snapshot::read(&file.path);
        let mut tree = SnapshotFile::open(&file.path).unwrap().load(config(), file.zxid).unwrap();
        let target = tempfile::tempdir().unwrap();
        let dirs = DataDirs::new(target.path(), None);
        dirs.prepare(true).unwrap();
        let options = SnapshotOptions { has_digest: true, ..SnapshotOptions::default() };
        let written = snapshot::write(tree.snapshot(), &dirs, options, None).unwrap();
        assert_eq!(written.path.file_name(), file.path.file_name());
        assert_eq!(written.bytes, fs::metadata(&written.path).unwrap().len());
        let ours = naive_snapshot::read(&written.path);
        assert_eq!(ours.sessions, theirs.sessions);
        for (path, node) in &theirs.nodes {
            let mut expected = node.clone();
            // Apache numbers the open list like any other when a client sent it.
            if expected.acl == Some(vec![(31, "world".into(), "anyone".into())]) {
                expected.acl = None;
            }
            let found = &ours.nodes[path];
            assert_eq!(
                (&found.data, &found.acl, &found.stat),
                (&expected.data, &expected.acl, &expected.stat),
                "{path}"
            );
        }
        assert_eq!(ours.nodes.len(), theirs.nodes.len());
        // P33: the digest of the same nodes, if nothing was changing while Apache wrote. A tree that never saw a
        // transaction has digest 0 there.
        if let (Some(ours), Some(theirs)) = (ours.digest, theirs.digest) {
            assert!(
                theirs.0 != file.zxid.0 || theirs.0 == 0 || ours == theirs,
                "digest at {}: {ours:?} {theirs:?}",
                file.zxid
            );
        }
    }
}

/// P7, P17: header, body of each type, and the digest of the tree behind it. Danger: a codec that agrees with itself alone.
#[test]
fn apache_transactions_round_trip() {
    for name in DIRECTORIES {
        let mut kinds = BTreeSet::new();
        for record in naive_log::read_all(&golden(name).join("version-2")) {
            let (header, txn, digest) = Txn::decode_record(&record.transaction).unwrap();
            assert_eq!(header.zxid.0, record.zxid);
            let mut again = Vec::new();
            txn.encode_record(&header, &mut again);
            // What changes nothing has none.
            assert_eq!(digest.is_none(), header.kind == OpCode::Error, "{header:?}");
            if let Some(TxnDigest { version, digest }) = digest {
                again.extend_from_slice(&version.to_be_bytes());
                again.extend_from_slice(&digest.to_be_bytes());
                assert_eq!(version, 2);
            }
            assert_eq!(again, record.transaction, "{header:?}");
            kinds.insert(header.kind.to_i32());
            if let Txn::Multi(parts) = txn {
                kinds.extend(parts.iter().map(|part| part.kind().to_i32()));
            }
        }
        // All that the server was asked for: create2 has create's body, deleteContainer delete's.
        let expected = [-11, -10, -1, 1, 2, 5, 7, 13, 14, 19, 21];
        assert_eq!(kinds, expected.into(), "{name}");
    }
}

/// P25, P26: behind the nodes may stand a digest, a last zxid, both or none; the file's name counts. Danger: the snapshot of
/// a server with other settings is taken for a damaged one, or one zxid for another.
#[test]
fn a_snapshot_may_end_in_every_way_that_apache_knows() {
    let (_root, dirs) = copy(DIRECTORIES[0]);
    for file in dirs.snapshots().unwrap() {
        assert!(naive_snapshot::read(&file.path).last_zxid.is_some(), "Apache 3.9.5 writes it");
    }
    let mut recovered = opened(&dirs);
    let options = SnapshotOptions { has_digest: false, ..SnapshotOptions::default() };
    let written = snapshot::write(recovered.tree.snapshot(), &dirs, options, None).unwrap();
    let bare = fs::read(&written.path).unwrap();
    let (name, zxid) = (DIRECTORIES[0], written.zxid);
    for (digest, last_zxid) in [(None, None), (Some(()), None), (None, Some(())), (Some(()), Some(()))] {
        let mut bytes = bare.clone();
        let mut seal = |part: &[u8]| {
            bytes.extend_from_slice(part);
            let sum = naive_log::adler32(&bytes);
            bytes.extend_from_slice(&u64::from(sum).to_be_bytes());
            bytes.extend_from_slice(b"\0\0\0\x01/");
        };
        if digest.is_some() {
            let of_tree = recovered.tree.digest().to_be_bytes();
            seal(&[&zxid.0.to_be_bytes()[..], &2_i32.to_be_bytes(), &of_tree].concat());
        }
        if last_zxid.is_some() {
            // A fuzzy snapshot shows more than its name says.
            seal(&(zxid.0 + 7).to_be_bytes());
        }
        fs::write(&written.path, &bytes).unwrap();
        let found = opened(&dirs);
        assert_eq!((found.last, found.replayed.records), (zxid, 0), "{digest:?} {last_zxid:?}");
        assert!(found.skipped.is_empty() && found.tree.digest_mismatches() == (0, None));
        expect_tree(&found.tree, name);
        // One bit of the last trailer.
        let at = bytes.len() - 15;
        bytes[at] ^= 1;
        fs::write(&written.path, &bytes).unwrap();
        assert_eq!(opened(&dirs).skipped.len(), 1, "{digest:?} {last_zxid:?}");
    }
}

/// A damaged or half-written snapshot (P27) is passed over and the older one serves (P29); a purge must not count it
/// (ZOOKEEPER-3231).
#[test]
fn a_flipped_bit_anywhere_makes_a_snapshot_invalid() {
    for name in DIRECTORIES {
        let (_root, dirs) = copy(name);
        let newest = dirs.snapshots().unwrap().pop().unwrap();
        let good = fs::read(&newest.path).unwrap();
        for place in 0..40 {
            let mut bytes = good.clone();
            // Version and dbid (bytes 4 to 16) are not verified by anybody, but the checksum covers them.
            let at = place * (good.len() - 1) / 39;
            bytes[at] ^= 0x40;
            fs::write(&newest.path, &bytes).unwrap();
            let opened = SnapshotFile::open(&newest.path)
                .and_then(|file| file.load(config(), Zxid(1)).map(|tree| tree.node_count()));
            // A flip that unpacks to the same bytes (an unread field of the framing, a copy of the same letters from
            // elsewhere) is none.
            let compression = Compression::of(&newest.path);
            let is_harmless = compression != Compression::Plain
                && compression.unpack(&bytes).is_ok_and(|plain| plain == compression.unpack(&good).unwrap());
            assert_eq!(opened.is_ok(), is_harmless, "{name}: byte {at}");
        }
        for cut in [0, 9, 100, good.len() / 2, good.len() - 1] {
            fs::write(&newest.path, &good[..cut]).unwrap();
            let recovered = opened(&dirs);
            assert_eq!(recovered.skipped.len(), 1, "cut at {cut}");
            assert_eq!(recovered.skipped[0].path, newest.path);
            expect_tree(&recovered.tree, name);
        }
    }
}
