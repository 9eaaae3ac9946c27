//! Replays the logs into a tree. A second thread reads, verifies and hashes the records.

use super::{
    read_rules::ReadRules,
    replay::{self, Covered, Replayed, SurvivedDamage},
    upkeep::Upkeep,
};
use crate::{
    data_dirs::DataDirs,
    log::history::{self, Run},
    read_ahead::{Feed, ReadAhead},
    recovery::{RecoveryError, read_error_at},
    snapshot::snapshot_scan::{is_whole, may_defer_check},
};
use std::{
    io,
    path::{Path, PathBuf},
    thread::Scope,
};
use zkfast_tree::{ApplyError, ReplayBatch, Tree, TreeConfig};
use zkfast_wire::Zxid;

/// A batch ends after the record that makes it this long: about half a millisecond of work.
const BATCH_BYTES: usize = 192 << 10;

/// The result of reading the logs.
pub(crate) struct LogsRead {
    pub(crate) replayed: Replayed,
    pub(crate) damage: SurvivedDamage,
    /// The logs hold every transaction after this zxid.
    pub(crate) floor: Zxid,
    /// The zxids after `floor`.
    pub(crate) history: Vec<Run>,
}

/// Records of one file.
#[derive(Default)]
struct LogBatch {
    records: ReplayBatch,
    path: PathBuf,
    /// The zxid and the offset of each record.
    positions: Vec<(Zxid, u64)>,
}

impl LogBatch {
    fn failure(&self, (index, source): (usize, ApplyError)) -> RecoveryError {
        let (zxid, offset) = self.positions[index];
        RecoveryError::Transaction { path: self.path.clone(), offset, zxid, source }
    }

    /// Passes the batch to the tree's thread. Fails if that thread has stopped at a record that it could not
    /// apply. Recovery then reports that record's error instead of this one.
    fn send(&mut self, feed: Feed<'_, Self>) -> Result<(), RecoveryError> {
        let is_wanted = feed(self, self.records.bytes().max(BATCH_BYTES));
        self.records.clear(2 * BATCH_BYTES);
        self.positions.clear();
        if is_wanted { Ok(()) } else { Err(read_error_at(&self.path)(io::ErrorKind::Interrupted.into())) }
    }
}

/// Begins to read the transactions after `after`, and up to `history_bytes_max` of the history before them.
/// The returned function applies those transactions. If the tree exceeds a tool's memory limit, that function
/// frees the tree and only verifies the remaining records.
pub(crate) fn start<'scope>(
    scope: &'scope Scope<'scope, '_>,
    dirs: &'scope DataDirs,
    config: &'scope TreeConfig,
    after: Zxid,
    history_bytes_max: u64,
    rules: ReadRules,
) -> impl FnOnce(&mut Option<Tree>) -> Result<LogsRead, RecoveryError> {
    let read = move |feed: Feed<'_, LogBatch>| {
        // A start leaves the checksum of a large snapshot to `DeferredCheck`. Learners need only the logs. If
        // that snapshot is damaged and a truncation needs it, the member fetches the leader's snapshot.
        let is_usable = |path: &Path| !rules.is_shared() && may_defer_check(path) || is_whole(path);
        let earlier = match history_bytes_max {
            0 => Ok(None),
            bytes_max => history::find_older_history_with(dirs, after, bytes_max, is_usable),
        };
        let (mut floor, mut history) =
            earlier.map_err(read_error_at(&dirs.logs))?.unwrap_or((after, Vec::new()));
        // A tool reads the records before the snapshot too, to report all damage. So does a server whose
        // learners may need them: they are in the page cache by now, and must be indexed.
        let covered = if rules.is_shared() || floor < after { Covered::Read } else { Covered::Skip };
        let mut batch = LogBatch::default();
        let outcome = replay::replay::<RecoveryError>(dirs, after, covered, rules, |record| {
            if record.is_after_hole {
                // Transactions may be missing before this one, so the earlier history must not be sent to other servers.
                history.clear();
                floor = record.zxid;
            } else {
                history::add_to_runs(&mut history, record.zxid);
            }
            if batch.records.bytes() >= BATCH_BYTES || batch.path.as_os_str() != record.path.as_os_str() {
                batch.send(feed)?;
                record.path.clone_into(&mut batch.path);
            }
            batch.positions.push((record.zxid, record.offset));
            let pushed = batch.records.push(config, record.transaction);
            pushed.map_err(|error| batch.failure((batch.positions.len() - 1, error.into())))
        });
        batch.send(feed)?;
        let (replayed, damage) = outcome?;
        Ok(LogsRead { replayed, damage, floor, history })
    };
    let sizes = dirs.logs().into_iter().flatten().filter_map(|log| Some(log.path.metadata().ok()?.len()));
    let (batches, mut upkeep) = (ReadAhead::start(scope, sizes.sum(), read), Upkeep::default());
    move |tree| {
        batches.for_each::<RecoveryError>(|batch| {
            let Some(built) = tree.as_mut() else { return Ok(()) };
            upkeep.note(built, batch.records.bytes());
            built.replay(&batch.records).map_err(|failed| batch.failure(failed))?;
            if !rules.has_room_for(built) {
                *tree = None;
            }
            Ok(())
        })?
    }
}
