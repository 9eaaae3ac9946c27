//! Finds a data directory whose name begins or ends with white space outside ASCII, such as U+00A0.
//!
//! Java keeps such a character. zkfast up to 0.3.0 removed it, so its data is in another directory than
//! Apache's. The character is often invisible: the last byte of many UTF-8 characters is read as U+00A0.

use std::{fs, path::Path};

/// The keys whose values are data directories.
pub const KEYS: [&str; 2] = ["dataDir", "dataLogDir"];

/// How much a directory holds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum DirectoryUse {
    Unused,
    /// `myid`, or the snapshot of the empty tree.
    Initialised,
    Written,
}

fn use_of(directory: &str) -> DirectoryUse {
    let directory = Path::new(directory);
    let entries = fs::read_dir(directory.join("version-2")).into_iter().flatten().flatten();
    let uses = entries.map(|entry| match entry.file_name().to_string_lossy() {
        name if name.starts_with("snapshot.0") => DirectoryUse::Initialised,
        name if name.starts_with("snapshot.") || name.starts_with("log.") => DirectoryUse::Written,
        _ => DirectoryUse::Unused,
    });
    let by_id = directory.join("myid").exists().then_some(DirectoryUse::Initialised);
    uses.chain(by_id).max().unwrap_or(DirectoryUse::Unused)
}

/// The directory to use for `value`. It is the untrimmed name, as in Java, unless the trimmed directory holds
/// more. If both have data, it is the trimmed one, so that `stop` finds a server of an earlier release.
pub fn resolve(value: &str) -> &str {
    let trimmed = value.trim();
    if trimmed == value {
        return value;
    }
    let prefers_trimmed = trimmed.is_empty() || is_ambiguous(value) || use_of(trimmed) > use_of(value);
    if prefers_trimmed { trimmed } else { value }
}

/// Whether both directories have data.
pub(crate) fn is_ambiguous(value: &str) -> bool {
    let names = [value, value.trim()];
    let is_same = || fs::canonicalize(names[0]).ok() == fs::canonicalize(names[1]).ok();
    names[0] != names[1] && names.iter().all(|name| use_of(name) == DirectoryUse::Written) && !is_same()
}
