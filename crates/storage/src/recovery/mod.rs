//! Recovery: loads the newest valid snapshot and replays every transaction after it (rows P10, P15, P29-P32).
//!
//! Runs once, before any client is served. [`plan`] reads and decides, and changes nothing, so the tools run
//! it too. The repairs that follow (a torn tail is cut, an empty log removed) may be interrupted and done
//! again.
//!
//! The result is a tree with every acknowledged transaction, or an error that names the file, the offset and
//! the zxid.

pub mod cut_off;
pub mod deferred_check;
pub(crate) mod log_batches;
pub mod log_repair;
pub mod misnamed;
pub mod plan;
pub mod read_rules;
pub mod rebuild;
pub mod replay;
#[cfg(test)]
mod second_start;
pub mod traces;
pub mod upkeep;

use crate::{
    data_dirs::{DataDirs, add_path},
    log::{history::Run, log_cursor::LogCursor},
    snapshot::{self, InvalidSnapshot, SnapshotError, SnapshotOptions, snapshot_scan},
};
use plan::RecoveryPlan;
use read_rules::ReadRules;
use replay::{Repair, ReplayError, Replayed};
use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};
use traces::LossTrace;
use zkfast_tree::{ApplyError, EphemeralParent, Tree, TreeConfig};
use zkfast_wire::Zxid;

/// Snapshots tried, newest first (P29).
pub const SNAPSHOTS_TRIED_MAX: usize = 100;

/// Why the server must not start on these files.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum RecoveryError {
    /// The logs cannot be used as they are.
    #[error(transparent)]
    Log(#[from] ReplayError),
    /// The files are consistent, but show that they once had more transactions.
    #[error(transparent)]
    Lost(#[from] LossTrace),
    /// There are snapshots, but none is valid.
    #[error(
        "none of {tried} snapshots in {} is valid; the newest, {newest}: {reason}. Restore one from a backup; or, in an \
         ensemble, check with `zkfast status` that the other servers have a leader and that your data is there, then move this \
         server's version-2 directory aside and let it copy their state",
        path.display()
    )]
    NoValidSnapshot { path: PathBuf, tried: usize, newest: String, reason: InvalidSnapshot },
    /// The newest snapshot is damaged, and the logs do not lead from an older one to its state. They have
    /// nothing between `before` and `zxid`, which is the zxid in its name.
    #[error(
        "{} is damaged ({reason}), and the logs after the next older snapshot do not lead to its state: they have \
         nothing between {before} and {zxid}, so acknowledged transactions would be gone. Restore the file from a backup; or, in an \
         ensemble, check with `zkfast status` that the other servers have a leader and that your data is there, then move this \
         server's version-2 directory aside and let it copy their state; or move only \
         the snapshot away, and lose what it held",
        path.display()
    )]
    SnapshotLost { path: PathBuf, reason: InvalidSnapshot, zxid: Zxid, before: Zxid },
    /// There are logs but no snapshot at all.
    #[error(
        "there are logs in {} but no snapshot: the state they continue is missing. Restore a snapshot from a backup; \
         or, if this server was upgraded from ZooKeeper 3.4 and never wrote one, start once with \
         snapshot.trust.empty=true in zoo.cfg",
        path.display()
    )]
    NoSnapshot { path: PathBuf },
    /// A transaction cannot be applied.
    #[error("transaction {zxid} at byte {offset} of {} cannot be applied: {source}", path.display())]
    Transaction { path: PathBuf, offset: u64, zxid: Zxid, source: ApplyError },
    /// The data has TTL znodes, but `extendedTypesEnabled` is off.
    #[error(
        "the znode {} has children and belongs to 0x{:x}, which is no session here: it was created as a TTL node. Start the \
         server with extendedTypesEnabled=true in zoo.cfg (or -Dzookeeper.extendedTypesEnabled=true in JVMFLAGS), as it had \
         when the znode was created",
        .0.path, .0.owner.0
    )]
    TtlNodes(#[from] EphemeralParent),
    /// The snapshot of the initial tree cannot be written.
    #[error(
        "cannot {} {}, the snapshot of the empty state with which the logs begin: {}. Without it the next start could not \
         tell them from logs whose snapshot was lost. Free space there (it needs less than 1 KiB), or give the directory to the \
         user that runs the server, and start again",
        .0.action, .0.path.display(), .0.source
    )]
    FirstSnapshot(#[from] SnapshotError),
    /// A directory cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
}

/// How to recover.
#[derive(Clone, Debug, Default)]
pub struct RecoveryOptions {
    /// `snapshot.trust.empty`: logs without any snapshot continue an empty tree.
    pub trusts_empty: bool,
    /// An empty disk is not trusted to be a new server's (P4), so no initial snapshot is written.
    pub doubts_empty: bool,
    /// No other voter can refill this server, so the files must hold every transaction that its marker files
    /// (`markers/`) record.
    pub is_only_copy: bool,
    /// How the first snapshot of an empty disk is written.
    pub snapshot: SnapshotOptions,
    /// The maximum bytes of log before the snapshot that are read to find how much history can be sent to learners; 0 on a
    /// standalone server.
    pub history_bytes_max: u64,
}

/// An invalid snapshot that recovery has skipped. The server logs a warning for it.
#[derive(Debug)]
pub struct SkippedSnapshot {
    /// The file.
    pub path: PathBuf,
    /// Its last transaction, or an earlier one, by its name.
    pub zxid: Zxid,
    /// The reason why it is invalid.
    pub reason: InvalidSnapshot,
}

/// The result of recovery.
pub struct Recovered {
    /// The state after the last transaction.
    pub tree: Tree,
    /// Last zxid on the disk, committed or not (P31).
    pub last: Zxid,
    /// The snapshot that the tree was built from. `None` if the disk was empty, or its logs were trusted to
    /// begin with nothing.
    pub snapshot: Option<snapshot::SnapshotInfo>,
    /// The logs hold every transaction after this zxid, which is that of the loaded snapshot or of an older
    /// one.
    pub floor: Zxid,
    /// The zxids after `floor`.
    pub history: Vec<Run>,
    /// Snapshots that are not valid.
    pub skipped: Vec<SkippedSnapshot>,
    /// The result of replaying the logs, with the repairs that were carried out.
    pub replayed: Replayed,
    /// Time of the whole recovery.
    pub elapsed: Duration,
}

impl Recovered {
    /// Whether the disk held nothing.
    pub fn is_empty(&self) -> bool {
        self.snapshot.is_none() && self.replayed.records == 0
    }

    /// The torn tail that was cut, if there was one: file and its good bytes.
    pub fn cut(&self) -> Option<(&PathBuf, u64)> {
        self.replayed.repairs.iter().find_map(|repair| match repair {
            Repair::Cut { path, bytes } => Some((path, *bytes)),
            Repair::Trim { .. } | Repair::Remove { .. } => None,
        })
    }
}

/// Recovers the state from `dirs`, which must exist and be locked.
///
/// Where there is no snapshot, one of the initial tree is written before this returns, so that logs are never without a
/// snapshot before them: on an empty disk, and with logs that are trusted to begin with an empty tree.
pub fn recover(
    dirs: &DataDirs,
    config: &TreeConfig,
    options: &RecoveryOptions,
) -> Result<Recovered, RecoveryError> {
    read_and_repair(dirs, config, options, ReadRules::START)
}

/// [`recover`] for a server with `forceSync=no`, whose log ends at the first sector that a power cut has left unwritten.
pub fn recover_unsynced(
    dirs: &DataDirs,
    config: &TreeConfig,
    options: &RecoveryOptions,
) -> Result<Recovered, RecoveryError> {
    read_and_repair(dirs, config, options, ReadRules { is_durable: false, ..ReadRules::START })
}

fn read_and_repair(
    dirs: &DataDirs,
    config: &TreeConfig,
    options: &RecoveryOptions,
    rules: ReadRules,
) -> Result<Recovered, RecoveryError> {
    // This comes first, because a compressed snapshot needs the space to be unpacked.
    snapshot::remove_unfinished(dirs).map_err(read_error_at(&dirs.snapshots))?;
    RecoveryPlan::read(dirs, config, options, rules)?.repair(dirs, config, options)
}

pub(crate) fn read_error_at(path: &Path) -> impl FnOnce(io::Error) -> RecoveryError {
    move |source| RecoveryError::Io { path: path.to_owned(), source }
}

/// Decides for the server and the tools whether directories without a snapshot continue the empty tree. Changes no file.
///
/// # Errors
/// [`RecoveryError::NoSnapshot`] if they do not, or [`RecoveryError::Io`].
pub fn check_without_snapshot(dirs: &DataDirs, trusts_empty: bool) -> Result<(), RecoveryError> {
    if !trusts_empty && has_records(dirs).map_err(read_error_at(&dirs.logs))? {
        return Err(RecoveryError::NoSnapshot { path: dirs.logs.clone() });
    }
    Ok(())
}

/// Reads the logs after the newest whole snapshot as a start does, but builds no tree and changes no file. No
/// server may be writing them.
///
/// # Errors
/// The error for which a start would refuse these logs.
pub fn check_logs(dirs: &DataDirs) -> Result<(), ReplayError> {
    let snapshots = dirs.snapshots().unwrap_or_default();
    let Some(base) = snapshots.iter().rfind(|file| snapshot_scan::is_whole(&file.path)) else {
        return Ok(());
    };
    replay::replay::<ReplayError>(dirs, base.zxid, replay::Covered::Read, ReadRules::START, |_| Ok(()))
        .map(drop)
}

/// Whether any log holds a transaction.
fn has_records(dirs: &DataDirs) -> io::Result<bool> {
    for log in dirs.logs()? {
        // A record after damage counts too.
        let mut cursor = LogCursor::open(&log, Some(Zxid(i64::MAX))).map_err(add_path(&log.path))?;
        if cursor.advance().is_ok() {
            return Ok(true);
        }
    }
    Ok(false)
}
