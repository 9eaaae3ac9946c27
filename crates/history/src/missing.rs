//! Finds the transactions that a server's logs lack: those before the oldest log, and those that the server
//! received only as a leader's snapshot.

use super::span::time_text;
use std::{fmt, fs::File, os::unix::fs::MetadataExt};
use zkfast_storage::{
    data_dirs::NamedFile,
    log_scan,
    snapshot::InvalidSnapshot,
    snapshot_scan::{self, SnapshotEntry},
};
use zkfast_wire::Zxid;

/// A period whose transactions a source lacks. Each end is a zxid with a time.
#[derive(Clone, Copy)]
pub struct MissingPeriod {
    /// The last transaction before the period. `None` if the source begins after the period.
    pub after: Option<(Zxid, i64)>,
    /// The highest zxid that may be missing, and the latest time that it can have. `None` if the source ends
    /// before the period.
    pub through: Option<(Zxid, i64)>,
}

impl fmt::Display for MissingPeriod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the transactions")?;
        for (word, end) in [("after", self.after), ("through", self.through)] {
            if let Some((zxid, time_ms)) = end {
                write!(f, " {word} {zxid} ({})", time_text(time_ms))?;
            }
        }
        Ok(())
    }
}

/// The end of the period before `logs`. `None` if they reach back to the first transaction of all.
pub fn before_logs(snapshots: &[NamedFile], logs: &[NamedFile]) -> Option<(Zxid, i64)> {
    let (log, (first, first_ms)) =
        logs.iter().find_map(|log| Some((log, log_scan::first_transaction(log)?)))?;
    // A snapshot that the logs continue shows that the server was idle until their first transaction.
    let is_continued = |base: &&NamedFile| {
        base.zxid.next() == Some(first) || first.counter() == 1 && !log_scan::may_follow_hole(log, base.zxid)
    };
    match snapshots.iter().rfind(|snapshot| snapshot.zxid < first).filter(is_continued) {
        Some(base) => (!is_initial(base)).then(|| (base.zxid, first_ms.min(written_ms(base)))),
        // A standalone server begins in epoch 0, and an ensemble in epoch 1.
        None if first.counter() == 1 && first.epoch().0 <= 1 => None,
        None => Some((Zxid(first.0.saturating_sub(1)), first_ms)),
    }
}

/// The end of the period that the server has only as a snapshot, between the logged transactions `after` and
/// `before`.
pub fn only_in_snapshot(snapshots: &[NamedFile], after: Zxid, before: Zxid) -> Option<(Zxid, i64)> {
    // The start of an epoch is no transaction.
    let snapshot = snapshots.iter().rfind(|snapshot| snapshot.zxid < before && snapshot.zxid.counter() > 0);
    snapshot.filter(|snapshot| snapshot.zxid > after).map(|snapshot| (snapshot.zxid, written_ms(snapshot)))
}

/// The transactions of a snapshot are older than its file.
fn written_ms(snapshot: &NamedFile) -> i64 {
    let metadata = snapshot.path.metadata();
    metadata.map_or(0, |file| file.mtime().saturating_mul(1000).saturating_add(file.mtime_nsec() / 1_000_000))
}

/// Whether no client had created a znode before this snapshot. An ensemble may elect several leaders first.
fn is_initial(snapshot: &NamedFile) -> bool {
    let mut is_initial = snapshot.zxid == Zxid::ZERO;
    if !is_initial
        && snapshot.zxid.counter() == 0
        && let Ok(plain) = File::open(&snapshot.path).and_then(snapshot_scan::plain)
    {
        // The root is the first znode, so the scan ends there.
        let _ = snapshot_scan::scan(plain, |entry| {
            let SnapshotEntry::Node(root) = entry else { return Ok(()) };
            is_initial = root.stat.pzxid == Zxid::ZERO && root.stat.mzxid == Zxid::ZERO;
            Err(InvalidSnapshot::Unfinished)
        });
    }
    is_initial
}
