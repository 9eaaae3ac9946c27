//! Metrics for replication latency, and for the duration and concurrency of learner synchronization (row O105).
//!
//! As in Apache's server, latency is measured from the time in the transaction's header, so it depends on the clock
//! skew between machines. Negative values are dropped.

use super::Peers;
use crate::{
    metrics::{
        histogram::Histogram,
        snapshot::{LearnerStatus, Spans},
    },
    peers::PeerLinks,
    pipeline::{
        context::{TurnContext, note_since},
        options::LogDisk,
        owners::Owners,
        replication::Replication,
        roles::ServingRole,
    },
};
use std::collections::{BTreeMap, VecDeque};
use zkfast_config::limits;
use zkfast_wire::{
    Packet, ServerId, Zxid,
    quorum::{Batch, Proposals},
};
use zkfast_zab::{Event, LinkId, Role, Run, Service};

/// The sampling interval for ACK latency, in transactions (`zookeeper.leader.ackLoggingFrequency`).
const TIMED_ONE_IN: i64 = 1000;

/// The transactions from `first` through `last` whose ACKs are timed.
fn timed(first: Zxid, last: Zxid) -> impl Iterator<Item = Zxid> {
    ((first.0 - 1) / TIMED_ONE_IN + 1..=last.0 / TIMED_ONE_IN).map(|number| Zxid(number * TIMED_ONE_IN))
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SyncKind {
    Diff,
    Snapshot,
}

#[derive(Debug, Default)]
pub(in crate::pipeline) struct Latency {
    /// The records that are not durable yet, oldest first, with the time in their headers.
    appended: VecDeque<(Run, i64)>,
    /// Milliseconds from proposal to ACK, by server. Apache's leader omits ACKs that arrive after the quorum's.
    acks: BTreeMap<ServerId, Histogram>,
    /// When this learner received LEADERINFO, in milliseconds of the server's clock.
    sync_begun_ms: Option<u64>,
    pub(super) follower_syncs: Spans,
    pub(super) observer_syncs: Spans,
    syncing: BTreeMap<LinkId, SyncKind>,
    /// The number of concurrent synchronizations, sampled whenever one begins or ends.
    pub(super) diffs_at_a_time: Histogram,
    pub(super) snapshots_at_a_time: Histogram,
}

impl Latency {
    /// Starts timing records that are appended to the log.
    pub(super) fn append(&mut self, batch: &Proposals, time_ms: i64) {
        self.appended.push_back((Run { first: batch.first(), last: batch.last() }, time_ms));
    }

    /// Stops timing the records that are not durable: they will never be acknowledged.
    pub(super) fn forget_appended(&mut self) {
        self.appended.clear();
    }

    /// On a leader: counts the start of a learner's synchronization.
    pub(super) fn begin_sync(&mut self, link: LinkId, kind: SyncKind) {
        self.syncing.insert(link, kind);
        self.note_syncing(kind);
    }

    /// On a leader: counts the end of a synchronization, because it is complete or its link has closed.
    pub(super) fn end_sync(&mut self, link: LinkId) {
        if let Some(kind) = self.syncing.remove(&link) {
            self.note_syncing(kind);
        }
    }

    fn note_syncing(&self, kind: SyncKind) {
        let count = self.syncing.values().filter(|other| **other == kind).count() as u64;
        match kind {
            SyncKind::Diff => self.diffs_at_a_time.record(count),
            SyncKind::Snapshot => self.snapshots_at_a_time.record(count),
        }
    }

    fn note_ack(&mut self, server: ServerId, time_ms: i64, now_ms: i64) {
        if self.acks.len() < limits::LEARNERS_TIMED || self.acks.contains_key(&server) {
            note_since(self.acks.entry(server).or_default(), time_ms, now_ms, 1);
        }
    }

    /// Records the duration of this learner's synchronization, when its role is established.
    pub(super) fn note_in_sync(&mut self, service: Service, now_ms: u64) {
        let syncs = match service {
            Service::Leading => return,
            Service::Following => &mut self.follower_syncs,
            Service::Observing => &mut self.observer_syncs,
        };
        if let Some(since_ms) = self.sync_begun_ms.take() {
            syncs.note(now_ms.saturating_sub(since_ms));
        }
    }

    /// Records a voter's ACK latency for the transactions of a completed flush.
    pub(in crate::pipeline) fn note_durable<F: LogDisk>(
        &mut self,
        owners: &Owners<F>,
        role: &ServingRole,
        through: Zxid,
    ) {
        let (context, replication) = (&owners.context, &owners.store.replication);
        let votes = role.is_leader() || is_follower(replication, role);
        let mut now_ms = None;
        while let Some((Run { first, last }, time_ms)) =
            self.appended.pop_front_if(|(run, _)| run.last <= through)
        {
            if !votes {
                continue;
            }
            let now_ms = *now_ms.get_or_insert_with(|| context.clock.wall_ms());
            note_since(
                &context.counters.proposal_ack_creation_latency,
                time_ms,
                now_ms,
                last.0.abs_diff(first.0) + 1,
            );
            if role.is_leader() && timed(first, last).next().is_some() {
                self.note_ack(context.options.server_id, time_ms, now_ms);
            }
        }
    }

    /// Adds the ACK latency to each learner's status.
    pub(super) fn add_acks(&self, learners: &mut Vec<LearnerStatus>) {
        for (server, acks) in &self.acks {
            let index = learners.iter().position(|learner| learner.server == *server).unwrap_or_else(|| {
                learners.push(LearnerStatus { server: *server, ..LearnerStatus::default() });
                learners.len() - 1
            });
            learners[index].ack_ms = acks.read();
        }
    }
}

impl<L: PeerLinks> Peers<L> {
    /// Updates the metrics for a received packet, before it is delivered to `zab`.
    #[inline]
    pub(super) fn time_received(&mut self, context: &TurnContext, role: &ServingRole, event: &Event) {
        match *event {
            Event::Packet { packet: Packet::LeaderInfo { .. }, .. } => {
                self.latency.sync_begun_ms = Some(context.clock.now_ms())
            }
            Event::Packet { link, packet: Packet::Ack { zxid } } if zxid.counter() == 0 => {
                self.latency.end_sync(link)
            }
            Event::Batch { link, batch: Batch::Acks { first, last } } if role.is_leader() => {
                for zxid in timed(first, last) {
                    if let (Some(server), Some(time_ms)) =
                        (self.links.server_at(link), self.history.time_of(zxid))
                    {
                        self.latency.note_ack(server, time_ms, context.clock.wall_ms());
                    }
                }
            }
            _ => {}
        }
    }
}

fn is_follower(replication: &Replication, role: &ServingRole) -> bool {
    role.is_learner() && matches!(replication.node().role(), Role::Following { .. })
}

/// On a follower: records the latency of `count` proposals that have `time_ms` in their headers.
pub(super) fn note_proposals<F: LogDisk>(owners: &Owners<F>, role: &ServingRole, time_ms: i64, count: u64) {
    let (context, replication) = (&owners.context, &owners.store.replication);
    if is_follower(replication, role) {
        // The leader may have ordered them after this turn began.
        let now_ms = if time_ms > context.wall_ms { context.clock.wall_ms() } else { context.wall_ms };
        note_since(&context.counters.proposal_latency, time_ms, now_ms, count);
    }
}
