//! An index of the zxids in this server's log, and how far they are durable.
//!
//! Zxids are consecutive within an epoch, except where an Apache leader skips some, so a few runs describe millions of records. A
//! leader plans synchronisations from the runs, and a learner validates proposals, without reading the disk. `appended` is the
//! last zxid handed to the log; `durable` is the last that survives a crash.

use std::collections::VecDeque;
use zkfast_wire::Zxid;

/// Consecutive zxids of one epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// The first.
    pub first: Zxid,
    /// The last.
    pub last: Zxid,
}

impl Run {
    pub(crate) const fn single(zxid: Zxid) -> Self {
        Self { first: zxid, last: zxid }
    }
}

/// The limit on indexed runs (epochs and gaps); older ones are available only from the snapshot. A run takes 16 bytes, and
/// results from an election or from a request that an Apache leader cannot prepare.
const RUNS_MAX: usize = 4096;

/// Which records the log holds after `floor`, and its two ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tail {
    /// The zxid of the snapshot from which the log continues. Records up to it may have been purged.
    floor: Zxid,
    runs: VecDeque<Run>,
    appended: Zxid,
    durable: Zxid,
}

impl Tail {
    /// A recovered log without records to send: the snapshot has everything through `last`, which is durable.
    pub const fn recovered(last: Zxid) -> Self {
        Self { floor: last, runs: VecDeque::new(), appended: last, durable: last }
    }

    /// A log that was recovered with its records after `floor`: *all* of them, in order.
    ///
    /// # Panics
    /// If a zxid does not follow on the one before it.
    pub fn with_records(floor: Zxid, zxids: impl IntoIterator<Item = Zxid>) -> Self {
        let mut tail = Self::recovered(floor);
        for zxid in zxids {
            tail.append(zxid);
        }
        tail.durable = tail.appended;
        tail
    }

    /// The zxid after which this history can be sent to learners.
    pub const fn floor(&self) -> Zxid {
        self.floor
    }

    /// The last record handed to the log.
    pub const fn appended(&self) -> Zxid {
        self.appended
    }

    /// The last record that survives a crash.
    pub const fn durable(&self) -> Zxid {
        self.durable
    }

    /// Whether `zxid` may come next: it must be above the last one. Only a zkfast leader guarantees no gaps within its epoch;
    /// Apache's followers (`Follower.processPacket`) warn about a gap and continue (row Q50). No leader uses counter 0, but this
    /// history may come from a standalone Apache server, which does.
    pub fn follows(&self, zxid: Zxid) -> bool {
        zxid > self.appended && zxid.counter() > 0
    }

    /// The run of transactions that follows `after`. It ends at the next gap or epoch, or at `through`.
    pub(crate) fn stretch(&self, after: Zxid, through: Zxid) -> Option<Run> {
        let first = self.after(after).filter(|first| *first <= through)?;
        let run = self.runs.iter().rev().find(|run| run.first <= first)?;
        Some(Run { first, last: run.last.min(through) })
    }

    /// Notes a record on its way to the log.
    ///
    /// # Panics
    /// If `zxid` does not follow: the log would not be in order.
    pub fn append(&mut self, zxid: Zxid) {
        assert!(zxid > self.appended, "the log must be in order: {zxid} after {}", self.appended);
        self.appended = zxid;
        match self.runs.back_mut() {
            Some(run) if run.last.next() == Some(zxid) => run.last = zxid,
            _ => {
                self.runs.push_back(Run { first: zxid, last: zxid });
                if self.runs.len() > RUNS_MAX
                    && let Some(oldest) = self.runs.pop_front()
                {
                    self.floor = oldest.last;
                }
            }
        }
    }

    /// Appends consecutive records.
    pub(crate) fn append_run(&mut self, run: Run) {
        assert!(run.first <= run.last && run.first.epoch() == run.last.epoch(), "{run:?}");
        self.append(run.first);
        self.runs.back_mut().expect("just appended").last = run.last;
        self.appended = run.last;
    }

    /// Records that a flush covered everything through `zxid`. Returns whether the durable zxid advanced. A completion for
    /// records that were truncated since is ignored.
    pub fn flushed(&mut self, zxid: Zxid) -> bool {
        let has_advanced = zxid > self.durable && zxid <= self.appended;
        if has_advanced {
            self.durable = zxid;
        }
        has_advanced
    }

    /// Whether this very transaction is part of the history, as far back as the log reaches.
    pub fn contains(&self, zxid: Zxid) -> bool {
        self.at_or_below(zxid) == Some(zxid)
    }

    /// The last transaction of the history that is not above `zxid`; `None` below the floor.
    pub(crate) fn at_or_below(&self, zxid: Zxid) -> Option<Zxid> {
        if zxid < self.floor {
            return None;
        }
        // Newest first: a learner is seldom more than one epoch behind.
        let run = self.runs.iter().rev().find(|run| run.first <= zxid);
        Some(run.map_or(self.floor, |run| run.last.min(zxid)))
    }

    /// The transaction after `zxid` in the history.
    pub fn after(&self, zxid: Zxid) -> Option<Zxid> {
        // Newest first, and mostly within the last run.
        let mut found = None;
        for run in self.runs.iter().rev() {
            if run.last <= zxid {
                break;
            }
            found = Some(if run.first > zxid { run.first } else { Zxid(zxid.0 + 1) });
        }
        found
    }

    /// Whether the transaction after `zxid` was ordered by another leader.
    pub(crate) fn ends_epoch(&self, zxid: Zxid) -> bool {
        self.after(zxid).is_some_and(|next| next.epoch() > zxid.epoch() && next.counter() == 1)
    }

    /// The last transaction before those of the epoch in which the log ends. Zero where the log holds none of that epoch, or
    /// does not reach back to where it began.
    pub(crate) fn before_last_epoch(&self) -> Zxid {
        let Some(last) = self.runs.back() else { return Zxid::ZERO };
        let epoch = last.first.epoch();
        let older = self.runs.iter().rev().map(|run| run.last).find(|zxid| zxid.epoch() < epoch);
        older.unwrap_or(if self.floor.epoch() < epoch { self.floor } else { Zxid::ZERO })
    }

    /// How many records lie above `after` and not above `through`.
    pub fn records(&self, after: Zxid, through: Zxid) -> u64 {
        let overlap = |run: &Run| {
            let first = run.first.max(Zxid(after.0 + 1));
            let last = run.last.min(through);
            if first <= last { (last.0 - first.0) as u64 + 1 } else { 0 }
        };
        self.runs.iter().map(overlap).sum()
    }

    /// The history ends at `zxid` from now on, durably: the driver syncs it.
    ///
    /// # Panics
    /// If `zxid` is not part of the history: what lies between would be missing (ZOOKEEPER-1154).
    pub fn truncate(&mut self, zxid: Zxid) {
        assert!(self.contains(zxid), "{zxid} is not in this history");
        while self.runs.pop_back_if(|run| run.first > zxid).is_some() {}
        if let Some(run) = self.runs.back_mut() {
            run.last = run.last.min(zxid);
        }
        self.appended = zxid;
        self.durable = zxid;
    }

    /// Records through `floor` are no longer in the log, only in a snapshot.
    pub fn purge(&mut self, floor: Zxid) {
        let Some(floor) = self.at_or_below(floor) else { return };
        self.floor = floor;
        while self.runs.pop_front_if(|run| run.last <= floor).is_some() {}
        if let Some(run) = self.runs.front_mut() {
            run.first = run.first.max(Zxid(floor.0 + 1));
        }
    }

    /// Asserts the invariants that hold between two events.
    pub fn check(&self) {
        assert!(self.durable <= self.appended);
        assert!(self.floor <= self.appended);
        assert!(self.runs.back().is_none_or(|run| run.last == self.appended));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_wire::Epoch;

    fn z(epoch: i64, counter: u32) -> Zxid {
        Zxid::new(Epoch(epoch), counter)
    }

    fn tail() -> Tail {
        let zxids = (3..=5).map(|n| z(1, n)).chain((1..=2).map(|n| z(4, n))).chain([z(6, 1)]);
        Tail::with_records(z(1, 2), zxids)
    }

    /// Danger: a member cannot start with the data of a standalone Apache server whose zxid counter
    /// overflowed.
    #[test]
    fn a_history_may_have_a_transaction_with_counter_0() {
        let last = Zxid::new(Epoch(1), u32::MAX);
        let tail = Tail::with_records(z(1, 7), [last, z(2, 0), z(2, 1)]);
        assert!(tail.contains(z(2, 0)) && tail.after(last) == Some(z(2, 0)));
        assert!(!tail.follows(z(3, 0)) && tail.follows(z(3, 1)), "no leader orders that");
    }

    #[test]
    fn lookups_agree_with_a_plain_list() {
        let tail = tail();
        let list = [z(1, 2), z(1, 3), z(1, 4), z(1, 5), z(4, 1), z(4, 2), z(6, 1)];
        for probe in (0..8).flat_map(|epoch| (0..8).map(move |counter| z(epoch, counter))) {
            assert_eq!(tail.contains(probe), list.contains(&probe), "{probe}");
            let below = list.iter().rev().copied().find(|zxid| *zxid <= probe);
            assert_eq!(tail.at_or_below(probe), below, "{probe}");
            let above = list[1..].iter().copied().find(|zxid| *zxid > probe);
            assert_eq!(tail.after(probe), above, "{probe}");
            let records = list[1..].iter().filter(|zxid| **zxid > probe && **zxid <= z(4, 2)).count();
            assert_eq!(tail.records(probe, z(4, 2)), records as u64, "{probe}");
        }
    }

    #[test]
    fn truncate_and_purge_shorten_the_tail() {
        let mut truncated = tail();
        truncated.truncate(z(4, 1));
        assert_eq!((truncated.appended(), truncated.durable()), (z(4, 1), z(4, 1)));
        assert_eq!(truncated.after(z(4, 1)), None);
        truncated.append(z(4, 2));
        assert_eq!((truncated.appended(), truncated.durable()), (z(4, 2), z(4, 1)));
        truncated.check();
        truncated.truncate(z(1, 2));
        assert_eq!(truncated, Tail::recovered(z(1, 2)));

        let mut purged = tail();
        purged.purge(z(3, 9));
        assert_eq!((purged.floor(), purged.after(z(1, 5))), (z(1, 5), Some(z(4, 1))));
        assert_eq!(purged.at_or_below(z(1, 4)), None);
        purged.check();
    }

    #[test]
    fn a_later_epoch_shows_where_the_one_before_ended() {
        let check = |tail: Tail, expected| assert_eq!(tail.before_last_epoch(), expected, "{tail:?}");
        check(tail(), z(4, 2));
        check(Tail::with_records(z(1, 2), [z(1, 3)]), Zxid::ZERO);
        check(Tail::with_records(z(1, 2), [z(2, 1), z(2, 5)]), z(1, 2));
        check(Tail::recovered(z(3, 2)), Zxid::ZERO);
    }

    /// Danger: a truncation to a zxid that this log never had leaves a hole behind (ZOOKEEPER-1154, 1156).
    #[test]
    #[should_panic(expected = "not in this history")]
    fn truncation_outside_the_history_panics() {
        tail().truncate(z(3, 1));
    }

    /// Danger: a flush that began before a truncation marks records written after it as durable.
    #[test]
    fn stale_flush_completion_is_ignored() {
        let mut tail = tail();
        tail.truncate(z(4, 1));
        assert!(!tail.flushed(z(6, 1)));
        assert_eq!(tail.durable(), z(4, 1));
    }
}
