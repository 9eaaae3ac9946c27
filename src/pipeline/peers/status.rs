//! Publishes a member's role and quorum status for the status commands (rows O73, O79, O81, O82).

use super::Peers;
use crate::{
    metrics::snapshot::{LeaderStatus, Mode, QuorumStatus, Spans},
    peers::PeerLinks,
    pipeline::{options::LogDisk, owners::Owners, roles::ServingRole},
};
use zkfast_wire::{Zxid, ensemble::PeerAddress};
use zkfast_zab::{Membership, Role};

/// The history of this member's roles. Times are milliseconds of the server's clock.
#[derive(Debug, Default)]
pub(super) struct RoleMetrics {
    /// The start of the current or last election.
    looking_ms: u64,
    /// The start of the current role.
    served_ms: u64,
    is_looking: bool,
    /// A link has closed, or a learner has advanced in its synchronization, since the status was published.
    pub(super) is_stale: bool,
    pub(super) elections_begun: u64,
    elections: Spans,
    elections_won: Spans,
    pub(super) diffs_sent: u64,
    pub(super) snapshots_sent: u64,
    revalidations: u64,
}

impl RoleMetrics {
    pub(super) fn new(now_ms: u64) -> Self {
        Self { looking_ms: now_ms, served_ms: now_ms, is_looking: true, ..Self::default() }
    }

    /// Records that a role is established, which ends the election.
    pub(super) fn begin_role(&mut self, leads: bool, now_ms: u64) {
        self.served_ms = now_ms;
        if std::mem::take(&mut self.is_looking) {
            let election_ms = now_ms.saturating_sub(self.looking_ms);
            self.elections.note(election_ms);
            if leads {
                self.elections_won.note(election_ms);
            }
        }
    }
}

impl<L: PeerLinks> Peers<L> {
    /// Whether the status must be published before the next tick.
    pub(in crate::pipeline) const fn is_status_stale(&self) -> bool {
        self.metrics.is_stale
    }

    pub(in crate::pipeline) const fn count_revalidation(&mut self) {
        self.metrics.revalidations += 1;
    }

    /// Publishes the role for status commands and the links. Called once a tick, and when the role or the learners change.
    pub(in crate::pipeline) fn publish_status<F: LogDisk>(
        &mut self,
        owners: &Owners<F>,
        serving: &ServingRole,
    ) {
        let (node, now_ms) = (owners.store.replication.node(), owners.context.clock.now_ms());
        let (role, is_served) = (node.role(), serving.is_established());
        self.metrics.is_stale = false;
        self.links.set_leading(serving.is_leader());
        owners.context.counters.diverged.set(node.data().has_diverged().into());
        if !is_served && !self.metrics.is_looking {
            self.metrics.is_looking = true;
            self.metrics.looking_ms = now_ms;
        }
        let me = self.options.config.server;
        let (mode, led_by) = match role {
            Role::Leading { .. } => (Mode::Leader, Some(me)),
            Role::Following { leader, .. } => (Mode::Follower, Some(leader)),
            Role::Observing { leader, .. } => (Mode::Observer, Some(leader)),
            _ if matches!(serving, ServingRole::ReadOnly) => (Mode::ReadOnly, None),
            _ => (Mode::Standalone, None),
        };
        let peer_state = match role {
            Role::Leading { established: true, .. } => "leading - broadcast",
            Role::Leading { .. } => "leading - discovery",
            Role::Following { active: true, .. } => "following - broadcast",
            Role::Following { .. } => "following - synchronization",
            Role::Observing { active: true, .. } => "observing - broadcast",
            Role::Observing { .. } => "observing - synchronization",
            _ => "leader election",
        };
        let at_start = &self.options.config.ensemble;
        let ensemble = node.membership().map_or(at_start, Membership::committed);
        let own_line = [ensemble, at_start].into_iter().find_map(|lines| lines.member(me));
        let ports = |port: fn(&PeerAddress) -> u16| {
            let addresses = own_line.into_iter().flat_map(|line| &line.addresses);
            addresses.map(|address| port(address).to_string()).collect::<Vec<_>>().join("|")
        };
        let observes = ensemble.member(me).is_some_and(|line| line.observer);
        let leader = match role {
            Role::Leading { synced_followers, .. } => {
                let learners = node.learners().counts();
                Some(LeaderStatus {
                    learners: learners.connected as u64,
                    synced_followers: synced_followers as u64,
                    synced_non_voting_followers: learners.synced_non_voting_followers as u64,
                    pending_syncs: learners.pending_syncs as u64,
                    leader_uptime_ms: if is_served { now_ms - self.metrics.served_ms } else { 0 },
                })
            }
            _ => None,
        };
        let mut learners = self.links.learner_queues();
        self.latency.add_acks(&mut learners);
        let last = node.appended();
        for (server, acked) in node.leader().acknowledged() {
            if let Some(learner) = learners.iter_mut().find(|learner| learner.server == server) {
                learner.behind = Some(transactions_behind(acked, last));
            }
        }
        let status = QuorumStatus {
            peer_state: peer_state.to_owned(),
            quorum_size: ensemble.members.iter().filter(|member| !member.observer).count() as u64,
            init_limit_ticks: u32::try_from(self.options.config.keys.init_limit_ticks).unwrap_or(u32::MAX),
            sync_limit_ticks: u32::try_from(self.options.config.keys.sync_limit_ticks).unwrap_or(u32::MAX),
            quorum_ports: ports(|address| address.quorum_port),
            election_ports: ports(|address| address.election_port),
            observes,
            membership: ensemble.to_string(),
            synced_observers: node.learners().counts().synced_observers as u64,
            leader,
            led_by,
            has_observer_masters: node.learners().has_observer_masters(),
            links: self.links.link_metrics(),
            observed: match role {
                Role::Observing { leader, .. } => Some(node.upstream().observer_master().unwrap_or(leader)),
                _ => None,
            },
            searches: self.metrics.elections_begun,
            elections: self.metrics.elections,
            elections_won: self.metrics.elections_won,
            diffs_sent: self.metrics.diffs_sent,
            snapshots_sent: self.metrics.snapshots_sent,
            revalidations: self.metrics.revalidations,
            epoch: node.epoch().0,
            follower_syncs: self.latency.follower_syncs,
            observer_syncs: self.latency.observer_syncs,
            diffs_at_a_time: self.latency.diffs_at_a_time.read(),
            snapshots_at_a_time: self.latency.snapshots_at_a_time.read(),
            learners,
        };
        owners.context.registry.set_quorum(mode, status);
    }
}

/// Counts only the last epoch, because the zxids between two epochs are no transactions.
fn transactions_behind(acked: Zxid, last: Zxid) -> u64 {
    last.0.saturating_sub(acked.max(Zxid::new(last.epoch(), 0)).0).max(0).cast_unsigned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: until it acknowledges an epoch's first transaction, a follower appears to be 4 billion behind.
    #[test]
    fn lag_does_not_include_the_gap_between_epochs() {
        for (acked, expected) in [(0x1_0000_000b, 3), (0x2_0000_0001, 2), (0x3_0000_0000, 0)] {
            assert_eq!(transactions_behind(Zxid(acked), Zxid(0x2_0000_0003)), expected);
        }
    }
}
