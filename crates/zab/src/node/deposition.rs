//! What a member does about the [`Remark`] in a notification, in every role.
//!
//! A deposition ends the epoch for all, including the servers that still receive the leader's heartbeats and the leader itself.
//! Otherwise:
//!
//! 1. Followers A and B miss the leader. A receives B's report, and starts an election.
//! 2. The leader wakes up before B has received A's report, and B stays with it.
//! 3. A joins the same epoch again, and has to disconnect its clients.

use super::{MemberState, current_vote, leave};
use crate::{
    effect::{Effect, Trouble},
    member::Replica,
    silence::{Leadership, Remark},
};
use zkfast_wire::{Notification, ServerId};

/// Handles a notification before the election does, and removes its remark. Returns whether the election must count it.
pub(super) fn receive(
    member: &mut Replica,
    state: &mut MemberState,
    (from, notification): (ServerId, &mut Notification),
    now_ms: u64,
    effects: &mut Vec<Effect>,
) -> bool {
    let remark = Remark::take_from(notification);
    let is_report = matches!(remark, Some(Remark::Missed(_)));
    if member.extensions.leader_timeout_ms == 0 || !member.members.votes(from) {
        return !is_report;
    }
    let own = leadership(member, state);
    let mut is_deposed = false;
    match remark {
        Some(Remark::Deposed(deposed))
            if own == Some(deposed) || deposed.epoch == member.epochs.current() =>
        {
            member.voting.note_deposed(deposed);
            is_deposed = own == Some(deposed);
        }
        // The sender counts this server's vote for another leader, or for none.
        Some(Remark::Missed(missed)) if own != Some(missed) => {
            let vote = current_vote(member, state, now_ms);
            effects.extend(vote.map(|notification| Effect::Notify { to: from, notification }));
        }
        Some(Remark::Deposed(_) | Remark::Missed(_)) | None => {}
    }
    if let MemberState::Learning(learner) = state
        && let Some(watch) = learner.watch_mut().filter(|_| !is_deposed)
    {
        let misses = remark == own.map(Remark::Missed);
        is_deposed = watch.note_vote(member, (from, notification), misses, now_ms).is_err();
    }
    if is_deposed {
        leave(member, state, Trouble::Deposed, now_ms, effects);
    }
    !is_report
}

/// The leadership in which this server takes part.
fn leadership(member: &Replica, state: &MemberState) -> Option<Leadership> {
    match state {
        MemberState::Looking(_) => None,
        MemberState::Leading(leading) => leading
            .is_established()
            .then(|| Leadership { leader: member.config.server, epoch: member.epochs.current() }),
        MemberState::Learning(learner) => Some(learner.leadership()),
    }
}

/// Passes a deposition on to the observers, which do not watch the leader. The election notifies only the voters.
pub(super) fn notify_observers(
    member: &Replica,
    state: &MemberState,
    now_ms: u64,
    effects: &mut Vec<Effect>,
) {
    if member.members.votes(member.config.server)
        && let Some(notification) = current_vote(member, state, now_ms)
    {
        let observers = member.voting.peers_up().iter().filter(|peer| !member.members.takes_part(**peer));
        effects.extend(observers.map(|to| Effect::Notify { to: *to, notification: notification.clone() }));
    }
}
