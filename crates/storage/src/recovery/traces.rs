//! Detects transactions that the readable files lack, from the digests after a gap and from the *markers*:
//! the files `committedZxid`, `currentEpoch` and `neededLog`.
//!
//! An application cannot tell an empty or shortened tree from a correct one. So such evidence fails a
//! recovery, even if the remaining files are consistent.

use super::{
    Recovered,
    replay::{Gap, GapCause},
};
use crate::{
    data_dirs::DataDirs,
    log::{boundary::LogBoundary, log_scan},
    markers::{
        epochs::{self, EpochFile},
        needed_log, proven,
    },
};
use std::path::PathBuf;
use zkfast_wire::{Epoch, Zxid};

/// The evidence that the files once had more transactions.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum LossTrace {
    /// Only markers are left.
    #[error(
        "all snapshots and logs are missing, although {} shows that this server has had data",
        marker.display()
    )]
    Deleted { marker: PathBuf },
    /// The files end before `committedZxid`, or before the first record of the log in `neededLog`.
    #[error(
        "the snapshots and logs end at {last}, although {} shows that this server has had {committed}",
        marker.display()
    )]
    Shortened { marker: PathBuf, last: Zxid, committed: Zxid },
    /// One of Apache's logs is gone, between the transaction `after` and the log at `path`.
    #[error(
        "transactions are missing between {after} and {}: the digests from that log on do not match the \
         znodes, so a log file is gone, or the end of the one before",
        path.display()
    )]
    Gap { path: PathBuf, after: Zxid },
}

/// The markers that only a server with data writes.
pub(super) struct DataMarkers {
    committed: Zxid,
    needed: Zxid,
    /// The name of a marker that shows that the server has had data.
    found: Option<&'static str>,
}

impl DataMarkers {
    /// Call it before the logs are read, so that the logs of a running server are at least as new as the
    /// markers. With `doubts_empty`, a server writes `neededLog` even without a snapshot, so that file proves
    /// nothing.
    pub(super) fn read(dirs: &DataDirs, doubts_empty: bool) -> Self {
        let directory = &dirs.snapshots;
        let committed = proven::read(directory);
        let epoch = epochs::read(directory, EpochFile::Current).ok().flatten();
        let found = [
            (proven::NAME, committed != Zxid::ZERO || proven::is_damaged(directory)),
            (EpochFile::Current.name(), epoch > Some(Epoch(0))),
            (needed_log::NAME, !doubts_empty && directory.join(needed_log::NAME).exists()),
        ];
        let found = found.into_iter().find_map(|(name, is_found)| is_found.then_some(name));
        Self { committed, needed: needed_log::read(directory), found }
    }

    /// Fails if the recovered `state` has less than the markers record. If the log is not durable
    /// (`forceSync=no`), the operator has accepted that a power cut may shorten it.
    pub(super) fn check(
        &self,
        dirs: &DataDirs,
        state: &Recovered,
        is_durable: bool,
    ) -> Result<(), LossTrace> {
        let (committed, last) = (self.committed, state.last);
        if let Some(name) = self.found.filter(|_| state.is_empty()) {
            return Err(LossTrace::Deleted { marker: dirs.snapshots.join(name) });
        }
        // An orderly stop also writes a snapshot, which is durable in any case.
        let was_stopped = self.needed == Zxid::ZERO;
        if proven::is_beyond(committed, last) && (is_durable || was_stopped) {
            return Err(LossTrace::Shortened { marker: dirs.snapshots.join(proven::NAME), last, committed });
        }
        if is_durable && self.needed > last && !needed_log::is_cut_by_repair(dirs, self.needed) {
            let marker = dirs.snapshots.join(needed_log::NAME);
            return Err(LossTrace::Shortened { marker, last, committed: self.needed });
        }
        Ok(())
    }
}

/// Fails if zxids are missing before one of Apache's logs, and no digest has matched since.
///
/// At a new epoch, zxids are always missing. The digests then also differ if the new leader's tree was wrong,
/// which only the members together can decide. So that boundary counts only on a server without other voters
/// (`is_only_copy`).
pub(super) fn check_gaps(state: &Recovered, is_only_copy: bool) -> Result<(), LossTrace> {
    let Some(matched) = state.tree.digest_comparison().1.map(|difference| difference.after) else {
        return Ok(());
    };
    let is_confirmed = |gap: &&Gap| matches!(gap.cause, GapCause::Unknown { .. }) && matched <= gap.after;
    let gap = state.replayed.gaps.iter().find(is_confirmed).map(|gap| (gap.path.clone(), gap.after));
    match gap.or_else(|| is_only_copy.then(|| unproven_epoch_after(state, matched))?) {
        Some((path, after)) => Err(LossTrace::Gap { path, after }),
        None => Ok(()),
    }
}

/// The log that begins a new epoch directly after `last`, if it does not record where the old epoch ended.
fn unproven_epoch_after(state: &Recovered, last: Zxid) -> Option<(PathBuf, Zxid)> {
    let (first, _) = *state.history.iter().find(|(_, end)| *end > last)?;
    let path = state.replayed.files.iter().find(|path| log_scan::alone(path).zxid == first)?;
    let boundary = LogBoundary::before_file(path, last, first).ok()?;
    (boundary == LogBoundary::UnprovenEpochChange).then(|| (path.clone(), last))
}
