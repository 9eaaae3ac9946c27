//! Handles the [`Remark`] in a notification, in every role. A remark is a zkfast message in a comment: a
//! report that the sender *misses* its silent leader, a probe, or the news that a quorum has *deposed* that
//! leader ([`crate::extensions::silence`]).
//!
//! A deposition ends the epoch for all, including the servers that still receive the leader's heartbeats and the leader itself.
//! Otherwise:
//!
//! 1. Followers A and B miss the leader. A receives B's report, and starts an election.
//! 2. The leader wakes up before B has received A's report, and B stays with it.
//! 3. A joins the same epoch again, and has to disconnect its clients.

use super::{MemberState, current_vote, leave};
use crate::{
    deadlines::overdue,
    effect::{Effect, EndReason, Step},
    member::Replica,
};
use zkfast_wire::{
    Notification, ServerId,
    extension::{Leadership, Remark},
    vote::ServerState,
};

/// Handles a notification before the election does, and removes its remark. Returns whether the election must count it.
pub(super) fn receive(
    member: &mut Replica,
    state: &mut MemberState,
    (from, notification): (ServerId, &mut Notification),
    step: &mut Step,
) -> bool {
    let remark = Remark::take_from(notification);
    let is_report = matches!(remark, Some(Remark::Missed(_)));
    let (own, timeout_ms) = (leadership(member, state), member.config.extensions.leader_timeout_ms);
    if timeout_ms == 0 {
        return !is_report;
    }
    let misses = is_report && remark == own.map(Remark::Missed);
    // Reply with this server's vote if it does not follow the missed leader, so that the sender can count it
    // as absent. If this server is that leader, the reply shows that it is reachable.
    if is_report && (!misses || matches!(state, MemberState::Leading(_))) {
        let vote = current_vote(member, state);
        step.effects.extend(vote.map(|notification| Effect::Notify { to: from, notification }));
    }
    if !member.members.votes(from) {
        return !is_report;
    }
    let theirs = (notification.state != ServerState::Looking)
        .then_some(Leadership { leader: notification.leader, epoch: notification.peer_epoch });
    let has_lost_contact =
        member.clients.lease_start_ms().is_some_and(|at_ms| overdue(step.now_ms, at_ms, timeout_ms));
    let deposed = match remark {
        Some(Remark::Deposed(deposed))
            if own == Some(deposed) || deposed.epoch == member.epochs.current() =>
        {
            Some(deposed)
        }
        // `Remark::Deposed` may have been lost with its connection. A vote of a later epoch implies it.
        _ => own.filter(|own| {
            own.epoch == member.epochs.current()
                && member.voting.vote().peer_epoch == own.epoch
                && has_lost_contact
                && theirs.is_some_and(|theirs| theirs.epoch > own.epoch && theirs.leader != own.leader)
        }),
    };
    if let Some(deposed) = deposed {
        member.voting.note_deposed(deposed);
    }
    let mut is_deposed = deposed.is_some() && deposed == own;
    match state {
        MemberState::Leading(leading) if theirs == own => leading.note_following(from, step.now_ms),
        MemberState::Learning(learner) if !is_deposed => match (learner.watch_mut(), remark) {
            (Some(_), Some(Remark::Probe(sent_ms))) => {
                member.send_remark(Remark::Echo(sent_ms), from, step.effects)
            }
            (Some(watch), Some(Remark::Echo(sent_ms))) => watch.probes.note_echo(from, sent_ms, step.now_ms),
            (Some(watch), _) => {
                is_deposed = watch.note_vote(member, (from, notification), misses, step.now_ms).is_err()
            }
            (None, _) => {}
        },
        MemberState::Looking(_) | MemberState::Leading(_) | MemberState::Learning(_) => {}
    }
    if is_deposed {
        leave(member, state, EndReason::Deposed, step);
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

/// Passes a deposition on to the observers, which cannot depose a leader. The election notifies only the voters.
pub(super) fn notify_observers(member: &Replica, state: &MemberState, step: &mut Step) {
    if member.members.votes(member.config.server)
        && let Some(notification) = current_vote(member, state)
    {
        let observers = member.voting.peers_up().iter().filter(|peer| !member.members.takes_part(**peer));
        step.effects
            .extend(observers.map(|to| Effect::Notify { to: *to, notification: notification.clone() }));
    }
}
