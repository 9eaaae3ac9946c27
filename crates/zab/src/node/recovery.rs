//! Handles the events that change a member's [`Health`], and with it the member's vote. *Consent* means that
//! an operator has run `accept-loss`.

use super::{Looking, MemberState, leave, members::serving_leader, roles::open_round};
use crate::{
    config::StartHealth,
    effect::{Effect, EndReason, Step},
    election::Vote,
    member::{Outcome, Replica},
    trust::health::{Condition, Health},
};
use zkfast_mutation::Mutation;
use zkfast_wire::{Epoch, Notification, ServerId, Zxid, extension::take_health, vote::ServerState};

/// Repeats the first round of a new member if its files were not intact. Its votes have not been sent yet.
pub(super) fn apply_start_health(member: &mut Replica, looking: &mut Looking, step: &mut Step) {
    let StartHealth { health, last_time_ms, is_declared_new, .. } = member.config.health;
    member.trust.verified = last_time_ms.map(|_| member.history.appended());
    // With the file `initialize`, an operator declares that an empty member is new, and has lost nothing.
    let is_new_member = is_declared_new && member.is_empty() && health.last == Zxid::ZERO;
    if !health.is_plain() && !is_new_member {
        // Without `Config::votes_empty`, an empty member never stands.
        if std::mem::replace(&mut member.trust.health, health).condition == Condition::Lost {
            member.trust.health.condition = Condition::Lost;
        }
        step.effects.retain(|effect| !matches!(effect, Effect::Notify { .. }));
        looking.election = open_round(member, step);
    }
}

/// Records an operator's consent, if this member is recovering, refuses candidates or has no leader.
pub(super) fn accept_loss(
    member: &mut Replica,
    state: &mut MemberState,
    consent_ms: i64,
    step: &mut Step,
) -> Outcome {
    let is_refusing = refuses_candidates(member, state);
    let health = &mut member.trust.health;
    // A `Suspect` member with a leader goes on acknowledging writes, which no earlier consent covers.
    let waits = is_refusing || health.condition.is_recovering() || matches!(state, MemberState::Looking(_));
    if !waits || health.consent_ms.replace(consent_ms) == Some(consent_ms) {
        return Ok(());
    }
    member.apply_consent();
    match state {
        MemberState::Looking(looking) => next_round(member, looking, step),
        _ if is_refusing => return Err(EndReason::NeedsSnapshot),
        MemberState::Leading(_) | MemberState::Learning(_) => {}
    }
    Ok(())
}

pub(super) fn refuses_candidates(member: &Replica, state: &MemberState) -> bool {
    serving_leader(member, state).is_none() && member.trust.refuses_candidates()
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
    let stated = take_health(notification, from, Health::parse);
    if from == member.config.server || !member.members.votes(from) {
        return;
    }
    let health = stated.unwrap_or(Health::implied_by(notification));
    let abstains =
        notification.leader == from && notification.zxid < Zxid::ZERO && health.condition.is_intact();
    member.voting.set_abstains(from, abstains);
    if abstains {
        // An intact sender that abstains may have diverged, so its history does not count.
        member.trust.forget_report(from);
    } else if notification.state == ServerState::Looking
        || notification.state == ServerState::Following && stated.is_some()
    {
        // A follower's report counts, because its candidate may need this member's vote. A leader's does not,
        // because it may rely on a promise that this member has forgotten.
        member.trust.note_report(from, health, stated.is_some() || notification.leader == from);
    }
    let has_run = health.acknowledged().current_epoch.max(health.last.epoch()) > Epoch(0)
        || health.condition == Condition::Incomplete;
    if has_run
        && member.is_empty()
        && !member.config.health.is_declared_new
        && member.trust.condition().is_intact()
        && member.members.has_voted_in(notification.config.as_deref())
        && !Mutation::EmptyMemberVotes.is_on()
    {
        member.trust.set(Condition::Incomplete, Zxid::ZERO);
        if !matches!(state, MemberState::Looking(_)) {
            leave(member, state, EndReason::NeedsSnapshot, step);
        }
    }
    review_vote(member, state, step);
}

/// Opens another round if the voting rule now gives this member another vote.
pub(super) fn review_vote(member: &mut Replica, state: &mut MemberState, step: &mut Step) {
    if let MemberState::Looking(looking) = state
        && looking.election.own != Vote::NONE
        && member.choose_ballot() != member.ballot
    {
        next_round(member, looking, step);
    }
}

fn next_round(member: &mut Replica, looking: &mut Looking, step: &mut Step) {
    member.voting.enter_round(looking.election.clock);
    looking.election = open_round(member, step);
}
