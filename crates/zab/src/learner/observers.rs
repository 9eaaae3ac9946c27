//! A follower as an observer master (Q77; ZooKeeper's `ObserverMaster`). It synchronises its observers, and
//! sends them committed transactions and the leader's replies to their requests. It never waits for an
//! observer.

use crate::{
    deadlines::overdue,
    effect::{Effect, EndReason, LinkId, Step},
    member::{Outcome, Replica},
    sync::learner_links::LearnerLinks,
    sync::progress::{Progress, Stage},
    sync::synchroniser::Synchroniser,
    tail::Run,
};
use zkfast_wire::{
    Epoch, Packet, ServerId, Zxid,
    extension::{Capabilities, PeerExtension},
    quorum::{LEASE_SESSION, LearnerInfo, PROTOCOL_VERSION},
};

/// The observers of a follower that serves.
#[derive(Clone, Debug)]
pub(super) struct Observers {
    epoch: Epoch,
    /// The flags that this server announces to its observers.
    capabilities: Capabilities,
    pub(super) links: LearnerLinks,
    /// How many *lease rounds* were sent and answered. A round is one lease request to the leader on behalf
    /// of all observers. At most one is in flight.
    lease_rounds: (u64, u64),
    last_ping_ms: u64,
}

impl Observers {
    pub(super) fn new(epoch: Epoch, leader: Capabilities, now_ms: u64) -> Self {
        // Two of the leader's flags are passed on: it logs the moves of sessions, and it orders the writes of
        // ClickHouse Keeper's protocol.
        let records_moves = Capabilities::RECORDS_MOVES.when(leader.has(Capabilities::RECORDS_MOVES));
        let keeper_writes = Capabilities::KEEPER_WRITES.when(leader.has(Capabilities::KEEPER_WRITES));
        Self {
            epoch,
            capabilities: Capabilities::ZKFAST
                | Capabilities::OBSERVER_MASTER
                | records_moves
                | keeper_writes,
            links: LearnerLinks::default(),
            lease_rounds: (0, 0),
            last_ping_ms: now_ms,
        }
    }

    pub(super) fn packet(&mut self, member: &Replica, link: LinkId, packet: Packet, step: &mut Step) {
        if let Err(because) = self.take_packet(member, link, packet, step) {
            self.links.close(link, because, step.effects);
        }
    }

    fn take_packet(&mut self, member: &Replica, link: LinkId, packet: Packet, step: &mut Step) -> Outcome {
        let Some(progress) = self.links.get_mut(link) else { return Ok(()) };
        progress.note_received(step.now_ms);
        match (progress.stage, packet) {
            (Stage::Greeting, Packet::LearnerInfo(info)) => {
                return self.greet(member, link, info, step.effects);
            }
            (Stage::AwaitAckEpoch, Packet::AckEpoch { last, .. }) if last.epoch() > self.epoch => {
                return Err(EndReason::MasterBehind);
            }
            (Stage::AwaitAckEpoch, Packet::AckEpoch { last, .. }) => {
                progress.epoch_acked(link, last, self.capabilities, step.effects);
                return self.synchronise(member, link, last, step);
            }
            (Stage::AwaitReceipt { through }, packet) if PeerExtension::SnapshotReceipt.is(&packet) => {
                return self.transfer_on(member, link).advance(member, through, step);
            }
            (Stage::AwaitAck { .. }, Packet::Ack { zxid }) if zxid == Zxid::new(self.epoch, 0) => {
                self.links.up_to_date(link, step.effects);
            }
            // An observer's ACKs do not count towards a quorum.
            (Stage::AwaitAck { .. } | Stage::Active, Packet::Ack { .. }) => {}
            (Stage::Active, Packet::Ping { touched, .. }) => {
                step.effects.extend(touched.map(|data| Effect::Touched { link, data }));
            }
            (Stage::Active, Packet::RevalidateAsk { session: LEASE_SESSION, .. }) => {
                // A round that is already in flight was sent without this observer's session touches.
                return progress.request_lease(self.lease_rounds.0 + 1);
            }
            (_, packet) => return progress.receive(link, packet, step.effects),
        }
        Ok(())
    }

    // Catching up

    fn greet(
        &mut self,
        member: &Replica,
        link: LinkId,
        info: LearnerInfo,
        effects: &mut Vec<Effect>,
    ) -> Outcome {
        if !info.observer || info.protocol_version < PROTOCOL_VERSION {
            return Err(EndReason::NotLeading);
        }
        if info.server == Some(member.config.server) {
            return Err(EndReason::SameServer);
        }
        if info.config_version > member.members.newest_version() {
            return Err(EndReason::MasterBehind);
        }
        if let Some(older) = info.server.and_then(|server| self.links.link_of(server)) {
            self.links.close(older, EndReason::Superseded, effects);
        }
        let progress = &mut self.links[link];
        progress.introduce(&info);
        progress.send_leader_info(link, self.epoch, self.capabilities, effects);
        Ok(())
    }

    /// An observer that is ahead waits until this server has caught up: its transactions of this epoch are from the same leader,
    /// and may be committed. Apache's master makes the observer truncate them.
    fn synchronise(&mut self, member: &Replica, link: LinkId, last: Zxid, step: &mut Step) -> Outcome {
        if last.epoch() == self.epoch && last.counter() != 0 && last > member.history.committed() {
            return Ok(());
        }
        self.transfer_on(member, link).begin(member, last, step)
    }

    fn transfer_on(&mut self, member: &Replica, link: LinkId) -> Synchroniser<'_> {
        let end = member.history.committed();
        Synchroniser { links: &mut self.links, link, epoch: self.epoch, end, has_proposed_change: true }
    }

    pub(super) fn transferred(&mut self, member: &Replica, link: LinkId, through: Zxid, step: &mut Step) {
        if let Err(because) = self.transfer_on(member, link).transferred(member, through, step) {
            self.links.close(link, because, step.effects);
        }
    }

    // Broadcast

    /// The next transaction is committed. If it is a reconfig, `designated` leads after it.
    pub(super) fn inform(
        &self,
        member: &Replica,
        Run { first, last: zxid }: Run,
        designated: ServerId,
        effects: &mut Vec<Effect>,
    ) {
        let change = member.history.reconfig_at(zxid);
        for (&link, _) in self.links.live() {
            effects.push(match change {
                None => Effect::SendInforms { link, first, last: zxid },
                Some(record) => Effect::Send {
                    link,
                    packet: Packet::InformAndActivate { zxid, designated, record: record.clone() },
                },
            });
        }
    }

    // Leases

    /// Begins a lease round if an observer waits for one and none is in flight. Returns whether it began one.
    pub(super) fn begin_lease_round(&mut self) -> bool {
        let (sent, answered) = &mut self.lease_rounds;
        let is_due = sent == answered && self.links.values().any(Progress::awaits_lease);
        *sent += u64::from(is_due);
        is_due
    }

    /// The leader has answered the round, so it has all touches that the observers reported before the round.
    pub(super) fn grant_leases(&mut self, effects: &mut Vec<Effect>) {
        self.lease_rounds.1 += 1;
        for (&link, progress) in self.links.iter_mut() {
            progress.grant_leases(link, self.lease_rounds.1, effects);
        }
    }

    // Time

    /// Retries the observers that were ahead. Every half tick, also closes the silent links and sends a PING
    /// on the others, to collect session touches.
    pub(super) fn tick(&mut self, member: &Replica, step: &mut Step) {
        let is_ping_due = overdue(step.now_ms, self.last_ping_ms, member.deadlines.half_tick);
        if is_ping_due {
            self.last_ping_ms = step.now_ms;
        }
        for link in self.links.iter().map(|(link, _)| *link).collect::<Vec<_>>() {
            let progress = &self.links[link];
            let late = progress.overdue(step.now_ms, &member.deadlines).filter(|_| is_ping_due);
            let outcome = match (late, progress.stage) {
                (Some(because), _) => Err(because),
                (None, Stage::AwaitElection { last }) => self.synchronise(member, link, last, step),
                (None, Stage::Active) if is_ping_due => {
                    let packet = Packet::Ping { zxid: member.history.committed(), touched: None };
                    step.effects.push(Effect::Send { link, packet });
                    Ok(())
                }
                (None, _) => Ok(()),
            };
            if let Err(because) = outcome {
                self.links.close(link, because, step.effects);
            }
        }
    }
}
