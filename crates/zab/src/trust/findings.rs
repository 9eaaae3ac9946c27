//! Judges a member's files at its start. A start may find a new debt, and never settles one.

use super::health::{Condition, Debt, Health};
use crate::config::RecoveredHistory;
use zkfast_mutation::Mutation;
use zkfast_wire::{Epoch, Zxid};

/// The facts that the driver has found beside the history.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct FileFindings {
    /// The file `memberState`.
    pub stored: Health,
    /// The log was committed and durable through this transaction.
    pub committed: Zxid,
    /// If no tree could be loaded: the newest transaction of which the files show a trace.
    pub trace: Option<Zxid>,
    /// There was neither a snapshot nor a log.
    pub has_no_data_files: bool,
    pub has_damaged_epoch: bool,
    /// The snapshot contradicts the digest in the log, or its own.
    pub is_snapshot_wrong: bool,
    /// The tree differs from the digests of the transactions after this one.
    pub differs_after: Option<Zxid>,
    /// `autoRepair`.
    pub repairs: bool,
}

impl FileFindings {
    /// Returns the health, and the reason if the member is recovering. Drops a currentEpoch that cannot be right.
    pub fn judge(&self, history: &mut RecoveredHistory) -> (Health, Option<String>) {
        let (last, committed, stored) = (history.tail.appended(), self.committed, self.stored);
        // acceptedEpoch is always written first.
        let accepted = history.accepted_epoch.unwrap_or(Epoch(0));
        let lacks_promise =
            history.current_epoch.take_if(|current| self.repairs && *current > accepted).is_some();
        // With counter 0 a zxid names the start of an epoch, and no transaction.
        let is_short = committed > last
            && (committed.counter() != 0 || last == Zxid::ZERO)
            && !Mutation::ShortLogTrusted.is_on();
        let owed = if is_short { committed } else { last };
        let loss = match self.trace {
            Some(trace) => Some((trace.max(owed), "its files are damaged".to_owned())),
            // Scripts reset a whole ensemble in this way, so it counts as a lost disk.
            None if self.has_no_data_files && history.current_epoch > Some(Epoch(0)) => {
                Some((Zxid::ZERO, "it has no snapshot".to_owned()))
            }
            None if is_short => {
                Some((owed, format!("its log ends at {last}, but was committed through {committed}")))
            }
            None if lacks_promise || self.has_damaged_epoch => {
                Some((owed, "acceptedEpoch is missing or lower than currentEpoch".to_owned()))
            }
            None => stored
                .condition
                .has_forgotten()
                .then(|| (owed, "memberState records an earlier fault".to_owned())),
        };
        let tree = match self.differs_after {
            _ if !self.repairs => Condition::Intact,
            _ if stored.condition.debt() == Debt::Known || stored.condition == Condition::Dissenting => {
                stored.condition
            }
            _ if Mutation::WrongTreeTrusted.is_on() => Condition::Intact,
            None if !self.is_snapshot_wrong => Condition::Intact,
            Some(after) if !self.is_snapshot_wrong && history.tail.ends_epoch(after) => Condition::Dissenting,
            Some(_) | None => Condition::Wrong,
        };
        let (health, reason) = match loss {
            Some((owed, reason)) => {
                let condition = if self.trace.is_none() && tree.is_intact() {
                    Condition::Incomplete
                } else {
                    Condition::Lost
                };
                (Health::new(condition, owed.max(stored.last)), Some(reason))
            }
            None => (
                Health::new(tree, last),
                tree.is_recovering().then(|| "its znodes contradict the digests in its log".to_owned()),
            ),
        };
        (health.with_consent(stored.consent_ms), reason)
    }
}
