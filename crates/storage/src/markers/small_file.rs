//! Replaces a small file so that a crash leaves the old content or the new, never a part of either.

use crate::data_dirs::{create_anew, sync_names};
use std::{
    fs,
    io::{self, Write},
    path::Path,
};

/// The step of [`replace`] that failed.
#[derive(Debug)]
pub(crate) struct ReplaceError {
    /// Completes "cannot ... the file".
    pub(crate) action: &'static str,
    pub(crate) source: io::Error,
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
