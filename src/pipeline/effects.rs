//! The effect loop: events are delivered to `zab` one at a time, and the effects of each are carried out in their order before the
//! next. The texts of [`Effect`] are the contract; what can be asserted of them is.

use super::{Pipeline, fatal::end_process, options::LogDisk, roles::ServingRole};
use bytes::Bytes;
use zkfast_wire::Zxid;
use zkfast_zab::{Effect, Event, LinkId, Membership, Trouble};

impl<F: LogDisk> Pipeline<F> {
    /// Delivers an event, carries out what it led to, then delivers the events that this led to.
    pub(super) fn step(&mut self, event: Event) {
        self.step_of_many(event);
        self.apply_committed();
    }

    /// The same as one of many: what is committed may wait for [`apply_committed`](Self::apply_committed), so that it is
    /// applied together with what the next ones commit.
    pub(super) fn step_of_many(&mut self, event: Event) {
        self.deliver(event);
        self.deliver_queued();
    }

    /// After a role has been called: carries out what the events that it delivered have led to.
    #[inline]
    pub(super) fn settle(&mut self) {
        if self.owners.replication.has_effects() {
            self.run_effects();
            self.deliver_queued();
            self.apply_committed();
        }
    }

    pub(super) fn deliver_queued(&mut self) {
        while let Some(event) = self.owners.replication.next_queued() {
            self.deliver(event);
        }
    }

    /// Applies what is committed and waits for it.
    pub(super) fn apply_committed(&mut self) {
        if let Some(through) = self.owners.replication.take_commit() {
            self.role.commit(&mut self.owners, through);
        }
    }

    fn deliver(&mut self, event: Event) {
        if let Event::Down { link } = event {
            self.forget_link(link);
        }
        self.owners.deliver(event);
        // Before the tree or the log may change.
        self.role.watch_read_only(&mut self.owners);
        self.run_effects();
    }

    /// Carries out all effects that wait, and those of the events that a role delivers meanwhile.
    pub(super) fn run_effects(&mut self) {
        while self.owners.replication.has_effects() {
            let mut effects = self.owners.replication.take_effects();
            for effect in effects.drain(..) {
                match effect {
                    Effect::Append { zxid, record } => self.append(zxid, record),
                    effect => self.carry_out(effect),
                }
            }
            self.owners.replication.reuse(effects);
        }
    }

    /// The effect of each transaction.
    #[inline]
    fn append(&mut self, zxid: Zxid, record: Bytes) {
        if let Some(peers) = &mut self.peers {
            peers.keep_record(&mut self.owners, &self.role, zxid, &record);
        }
        self.owners.log.append(zxid, record);
    }

    pub(super) fn carry_out(&mut self, effect: Effect) {
        if !is_blind_to_the_tree(&effect) {
            self.apply_committed();
        }
        if let Effect::Close { link, .. } = effect {
            self.forget_link(link);
        }
        let Self { owners, role, peers, .. } = self;
        match (effect, peers.as_deref_mut()) {
            // The log and the tree. A standalone server is asked for nothing else.
            (Effect::Append { zxid, record }, _) => self.append(zxid, record),
            (Effect::Commit { through }, _) if role.is_established() => {
                owners.replication.defer_commit(through)
            }
            (Effect::Commit { through } | Effect::Replay { through }, _) => role.replay(owners, through),
            (Effect::Truncate { zxid }, Some(peers)) => {
                assert!(!role.is_established(), "clients must not see history vanish");
                if owners.state.last_applied() > zxid {
                    role.end_suspension(owners, "what was replayed is truncated");
                }
                peers.truncate(owners, zxid);
            }
            (Effect::Install { link, zxid }, Some(peers)) => {
                role.end_suspension(owners, "the leader sends a snapshot");
                peers.receive_snapshot(owners, link, zxid);
            }

            // Changes of role.
            (Effect::Serve { service, epoch }, Some(peers)) => {
                role.serve(owners, service, epoch);
                peers.begin_role(owners, role, service);
            }
            (Effect::StopServing, _) if role.is_established() => role.stop(owners),
            // If no client waits any more, the suspension had timed out.
            (Effect::StopServing, _) => role.end_suspension(owners, "the last leader goes on in its epoch"),
            (Effect::Suspend, _) => role.suspend(owners),
            (Effect::Look { because }, Some(peers)) => peers.begin_election(owners, role, because),

            // Between a learner's clients and the leader.
            (Effect::Request { link, request }, Some(peers)) => {
                let bytes_max = owners.context.budget.learner_request_bytes();
                let trouble = match role {
                    ServingRole::Leader(leader) => {
                        (!leader.queue_request(link, request, bytes_max)).then_some(Trouble::TooMany)
                    }
                    ServingRole::Learner(learner) => {
                        (!learner.relay_request(owners, link, request)).then_some(Trouble::SessionMoved)
                    }
                    _ => None,
                };
                if let Some(because) = trouble {
                    peers.disconnect(link, because);
                    owners.replication.queue(Event::Down { link });
                }
            }
            (Effect::Touched { link, data }, peers) => {
                if let Some(server) = peers.and_then(|peers| peers.server_at(link)) {
                    owners.memory.note_report(server, &data, owners.context.now_ms);
                }
                match role {
                    ServingRole::Leader(leader) => leader.touch_forwarded(owners, link, &data),
                    ServingRole::Learner(learner) => learner.relay_touches(owners, link, &data),
                    _ => {}
                }
            }
            (Effect::RevalidateAsked { link, session, timeout_ms }, Some(peers)) => {
                peers.count_revalidation();
                let valid = match role {
                    ServingRole::Leader(leader) => leader.revalidate(owners, link, session, timeout_ms),
                    ServingRole::Learner(learner) => {
                        return learner.relay_revalidation(owners, link, session, timeout_ms);
                    }
                    _ => false,
                };
                owners.replication.queue(Event::RevalidateAnswer { link, session, valid });
            }
            (Effect::AnswerPing { link, zxid }, Some(peers)) => {
                if let ServingRole::Learner(learner) = role {
                    peers.report_touches(owners, link, zxid, learner.take_touched(owners));
                }
            }
            (Effect::Revalidated { session, valid }, _) => role.revalidated(owners, session, valid),
            (Effect::SyncDone, _) => {
                if let ServingRole::Learner(learner) = role {
                    learner.synced(owners);
                }
            }

            (Effect::StoreMembers(stored), _) => {
                let is_dynamic = owners.replication.node().membership().is_some_and(Membership::is_dynamic);
                owners.reconfig.store(&owners.context.options.dirs.snapshots, &stored, is_dynamic);
                self.members_changed();
            }

            (effect, Some(peers)) => peers.carry_out(owners, effect),
            (effect, None) => {
                end_process("zab asks a standalone server for a member's effect", format_args!("{effect:?}"))
            }
        }
    }

    fn members_changed(&mut self) {
        if let Some(peers) = &mut self.peers {
            peers.publish_status(&self.owners, &self.role);
        }
    }

    /// What rests on a link ends with it.
    fn forget_link(&mut self, link: LinkId) {
        if let ServingRole::Leader(leader) = &mut self.role {
            leader.forget_learner(link);
        }
        if let Some(peers) = &mut self.peers {
            peers.forget_link(link);
        }
    }
}

/// Whether it makes no difference to an effect if what was committed ahead of it is applied already: it fills the log or
/// a socket, or waits in a queue itself. A packet may leave before that is applied: what it brings about is received after it.
const fn is_blind_to_the_tree(effect: &Effect) -> bool {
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
