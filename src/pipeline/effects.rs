//! Delivers events to `zab`, one at a time, and carries out the effects of each before the next. The
//! documentation of [`Effect`] is the contract, and is asserted where possible.
//!
//! Call [`Pipeline::step`] for a new event, and [`Pipeline::finish_effects`] after a role has delivered one.
//! Both have three parts, which only code that batches or interleaves its work calls by themselves:
//! 1. `run_effects` carries out the pending effects. These may queue further events, and defer commits.
//! 2. `deliver_queued` delivers those events.
//! 3. `apply_committed` applies the deferred commits to the tree.

use crate::{
    peers::PeerLinks,
    pipeline::{
        Pipeline,
        fatal::end_process,
        options::LogDisk,
        owners::Owners,
        peers::{Peers, note_vote},
        roles::ServingRole,
    },
};
use zkfast_wire::quorum::{BatchedRequest, Proposals};
use zkfast_zab::{Effect, EndReason, Event, LinkId};

impl<F: LogDisk> Pipeline<F> {
    /// Delivers an event, carries out its effects, then delivers the events that the effects queued.
    pub(super) fn step(&mut self, event: Event) {
        self.step_deferred(event);
        self.apply_committed();
    }

    /// Like [`step`](Self::step), but defers commits until [`apply_committed`](Self::apply_committed), which applies
    /// them as a batch.
    pub(super) fn step_deferred(&mut self, event: Event) {
        self.deliver(event);
        self.deliver_queued();
    }

    /// Carries out the effects of the events that a role has delivered.
    #[inline]
    pub(super) fn finish_effects(&mut self) {
        if self.owners.store.replication.has_effects() {
            self.run_effects();
            self.deliver_queued();
            self.apply_committed();
        }
    }

    pub(super) fn deliver_queued(&mut self) {
        while let Some(event) = self.owners.store.replication.next_queued() {
            self.deliver(event);
        }
    }

    pub(super) fn apply_committed(&mut self) {
        if let Some(through) = self.owners.store.replication.take_commit() {
            self.role.commit(&mut self.owners, through);
        }
    }

    pub(super) fn deliver(&mut self, event: Event) {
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
    pub(super) fn run_effects(&mut self) {
        while self.owners.store.replication.has_effects() {
            let mut effects = self.owners.store.replication.take_effects();
            effects.drain(..).for_each(|effect| self.carry_out(effect));
            self.owners.store.replication.reuse(effects);
        }
    }

    /// Proposes the writes that `ReplicatedStore::add_to_batch` has collected, if there are any. Nothing else
    /// may be ordered or delivered between that call and this one.
    pub(super) fn propose_batch(&mut self) {
        let Self { owners, peers, .. } = self;
        let Some(batch) = owners.store.state.finish_batch() else { return };
        owners.store.replication.propose(&owners.context, &batch, |link| {
            peers.as_mut().expect("only a member has links").links.send_proposals(link, &batch);
        });
        self.append(batch);
    }

    pub(super) fn append(&mut self, batch: Proposals) {
        self.owners.log.append(&batch);
        if let Some(peers) = &mut self.peers {
            peers.keep_records(&mut self.owners, &self.role, batch);
        }
    }

    /// On a leader: queues a learner's requests, or disconnects the learner if too many are queued.
    pub(super) fn queue_requests(
        &mut self,
        link: LinkId,
        requests: impl IntoIterator<Item = BatchedRequest>,
    ) {
        let bytes_max = self.owners.context.budget.learner_request_bytes();
        if let ServingRole::Leader(leader) = &mut self.role
            && !requests.into_iter().all(|request| leader.queue_request(link, request, bytes_max))
        {
            self.disconnect(link, EndReason::TooMany);
        }
    }

    /// Disconnects the clients that a role has kept connected after its end, if there are any.
    pub(super) fn end_suspension(&mut self, reason: &str) {
        self.role.end_suspension(&self.owners.context, &mut self.owners.clients, reason);
    }

    fn disconnect(&mut self, link: LinkId, because: EndReason) {
        self.with_peers(|peers, _, _| peers.disconnect(link, because));
        self.owners.store.replication.queue(Event::Down { link });
    }

    pub(super) fn carry_out(&mut self, effect: Effect) {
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
                peers.await_data_writes(owners);
                peers.truncate(owners, zxid);
            }
            (Effect::Install { link, zxid }, Some(peers)) => {
                role.end_suspension(context, clients, "the leader sends a snapshot");
                peers.await_data_writes(owners);
                peers.receive_snapshot(owners, link, zxid);
            }

            // Changes of role.
            (effect @ Effect::SaveEpoch { .. }, Some(peers)) => {
                // Send the packets first, so that the other servers write their epochs in parallel.
                peers.links.flush();
                let begun_ns = context.clock.now_ns();
                peers.carry_out(owners, effect);
                // The wait for an epoch file is not reported as a pause.
                schedule.meter.skip(owners.context.clock.now_ns() - begun_ns);
            }
            (Effect::Serve { service, epoch }, Some(peers)) => {
                // Publish the role before the first client is served.
                peers.publish_status(owners, role);
                role.serve(owners, service, epoch);
                peers.begin_role(owners, role, service);
            }
            (Effect::StopServing, _) if role.is_established() => role.stop(owners),
            // The role was suspended, but the same leader continues, so its clients cannot be kept. This does
            // nothing if the suspension has already timed out.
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

            (Effect::StoreMembers(stored), Some(peers)) => {
                peers.store_members(owners, stored);
                peers.publish_status(owners, role);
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

    /// Runs `call` on a member. Returns the default value on a standalone server.
    #[inline]
    pub(super) fn with_peers<T: Default>(
        &mut self,
        call: impl FnOnce(&mut Peers<F::Links>, &mut Owners<F>, &mut ServingRole) -> T,
    ) -> T {
        self.peers.as_mut().map(|peers| call(peers, &mut self.owners, &mut self.role)).unwrap_or_default()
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
