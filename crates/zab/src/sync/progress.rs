//! The state that a leader or observer master keeps for one learner's link.

use crate::{
    deadlines::{Deadlines, overdue},
    effect::{Effect, EndReason, LinkId},
    member::Outcome,
    membership::Membership,
};
use std::collections::VecDeque;
use zkfast_wire::{
    Epoch, Packet, ServerId, Zxid,
    extension::{Capabilities, DiskState},
    quorum::{LEASE_SESSION, LearnerInfo},
};

/// The most unanswered lease requests of one learner. A correct learner has far fewer.
const LEASE_REQUESTS_MAX: usize = 1024;

/// A follower counts as responsive for a tick, and for at least so long.
const RESPONSIVE_MS_MIN: u64 = 2000;

/// The link's stage in the handshake.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Stage {
    /// Nothing was received.
    #[default]
    Greeting,
    /// FOLLOWERINFO or OBSERVERINFO has arrived; the epoch is not chosen yet.
    AwaitEpoch,
    /// LEADERINFO was sent.
    AwaitAckEpoch,
    /// ACKEPOCH has arrived, but not yet from a quorum. On an observer master: the observer is ahead of the master's commits.
    AwaitElection { last: Zxid },
    /// DIFF, TRUNC or SNAP was sent and history flows, through this zxid.
    Transferring { through: Zxid, by: Transfer },
    /// A snapshot of this zxid was sent, and the learner has not returned its receipt yet.
    AwaitReceipt { through: Zxid },
    /// NEWLEADER was sent; live traffic follows. Everything through `committed` was sent as committed.
    AwaitAck { committed: Zxid },
    /// It holds the history; the epoch is not established.
    Synced,
    /// UPTODATE was sent.
    Active,
}

/// The kind of data that synchronises a learner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Transfer {
    /// Records of the log.
    History,
    /// The whole tree.
    Snapshot,
}

/// A learner's link.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress {
    pub(crate) stage: Stage,
    pub(crate) server: Option<ServerId>,
    /// Whether the learner is sent INFORM, and acknowledges nothing.
    pub(crate) observer: bool,
    /// The flags that the learner has announced.
    pub(crate) capabilities: Capabilities,
    /// Whether its ACKEPOCH on this link was a new promise (Q44).
    pub(crate) has_promised: bool,
    /// The learner's digest minus the leader's, as last reported ([`crate::trust::repair`]).
    pub(crate) digest_delta: Option<i64>,
    /// Its last report about its disks.
    pub(crate) disk: Option<DiskState>,
    pub(crate) acked: Zxid,
    /// When NEWLEADER was queued for it.
    pub(crate) new_leader_ms: u64,
    /// The send time of the newest packet that the learner has answered. It followed this leader at that
    /// time.
    pub(crate) followed_ms: Option<u64>,
    /// The stamp of the newest PING that it has answered; 0 before the first.
    pub(crate) answered_stamp: u64,
    /// Its unanswered lease requests, oldest first: arrival times on a leader, round numbers on an observer master.
    lease_requests: VecDeque<u64>,
    /// The time of the learner's last packet.
    received_ms: u64,
    /// Since when an ACK has been outstanding without any ACK arriving. Apache's `SyncLimitCheck` times one
    /// proposal instead, which may wait for two flushes.
    unacked_since_ms: Option<u64>,
}

impl Progress {
    pub(crate) fn new(now_ms: u64) -> Self {
        Self { new_leader_ms: now_ms, received_ms: now_ms, ..Self::default() }
    }

    pub(crate) const fn note_received(&mut self, now_ms: u64) {
        self.received_ms = now_ms;
    }

    pub(crate) const fn received_ms(&self) -> u64 {
        self.received_ms
    }

    /// Records the learner's FOLLOWERINFO or OBSERVERINFO.
    pub(crate) fn introduce(&mut self, info: &LearnerInfo) {
        (self.server, self.observer, self.stage) = (info.server, info.observer, Stage::AwaitEpoch);
        self.capabilities = Capabilities::from_version(info.protocol_version);
    }

    /// Proposes `epoch`. `own` are this server's flags.
    pub(crate) fn send_leader_info(
        &mut self,
        link: LinkId,
        epoch: Epoch,
        own: Capabilities,
        effects: &mut Vec<Effect>,
    ) {
        self.stage = Stage::AwaitAckEpoch;
        let packet = Packet::LeaderInfo { epoch, protocol_version: own.version_for(self.capabilities) };
        effects.push(Effect::Send { link, packet });
    }

    /// Records the learner's ACKEPOCH, and announces the rest of this server's flags.
    pub(crate) fn epoch_acked(
        &mut self,
        link: LinkId,
        last: Zxid,
        own: Capabilities,
        effects: &mut Vec<Effect>,
    ) {
        self.stage = Stage::AwaitElection { last };
        effects.extend(own.packet_for(self.capabilities).map(|packet| Effect::Send { link, packet }));
    }

    /// Handles the packets that a leader and an observer master treat alike. After an error the caller closes the link.
    #[inline]
    pub(crate) fn receive(&mut self, link: LinkId, packet: Packet, effects: &mut Vec<Effect>) -> Outcome {
        match (self.stage, packet) {
            (Stage::AwaitAckEpoch, Packet::Ping { zxid, touched })
                if self.capabilities.has(Capabilities::ZKFAST) =>
            {
                self.capabilities |= Capabilities::from_ping(zxid, touched.as_ref());
            }
            (Stage::Active, Packet::Request(request)) => effects.push(Effect::Request { link, request }),
            (Stage::Active, Packet::RevalidateAsk { session, timeout_ms }) => {
                effects.push(Effect::RevalidateAsked { link, session, timeout_ms });
            }
            _ => return Err(EndReason::OutOfPhase),
        }
        Ok(())
    }

    /// Queues a lease request until [`Self::grant_leases`] reaches `due`.
    pub(crate) fn request_lease(&mut self, due: u64) -> Outcome {
        if self.lease_requests.len() >= LEASE_REQUESTS_MAX {
            return Err(EndReason::TooMany);
        }
        self.lease_requests.push_back(due);
        Ok(())
    }

    pub(crate) fn awaits_lease(&self) -> bool {
        !self.lease_requests.is_empty()
    }

    pub(crate) fn grant_leases(&mut self, link: LinkId, through: u64, effects: &mut Vec<Effect>) {
        while self.lease_requests.pop_front_if(|due| *due <= through).is_some() {
            let packet = Packet::RevalidateAnswer { session: LEASE_SESSION, valid: false };
            effects.push(Effect::Send { link, packet });
        }
    }

    /// Whether the learner is between DIFF, TRUNC or SNAP and its acknowledgement of NEWLEADER.
    pub(crate) const fn is_synchronising(&self) -> bool {
        matches!(self.stage, Stage::Transferring { .. } | Stage::AwaitReceipt { .. } | Stage::AwaitAck { .. })
    }

    /// Whether the learner is sent the broadcast of new transactions.
    pub(crate) const fn is_live(&self) -> bool {
        matches!(self.stage, Stage::AwaitAck { .. } | Stage::Synced | Stage::Active)
    }

    /// Whether the learner is sent PROPOSAL and COMMIT, and not INFORM.
    pub(crate) const fn is_follower(&self) -> bool {
        !self.observer
    }

    /// The server, unless it observes. Its acknowledgements count only if it is a voter.
    pub(crate) fn follower(&self) -> Option<ServerId> {
        self.server.filter(|_| !self.observer)
    }

    /// The server, if it counts towards establishing an epoch. That includes an observer that the pending configuration promotes:
    /// it connects as an observer until the promotion is committed, and the commit may need it.
    pub(crate) fn voter(&self, members: &Membership) -> Option<ServerId> {
        self.server.filter(|server| members.votes(*server) && (!self.observer || members.observes(*server)))
    }

    /// Switches the learner between follower and observer, which invalidates its earlier replies. Returns whether the role
    /// changed.
    pub(crate) fn change_role(&mut self, observes: bool) -> bool {
        let is_change = std::mem::replace(&mut self.observer, observes) != observes;
        if is_change {
            (self.followed_ms, self.answered_stamp, self.unacked_since_ms) = (None, 0, None);
        }
        is_change
    }

    pub(crate) fn proposed(&mut self, now_ms: u64) {
        if self.stage == Stage::Active {
            self.unacked_since_ms.get_or_insert(now_ms);
        }
    }

    /// The learner holds everything through `zxid`; `last` is the leader's last proposal.
    pub(crate) fn acknowledged(&mut self, zxid: Zxid, last: Zxid, now_ms: u64) {
        if zxid > self.acked {
            self.acked = zxid;
            self.unacked_since_ms = (zxid < last).then_some(now_ms);
        }
    }

    /// Whether the learner has sent anything within syncLimit. Apache counts a learner that catches up for
    /// initLimit longer; a leader that is cut off would then serve for that much longer too. A learner that
    /// still waits for its synchronisation to begin does not count.
    pub(crate) const fn is_present(&self, now_ms: u64, deadlines: &Deadlines) -> bool {
        !overdue(now_ms, self.received_ms, deadlines.sync)
            && !matches!(self.stage, Stage::AwaitElection { .. })
    }

    /// Whether the learner is up to date, has working disks, and has answered and acknowledged without a long
    /// delay.
    pub(crate) fn is_responsive(&self, now_ms: u64, deadlines: &Deadlines) -> bool {
        let since_ms = self.unacked_since_ms.unwrap_or(u64::MAX).min(self.received_ms);
        self.stage == Stage::Active
            && self.disk.is_none_or(|disk| disk == DiskState::Working)
            && !overdue(now_ms, since_ms, RESPONSIVE_MS_MIN.max(2 * deadlines.half_tick))
    }

    /// The timeout that has expired on this link, if any (Q58).
    pub(crate) fn overdue(&self, now_ms: u64, deadlines: &Deadlines) -> Option<EndReason> {
        let silence_ms = match self.stage {
            // The socket shows whether the transfer still moves.
            Stage::Transferring { .. } => return None,
            Stage::Active => deadlines.sync,
            Stage::Greeting
            | Stage::AwaitEpoch
            | Stage::AwaitAckEpoch
            | Stage::AwaitElection { .. }
            | Stage::AwaitReceipt { .. }
            | Stage::AwaitAck { .. }
            | Stage::Synced => deadlines.init,
        };
        if overdue(now_ms, self.received_ms, silence_ms) {
            return Some(EndReason::Silent);
        }
        let lags = self.unacked_since_ms.is_some_and(|since_ms| overdue(now_ms, since_ms, deadlines.sync));
        lags.then_some(EndReason::Lagging)
    }
}
