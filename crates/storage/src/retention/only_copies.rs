//! The folders that may hold the only copy of committed writes. No purge removes them, not even on a full
//! disk. Messages about a full disk list them instead, so that the operator can decide.

use crate::{
    DataDirs,
    recovery::{cut_off, rebuild},
};
use std::{fmt, fs, path::PathBuf};

/// The name prefixes of the folders with the files that a repair or a restore has replaced.
const REPLACED_PREFIXES: [&str; 2] = [rebuild::COPY_PREFIX, "before-restore"];

/// The folders, each with the bytes of its files. `Display` gives nothing if there are none, or else a
/// sentence with a leading space.
#[derive(Debug, Default)]
pub struct OnlyCopies(Vec<(PathBuf, u64)>);

impl OnlyCopies {
    /// Lists the directories, and blocks while their disk hangs.
    pub fn of(dirs: &DataDirs) -> Self {
        let is_only_copy = |entry: &fs::DirEntry| {
            let name = entry.file_name().to_string_lossy().into_owned();
            REPLACED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
                || name.starts_with(cut_off::PREFIX) && !cut_off::is_uncommitted(&entry.path())
        };
        let entries = dirs.distinct().flat_map(fs::read_dir).flatten().flatten();
        let mut folders =
            Vec::from_iter(entries.filter(is_only_copy).map(|entry| (entry.path(), total_bytes(&entry))));
        folders.sort();
        Self(folders)
    }
}

/// The size of a file, or of all files below a folder. The folder of a restore may contain other folders.
fn total_bytes(entry: &fs::DirEntry) -> u64 {
    match entry.metadata() {
        Ok(found) if found.is_dir() => {
            fs::read_dir(entry.path()).into_iter().flatten().flatten().map(|inner| total_bytes(&inner)).sum()
        }
        found => found.map_or(0, |file| file.len()),
    }
}

impl fmt::Display for OnlyCopies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return Ok(());
        }
        let describe = |(path, bytes): &(PathBuf, u64)| match bytes.div_ceil(1 << 10) {
            kib @ ..10_240 => format!("{} ({kib} KiB)", path.display()),
            kib => format!("{} ({} MiB)", path.display(), kib.div_ceil(1 << 10)),
        };
        write!(
            f,
            " These directories are never purged, because they may hold the only copy of acknowledged writes; \
             move them to another disk: {}.",
            Vec::from_iter(self.0.iter().map(describe)).join(", ")
        )
    }
}
