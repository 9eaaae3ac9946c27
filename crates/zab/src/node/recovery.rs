//! The driver's interface to a member's [`Health`], and the events that change it or the member's vote.

use super::{Looking, MemberState, Node, State, leave, roles::open_round};
use crate::{
    effect::{Effect, LinkId, Step, Trouble},
    election::Vote,
    extensions::capabilities::Capabilities,
    member::Replica,
    membership::RECOVERY_EPOCH_GAP,
    trust::health::{Condition, Health},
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
    /// Those of the absent voters that are not connected.
    pub down: Vec<ServerId>,
    /// The candidates that lack this member's commits.
    pub refused: Vec<ServerId>,
    /// Consent on any one of these voters can end the wait.
    pub may_accept_loss: Vec<ServerId>,
    /// That consent would give up all znodes.
    pub would_lose_all: bool,
    /// A quorum runs, but none of its members can load a tree, so consent alone does not end the wait.
    pub needs_tree: bool,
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
        member.trust.verified = verified;
        // `initialize` is an operator's word that an empty member owes nothing.
        let is_void = member.trust.is_new && member.is_empty() && health.last == Zxid::ZERO;
        if !health.is_plain() && !is_void {
            // Without `Config::votes_empty`, an empty member never stands.
            if std::mem::replace(&mut member.trust.health, health).condition == Condition::Lost {
                member.trust.health.condition = Condition::Lost;
            }
            effects.retain(|effect| !matches!(effect, Effect::Notify { .. }));
            looking.election = open_round(member, &mut Step { now_ms, effects });
        }
    }

    /// Before the first event: an operator has declared that this member is empty because it is new.
    pub fn declare_new(&mut self) {
        if let State::Member(member, _) = &mut self.state {
            member.trust.is_new = true;
        }
    }

    /// Before the first event: the calendar time at which this member last recorded a commit.
    pub fn set_idle_since(&mut self, time_ms: Option<i64>) {
        if let State::Member(member, _) = &mut self.state {
            member.trust.idle_since_ms = time_ms;
        }
    }

    /// Before the first event: the ensemble commits without flushing, so a leader may lack the commits after
    /// `zxid` although no disk was lost.
    pub fn limit_proven(&mut self, zxid: Zxid) {
        if let State::Member(member, _) = &mut self.state {
            member.history.limit_proven(zxid);
        }
    }

    /// [`Self::proven`] without [that limit](Self::limit_proven). The driver stores this value, because the next
    /// start may have no limit.
    pub fn known_committed(&self) -> Zxid {
        let State::Member(member, _) = &self.state else { return self.proven() };
        member.history.known_committed()
    }

    /// The driver stores this for the next start. A recovering condition must be durable before the next
    /// [`Effect::SaveEpoch`] or installed snapshot, and stay on disk until currentEpoch is stored.
    pub fn health(&self) -> Health {
        let State::Member(member, _) = &self.state else { return Health::INTACT };
        member.trust.health
    }

    /// An operator accepts that this member votes without what it has lost. Returns whether that is new.
    pub fn accept_loss(&mut self, now_ms: u64, effects: &mut Vec<Effect>) -> bool {
        self.accept_loss_at(0, now_ms, effects)
    }

    /// The same with the calendar time of the consent, which other voters compare with [their own](Self::set_idle_since).
    pub fn accept_loss_at(&mut self, consent_ms: i64, now_ms: u64, effects: &mut Vec<Effect>) -> bool {
        let is_refusing = self.refuses_candidates();
        let State::Member(member, state) = &mut self.state else { return false };
        let health = &mut member.trust.health;
        // A suspect with a leader goes on acknowledging writes, which no earlier consent covers.
        let waits =
            is_refusing || health.condition.is_recovering() || matches!(state, MemberState::Looking(_));
        let is_new = waits && health.consent_ms.replace(consent_ms) != Some(consent_ms);
        if !is_new {
            return false;
        }
        member.apply_consent();
        let step = &mut Step { now_ms, effects };
        match state {
            MemberState::Looking(looking) => next_round(member, looking, step),
            _ if is_refusing => leave(member, state, Trouble::NeedsSnapshot, step),
            MemberState::Leading(_) | MemberState::Learning(_) => {}
        }
        true
    }

    /// Whether this member refuses candidates because they lack its commits. Consent on it ends that.
    pub fn refuses_candidates(&self) -> bool {
        let State::Member(member, state) = &self.state else { return false };
        !is_serving(state) && member.trust.refuses_candidates()
    }

    /// Whether the transactions that this member's new leader lacks were merely proposed, as far as the
    /// member can tell. After a loss or a restore, they may have been acknowledged.
    pub fn discards_only_proposals(&self) -> bool {
        let State::Member(member, _) = &self.state else { return false };
        let last = member.history.appended().epoch();
        let has_skipped_epochs = member.epochs.accepted().0 - last.0 >= RECOVERY_EPOCH_GAP / 2;
        member.trust.health.is_plain() && !member.distrusts_zxids() && !has_skipped_epochs
    }

    /// In place of [`Event::Truncated`](crate::Event::Truncated): the files are damaged.
    pub fn note_damage(&mut self, now_ms: u64, effects: &mut Vec<Effect>) {
        if let State::Member(member, state) = &mut self.state {
            member.trust.set(Condition::Lost, member.history.appended());
            leave(member, state, Trouble::NeedsSnapshot, &mut Step { now_ms, effects });
        }
    }

    /// This learner cannot store or load what its leader sends, so the next attempt would probably fail too.
    /// Call this before the role ends. `transfer_ms` is the duration of the failed snapshot, or 0.
    ///
    /// Returns for how many milliseconds the member stays out. A voter does so only while the others have a
    /// quorum.
    pub fn note_local_failure(&mut self, transfer_ms: u64, now_ms: u64) -> u64 {
        let State::Member(member, _) = &mut self.state else { return 0 };
        let votes = member.members.takes_part(member.config.server);
        member.voting.note_local_failure(votes, member.config.keys.tick_ms, transfer_ms, now_ms)
    }

    /// Ends that pause, because the cause may be gone.
    pub fn end_pause(&mut self) {
        if let State::Member(member, _) = &mut self.state {
            member.voting.end_pause();
        }
    }

    /// Set while this member has no leader because voters are not intact, or have different histories.
    pub fn election_wait(&self) -> Option<ElectionWait> {
        let State::Member(member, MemberState::Looking(looking)) = &self.state else { return None };
        if looking.election.is_staying_out() {
            return None;
        }
        let electorate = member.electorate();
        let voters = |test: &dyn Fn(&ServerId, Option<&Health>) -> bool| {
            Vec::from_iter(
                member
                    .members
                    .voters()
                    .into_iter()
                    .filter(|voter| test(voter, electorate.present.get(voter))),
            )
        };
        let can_elect = electorate.is_quorum(|_, _| true) && electorate.has_tree();
        let may_accept = |voter: ServerId, health: &Health| match member.trust.refuses_candidates() {
            true => voter == member.config.server,
            false => !health.condition.is_intact() && health.consent_ms.is_none(),
        };
        let wait = ElectionWait {
            recovering: voters(&|_, health| health.is_some_and(|health| !health.condition.is_intact())),
            absent: voters(&|_, health| health.is_none()),
            down: voters(&|voter, health| health.is_none() && !member.voting.peers_up().contains(voter)),
            refused: member.trust.refused.leaders(),
            may_accept_loss: voters(&|voter, health| {
                can_elect && health.is_some_and(|health| may_accept(*voter, health))
            }),
            would_lose_all: !electorate.has_data(),
            needs_tree: electorate.is_quorum(|_, _| true) && !electorate.has_tree(),
        };
        let lacks_data = !wait.recovering.is_empty()
            && !electorate.is_nothing_lost()
            && !electorate.is_quorum(|_, health| health.condition.is_intact());
        (!member.trust.has_diverged && (lacks_data || !wait.refused.is_empty())).then_some(wait)
    }

    /// Whether the learner on `link` ignores a PING during its synchronisation. Apache's does not.
    pub fn is_zkfast_learner(&self, link: LinkId) -> bool {
        self.progress_at(link).is_some_and(|learner| learner.capabilities.has(Capabilities::ZKFAST))
    }
}

fn is_serving(state: &MemberState) -> bool {
    match state {
        MemberState::Looking(_) => false,
        MemberState::Leading(leading) => leading.is_established(),
        MemberState::Learning(learner) => learner.is_active(),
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
    step: &mut Step,
) {
    let stated = Health::take_from(notification, from);
    if from == member.config.server || !member.members.votes(from) {
        return;
    }
    let health = stated.unwrap_or(Health::implied_by(notification));
    let abstains =
        notification.leader == from && notification.zxid < Zxid::ZERO && health.condition.is_intact();
    member.voting.set_abstains(from, abstains);
    if abstains {
        // It abstains, for example because it has diverged.
        member.trust.forget_report(from);
    } else if notification.state == ServerState::Looking
        || notification.state == ServerState::Following && stated.is_some()
    {
        // A follower may be waiting for a candidate that needs this vote. A leader may count on a forgotten promise.
        member.trust.note_report(from, health, stated.is_some() || notification.leader == from);
    }
    let has_run = health.owes().current_epoch.max(health.last.epoch()) > Epoch(0)
        || health.condition == Condition::Incomplete;
    if has_run
        && member.is_empty()
        && !member.trust.is_new
        && member.trust.condition().is_intact()
        && member.members.has_voted_in(notification.config.as_deref())
        && !Mutation::EmptyMemberVotes.is_on()
    {
        member.trust.set(Condition::Incomplete, Zxid::ZERO);
        if !matches!(state, MemberState::Looking(_)) {
            leave(member, state, Trouble::NeedsSnapshot, step);
        }
    }
    review_vote(member, state, step);
}

/// Opens another round if the voting rule now gives this member another vote.
pub(super) fn review_vote(member: &mut Replica, state: &mut MemberState, step: &mut Step) {
    if let MemberState::Looking(looking) = state
        && looking.election.own() != Vote::NONE
        && member.choose_ballot() != member.ballot
    {
        next_round(member, looking, step);
    }
}

fn next_round(member: &mut Replica, looking: &mut Looking, step: &mut Step) {
    member.voting.enter_round(looking.election.clock());
    looking.election = open_round(member, step);
}
