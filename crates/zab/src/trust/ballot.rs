//! The voting rule. `PROTOCOL.md` has its argument, under "Who may vote".
//!
//! 1. A and B commit 7, which C lacks. A goes down, and B loses its disk.
//! 2. If B voted, C would lead without 7, although A still has it.

use super::health::{Condition, Debt, Health, StateSummary};
use crate::membership::Membership;
use std::collections::BTreeMap;
use zkfast_mutation::Mutation;
use zkfast_wire::{ServerId, Zxid};

/// A voter's part in an election.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ballot {
    /// It is a candidate with this history, and votes for any better one.
    Stands(StateSummary),
    /// It votes for any other candidate, unless there is none.
    Yields,
    /// It is [unfit](crate::member::fitness), and votes for any other candidate with at least its history.
    Defers(StateSummary),
    /// It has a debt, and votes for any other candidate with at least this history.
    Supports(StateSummary),
    /// It only follows a leader that the others have elected.
    Abstains,
}

impl Ballot {
    /// The least history for which a member votes that is no candidate.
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
    Unmeetable,
    OwnDebt,
    AllDebts,
    BestRemaining,
}

/// `None` matches any value.
type Row = (&'static str, Option<Debt>, [Option<bool>; 3], VoteDemand);

#[rustfmt::skip]
const TABLE: [Row; 7] = {
    use {Debt::*, VoteDemand::*};
    let (yes, no, any) = (Some(true), Some(false), None);
    [   // row          debt            outside  consent  all reports
        ("outsider",    None,          [yes,     any,     any], Unmeetable),
        ("intact",      Some(Settled), [no,      any,     any], OwnDebt),
        ("wrong tree",  Some(Known),   [no,      no,      any], OwnDebt),
        ("waiting",     Some(Unknown), [no,      no,      no ], Unmeetable),
        ("informed",    Some(Unknown), [no,      no,      yes], AllDebts),
        ("released",    Some(Known),   [no,      yes,     any], BestRemaining),
        ("released",    Some(Unknown), [no,      yes,     any], BestRemaining),
    ]
};

fn rows(debt: Debt, facts: [bool; 3]) -> impl Iterator<Item = VoteDemand> {
    TABLE.into_iter().filter_map(move |(_, row_debt, cells, demand)| {
        let has_facts = cells.iter().zip(facts).all(|(cell, fact)| *cell != Some(!fact));
        (has_facts && row_debt.is_none_or(|row_debt| row_debt == debt)).then_some(demand)
    })
}

/// The voters that have reported their health, as one member sees them.
pub(crate) struct Electorate<'a> {
    pub(super) members: &'a Membership,
    pub(super) own: Health,
    /// Includes this member.
    pub(crate) present: BTreeMap<ServerId, Health>,
    /// An operator has accepted a loss, on any of them, after this member's last write.
    pub(super) has_consent: bool,
    pub(super) is_outsider: bool,
}

impl Electorate<'_> {
    /// The newest history that any of them may have acknowledged.
    pub(super) fn owed(&self) -> StateSummary {
        self.present.values().map(Health::owes).fold(self.own.owes(), StateSummary::max)
    }

    /// The newest history that one of the chosen voters can prove.
    fn best(&self, is_chosen: fn(Condition) -> bool) -> Option<StateSummary> {
        self.present.values().filter(|health| is_chosen(health.condition)).filter_map(Health::has).max()
    }

    fn are_all(&self, test: fn(Condition) -> bool) -> bool {
        self.members
            .voters()
            .iter()
            .all(|voter| self.present.get(voter).is_some_and(|health| test(health.condition)))
    }

    pub(crate) fn is_quorum(&self, test: impl Fn(ServerId, &Health) -> bool) -> bool {
        self.members.decides(|voter| self.present.get(&voter).is_some_and(|health| test(voter, health)))
    }

    /// Whether some voter has all that any voter may have acknowledged.
    pub(crate) fn is_nothing_lost(&self) -> bool {
        self.are_all(|_| true) && self.best(|_| true) >= Some(self.owed())
    }

    /// Whether any of them could lead, given consent.
    pub(crate) fn has_tree(&self) -> bool {
        self.present.values().any(|health| health.condition != Condition::Lost)
    }

    /// Whether any of them could lead with more than an empty tree, given consent.
    pub(crate) fn has_data(&self) -> bool {
        self.best(|_| true).is_some_and(|best| best.last > Zxid::ZERO)
            || self.present.values().any(|health| health.condition.debt() == Debt::Known)
    }

    pub(super) fn demand(&self) -> VoteDemand {
        let facts = [self.is_outsider, self.has_consent && !self.is_nothing_lost(), self.are_all(|_| true)];
        rows(self.own.condition.debt(), facts).next().expect("a complete table")
    }

    pub(crate) fn ballot(&self) -> Ballot {
        let (demand, own) = (self.demand(), self.own);
        let least = match demand {
            VoteDemand::Unmeetable => return Ballot::Abstains,
            VoteDemand::OwnDebt => own.owes(),
            VoteDemand::AllDebts => self.owed(),
            VoteDemand::BestRemaining => self.best(|_| true).unwrap_or(Health::INTACT.owes()),
        };
        let stands = match own.condition.debt() {
            Debt::Settled => true,
            Debt::Known => {
                self.are_digests_wrong() || demand == VoteDemand::BestRemaining && least.last == Zxid::ZERO
            }
            Debt::Unknown => own.has() >= Some(least) && own.has() > self.best(Condition::is_intact),
        };
        if stands { Ballot::Stands(own.has().unwrap_or(own.owes())) } else { Ballot::Supports(least) }
    }

    /// Whether so many trees contradict their digests that this member's is as good as any.
    fn are_digests_wrong(&self) -> bool {
        if self.own.condition == Condition::Wrong {
            return self.are_all(|condition| condition == Condition::Wrong)
                || Mutation::WrongMemberStands.is_on();
        }
        self.is_quorum(|_, health| health.delta != 0 && health.delta == self.own.delta)
            || self.are_all(|condition| condition.debt() == Debt::Known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_input_meets_exactly_one_row() {
        for debt in [Debt::Settled, Debt::Known, Debt::Unknown] {
            for facts in (0..8).map(|bits| [1, 2, 4].map(|bit| bits & bit != 0)) {
                assert_eq!(rows(debt, facts).count(), 1, "{debt:?} {facts:?}");
            }
        }
    }
}
