//! Replaces a small file so that a crash leaves the old content or the new, never a part of either.

use crate::data_dirs::{create_anew, sync_names};
use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::Path,
};

/// The step of [`replace`] that failed.
#[derive(Debug)]
pub(crate) struct ReplaceError {
    /// Completes "cannot ... the file".
    pub(crate) action: &'static str,
    pub(crate) source: io::Error,
}

/// A disk writes one sector atomically.
const SECTOR_BYTES: usize = 512;

/// Like [`replace`], but a text of the same length is overwritten in place. That takes one flush instead of
/// two, and no free space. A file with a second name is replaced, because that name may be a backup.
pub(crate) fn write(directory: &Path, name: &str, text: &str) -> Result<(), ReplaceError> {
    assert!(text.len() <= SECTOR_BYTES);
    let path = directory.join(name);
    let fits = |old: fs::Metadata| old.is_file() && old.nlink() == 1 && old.len() == text.len() as u64;
    if fs::symlink_metadata(&path).is_ok_and(fits)
        && let Ok(mut file) = File::options().write(true).open(&path)
    {
        file.write_all(text.as_bytes()).map_err(|source| ReplaceError { action: "write", source })?;
        return file.sync_data().map_err(|source| ReplaceError { action: "sync", source });
    }
    replace(directory, name, text)
}

/// Writes `text` to `<name>.tmp` in `directory` and renames that to `name`. Content and name are durable on return.
pub(crate) fn replace(directory: &Path, name: &str, text: &str) -> Result<(), ReplaceError> {
    let failed = |action| move |source| ReplaceError { action, source };
    let temporary = directory.join(format!("{name}.tmp"));
    let mut file = create_anew(&temporary).map_err(failed("write"))?;
    file.write_all(text.as_bytes()).map_err(failed("write"))?;
    file.sync_all().map_err(failed("sync"))?;
    fs::rename(&temporary, directory.join(name)).map_err(failed("rename"))?;
    sync_names(directory).map_err(failed("sync the directory of"))
}
