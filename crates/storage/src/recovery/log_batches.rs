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
    recovery::{RecoveryError, reading},
};
use std::{io, path::PathBuf, thread::Scope};
use zkfast_tree::{ApplyError, ReplayBatch, Tree, TreeConfig};
use zkfast_wire::Zxid;

/// A batch ends after the record that makes it this long: about half a millisecond of work.
const BATCH_BYTES: usize = 192 << 10;

/// What the logs hold. See the fields of [`Recovered`](crate::recovery::Recovered).
pub(crate) struct LogsRead {
    pub(crate) replayed: Replayed,
    pub(crate) damage: SurvivedDamage,
    pub(crate) floor: Zxid,
    pub(crate) history: Vec<Run>,
}

/// Records of one file.
#[derive(Default)]
struct LogBatch {
    records: ReplayBatch,
    path: PathBuf,
    /// The zxid and the offset of each record.
    places: Vec<(Zxid, u64)>,
}

impl LogBatch {
    fn failure(&self, (index, source): (usize, ApplyError)) -> RecoveryError {
        let (zxid, offset) = self.places[index];
        RecoveryError::Transaction { path: self.path.clone(), offset, zxid, source }
    }

    /// Fails if an earlier record could not be applied, which is the error that recovery reports.
    fn send(&mut self, feed: Feed<'_, Self>) -> Result<(), RecoveryError> {
        let is_wanted = feed(self, self.records.bytes().max(BATCH_BYTES));
        self.records.clear(2 * BATCH_BYTES);
        self.places.clear();
        if is_wanted { Ok(()) } else { Err(reading(&self.path)(io::ErrorKind::Interrupted.into())) }
    }
}

/// Begins to read the transactions after `after`, and up to `history_bytes_max` of the history before them.
/// The returned function applies those transactions. If the tree outgrows its room, that function frees it
/// and reads on.
pub(crate) fn start<'scope>(
    scope: &'scope Scope<'scope, '_>,
    dirs: &'scope DataDirs,
    config: &'scope TreeConfig,
    after: Zxid,
    history_bytes_max: u64,
    rules: ReadRules,
) -> impl FnOnce(&mut Option<Tree>) -> Result<LogsRead, RecoveryError> {
    let read = move |feed: Feed<'_, LogBatch>| {
        let before = if rules.is_shared() { history::before } else { history::before_start };
        let earlier = if history_bytes_max > 0 { before(dirs, after, history_bytes_max) } else { Ok(None) };
        let (mut floor, mut history) = earlier.map_err(reading(&dirs.logs))?.unwrap_or((after, Vec::new()));
        // A tool reports all damage. Records that learners may need are cached by now, and need their index.
        let covered = if rules.is_shared() || floor < after { Covered::Read } else { Covered::Skip };
        let mut batch = LogBatch::default();
        let outcome = replay::replay::<RecoveryError>(dirs, after, covered, rules, |place| {
            if place.is_after_hole {
                // Transactions may be missing before this one, so the earlier history must not be sent to other servers.
                history.clear();
                floor = place.zxid;
            } else {
                history::add_to_runs(&mut history, place.zxid);
            }
            if batch.records.bytes() >= BATCH_BYTES || batch.path.as_os_str() != place.path.as_os_str() {
                batch.send(feed)?;
                place.path.clone_into(&mut batch.path);
            }
            batch.places.push((place.zxid, place.offset));
            let pushed = batch.records.push(config, place.transaction);
            pushed.map_err(|error| batch.failure((batch.places.len() - 1, error.into())))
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
