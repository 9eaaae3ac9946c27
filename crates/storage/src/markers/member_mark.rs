//! `zkfast.member`: this server has joined a leader of an ensemble.
//!
//! The file lies beside `myid`, so it outlasts the loss of `version-2`. A member that finds it without data
//! knows that the ensemble is not new. The file holds the path of `version-2`, which tells the member's own
//! directory from a copy. It is no data: a server works without it, and Apache ignores it.

use super::{epochs::EpochFile, small_file};
use crate::data_dirs::sync_names;
use std::{
    fs, io,
    path::{Path, PathBuf},
};

const NAME: &str = "zkfast.member";

/// The directory of `myid`. In this module, `snapshots` is always `dataDir/version-2`.
fn data_dir(snapshots: &Path) -> PathBuf {
    snapshots.with_file_name(".")
}

fn read(snapshots: &Path) -> io::Result<String> {
    fs::read_to_string(data_dir(snapshots).join(NAME))
}

fn text(snapshots: &Path) -> io::Result<String> {
    Ok(format!("{}\n", fs::canonicalize(snapshots)?.display()))
}

/// Whether this server, or the one of which it is a copy, has joined a leader.
pub fn exists(snapshots: &Path) -> bool {
    data_dir(snapshots).join(NAME).exists()
}

/// Writes the file durably, unless it is up to date. A failure is only logged.
pub fn write(snapshots: &Path) {
    let directory = data_dir(snapshots);
    let written = text(snapshots).and_then(|text| match read(snapshots) {
        Ok(stored) if stored == text => Ok(()),
        _ => small_file::replace(&directory, NAME, &text).map_err(|error| error.source),
    });
    if let Err(error) = written {
        log::warn!(
            "cannot write {}: {error}. Without that file, a majority that loses its \
             data looks like a new ensemble. Make the directory writable for the server",
            snapshots.with_file_name(NAME).display()
        );
    }
}

/// Removes the file, if it exists; durable on return.
pub fn remove(snapshots: &Path) -> io::Result<()> {
    let directory = data_dir(snapshots);
    match fs::remove_file(directory.join(NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_names(&directory)),
    }
}

/// Whether a member's files are where that member has used them, and are no copy.
pub fn is_original(snapshots: &Path) -> bool {
    if let Ok(stored) = read(snapshots) {
        return text(snapshots).is_ok_and(|text| text == stored);
    }
    // Without the file, a copy shows in two ways: it has only `version-2`, or its files have kept times from
    // before their creation, as with `cp -a` and `tar`.
    let times = fs::metadata(snapshots.join(EpochFile::Accepted.name()))
        .and_then(|file| Ok((file.modified()?, file.created()?)));
    data_dir(snapshots).join("myid").exists() && !times.is_ok_and(|(modified, created)| modified < created)
}
