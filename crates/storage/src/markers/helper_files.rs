//! Recreates the small files of a running server when another program deletes them.
//!
//! The server keeps the content of each in memory. All writers go through `watched::change`, so a file never
//! comes back with older content: an older `acceptedEpoch` would revoke a promise. The file `diverged` is not
//! recreated, because operators remove it on purpose.

use super::{
    epochs::EpochFile,
    lock::{DirectoryLock, LOCK_NAME},
    member_lines, needed_log, origin, proven, small_file,
    watched::{HelperFile, WATCHED, locked},
};
use crate::{
    DataDirs,
    data_dirs::{create_if_missing, is_missing},
};
use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

/// In the order in which they are recreated: a `currentEpoch` above the accepted one would stop a start.
const NAMES: [&str; 7] = [
    EpochFile::Accepted.name(),
    EpochFile::Current.name(),
    proven::NAME,
    needed_log::NAME,
    member_lines::NAME,
    member_lines::START_NAME,
    origin::NAME,
];

/// The directories, locks and small files of one server. Its methods block.
#[derive(Debug)]
pub struct HelperFiles {
    files: Vec<Arc<HelperFile>>,
    /// Each directory that had a lock file at the start, with the lock that has replaced that file.
    locks: Mutex<Vec<(PathBuf, Option<DirectoryLock>)>>,
}

impl HelperFiles {
    /// Reads the files, and follows their changes from now on.
    pub fn watch(dirs: &DataDirs) -> Self {
        let second = (!dirs.is_one()).then_some(&dirs.logs);
        let locations = NAMES.map(|name| (&dirs.snapshots, name)).into_iter();
        let files: Vec<_> = locations
            .chain(second.map(|logs| (logs, origin::NAME)))
            .map(|(directory, name)| {
                let text = Mutex::new(fs::read_to_string(directory.join(name)).ok());
                Arc::new(HelperFile { directory: directory.clone(), name, text })
            })
            .collect();
        let locks = [&dirs.snapshots].into_iter().chain(second).filter(|path| path.join(LOCK_NAME).exists());
        let locks = Mutex::new(locks.map(|path| (path.clone(), None)).collect());
        let mut watched = locked(&WATCHED);
        watched.retain(|file| file.strong_count() > 0);
        watched.extend(files.iter().map(Arc::downgrade));
        Self { files, locks }
    }

    /// Recreates the directories and their lock files.
    pub fn restore_directories(&self) -> io::Result<()> {
        for (directory, lock) in &mut *locked(&self.locks) {
            let path = directory.join(LOCK_NAME);
            if is_missing(&path) {
                create_if_missing(directory)?;
                *lock = None;
                *lock = Some(DirectoryLock::take_again(directory).map_err(io::Error::other)?);
                report(&path);
            }
        }
        Ok(())
    }

    /// Recreates the small files. Call it only while the snapshot and the logs are complete: a member that restarts with its
    /// `currentEpoch` but without its data could win an election against a member that has the data.
    pub fn restore_files(&self) -> io::Result<()> {
        for file in &self.files {
            let path = file.directory.join(file.name);
            if is_missing(&path)
                && let Some(text) = &*locked(&file.text)
                // A writer may have created it while this thread waited for the mutex.
                && is_missing(&path)
            {
                small_file::replace(&file.directory, file.name, text).map_err(|error| error.source)?;
                report(&path);
            }
        }
        Ok(())
    }
}

fn report(path: &Path) {
    log::warn!(
        "another program deleted {}. The file was recreated. Exclude it from cleanup jobs",
        path.display()
    );
}
