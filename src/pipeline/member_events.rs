//! Turns a member's packets, timers, memory shortages and handovers into events for `zab`. A standalone server
//! has none of them. `effects.rs` explains the ways to deliver an event.

use super::replication::handover::WantedHandover;
use crate::{
    peers::PeerLinks,
    pipeline::{
        Pipeline,
        options::LogDisk,
        owners::Owners,
        peers::{Departure, Interception, ReceivedSnapshot, back_off, publish_lease},
        roles::ServingRole,
        store::has_vote,
    },
};
use std::time::Duration;
use zkfast_wire::quorum::Batch;
use zkfast_zab::{EndReason, Event, Hint, IntegrityEvent, LinkId, Role};

/// The delay of a heartbeat while a client core has touches that did not fit into its lane.
const HEARTBEAT_RETRY_MS: u64 = 5;

/// A learner that lags defers its commits for at most this many events, so that its turn ends in time.
const DEFERRED_EVENTS_MAX: usize = 16;

impl<F: LogDisk> Pipeline<F> {
    /// Runs the timers, and handles the other servers' packets and snapshots. Returns whether any arrived.
    pub(super) fn serve_peers(&mut self) -> bool {
        if self.peers.is_none() {
            return false;
        }
        self.tick_node();
        self.send_heartbeat();
        let has_received = self.receive_packets();
        self.with_peers(|peers, owners, _| peers.release_votes(owners));
        self.install_snapshot() || has_received
    }

    /// Writes this turn's packets to the sockets. The status is published first, so that it counts a learner
    /// before that learner receives UPTODATE.
    pub(super) fn flush_links(&mut self) {
        // Applying a new quota counts its whole subtree, which can take seconds. This turn's packets warn the
        // followers, so that they do not take the silence for a dead leader.
        if self.owners.store.state.take_has_new_quota() && self.role.is_leader() {
            self.step(Event::LongWork { zxid: self.owners.store.state.last_ordered() });
        }
        self.with_peers(|peers, owners, role| {
            if peers.is_status_stale() {
                peers.publish_status(owners, role);
            }
            peers.links.flush();
        });
    }

    /// Flow control between servers, once a turn. A long queue for a follower pauses a leader's writes, and
    /// learners shorten their queues while writes are slowed.
    pub(super) fn watch_link_queues(&mut self) {
        self.with_peers(|peers, owners, role| {
            peers.watch_queues(owners, role.is_leader());
            peers.announce_braking(owners);
            peers.send_excuses(owners);
        });
    }

    /// Follows each measurement of the memory: a member reports it, and leaves the ensemble if it must.
    #[cold]
    pub(super) fn watch_capacity(&mut self) {
        let departure = self.with_peers(|peers, owners, role| {
            if role.is_learner() {
                peers.heartbeats.note_report(owners.store.memory.report());
            }
            peers.watch_capacity(owners, role)
        });
        if let Some(departure) = departure {
            self.depart(departure);
        }
        if self.with_peers(|peers, _, _| peers.has_left_for_memory()) {
            self.end_suspension("this server is short of memory");
        }
    }

    #[cold]
    fn depart(&mut self, departure: Departure) {
        let Owners { context, store, .. } = &mut self.owners;
        let is_voter = has_vote(&store.replication, context.options.server_id);
        if is_voter {
            store.replication.hint(context, Hint::StayOut);
        }
        match departure {
            Departure::HandOver => {
                context.counters.leaderships_given_up.increment();
                self.hand_over();
                return;
            }
            Departure::Leave => {
                store.replication.deliver(context, Event::OutOfMemory);
                self.run_effects();
            }
            Departure::DiscardTree => {
                // The next attempt may cost the leader a snapshot, and fail in the same way.
                if !is_voter || !self.role.is_established() {
                    let error = "the tree exceeds the memory limit";
                    back_off(context, &mut store.replication, error, Duration::ZERO);
                }
                self.step_integrity(IntegrityEvent::TooLarge);
            }
        }
        self.end_suspension("this server is short of memory");
        self.deliver_queued();
    }

    /// Passes the purge position to `zab`. Called once a tick.
    pub(super) fn note_purged(&mut self) {
        if let Some(floor) = self.peers.as_mut().and_then(|peers| peers.history.newly_purged()) {
            self.step(Event::Purged { floor });
        }
    }

    /// Delivers a tick to `zab` if one is due, and runs the periodic checks.
    fn tick_node(&mut self) {
        let now_ms = self.owners.context.now_ms;
        if !self.with_peers(|peers, _, _| now_ms >= peers.next_tick_ms()) {
            return;
        }
        self.with_peers(|peers, owners, _| peers.queue_link_activity(&mut owners.store.replication));
        self.deliver_queued();
        self.step(Event::Tick);
        self.run_member_checks();
        self.with_peers(|peers, owners, _| {
            peers.set_next_tick(now_ms + owners.store.replication.node().tick_every_ms());
        });
    }

    /// A member's periodic work besides `zab`'s tick: it checks its disks, health and handovers, and enters
    /// read-only mode when that is due.
    pub(super) fn run_member_checks(&mut self) {
        if let Some(floor) = self.with_peers(|peers, owners, _| {
            peers.history.newly_cheap_from(owners.store.state.snapshots.last_bytes())
        }) {
            self.step(Event::CheapDiffFloor { floor });
        }
        self.role.watch_suspension(&mut self.owners);
        self.watch_disk();
        self.hand_over_if_slow();
        self.serve_handover_requests();
        self.with_peers(|peers, owners, _| peers.watch_health(owners));
        self.finish_effects();
        self.with_peers(|peers, owners, role| {
            peers.store_proof_if_due(owners, role.is_established());
            let node = owners.store.replication.node();
            // A voter that has left for lack of memory serves no reads while the others are a quorum.
            if let Some(waited_ms) = peers.is_read_only_due(&owners.context, node.role() == Role::Looking)
                && !matches!(role, ServingRole::ReadOnly)
                && node.data().may_serve_reads()
                && !(peers.has_left_for_memory() && node.ensemble().are_others_a_quorum())
            {
                role.serve_reads(owners, waited_ms);
                peers.publish_status(owners, role);
            }
        });
    }

    /// Reports the state of the disks to `zab`. A leader whose disk is full or hangs steps down, if the other
    /// voters are a quorum.
    fn watch_disk(&mut self) {
        let reason = self.with_peers(|peers, owners, role| peers.watch_disks(owners, role));
        self.deliver_queued();
        self.apply_committed();
        if self.role.is_learner() && reason == Some(EndReason::DiskHangs) {
            log::warn!(target: "zkfast::pipeline::member", "leaving the ensemble until the disk of dataLogDir responds. No data is affected");
            self.step(Event::Resign { because: EndReason::DiskHangs });
            self.end_suspension("the disk hangs");
        }
        let Some(because) = reason.filter(|_| self.role.is_leader()) else { return };
        self.step(Event::Resign { because });
        if !self.role.is_leader() {
            self.owners.context.counters.leaderships_given_up.increment();
            log::warn!(target: "zkfast::pipeline::member", "stepped down, so that another server leads: {because}");
        }
    }

    fn send_heartbeat(&mut self) {
        let at_ms = self.owners.context.now_ms;
        let is_due = self.with_peers(|peers, owners, role| {
            if !peers.heartbeats.is_due(&owners.context, role) {
                return false;
            }
            // An answered heartbeat renews the lease, so it must not overtake any touch.
            let is_complete = !role.is_learner() || role.take_all_touches(owners);
            peers.heartbeats.schedule(&owners.context, (!is_complete).then_some(HEARTBEAT_RETRY_MS));
            is_complete
        });
        if is_due {
            self.step(Event::Heartbeat { at_ms });
            // A single voter is its own quorum.
            publish_lease(&self.owners, &self.role);
        }
    }

    /// Delivers the events from the links in order. Returns whether there were any.
    fn receive_packets(&mut self) -> bool {
        let Some(peers) = &mut self.peers else { return false };
        let Owners { log, clients, context, store } = &self.owners;
        let is_behind = log.backlog_bytes() > context.budget.unwritten_bytes()
            || clients.fanout.is_lagging
            || store.state.pause().is_some() && !peers.is_finishing_snapshot();
        // A learner that is behind reads nothing more from its leader, even before it serves.
        if is_behind
            && (self.role.is_learner()
                || matches!(store.replication.node().role(), Role::Following { .. } | Role::Observing { .. }))
        {
            // If the pause lasts, the role ends: this server or the leader reaches its timeout.
            peers.pause_reads();
            return false;
        }
        // One read can hold thousands of short setACLs, and each copies its znode's data. The old versions
        // are freed only after the turn.
        let applied_bytes_max = store.state.applied_bytes + context.budget.in_flight_bytes() as u64;
        let mut received = peers.receive();
        let has_events = !received.is_empty();
        if !has_events && !store.replication.has_work() {
            peers.reuse(received);
            return false;
        }
        let mut events = received.drain(..);
        while self.owners.store.state.applied_bytes < applied_bytes_max
            && let Some(mut event) = events.next()
        {
            let interception = self.with_peers(|peers, owners, role| {
                peers.inspect(owners, role, &mut event);
                if let Some(zxid) = peers.history.live_traffic_from(&owners.context, &event) {
                    owners.store.replication.hint(&owners.context, Hint::LiveTrafficFrom(zxid));
                }
                peers.intercept(owners, role, &event)
            });
            let is_heartbeat = matches!(&event, Event::Packet { packet, .. } if packet.is_heartbeat());
            match (interception, event) {
                (Interception::Handled, _) => {}
                (Interception::Dismissed, _) => self.depart(Departure::Leave),
                (Interception::None, Event::Batch { link, batch }) => self.receive_batch(link, batch),
                (Interception::None, event) => self.step_deferred(event),
            }
            if is_heartbeat {
                publish_lease(&self.owners, &self.role);
            }
            if (events.len() + 1).is_multiple_of(DEFERRED_EVENTS_MAX) && self.role.is_learner() {
                self.apply_committed();
            }
        }
        if events.len() > 0 {
            received = Vec::from_iter(events);
        } else {
            drop(events);
        }
        self.apply_committed();
        // Applying may have queued a sync for the leader.
        self.deliver_queued();
        self.apply_committed();
        self.with_peers(|peers, _, _| peers.reuse(received));
        has_events
    }

    fn receive_batch(&mut self, link: LinkId, batch: Batch) {
        match (self.owners.store.replication.accept(&self.owners.context, link, &batch), batch) {
            (true, Batch::Proposals(batch)) => self.append(batch),
            (true, Batch::Requests(requests)) => self.queue_requests(link, requests),
            (_, batch) => self.deliver(Event::Batch { link, batch }),
        }
        self.deliver_queued();
    }

    /// Installs or rejects a leader's snapshot that is completely received. Returns whether there was one.
    pub(super) fn install_snapshot(&mut self) -> bool {
        let Some(received) = self.with_peers(|peers, owners, role| peers.finish_transfer(owners, role))
        else {
            return false;
        };
        match received {
            ReceivedSnapshot::Dropped => {}
            // The queued event closes the link, and the snapshot's file is removed.
            ReceivedSnapshot::Rejected(_end) => self.deliver_queued(),
            ReceivedSnapshot::Installed(end) => {
                self.deliver_queued();
                // Continue reading the packets that follow the snapshot.
                self.with_peers(|peers, _, _| peers.links.resume(end));
            }
        }
        true
    }

    // Handover

    /// Begins a handover, if this server leads and the others are a quorum without it. Returns whether it has.
    pub fn hand_over(&mut self) -> bool {
        let is_possible = self.owners.store.replication.node().leader().can_hand_over();
        if is_possible {
            log::info!(
                target: "zkfast::pipeline::member",
                "handing over: ordering no more writes, then letting the most up-to-date follower lead"
            );
            self.step(Event::HandOver);
        }
        is_possible
    }

    fn hand_over_if_slow(&mut self) {
        let reason = self.with_peers(|peers, owners, _| peers.slow_leader.reason_to_hand_over(owners));
        if let Some(part) = reason {
            log::warn!(
                target: "zkfast::pipeline::member",
                "this leader's {part} is much slower than its followers', so another server takes over. No data is affected. Check this host"
            );
            self.owners.context.counters.leaderships_given_up.increment();
            self.hand_over();
        }
    }

    /// Answers the operators' requests whose handover has ended, and begins a handover for new requests.
    /// Called at each tick of `zab`.
    pub(super) fn serve_handover_requests(&mut self) {
        if let Some(event) = self.handover.changed_findings(&self.owners.context) {
            self.step(event);
        }
        let me = self.owners.context.options.server_id;
        match self.handover.take_next(self.owners.store.replication.node(), me) {
            Some(WantedHandover::AnySuccessor) => _ = self.hand_over(),
            Some(WantedHandover::Successor(successor)) => {
                log::info!(target: "zkfast::pipeline::member", "handing over to server {successor}, if it can lead");
                self.step(Event::HandOverTo { successor });
            }
            None => {}
        }
    }
}
