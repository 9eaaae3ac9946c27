//! Derives a member's [`Health`] from its files at startup.
//!
//! A member that may have lost acknowledged data has a *debt*, which only a leader's snapshot or an
//! operator's consent settles. So a start may find a new debt, but never removes one.

use super::health::{Condition, Damage, Health};
use crate::config::RecoveredHistory;
use zkfast_mutation::Mutation;
use zkfast_wire::{Epoch, Zxid};

/// The facts that recovery has found on disk, apart from the history itself.
#[derive(Clone, Copy, Debug, Default)]
pub struct FileFindings {
    /// The file `memberState`.
    pub stored: Health,
    /// The log was committed and durable through this transaction.
    pub committed: Zxid,
    /// If no tree could be loaded: the newest transaction of which the files show a trace.
    pub trace: Option<Zxid>,
    /// There was neither a snapshot nor a log.
    pub has_no_data_files: bool,
    /// The file `zkfast.member` shows that this member has joined a leader.
    pub has_joined: bool,
    /// An epoch file or `committedZxid` is there, but cannot be read.
    pub has_damaged_marker: bool,
    /// The snapshot contradicts the digest in the log, or its own.
    pub is_snapshot_wrong: bool,
    /// The tree differs from the digests of the transactions after this one.
    pub differs_after: Option<Zxid>,
    /// `autoRepair`.
    pub repairs: bool,
}

/// Why a member may have forgotten transactions or a promise.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum FileLoss {
    /// No tree could be loaded.
    DamagedFiles,
    /// Only the epoch files are left, or only `zkfast.member`.
    DeletedFiles,
    /// The log ends before a transaction that was committed.
    ShortLog,
    /// acceptedEpoch is missing or lower than currentEpoch, or a marker file is damaged.
    LostPromise,
    /// An earlier start found a loss, and no leader has sent the member a snapshot since.
    EarlierFault,
}

/// The result of comparing the tree with the digests in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum TreeFinding {
    /// The condition in `memberState` still applies.
    AsStored,
    Found(Condition),
}

/// A label, the facts that the row requires, and its outcome. `None` matches any value.
type FindingRow<T> = (&'static str, [Option<bool>; 5], T);

/// [`FileFindings::loss`] defines the columns.
#[rustfmt::skip]
const LOSSES: [FindingRow<Option<FileLoss>>; 6] = {
    use FileLoss::*;
    let (yes, no, any) = (Some(true), Some(false), None);
    [   // row              damaged  deleted  short  no promise  stored
        ("damaged files",  [yes,     any,     any,   any,        any], Some(DamagedFiles)),
        ("deleted files",  [no,      yes,     any,   any,        any], Some(DeletedFiles)),
        ("short log",      [no,      no,      yes,   any,        any], Some(ShortLog)),
        ("lost promise",   [no,      no,      no,    yes,        any], Some(LostPromise)),
        ("earlier fault",  [no,      no,      no,    no,         yes], Some(EarlierFault)),
        ("complete",       [no,      no,      no,    no,         no ], None),
    ]
};

/// [`FileFindings::tree_condition`] defines the columns.
#[rustfmt::skip]
const TREES: [FindingRow<TreeFinding>; 6] = {
    use {Condition::*, TreeFinding::*};
    let (yes, no, any) = (Some(true), Some(false), None);
    [   // row              repairs  stored  wrong snapshot  differs  at new leader
        ("unchecked",      [no,      any,    any,            any,     any], Found(Intact)),
        ("judged earlier", [yes,     yes,    any,            any,     any], AsStored),
        ("wrong snapshot", [yes,     no,     yes,            any,     any], Found(Wrong)),
        ("wrong replay",   [yes,     no,     no,             yes,     no ], Found(Wrong)),
        ("wrong leader",   [yes,     no,     no,             yes,     yes], Found(Dissenting)),
        ("matching",       [yes,     no,     no,             no,      any], Found(Intact)),
    ]
};

/// The outcomes of the rows that match `facts`. There is always exactly one.
fn rows<T: Copy>(table: &[FindingRow<T>], facts: [bool; 5]) -> impl Iterator<Item = T> {
    table.iter().filter_map(move |(_, cells, outcome)| {
        let has_facts = cells.iter().zip(facts).all(|(cell, fact)| *cell != Some(!fact));
        has_facts.then_some(*outcome)
    })
}

impl FileFindings {
    /// Returns the health, and the reason if the member is recovering. Drops a currentEpoch that cannot be
    /// right.
    pub fn judge(&self, history: &mut RecoveredHistory) -> (Health, Option<String>) {
        let last = history.tail.appended();
        let dropped_epoch = self.drop_unpromised_epoch(history);
        let loss = self.loss(history, dropped_epoch);
        let tree = self.tree_condition(history);
        let (health, reason) = match loss {
            Some(loss) => (self.health_after(loss, tree, last), Some(self.describe(loss, last))),
            None => (
                Health::new(tree, last),
                tree.is_recovering().then(|| "its znodes contradict the digests in its log".to_owned()),
            ),
        };

        assert_eq!(health.condition.is_recovering(), reason.is_some());
        if self.stored.condition.has_forgotten() {
            assert!(health.condition.has_forgotten(), "a start settles no debt");
            assert!(health.last >= self.stored.last, "a start lowers no debt");
        }
        (health.with_consent(self.stored.consent_ms), reason)
    }

    /// Removes and returns a currentEpoch above acceptedEpoch, which is always written first.
    fn drop_unpromised_epoch(&self, history: &mut RecoveredHistory) -> Option<Epoch> {
        let accepted = history.accepted_epoch.unwrap_or(Epoch(0));
        history.current_epoch.take_if(|current| self.repairs && *current > accepted)
    }

    /// Whether a log that ends at `last` lacks committed transactions.
    fn is_short(&self, last: Zxid) -> bool {
        // With counter 0 a zxid names the start of an epoch, and no transaction.
        self.committed > last
            && (self.committed.counter() != 0 || last == Zxid::ZERO)
            && !Mutation::ShortLogTrusted.is_on()
    }

    fn loss(&self, history: &RecoveredHistory, dropped_epoch: Option<Epoch>) -> Option<FileLoss> {
        let is_damaged = self.trace.is_some();
        let is_deleted = if history.current_epoch > Some(Epoch(0)) {
            self.has_no_data_files
        } else {
            // An earlier start may have left the snapshot of the empty tree, or a standalone server's data.
            self.has_joined && history.tail.appended().epoch() == Epoch(0)
        };
        let is_short = self.is_short(history.tail.appended());
        let lacks_promise = dropped_epoch.is_some() || self.has_damaged_marker;
        let is_stored = self.stored.condition.has_forgotten();
        let facts = [is_damaged, is_deleted, is_short, lacks_promise, is_stored];
        rows(&LOSSES, facts).next().expect("a complete table")
    }

    /// The member's condition if it has lost nothing.
    fn tree_condition(&self, history: &RecoveredHistory) -> Condition {
        let stored = self.stored.condition;
        let is_stored = stored.damage() == Damage::WrongTree || stored == Condition::Dissenting;
        let differs = self.differs_after.is_some();
        let is_at_new_leader = self.differs_after.is_some_and(|after| history.tail.ends_epoch(after));
        let facts = [self.repairs, is_stored, self.is_snapshot_wrong, differs, is_at_new_leader];
        match rows(&TREES, facts).next().expect("a complete table") {
            TreeFinding::AsStored => stored,
            TreeFinding::Found(_) if Mutation::WrongTreeTrusted.is_on() => Condition::Intact,
            TreeFinding::Found(condition) => condition,
        }
    }

    /// The health of a member with this loss, whose tree has the condition `tree` and whose log ends at
    /// `last`.
    fn health_after(&self, loss: FileLoss, tree: Condition, last: Zxid) -> Health {
        let logged = if self.is_short(last) { self.committed } else { last };
        let acknowledged = match loss {
            FileLoss::DamagedFiles => self.trace.map_or(logged, |trace| trace.max(logged)),
            // Scripts reset a whole ensemble in this way, so it counts as a lost disk.
            FileLoss::DeletedFiles => Zxid::ZERO,
            FileLoss::ShortLog | FileLoss::LostPromise | FileLoss::EarlierFault => logged,
        };
        let has_usable_tree = loss != FileLoss::DamagedFiles && tree.is_intact();
        let condition = if has_usable_tree { Condition::Incomplete } else { Condition::Lost };
        Health::new(condition, acknowledged.max(self.stored.last))
    }

    fn describe(&self, loss: FileLoss, last: Zxid) -> String {
        match loss {
            FileLoss::DamagedFiles => "its files are damaged".to_owned(),
            FileLoss::DeletedFiles => "it has been a member, but its snapshots and logs are gone".to_owned(),
            FileLoss::ShortLog => {
                format!("its log ends at {last}, but was committed through {}", self.committed)
            }
            FileLoss::LostPromise => "acceptedEpoch is missing or lower than currentEpoch".to_owned(),
            FileLoss::EarlierFault => "memberState records an earlier fault".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a start panics on a gap in a table, or the order of two rows decides about a member's data.
    #[test]
    fn each_input_meets_exactly_one_row() {
        for facts in (0..32).map(|bits| [1, 2, 4, 8, 16].map(|bit| bits & bit != 0)) {
            assert_eq!(rows(&LOSSES, facts).count(), 1, "losses: {facts:?}");
            assert_eq!(rows(&TREES, facts).count(), 1, "trees: {facts:?}");
        }
    }
}
