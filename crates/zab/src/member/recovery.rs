//! The voting rule: a member that may have forgotten or changed something does not count until a leader has refilled it.
//!
//! 1. A and B commit 7, which C lacks. A goes down, and B loses its disk.
//! 2. If B voted, C would lead without 7, although A still has it.
//!
//! `PROTOCOL.md` has the whole rule and its argument, under "Recovering members".

use crate::{
    discovery::StateSummary,
    health::{Condition, Health},
    membership::Membership,
};
use std::collections::BTreeMap;
use zkfast_mutation::Mutation;
use zkfast_wire::{ServerId, Zxid};

/// A member's part in an election.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stance {
    /// It is a candidate, and may yield to others.
    Free,
    /// It is a candidate, and does not yield: the others may be unable to lead.
    Needed,
    /// It votes for any other candidate with at least this history.
    Supports(StateSummary),
    /// It only follows a leader that the others have elected.
    Abstains,
}

#[derive(Clone, Debug)]
pub(crate) struct Recovery {
    health: Health,
    is_loss_accepted: bool,
    /// The connected voters, as of their last LOOKING notification.
    reports: BTreeMap<ServerId, Health>,
    /// The last transaction whose digest was verified at the start.
    pub(crate) verified: Option<Zxid>,
    /// See [`Node::declare_new`](crate::Node::declare_new).
    pub(crate) is_new: bool,
    /// In the current election.
    pub(crate) stance: Stance,
    /// For notifications, while this member's vote does not show it.
    pub(crate) announced: Option<Health>,
    /// This member's vote has helped to elect its leader, so its promise counts too.
    pub(crate) has_voted: bool,
}

impl Recovery {
    pub(crate) const fn new(health: Health) -> Self {
        Self {
            health,
            is_loss_accepted: false,
            reports: BTreeMap::new(),
            verified: None,
            is_new: false,
            stance: Stance::Free,
            announced: None,
            has_voted: false,
        }
    }

    pub(crate) const fn health(&self) -> Health {
        self.health
    }

    pub(crate) const fn condition(&self) -> Condition {
        self.health.condition
    }

    pub(crate) const fn reports(&self) -> &BTreeMap<ServerId, Health> {
        &self.reports
    }

    pub(crate) const fn set(&mut self, condition: Condition, last: Zxid) {
        (self.health, self.is_loss_accepted) = (Health::new(condition, last), false);
        (self.announced, self.has_voted) = (None, false);
    }

    pub(crate) const fn suspect(&mut self, last: Zxid, delta: i64) {
        self.set(Condition::Suspect, last);
        self.health.delta = delta;
    }

    /// Returns whether that changes anything.
    pub(crate) fn accept_loss(&mut self) -> bool {
        if self.condition() == Condition::Suspect {
            self.health.condition = Condition::Wrong;
        }
        self.condition().is_recovering() && !std::mem::replace(&mut self.is_loss_accepted, true)
    }

    pub(crate) fn note_report(&mut self, voter: ServerId, health: Health) {
        self.reports.insert(voter, health);
    }

    pub(crate) fn forget_report(&mut self, voter: ServerId) {
        self.reports.remove(&voter);
    }

    /// A leader has served since they were sent, and has refilled their senders.
    pub(super) fn forget_reports(&mut self) {
        self.reports.clear();
    }

    /// This member's health, if its epoch and log end at `own`.
    pub(crate) fn report(&self, own: StateSummary) -> Health {
        if self.condition().has_forgotten() {
            // A refill may have been interrupted after its snapshot.
            let mut health = Health::new(self.condition(), self.health.last.max(own.last));
            health.usable = if self.condition() == Condition::Incomplete { own.last } else { Zxid::ZERO };
            health
        } else {
            self.health.at(own)
        }
    }

    /// The stance of `me`, whose epoch and log end at `own`.
    pub(crate) fn choose_stance(&self, me: ServerId, own: StateSummary, members: &Membership) -> Stance {
        use Condition::{Dissenting, Incomplete, Intact, Lost, Suspect, Wrong};
        let of = |voter| if voter == me { Some(self.report(own)) } else { self.reports.get(&voter).copied() };
        let is = |voter, test: fn(Condition) -> bool| of(voter).is_some_and(|health| test(health.condition));
        let voters = members.voters();
        let all = |test| voters.iter().all(|voter| is(*voter, test));
        let present = || voters.iter().filter_map(|voter| of(*voter));
        let best_intact = present().filter(|health| health.condition.is_intact()).map(Health::held).max();
        // currentEpoch says nothing about a log that has lost its end.
        let remaining = Health::new(Incomplete, own.last).held();
        let usable = present().map(|health| health.usable).max().unwrap_or_default();
        let best_remaining = Health::new(Incomplete, usable).held();
        let differs_alike =
            |voter| of(voter).is_some_and(|health| health.delta != 0 && health.delta == self.health.delta);
        match self.condition() {
            Intact | Dissenting => {
                let are_all_intact = present().all(|health| health.condition.is_intact());
                let has_successors = members.decides(|voter| voter != me && is(voter, Condition::is_intact));
                if are_all_intact || has_successors { Stance::Free } else { Stance::Needed }
            }
            Wrong if Mutation::WrongMemberStands.is_on() => Stance::Free,
            // With the operator's consent the best remaining data wins.
            _ if self.is_loss_accepted
                && usable > self.report(own).usable
                && Some(best_remaining) > best_intact =>
            {
                Stance::Supports(best_remaining)
            }
            Incomplete if self.is_loss_accepted && Some(remaining) > best_intact => Stance::Needed,
            Wrong if self.is_loss_accepted && best_intact.is_none() => Stance::Needed,
            _ if self.is_loss_accepted => Stance::Supports(Health::INTACT.held()),
            // If so many trees differ, the digests were wrong.
            Suspect if members.decides(differs_alike) => Stance::Needed,
            Suspect if all(|condition| matches!(condition, Suspect | Wrong)) => Stance::Needed,
            Wrong if all(|condition| condition == Wrong) => Stance::Needed,
            // These remember what they have acknowledged, which is all that Zab asks of a voter.
            Suspect | Wrong => Stance::Supports(own),
            // An absent voter may have the last copy of a write; and an intact quorum needs no help.
            Incomplete | Lost
                if !all(|_| true) || members.decides(|voter| is(voter, Condition::is_intact)) =>
            {
                Stance::Abstains
            }
            Incomplete | Lost => {
                let newest = present().map(Health::held).fold(self.health.held(), StateSummary::max);
                let is_best =
                    self.condition() == Incomplete && remaining >= newest && Some(remaining) > best_intact;
                if is_best { Stance::Needed } else { Stance::Supports(newest) }
            }
        }
    }
}
