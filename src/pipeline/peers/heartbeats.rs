//! Heartbeats between members, and the [`Lease`](crate::runtime::lease::Lease) that their answers renew.

use super::Peers;
use crate::{
    peers::PeerLinks,
    pipeline::{
        context::TurnContext,
        memory::{memory_guard::MemoryGuard, quorum::VALID_MS},
        options::LogDisk,
        owners::Owners,
        roles::ServingRole,
    },
};
use bytes::BytesMut;
use zkfast_mutation::Mutation;
use zkfast_wire::{
    Packet, SessionId, Zxid,
    extension::{MemoryReport, PeerExtension},
    quorum::put_touch,
};
use zkfast_zab::LinkId;

/// The most sessions in one PING. Each takes 12 bytes, and Apache's leader accepts packets below 1 MiB.
const TOUCHES_PER_PING: usize = 65_536;

/// The shortest time between two heartbeats, milliseconds.
const INTERVAL_MS_MIN: u64 = 5;

/// The time between two notices that writes are slowed, milliseconds.
const NOTICE_MS: u64 = VALID_MS / 4;

#[derive(Default)]
pub(in crate::pipeline) struct Heartbeats {
    next_ms: u64,
    last_ms: u64,
    next_notice_ms: u64,
    /// The memory report at the last measurement.
    report: MemoryReport,
}

impl Heartbeats {
    pub(in crate::pipeline) const fn next_ms(&self) -> u64 {
        self.next_ms
    }

    /// Whether a heartbeat is due. Called once a turn. A server that is awake anyway sends it in the last
    /// quarter of its interval, which saves both ends a wake-up.
    pub(in crate::pipeline) fn is_due(&self, context: &TurnContext, role: &ServingRole) -> bool {
        if role.is_leader() && Mutation::LeaseWithoutQuorum.is_on() {
            context.options.lease.renew(Some(context.now_ms));
        }
        context.now_ms + self.next_ms.saturating_sub(self.last_ms) / 4 >= self.next_ms
    }

    /// Sends a follower's next heartbeat soon if its memory report has changed. A credit always counts as a
    /// change, because it is relative to the writes applied so far.
    pub(in crate::pipeline) fn note_report(&mut self, report: MemoryReport) {
        if std::mem::replace(&mut self.report, report) != report || report.credit.is_some() {
            self.next_ms = self.next_ms.min(self.last_ms + INTERVAL_MS_MIN);
        }
    }

    /// Makes a heartbeat due at once, because a new leader has no memory report yet.
    pub(super) const fn begin_role(&mut self) {
        self.next_ms = 0;
    }

    /// The next heartbeat is due after `retry_ms`, or else after the lease's interval.
    pub(in crate::pipeline) fn schedule(&mut self, context: &TurnContext, retry_ms: Option<u64>) {
        let interval_ms = match Mutation::HeartbeatsByTick.is_on() {
            false => context.options.lease.heartbeat_interval_ms(context.options.tick_ms),
            true => u64::from(context.options.tick_ms / 2),
        };
        self.last_ms = context.now_ms;
        self.next_ms = context.now_ms + retry_ms.unwrap_or(interval_ms);
    }
}

pub(in crate::pipeline) fn publish_lease<F: LogDisk>(owners: &Owners<F>, role: &ServingRole) {
    let injected_fault =
        if role.is_leader() { Mutation::LeaseWithoutQuorum } else { Mutation::LeaseWithoutReceipt };
    if role.is_established() && !injected_fault.is_on() {
        owners.context.options.lease.renew(owners.store.replication.node().lease_ms());
    }
}

impl<L: PeerLinks> Peers<L> {
    /// Notifies the learners while writes are slowed. Otherwise their small writes and new sessions would
    /// wait behind all the large writes that they have forwarded. Called once a turn.
    #[inline]
    pub(in crate::pipeline) fn announce_braking<F: LogDisk>(&mut self, owners: &Owners<F>) {
        let Owners { context, store, .. } = owners;
        if store.admission.is_braking(context.now_ms) && context.now_ms >= self.heartbeats.next_notice_ms {
            self.heartbeats.next_notice_ms = context.now_ms + NOTICE_MS;
            for link in store.replication.node().learners().flow_controlled_links() {
                self.links.send(link, &PeerExtension::Braking.packet());
            }
        }
    }

    /// Reports touched sessions to the leader, in at least one PING.
    pub(in crate::pipeline) fn report_touches(
        &mut self,
        context: &TurnContext,
        memory: &MemoryGuard,
        link: LinkId,
        zxid: Zxid,
        touched: impl Iterator<Item = (SessionId, i32)>,
    ) {
        if Mutation::LeaseWithoutReceipt.is_on() {
            context.options.lease.renew(Some(context.clock.now_ms()));
        }
        let mut touched = touched.peekable();
        loop {
            let mut data = BytesMut::new();
            memory.report().put(&mut data);
            for (session, timeout_ms) in touched.by_ref().take(TOUCHES_PER_PING) {
                put_touch(session, timeout_ms, &mut data);
            }
            self.links.send(link, &Packet::Ping { zxid, touched: Some(data.freeze()) });
            if touched.peek().is_none() {
                break;
            }
        }
    }
}
