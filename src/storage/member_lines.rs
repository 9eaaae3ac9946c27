//! `memberLines`: the `server` lines by which this member counted last.
//!
//! By it a server can tell whether an operator has changed its lines, and it has the committed members where the configuration
//! files are older or cannot be written. Every configuration up to the one in the `version` line is replaced by these lines. Comment
//! lines hold a pending configuration that the log does not have. The file lies beside the epoch files; Apache's server ignores it.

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
    update(directory, lines, None)
}

/// The pending configuration that was stored with the lines.
pub fn read_announced(directory: &Path) -> Option<Ensemble> {
    Ensemble::from_comment(&fs::read_to_string(directory.join(NAME)).ok()?)
}

/// Writes both, unless the file has them already; durable on return.
///
/// # Errors
/// As [`write()`].
pub fn update(directory: &Path, lines: &Ensemble, announced: Option<&Ensemble>) -> io::Result<()> {
    let text = announced
        .map_or_else(|| format!("{lines}\n"), |announced| format!("{lines}\n{}\n", announced.to_comment()));
    if fs::read_to_string(directory.join(NAME)).is_ok_and(|stored| stored == text) {
        return Ok(());
    }
    small_file::replace(directory, NAME, &text).map_err(|error| error.source)
}
