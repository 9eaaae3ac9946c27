//! `zkfast.origin`: this `version-2` directory was empty when zkfast began to use it, so zkfast has written
//! every file in it.
//!
//! zkfast may purge a directory that it created without being configured to. It may not do so in a directory that Apache created: its
//! operators have their own backup and cleanup procedures, and expect every file to stay in place.

use super::lock::LOCK_NAME;
use crate::{
    data_dirs::{DataDirs, create_anew, sync_names},
    log::segment::{LOG_HEADER, is_own},
};
use std::{
    fs::{self, File},
    io::{self, Read, Write},
    path::Path,
};

/// Name of the file.
pub(crate) const NAME: &str = "zkfast.origin";

const TEXT: &str = "zkfast made this directory, and removes old snapshots and logs from it unless zoo.cfg sets autopurge.*\n";

/// Creates the file in each directory that holds nothing but its lock file. Call it before anything else is
/// written there.
///
/// # Errors
/// After an error, the directory counts as one that zkfast did not create.
pub fn note(dirs: &DataDirs) -> io::Result<()> {
    for directory in [&dirs.snapshots, &dirs.logs] {
        if is_unused(directory)? {
            write(directory)?;
        }
    }
    Ok(())
}

fn is_unused(directory: &Path) -> io::Result<bool> {
    Ok(!directory.try_exists()?
        || fs::read_dir(directory)?.all(|entry| entry.is_ok_and(|entry| entry.file_name() == LOCK_NAME)))
}

/// Whether a server with this configuration uses default purging. Changes nothing, so it may be called before [`note`].
pub fn purges_by_default(
    keys: &zkfast_config::keys::purging::PurgeKeys,
    dirs: &DataDirs,
) -> io::Result<bool> {
    Ok(!keys.is_set && (is_created_here(dirs)? || is_unused(&dirs.snapshots)? && is_unused(&dirs.logs)?))
}

/// Creates the file in one directory, durably.
pub(crate) fn write(directory: &Path) -> io::Result<()> {
    let mut file = create_anew(&directory.join(NAME))?;
    file.write_all(TEXT.as_bytes())?;
    file.sync_all()?;
    sync_names(directory)
}

/// Whether zkfast made both directories, and nobody else has written a log there since.
pub fn is_created_here(dirs: &DataDirs) -> io::Result<bool> {
    if ![&dirs.snapshots, &dirs.logs].iter().all(|directory| directory.join(NAME).exists()) {
        return Ok(false);
    }
    for log in dirs.logs()? {
        if !is_own_log(&log.path)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A log that is too short for a header was left by a crash and has no known origin.
fn is_own_log(path: &Path) -> io::Result<bool> {
    let mut header = Vec::new();
    File::open(path)?.take(LOG_HEADER.len() as u64).read_to_end(&mut header)?;
    Ok(header.len() < LOG_HEADER.len() || is_own(&header))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: files that an operator relies on are removed from a directory that zkfast only took over.
    #[test]
    fn only_an_empty_directory_is_marked_as_created_by_zkfast() {
        let home = tempfile::tempdir().unwrap();
        let dirs = |name: &str| {
            let dirs = DataDirs::new(&home.path().join(name), Some(&home.path().join(format!("{name}-log"))));
            dirs.prepare(true).unwrap();
            dirs
        };
        let own = dirs("own");
        assert!(!is_created_here(&own).unwrap(), "nobody has said so");
        fs::write(own.snapshots.join(LOCK_NAME), "").unwrap();
        note(&own).unwrap();
        assert!(is_created_here(&own).unwrap());
        fs::write(own.snapshots.join("snapshot.0"), "").unwrap();
        fs::write(own.logs.join("log.1"), LOG_HEADER).unwrap();
        fs::write(own.logs.join("log.5"), "").unwrap();
        note(&own).unwrap();
        assert!(is_created_here(&own).unwrap(), "at each start");
        fs::write(own.logs.join("log.9"), b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0").unwrap();
        assert!(!is_created_here(&own).unwrap(), "Apache has used it since");

        let taken = dirs("taken");
        fs::write(taken.logs.join("log.1"), LOG_HEADER).unwrap();
        note(&taken).unwrap();
        assert!(!is_created_here(&taken).unwrap(), "only one of the two was empty");
    }
}
