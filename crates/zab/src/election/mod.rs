//! Fast leader election (Q20-Q28, `FastLeaderElection`).
//!
//! A round is a shared counter. Within a round every server adopts the best vote that it receives, and
//! notifies all voters when its vote changes. When a quorum names the same candidate and no better vote can
//! still come, the round is over. A server that joins late finds the leader from the replies of those that
//! are not looking.
//!
//! Safety does not depend on the election: the winner still needs a quorum in discovery and in synchronisation.

pub(crate) mod discovery;
mod outlook;

use crate::{
    config::Config,
    effect::{Effect, Step},
    membership::Membership,
    trust::health::{Health, StateSummary},
    trust::refused::RefusedLeaders,
};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use zkfast_mutation::Mutation;
use zkfast_wire::{
    Epoch, Notification, ServerId, Zxid,
    extension::{Leadership, Remark, append_health},
    vote::ServerState,
};

/// A candidate and its credentials.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Vote {
    /// The candidate.
    pub(crate) leader: ServerId,
    /// The candidate's last logged zxid, committed or not.
    pub(crate) zxid: Zxid,
    /// The candidate's currentEpoch.
    pub(crate) peer_epoch: Epoch,
}

impl Default for Vote {
    fn default() -> Self {
        Self::NONE
    }
}

impl Vote {
    /// The vote of a server that has none, before it has learned of a candidate (Q21: `Long.MIN_VALUE` in all
    /// three fields).
    pub(crate) const NONE: Self =
        Self { leader: ServerId(i64::MIN), zxid: Zxid(i64::MIN), peer_epoch: Epoch(i64::MIN) };

    /// The zxid of a voter that abstains. Peers ignore its vote and its round (Q23).
    pub(crate) const ABSTENTION_ZXID: Zxid = Zxid(-1);

    /// The zxid of a voter that is no candidate. Any vote beats it.
    pub(crate) const BLANK_ZXID: Zxid = Zxid(-2);

    /// The epoch of an [unfit](crate::member::fitness) voter. Every candidate beats it, also an empty one
    /// with a lower id.
    pub(crate) const UNFIT_EPOCH: Epoch = Epoch(-1);

    pub(crate) const fn summary(&self) -> StateSummary {
        StateSummary { current_epoch: self.peer_epoch, last: self.zxid }
    }

    /// Whether this candidate is preferred to that one: later epoch, then more history, then larger id; never one
    /// that may not be elected (Q20, `totalOrderPredicate`).
    fn beats(&self, other: &Self, members: &Membership) -> bool {
        let key = |vote: &Self| (vote.peer_epoch, vote.zxid, vote.leader);
        members.is_electable(self.leader) && key(self) > key(other)
    }
}

/// A vote that a server sent, and that server's state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct ReceivedVote {
    vote: Vote,
    election_epoch: i64,
    state: ServerState,
    version: i32,
}

impl ReceivedVote {
    fn of(notification: &Notification) -> Self {
        let vote = Vote {
            leader: notification.leader,
            zxid: notification.zxid,
            peer_epoch: notification.peer_epoch,
        };
        Self {
            vote,
            election_epoch: notification.election_epoch,
            state: notification.state,
            version: notification.version,
        }
    }

    /// Whether two servers mean the same leadership (Q24, `Vote.equals`). Servers that are not looking may remember
    /// different rounds and zxids of it (ZOOKEEPER-1805), and those before 3.4.6 a different epoch (ZOOKEEPER-1732).
    fn agrees(&self, other: &Self) -> bool {
        if self.state == ServerState::Looking || other.state == ServerState::Looking {
            self.vote == other.vote && self.election_epoch == other.election_epoch
        } else if (self.version > 0) != (other.version > 0) {
            self.vote.leader == other.vote.leader
        } else {
            self.vote.leader == other.vote.leader && self.vote.peer_epoch == other.vote.peer_epoch
        }
    }
}

/// The result of a round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Elected {
    pub(crate) vote: Vote,
    pub(crate) election_epoch: i64,
}

/// Delays before a server takes another role. A deadline in the past means no delay.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pauses {
    /// Until this time the server receives and sends votes, but takes no role under `held_leader`.
    pub(crate) hold_until_ms: u64,
    pub(crate) held_leader: ServerId,
    /// Clients are waiting, so notifications are resent sooner. Voters do not send the result to an observer, and a voter may
    /// have missed a vote that arrived while it was still following.
    pub(crate) is_urgent: bool,
}

/// The first resend interval with [`Pauses::is_urgent`], in milliseconds: about the duration of an election.
const URGENT_INTERVAL_MS: u64 = 10;

/// The minimum interval between replies to a non-participant, milliseconds. Without it, two servers that each treat the other as
/// a non-participant would exchange replies in a tight loop.
const ANSWER_INTERVAL_MS: u64 = 5;

/// The member's state that an election reads.
pub(crate) struct ElectionContext<'a> {
    pub(crate) config: &'a Config,
    pub(crate) members: &'a Membership,
    /// Peers with a live election link.
    pub(crate) peers_up: &'a BTreeSet<ServerId>,
    /// The connected voters that abstain.
    pub(crate) abstaining: &'a BTreeSet<ServerId>,
    /// Leaders that this server would not follow: it does not vote for them.
    pub(crate) refused: &'a RefusedLeaders,
    /// The last leader, if a quorum has lost contact with it.
    pub(crate) deposed: Option<Leadership>,
    /// This server's health, unless its vote shows it.
    pub(crate) health: Option<Health>,
    /// Set if this server is not a candidate: the history that a candidate must have to get its vote.
    pub(crate) floor: Option<StateSummary>,
    /// This server has never joined an ensemble.
    pub(crate) is_empty: bool,
    /// After a local failure: until this time the server joins no leader that the others have elected without
    /// it. A voter still takes part in elections, so it never pauses while the others have no quorum.
    pub(crate) rejoin_at_ms: u64,
    /// This server's disk hangs. It could not store acceptedEpoch, so it takes no role.
    pub(crate) is_disk_hung: bool,
}

impl ElectionContext<'_> {
    /// The configuration in this server's notifications.
    pub(crate) fn vote_text(&self) -> Bytes {
        let text = self.members.vote_text();
        let text = self
            .health
            .map_or_else(|| text.clone(), |health| append_health(text, self.config.server, health));
        self.deposed.map_or_else(|| text.clone(), |deposed| Remark::Deposed(deposed).append_to(&text))
    }

    /// Whether this server may adopt a vote. A damaged server ignores votes for itself, which may date from
    /// before the damage.
    fn accepts(&self, vote: Vote, now_ms: u64) -> bool {
        !self.refused.is_ignored(vote.leader, now_ms)
            && self.floor.is_none_or(|floor| vote.summary() >= floor && vote.leader != self.config.server)
    }

    /// Whether a vote can be expected from this peer. The link to a silent leader stays up.
    fn is_alive(&self, peer: ServerId) -> bool {
        self.peers_up.contains(&peer)
            && !self.abstaining.contains(&peer)
            && self.deposed.is_none_or(|deposed| deposed.leader != peer)
    }
}

/// One election, from LOOKING to a leader.
#[derive(Clone, Debug)]
pub(crate) struct Election {
    /// The round (Apache's `logicalclock`).
    pub(crate) clock: i64,
    /// This server's vote for itself; [`Vote::NONE`] if it is not a voter.
    pub(crate) own: Vote,
    /// The best vote so far, which this server broadcasts.
    proposal: Vote,
    /// The votes of this round (Apache's `recvset`).
    received: BTreeMap<ServerId, ReceivedVote>,
    /// The votes of servers that follow or lead, from any round (Apache's `outofelection`).
    out_of_election: BTreeMap<ServerId, ReceivedVote>,
    /// Set while a quorum agrees: the end of the wait for a better vote.
    finalize_at_ms: Option<u64>,
    pauses: Pauses,
    /// A notification was ignored because of [`ElectionContext::rejoin_at_ms`] or a hung disk.
    pub(crate) is_staying_out: bool,
    resend_at_ms: u64,
    resend_interval_ms: u64,
    /// The time of the last reply to each non-participant.
    answered_ms: BTreeMap<ServerId, u64>,
}

impl Election {
    /// Opens the round after `clock` with a vote for `own`, and broadcasts it. It ends when `pauses` allow.
    pub(crate) fn start(
        clock: i64,
        own: Vote,
        pauses: Pauses,
        context: &ElectionContext<'_>,
        step: &mut Step,
    ) -> Self {
        let interval_ms = context.config.keys.notification_interval_ms_min;
        let resend_interval_ms =
            if pauses.is_urgent { interval_ms.min(URGENT_INTERVAL_MS) } else { interval_ms };
        let mut election = Self {
            clock: clock.wrapping_add(1),
            own,
            proposal: own,
            received: BTreeMap::new(),
            out_of_election: BTreeMap::new(),
            finalize_at_ms: None,
            pauses,
            is_staying_out: false,
            resend_at_ms: step.now_ms + resend_interval_ms,
            resend_interval_ms,
            answered_ms: BTreeMap::new(),
        };
        election.propose(own, context, step.effects);
        election
    }

    /// The server for which this one votes.
    pub(crate) fn candidate(&self) -> Option<ServerId> {
        (self.proposal != Vote::NONE).then_some(self.proposal.leader)
    }

    pub(crate) fn notification(&self, context: &ElectionContext<'_>) -> Notification {
        Notification {
            state: ServerState::Looking,
            leader: self.proposal.leader,
            zxid: self.proposal.zxid,
            election_epoch: self.clock,
            peer_epoch: self.proposal.peer_epoch,
            version: Notification::VERSION,
            config: Some(context.vote_text()),
        }
    }

    /// Adopts a vote, counts it as this server's own, and broadcasts it.
    fn propose(&mut self, vote: Vote, context: &ElectionContext<'_>, effects: &mut Vec<Effect>) {
        self.proposal = vote;
        self.finalize_at_ms = None;
        let own_vote = ReceivedVote {
            vote,
            election_epoch: self.clock,
            state: ServerState::Looking,
            version: Notification::VERSION,
        };
        self.received.insert(context.config.server, own_vote);
        self.broadcast(context, effects);
    }

    fn broadcast(&self, context: &ElectionContext<'_>, effects: &mut Vec<Effect>) {
        for to in context.members.participants().into_iter().filter(|voter| *voter != context.config.server) {
            effects.push(Effect::Notify { to, notification: self.notification(context) });
        }
    }

    /// Resends with growing intervals; ends the wait for a better vote.
    pub(crate) fn tick(&mut self, context: &ElectionContext<'_>, step: &mut Step) -> Option<Elected> {
        if context.is_disk_hung {
            self.is_staying_out = true;
            return None;
        }
        if self.is_staying_out && step.now_ms >= context.rejoin_at_ms {
            // The ignored replies may be minutes old, so request new ones.
            (self.is_staying_out, self.resend_at_ms) = (false, step.now_ms);
        }
        if step.now_ms >= self.resend_at_ms {
            self.broadcast(context, step.effects);
            // All the voters that this server knows may be gone.
            for to in context.members.possible_voters(context.peers_up) {
                step.effects.push(Effect::Notify { to, notification: self.notification(context) });
            }
            let longest_ms = context.config.keys.notification_interval_ms_max;
            self.resend_interval_ms = self.resend_interval_ms.saturating_mul(2).min(longest_ms);
            self.resend_at_ms = step.now_ms + self.resend_interval_ms;
        }
        self.conclude(step.now_ms, context).or_else(|| self.recount_after_hold(step.now_ms, context))
    }

    /// Handles a notification from any server. Returns the result if that ends the election.
    pub(crate) fn receive(
        &mut self,
        from: ServerId,
        notification: &Notification,
        context: &ElectionContext<'_>,
        step: &mut Step,
    ) -> Option<Elected> {
        if context.is_disk_hung {
            return None;
        }
        if !context.members.takes_part(from) {
            // A non-voter only asks for the leader (Q25), and needs no reply once it has found one.
            self.answered_ms.retain(|_, at_ms| step.now_ms < *at_ms + ANSWER_INTERVAL_MS);
            if notification.state == ServerState::Looking && !self.answered_ms.contains_key(&from) {
                self.answered_ms.insert(from, step.now_ms);
                step.effects.push(Effect::Notify { to: from, notification: self.notification(context) });
            }
            return None;
        }
        if step.now_ms < context.rejoin_at_ms && !context.members.takes_part(context.config.server) {
            self.is_staying_out = true;
            return None;
        }
        let received = ReceivedVote::of(notification);
        let is_for_participant = context.members.takes_part(received.vote.leader);
        match received.state {
            ServerState::Looking => {
                let me = context.config.server;
                if self.proposal == Vote::NONE
                    && (!context.members.observes(me) || context.members.takes_part(me))
                {
                    // This server may be a voter in the sender's pending configuration. Its empty vote would
                    // not move the sender to its round, so it takes the sender's round.
                    self.clock = self.clock.min(received.election_epoch);
                }
                if received.election_epoch < self.clock {
                    // A reply brings the sender up to this round. An observer does not reply, because that would only trigger
                    // another reply.
                    if context.members.takes_part(me) {
                        step.effects
                            .push(Effect::Notify { to: from, notification: self.notification(context) });
                    }
                    return None;
                }
                is_for_participant.then(|| self.receive_looking(from, received, context, step))?
            }
            ServerState::Following | ServerState::Leading if is_for_participant => {
                self.receive_settled(from, received, step.now_ms, context)
            }
            ServerState::Following | ServerState::Leading | ServerState::Observing => None,
        }
    }

    fn receive_looking(
        &mut self,
        from: ServerId,
        received: ReceivedVote,
        context: &ElectionContext<'_>,
        step: &mut Step,
    ) -> Option<Elected> {
        // A server that abstains keeps up with the rounds, so that it can open a later one.
        if self.own.zxid == Vote::ABSTENTION_ZXID {
            self.clock = received.election_epoch;
            return None;
        }
        if received.vote.zxid == Vote::ABSTENTION_ZXID {
            self.received.remove(&from);
            self.out_of_election.remove(&from);
            return None;
        }
        let is_acceptable = context.accepts(received.vote, step.now_ms);
        if !is_acceptable && received.vote.zxid > Zxid::ZERO && context.floor.is_some() {
            // The others may elect that candidate without this server, and send the result only on request.
            self.resend_interval_ms = URGENT_INTERVAL_MS;
            self.resend_at_ms = self.resend_at_ms.min(step.now_ms + context.config.finalize_wait_ms);
        }
        let is_first_vote = self.received.get(&from).is_none_or(|last| last.state != ServerState::Looking);
        if received.election_epoch > self.clock {
            self.clock = received.election_epoch;
            self.received.clear();
            let is_better = is_acceptable && received.vote.beats(&self.own, context.members);
            self.propose(if is_better { received.vote } else { self.own }, context, step.effects);
        } else if is_acceptable && received.vote.beats(&self.proposal, context.members) {
            self.propose(received.vote, context, step.effects);
        } else if is_first_vote && received.vote != self.proposal && self.own != Vote::NONE {
            // The sender may still have followed the old leader when the first notification arrived, and dropped it.
            step.effects.push(Effect::Notify { to: from, notification: self.notification(context) });
        }
        self.received.insert(from, received);
        self.conclude(step.now_ms, context)
    }

    /// Ends the round once a quorum agrees and the wait for a better vote is over. The round ends early when
    /// every voter with a live link has sent the same vote, or already follows that leader. A voter without a
    /// link is treated as dead.
    fn conclude(&mut self, now_ms: u64, context: &ElectionContext<'_>) -> Option<Elected> {
        if self.proposal.zxid < Zxid::ZERO {
            return None;
        }
        let agrees = |voter| {
            self.received
                .get(&voter)
                .is_some_and(|theirs| theirs.vote == self.proposal && theirs.election_epoch == self.clock)
        };
        let is_first_election = context.is_empty && self.proposal.peer_epoch == Epoch(0);
        if !is_elected(self.proposal.leader, agrees, context)
            || is_first_election && context.members.silent_voter(context.peers_up).is_some()
        {
            self.finalize_at_ms = None;
            return None;
        }
        // A voter that has finished first may already name the leader's new epoch.
        let has_settled = |voter| {
            self.received.get(&voter).is_some_and(|theirs| {
                theirs.state != ServerState::Looking && theirs.vote.leader == self.proposal.leader
            })
        };
        let unanimous = context.members.voters().into_iter().all(|voter| {
            agrees(voter)
                || has_settled(voter)
                // In the first election, a voter that has the data may be about to connect.
                || (voter != context.config.server && !context.is_alive(voter) && !is_first_election)
        });
        let finalize_at_ms = *self.finalize_at_ms.get_or_insert(now_ms + context.config.finalize_wait_ms);
        if !self.is_held(self.proposal.leader, now_ms) && (unanimous || now_ms >= finalize_at_ms) {
            return Some(Elected { vote: self.proposal, election_epoch: self.clock });
        }
        None
    }

    /// Handles the vote of a voter that is not looking. This server joins that leader if a quorum names it and the leader
    /// confirms that it leads. The leader may be from this round (the others were faster) or from any other (this server joins
    /// late).
    fn receive_settled(
        &mut self,
        from: ServerId,
        received: ReceivedVote,
        now_ms: u64,
        context: &ElectionContext<'_>,
    ) -> Option<Elected> {
        if context.refused.is_ignored(received.vote.leader, now_ms) {
            return None;
        }
        let is_held = self.is_held(received.vote.leader, now_ms);
        if received.election_epoch == self.clock {
            self.received.insert(from, received);
            if !is_held && self.has_established_leader(&self.received, received, context) {
                return Some(Elected { vote: received.vote, election_epoch: received.election_epoch });
            }
        }
        if now_ms < context.rejoin_at_ms {
            self.is_staying_out = true;
            return None;
        }
        self.out_of_election.insert(from, received);
        if !is_held && self.has_established_leader(&self.out_of_election, received, context) {
            self.clock = received.election_epoch;
            return Some(Elected { vote: received.vote, election_epoch: received.election_epoch });
        }
        None
    }

    fn is_held(&self, leader: ServerId, now_ms: u64) -> bool {
        leader == self.pauses.held_leader && now_ms < self.pauses.hold_until_ms
    }

    /// When the hold has ended, counts the votes of followers and leaders that arrived during it.
    fn recount_after_hold(&mut self, now_ms: u64, context: &ElectionContext<'_>) -> Option<Elected> {
        if self.pauses.hold_until_ms == 0 || now_ms < self.pauses.hold_until_ms {
            return None;
        }
        self.pauses.hold_until_ms = 0;
        let votes: Vec<_> = self.out_of_election.iter().map(|(from, received)| (*from, *received)).collect();
        votes.into_iter().find_map(|(from, received)| self.receive_settled(from, received, now_ms, context))
    }

    /// Whether a quorum in `votes` names the leader in `received`, and that leader confirms that it leads.
    fn has_established_leader(
        &self,
        votes: &BTreeMap<ServerId, ReceivedVote>,
        received: ReceivedVote,
        context: &ElectionContext<'_>,
    ) -> bool {
        let agrees = |voter| votes.get(&voter).is_some_and(|vote| received.agrees(vote));
        let leader_confirms = if received.vote.leader == context.config.server {
            self.clock == received.election_epoch && self.own.zxid >= Zxid::ZERO
        } else {
            votes.get(&received.vote.leader).is_some_and(|vote| vote.state == ServerState::Leading)
        };
        leader_confirms && is_elected(received.vote.leader, agrees, context)
    }
}

/// Whether the voters for which `agrees` holds are enough. To lead, a server needs the quorum of its pending configuration too.
/// To follow it does not:
///
/// 1. The leader of {1, 2, 3} logs a change to five, and dies. 2 and 3 never saw it, and elect 2.
/// 2. 1 returns. Fewer than three of its five voters follow 2, so it would stay LOOKING forever, as an Apache
///    server does.
fn is_elected(leader: ServerId, agrees: impl Fn(ServerId) -> bool, context: &ElectionContext<'_>) -> bool {
    let members = context.members;
    if leader == context.config.server {
        members.is_electable(leader) && members.decides(agrees)
    } else if Mutation::JoinNeedsBothQuorums.is_on() {
        members.decides(agrees)
    } else {
        members.may_follow(leader, agrees)
    }
}

#[cfg(test)]
mod tests;
