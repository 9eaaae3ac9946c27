//! Chooses DIFF, TRUNC or SNAP for a learner, by a decision table (Q49, Q50; `LearnerHandler.syncFollower`).
//!
//! The inputs are three facts: where the learner's log ends, which zxids the leader's history has, and where
//! that history ends for this purpose. A test shows that exactly one row matches each input.

use crate::tail::Tail;
use zkfast_wire::Zxid;

/// The synchronisation that precedes NEWLEADER.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SyncPlan {
    /// DIFF, and the history after `after`, which is the last transaction that both servers have.
    Diff { after: Zxid },
    /// TRUNC to the last transaction that both have, and the history after it, if there is any.
    Trunc { to: Zxid },
    /// SNAP.
    Snapshot,
}

/// The inputs of the decision table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SyncInputs<'a> {
    /// The learner's last logged zxid, from ACKEPOCH.
    pub(crate) learner_last: Zxid,
    /// The leader's history.
    pub(crate) history: &'a Tail,
    /// Where it ends for this learner: the last committed transaction of an established leader, or the whole
    /// log of a leader that is not established yet.
    pub(crate) end: Zxid,
    /// `forceSnapshotSync`.
    pub(crate) force_snapshot: bool,
    /// Above so many missing records a snapshot may be cheaper.
    pub(crate) diff_records_max: u64,
    /// Records above this one are cheaper than a snapshot, however many they are.
    pub(crate) cheap_from: Zxid,
}

/// A row of the decision table: its condition and the resulting plan.
struct Row {
    holds: fn(&Facts) -> bool,
    plan: fn(&Facts) -> SyncPlan,
}

/// The inputs, looked up once.
struct Facts {
    /// `forceSnapshotSync`.
    forced: bool,
    /// The learner's last zxid.
    last: Zxid,
    end: Zxid,
    /// The leader's last transaction that is not above the learner's last; `None` where the log does not reach.
    common: Option<Zxid>,
    /// The learner lacks so many records that a snapshot is cheaper.
    too_many: bool,
}

impl Facts {
    fn new(inputs: &SyncInputs<'_>) -> Self {
        let common = inputs.history.at_or_below(inputs.learner_last.min(inputs.end));
        let missing = common.map_or(0, |common| inputs.history.records(common, inputs.end));
        Self {
            forced: inputs.force_snapshot,
            last: inputs.learner_last,
            end: inputs.end,
            common,
            too_many: missing > inputs.diff_records_max
                && common.is_some_and(|common| common < inputs.cheap_from),
        }
    }

    /// Whether the learner's zxid has counter 0. That is no transaction: an Apache leader, or a learner with
    /// its snapshot, uses it for the state with which an epoch began.
    fn at_epoch_start(&self) -> bool {
        self.last.counter() == 0
    }

    fn shares_last(&self) -> bool {
        self.common == Some(self.last)
    }

    fn common(&self) -> Zxid {
        self.common.expect("the row says that the log reaches")
    }

    fn common_in_epoch(&self) -> bool {
        self.common.is_some_and(|common| common.epoch() == self.last.epoch())
    }
}

/// The decision table. `f` is the [`Facts`].
const ROWS: [Row; 10] = [
    // Forced.
    Row { holds: |f| f.forced, plan: |_| SyncPlan::Snapshot },
    // Equal: empty DIFF.
    Row { holds: |f| !f.forced && f.last == f.end, plan: |f| SyncPlan::Diff { after: f.end } },
    // The learner has transactions that the leader lacks or has not committed. They are truncated; uncommitted ones are proposed
    // again.
    // Ahead: TRUNC.
    Row {
        holds: |f| !f.forced && f.last > f.end && !f.at_epoch_start() && f.common.is_some(),
        plan: |f| SyncPlan::Trunc { to: f.end },
    },
    // The learner's zxid identifies no state in this leader's history. Apache sends a snapshot too.
    // Ahead at the start of an epoch: SNAP.
    Row {
        holds: |f| !f.forced && f.last > f.end && f.at_epoch_start() && f.common.is_some(),
        plan: |_| SyncPlan::Snapshot,
    },
    // Older than the leader's log: SNAP.
    Row { holds: |f| !f.forced && f.last != f.end && f.common.is_none(), plan: |_| SyncPlan::Snapshot },
    // Too far behind: SNAP.
    Row {
        holds: |f| !f.forced && f.last < f.end && f.common.is_some() && f.too_many,
        plan: |_| SyncPlan::Snapshot,
    },
    // Behind, last shared: DIFF.
    Row {
        holds: |f| !f.forced && f.last < f.end && f.shares_last() && !f.too_many,
        plan: |f| SyncPlan::Diff { after: f.last },
    },
    // Behind, at the start of an epoch: DIFF.
    Row {
        holds: |f| {
            !f.forced
                && f.last < f.end
                && f.common.is_some()
                && !f.shares_last()
                && f.at_epoch_start()
                && !f.too_many
        },
        plan: |f| SyncPlan::Diff { after: f.common() },
    },
    // The learner's log diverges within an epoch whose beginning the leader has. Diverged within an epoch:
    // TRUNC and DIFF.
    Row {
        holds: |f| {
            !f.forced
                && f.last < f.end
                && f.common.is_some()
                && !f.shares_last()
                && !f.at_epoch_start()
                && f.common_in_epoch()
                && !f.too_many
        },
        plan: |f| SyncPlan::Trunc { to: f.common() },
    },
    // The learner's log ends in an epoch that the leader lacks. Apache never truncates across an epoch here.
    // Unknown epoch: SNAP.
    Row {
        holds: |f| {
            !f.forced
                && f.last < f.end
                && f.common.is_some()
                && !f.shares_last()
                && !f.at_epoch_start()
                && !f.common_in_epoch()
                && !f.too_many
        },
        plan: |_| SyncPlan::Snapshot,
    },
];

/// Chooses the plan from the decision table.
pub(crate) fn sync_plan(inputs: &SyncInputs<'_>) -> SyncPlan {
    let facts = Facts::new(inputs);
    let row = ROWS.iter().find(|row| (row.holds)(&facts)).expect("every input meets a row");
    (row.plan)(&facts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_wire::Epoch;

    fn z(epoch: i64, counter: u32) -> Zxid {
        Zxid::new(Epoch(epoch), counter)
    }

    fn inputs(history: &Tail, learner_last: Zxid) -> SyncInputs<'_> {
        SyncInputs {
            learner_last,
            history,
            end: history.appended(),
            force_snapshot: false,
            diff_records_max: 6,
            cheap_from: Zxid(i64::MAX),
        }
    }

    #[test]
    fn every_input_meets_exactly_one_row() {
        let histories = [
            Tail::recovered(Zxid::ZERO),
            Tail::recovered(z(3, 2)),
            Tail::recovered(z(3, 0)),
            Tail::with_records(z(2, 1), [z(2, 2), z(2, 3), z(4, 1), z(4, 2), z(4, 3), z(6, 1), z(6, 2)]),
            Tail::with_records(Zxid::ZERO, (1..=8).map(|n| z(1, n))),
        ];
        let zxids = || (0..8).flat_map(|epoch| (0..6).map(move |counter| z(epoch, counter)));
        let mut met = [false; ROWS.len()];
        for history in &histories {
            let ends = zxids().filter(|end| history.contains(*end));
            for (end, learner_last) in ends.flat_map(|end| zxids().map(move |last| (end, last))) {
                let never = Zxid(i64::MAX);
                let limits = [(0, never), (3, never), (0, z(4, 1)), (99, never)];
                let limits = limits.map(|limit| (false, limit)).into_iter().chain([(true, (99, never))]);
                for (force_snapshot, (diff_records_max, cheap_from)) in limits {
                    let inputs = SyncInputs {
                        learner_last,
                        history,
                        end,
                        force_snapshot,
                        diff_records_max,
                        cheap_from,
                    };
                    let facts = Facts::new(&inputs);
                    let rows: Vec<_> = (0..ROWS.len()).filter(|row| (ROWS[*row].holds)(&facts)).collect();
                    assert_eq!(rows.len(), 1, "{inputs:?} meets {rows:?}");
                    met[rows[0]] = true;
                    // Whatever is kept is common to both: a plan never leaves a stray transaction or a hole behind.
                    match sync_plan(&inputs) {
                        SyncPlan::Snapshot => {}
                        SyncPlan::Diff { after } => {
                            assert!(after == learner_last || learner_last.counter() == 0);
                            assert!(history.contains(after) && after <= end);
                        }
                        SyncPlan::Trunc { to } => {
                            assert!(to < learner_last && history.contains(to) && to <= end);
                        }
                    }
                }
            }
        }
        assert_eq!(met, [true; ROWS.len()], "a row that nothing meets");
    }

    #[test]
    fn rows_decide_as_apache_does() {
        let history = Tail::with_records(z(2, 1), [z(2, 2), z(2, 3), z(4, 1), z(4, 2), z(6, 1)]);
        let check = |last, expected| assert_eq!(sync_plan(&inputs(&history, last)), expected, "{last}");
        check(z(6, 1), SyncPlan::Diff { after: z(6, 1) });
        check(z(6, 2), SyncPlan::Trunc { to: z(6, 1) });
        check(z(7, 3), SyncPlan::Trunc { to: z(6, 1) });
        check(z(7, 0), SyncPlan::Snapshot);
        check(z(2, 3), SyncPlan::Diff { after: z(2, 3) });
        check(z(2, 4), SyncPlan::Trunc { to: z(2, 3) });
        check(z(3, 1), SyncPlan::Snapshot);
        check(z(4, 0), SyncPlan::Diff { after: z(2, 3) });
        check(z(1, 9), SyncPlan::Snapshot);
    }

    /// Danger: a learner that missed much is sent a log that is larger than the snapshot, or a snapshot for one record (Q49,
    /// Q51).
    #[test]
    fn many_missing_records_are_sent_only_where_they_are_cheaper() {
        let history = Tail::with_records(z(2, 0), (1..=9).map(|n| z(2, n)));
        let check = |last, cheap_from, expected| {
            let inputs = SyncInputs { diff_records_max: 3, cheap_from, ..inputs(&history, last) };
            assert_eq!(sync_plan(&inputs), expected, "{last}, cheap from {cheap_from}");
        };
        check(z(2, 6), z(2, 9), SyncPlan::Diff { after: z(2, 6) });
        check(z(2, 5), z(2, 9), SyncPlan::Snapshot);
        check(z(2, 5), z(2, 5), SyncPlan::Diff { after: z(2, 5) });
        check(z(2, 4), z(2, 5), SyncPlan::Snapshot);
    }

    /// Danger (ZOOKEEPER-1154): a leader with a lower zxid sends DIFF to a learner with a transaction that was never
    /// committed. An established leader sends its committed end, not the end of its log.
    #[test]
    fn uncommitted_records_are_truncated_and_proposed_again() {
        let history = Tail::with_records(z(2, 1), [z(2, 2), z(2, 3)]);
        let inputs = SyncInputs { end: z(2, 2), ..inputs(&history, z(2, 3)) };
        assert_eq!(sync_plan(&inputs), SyncPlan::Trunc { to: z(2, 2) });
    }
}
