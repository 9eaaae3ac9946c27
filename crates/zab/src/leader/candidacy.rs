//! Decides when a candidate stops waiting for its followers.
//!
//! A *candidate* here is an elected leader whose epoch is not established yet. Apache's candidate waits for
//! initLimit, and no other server can lead meanwhile. A zkfast candidate returns to the election as soon as
//! the voters that may still connect are too few for a quorum.

use super::{Leading, Phase};
use crate::{
    deadlines::overdue,
    member::{FOLLOW_MS_MAX, Replica},
    sync::progress::Stage,
};
use zkfast_mutation::Mutation;
use zkfast_wire::{Notification, ServerId, vote::ServerState};

/// A voter's behaviour since this server was elected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stance {
    /// The voter has connected, or has replied that it follows this server.
    Follows,
    /// The voter's last vote was for another server.
    VotesForOther,
    /// The voter has opened a later round, for example because it cannot connect. Only its link counts from
    /// then on.
    InLaterRound,
}

impl Leading {
    /// Records a vote. Returns whether this candidate now has too few voters.
    pub(crate) fn is_outvoted(
        &mut self,
        member: &Replica,
        from: ServerId,
        vote: &Notification,
        now_ms: u64,
    ) -> bool {
        if from == self.me || !member.members.votes(from) {
            return false;
        }
        let is_looking = vote.state == ServerState::Looking;
        if is_looking && vote.election_epoch > member.voting.round() {
            self.stances.insert(from, Stance::InLaterRound);
            self.unlinked_gone_ms = now_ms;
        } else if self.stances.get(&from) != Some(&Stance::InLaterRound) && self.links.link_of(from).is_none()
        {
            match (vote.leader == self.me, is_looking) {
                (false, _) => self.stances.insert(from, Stance::VotesForOther),
                (true, false) => self.stances.insert(from, Stance::Follows),
                (true, true) => self.stances.remove(&from),
            };
        }
        self.has_lost_voters(member, now_ms)
    }

    /// Whether too few voters are left to establish the epoch, in any phase.
    pub(super) fn has_lost_voters(&self, member: &Replica, now_ms: u64) -> bool {
        !self.is_established()
            && !Mutation::ElectsAsApache.is_on()
            && !member.members.decides(|voter| voter == self.me || self.is_expected(member, voter, now_ms))
    }

    /// Whether `voter` may still help to establish the epoch.
    fn is_expected(&self, member: &Replica, voter: ServerId, now_ms: u64) -> bool {
        match (self.stances.get(&voter), self.links.link_of(voter)) {
            (Some(Stance::VotesForOther | Stance::InLaterRound), _) => false,
            // The voter has sent ACKEPOCH and waits. During discovery it helps only if its promise counted.
            // After discovery it would not be synchronised before the epoch is established.
            (_, Some(link)) if matches!(self.links[link].stage, Stage::AwaitElection { .. }) => {
                matches!(self.phase, Phase::Discovery(_)) && self.promised.contains_key(&voter)
            }
            (_, Some(_)) => true,
            (_, None) if now_ms < self.unlinked_gone_ms => true,
            (_, None) if !member.voting.peers_up().contains(&voter) => false,
            // Its handshake may be slow. But it may also be unable to dial, while a better candidate waits.
            (Some(Stance::Follows), None) => {
                self.outranked_ms.is_none_or(|since_ms| !overdue(now_ms, since_ms, FOLLOW_MS_MAX))
            }
            // A voter has opened a later round, and the last leader is probably still frozen or cut off.
            (None, None)
                if member.voting.is_deposed(voter)
                    && self.stances.values().any(|other| *other == Stance::InLaterRound) =>
            {
                false
            }
            // The voter may still be taking its role. It then replies to this server's next notification.
            (None, None) => {
                !overdue(now_ms, member.voting.role_began_ms(), member.deadlines.half_tick + FOLLOW_MS_MAX)
            }
        }
    }
}
