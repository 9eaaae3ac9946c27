//! Decides whether a log is missing between two files, for recovery, for learners and for the tools.
//!
//! A jump in the zxids proves no loss: an epoch may end anywhere, and Apache's leader consumes a zxid without
//! logging anything when it fails to prepare a multi. A log of zkfast therefore records the last transaction
//! before it (`segment`), which is `previous` below. Apache's logs record nothing.
//!
//! | row | the later file begins | `previous` | epoch | boundary |
//! |---|---|---|---|---|
//! | 1 | without a jump | not read | any | `Complete` |
//! | 2 | with a jump | not reached | any | `Missing` |
//! | 3 | with a jump | reached | new | `Complete` |
//! | 4 | with a jump | reached | same | `NeverLogged` |
//! | 5 | with a jump | none | new | `UnprovenEpochChange` |
//! | 6 | with a jump | none | same | `UnexplainedGap` |
//!
//! `previous` is "reached" if the snapshot or the earlier logs hold it. Every reader rejects row 2, and
//! accepts rows 1, 3, 4 and 5. After row 6, recovery and the tools continue with a warning, while the reader
//! for learners fails, so that a possible loss is not replicated.

use super::log_cursor::previous_log;
use std::{io, path::Path};
use zkfast_wire::Zxid;

/// How the first record of a log file follows the history before it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LogBoundary {
    /// No transaction is missing.
    Complete,
    /// No transaction is missing, but zxids of one epoch were skipped.
    NeverLogged,
    /// The file begins a new epoch, and does not record where the old epoch ended.
    UnprovenEpochChange,
    /// Zxids of one epoch were skipped, or a log is gone.
    UnexplainedGap,
    /// The transactions through `previous` were logged, and are gone.
    Missing { previous: Zxid },
}

impl LogBoundary {
    /// Classifies the log at `path`, whose first record is `first`. A snapshot or the earlier logs hold the
    /// history through `reached`.
    pub(crate) fn before_file(path: &Path, reached: Zxid, first: Zxid) -> io::Result<Self> {
        let previous = if is_jump(reached, first) { previous_log(path)? } else { None };
        Ok(Self::of(reached, first, previous))
    }

    /// Applies the table in this file's header. `previous` is the transaction that was logged before `first`,
    /// if that is known.
    pub(crate) fn of(reached: Zxid, first: Zxid, previous: Option<Zxid>) -> Self {
        let is_new_epoch = first.epoch() != reached.epoch();
        match previous {
            _ if !is_jump(reached, first) => Self::Complete,
            Some(previous) if previous > reached => Self::Missing { previous },
            Some(_) if is_new_epoch => Self::Complete,
            Some(_) => Self::NeverLogged,
            None if is_new_epoch => Self::UnprovenEpochChange,
            None => Self::UnexplainedGap,
        }
    }
}

fn is_jump(reached: Zxid, first: Zxid) -> bool {
    first.0 > reached.0.saturating_add(1)
}

#[cfg(test)]
mod tests {
    use super::{LogBoundary::*, *};
    use zkfast_wire::Epoch;

    fn zxid(epoch: i64, counter: u32) -> Zxid {
        Zxid::new(Epoch(epoch), counter)
    }

    /// Danger: a server starts, or fills a learner, across a lost log; or it refuses a history that is
    /// complete.
    #[test]
    fn each_boundary_between_logs_meets_its_row() {
        let reached = zxid(1, 5);
        for (row, first, previous, expected) in [
            (1, zxid(1, 6), Some(reached), Complete),
            (1, zxid(1, 6), None, Complete),
            // The files overlap, or a snapshot covers the start of the later one.
            (1, zxid(1, 5), None, Complete),
            (1, zxid(1, 2), Some(zxid(1, 1)), Complete),
            (2, zxid(1, 7), Some(zxid(1, 6)), Missing { previous: zxid(1, 6) }),
            (2, zxid(2, 1), Some(zxid(1, 6)), Missing { previous: zxid(1, 6) }),
            (2, zxid(3, 1), Some(zxid(2, 1)), Missing { previous: zxid(2, 1) }),
            (3, zxid(2, 1), Some(reached), Complete),
            // A leader's snapshot is ahead of the earlier logs.
            (3, zxid(2, 1), Some(zxid(1, 3)), Complete),
            (4, zxid(1, 7), Some(reached), NeverLogged),
            (4, zxid(1, 7), Some(zxid(1, 3)), NeverLogged),
            (5, zxid(2, 1), None, UnprovenEpochChange),
            (5, zxid(3, 9), None, UnprovenEpochChange),
            (6, zxid(1, 7), None, UnexplainedGap),
        ] {
            assert_eq!(
                LogBoundary::of(reached, first, previous),
                expected,
                "row {row}: {first} after {previous:?}"
            );
        }
        assert_eq!(LogBoundary::of(Zxid(i64::MAX), Zxid(i64::MAX), None), Complete);
    }

    /// Danger: every log is read backwards to find `previous`, or a log in which that is unreadable is
    /// mistaken for one of Apache's.
    #[test]
    fn the_later_log_is_read_only_after_a_jump() {
        let directory = tempfile::tempdir().unwrap();
        let absent = directory.path().join("log.7");
        assert_eq!(LogBoundary::before_file(&absent, Zxid(6), Zxid(7)).unwrap(), Complete);
        let error = LogBoundary::before_file(&absent, Zxid(5), Zxid(7)).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
    }
}
