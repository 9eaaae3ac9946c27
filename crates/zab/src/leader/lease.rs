//! The leader's lease, which is the last time at which a quorum is known to have followed it. The leases of
//! its learners derive from it.
//!
//! The leader puts a *stamp*, a rising number that includes the send time, into the zxid of each PING.
//! Learners echo it.
//!
//! A voter that answers a PING had promised no later epoch when that PING was sent. If a quorum has answered PINGs that were sent
//! at `t` or later, no other leader was established by `t`, and any later one gives every session its full timeout.

use crate::{
    effect::{Effect, LinkId, Step},
    member::Replica,
    sync::learner_links::LearnerLinks,
    sync::progress::{Progress, Stage},
};
use zkfast_mutation::Mutation;
use zkfast_wire::{
    Packet, ServerId, Zxid,
    extension::{stamp_of, stamp_zxid},
};

/// The low bits of a PING's stamp, which number the PINGs within one millisecond. The high bits are the send time in
/// milliseconds.
const SEQUENCE_BITS: u32 = 16;

/// A moment in a leader's sequence of PINGs. Only the answers to later ones confirm it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PingRound(u64);

/// The leader's stamped PINGs.
#[derive(Clone, Debug, Default)]
pub(super) struct Pings {
    /// The stamp of the last PING, and that of the last one that a quorum has answered. 0 before the first.
    stamp: u64,
    confirmed_stamp: u64,
    /// The newest round that a sync waits for.
    pub(super) unconfirmed: Option<PingRound>,
    /// When the voters were last asked to confirm this leader.
    pub(super) sent_ms: Option<u64>,
}

impl Pings {
    /// The round of a sync that arrives now.
    pub(super) fn round(&self) -> PingRound {
        PingRound(if Mutation::SyncConfirmedByOldPing.is_on() { 0 } else { self.stamp })
    }

    /// Records a learner's reply to a PING. Returns false if `echoed` is not a stamp of this leader.
    pub(super) fn note_answer(&self, progress: &mut Progress, echoed: Zxid) -> bool {
        let stamp = stamp_of(echoed);
        if stamp > self.stamp {
            return false;
        }
        progress.followed_ms = progress.followed_ms.max(Some(stamp >> SEQUENCE_BITS));
        progress.answered_stamp = progress.answered_stamp.max(stamp);
        true
    }

    pub(super) fn send_to_voters(&mut self, member: &Replica, links: &LearnerLinks, step: &mut Step) {
        self.send(links, |link| link.follower().is_some_and(|server| member.members.votes(server)), step);
    }

    pub(super) fn send(
        &mut self,
        links: &LearnerLinks,
        is_recipient: impl Fn(&Progress) -> bool,
        step: &mut Step,
    ) {
        self.sent_ms = Some(step.now_ms);
        self.stamp = (self.stamp + 1).max(step.now_ms << SEQUENCE_BITS);
        for (link, progress) in links.iter() {
            if progress.stage == Stage::Active && is_recipient(progress) {
                step.effects.push(Effect::Send {
                    link: *link,
                    packet: Packet::Ping { zxid: stamp_zxid(self.stamp), touched: None },
                });
            }
        }
    }

    /// Whether a quorum has answered a PING that was sent after `round`.
    pub(super) fn is_confirmed(&self, round: PingRound) -> bool {
        self.confirmed_stamp > round.0
    }

    /// Requests a quorum's confirmation that this server still leads. One round of PINGs is in flight at a
    /// time, and the syncs that arrive meanwhile share the next.
    pub(super) fn confirm(&mut self, member: &Replica, links: &LearnerLinks, step: &mut Step) {
        self.unconfirmed = Some(PingRound(self.stamp));
        if self.confirmed_stamp == self.stamp {
            self.send_to_voters(member, links, step);
        }
    }

    /// After an answer to a PING: counts the answers, and starts the next round if a sync waits for one.
    pub(super) fn note_confirmations(&mut self, member: &Replica, links: &LearnerLinks, step: &mut Step) {
        let answered = |voter| {
            if voter == member.config.server {
                Some(self.stamp)
            } else {
                Some(links.follower(voter)?.answered_stamp)
            }
        };
        let stamp = member.members.reached(answered).unwrap_or(0);
        self.confirmed_stamp = self.confirmed_stamp.max(stamp);
        self.unconfirmed = self.unconfirmed.filter(|round| !self.is_confirmed(*round));
        if self.unconfirmed.is_some() && self.confirmed_stamp == self.stamp {
            self.send_to_voters(member, links, step);
        }
    }
}

/// Answers the lease requests on `link` that arrived before a quorum last followed this leader.
pub(super) fn grant(member: &Replica, links: &mut LearnerLinks, link: LinkId, step: &mut Step) {
    // A voter's lease starts at the time of its request, which also proves that it followed this leader then.
    if let Some(followed_ms) = followed_by_quorum_ms(member, links, links[link].follower(), step.now_ms) {
        links[link].grant_leases(link, followed_ms, step.effects);
    }
}

/// The latest time at which a quorum is known to have followed this leader, counting this server and `also`.
pub(super) fn followed_by_quorum_ms(
    member: &Replica,
    links: &LearnerLinks,
    also: Option<ServerId>,
    now_ms: u64,
) -> Option<u64> {
    member.members.reached(|voter| match voter == member.config.server || Some(voter) == also {
        true => Some(now_ms),
        false => links.follower(voter)?.followed_ms,
    })
}
