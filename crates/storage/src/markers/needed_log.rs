//! `neededLog`: the newest log that has transactions after the newest snapshot, on a server without other
//! voters.
//!
//! The file lies beside the snapshots, so it outlives the loss of `dataLogDir`. It has the zxid in that log's
//! name, or 0 if the snapshot is enough, as after an orderly stop. It does not record where the log ends,
//! because a copy of a running server's directory must still start.

use super::{member_lines, small_file, zxid_file};
use crate::{
    DataDirs,
    data_dirs::{NamedFile, empty_if_missing, is_missing},
    log::{
        log_cursor::are_unused,
        segment::{LOG_HEADER, log_name},
    },
    recovery::rebuild::COPY_PREFIX,
};
use std::{
    fs, io,
    path::{Path, PathBuf},
};
use zkfast_wire::Zxid;

/// The name of the file.
pub const NAME: &str = "neededLog";

/// The file with the path of the directory of the logs. It exists only if that is another directory. A second
/// line has the path of the file's own directory, so that a copy is not led to the logs of the original.
const DIRECTORY_NAME: &str = "neededLogDir";

/// The first zxid of the needed log; 0 if there is none.
pub fn read(directory: &Path) -> Zxid {
    zxid_file::read(directory, NAME)
}

/// Whether a server without other members has recorded that its newest snapshot has all transactions.
pub fn is_none_needed(directory: &Path) -> bool {
    directory.join(NAME).exists()
        && zxid_file::try_read(directory, NAME).is_ok_and(|first| first == Zxid::ZERO)
        && member_lines::read(directory).is_none_or(|lines| lines.members.len() == 1)
}

/// Records the needed log, whose name must be durable. The record is durable on return.
pub fn write(directory: &Path, first: Zxid) -> io::Result<()> {
    zxid_file::write(directory, NAME, first)
}

/// Records that no log is needed. Creates no file.
pub fn clear(directory: &Path) -> io::Result<()> {
    if read(directory) == Zxid::ZERO { Ok(()) } else { write(directory, Zxid::ZERO) }
}

/// Records where the logs are, for tools that are given only the directory of the snapshots.
pub fn write_directory(dirs: &DataDirs) -> io::Result<()> {
    let file = dirs.snapshots.join(DIRECTORY_NAME);
    if dirs.is_one() {
        return if is_missing(&file) { Ok(()) } else { fs::remove_file(file) };
    }
    let (logs, original) = (std::path::absolute(&dirs.logs)?, fs::canonicalize(&dirs.snapshots)?);
    let text = format!("{}\n{}", logs.display(), original.display());
    if fs::read_to_string(file).is_ok_and(|stored| stored == text) {
        return Ok(());
    }
    small_file::replace(&dirs.snapshots, DIRECTORY_NAME, &text).map_err(|error| error.source)
}

/// The directories of the last start. `None` if `dirs` have a separate log directory, or are known to be a
/// copy. Also returns whether they are known to be the original, which 0.4.0 did not record.
fn read_directory(dirs: &DataDirs) -> Option<(DataDirs, bool)> {
    let text = fs::read_to_string(dirs.snapshots.join(DIRECTORY_NAME)).ok().filter(|_| dirs.is_one())?;
    let (logs, is_original) = match text.split_once('\n') {
        Some((logs, original)) if fs::canonicalize(&dirs.snapshots).ok()? == Path::new(original) => {
            (logs, true)
        }
        Some(_) => return None,
        None => (text.as_str(), false),
    };
    Some((DataDirs { snapshots: dirs.snapshots.clone(), logs: logs.into() }, is_original))
}

/// As [`find_lost`]. If `dirs` name no separate directory for logs, also looks in the one of the last start,
/// unless they are a copy.
pub fn find_lost_anywhere(dirs: &DataDirs) -> Option<PathBuf> {
    let lost = find_lost(dirs)?;
    read_directory(dirs).map_or(Some(lost), |(last, _)| find_lost(&last))
}

/// The directory of the logs at the last start, if it has the needed log and certainly belongs to `dirs`.
pub fn find_own_directory(dirs: &DataDirs) -> Option<PathBuf> {
    let (last, is_original) = read_directory(dirs)?;
    (is_original && find_lost(&last).is_none()).then_some(last.logs)
}

/// The path of the needed log, if it is gone or empty and the server would start without its transactions.
pub fn find_lost(dirs: &DataDirs) -> Option<PathBuf> {
    let needed = read(&dirs.snapshots);
    if needed == Zxid::ZERO {
        return None;
    }
    let logs = empty_if_missing(dirs.logs()).ok()?;
    // With a later log, the replay finds any gap. Apache may have written that log, and purged this one.
    let is_present = logs.iter().any(|log| log.zxid >= needed && !is_empty(log));
    (!is_present && !is_cut_by_repair(dirs, needed)).then(|| dirs.logs.join(log_name(needed)))
}

/// `neededLog` names a log only once its first record is durable, so a log of zeros has lost that record.
fn is_empty(log: &NamedFile) -> bool {
    log.path.metadata().is_ok_and(|file| file.len() <= LOG_HEADER.len() as u64)
        || are_unused(std::slice::from_ref(log)).unwrap_or(false)
}

/// Whether `log repair` has moved the log aside, which the operator has had to confirm.
pub(crate) fn is_cut_by_repair(dirs: &DataDirs, first: Zxid) -> bool {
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
    fn log_is_lost_only_without_a_successor() {
        for (files, is_lost) in [
            (&["data/snapshot.0"][..], true),
            (&["data/snapshot.7", "logs/log.1"], true),
            (&["data/snapshot.0", "logs/before-repair-1/log.1"], true),
            (&["data/snapshot.0", "logs/before-repair-1/log.5"], false),
            (&["data/snapshot.0", "logs/log.5"], false),
            (&["data/snapshot.a", "logs/log.9"], false),
            (&["data/currentEpoch"], true),
        ] {
            let home = tempfile::tempdir().unwrap();
            let dirs = DataDirs { snapshots: home.path().join("data"), logs: home.path().join("logs") };
            for file in files.iter().map(|name| home.path().join(name)) {
                fs::create_dir_all(file.parent().unwrap()).unwrap();
                fs::write(file, [1; 100]).unwrap();
            }
            assert_eq!(find_lost(&dirs), None, "a directory of Apache or of an earlier release");
            write(&dirs.snapshots, Zxid(5)).unwrap();
            assert_eq!(find_lost(&dirs), is_lost.then(|| dirs.logs.join("log.5")), "{files:?}");
        }
    }

    /// Danger: a copy is advised to use the logs of its original, or passes a check because of them.
    #[test]
    fn recorded_directory_belongs_only_to_the_original() {
        let home = tempfile::tempdir().unwrap();
        let [original, copy] = ["data", "copy"].map(|name| DataDirs::new(&home.path().join(name), None));
        let both = DataDirs::new(&home.path().join("data"), Some(&home.path().join("logs")));
        both.prepare(true).unwrap();
        copy.prepare(true).unwrap();
        fs::write(both.snapshots.join("snapshot.0"), [1; 100]).unwrap();
        fs::write(both.logs.join("log.5"), [1; 100]).unwrap();
        write(&both.snapshots, Zxid(5)).unwrap();
        write_directory(&both).unwrap();
        for name in ["snapshot.0", NAME, DIRECTORY_NAME] {
            fs::copy(both.snapshots.join(name), copy.snapshots.join(name)).unwrap();
        }
        let found = |dirs: &DataDirs| (find_lost_anywhere(dirs), find_own_directory(dirs));
        assert_eq!(found(&original), (None, Some(both.logs.clone())));
        assert_eq!(found(&copy), (Some(copy.logs.join("log.5")), None));

        fs::write(both.snapshots.join(DIRECTORY_NAME), both.logs.to_str().unwrap()).unwrap();
        assert_eq!(found(&original), (None, None), "the file of 0.4.0");
    }
}
