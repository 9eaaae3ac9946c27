//! Verifies in the background the data that startup has skipped because the tree does not depend on it.
//!
//! That data is the records before the snapshot in a finished log, and the older snapshot at which a member's
//! history begins. Damage there loses nothing, but it is an early sign of a failing disk.

use crate::{
    data_dirs::{DataDirs, NamedFile, first_log_after},
    log::{
        history::warn_of_older_snapshot,
        log_cursor::{LogCursor, READ_BYTES},
    },
    recovery::{Recovered, replay::warn_of_covered_damage},
    snapshot::snapshot_scan::{is_whole_paced, may_defer_check},
};
use rustix::fs::Advice;
use std::{fs::File, path::PathBuf, time::Duration};
use zkfast_wire::Zxid;

/// The rate of reading, in bytes a second: 6 % of the quota of a usual cloud volume.
const BYTES_PER_SECOND: u64 = 8 << 20;

/// The files that a start has not read in full.
#[derive(Debug)]
pub struct DeferredCheck {
    /// The zxid of the snapshot that was loaded.
    covered: Zxid,
    /// A log, and the offset at which the start began to read it.
    log: Option<(NamedFile, usize)>,
    snapshot: Option<NamedFile>,
}

impl DeferredCheck {
    /// Call this before the next record is logged. `None` if the start has read everything.
    pub fn after(recovered: &Recovered, dirs: &DataDirs) -> Option<Self> {
        let (covered, logs) = (recovered.snapshot.as_ref()?.zxid, dirs.logs().ok()?);
        let has_older_history = recovered.floor < covered;
        let log = logs.get(first_log_after(&logs, covered)).filter(|_| !has_older_history).and_then(|log| {
            let mut cursor = LogCursor::open(log, Some(covered)).ok()?;
            cursor.skip_to_last_flush().then(|| (log.clone(), cursor.offset()))
        });
        let snapshot =
            dirs.snapshots().ok()?.into_iter().find(|file| {
                has_older_history && file.zxid == recovered.floor && may_defer_check(&file.path)
            });
        (log.is_some() || snapshot.is_some()).then_some(Self { covered, log, snapshot })
    }

    /// Returns the damaged files, and logs a warning for each. Calls `pause` between reads, and ends if that
    /// returns false.
    pub fn run(self, mut pause: impl FnMut(Duration) -> bool) -> Vec<PathBuf> {
        let (mut is_running, mut damaged) = (true, Vec::new());
        let mut pace = |bytes: usize| {
            is_running &= pause(Duration::from_nanos(bytes as u64 * 1_000_000_000 / BYTES_PER_SECOND));
            is_running
        };
        if let Some((log, end)) = &self.log
            && let Some(offset) = find_damage(log, *end, self.covered, &mut pace)
        {
            warn_of_covered_damage(&log.path, offset, self.covered);
            damaged.push(log.path.clone());
        }
        // A purge may remove the file meanwhile.
        if let Some(NamedFile { path, .. }) = &self.snapshot
            && !is_whole_paced(path, &mut |bytes| pace(bytes) && path.exists())
            && is_running
            && path.exists()
        {
            warn_of_older_snapshot(path);
            damaged.push(path.clone());
        }
        damaged
    }
}

/// The offset of the first damage before `end`. Ends early if the log is purged or cut.
fn find_damage(
    log: &NamedFile,
    end: usize,
    covered: Zxid,
    pace: &mut impl FnMut(usize) -> bool,
) -> Option<usize> {
    let is_uncut = || log.path.metadata().is_ok_and(|file| file.len() > end as u64);
    // With readahead, a flush of the log would wait for megabytes.
    let mut cursor = LogCursor::of(File::open(&log.path).ok()?, log, Some(covered), Advice::Random).ok()?;
    let mut paced_offset = 0;
    while cursor.offset() < end {
        let offset = cursor.offset();
        if cursor.advance().is_err() || cursor.skipped.is_some() {
            return is_uncut().then_some(offset);
        }
        if offset >= paced_offset + READ_BYTES {
            (pace(offset - paced_offset) && is_uncut()).then_some(())?;
            paced_offset = offset;
        }
    }
    None
}
