//! Drives `zab`: turns packets, timers, handovers and integrity checks into events, and carries out their effects.
//!
//! Events are delivered one at a time. The effects of an event are carried out in order before the next event. The
//! documentation of [`Effect`] is the contract, and is asserted where possible.

use super::replication::handover::followed_leader;
use crate::{
    peers::PeerLinks,
    pipeline::{
        Pipeline,
        fatal::{end_process, or_exit},
        options::LogDisk,
        owners::Owners,
        peers::{
            Departure, Interception, Peers, ReceivedSnapshot, back_off, free_tree, note_vote, publish_lease,
        },
        roles::ServingRole,
        sessions::served_clients::send_readers,
        store::{
            has_vote,
            integrity::{Integrity, MemoryAction},
        },
    },
    runtime::delivery::Delivery,
};
use std::time::Duration;
use zkfast_storage::rebuild::Rebuild;
use zkfast_tree::TreeConfig;
use zkfast_wire::quorum::{Batch, BatchedRequest, Proposals};
use zkfast_zab::{Effect, EndReason, Event, Hint, IntegrityEvent, LinkId, Membership, Role, Service};

/// The delay of a heartbeat while a client core has touches that did not fit into its lane.
const HEARTBEAT_RETRY_MS: u64 = 5;

/// A learner that lags defers its commits for at most this many events, so that its turn ends in time.
const DEFERRED_EVENTS_MAX: usize = 16;

impl<F: LogDisk> Pipeline<F> {
    /// Delivers an event, carries out its effects, then delivers the events that the effects queued.
    pub(in crate::pipeline) fn step(&mut self, event: Event) {
        self.step_deferred(event);
        self.apply_committed();
    }

    /// Like [`step`](Self::step), but defers commits until [`apply_committed`](Self::apply_committed), which applies
    /// them as a batch.
    pub(in crate::pipeline) fn step_deferred(&mut self, event: Event) {
        self.deliver(event);
        self.deliver_queued();
    }

    /// Carries out the effects of the events that a role has delivered.
    #[inline]
    pub(in crate::pipeline) fn finish_effects(&mut self) {
        if self.owners.store.replication.has_effects() {
            self.run_effects();
            self.deliver_queued();
            self.apply_committed();
        }
    }

    pub(in crate::pipeline) fn deliver_queued(&mut self) {
        while let Some(event) = self.owners.store.replication.next_queued() {
            self.deliver(event);
        }
    }

    pub(in crate::pipeline) fn apply_committed(&mut self) {
        if let Some(through) = self.owners.store.replication.take_commit() {
            self.role.commit(&mut self.owners, through);
        }
    }

    fn deliver(&mut self, event: Event) {
        match &event {
            Event::Down { link } => self.forget_link(*link),
            Event::Notification { from, notification } => {
                note_vote(&self.owners.context, *from, notification)
            }
            _ => {}
        }
        self.owners.store.replication.deliver(&self.owners.context, event);
        // Read-only mode must end before an effect changes the tree or the log.
        self.role.watch_read_only(&mut self.owners);
        self.run_effects();
    }

    /// Carries out all pending effects, including those of the events that a role delivers meanwhile.
    pub(in crate::pipeline) fn run_effects(&mut self) {
        while self.owners.store.replication.has_effects() {
            let mut effects = self.owners.store.replication.take_effects();
            effects.drain(..).for_each(|effect| self.carry_out(effect));
            self.owners.store.replication.reuse(effects);
        }
    }

    /// Proposes the writes that `ReplicatedStore::add_to_batch` has collected, if there are any. Nothing else
    /// may be ordered or delivered between that call and this one.
    pub(in crate::pipeline) fn propose_batch(&mut self) {
        let Self { owners, peers, .. } = self;
        let Some(batch) = owners.store.state.finish_batch() else { return };
        owners.store.replication.propose(&owners.context, &batch, |link| {
            peers.as_mut().expect("only a member has links").links.send_proposals(link, &batch);
        });
        self.append(batch);
    }

    fn append(&mut self, batch: Proposals) {
        self.owners.log.append(&batch);
        if let Some(peers) = &mut self.peers {
            peers.keep_records(&mut self.owners, &self.role, batch);
        }
    }

    /// On a leader: queues a learner's requests, or disconnects the learner if too many are queued.
    fn queue_requests(&mut self, link: LinkId, requests: impl IntoIterator<Item = BatchedRequest>) {
        let bytes_max = self.owners.context.budget.learner_request_bytes();
        if let ServingRole::Leader(leader) = &mut self.role
            && !requests.into_iter().all(|request| leader.queue_request(link, request, bytes_max))
        {
            self.disconnect(link, EndReason::TooMany);
        }
    }

    fn end_suspension(&mut self, reason: &str) {
        self.role.end_suspension(&self.owners.context, &mut self.owners.clients, reason);
    }

    fn disconnect(&mut self, link: LinkId, because: EndReason) {
        self.with_peers(|peers, _, _| peers.disconnect(link, because));
        self.owners.store.replication.queue(Event::Down { link });
    }

    pub(in crate::pipeline) fn carry_out(&mut self, effect: Effect) {
        if !is_independent_of_tree(&effect) {
            self.apply_committed();
        }
        if let Effect::Close { link, .. } = effect {
            self.forget_link(link);
        }
        let Self { owners, role, peers, schedule, .. } = self;
        let Owners { context, store, clients, .. } = owners;
        match (effect, peers.as_deref_mut()) {
            // The log and the tree. A standalone server has no other effects.
            (Effect::Append { zxid, record }, _) => self.append(Proposals::single(zxid, record)),
            (Effect::Commit { through }, _) if role.is_established() => {
                store.replication.defer_commit(through)
            }
            (Effect::Commit { through } | Effect::Replay { through }, _) => role.replay(owners, through),
            (Effect::Truncate { zxid }, Some(peers)) => {
                assert!(!role.is_established(), "clients must not see history vanish");
                if store.state.last_applied() > zxid {
                    role.end_suspension(context, clients, "what was replayed is truncated");
                }
                peers.truncate(owners, zxid);
            }
            (Effect::Install { link, zxid }, Some(peers)) => {
                role.end_suspension(context, clients, "the leader sends a snapshot");
                peers.receive_snapshot(owners, link, zxid);
            }

            // Changes of role.
            (effect @ Effect::SaveEpoch { .. }, Some(peers)) => {
                // Send the packets first, so that the other servers write their epochs in parallel.
                peers.links.flush();
                let begun_ms = context.clock.now_ms();
                peers.carry_out(owners, effect);
                // The wait for an epoch file is not reported as a pause.
                schedule.meter.skip(owners.context.clock.now_ms() - begun_ms);
            }
            (Effect::Serve { service, epoch }, Some(peers)) => {
                // Publish the role before the first client is served.
                peers.publish_status(owners, role);
                role.serve(owners, service, epoch);
                peers.begin_role(owners, role, service);
            }
            (Effect::StopServing, _) if role.is_established() => role.stop(owners),
            // Does nothing if the suspension has already timed out.
            (Effect::StopServing, _) => {
                role.end_suspension(context, clients, "the last leader goes on in its epoch")
            }
            (Effect::Suspend, _) => role.suspend(owners),
            (Effect::Look { because }, Some(peers)) => peers.begin_election(owners, role, because),

            // Between a learner's clients and the leader.
            (Effect::Request { link, request }, Some(_)) => match role {
                ServingRole::Learner(learner) => {
                    if !learner.forwarder(owners).relay_request(link, request) {
                        self.disconnect(link, EndReason::SessionMoved);
                    }
                }
                _ => self.queue_requests(link, [(*request).into()]),
            },
            (Effect::Touched { link, data }, peers) => {
                if let Some(server) = peers.and_then(|peers| peers.links.server_at(link))
                    && role.is_leader()
                {
                    store.note_report(context, server, &data);
                }
                match role {
                    ServingRole::Leader(leader) => leader.orderer(owners).touch_forwarded(link, &data),
                    ServingRole::Learner(learner) => learner.forwarder(owners).relay_touches(link, &data),
                    _ => {}
                }
            }
            (Effect::RevalidateAsked { link, session, timeout_ms }, Some(peers)) => {
                peers.count_revalidation();
                let valid = match role {
                    ServingRole::Leader(leader) => {
                        leader.orderer(owners).revalidate(link, session, timeout_ms)
                    }
                    ServingRole::Learner(learner) => {
                        return learner.forwarder(owners).relay_revalidation(link, session, timeout_ms);
                    }
                    _ => false,
                };
                owners.store.replication.queue(Event::RevalidateAnswer { link, session, valid });
            }
            (Effect::AnswerPing { link, zxid }, Some(peers)) => {
                if let ServingRole::Learner(learner) = role {
                    peers.report_touches(context, &store.memory, link, zxid, learner.take_touched(context));
                }
            }
            (Effect::Revalidated { session, valid }, _) => role.revalidated(owners, session, valid),
            (Effect::SyncDone, _) => {
                if let ServingRole::Learner(learner) = role {
                    learner.forwarder(owners).synced();
                }
            }

            (Effect::StoreMembers(stored), peers) => {
                let is_dynamic = store.replication.node().membership().is_some_and(Membership::is_dynamic);
                store.reconfig.store(&context.options.dirs.snapshots, &stored, is_dynamic);
                if let Some(peers) = peers {
                    peers.publish_status(owners, role);
                }
            }
            (effect, Some(peers)) => peers.carry_out(owners, effect),
            (effect, None) => {
                end_process("zab asks a standalone server for a member's effect", format_args!("{effect:?}"))
            }
        }
    }

    fn forget_link(&mut self, link: LinkId) {
        if let ServingRole::Leader(leader) = &mut self.role {
            leader.forget_learner(link);
        }
        if let Some(peers) = &mut self.peers {
            peers.forget_link(link);
        }
    }

    // Events from the other servers and the clock. A standalone server has none.

    /// Runs the timers, and handles the other servers' packets and snapshots. Returns whether any arrived.
    pub(in crate::pipeline) fn serve_peers(&mut self) -> bool {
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
    pub(in crate::pipeline) fn flush_links(&mut self) {
        // A new quota counts its whole subtree, which must not be mistaken for a dead server.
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
    pub(in crate::pipeline) fn watch_link_queues(&mut self) {
        self.with_peers(|peers, owners, role| {
            peers.watch_queues(owners, role.is_leader());
            peers.announce_braking(owners);
            peers.send_excuses(owners);
        });
    }

    /// Follows each measurement of the memory: a member reports it, and leaves the ensemble if it must.
    #[cold]
    pub(in crate::pipeline) fn watch_capacity(&mut self) {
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
            Departure::Replace => {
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
    pub(in crate::pipeline) fn note_purged(&mut self) {
        if let Some(floor) = self.peers.as_mut().and_then(|peers| peers.history.newly_purged()) {
            self.step(Event::Purged { floor });
        }
    }

    /// Runs `call` on a member. Returns the default value on a standalone server.
    #[inline]
    fn with_peers<T: Default>(
        &mut self,
        call: impl FnOnce(&mut Peers<F::Links>, &mut Owners<F>, &mut ServingRole) -> T,
    ) -> T {
        self.peers.as_mut().map(|peers| call(peers, &mut self.owners, &mut self.role)).unwrap_or_default()
    }

    /// Delivers a tick to `zab` if one is due, and runs the periodic checks.
    fn tick_node(&mut self) {
        let now_ms = self.owners.context.clock.now_ms();
        if !self.with_peers(|peers, _, _| now_ms >= peers.next_tick_ms()) {
            return;
        }
        self.with_peers(|peers, owners, _| peers.report_reading(&mut owners.store.replication));
        self.deliver_queued();
        self.step(Event::Tick);
        self.check_member();
        self.with_peers(|peers, owners, _| {
            peers.set_next_tick(now_ms + owners.store.replication.node().tick_every_ms());
        });
    }

    pub(super) fn check_member(&mut self) {
        if let Some(floor) = self.with_peers(|peers, owners, _| {
            peers.history.newly_cheap_from(owners.store.state.snapshots.last_bytes())
        }) {
            self.step(Event::Cheaper { floor });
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
        let mut events = received.drain(..);
        while self.owners.store.state.applied_bytes < applied_bytes_max
            && let Some(mut event) = events.next()
        {
            let interception = self.with_peers(|peers, owners, role| {
                peers.inspect(owners, role, &mut event);
                if let Some(zxid) = peers.history.live_traffic_from(&owners.context, &event) {
                    owners.store.replication.hint(&owners.context, Hint::NearFrom(zxid));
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
            if events.len() % DEFERRED_EVENTS_MAX == DEFERRED_EVENTS_MAX - 1 && self.role.is_learner() {
                self.apply_committed();
            }
        }
        let unhandled = Vec::from_iter(events);
        received.extend(unhandled);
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
    pub(in crate::pipeline) fn install_snapshot(&mut self) -> bool {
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
    pub(in crate::pipeline) fn serve_handover_requests(&mut self) {
        if self.owners.store.replication.node().leader().is_handing_over() {
            return;
        }
        let leader = followed_leader(self.owners.store.replication.node());
        if self.handover.take_next(leader) && !self.hand_over() {
            self.handover.refuse(leader, self.role.is_leader());
        }
    }

    // Integrity checks and repairs

    /// Runs the integrity checks if they are due. Called once a turn, after the other servers' packets.
    #[inline]
    pub(in crate::pipeline) fn watch_integrity(&mut self) {
        let (now_ms, differs) = (self.owners.context.now_ms, self.state().digest_comparison().1.is_some());
        if let Some(mut integrity) = self.integrity.take_if(|integrity| integrity.is_due(now_ms, differs)) {
            self.check_history(&mut integrity);
            self.check_memory(&mut integrity);
            integrity.finish_check(now_ms, differs);
            let Owners { context, store, .. } = &self.owners;
            integrity.publish(context, &store.state, store.replication.node());
            self.integrity = Some(integrity);
        }
    }

    fn step_integrity(&mut self, event: IntegrityEvent) {
        self.owners.store.replication.deliver(&self.owners.context, Event::Integrity(event));
        self.run_effects();
    }

    /// Passes the result of the digest comparison to `zab`, which may order a repair.
    #[cold]
    fn check_history(&mut self, integrity: &mut Integrity) {
        let (zxid, difference) = self.state().digest_comparison();
        let difference = difference.map(|difference| (difference.after, difference.delta));
        self.step_integrity(IntegrityEvent::Compared { zxid, difference });
        self.deliver_queued();
        self.apply_committed();
        let pending = self.owners.store.replication.node().data().pending_repair();
        if pending.is_some() {
            self.end_suspension("this server's data needs a repair");
        }
        integrity.note_pending(&self.owners.context, pending);
    }

    /// Takes the next step of the response to a tree that is damaged in memory.
    fn check_memory(&mut self, integrity: &mut Integrity) {
        let Owners { context, store, .. } = &self.owners;
        match integrity.next_action(context, &store.state, self.is_drained(), self.role.is_established()) {
            Some(MemoryAction::Drain) if self.peers.is_none() => self.role.stop(&mut self.owners),
            Some(MemoryAction::Drain) => {
                self.hand_over();
            }
            Some(MemoryAction::Rebuild) => {
                let is_rebuilt = self.rebuild_tree(&integrity.tree_config);
                integrity.note_rebuild(is_rebuilt, self.owners.context.clock.now_ms());
            }
            Some(MemoryAction::Snapshot) => self.owners.store.state.take_snapshot(),
            None => {}
        }
    }

    /// Whether the tree can be rebuilt now: the files have all its transactions, and the role may end.
    fn is_drained(&self) -> bool {
        let owners = &self.owners;
        owners.store.state.last_applied() <= owners.log.durable()
            && !owners.store.replication.node().leader().is_handing_over()
            && !matches!(self.role, ServingRole::ReadOnly)
            && (self.peers.is_some() || owners.store.state.pending_count() == 0)
    }

    /// Loads the tree again from the files, and returns whether it did. Blocks for as long as a start takes.
    #[cold]
    fn rebuild_tree(&mut self, config: &TreeConfig) -> bool {
        self.step_integrity(IntegrityEvent::Damaged);
        self.end_suspension("this server rebuilds its tree");
        self.role.send_batch(&mut self.owners);
        self.flush_links();
        let Owners { context, store, clients, .. } = &mut self.owners;
        store.state.snapshots.await_threads();
        let rebuild = Rebuild::from_newest(&context.options.dirs, store.state.last_applied());
        let is_rebuilt = rebuild.is_ok();
        match rebuild {
            Ok(rebuild) => {
                free_tree(&mut store.state, &mut clients.fanout, config.clone());
                store.state.replace(or_exit("the tree cannot be rebuilt", rebuild.load(config.clone())));
                send_readers(&mut store.state, &mut clients.fanout, Delivery::Tree);
                context.counters.data_repairs.increment();
            }
            Err(error) => {
                log::error!(
                    target: "zkfast::pipeline::integrity",
                    "Cannot rebuild the tree from this server's files: {error}. A member now fetches the leader's snapshot. Do not \
                     restart a standalone server before you have saved its data with `zkfast cli export`"
                );
                self.step_integrity(IntegrityEvent::RebuildFailed);
            }
        }
        self.owners.context.read_clocks();
        if self.peers.is_none() {
            let epoch = self.owners.store.replication.node().epoch();
            self.role.serve(&mut self.owners, Service::Leading, epoch);
        }
        self.deliver_queued();
        is_rebuilt
    }
}

/// Whether the effect may run before earlier commits are applied, because it only fills the log, a socket or a queue.
/// Any response to a packet is received after those commits are applied.
const fn is_independent_of_tree(effect: &Effect) -> bool {
    matches!(
        effect,
        Effect::Append { .. }
            | Effect::Commit { .. }
            | Effect::Send { .. }
            | Effect::SendAcks { .. }
            | Effect::SendCommits { .. }
            | Effect::SendInforms { .. }
            | Effect::Request { .. }
    )
}
