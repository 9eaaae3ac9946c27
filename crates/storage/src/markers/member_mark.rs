//! `zkfast.member`: this server has joined a leader of an ensemble.
//!
//! The file lies beside `myid`, so it outlasts the loss of `version-2`. A member that finds it without data
//! knows that the ensemble is not new. The file holds the path of `version-2`, which distinguishes the
//! member's own directory from a copy. A server works without the file, and Apache ignores it.

use super::{epochs::EpochFile, small_file};
use crate::data_dirs::remove_durably;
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

/// The content that the file should have in this directory.
fn expected_text(snapshots: &Path) -> io::Result<String> {
    Ok(format!("{}\n", fs::canonicalize(snapshots)?.display()))
}

/// Whether this server, or the one of which it is a copy, has joined a leader.
pub fn exists(snapshots: &Path) -> bool {
    data_dir(snapshots).join(NAME).exists()
}

/// Writes the file durably, unless it is up to date. A failure is only logged.
pub fn write(snapshots: &Path) {
    let directory = data_dir(snapshots);
    let written = expected_text(snapshots).and_then(|text| match read(snapshots) {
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
    remove_durably(&data_dir(snapshots), NAME)
}

/// Whether this directory is the one that the member has used, and not a copy.
pub fn is_original(snapshots: &Path) -> bool {
    if let Ok(stored) = read(snapshots) {
        return expected_text(snapshots).is_ok_and(|text| text == stored);
    }
    // Without the file, a copy shows in two ways: it has only `version-2`, or its files have kept times from
    // before their creation, as with `cp -a` and `tar`.
    let times = fs::metadata(snapshots.join(EpochFile::Accepted.name()))
        .and_then(|file| Ok((file.modified()?, file.created()?)));
    data_dir(snapshots).join("myid").exists() && !times.is_ok_and(|(modified, created)| modified < created)
}
