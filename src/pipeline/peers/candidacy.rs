//! A member stands for election only when its log is durable. Otherwise:
//!
//! 1. A follower's disk hangs. It keeps receiving proposals, so its history is as long as any other.
//! 2. The leader dies. That follower has the highest id and is elected.
//! 3. It cannot lead until its log is durable, and a healthy quorum waits for initLimit.
//!
//! So a member's votes for itself are withheld, usually for one flush. To `zab` this looks like a slow network. Votes
//! for other servers, and those of a member that is no candidate, are sent at once.

use super::Peers;
use crate::{
    peers::PeerLinks,
    pipeline::{options::LogDisk, owners::Owners},
};
use zkfast_config::limits;
use zkfast_wire::{Notification, ServerId, Zxid, vote::ServerState};
use zkfast_zab::Role;

impl<L: PeerLinks> Peers<L> {
    /// Sends this server's vote to another server, now or after the flush.
    pub(super) fn notify<F: LogDisk>(
        &mut self,
        owners: &Owners<F>,
        to: ServerId,
        notification: Notification,
    ) {
        let withheld = &mut self.withheld_votes;
        let votes_for_itself = notification.state == ServerState::Looking
            && notification.leader == self.options.config.server
            && notification.zxid > Zxid::ZERO;
        withheld.remove(&to);
        if !votes_for_itself || owners.log.is_all_durable() {
            self.links.notify(to, notification);
        } else if withheld.len() < limits::ELECTION_PEERS_MAX {
            withheld.insert(to, notification);
        }
    }

    /// Sends the withheld votes once the log is durable, or drops them if the election is over. Called once a turn.
    pub(in crate::pipeline) fn release_votes<F: LogDisk>(&mut self, owners: &Owners<F>) {
        let withheld = &mut self.withheld_votes;
        if withheld.is_empty() {
            return;
        }
        if owners.store.replication.node().role() != Role::Looking {
            withheld.clear();
        } else if owners.log.is_all_durable() {
            for (to, notification) in std::mem::take(withheld) {
                self.links.notify(to, notification);
            }
        }
    }
}
