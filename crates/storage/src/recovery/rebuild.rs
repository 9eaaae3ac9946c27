//! Repairs a corrupt tree: rebuilds it from a snapshot and the logs, and keeps the faulty files as evidence.

use crate::{
    data_dirs::{DataDirs, NamedFile, add_path, link_or_copy, sync_names},
    log::history::LogReader,
    private,
    snapshot::SnapshotFile,
};
use bytes::Bytes;
use std::{fs, io, path::Path};
use zkfast_tree::{SnapshotWriter, Tree, TreeConfig};
use zkfast_wire::{OpCode, Txn, Zxid};

/// The search for a digest skips at most this many consecutive failed transactions.
const FAILED_SKIPPED_MAX: u32 = 100_000;

/// Prefix of a folder with the files that a repair replaced. The last zxid follows, in hex.
pub const COPY_PREFIX: &str = "before-repair-";

/// A snapshot and logs that have been verified to lead to one transaction. No file is changed, so the log may be open.
pub struct Rebuild {
    snapshot: SnapshotFile,
    zxid: Zxid,
    log: LogReader,
}

impl Rebuild {
    /// Starts from the newest usable snapshot. `through` must be durable.
    pub fn from_newest(dirs: &DataDirs, through: Zxid) -> io::Result<Self> {
        let mut outcome = Err(io::Error::other("there is no snapshot"));
        for snapshot in dirs.snapshots()?.iter().rev().filter(|snapshot| snapshot.zxid <= through) {
            outcome = outcome.or_else(|_| Self::from_snapshot(dirs, snapshot, through));
        }
        outcome
    }

    fn from_snapshot(dirs: &DataDirs, file: &NamedFile, through: Zxid) -> io::Result<Self> {
        let snapshot =
            SnapshotFile::open(&file.path).map_err(io::Error::other).map_err(add_path(&file.path))?;
        let mut log = LogReader::new(dirs, file.zxid, through)?;
        while log.next_record().map_err(io::Error::other)?.is_some() {}
        Ok(Self { snapshot, zxid: file.zxid, log: LogReader::new(dirs, file.zxid, through)? })
    }

    /// Loads the snapshot and applies the logs.
    pub fn load(mut self, config: TreeConfig) -> io::Result<Tree> {
        let mut tree = self.snapshot.load(config, self.zxid).map_err(io::Error::other)?;
        let mut upkeep = super::upkeep::Upkeep::default();
        while let Some((_, record)) = self.log.next_record().map_err(io::Error::other)? {
            upkeep.note(&mut tree, record.len());
            tree.apply(&Bytes::copy_from_slice(record)).map_err(io::Error::other)?;
        }
        tree.settle_digest();
        tree.remove_dead_ephemerals().map_err(io::Error::other)?;
        Ok(tree)
    }
}

/// Whether no digest in the log has matched `tree` since it was loaded from the snapshot at `loaded`.
pub fn contradicts_log(dirs: &DataDirs, tree: &Tree, loaded: Zxid) -> bool {
    if tree.last_applied() > loaded {
        return tree.digest_comparison().1.is_some_and(|difference| difference.after == loaded);
    }
    logged_digest(dirs, loaded).is_some_and(|digest| !tree.has_digest(digest))
}

/// The digest that the log gives the tree at `zxid`, if any.
///
/// A failed transaction changes nothing and has no digest, so an earlier one counts. The search stays within the epoch, because
/// Apache's logs do not show whether transactions are missing between two epochs.
fn logged_digest(dirs: &DataDirs, zxid: Zxid) -> Option<i64> {
    last_digest(dirs, zxid, zxid).or_else(|| {
        let first = Zxid::new(zxid.epoch(), zxid.counter().saturating_sub(FAILED_SKIPPED_MAX).max(1));
        last_digest(dirs, first.max(dirs.logs().ok()?.first()?.zxid), zxid)
    })
}

/// The digest of the last transaction from `first` through `last` that has not failed.
fn last_digest(dirs: &DataDirs, first: Zxid, last: Zxid) -> Option<i64> {
    let (mut log, mut found) = (LogReader::new(dirs, Zxid(first.0.checked_sub(1)?), last).ok()?, None);
    while let Some((_, record)) = log.next_record().ok()? {
        let (header, _, digest) = Txn::decode_record(record).ok()?;
        found = digest.or(found.filter(|_| header.kind == OpCode::Error));
    }
    found.filter(|digest| digest.version == SnapshotWriter::DIGEST_VERSION).map(|digest| digest.digest)
}

/// Renames the snapshots `wrong`, which the older one at `good` replaces, so that neither a recovery nor a
/// purge counts them.
pub(super) fn set_wrong_ones_aside(dirs: &DataDirs, wrong: &[NamedFile], good: &Path) {
    for NamedFile { path, .. } in wrong {
        let target =
            path.with_file_name(format!("damaged-{}", path.file_name().unwrap_or_default().display()));
        match fs::rename(path, &target).and_then(|()| sync_names(&dirs.snapshots)) {
            Ok(()) => log::warn!(
                "{} does not match the digests in the log, and is renamed to {}. Recovering from {}; no data is lost",
                path.display(),
                target.display(),
                good.display()
            ),
            Err(error) => log::error!(
                "{} does not match the digests in the log, and cannot be renamed: {error}. Move it away and restart the server",
                path.display()
            ),
        }
    }
}

/// Hard-links all snapshots and logs into a folder beside them. Only an operator removes that folder: after
/// an accepted loss, a damaged log in it may have committed writes that no other server has.
pub fn keep_copy(dirs: &DataDirs, last: Zxid) -> io::Result<()> {
    for (directory, files) in [(&dirs.snapshots, dirs.snapshots()?), (&dirs.logs, dirs.logs()?)] {
        let folder = directory.join(format!("{COPY_PREFIX}{:x}", last.0));
        private::create_dir_all(&folder)?;
        for NamedFile { path, .. } in files {
            let target = folder.join(path.file_name().unwrap_or_default());
            // A purge may have removed it.
            link_or_copy(&path, &target).or_else(|error| if path.exists() { Err(error) } else { Ok(()) })?;
        }
        sync_names(&folder)?;
        sync_names(directory)?;
    }
    Ok(())
}
