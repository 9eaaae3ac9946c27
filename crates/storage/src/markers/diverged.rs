//! `diverged`: this member has met a leader whose history lacks transactions that this member has recorded as
//! committed.
//!
//! The file lies beside the epoch files in `dataDir/version-2`, where Apache's server ignores it. Only its
//! presence counts; its text is for the operator.

use crate::data_dirs::{create_anew, remove_durably, sync_names};
use std::{
    io::{self, Write},
    path::Path,
};

/// Why a diverged member does not serve.
pub const REASON: &str = "it has diverged: it has committed writes that the leader lacks. See docs/runbooks.md, \"Diverged members\"";

/// The name of the file.
pub const NAME: &str = "diverged";

/// Whether the file exists. True also if that cannot be determined.
pub fn exists(directory: &Path) -> bool {
    directory.join(NAME).try_exists().unwrap_or(true)
}

/// Creates the file; durable on return.
///
/// # Errors
/// On a full disk, the file may exist without its text, which has the same effect.
pub fn write(directory: &Path, text: &str) -> io::Result<()> {
    let mut file = create_anew(&directory.join(NAME))?;
    sync_names(directory)?;
    writeln!(file, "{text}")?;
    file.sync_all()
}

/// Removes the file if it is there; durable on return.
pub fn remove(directory: &Path) -> io::Result<()> {
    remove_durably(directory, NAME)
}
