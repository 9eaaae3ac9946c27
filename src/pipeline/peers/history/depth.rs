//! Tracks the bytes of log after each zxid, to choose between DIFF and SNAP (rows Q49, Q51).
//!
//! Apache's leader compares the size of the log files with `snapshotSizeFactor` times the newest snapshot
//! (`ZKDatabase.calculateTxnLogSizeLimit`). Here preallocated space does not count. Up to [`ALWAYS_BYTES`] are always
//! sent as a DIFF, because a learner that installs a snapshot loses the log from which it could serve others.

use std::collections::VecDeque;
use zkfast_wire::Zxid;

const MARK_SPACING_BYTES: u64 = 256 << 10;

/// The marks cover 16 GiB of log. A longer DIFF costs more than any snapshot that fits in memory.
const MARKS_MAX: usize = 65_536;

/// A DIFF of up to this size is sent whatever the snapshot's size.
const ALWAYS_BYTES: u64 = 1 << 20;

/// Marks along the log, oldest first: a zxid, and the bytes appended up to it.
#[derive(Debug, Default)]
pub(super) struct LogDepth {
    marks: VecDeque<(Zxid, u64)>,
    bytes: u64,
}

impl LogDepth {
    /// Indexes a log that ends at `last`. `files` has the zxid before each file's first record and the file's size,
    /// oldest first.
    pub(super) fn of_files(files: &[(Zxid, u64)], last: Zxid) -> Self {
        let mut this = Self::default();
        for (before, bytes) in files {
            this.marks.push_back((*before, this.bytes));
            this.bytes += bytes;
        }
        this.marks.push_back((last, this.bytes));
        this
    }

    /// Counts appended records that end at `zxid`.
    pub(super) fn append(&mut self, zxid: Zxid, bytes: usize) {
        self.bytes += bytes as u64;
        if self.marks.back().is_none_or(|(_, marked)| self.bytes - marked >= MARK_SPACING_BYTES) {
            self.marks.push_back((zxid, self.bytes));
            if self.marks.len() > MARKS_MAX {
                self.marks.pop_front();
            }
        }
    }

    pub(super) fn truncate(&mut self, zxid: Zxid) {
        while self.marks.pop_back_if(|(marked, _)| *marked > zxid).is_some() {}
        self.bytes = self.marks.back().map_or(0, |(_, bytes)| *bytes);
    }

    /// The zxid after which a DIFF is cheaper than a snapshot of `snapshot_bytes`. That size is 0 if there is
    /// no snapshot yet. With a negative `factor`, no DIFF is read from the files.
    pub(super) fn cheap_from(&self, snapshot_bytes: u64, factor: f64) -> Zxid {
        if factor < 0.0 {
            return Zxid(i64::MAX);
        }
        if snapshot_bytes == 0 {
            return Zxid(i64::MIN);
        }
        self.within(((snapshot_bytes as f64 * factor) as u64).max(ALWAYS_BYTES))
    }

    /// The oldest marked zxid after which the log has at most `bytes_max` bytes.
    pub(super) fn within(&self, bytes_max: u64) -> Zxid {
        let first = self.marks.partition_point(|(_, bytes)| self.bytes - bytes > bytes_max);
        self.marks.get(first).map_or(Zxid(i64::MAX), |(zxid, _)| *zxid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a learner is sent gigabytes of log where the snapshot has some kilobytes, or a snapshot of gigabytes for a few
    /// records.
    #[test]
    fn diff_is_limited_by_snapshot_size_factor() {
        let mut depth = LogDepth::of_files(&[(Zxid(0), 8 << 20), (Zxid(100), 4 << 20)], Zxid(200));
        for zxid in 201..=300 {
            depth.append(Zxid(zxid), 64 << 10);
        }
        let mib = 1 << 20;
        let check = |snapshot_bytes, factor, expected: std::ops::RangeInclusive<i64>| {
            let from = depth.cheap_from(snapshot_bytes, factor).0;
            assert!(expected.contains(&from), "{snapshot_bytes} bytes, factor {factor}: {from}");
        };
        check(100 * mib, 0.33, 0..=0);
        check(16 * mib, 0.75, 100..=100);
        check(8 * mib, 0.5, 232..=240);
        check(1, 0.33, 280..=290);
        check(1, -1.0, i64::MAX..=i64::MAX);
        check(0, 0.33, i64::MIN..=i64::MIN);
    }

    #[test]
    fn depth_follows_truncation_and_snapshot() {
        let mut depth = LogDepth::of_files(&[], Zxid(0));
        for zxid in 1..=100 {
            depth.append(Zxid(zxid), 64 << 10);
        }
        depth.truncate(Zxid(20));
        assert!((1 << 20..2 << 20).contains(&depth.bytes), "{}", depth.bytes);
        depth = LogDepth::of_files(&[], Zxid(500));
        depth.append(Zxid(501), 10);
        assert_eq!(depth.cheap_from(10, 0.0), Zxid(500));
    }
}
