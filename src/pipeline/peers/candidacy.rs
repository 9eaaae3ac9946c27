//! A member stands for election only when its log is durable. Otherwise:
//!
//! 1. A follower's disk hangs. It keeps receiving proposals, so its history is as long as any other.
//! 2. The leader dies. That follower has the highest id and is elected.
//! 3. It cannot lead until its log is durable, and a healthy quorum waits for initLimit.
//!
//! So a member's votes for itself are withheld, usually for one flush. To `zab` this looks like a slow network. Votes
//! for other servers are sent at once.

use crate::{
    peers::PeerLinks,
    pipeline::{disk::log_writer::LogWriter, options::LogDisk, replication::Replication},
};
use std::collections::BTreeMap;
use zkfast_config::limits;
use zkfast_wire::{Notification, ServerId, vote::ServerState};
use zkfast_zab::Role;

/// The newest notification for each server, where that is a vote which waits for the disk.
pub(super) struct Candidacy {
    server: ServerId,
    withheld: BTreeMap<ServerId, Notification>,
}

impl Candidacy {
    pub(super) const fn new(server: ServerId) -> Self {
        Self { server, withheld: BTreeMap::new() }
    }

    /// Sends another server this one's vote, now or after the flush.
    pub(super) fn notify<F: LogDisk>(
        &mut self,
        log: &LogWriter<F>,
        links: &mut impl PeerLinks,
        to: ServerId,
        notification: Notification,
    ) {
        let stands = notification.state == ServerState::Looking && notification.leader == self.server;
        self.withheld.remove(&to);
        if !stands || log.is_all_durable() {
            links.notify(to, notification);
        } else if self.withheld.len() < limits::ELECTION_PEERS_MAX {
            self.withheld.insert(to, notification);
        }
    }

    /// Sends the withheld votes once the log is durable, or drops them if the election is over.
    pub(super) fn release<F: LogDisk>(
        &mut self,
        log: &LogWriter<F>,
        replication: &Replication,
        links: &mut impl PeerLinks,
    ) {
        if self.withheld.is_empty() {
            return;
        }
        if replication.node().role() != Role::Looking {
            self.withheld.clear();
        } else if log.is_all_durable() {
            for (to, notification) in std::mem::take(&mut self.withheld) {
                links.notify(to, notification);
            }
        }
    }
}
