//! Sends a learner's remarks on the election links.

use crate::{effect::Effect, member::Replica, silence::Remark};
use zkfast_wire::{Notification, ServerId, vote::ServerState};

impl Remark {
    /// Sends this remark from a learner.
    pub(crate) fn send(self, member: &Replica, to: ServerId, effects: &mut Vec<Effect>) {
        let config = Some(self.append_to(member.members.vote_text()));
        let notification = Notification { config, ..member.settled_notification(ServerState::Following) };
        effects.push(Effect::Notify { to, notification });
    }

    /// Sends this remark from a follower to the other followers.
    pub(crate) fn broadcast(self, member: &Replica, effects: &mut Vec<Effect>) {
        for to in member.members.voters() {
            if to != member.config.server && to != member.voting.vote().leader {
                self.send(member, to, effects);
            }
        }
    }
}
