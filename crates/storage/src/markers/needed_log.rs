//! `neededLog`: the newest log of a standalone server that has transactions after its newest snapshot.
//!
//! The file lies beside the snapshots, so it outlives the loss of `dataLogDir`. It has the zxid in that log's
//! name, or 0 if the snapshot is enough, as after an orderly stop. It does not record where the log ends,
//! because a copy of a running server's directory must still start.

use super::zxid_file;
use crate::{DataDirs, log::segment::log_name, recovery::rebuild::COPY_PREFIX};
use std::{
    fs, io,
    path::{Path, PathBuf},
};
use zkfast_wire::Zxid;

/// The name of the file.
pub const NAME: &str = "neededLog";

/// The first zxid of the needed log; 0 if there is none.
pub fn read(directory: &Path) -> Zxid {
    zxid_file::read(directory, NAME)
}

/// Records the needed log, whose name must be durable. The record is durable on return.
pub fn write(directory: &Path, first: Zxid) -> io::Result<()> {
    zxid_file::write(directory, NAME, first)
}

/// Records that no log is needed. Creates no file.
pub fn clear(directory: &Path) -> io::Result<()> {
    if read(directory) == Zxid::ZERO { Ok(()) } else { write(directory, Zxid::ZERO) }
}

/// The path of the needed log, if that log is gone and the server would start without its transactions.
///
/// Directories without any snapshot were reset on purpose, or are refused by the recovery.
pub fn find_lost(dirs: &DataDirs) -> Option<PathBuf> {
    let needed = read(&dirs.snapshots);
    if needed == Zxid::ZERO || dirs.snapshots().ok()?.is_empty() {
        return None;
    }
    let logs = match dirs.logs() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed.ok()?,
    };
    // With a later log, the replay finds any gap. Apache may have written that log, and purged this one.
    let is_present = logs.iter().any(|log| log.zxid >= needed);
    (!is_present && !is_cut_by_repair(dirs, needed)).then(|| dirs.logs.join(log_name(needed)))
}

/// Whether `log repair` has moved the log aside, which the operator has had to confirm.
fn is_cut_by_repair(dirs: &DataDirs, first: Zxid) -> bool {
    let entries = fs::read_dir(&dirs.logs).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(COPY_PREFIX))
        .any(|folder| folder.path().join(log_name(first)).exists())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a lost log goes unnoticed, or a complete directory is refused.
    #[test]
    fn log_is_lost_only_beside_a_snapshot_and_without_a_successor() {
        for (files, is_lost) in [
            (&["data/snapshot.0"][..], true),
            (&["data/snapshot.7", "logs/log.1"], true),
            (&["data/snapshot.0", "logs/before-repair-1/log.1"], true),
            (&["data/snapshot.0", "logs/before-repair-1/log.5"], false),
            (&["data/snapshot.0", "logs/log.5"], false),
            (&["data/snapshot.a", "logs/log.9"], false),
            (&["data/currentEpoch"], false),
        ] {
            let home = tempfile::tempdir().unwrap();
            let dirs = DataDirs { snapshots: home.path().join("data"), logs: home.path().join("logs") };
            for file in files.iter().map(|name| home.path().join(name)) {
                fs::create_dir_all(file.parent().unwrap()).unwrap();
                fs::write(file, "").unwrap();
            }
            assert_eq!(find_lost(&dirs), None, "a directory of Apache or of an earlier release");
            write(&dirs.snapshots, Zxid(5)).unwrap();
            assert_eq!(find_lost(&dirs), is_lost.then(|| dirs.logs.join("log.5")), "{files:?}");
        }
    }
}
