//! Passes notifications and ticks to the [`Membership`](crate::Membership), with the facts that it needs
//! about the current role.
//!
//! A server is in *transition* while its `server` lines are edited in a rolling restart. It then needs a
//! quorum of both the old and the new lines (`membership/edits.rs`).

use super::{MemberState, current_vote};
use crate::{
    effect::{Effect, EndReason, Step},
    member::{Outcome, Replica},
};
use zkfast_wire::{Epoch, Notification, ServerId, vote::ServerState};

/// How often a leader repeats the PINGs that are to end a transition.
const PING_RETRY_MS: u64 = 50;

/// The leader under which this server serves clients.
pub(super) fn serving_leader(member: &Replica, state: &MemberState) -> Option<ServerId> {
    match state {
        MemberState::Looking(_) => None,
        MemberState::Leading(leading) => leading.is_established().then_some(member.config.server),
        MemberState::Learning(learner) => learner.is_active().then_some(learner.leader),
    }
}

/// Compares the configuration in a notification with this server's. An error restarts the election.
pub(super) fn receive(
    member: &mut Replica,
    state: &MemberState,
    from: ServerId,
    notification: &Notification,
    step: &mut Step,
) -> Outcome {
    let leader = serving_leader(member, state);
    let may_vote = leader.is_none() && !matches!(state, MemberState::Learning(_));
    let lacks_history = member.is_empty() && notification.peer_epoch > Epoch(0);
    member.members.note_contact(from);
    let has_changed = member.members.receive(from, notification, may_vote, lacks_history, step.effects);
    let is_other_leader =
        notification.state == ServerState::Leading && leader.is_some_and(|leader| leader != from);
    member.members.note_other_leader(
        from,
        notification.config.as_deref().filter(|_| is_other_leader),
        step.now_ms,
    );
    if has_changed && may_vote { Err(EndReason::OtherMembers) } else { Ok(()) }
}

/// Reports a second leader, and the voters that a new ensemble has had no contact with.
pub(super) fn tick(member: &mut Replica, state: &MemberState, step: &mut Step) {
    let times = (step.now_ms, member.deadlines.init);
    let leader = serving_leader(member, state);
    member
        .members
        .report_other_leaders(leader.map(|_| member.clients.lease_start_ms().unwrap_or(0)), step.effects);
    match leader {
        None if member.is_empty() => {
            member.members.await_voters(member.voting.peers_up(), times, step.effects)
        }
        None => {}
        Some(_) if member.members.is_in_transition() => {}
        Some(leader) if leader == member.config.server && member.epochs.current() == Epoch(1) => {
            member.members.report_absent_voter(times, step.effects);
        }
        Some(_) => {}
    }
}

/// Ends the transition once the lease starts after the last old voter has changed its lines. That proves that
/// the current leader has every commit of any leader with the old lines, and has replicated it to a quorum of
/// the new lines.
///
/// This is checked after every event, because an operator may stop another server as soon as the last changed one serves.
#[cold]
pub(super) fn try_end_transition(member: &mut Replica, state: &mut MemberState, step: &mut Step) -> Outcome {
    if serving_leader(member, state).is_none() {
        return Ok(());
    }
    let since_ms = member.members.all_changed_since(step.now_ms);
    let is_proven = since_ms.is_some() && member.clients.lease_start_ms() > since_ms;
    match state {
        MemberState::Leading(leading) if is_proven => {
            member.members.end_transition(step.effects);
            // Counts the acknowledgements again: fewer are enough now.
            leading.durable(member, step.effects)?;
            let others = member.members.voters().into_iter().filter(|voter| *voter != member.config.server);
            step.effects
                .extend(others.filter_map(|to| {
                    Some(Effect::Notify { to, notification: current_vote(member, state)? })
                }));
        }
        MemberState::Leading(leading) if since_ms.is_some_and(|since_ms| step.now_ms > since_ms) => {
            if leading.pinged_ms() <= since_ms
                || leading.pinged_ms() <= step.now_ms.checked_sub(PING_RETRY_MS)
            {
                leading.heartbeat(member, step);
            }
        }
        MemberState::Learning(learner)
            if is_proven || member.members.has_ended_transition(learner.leader, learner.epoch) =>
        {
            member.members.end_transition(step.effects);
        }
        MemberState::Looking(_) | MemberState::Leading(_) | MemberState::Learning(_) => {}
    }
    Ok(())
}
