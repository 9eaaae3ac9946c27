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

/// Beside it: a checksum of each set of lines in the configuration files with which this server has run, newest last.
const STARTS_NAME: &str = "startLines";

/// So many are kept, and the first.
const STARTS_MAX: usize = 1000;

fn starts(directory: &Path, lines: &Ensemble) -> (Vec<String>, String) {
    let text = fs::read_to_string(directory.join(STARTS_NAME)).unwrap_or_default();
    let checksum = crc32fast::hash(Ensemble { version: 0, ..lines.clone() }.to_string().as_bytes());
    (text.lines().map(str::to_owned).collect(), format!("{checksum:08x}"))
}

/// Whether [`note_start`] was called with these lines. So a server tells old files of its own from those of another ensemble.
pub fn has_run_with(directory: &Path, lines: &Ensemble) -> bool {
    let (known, checksum) = starts(directory, lines);
    known.contains(&checksum)
}

/// Records that the server runs with these lines in its files.
///
/// # Errors
/// As [`write()`].
pub fn note_start(directory: &Path, lines: &Ensemble) -> io::Result<()> {
    let (mut known, checksum) = starts(directory, lines);
    if known.contains(&checksum) {
        return Ok(());
    }
    if known.len() >= STARTS_MAX {
        known.remove(1);
    }
    known.push(checksum);
    small_file::replace(directory, STARTS_NAME, &known.join("\n")).map_err(|error| error.source)
}
