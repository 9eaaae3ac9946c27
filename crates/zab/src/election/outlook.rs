//! Predicts from the votes of a round whether the election can succeed without this member as a candidate.
//!
//! A member whose attempt to lead has failed is [unfit](crate::member::fitness). The prediction decides how
//! long it waits before it is a candidate again.

use super::{Election, ElectionContext, Vote};
use crate::{member::fitness::Outlook, trust::ballot::Electorate};
use zkfast_wire::{Epoch, Notification, ServerId, Zxid, vote::ServerState};

impl Election {
    /// Classifies the current round.
    ///
    /// `lost_leader` led this member until this election. So that server has at least this member's history,
    /// and will not vote for a candidate that this member refuses. While it is silent, it counts as unfit.
    pub(crate) fn outlook(
        &self,
        context: &ElectionContext<'_>,
        electorate: &Electorate<'_>,
        lost_leader: Option<ServerId>,
    ) -> Outlook {
        let members = context.members;
        let vote_of = |voter| {
            let received =
                self.received.get(&voter).filter(|received| received.state == ServerState::Looking);
            received.map(|received| received.vote)
        };
        let is_expected = |voter: &ServerId| context.is_alive(*voter) && vote_of(*voter).is_none();
        let is_agreed = |vote| members.decides(|voter| vote_of(voter) == Some(vote));
        let votes = || members.voters().into_iter().filter_map(vote_of);
        if !members.decides(|voter| vote_of(voter).is_some())
            || self.out_of_election.keys().any(is_expected)
            || votes().any(is_agreed)
        {
            return Outlook::Open;
        }
        let best = votes().filter(|vote| members.is_electable(vote.leader)).map(|vote| vote.summary()).max();
        let may_agree = |voter| match vote_of(voter) {
            Some(_) => {
                electorate.present.get(&voter).is_none_or(|health| Some(health.acknowledged()) <= best)
            }
            None => context.is_alive(voter) && lost_leader != Some(voter),
        };
        if members.decides(may_agree) {
            return Outlook::Stalled;
        }
        let is_unfit = |vote: Vote| vote.zxid == Zxid::ZERO && vote.peer_epoch <= Epoch(0);
        let has_rival = votes().any(|vote| vote.leader != context.config.server && is_unfit(vote))
            || lost_leader.as_ref().is_some_and(is_expected);
        if has_rival { Outlook::Deadlocked } else { Outlook::Indispensable }
    }

    /// Whether `notification` ends a round in which another voter has voted for this server.
    pub(crate) fn loses_support(
        &self,
        from: ServerId,
        notification: &Notification,
        context: &ElectionContext<'_>,
    ) -> bool {
        let me = context.config.server;
        let is_counted = context.members.takes_part(from)
            && context.members.takes_part(notification.leader)
            && notification.zxid != Vote::ABSTENTION_ZXID;
        is_counted
            && notification.state == ServerState::Looking
            && notification.election_epoch > self.clock
            && self.proposal.leader == me
            && self.received.iter().any(|(voter, theirs)| *voter != me && theirs.vote == self.proposal)
    }
}
