//! Brings one learner up to date: by the records that it lacks, or by a snapshot of the tree. A leader does this for its learners, and
//! an observer master for its observers. After an error the caller closes the link.

use crate::{
    effect::{Effect, EndReason, LinkId, Step},
    extensions::SUSPENSION_RECORDS_MAX,
    member::{Outcome, Replica},
    sync::learner_links::LearnerLinks,
    sync::progress::{Progress, Stage, Transfer},
    sync::sync_plan::{SyncInputs, SyncPlan, sync_plan},
};
use zkfast_mutation::Mutation;
use zkfast_wire::{
    Epoch, Packet, Zxid,
    extension::{Capabilities, PeerExtension},
};

/// The context for one step of a synchronisation.
pub(crate) struct Synchroniser<'a> {
    /// All learners of this server.
    pub(crate) links: &'a mut LearnerLinks,
    /// The learner being synchronised.
    pub(crate) link: LinkId,
    pub(crate) epoch: Epoch,
    /// The last transaction that is sent as committed.
    pub(crate) end: Zxid,
    /// Whether the pending configuration, if there is one, is a proposal of this epoch.
    pub(crate) has_proposed_change: bool,
}

impl Synchroniser<'_> {
    /// Sends DIFF, TRUNC or SNAP to a learner whose log ends at `last`, and the first part of the data (TLA+:
    /// `SyncFollower`).
    pub(crate) fn begin(mut self, member: &Replica, last: Zxid, step: &mut Step) -> Outcome {
        let Self { link, end, .. } = self;
        let records_max = if self.links[link].capabilities.has(Capabilities::CLIENTS_WAIT) {
            SUSPENSION_RECORDS_MAX
        } else {
            0
        };
        let inputs = SyncInputs {
            learner_last: last,
            history: member.history.tail(),
            end,
            force_snapshot: member.config.keys.force_snapshot,
            diff_records_max: member.config.keys.diff_records_max.max(records_max),
            cheap_from: member.history.cheap_from(),
        };
        let plan = mutated_plan(&inputs).unwrap_or_else(|| sync_plan(&inputs));
        let after = match plan {
            SyncPlan::Diff { after } => {
                step.effects.push(Effect::Send { link, packet: Packet::Diff { zxid: end } });
                after
            }
            SyncPlan::Trunc { to } => {
                step.effects.push(Effect::Send { link, packet: Packet::Trunc { zxid: to } });
                to
            }
            SyncPlan::Snapshot => {
                assert!(
                    member.history.replayed() == end,
                    "the tree shows {}, not {end}",
                    member.history.replayed()
                );
                self.transferring(member, end, Transfer::Snapshot)?;
                self.send_common_end(member, last, step.effects);
                step.effects.push(Effect::SendSnapshot { link, zxid: end });
                return Ok(());
            }
        };
        self.advance(member, after, step)
    }

    /// A SNAP hides from a learner that its last transactions are not this leader's. So a zkfast learner is first sent a PING
    /// with the last zxid that both have, and can refuse as it would refuse a TRUNC.
    fn send_common_end(&self, member: &Replica, last: Zxid, effects: &mut Vec<Effect>) {
        // A zxid with counter 0 is no transaction.
        let common =
            member.history.tail().at_or_below(last).filter(|common| *common < last && last.counter() != 0);
        if let Some(zxid) = common
            && self.links[self.link].capabilities.has(Capabilities::ZKFAST)
        {
            effects.push(Effect::Send { link: self.link, packet: Packet::Ping { zxid, touched: None } });
        }
    }

    /// Begins or continues a transfer. If too many are running, an observer must reconnect later (Q78),
    /// because they would use up this server's disk bandwidth and CPU. A voter never waits.
    fn transferring(&mut self, member: &Replica, through: Zxid, by: Transfer) -> Outcome {
        let limit = match by {
            Transfer::History => member.config.keys.history_transfers_max,
            Transfer::Snapshot => member.config.keys.snapshot_transfers_max,
        };
        let is_same_kind = |progress: &Progress| matches!(progress.stage, Stage::Transferring { by: other, .. } if other == by);
        let progress = &self.links[self.link];
        let is_admitted = progress.is_follower() || progress.is_synchronising();
        if !is_admitted && self.links.values().filter(|progress| is_same_kind(progress)).count() >= limit {
            return Err(EndReason::TooManyTransfers);
        }
        self.links[self.link].stage = Stage::Transferring { through, by };
        Ok(())
    }

    /// A transfer has been written to the socket. The link may have closed since.
    ///
    /// Nothing follows a snapshot until the learner has installed it. Otherwise: 1. Live traffic begins while
    /// the learner loads the snapshot, and reads nothing. 2. Its queue pauses the writes, and then overflows.
    /// 3. The learner reconnects, and is so far behind that it is sent another snapshot.
    pub(crate) fn transferred(self, member: &Replica, through: Zxid, step: &mut Step) -> Outcome {
        let Some(progress) = self.links.get_mut(self.link) else { return Ok(()) };
        let by = match progress.stage {
            Stage::Transferring { through: expected, by } if expected == through => by,
            _ => return Ok(()),
        };
        progress.note_received(step.now_ms);
        if by == Transfer::Snapshot && progress.capabilities.has(Capabilities::FLOW_CONTROL) {
            progress.stage = Stage::AwaitReceipt { through };
            step.effects
                .push(Effect::Send { link: self.link, packet: PeerExtension::SnapshotReceipt.packet() });
            return Ok(());
        }
        self.advance(member, through, step)
    }

    /// The learner has everything through `sent`. If it is far behind in records or in bytes, it is sent
    /// another batch of history and no live traffic, which would pile up in its link's queue. Otherwise one
    /// step sends the remaining history, the outstanding proposals and NEWLEADER, and starts live traffic. (A
    /// learner that must acknowledge NEWLEADER is sent every proposal from here on, Q52.)
    pub(crate) fn advance(mut self, member: &Replica, sent: Zxid, step: &mut Step) -> Outcome {
        let Self { link, end: committed, .. } = self;
        if member.history.tail().at_or_below(sent).is_none() {
            return Err(EndReason::HistoryGone);
        }
        let after = if Mutation::DiffWithGap.is_on() {
            member.history.tail().after(sent).unwrap_or(sent)
        } else {
            sent
        };
        let records = member.history.tail().records(after, committed);
        if records > member.config.join_records_max || records > 0 && after < member.history.near_from() {
            self.transferring(member, committed, Transfer::History)?;
            step.effects.push(Effect::SendHistory { link, after, through: committed, committed });
            return Ok(());
        }
        let progress = &mut self.links[link];
        let gets_outstanding = progress.is_follower() && !Mutation::OutstandingForgotten.is_on();
        let through = if gets_outstanding { member.history.appended() } else { committed };
        // At UPTODATE Apache's learners activate what NEWLEADER has announced. So a reconfig that is not committed comes after it.
        let before = if self.has_proposed_change { committed } else { through };
        if member.history.tail().after(after).is_some_and(|first| first <= before) {
            step.effects.push(Effect::SendHistory { link, after, through: before, committed });
        }
        let inherited = member.members.pending().filter(|_| !self.has_proposed_change);
        let config =
            Some(inherited.map_or_else(|| member.members.text(), |pending| pending.to_string().into()));
        step.effects.push(Effect::Send { link, packet: Packet::NewLeader { epoch: self.epoch, config } });
        if before < through {
            step.effects.push(Effect::SendHistory { link, after: before, through, committed });
        }
        progress.stage = Stage::AwaitAck { committed };
        progress.new_leader_ms = step.now_ms;
        progress.note_received(step.now_ms);
        Ok(())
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
