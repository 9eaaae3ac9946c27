//! A member stands for election only with a history that is on its disk.
//!
//! 1. A follower's disk hangs. It goes on, and has as much history as anybody.
//! 2. The leader dies. That follower has the largest number and is elected.
//! 3. It cannot begin before its log is durable, and a healthy quorum waits for initLimit.
//!
//! So its votes for itself leave when its log has nothing more to write: as a rule a flush later. To the order that is a slow
//! network. Votes for others leave at once.

use crate::{
    config::limits,
    links::PeerLinks,
    pipeline::{LogDisk, Pipeline},
};
use std::collections::BTreeMap;
use zkfast_wire::{Notification, ServerId, vote::ServerState};
use zkfast_zab::Role;

/// The newest word for each server, where that is a vote which waits for the disk.
pub(in crate::pipeline) type Withheld = BTreeMap<ServerId, Notification>;

impl<F: LogDisk> Pipeline<F> {
    fn is_all_durable(&self) -> bool {
        !self.log.is_busy() && self.unappended.is_empty()
    }

    /// Tells another server whom this one means, now or behind the flush.
    pub(in crate::pipeline) fn notify(&mut self, to: ServerId, notification: Notification) {
        let is_durable = self.is_all_durable();
        let peers = self.peers();
        let stands =
            notification.state == ServerState::Looking && notification.leader == peers.options.config.server;
        peers.withheld.remove(&to);
        if is_durable || !stands {
            peers.links.notify(to, notification);
        } else if peers.withheld.len() < limits::ELECTION_PEERS_MAX {
            peers.withheld.insert(to, notification);
        }
    }

    /// Once a turn: votes that have waited leave, unless the election is over.
    pub(in crate::pipeline) fn release_votes(&mut self) {
        if self.peers().withheld.is_empty() {
            return;
        }
        if self.node.role() != Role::Looking {
            self.peers().withheld.clear();
        } else if self.is_all_durable() {
            for (to, notification) in std::mem::take(&mut self.peers().withheld) {
                self.links().notify(to, notification);
            }
        }
    }
}
