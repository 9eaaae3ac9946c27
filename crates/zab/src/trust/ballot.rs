//! The voting rule: whether a member is a candidate, and which history it requires of other candidates.
//!
//! Apache's election assumes that no server forgets what it has acknowledged. A damaged member may have
//! forgotten it, and must not help to elect a leader without those writes:
//!
//! 1. A and B commit 7, which C lacks. A goes down, and B loses its disk.
//! 2. If B voted, C would lead without 7, although A still has it.
//!
//! So voters report their [`Health`] to each other, and [`DEMANDS`] decides from those reports. *Consent*
//! means that an operator has run `accept-loss`. `PROTOCOL.md` has the safety argument, under "Who may vote".

use super::health::{Condition, Damage, Health, StateSummary};
use crate::membership::Membership;
use std::collections::BTreeMap;
use zkfast_mutation::Mutation;
use zkfast_wire::{ServerId, Zxid};

/// A voter's part in an election.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ballot {
    /// The voter is a candidate with this history, and votes for any better candidate.
    Stands(StateSummary),
    /// The voter may not lead, and announces an empty history so that every other candidate wins.
    Yields,
    /// The voter is [unfit](crate::member::fitness), and votes for any other candidate with at least its
    /// history.
    Defers(StateSummary),
    /// The voter is damaged, and votes for any other candidate with at least this history.
    Supports(StateSummary),
    /// The voter only follows a leader that the others have elected.
    Abstains,
}

impl Ballot {
    /// For a voter that is not a candidate itself: the history that a candidate must have to get its vote.
    pub(crate) const fn floor(self) -> Option<StateSummary> {
        match self {
            Self::Defers(floor) | Self::Supports(floor) => Some(floor),
            Self::Stands(_) | Self::Yields | Self::Abstains => None,
        }
    }
}

/// The history that a member requires of a candidate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum VoteDemand {
    /// No candidate is good enough, so the member abstains.
    Unmeetable,
    /// Everything that this member has acknowledged.
    OwnHistory,
    /// Everything that any voter may have acknowledged.
    AllHistories,
    /// The newest history that some voter can still prove.
    BestRemaining,
}

/// A label, the member's damage, three more facts, and the resulting demand. `None` matches any value.
type Row = (&'static str, Option<Damage>, [Option<bool>; 3], VoteDemand);

/// Exactly one row matches each input. The columns are:
///
/// - outside: [`Electorate::is_outsider`].
/// - consent: there is consent, and acknowledged writes may really be lost.
/// - all reports: every voter has reported its health.
#[rustfmt::skip]
const DEMANDS: [Row; 7] = {
    use {Damage::*, VoteDemand::*};
    let (yes, no, any) = (Some(true), Some(false), None);
    [   // row          damage            outside  consent  all reports
        ("outsider",    None,            [yes,     any,     any], Unmeetable),
        ("intact",      Some(Undamaged), [no,      any,     any], OwnHistory),
        ("wrong tree",  Some(WrongTree), [no,      no,      any], OwnHistory),
        ("waiting",     Some(LostFiles), [no,      no,      no ], Unmeetable),
        ("informed",    Some(LostFiles), [no,      no,      yes], AllHistories),
        ("released",    Some(WrongTree), [no,      yes,     any], BestRemaining),
        ("released",    Some(LostFiles), [no,      yes,     any], BestRemaining),
    ]
};

fn matching_demands(damage: Damage, facts: [bool; 3]) -> impl Iterator<Item = VoteDemand> {
    DEMANDS.into_iter().filter_map(move |(_, row_damage, cells, demand)| {
        let has_facts = cells.iter().zip(facts).all(|(cell, fact)| *cell != Some(!fact));
        (has_facts && row_damage.is_none_or(|row_damage| row_damage == damage)).then_some(demand)
    })
}

/// The voters that have reported their health, as one member sees them.
pub(crate) struct Electorate<'a> {
    pub(super) members: &'a Membership,
    pub(super) own: Health,
    /// The health of each voter that has reported, including this member.
    pub(crate) present: BTreeMap<ServerId, Health>,
    /// An operator has accepted a loss, on any of these voters, after this member's last write.
    pub(super) has_consent: bool,
    /// This member's history has diverged from the ensemble's, or its `server` lines are outdated.
    pub(super) is_outsider: bool,
}

impl Electorate<'_> {
    /// The newest history that any reporting voter may have acknowledged.
    pub(super) fn newest_acknowledged(&self) -> StateSummary {
        self.present.values().map(Health::acknowledged).fold(self.own.acknowledged(), StateSummary::max)
    }

    /// The newest history that a voter can prove, among the voters whose condition passes `is_chosen`.
    fn best_provable(&self, is_chosen: fn(Condition) -> bool) -> Option<StateSummary> {
        self.present.values().filter(|health| is_chosen(health.condition)).filter_map(Health::provable).max()
    }

    /// Whether every voter has reported, with a condition that passes `test`.
    fn are_all(&self, test: fn(Condition) -> bool) -> bool {
        self.members
            .voters()
            .iter()
            .all(|voter| self.present.get(voter).is_some_and(|health| test(health.condition)))
    }

    /// Whether the reporting voters that pass `test` are a quorum.
    pub(crate) fn is_quorum(&self, test: impl Fn(ServerId, &Health) -> bool) -> bool {
        self.members.decides(|voter| self.present.get(&voter).is_some_and(|health| test(voter, health)))
    }

    /// Whether all voters have reported, and one of them can prove everything that any may have acknowledged.
    pub(crate) fn is_nothing_lost(&self) -> bool {
        self.are_all(|_| true) && self.best_provable(|_| true) >= Some(self.newest_acknowledged())
    }

    /// Whether some voter could lead, given consent.
    pub(crate) fn has_tree(&self) -> bool {
        self.present.values().any(|health| health.condition != Condition::Lost)
    }

    /// Whether some voter could lead with more than an empty tree, given consent.
    pub(crate) fn has_data(&self) -> bool {
        self.best_provable(|_| true).is_some_and(|best_provable| best_provable.last > Zxid::ZERO)
            || self.present.values().any(|health| health.condition.damage() == Damage::WrongTree)
    }

    pub(super) fn demand(&self) -> VoteDemand {
        let facts = [self.is_outsider, self.has_consent && !self.is_nothing_lost(), self.are_all(|_| true)];
        matching_demands(self.own.condition.damage(), facts).next().expect("a complete table")
    }

    pub(crate) fn ballot(&self) -> Ballot {
        let (demand, own) = (self.demand(), self.own);
        let required = match demand {
            VoteDemand::Unmeetable => return Ballot::Abstains,
            VoteDemand::OwnHistory => own.acknowledged(),
            VoteDemand::AllHistories => self.newest_acknowledged(),
            VoteDemand::BestRemaining => {
                self.best_provable(|_| true).unwrap_or(Health::INTACT.acknowledged())
            }
        };
        let stands = match own.condition.damage() {
            Damage::Undamaged => true,
            Damage::WrongTree => {
                self.are_digests_wrong() || demand == VoteDemand::BestRemaining && required.last == Zxid::ZERO
            }
            Damage::LostFiles => {
                own.provable() >= Some(required) && own.provable() > self.best_provable(Condition::is_intact)
            }
        };
        if stands {
            Ballot::Stands(own.provable().unwrap_or(own.acknowledged()))
        } else {
            Ballot::Supports(required)
        }
    }

    /// For a member whose tree contradicts its digests: whether the digests are at fault, so that it may
    /// lead. That is assumed if all voters' trees differ from them, or a quorum's trees differ by the same
    /// amount.
    fn are_digests_wrong(&self) -> bool {
        if self.own.condition == Condition::Wrong {
            return self.are_all(|condition| condition == Condition::Wrong)
                || Mutation::WrongMemberStands.is_on();
        }
        self.is_quorum(|_, health| health.digest_delta != 0 && health.digest_delta == self.own.digest_delta)
            || self.are_all(|condition| condition.damage() == Damage::WrongTree)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_input_meets_exactly_one_row() {
        for damage in [Damage::Undamaged, Damage::WrongTree, Damage::LostFiles] {
            for facts in (0..8).map(|bits| [1, 2, 4].map(|bit| bits & bit != 0)) {
                assert_eq!(matching_demands(damage, facts).count(), 1, "{damage:?} {facts:?}");
            }
        }
    }
}
