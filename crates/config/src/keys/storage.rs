//! The keys of the data directories, the transaction log and snapshots. `row.rs` explains the syntax of
//! `rows!`.

use super::log_writes::{self, LogWay, SnapshotMethod};
use super::parse::{Checked, boolean, int, long, or_warn, switch, yes_or_no};
use super::row::{EITHER, FILE, KeyReader, rows};
use crate::{
    limits,
    sources::{properties::escaped, spaced_path},
};
use std::path::{Path, PathBuf};

rows! {
    DATA_DIR: Option<PathBuf> = FILE "dataDir", directory();
    LOG_DIR: Option<PathBuf> = FILE "dataLogDir", directory(), listed;
    CREATE_DATA_DIR: bool = EITHER "datadir.autocreate", boolean(true);
    CREATE_DATABASE: bool = EITHER "db.autocreate", boolean(true);
    SNAP_COUNT: u32 = EITHER "snapCount", int(100_000, 2), listed_as "automatic";
    SNAP_LOG_KIB: i64 = EITHER "snapSizeLimitInKb", long(4_194_304, i64::MIN..=i64::MAX / 1024), listed_as "automatic";
    PREALLOC_KIB: u32 = EITHER "preAllocSize", long(65_536, 0..=limits::PREALLOC_KIB_MAX), listed_as "automatic";
    LOG_FILE_KIB_MAX: i64 = EITHER "txnLogSizeLimitInKb", long(-1, -1..=i64::MAX / 1024);
    FORCE_SYNC: bool = EITHER "forceSync", yes_or_no(true), listed_as "yes";
    FLUSH_WARNING_MS: u32 = EITHER "fsync.warningthresholdms", int(1000, 0);
    FLUSH_DELAY_MS: u64 = EITHER "flushDelay", long(0, 0..=FLUSH_DELAY_MS_MAX);
    POLL_MS: Option<u64> = EITHER "maxWriteQueuePollTime", poll_time();
    BATCH_RECORDS_MAX: u64 = EITHER "maxBatchSize", int(1000, 0);
    TRUST_EMPTY: bool = EITHER "snapshot.trust.empty", boolean(false);
    DIGEST: bool = EITHER "digest.enabled", boolean(true);
    AUTO_REPAIR: bool = EITHER "autoRepair", or_warn(switch, true);
}

/// The longest `flushDelay`. After a longer one, the other members would take the disk for hung.
const FLUSH_DELAY_MS_MAX: i64 = 1000;

/// For how long a flush waits for more records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FlushDelay {
    /// `flushDelay`: the longest wait, counted from the end of the last flush. 0 is off.
    pub delay_ms: u64,
    /// `maxWriteQueuePollTime`: the longest wait for the next record.
    pub poll_ms: u64,
    /// `maxBatchSize`: so many records end the wait.
    pub batch_records_max: u64,
}

impl FlushDelay {
    /// No flush waits.
    pub const OFF: Self = Self { delay_ms: 0, poll_ms: 0, batch_records_max: u64::MAX };

    fn read(reader: &KeyReader) -> Self {
        let delay_ms = reader.get(FLUSH_DELAY_MS);
        Self {
            delay_ms,
            poll_ms: reader.get(POLL_MS).unwrap_or(delay_ms / 3),
            batch_records_max: Some(reader.get(BATCH_RECORDS_MAX))
                .filter(|most| *most > 0)
                .unwrap_or(u64::MAX),
        }
    }
}

fn poll_time(reader: &KeyReader, key: &str) -> Option<u64> {
    reader.text(key).map(|_| int(reader, key, reader.get(FLUSH_DELAY_MS) / 3, 0))
}

/// The settings of the transaction log and of snapshots.
#[derive(Clone, Debug)]
pub struct StorageKeys {
    /// `datadir.autocreate`.
    pub create_data_dir: bool,
    /// `db.autocreate`: a member without data starts a new database, even without a file `initialize`.
    pub create_database: bool,
    /// Which of the next three keys are set. zkfast chooses the others to suit the disk.
    pub is_set: SizesSet,
    /// `snapCount`: transactions between two snapshots.
    pub snap_count: u32,
    /// `snapSizeLimitInKb`: KiB of log between two snapshots; 0 or less is off.
    pub snap_log_kib: i64,
    /// `preAllocSize`: KiB by which a log file is extended ahead of its end; 0 is off.
    pub prealloc_kib: u32,
    /// `txnLogSizeLimitInKb`: KiB after which a log file is rolled; -1 is off.
    pub log_file_kib_max: i64,
    /// `txnLogWriter`; `None` selects the method that suits the disk.
    pub log_way: Option<LogWay>,
    /// `forceSync`: a transaction is on the disk before it is acknowledged. Off only if the value is `no`.
    pub force_sync: bool,
    /// `fsync.warningthresholdms`: a slower flush is logged and counted.
    pub flush_warning_ms: u32,
    pub flush_delay: FlushDelay,
    /// `snapshot.trust.empty`: start without any snapshot beside existing logs.
    pub trust_empty_snapshot: bool,
    pub snapshot_method: SnapshotMethod,
    /// `digest.enabled`: the tree has a digest, with which members compare their data.
    pub digest_enabled: bool,
    /// `autoRepair`: a member replaces damaged files by its leader's snapshot.
    pub auto_repair: bool,
}

/// Which of the keys whose default differs from Apache's are set explicitly.
#[derive(Clone, Copy, Debug)]
pub struct SizesSet {
    pub snap_count: bool,
    pub snap_log: bool,
    pub prealloc: bool,
}

impl StorageKeys {
    pub(crate) fn read(reader: &KeyReader) -> Self {
        Self {
            is_set: SizesSet {
                snap_count: reader.has(SNAP_COUNT),
                snap_log: reader.has(SNAP_LOG_KIB),
                prealloc: reader.has(PREALLOC_KIB),
            },
            snap_count: reader.get(SNAP_COUNT),
            snap_log_kib: reader.get(SNAP_LOG_KIB),
            prealloc_kib: reader.get(PREALLOC_KIB),
            log_file_kib_max: reader.get(LOG_FILE_KIB_MAX),
            log_way: reader.get(log_writes::LOG_WRITER),
            flush_warning_ms: reader.get(FLUSH_WARNING_MS),
            flush_delay: FlushDelay::read(reader),
            trust_empty_snapshot: reader.get(TRUST_EMPTY),
            snapshot_method: reader.get(log_writes::COMPRESSION),
            digest_enabled: reader.get(DIGEST),
            auto_repair: reader.get(AUTO_REPAIR),
            create_data_dir: reader.get(CREATE_DATA_DIR),
            create_database: reader.get(CREATE_DATABASE),
            force_sync: reader.get(FORCE_SYNC),
        }
    }
}

fn directory(reader: &KeyReader, key: &str) -> Option<PathBuf> {
    reader.text(key).map(spaced_path::resolve).filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// Warns if the directory in use is the trimmed name that zkfast up to 0.3.0 chose, and not Apache's (see
/// `spaced_path.rs`). Fails if both directories have data.
fn check_spaces(reader: &KeyReader, key: &str, used: &Path) -> Checked<()> {
    let is_trimmed = |value: &&str| value.trim() != *value && used == Path::new(value.trim());
    let Some(value) = reader.text(key).filter(is_trimmed) else { return Ok(()) };
    let (untrimmed, trimmed) = (escaped(value), escaped(value.trim()));
    let problem = format!("for Apache, {key} is {untrimmed}, but zkfast up to 0.3.0 has used {trimmed}");
    if spaced_path::is_ambiguous(value) {
        let fix = "Compare them with zkfast verify, and move the wrong one aside.";
        return Err(reader.error(key, format!("{problem}, and both directories have data"), fix));
    }
    reader.warn(key, format!("{problem}. That data stays in use. Before a rollback, set {key}={trimmed}"));
    Ok(())
}

/// `dataDir`, unless `data_dir` replaces it, and `dataLogDir`.
pub(crate) fn directories(reader: &KeyReader, data_dir: Option<&Path>) -> Checked<(PathBuf, PathBuf)> {
    let missing = || reader.missing(DATA_DIR.name, "Add a line such as dataDir=/var/lib/zookeeper.");
    let data_dir = data_dir.map(Path::to_path_buf).or(reader.get(DATA_DIR)).ok_or_else(missing)?;
    let log_dir = reader.get(LOG_DIR).unwrap_or_else(|| data_dir.clone());
    reader.record_default(LOG_DIR.name, log_dir.display());
    for (key, dir) in [(DATA_DIR.name, &data_dir), (LOG_DIR.name, &log_dir)] {
        check_spaces(reader, key, dir)?;
        if dir.is_relative() && reader.text(key).is_some() {
            reader.warn(key, format!("{key}={} is relative to the working directory.", dir.display()));
        }
    }
    Ok((data_dir, log_dir))
}
