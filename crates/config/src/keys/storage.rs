//! The keys of the data directories, the transaction log and snapshots.

use super::parse::{Checked, boolean, int, long, non_empty, or_warn, switch, yes_or_no};
use super::row::{EITHER, FILE, KeyReader, rows};
use crate::limits;
use std::path::{Path, PathBuf};

rows! {
    DATA_DIR: Option<PathBuf> = FILE "dataDir", non_empty();
    LOG_DIR: Option<PathBuf> = FILE "dataLogDir", non_empty(), listed;
    CREATE_DATA_DIR: bool = EITHER "datadir.autocreate", boolean(true);
    CREATE_DATABASE: bool = EITHER "db.autocreate", boolean(true);
    SNAP_COUNT: u32 = EITHER "snapCount", int(100_000, 2), listed_as "automatic";
    SNAP_LOG_KIB: i64 = EITHER "snapSizeLimitInKb", long(4_194_304, i64::MIN..=i64::MAX / 1024), listed_as "automatic";
    PREALLOC_KIB: u32 = EITHER "preAllocSize", long(65_536, 0..=limits::PREALLOC_KIB_MAX), listed_as "automatic";
    LOG_FILE_KIB_MAX: i64 = EITHER "txnLogSizeLimitInKb", long(-1, -1..=i64::MAX / 1024);
    FORCE_SYNC: bool = EITHER "forceSync", yes_or_no(true), listed_as "yes";
    FLUSH_WARNING_MS: u32 = EITHER "fsync.warningthresholdms", int(1000, 0);
    TRUST_EMPTY: bool = EITHER "snapshot.trust.empty", boolean(false);
    DIGEST: bool = EITHER "digest.enabled", boolean(true);
    AUTO_REPAIR: bool = EITHER "autoRepair", or_warn(switch, true);
}

/// `dataDir`, unless `data_dir` replaces it, and `dataLogDir`.
pub(crate) fn directories(set: &KeyReader, data_dir: Option<&Path>) -> Checked<(PathBuf, PathBuf)> {
    let missing = || set.missing(DATA_DIR.name, "Add a line such as dataDir=/var/lib/zookeeper.");
    let data_dir = data_dir.map(Path::to_path_buf).or(set.get(DATA_DIR)).ok_or_else(missing)?;
    let log_dir = set.get(LOG_DIR).unwrap_or_else(|| data_dir.clone());
    set.show_default(LOG_DIR.name, log_dir.display());
    for (key, dir) in [(DATA_DIR.name, &data_dir), (LOG_DIR.name, &log_dir)] {
        if dir.is_relative() && set.text(key).is_some() {
            set.warn(key, format!("{key}={} is relative to the working directory.", dir.display()));
        }
    }
    Ok((data_dir, log_dir))
}
