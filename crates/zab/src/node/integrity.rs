//! Handles the results of the pipeline's digest checks, by the rules of [`crate::trust::repair`].

use super::{MemberState, recovery::review_vote};
use crate::{
    effect::{EndReason, Step},
    event::IntegrityEvent,
    member::{Outcome, Replica},
    trust::{health::Condition, repair::Repair},
};
use zkfast_wire::Zxid;

/// A matching digest may clear a doubt about this member's tree. A damaged or oversized tree ends the role.
pub(super) fn receive(
    member: &mut Replica,
    state: &mut MemberState,
    event: IntegrityEvent,
    step: &mut Step,
) -> Outcome {
    // A `Dissenting` member is cleared only by a digest of its present leader. The digests from its own time
    // as leader prove nothing.
    let clears_doubt = |zxid: Zxid| match (member.trust.condition(), &*state) {
        (Condition::Dissenting, MemberState::Learning(learner)) => zxid.epoch() == learner.epoch,
        (condition, _) => condition == Condition::Suspect,
    };
    if let IntegrityEvent::Compared { zxid, difference: None } = event
        && clears_doubt(zxid)
        && zxid > member.trust.health.last
    {
        member.trust.set(Condition::Intact, Zxid::ZERO);
        review_vote(member, state, step);
    }
    match (event, &mut *state) {
        (IntegrityEvent::Compared { zxid, difference }, MemberState::Learning(learner)) => {
            learner.compared(member, zxid, difference, step)
        }
        (IntegrityEvent::Compared { .. }, MemberState::Leading(leading)) => {
            leading.judge_digests(member, step)
        }
        (IntegrityEvent::Compared { .. }, MemberState::Looking(_)) => Ok(()),
        (IntegrityEvent::Damaged, _) => Err(EndReason::Started),
        (IntegrityEvent::TooLarge, _) => {
            member.trust.needs_snapshot = true;
            Err(EndReason::NeedsSnapshot)
        }
        (IntegrityEvent::RebuildFailed, _) => {
            // Any leader's data is better than a tree that contradicts its own digest.
            member.begin_repair(Repair::Outvoted, step.now_ms);
            Err(EndReason::NeedsSnapshot)
        }
    }
}
