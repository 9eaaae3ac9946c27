//! A leader's timeouts: it closes overdue links, steps down without a quorum, and polls voters that do not connect.

use super::{Leading, Phase, Stage};
use crate::{
    deadlines::overdue,
    effect::{Effect, Trouble},
    member::{Outcome, Replica},
    quorum::Voters,
};
use zkfast_mutation::Mutation;
use zkfast_wire::{Packet, Zxid, vote::ServerState};

impl Leading {
    pub(crate) fn tick(&mut self, member: &Replica, now_ms: u64, effects: &mut Vec<Effect>) -> Outcome {
        if !overdue(now_ms, self.looked_ms, member.deadlines.half_tick) {
            return Ok(());
        }
        self.looked_ms = now_ms;
        let late: Vec<_> = self
            .links
            .iter()
            .filter_map(|(link, progress)| Some((*link, progress.overdue(now_ms, &member.deadlines)?)))
            .collect();
        for (link, because) in late {
            self.close(link, because, effects);
        }
        if self.is_established() {
            self.hold_quorum(member, now_ms)?;
        } else if overdue(now_ms, self.phase_since_ms, member.deadlines.init) {
            return Err(Trouble::NoQuorum);
        }
        self.poll_absent_voters(member, effects);
        if self.unconfirmed.is_some() {
            // The last round may have been lost with a link.
            self.ping_voters(now_ms, effects);
        }
        let zxid = member.tail.appended().max(Zxid::new(self.epoch, 0));
        for link in self.links_at(Stage::Active) {
            effects.push(Effect::Send { link, packet: Packet::Ping { zxid, touched: None } });
        }
        Ok(())
    }

    /// During discovery, asks the voters that have not connected for their votes. One whose stale vote elected this server sends
    /// nothing by itself (Apache's servers repeat their last notification on each new connection). Servers reply only to LOOKING,
    /// and one that is looking itself receives a vote that this server does stand for. See `is_outvoted`.
    fn poll_absent_voters(&self, member: &Replica, effects: &mut Vec<Effect>) {
        if !matches!(self.phase, Phase::Discovery(_)) {
            return;
        }
        for (place, voter) in member.quorum.voters().iter().enumerate() {
            if place != self.own_place && !self.is_connected(place) {
                let notification = member.settled_notification(ServerState::Looking);
                effects.push(Effect::Notify { to: *voter, notification });
            }
        }
    }

    /// Without a quorum of voters that have replied in time, another leader may lead already: stop (Q58, Q59).
    fn hold_quorum(&self, member: &Replica, now_ms: u64) -> Outcome {
        let mut present = Voters::NONE.with(self.own_place);
        for progress in self.links.values().filter(|link| link.is_present(now_ms, &member.deadlines)) {
            if let Some(place) = progress.place {
                present = present.with(place);
            }
        }
        if member.quorum.decides(present) || Mutation::NeverStepsDown.is_on() {
            Ok(())
        } else {
            Err(Trouble::QuorumLost)
        }
    }

    /// Whether the others are a quorum without this server, and up to date.
    pub(crate) fn is_dispensable(&self, member: &Replica) -> bool {
        let active = self.links.values().filter(|progress| progress.stage == Stage::Active);
        let others = active.filter_map(|progress| progress.place).fold(Voters::NONE, Voters::with);
        self.is_established() && member.quorum.decides(others)
    }
}
