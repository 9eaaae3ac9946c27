//! The driver's interface to [`crate::trust::repair`].

use super::{MemberState, Node, State, leave, recovery::review_vote};
use crate::{
    effect::{Effect, Step, Trouble},
    trust::health::Condition,
    trust::repair::Repair,
};
use zkfast_wire::Zxid;

/// A result of the driver's checks of its data.
#[derive(Clone, Copy, Debug)]
pub enum IntegrityEvent {
    /// The tree's digest was compared with that of transaction `zxid`. Deliver it with every tick, and when a difference appears.
    Compared {
        /// The last transaction that had a digest.
        zxid: Zxid,
        /// The last transaction before the digests differed, and the tree's digest minus that of `zxid`.
        difference: Option<(Zxid, i64)>,
    },
    /// The tree in memory is damaged. The role ends, so that the driver can rebuild the tree from its files.
    Damaged,
    /// The driver's files cannot replace the damaged tree.
    RebuildFailed,
    /// The tree has outgrown this learner's memory. The role ends, and the next one begins with a snapshot: a
    /// DIFF would pass through even larger states.
    TooLarge,
}

#[doc(hidden)]
impl Node {
    /// Lets this member repair itself and order the repair of others. Call it before the first event.
    pub fn enable_repairs(&mut self) {
        if let State::Member(member, _) = &mut self.state {
            member.repairs.is_enabled = true;
        }
    }

    /// The repair for which this member awaits a snapshot. The driver serves no client meanwhile.
    pub fn pending_repair(&self) -> Option<Repair> {
        let State::Member(member, _) = &self.state else { return None };
        member.repairs.pending()
    }

    /// Whether the next snapshot replaces wrong or damaged data, and not just an old or empty state.
    pub fn awaits_repair(&self) -> bool {
        let health = self.health();
        self.pending_repair().is_some() || health.condition.is_recovering() && health.last > Zxid::ZERO
    }

    /// Whether clients may read this member's tree in read-only mode.
    pub fn may_serve_reads(&self) -> bool {
        let State::Member(member, MemberState::Looking(_)) = &self.state else { return false };
        !member.trust.condition().is_recovering()
            && !member.trust.has_diverged
            && member.repairs.pending().is_none()
    }

    /// As [`Node::step`].
    pub fn step_integrity(&mut self, now_ms: u64, event: IntegrityEvent, effects: &mut Vec<Effect>) {
        let step = &mut Step { now_ms, effects };
        let State::Member(member, state) = &mut self.state else { return };
        // The digests of its own time as leader prove nothing about a dissenting member.
        let is_proof = |zxid: Zxid| match (member.trust.condition(), &*state) {
            (Condition::Dissenting, MemberState::Learning(learner)) => zxid.epoch() == learner.epoch(),
            (condition, _) => condition == Condition::Suspect,
        };
        if let IntegrityEvent::Compared { zxid, difference: None } = event
            && is_proof(zxid)
            && zxid > member.trust.health.last
        {
            member.trust.set(Condition::Intact, Zxid::ZERO);
            review_vote(member, state, step);
        }
        let outcome = match (event, &mut *state) {
            (IntegrityEvent::Compared { zxid, difference }, MemberState::Learning(learner)) => {
                learner.compared(member, zxid, difference, step)
            }
            (IntegrityEvent::Compared { .. }, MemberState::Leading(leading)) => {
                leading.judge_digests(member, step)
            }
            (IntegrityEvent::Compared { .. }, MemberState::Looking(_)) => Ok(()),
            (IntegrityEvent::Damaged, _) => Err(Trouble::Started),
            (IntegrityEvent::TooLarge, _) => {
                member.trust.needs_snapshot = true;
                Err(Trouble::NeedsSnapshot)
            }
            (IntegrityEvent::RebuildFailed, _) => {
                // Any leader's data is better than a tree that contradicts its own digest.
                member.begin_repair(Repair::Outvoted, now_ms);
                Err(Trouble::NeedsSnapshot)
            }
        };
        if let Err(because) = outcome {
            leave(member, state, because, step);
        }
        self.check();
    }
}
