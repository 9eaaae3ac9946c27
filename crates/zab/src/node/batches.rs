//! The broadcast phase with a batch of transactions as the unit of work.
//!
//! A batch has the same outcome as its transactions or packets one by one. [`Node::propose`] and
//! [`Node::accept`] emit no effect for each record. The driver (the pipeline) sends and logs the batch
//! itself, so it must have executed all earlier effects.

use super::{MemberState, Node, State, take_packet};
use crate::{
    effect::{LinkId, Step},
    member::{Outcome, Replica},
    tail::Run,
};
use zkfast_wire::{
    Packet,
    quorum::{Batch, Proposals},
};

const fn zxids_of(batch: &Proposals) -> Run {
    Run { first: batch.first(), last: batch.last() }
}

impl Node {
    /// Submits transactions, none of which is a reconfig. Calls `send` with each link on which the driver must queue them. The driver
    /// then appends them, as for `Effect::Append`.
    ///
    /// # Panics
    /// If they do not begin with [`Node::next_zxid`], or go beyond the epoch's counter.
    pub fn propose(&mut self, now_ms: u64, batch: &Proposals, send: impl FnMut(LinkId)) {
        let run = zxids_of(batch);
        match &mut self.state {
            State::Alone(alone) => alone.append(run),
            State::Member(member, MemberState::Leading(leading)) => {
                leading.propose(member, run, now_ms, send);
                member.history.append_run(run);
            }
            State::Member(..) => panic!("{} proposed by a server that does not lead", run.first),
        }
        self.check();
    }

    /// Takes a batch of proposals as a serving follower, or of requests as the leader. The driver then handles them as
    /// `Effect::Append` or `Effect::Request`. If this returns false, the driver delivers `Event::Batch`.
    pub fn accept(&mut self, now_ms: u64, link: LinkId, batch: &Batch) -> bool {
        match (&mut self.state, batch) {
            (State::Member(member, MemberState::Learning(learner)), Batch::Proposals(batch)) => {
                learner.accept_proposals(member, link, zxids_of(batch), now_ms)
            }
            (State::Member(_, MemberState::Leading(leading)), Batch::Requests(_)) => {
                leading.accept_requests(link, now_ms)
            }
            _ => false,
        }
    }
}

/// Handles [`Event::Batch`](crate::Event::Batch): ACKs and COMMITs as one range, and others packet by packet.
pub(super) fn take_batch(
    member: &mut Replica,
    state: &mut MemberState,
    (link, batch): (LinkId, Batch),
    step: &mut Step,
) -> Outcome {
    match (&mut *state, batch) {
        // An acknowledgement covers all earlier ones.
        (_, Batch::Acks { last, .. }) => take_packet(member, state, link, Packet::Ack { zxid: last }, step),
        // A reconfig among them may change the role before the next commit.
        (MemberState::Learning(learner), Batch::Commits { first, last })
            if learner.follows_on(link) && member.members.logged_zxid().is_none() =>
        {
            learner.commits(member, Run { first, last }, step)
        }
        (_, batch) => batch.try_for_each(|packet| take_packet(member, state, link, packet, step)),
    }
}
