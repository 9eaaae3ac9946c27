//! `memberLines`: with which `server` lines this member was started last.
//!
//! Members are changed by hand while all are stopped. What a disk holds of them may be older than that, or newer: a leader of
//! Apache's changes them too. Only who knows whether its lines are others than last time can tell. The `version` line names the
//! configuration on the disk that these lines took the place of. It lies beside the epoch files; Apache's server passes it over.

use super::small_file;
use std::{fs, io, path::Path};
use zkfast_wire::Ensemble;

/// The name of the file.
pub const NAME: &str = "memberLines";

/// Reads it; `None` if there is none, or what is there cannot be read.
pub fn read(directory: &Path) -> Option<Ensemble> {
    Ensemble::parse(&fs::read_to_string(directory.join(NAME)).ok()?).ok()
}

/// Writes it; durable on return.
///
/// # Errors
/// What the system says; the old file, or none, is there then.
pub fn write(directory: &Path, lines: &Ensemble) -> io::Result<()> {
    small_file::replace(directory, NAME, &format!("{lines}\n")).map_err(|error| error.source)
}
