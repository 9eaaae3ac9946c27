//! Handles the events that change a member's [`Fitness`](crate::member::fitness::Fitness), in every role. A
//! member is *unfit* after a failed attempt to lead, or while it lacks disk space or memory. It then avoids
//! being a candidate.

use super::{Looking, MemberState, recovery::review_vote};
use crate::{
    effect::{Effect, EndReason, Step},
    extensions::silence::TICK_GAP_MS_MAX,
    member::{FOLLOW_MS_MAX, Outcome, Replica},
};
use zkfast_wire::{Notification, ServerId, extension::DiskState};

/// How many rounds a candidate with votes may lose before it is unfit. One round is lost whenever a server
/// with a later round joins.
const LOST_ROUNDS_MAX: u32 = 1;

/// Handles a change of the disks' state. A hung disk ends a role in which the member does not serve yet.
pub(super) fn set_disk(
    member: &mut Replica,
    state: &mut MemberState,
    disk: DiskState,
    step: &mut Step,
) -> Outcome {
    let is_hung = disk == DiskState::Hung;
    member.fitness.set_disk(disk);
    match state {
        MemberState::Looking(_) => review_vote(member, state, step),
        MemberState::Leading(leading) if leading.is_established() => {}
        MemberState::Learning(learner) if learner.is_active() => learner.report_disk(member, step.effects),
        // The other servers would wait for this one until initLimit.
        MemberState::Leading(_) | MemberState::Learning(_) if is_hung => return Err(EndReason::DiskHangs),
        MemberState::Leading(_) | MemberState::Learning(_) => {}
    }
    Ok(())
}

/// Ends a leader's role if the other voters can replace it, and a learner's role if its disk hangs.
pub(super) fn resign(member: &mut Replica, state: &MemberState, because: EndReason) -> Outcome {
    let ends = match state {
        MemberState::Leading(leading) if because == EndReason::DiskFull => {
            leading.has_successors_with_space(member, false)
                || leading.has_successors_with_space(member, true) && member.fitness.assume_space()
        }
        MemberState::Leading(leading) => leading.is_dispensable(member),
        MemberState::Learning(learner) => learner.is_active() && because == EndReason::DiskHangs,
        MemberState::Looking(_) => false,
    };
    if ends { Err(because) } else { Ok(()) }
}

/// Counts the time for which this member and its learners have waited. Called with each tick of an election.
pub(super) fn tick(member: &mut Replica, state: &mut MemberState, step: &mut Step) {
    let MemberState::Looking(looking) = state else { return };
    let elapsed_ms = step.now_ms.saturating_sub(std::mem::replace(&mut looking.ticked_ms, step.now_ms));
    let has_learners = looking.parked.iter().any(|(_, info)| info.is_some());
    looking.parked_ms = if has_learners { looking.parked_ms + elapsed_ms.min(TICK_GAP_MS_MAX) } else { 0 };
    if looking.parked_ms > FOLLOW_MS_MAX {
        // These learners have elected this server, and would wait until initLimit. But it has withdrawn, has
        // not received their votes, or also needs the voters of a reconfig that only its log has.
        for (link, _) in looking.parked.drain(..) {
            step.effects.push(Effect::Close { link, because: EndReason::NotLeading });
        }
        member.fitness.note_end(EndReason::NoQuorum);
    }
    if member.fitness.is_unfit() {
        let (context, electorate) = (member.election_context(), member.electorate());
        let outlook = looking.election.outlook(&context, &electorate, member.lost_leader());
        member.fitness.wait(outlook, elapsed_ms, member.deadlines.init);
        review_vote(member, state, step);
    }
}

/// Makes a candidate unfit if others keep electing it, but it never sees a quorum itself:
///
/// 1. Of five voters, only A reaches the candidate. A passes the candidate's vote on to the others.
/// 2. They elect it and cannot connect, while the candidate has only two votes. It wins their next round too.
pub(super) fn note_round(
    member: &mut Replica,
    looking: &mut Looking,
    from: ServerId,
    notification: &Notification,
) {
    if looking.election.loses_support(from, notification, &member.election_context()) {
        looking.lost_rounds += 1;
        if looking.lost_rounds > LOST_ROUNDS_MAX {
            member.fitness.note_end(EndReason::Outvoted);
            looking.lost_rounds = 0;
        }
    }
}
