//! Finds files that hold a snapshot, a log or a backup where no server reads them.
//!
//! Recovery reads only exact names (`data_dirs.rs`). With only `snapshot.0x300000007` in the directory, a
//! server would start empty, and an ensemble would replicate that. So such a file stops the start. A copy of
//! history that the directory has anyway (`log.1.bak`) does not, nor does a backup beside the server's own
//! data.

use crate::{
    backup::backup_file,
    data_dirs::{DataDirs, NamedFile, RESTORING, empty_if_missing, hex, log_zxid, snapshot_zxid},
    device::disk::PREPARED_PREFIX,
    log::{
        log_scan::Finding,
        records,
        segment::{LOG_HEADER, log_name},
    },
    snapshot::snapshot_scan,
};
use std::{
    fs::{self, File},
    io::{self, Read},
    path::Path,
};
use zkfast_wire::Zxid;

/// Name prefixes of the server's temporary files.
const TEMPORARY: [&str; 4] = [PREPARED_PREFIX, "writing-snapshot.", "probe-direct", "uploaded"];

/// So much of a misnamed log is read to find its first zxid.
const FIRST_RECORD_BYTES_MAX: u64 = 4 << 20;

/// The type of a file's content.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileKind {
    /// A transaction log.
    Log,
    /// A snapshot.
    Snapshot,
    /// A file of `zkfast backup`.
    Backup,
}

impl FileKind {
    /// Detects the type from the file's first bytes. `None` for any other file.
    pub fn of(path: &Path) -> io::Result<Option<Self>> {
        let mut head = Vec::new();
        // A file that cannot be decompressed is none of these types.
        let _ = snapshot_scan::plain(File::open(path)?)?.take(16).read_to_end(&mut head);
        let magics: [(&[u8], _); 3] =
            [(b"ZKLG", Self::Log), (b"ZKSN", Self::Snapshot), (backup_file::MAGIC, Self::Backup)];
        Ok(magics.into_iter().find(|(magic, _)| head.starts_with(magic)).map(|(_, kind)| kind))
    }
}

/// Refuses directories in which a server would overlook data.
///
/// # Errors
/// A message that names the first such file and the fix.
pub fn check(dirs: &DataDirs) -> Result<(), String> {
    let found = find(dirs).map_err(|error| format!("cannot read {}: {error}", dirs.snapshots.display()))?;
    match &found[..] {
        [] => Ok(()),
        [only] => Err(only.to_string()),
        [first, others @ ..] => Err(format!("{first}. zkfast verify lists {} more", others.len())),
    }
}

/// Lists all data that a server would overlook. The directories need not exist yet.
pub fn find(dirs: &DataDirs) -> io::Result<Vec<Finding>> {
    let mut found = Vec::new();
    let staged = dirs.snapshots.join(RESTORING);
    if staged.is_dir() {
        found.push(Finding::damage(&staged, "a restore was interrupted. Run it again, with --force"));
    }
    let (snapshots, logs) = (empty_if_missing(dirs.snapshots())?, empty_if_missing(dirs.logs())?);
    let is_empty = logs.is_empty() && snapshots.iter().all(|snapshot| snapshot.zxid == Zxid::ZERO);
    for directory in dirs.distinct() {
        let listed = fs::read_dir(directory)
            .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>());
        let mut paths = empty_if_missing(listed)?;
        paths.sort();
        found.extend(
            paths
                .iter()
                .filter(|path| path.is_file())
                .filter_map(|path| check_file(path, &snapshots, &logs, is_empty)),
        );
        if is_empty {
            // The data may have been copied one level too high or too low.
            for wrong in [directory.with_file_name("."), directory.join("version-2")] {
                let beside = DataDirs { snapshots: wrong.clone(), logs: wrong };
                let mut files = beside
                    .files()
                    .filter(|file| file.path.is_file() && matches!(FileKind::of(&file.path), Ok(Some(_))));
                found.extend(files.next().map(|file| {
                    let fix = format!("servers read only {}, which has no data. Move the snapshots and logs there, or elsewhere", directory.display());
                    Finding::damage(&file.path, fix)
                }));
            }
        }
    }
    Ok(found)
}

fn check_file(path: &Path, snapshots: &[NamedFile], logs: &[NamedFile], is_empty: bool) -> Option<Finding> {
    let name = path.file_name()?.to_string_lossy();
    if log_zxid(&name).or(snapshot_zxid(&name)).is_some()
        || TEMPORARY.iter().any(|prefix| name.starts_with(prefix))
    {
        return None;
    }
    let by_name = [("snapshot.0x", FileKind::Snapshot), ("log.0x", FileKind::Log)];
    let by_name = by_name.into_iter().find(|(prefix, _)| name.starts_with(prefix)).map(|(_, kind)| kind);
    let kind = FileKind::of(path).ok().flatten().or(by_name)?;
    // The zxid in a name that is a valid one with a suffix, such as `log.1f.bak`.
    let zxid_in_name = |prefix: &str| {
        hex(name.strip_prefix(prefix)?.split(|letter: char| !letter.is_ascii_alphanumeric()).next()?)
    };
    let is_covered = |prefix, files: &[NamedFile]| {
        zxid_in_name(prefix).zip(files.last()).is_some_and(|(zxid, newest)| zxid <= newest.zxid)
    };
    let message = match kind {
        FileKind::Log if is_covered("log.", logs) => return None,
        FileKind::Log if first_zxid(path).zip(logs.last()).is_some_and(|(first, newest)| first <= newest.zxid) => return None,
        FileKind::Snapshot if is_covered("snapshot.", snapshots) => return None,
        // A name such as `monday` does not claim to be part of this server's history.
        FileKind::Snapshot | FileKind::Backup if !is_empty && !name.to_ascii_lowercase().starts_with("snapshot.") => {
            log::warn!(
                "{} is a backup or a snapshot under a name that no server reads. The server keeps its own data. Move the file \
                 elsewhere, or give it to zkfast restore",
                path.display()
            );
            return None;
        }
        // A file that Apache was writing when it was killed (`AtomicFileOutputStream`).
        FileKind::Snapshot if zxid_in_name("snapshot.").is_some() && name.ends_with(".tmp") && !snapshots.is_empty() => return None,
        FileKind::Log => format!(
            "this is a transaction log under a name that no server reads. Rename it to {}, uncompressed, or move it out of this \
             directory",
            first_zxid(path).map_or("log.ZXID (its first zxid, in hex without 0x)".to_owned(), log_name)
        ),
        FileKind::Snapshot => {
            let digits = name.strip_prefix("snapshot.0x").filter(|digits| snapshot_zxid(&format!("snapshot.{digits}")).is_some());
            format!(
                "this is a snapshot under a name that no server reads. Move it out of this directory, and give it to zkfast restore \
                 if the server is to have its state; or rename it to snapshot.{}",
                digits.unwrap_or("ZXID (its last zxid, in hex without 0x)")
            )
        }
        FileKind::Backup => "this is a backup, which no server reads. Move it out of this directory, and give it to zkfast restore if \
                             the server is to have its state"
            .to_owned(),
    };
    Some(Finding::damage(path, message))
}

fn first_zxid(log: &Path) -> Option<Zxid> {
    let mut head = Vec::new();
    File::open(log).ok()?.take(FIRST_RECORD_BYTES_MAX).read_to_end(&mut head).ok()?;
    records::read(&head, LOG_HEADER.len()).ok().map(|record| record.zxid)
}
