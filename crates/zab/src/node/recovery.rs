//! The driver's interface to a member's [`Health`], and the events that change it or the member's vote.

use super::{MemberState, Node, State, leave, roles::open_round};
use crate::{
    capabilities::Capabilities,
    effect::{Effect, LinkId, Trouble},
    election::Vote,
    health::{Condition, Health},
    member::Replica,
};
use zkfast_mutation::Mutation;
use zkfast_wire::{Epoch, Notification, ServerId, Zxid, vote::ServerState};

/// Why an election waits.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ElectionWait {
    /// The voters that are not intact.
    pub recovering: Vec<ServerId>,
    /// The voters from which no vote has arrived, or which are intact and abstain.
    pub absent: Vec<ServerId>,
}

#[doc(hidden)]
impl Node {
    /// Before the first event: `health` is what the driver has found on its disk, and `verified` the last transaction, if the log
    /// has its digest and the tree matches it. `effects` are those of [`Node::member`], not yet carried out.
    pub fn set_health(
        &mut self,
        health: Health,
        verified: Option<Zxid>,
        now_ms: u64,
        effects: &mut Vec<Effect>,
    ) {
        let State::Member(member, MemberState::Looking(looking)) = &mut self.state else { return };
        member.recovery.verified = verified;
        if health.condition != Condition::Intact {
            // Without `Config::votes_empty`, an empty member never stands.
            let is_lost = member.recovery.condition() == Condition::Lost;
            member.recovery.set(if is_lost { Condition::Lost } else { health.condition }, health.last);
            effects.retain(|effect| !matches!(effect, Effect::Notify { .. }));
            looking.election = open_round(member, now_ms, effects);
        }
    }

    /// Before the first event: an operator has declared that this member is empty because it is new.
    pub fn declare_new(&mut self) {
        if let State::Member(member, _) = &mut self.state {
            member.recovery.is_new = true;
        }
    }

    /// The driver stores this for the next start. A recovering condition must be durable before the next
    /// [`Effect::SaveEpoch`] or installed snapshot, and stay on disk until currentEpoch is stored.
    pub fn health(&self) -> Health {
        let State::Member(member, _) = &self.state else { return Health::INTACT };
        member.recovery.health()
    }

    /// An operator accepts that this member votes without what it has lost. Returns whether that is new.
    pub fn accept_loss(&mut self, now_ms: u64, effects: &mut Vec<Effect>) -> bool {
        if let State::Member(member, MemberState::Looking(looking)) = &mut self.state
            && member.recovery.accept_loss()
        {
            member.history.forget_commits();
            member.voting.enter_round(looking.election.clock());
            looking.election = open_round(member, now_ms, effects);
            return true;
        }
        false
    }

    /// In place of [`Event::Truncated`](crate::Event::Truncated): the files are damaged.
    pub fn note_damage(&mut self, now_ms: u64, effects: &mut Vec<Effect>) {
        if let State::Member(member, state) = &mut self.state {
            member.recovery.set(Condition::Lost, member.history.appended());
            leave(member, state, Trouble::NeedsSnapshot, now_ms, effects);
        }
    }

    /// Set while this member has no leader because voters are not intact.
    pub fn election_wait(&self) -> Option<ElectionWait> {
        let State::Member(member, MemberState::Looking(_)) = &self.state else { return None };
        let mut present = member.recovery.reports().clone();
        present.insert(member.config.server, member.recovery.health());
        let is_intact = |voter: ServerId| present.get(&voter).map(|health| health.condition.is_intact());
        let voters = |wanted| {
            member.members.voters().into_iter().filter(|voter| is_intact(*voter) == wanted).collect()
        };
        let wait = ElectionWait { recovering: voters(Some(false)), absent: voters(None) };
        let has_quorum = member.members.decides(|voter| is_intact(voter) == Some(true));
        (!wait.recovering.is_empty() && !has_quorum).then_some(wait)
    }

    /// Whether the learner on `link` ignores a PING during its synchronisation. Apache's does not.
    pub fn is_zkfast_learner(&self, link: LinkId) -> bool {
        self.progress_at(link).is_some_and(|learner| learner.capabilities.has(Capabilities::ZKFAST))
    }
}

/// Records the health of a notification's sender.
///
/// An empty member cannot tell a first start from a lost disk. Neither can its peer, which may have been down while this member
/// acknowledged writes. So any sign that an ensemble has run with this member as a voter makes it a recovering one.
pub(super) fn receive(
    member: &mut Replica,
    state: &mut MemberState,
    (from, notification): (ServerId, &mut Notification),
    now_ms: u64,
    effects: &mut Vec<Effect>,
) {
    let health = Health::take_from(notification, from);
    if from == member.config.server || !member.members.votes(from) {
        return;
    }
    // An adopted vote overstates its sender's history, and may be this member's own.
    let is_known = notification.leader != from
        && health.condition.is_intact()
        && member.recovery.reports().get(&from).is_some_and(|known| known.condition == health.condition);
    if notification.leader == from && notification.zxid < Zxid::ZERO && health.condition.is_intact() {
        // It abstains, for example because it has diverged.
        member.recovery.forget_report(from);
    } else if notification.state == ServerState::Looking && !is_known {
        member.recovery.note_report(from, health);
    }
    let is_empty = member.epochs.accepted() == Epoch(0) && member.history.appended() == Zxid::ZERO;
    if is_empty
        && !member.recovery.is_new
        && member.recovery.condition().is_intact()
        && health.held().current_epoch.max(health.last.epoch()) > Epoch(0)
        && member.members.has_voted_in(notification.config.as_deref())
        && !Mutation::EmptyMemberVotes.is_on()
    {
        member.recovery.set(Condition::Lost, Zxid::ZERO);
        if !matches!(state, MemberState::Looking(_)) {
            leave(member, state, Trouble::NeedsSnapshot, now_ms, effects);
        }
    }
    review_vote(member, state, now_ms, effects);
}

/// Opens another round if the voting rule now gives this member another vote.
pub(super) fn review_vote(
    member: &mut Replica,
    state: &mut MemberState,
    now_ms: u64,
    effects: &mut Vec<Effect>,
) {
    let MemberState::Looking(looking) = state else { return };
    // This member may adopt a recovering candidate's vote. If the candidate took that vote for this member's own history, it
    // would withdraw, and stand again in the next round, without end.
    if looking.election.own() != Vote::NONE
        && member.recovery.reports().values().any(|health| !health.condition.is_intact())
    {
        member.recovery.announced = Some(member.recovery.report(member.summary()));
    }
    let before = member.recovery.stance;
    member.recovery.stance = member.choose_stance();
    if member.recovery.stance != before && member.own_vote() != looking.election.own() {
        member.voting.enter_round(looking.election.clock());
        looking.election = open_round(member, now_ms, effects);
    }
}
