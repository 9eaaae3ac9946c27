//! How a learner is brought to the history of the epoch: by the records that it lacks, or by a snapshot of the tree.

use super::Leading;
use crate::{
    effect::{Effect, Trouble},
    event::LinkId,
    extensions::SUSPENSION_RECORDS_MAX,
    member::{Outcome, Replica},
    progress::{Progress, Stage, Transfer},
    sync_plan::{SyncInputs, SyncPlan, sync_plan},
};
use zkfast_mutation::Mutation;
use zkfast_wire::{Packet, Zxid};

impl Leading {
    /// Where the history ends that a learner is brought to: all of it before the epoch is established, for a quorum will hold
    /// it before anything else; afterwards what is committed, the rest comes as proposals.
    pub(super) fn history_end(&self, member: &Replica) -> Zxid {
        let is_open = self.is_established() && !Mutation::SyncWithUncommitted.is_on();
        if is_open { member.committed } else { member.tail.appended() }
    }

    /// `SyncFollower`: how, and the first stretch.
    pub(super) fn synchronise(
        &mut self,
        member: &mut Replica,
        link: LinkId,
        last: Zxid,
        now_ms: u64,
        effects: &mut Vec<Effect>,
    ) {
        let end = self.history_end(member);
        let records_max = if self.links[&link].is_suspended { SUSPENSION_RECORDS_MAX } else { 0 };
        let inputs = SyncInputs {
            learner_last: last,
            history: &member.tail,
            end,
            force_snapshot: member.config.keys.force_snapshot,
            diff_records_max: member.config.keys.diff_records_max.max(records_max),
            cheap_from: member.cheap_from,
        };
        let plan = mutated_plan(&inputs).unwrap_or_else(|| sync_plan(&inputs));
        let after = match plan {
            SyncPlan::Diff { after } => {
                effects.push(Effect::Send { link, packet: Packet::Diff { zxid: end } });
                after
            }
            SyncPlan::Trunc { to } => {
                effects.push(Effect::Send { link, packet: Packet::Trunc { zxid: to } });
                to
            }
            SyncPlan::Snapshot => {
                assert!(member.replayed == end, "the tree shows {}, not {end}", member.replayed);
                if self.transferring(member, link, end, Transfer::Snapshot, effects) {
                    self.send_common_end(member, link, last, effects);
                    effects.push(Effect::SendSnapshot { link, zxid: end });
                }
                return;
            }
        };
        self.advance(member, link, after, now_ms, effects);
    }

    /// A SNAP hides from a learner that its last transactions are not this leader's. So a zkfast learner is first sent a PING
    /// with the last zxid that both have, and can refuse as it would refuse a TRUNC.
    fn send_common_end(&self, member: &Replica, link: LinkId, last: Zxid, effects: &mut Vec<Effect>) {
        // A zxid with counter 0 is no transaction.
        let common = member.tail.at_or_below(last).filter(|common| *common < last && last.counter() != 0);
        if let Some(zxid) = common
            && self.links[&link].is_zkfast
        {
            effects.push(Effect::Send { link, packet: Packet::Ping { zxid, touched: None } });
        }
    }

    /// Whether a transfer may begin, or go on. If not, there are so many that the observer has to come back later (Q78):
    /// together they would take the leader's share of disk and processor. A voter never waits.
    pub(super) fn transferring(
        &mut self,
        member: &mut Replica,
        link: LinkId,
        through: Zxid,
        by: Transfer,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let most = match by {
            Transfer::History => member.config.keys.history_transfers_max,
            Transfer::Snapshot => member.config.keys.image_transfers_max,
        };
        let is_such = |progress: &Progress| matches!(progress.stage, Stage::Transferring { by: other, .. } if other == by);
        let progress = &self.links[&link];
        let is_admitted = progress.is_follower() || matches!(progress.stage, Stage::Transferring { .. });
        if !is_admitted && self.links.values().filter(|progress| is_such(progress)).count() >= most {
            self.close(link, Trouble::TooManyTransfers, effects);
            return false;
        }
        self.links.get_mut(&link).expect("a link of ours").stage = Stage::Transferring { through, by };
        true
    }

    pub(crate) fn transferred(
        &mut self,
        member: &mut Replica,
        link: LinkId,
        through: Zxid,
        now_ms: u64,
        effects: &mut Vec<Effect>,
    ) {
        let Some(progress) = self.links.get_mut(&link) else { return };
        if matches!(progress.stage, Stage::Transferring { through: expected, .. } if expected == through) {
            progress.note_received(now_ms);
            self.advance(member, link, through, now_ms, effects);
        }
    }

    /// The learner has everything through `sent`. Far behind: another stretch of history, while live traffic goes to
    /// the others. Near: the rest, the outstanding proposals (a learner that is asked for an ACK of NEWLEADER is sent
    /// every proposal from here on, Q52), NEWLEADER, and live traffic, in one step.
    pub(super) fn advance(
        &mut self,
        member: &mut Replica,
        link: LinkId,
        sent: Zxid,
        now_ms: u64,
        effects: &mut Vec<Effect>,
    ) {
        let committed = self.history_end(member);
        if member.tail.at_or_below(sent).is_none() {
            self.close(link, Trouble::HistoryGone, effects);
            return;
        }
        let after =
            if Mutation::DiffWithGap.is_on() { member.tail.after(sent).unwrap_or(sent) } else { sent };
        if member.tail.records(after, committed) > member.config.join_records_max {
            if self.transferring(member, link, committed, Transfer::History, effects) {
                effects.push(Effect::SendHistory { link, after, through: committed, committed });
            }
            return;
        }
        let progress = self.links.get_mut(&link).expect("a link of ours");
        let gets_outstanding = progress.is_follower() && !Mutation::OutstandingForgotten.is_on();
        let through = if gets_outstanding { member.tail.appended() } else { committed };
        // At UPTODATE Apache's learners activate what NEWLEADER has announced. So a reconfig that is not committed comes after it.
        let before = if self.change.is_some() { committed } else { through };
        if member.tail.after(after).is_some_and(|first| first <= before) {
            effects.push(Effect::SendHistory { link, after, through: before, committed });
        }
        let inherited = member.members.pending().filter(|_| self.change.is_none());
        let config =
            Some(inherited.map_or_else(|| member.members.text(), |pending| pending.to_string().into()));
        effects.push(Effect::Send { link, packet: Packet::NewLeader { epoch: self.epoch, config } });
        if before < through {
            effects.push(Effect::SendHistory { link, after: before, through, committed });
        }
        progress.stage = Stage::AwaitAck { committed };
        progress.new_leader_ms = now_ms;
        progress.note_received(now_ms);
    }

    /// `LeaderProcessACKLD`.
    pub(super) fn new_leader_acked(
        &mut self,
        member: &mut Replica,
        link: LinkId,
        committed: Zxid,
        now_ms: u64,
        effects: &mut Vec<Effect>,
    ) -> Outcome {
        let progress = self.links.get_mut(&link).expect("looked up by the caller");
        progress.stage = Stage::Synced;
        progress.followed_ms = Some(progress.new_leader_ms);
        progress.acked = progress.acked.max(committed);
        if let Some(server) = progress.follower() {
            self.acks.raise(server, progress.acked);
        }
        if !self.is_established() {
            return self.try_establish(member, now_ms, effects);
        }
        self.up_to_date(link, effects);
        self.try_commit(member, effects)
    }

    pub(super) fn up_to_date(&mut self, link: LinkId, effects: &mut Vec<Effect>) {
        self.links.get_mut(&link).expect("a link of ours").stage = Stage::Active;
        effects.push(Effect::Send { link, packet: Packet::UpToDate });
    }
}

/// The wrong plan of an injected fault.
fn mutated_plan(inputs: &SyncInputs<'_>) -> Option<SyncPlan> {
    let after = if Mutation::DiffOverStrayTail.is_on() {
        inputs.history.at_or_below(inputs.learner_last.min(inputs.end))
    } else {
        let is_cheap = inputs.learner_last >= inputs.cheap_from;
        (Mutation::CheapIsEnough.is_on() && is_cheap).then_some(inputs.learner_last)
    };
    after.map(|after| SyncPlan::Diff { after })
}
