//! The driver's interface for the members' memory: which voters the writes wait for, and how a member stays
//! out.

use super::{MemberState, Node, State, leave};
use crate::{
    effect::{Effect, Step, Trouble},
    event::LinkId,
    extensions::capabilities::Capabilities,
    sync::progress::{Stage, Transfer},
};
use zkfast_wire::{ServerId, extension::DiskState};

impl Node {
    /// The links of the serving learners that may be sent `PeerExtension::Braking`.
    #[doc(hidden)]
    pub fn flow_controlled_links(&self) -> impl Iterator<Item = LinkId> {
        let learners = self.learner_links().into_iter().flat_map(|links| links.iter());
        learners
            .filter(|(_, learner)| learner.stage == Stage::Active)
            .filter(|(_, learner)| learner.capabilities.has(Capabilities::FLOW_CONTROL))
            .map(|(link, _)| *link)
    }

    /// Whether this link is an observer's, for which writes never wait.
    #[doc(hidden)]
    pub fn is_observer_link(&self, link: LinkId) -> bool {
        self.progress_at(link).is_some_and(|learner| learner.observer)
    }

    /// Whether this is a serving learner for which its leader does not slow down.
    #[doc(hidden)]
    pub fn is_credit_ignored(&self) -> bool {
        matches!(&self.state, State::Member(_, MemberState::Learning(learner)) if learner.is_credit_ignored())
    }

    /// The links of the followers that are up to date, if this server leads.
    #[doc(hidden)]
    pub fn follower_links(&self) -> impl Iterator<Item = (LinkId, ServerId)> {
        let learners = self.learner_links().into_iter().flat_map(|links| links.iter());
        let active = learners.filter(|(_, learner)| learner.stage == Stage::Active);
        active.filter_map(|(link, learner)| Some((*link, learner.follower()?)))
    }

    /// This leader and its followers, without those that could not commit a write now.
    #[doc(hidden)]
    pub fn responsive_voters(&self, now_ms: u64) -> Vec<ServerId> {
        let State::Member(member, MemberState::Leading(leading)) = &self.state else { return Vec::new() };
        let followers = leading.links().values().filter(|link| link.is_responsive(now_ms, &member.deadlines));
        let own = (member.fitness.disk() == DiskState::Working).then_some(member.config.server);
        followers.filter_map(|link| link.follower()).chain(own).collect()
    }

    /// Whether these servers can commit a write.
    #[doc(hidden)]
    pub fn is_quorum(&self, servers: &[ServerId]) -> bool {
        matches!(&self.state, State::Member(member, _) if member.members.decides(|voter| servers.contains(&voter)))
    }

    /// Whether the voters that have an election link are a quorum without this member.
    #[doc(hidden)]
    pub fn are_others_a_quorum(&self) -> bool {
        matches!(&self.state, State::Member(member, _) if member.are_others_a_quorum())
    }

    /// Whether a snapshot is on its way to a follower.
    #[doc(hidden)]
    pub fn is_sending_snapshot_to_voter(&self) -> bool {
        let mut learners = self.learner_links().into_iter().flat_map(|links| links.values());
        learners.any(|link| {
            link.is_follower() && matches!(link.stage, Stage::Transferring { by: Transfer::Snapshot, .. })
        })
    }

    /// Whether a learner of this server is connected on `link`.
    #[doc(hidden)]
    pub fn has_learner(&self, link: LinkId) -> bool {
        self.progress_at(link).is_some()
    }

    /// Whether this server learns through `link`.
    #[doc(hidden)]
    pub fn is_leader_link(&self, link: LinkId) -> bool {
        matches!(&self.state, State::Member(_, MemberState::Learning(learner)) if learner.link() == Some(link))
    }

    /// Whether this server learns directly from a leader that accepts a PING during the handshake.
    #[doc(hidden)]
    pub fn follows_zkfast_leader(&self) -> bool {
        matches!(&self.state, State::Member(_, MemberState::Learning(learner)) if learner.follows_zkfast())
    }

    /// A member that is short of memory lets the others stand in its next election.
    #[doc(hidden)]
    pub fn set_short_of_memory(&mut self, is_short: bool) {
        if let State::Member(member, _) = &mut self.state {
            member.fitness.is_short_of_memory = is_short;
        }
    }

    /// This voter is short of memory. For some ticks it joins no leader that the others have elected without
    /// it.
    #[doc(hidden)]
    pub fn stay_out(&mut self, now_ms: u64) {
        if let State::Member(member, _) = &mut self.state {
            member.fitness.is_short_of_memory = true;
            member.voting.stay_out(member.config.keys.tick_ms, now_ms);
        }
    }

    /// Ends this member's role, and keeps its tree.
    #[doc(hidden)]
    pub fn leave_for_memory(&mut self, now_ms: u64, effects: &mut Vec<Effect>) {
        if let State::Member(member, state) = &mut self.state {
            leave(member, state, Trouble::TooMany, &mut Step { now_ms, effects });
        }
    }
}
