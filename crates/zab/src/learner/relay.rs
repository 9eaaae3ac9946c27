//! A learner's part in observer masters (Q77): a follower relays between its [observers](super::observers) and the leader, and an
//! observer learns from a follower.
//!
//! The leader's replies do not name their recipient. Replies of each kind arrive in request order, so a queue matches them.

use super::{Learner, observers::Observers};
use crate::{
    effect::{Effect, EndReason, LinkId, Step},
    member::{Outcome, Replica},
    sync::learner_links::LearnerLinks,
    tail::Run,
};
use bytes::Bytes;
use std::collections::VecDeque;
use zkfast_mutation::Mutation;
use zkfast_wire::{
    Epoch, Notification, Packet, ServerId, SessionId, Zxid,
    extension::Capabilities,
    quorum::{ForwardedRequest, LEASE_SESSION},
    vote::ServerState,
};

/// The limit on syncs that wait for the leader; an observer that exceeds it is disconnected. It is half of the limit at which the
/// leader closes this server's link.
const SYNCS_MAX: usize = 32_768;

/// The limit on pending revalidations. Each client that reconnects needs one.
const REVALIDATIONS_MAX: usize = 1 << 20;

/// The recipient of a reply from the leader.
#[derive(Clone, Copy, Debug)]
pub(super) enum Recipient {
    /// A client of this server.
    Client,
    /// This server's lease, with its start time in milliseconds.
    Lease(u64),
    /// One observer.
    Observer(LinkId),
    /// The leases of all observers.
    Observers,
}

/// A learner's additional state when observer masters are enabled.
#[derive(Clone, Debug, Default)]
pub(super) struct Relay {
    /// `None` until the first observer connects.
    observers: Option<Observers>,
    /// The recipients of the outstanding replies, oldest first.
    syncs: VecDeque<Recipient>,
    revalidations: VecDeque<Recipient>,
}

impl Learner {
    // An observer and its master

    pub(super) fn is_master_apache(&self) -> bool {
        self.master.is_some() && !self.capabilities.has(Capabilities::ZKFAST)
    }

    /// Asks the master which server leads, because LEADERINFO does not name it. This observer's election may
    /// have ended with a candidate that lost after all. The observer would then mistake any reconfig for a
    /// change of the leader.
    pub(super) fn identify_leader(&mut self, member: &mut Replica, effects: &mut Vec<Effect>) {
        let Some(master) = self.master else { return };
        if self.is_master_apache() || self.capabilities.has(Capabilities::OBSERVER_MASTER) {
            effects.push(Effect::Notify { to: master, notification: member.leader_query() });
        } else {
            // The server that was dialled as a master leads.
            (self.leader, self.master) = (master, None);
            member.voting.appoint(master);
        }
    }

    /// Adopts the leader that the master names for this link's epoch.
    pub(crate) fn adopt_leader(&mut self, member: &mut Replica, from: ServerId, notification: &Notification) {
        if self.master == Some(from)
            && notification.state == ServerState::Following
            && notification.peer_epoch == self.epoch
        {
            self.leader = notification.leader;
            member.voting.appoint(self.leader);
        }
    }

    /// The end reason when the remote server lacks transactions that this one knows to be committed. A leader
    /// is refused, but a master may merely be behind.
    pub(super) fn refuse(
        &self,
        member: &mut Replica,
        epoch: Epoch,
        theirs: Zxid,
        step: &mut Step,
    ) -> EndReason {
        match self.master {
            Some(_) => EndReason::MasterBehind,
            None => member.refuse((self.leader, epoch), theirs, step),
        }
    }

    /// Detects a gap before the INFORM of `zxid`. Apache's master sends no INFORM for transactions proposed
    /// while it caught up itself. After a gap the observer connects again, and is sent the master's history,
    /// which shows whether the leader has left out those zxids (Q50).
    pub(super) fn check_informed(&self, member: &Replica, zxid: Zxid) -> Outcome {
        let last = member.history.appended();
        let next = match last.epoch() == zxid.epoch() && last.counter() != 0 {
            true => Zxid(last.0 + 1),
            false => Zxid::new(zxid.epoch(), member.config.keys.first_counter),
        };
        if zxid > next && self.is_master_apache() { Err(EndReason::Gap) } else { Ok(()) }
    }

    /// Reports the session touches and requests a lease. Apache's master loses all revalidations once one is answered out of
    /// order, as lease revalidations are, so it is sent a sync instead.
    pub(super) fn ask_for_lease(&mut self, recipient: Recipient, effects: &mut Vec<Effect>) {
        effects.push(Effect::AnswerPing { link: self.expect_link(), zxid: Zxid::ZERO });
        self.lease_requests.push_back(recipient);
        let is_master_apache = self.is_master_apache();
        let Some(relay) = self.relay.as_mut().filter(|_| is_master_apache) else {
            return self.send(Packet::RevalidateAsk { session: LEASE_SESSION, timeout_ms: 0 }, effects);
        };
        relay.syncs.push_back(recipient);
        // The path "/". No transaction has this session and this number.
        let (op, body) = (ForwardedRequest::SYNC, Bytes::from_static(b"\0\0\0\x01/"));
        let request = ForwardedRequest { session: LEASE_SESSION, cxid: -1, op, body, identities: Vec::new() };
        self.send(Packet::Request(Box::new(request)), effects);
    }

    // Answers

    /// Records the recipient of the reply if the request is a sync. Other requests have no reply packet.
    pub(super) fn note_request(&mut self, request: &ForwardedRequest, recipient: Recipient) {
        if let Some(relay) = self.relay.as_mut().filter(|_| request.op == ForwardedRequest::SYNC) {
            relay.syncs.push_back(recipient);
        }
    }

    pub(super) fn note_revalidation(&mut self, recipient: Recipient) {
        if let Some(relay) = &mut self.relay {
            relay.revalidations.push_back(recipient);
        }
    }

    pub(super) fn synced(&mut self, member: &mut Replica, effects: &mut Vec<Effect>) {
        match self.relay.as_mut().and_then(|relay| relay.syncs.pop_front()) {
            Some(Recipient::Observer(link)) => self.answer(link, Packet::Sync, effects),
            Some(Recipient::Lease(_) | Recipient::Observers) => self.lease_granted(member, effects),
            Some(Recipient::Client) | None => effects.push(Effect::SyncDone),
        }
    }

    pub(super) fn revalidated(&mut self, session: SessionId, valid: bool, effects: &mut Vec<Effect>) {
        match self.relay.as_mut().and_then(|relay| relay.revalidations.pop_front()) {
            Some(Recipient::Observer(link)) => {
                self.answer(link, Packet::RevalidateAnswer { session, valid }, effects)
            }
            _ => effects.push(Effect::Revalidated { session, valid }),
        }
    }

    pub(super) fn lease_granted(&mut self, member: &mut Replica, effects: &mut Vec<Effect>) {
        match (self.lease_requests.pop_front(), self.observers_mut()) {
            (Some(Recipient::Lease(at_ms)), _) => member.clients.renew_lease(at_ms),
            (Some(Recipient::Observers), Some(observers)) => {
                observers.grant_leases(effects);
                self.relay_lease_requests(effects);
            }
            _ => {}
        }
    }

    fn answer(&self, link: LinkId, packet: Packet, effects: &mut Vec<Effect>) {
        if let Some(observers) = self.observers() {
            observers.links.send(link, packet, effects);
        }
    }

    // A follower and its observers

    fn observers(&self) -> Option<&Observers> {
        self.relay.as_ref()?.observers.as_ref()
    }

    fn observers_mut(&mut self) -> Option<&mut Observers> {
        self.relay.as_mut()?.observers.as_mut()
    }

    pub(crate) fn observer_links(&self) -> Option<&LearnerLinks> {
        Some(&self.observers()?.links)
    }

    fn is_master(&self, member: &Replica) -> bool {
        self.is_active() && !self.observes && member.members.votes(member.config.server)
    }

    pub(crate) fn observer_up(&mut self, member: &Replica, link: LinkId, step: &mut Step) {
        let is_master = self.is_master(member);
        match self.relay.as_mut().filter(|_| is_master) {
            Some(relay) => {
                let new = || Observers::new(self.epoch, self.capabilities, step.now_ms);
                relay.observers.get_or_insert_with(new).links.accept(link, step);
            }
            None => step.effects.push(Effect::Close { link, because: EndReason::NoMaster }),
        }
    }

    pub(super) fn observer_down(&mut self, link: LinkId) {
        if let Some(observers) = self.observers_mut() {
            observers.links.remove(link);
        }
    }

    pub(crate) fn close_observers(&mut self, effects: &mut Vec<Effect>) {
        if let Some(observers) = self.observers_mut() {
            observers.links.close_all(EndReason::NoMaster, effects);
        }
    }

    pub(super) fn observer_packet(
        &mut self,
        member: &Replica,
        link: LinkId,
        packet: Packet,
        step: &mut Step,
    ) {
        let Some(observers) = self.observers_mut() else { return };
        let is_heartbeat = packet.is_heartbeat();
        observers.packet(member, link, packet, step);
        if is_heartbeat {
            self.relay_lease_requests(step.effects);
        }
    }

    fn relay_lease_requests(&mut self, effects: &mut Vec<Effect>) {
        if self.observers_mut().is_some_and(Observers::begin_lease_round) {
            self.ask_for_lease(Recipient::Observers, effects);
        }
    }

    /// Sends the leader an observer's REQUEST or REVALIDATE, unless that observer is gone.
    pub(crate) fn relay(&mut self, link: LinkId, packet: Packet, effects: &mut Vec<Effect>) {
        let Some(Relay { observers: Some(observers), syncs, revalidations, .. }) = self.relay.as_deref_mut()
        else {
            return;
        };
        let is_sync = matches!(&packet, Packet::Request(request) if request.op == ForwardedRequest::SYNC);
        let waiting = match packet {
            _ if observers.links.get(link).is_none() => return,
            _ if is_sync && Mutation::SyncAnsweredByMaster.is_on() => {
                return observers.links.send(link, Packet::Sync, effects);
            }
            _ if is_sync => Some((syncs, SYNCS_MAX)),
            Packet::RevalidateAsk { .. } => Some((revalidations, REVALIDATIONS_MAX)),
            _ => None,
        };
        match waiting {
            Some((waiting, limit)) if waiting.len() >= limit => {
                return observers.links.close(link, EndReason::TooMany, effects);
            }
            Some((waiting, _)) => waiting.push_back(Recipient::Observer(link)),
            None => {}
        }
        self.send(packet, effects);
    }

    pub(crate) fn transferred(&mut self, member: &Replica, link: LinkId, through: Zxid, step: &mut Step) {
        if let Some(observers) = self.observers_mut() {
            observers.transferred(member, link, through, step);
        }
    }

    /// Sends a commit to the observers. If it is a reconfig that demotes or removes this master, their links
    /// close.
    #[inline]
    pub(super) fn inform_observers(
        &mut self,
        member: &Replica,
        run: Run,
        designated: ServerId,
        effects: &mut Vec<Effect>,
    ) {
        let Some(observers) = self.observers() else { return };
        observers.inform(member, run, designated, effects);
        if !self.is_master(member) {
            self.close_observers(effects);
        }
    }

    pub(super) fn tick_observers(&mut self, member: &Replica, step: &mut Step) {
        if let Some(observers) = self.observers_mut() {
            observers.tick(member, step);
        }
    }
}
