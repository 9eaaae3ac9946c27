//! `memberLines`: the `server` lines that this member last used to count quorums.
//!
//! With this file a server detects whether an operator has changed its lines, and it has the committed members where the
//! configuration files are older or cannot be written. Every configuration up to the one in the `version` line is replaced by these
//! lines. Comment lines hold a pending configuration that the log does not have. The file lies beside the epoch files; Apache's
//! server ignores it. None of the files here stores TLS ports.

use super::{small_file, watched};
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
    let lines = lines.without_secure_ports();
    let text = announced
        .map_or_else(|| format!("{lines}\n"), |announced| format!("{lines}\n{}\n", announced.to_comment()));
    if fs::read_to_string(directory.join(NAME)).is_ok_and(|stored| stored == text) {
        return Ok(());
    }
    replace(directory, NAME, &text)
}

fn replace(directory: &Path, name: &str, text: &str) -> io::Result<()> {
    let write = || small_file::replace(directory, name, text).map_err(|error| error.source);
    watched::change(directory, name, Some(text), write)
}

/// Beside it, while the server runs with `reconfigEnabled`: the lines of its files at a start, the last without a version if any.
pub(crate) const START_NAME: &str = "startLines";

/// Reads `startLines`, which distinguishes a restored old configuration file from one that an operator has just written.
pub fn read_start(directory: &Path) -> Option<Ensemble> {
    Ensemble::parse(&fs::read_to_string(directory.join(START_NAME)).ok()?).ok()
}

/// Records the lines of this start, once `memberLines` has what came of them.
///
/// # Errors
/// As [`write()`].
pub fn note_start(directory: &Path, lines: &Ensemble) -> io::Result<()> {
    let lines = lines.without_secure_ports();
    if read_start(directory).is_some_and(|noted| lines.version != 0 || noted.to_string() == lines.to_string())
    {
        return Ok(());
    }
    replace(directory, START_NAME, &format!("{lines}\n"))
}

/// The server runs without `reconfigEnabled` now.
///
/// # Errors
/// What the system says.
pub fn forget_start(directory: &Path) -> io::Result<()> {
    let path = directory.join(START_NAME);
    let remove = || if path.exists() { fs::remove_file(path) } else { Ok(()) };
    watched::change(directory, START_NAME, None, remove)
}

/// Beside it, from a restore until the first start as a member: the members that a reconfig in the backup has made.
const RESTORED_NAME: &str = "restoredLines";

/// The members in that file.
pub fn read_restored(directory: &Path) -> Option<Ensemble> {
    Ensemble::parse(&fs::read_to_string(directory.join(RESTORED_NAME)).ok()?).ok()
}

/// Writes that file; durable on return.
pub(crate) fn write_restored(directory: &Path, lines: &Ensemble) -> io::Result<()> {
    let lines = lines.without_secure_ports();
    small_file::replace(directory, RESTORED_NAME, &format!("{lines}\n")).map_err(|error| error.source)
}

/// Removes that file.
pub fn forget_restored(directory: &Path) -> io::Result<()> {
    fs::remove_file(directory.join(RESTORED_NAME))
}
