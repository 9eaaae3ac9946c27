//! Replaces the state of a standalone server with an uploaded snapshot (O103).
//!
//! A restore must stay consistent with the state that clients have seen. So the restored state gets a new epoch, above all
//! that they have seen; otherwise they would reject this server as outdated. No session survives: a client whose lock is newer
//! than the snapshot, or whose lock was restored with it, gets a session expiry.
//!
//! The state is written as one more snapshot, whose zxid is above all existing snapshots and logs. So a crash
//! at any moment leaves the old state or the new one. `backup.rs` then restarts the process.

use std::path::Path;
use zkfast_storage::{
    DataDirs,
    misnamed::FileKind,
    restore::end_sessions,
    snapshot::{self, SnapshotFile, SnapshotOptions},
};
use zkfast_tree::TreeConfig;
use zkfast_wire::{Epoch, Zxid};

/// The result of a restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Restored {
    /// The last transaction of the snapshot that was uploaded.
    pub zxid: Zxid,
    /// The last transaction of the restored state, in its new epoch.
    pub last: Zxid,
    /// The number of restored znodes.
    pub znodes: usize,
}

/// Fails if the upload's tree does not fit into the memory limit beside the present one. Blocks.
pub(crate) fn check_size(upload: &Path, limit_bytes: u64, taken_bytes: u64) -> Result<(), String> {
    let free = (limit_bytes / 8 * 7).saturating_sub(taken_bytes);
    match (limit_bytes > 0).then(|| zkfast_storage::snapshot_scan::tree_bytes(upload)).flatten() {
        Some(bytes) if bytes > free.max(limit_bytes / 64) => Err(format!(
            "its tree takes {} MiB, and the memory limit leaves {} MiB beside the present tree. Raise the limit, or stop the server \
             and use zkfast restore",
            bytes >> 20,
            free >> 20
        )),
        Some(_) | None => Ok(()),
    }
}

/// Writes the state of the snapshot in `upload` into `dirs`, above `last`, the last transaction of this
/// server. Blocks. After an error, nothing has changed.
pub fn restore(
    upload: &Path,
    dirs: &DataDirs,
    config: TreeConfig,
    options: SnapshotOptions,
    last: Zxid,
) -> Result<Restored, String> {
    if let Ok(Some(FileKind::Backup)) = FileKind::of(upload) {
        return Err("this is a file of zkfast backup, not a snapshot: give it to zkfast restore".to_owned());
    }
    let file = SnapshotFile::open_nameless(upload).map_err(|error| error.to_string())?;
    let mut tree = file.load_nameless(config).map_err(|error| error.to_string())?;
    drop(file);
    let zxid = tree.last_applied();
    let highest = last.epoch().max(zxid.epoch());
    if highest >= Epoch::LAST {
        return Err("there is no epoch above the last one".to_owned());
    }
    end_sessions(&mut tree, Zxid::new(Epoch(highest.0 + 1), 1))?;
    let znodes = tree.node_count();
    snapshot::write(tree.snapshot(), dirs, options, None).map_err(|error| {
        // If only the directory's fsync failed, the file exists. The next start would prefer it to all later
        // writes.
        let _ = std::fs::remove_file(&error.path);
        format!("cannot {} {}: {}", error.action, error.path.display(), error.source)
    })?;
    Ok(Restored { zxid, last: tree.last_applied(), znodes })
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::{Bytes, BytesMut};
    use zkfast_storage::recovery::{self, RecoveryOptions};
    use zkfast_tree::{Tree, WriteRequest};
    use zkfast_wire::{Acl, OpCode, Request, SessionId, request::CreateRequest};

    fn write(tree: &mut Tree, session: i64, op: OpCode, request: &Request<'_>) {
        let zxid = tree.last_applied().next().expect("room");
        let write_request = WriteRequest {
            session: SessionId(session),
            cxid: 1,
            zxid,
            time_ms: 7,
            op,
            request,
            identities: &[],
        };
        let mut record = BytesMut::new();
        tree.prepare(&write_request, &mut record);
        tree.apply(&Bytes::from(record)).expect("applied");
    }

    fn create(tree: &mut Tree, path: &str, flags: i32) {
        let acl = Some(vec![Acl::OPEN]);
        let create = CreateRequest { path: path.into(), data: Some(b"x"), acl, flags, ttl_ms: None };
        write(tree, 5, OpCode::Create, &Request::Create(OpCode::Create, create));
    }

    /// O103. Danger: two clients hold one lock, because the snapshot restored its holder's session. Or no
    /// client reconnects, because all have seen later transactions than this server has.
    #[test]
    fn sessions_end_and_zxids_never_go_back() {
        let home = tempfile::tempdir().expect("temporary directory");
        let [old, new] = ["old", "new"].map(|name| DataDirs::new(&home.path().join(name), None));
        [&old, &new].into_iter().for_each(|dirs| dirs.prepare(true).expect("a directory"));
        let mut tree = Tree::new(TreeConfig::default());
        write(&mut tree, 5, OpCode::CreateSession, &Request::CreateSession(4000));
        create(&mut tree, "/app", 0);
        create(&mut tree, "/app/lock", 1);
        let options = SnapshotOptions { has_digest: true, ..SnapshotOptions::default() };
        let written = snapshot::write(tree.snapshot(), &old, options, None).expect("a snapshot");
        let mut export = snapshot::Export::open(&written).expect("a file");
        let mut sent = Vec::new();
        loop {
            let mut chunk = Vec::new();
            export.fill(&mut chunk).expect("bytes");
            if chunk.is_empty() {
                break;
            }
            sent.extend(chunk);
        }
        assert_eq!(sent.len() as u64, export.bytes);
        let upload = home.path().join("upload");
        std::fs::write(&upload, &sent).expect("a file");
        let seen = Zxid::new(Epoch(3), 77);
        let restored = restore(&upload, &new, TreeConfig::default(), options, seen).expect("restored");
        assert_eq!((restored.zxid, restored.last), (tree.last_applied(), Zxid::new(Epoch(4), 2)));
        let recovery = RecoveryOptions {
            is_only_copy: false,
            doubts_empty: false,
            trusts_empty: false,
            snapshot: options,
            history_bytes_max: 0,
        };
        let mut found = recovery::recover(&new, &TreeConfig::default(), &recovery).expect("recovered").tree;
        assert_eq!((found.last_applied(), found.sessions().len()), (restored.last, 0));
        let reader = found.reader();
        let stat = |path: &str| reader.node(path).map(|node| (node.stat().czxid, node.stat().num_children));
        assert_eq!(stat("/app"), Some((Zxid(2), 0)));
        assert_eq!(stat("/app/lock"), None);
        // A flipped bit, and half a file.
        sent[60] ^= 1;
        for bytes in [&sent[..], &sent[..sent.len() / 2]] {
            std::fs::write(&upload, bytes).expect("a file");
            assert!(restore(&upload, &new, TreeConfig::default(), options, seen).is_err());
        }
    }

    /// Danger: an operator cannot restore a backup that Apache has written.
    #[test]
    fn apache_snapshot_is_recognised_by_its_content() {
        let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/apache-3.9.5-plain");
        let newest =
            DataDirs::new(Path::new(golden), None).snapshots().expect("snapshots").pop().expect("one");
        let home = tempfile::tempdir().expect("temporary directory");
        let dirs = DataDirs::new(home.path(), None);
        dirs.prepare(true).expect("a directory");
        let config = TreeConfig { extended_types: true, ..TreeConfig::default() };
        let restored =
            restore(&newest.path, &dirs, config, SnapshotOptions::default(), Zxid::ZERO).expect("restored");
        assert_eq!(restored.zxid, newest.zxid);
        assert!(restored.znodes > 100, "{restored:?}");
    }
}
