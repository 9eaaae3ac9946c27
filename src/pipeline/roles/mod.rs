//! When a member's clients are served, and what begins and ends with it (rows Q56, Q59, S8).
//!
//! What is asked of a [`leader`], a [`learner`], a [`read_only`] server, and of one that is [`suspended`] between two epochs;
//! sessions that one server alone knows are [`local`]. [`status`] and [`latency`] tell of the roles. What the log's disk
//! means for them: [`disk`], [`candidacy`], [`gathering`].

pub(super) mod candidacy;
pub(super) mod disk;
pub(super) mod forwarded;
pub(super) mod gathering;
mod heartbeats;
pub(super) mod latency;
mod leader;
mod learner;
pub(super) mod learners;
pub(super) mod local;
mod read_only;
pub(super) mod status;
pub(super) mod suspended;

use super::{Duty, LogDisk, Pipeline};
use crate::{cores::messages::Delivery, lapse::Lapse};
use forwarded::Forwarded;
use learners::LearnersClients;
use zkfast_wire::{Ensemble, Epoch, Zxid};
use zkfast_zab::{Event, Service};

impl<F: LogDisk> Pipeline<F> {
    /// A role has come to stand. Everything that clients will see is committed.
    pub(super) fn serve(&mut self, service: Service, epoch: Epoch) {
        let (shown, committed) = (self.tree.last_applied(), self.node.committed());
        assert!(!self.duty.has_role(), "a role ends before the next one begins");
        assert!(shown <= committed, "clients would see {shown}, and {committed} is committed");
        let serves_clients = service != Service::Leading || self.serves_as_leader();
        if self.is_suspended() && !serves_clients {
            self.end_suspension("this server leads now, and leaves clients to the others");
        }
        let is_resumed = self.is_suspended();
        assert!(self.steps.is_empty() && self.waiting.is_empty());
        self.duty = match service {
            Service::Leading => Duty::Orders,
            Service::Following | Service::Observing => Duty::Forwards,
        };
        self.publish_lease();
        // Ahead of all that clients ask, so that the lease is fresh before any of them is answered.
        self.follow_up.push_back(Event::Heartbeat { at_ms: self.now_ms });
        self.forget_divergence();
        self.tree.discard_pending();
        if !is_resumed {
            self.show_config();
        }
        if self.duty == Duty::Orders {
            assert!(self.pending.is_empty(), "a reign begins with its whole history applied");
            // S8: nobody expires for what happened under another leader.
            if !Lapse::DeadlinesForgotten.is_on() {
                self.sessions.track_all(&self.tree, self.clock.now_ms());
            }
        }
        if is_resumed {
            self.resume();
        } else if serves_clients {
            for (core, index) in self.cores.iter_mut().zip(0..) {
                core.push_and_kick(Delivery::Serve(Box::new(self.tree.reader_of(index))));
            }
        }
        let peers = self.peers.as_mut().expect("a member");
        peers.options.board.set_serving(serves_clients);
        peers.viewed = self.tree.last_applied();
        let role = match service {
            Service::Leading => "leading",
            Service::Following => "following",
            Service::Observing => "observing",
        };
        log::info!("{role} in epoch {}: serving clients at {shown}", epoch.0);
        if service != Service::Leading {
            self.note_in_step(service == Service::Observing);
        }
        self.begin_role_figures();
        self.publish();
    }

    /// Whether clients are served while this server orders writes (`leaderServes`).
    pub(super) fn serves_as_leader(&self) -> bool {
        self.peers.as_ref().is_none_or(|peers| peers.options.leader_serves)
    }

    /// Shows the ensemble's configuration to clients (T44). While nobody is served.
    pub(super) fn show_config(&mut self) {
        // It may be newer than this server's own.
        let text = String::from_utf8_lossy(&self.node.members_text()).into_owned();
        let version = Ensemble::parse(&text).map_or(0, |ensemble| ensemble.version);
        self.tree.set_config(&text, Zxid(version), self.clock.wall_ms());
    }

    /// The role ended. Clients are told by closing their connections, and nothing that they asked before will be
    /// answered or done any more, unless it is in the log already.
    pub(super) fn stop_serving(&mut self) {
        assert!(self.duty.has_role(), "nobody was served");
        // What was committed is told to the end.
        self.push_batch();
        self.duty = Duty::Idle;
        for pending in &mut self.pending {
            pending.asker = None;
        }
        self.waiting.clear();
        self.tree.discard_pending();
        self.peers().viewed = self.tree.last_applied();
        self.drop_clients();
    }

    /// Has all connections closed, and forgets what was asked on them.
    pub(super) fn drop_clients(&mut self) {
        self.sessions.clear();
        if let Some(local) = &mut self.local {
            local.clear();
        }
        self.forwarded = Forwarded::default();
        self.learners = LearnersClients::default();
        self.held.clear();
        self.peers().options.board.set_serving(false);
        for core in &mut self.cores {
            core.awaits_quiet = !Lapse::FormerRoleObeyed.is_on();
            core.push_and_kick(Delivery::StopServing);
        }
        log::info!("not serving clients any more");
    }

    /// While nobody is served the client cores' views move along with the tree, so that old versions can go.
    pub(super) fn tell_view(&mut self) {
        let Some(peers) = &mut self.peers else { return };
        let view = self.tree.last_applied();
        if self.duty.has_role() || self.suspension.is_some() || peers.viewed >= view {
            return;
        }
        peers.viewed = view;
        for core in &mut self.cores {
            core.push(Delivery::View(view));
            core.kick |= core.lanes.deliveries.is_quarter_full();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::{
        fixture::{Fixture, asker},
        questions::{LaterAnswer, Question},
    };
    use learners::Owner;
    use zkfast_wire::SessionId;
    use zkfast_zab::LinkId;

    /// Danger: what clients asked in one role is answered, or done, in the next one, after they were told that their
    /// connections are lost.
    #[test]
    fn what_was_asked_in_a_role_ends_with_it() {
        let mut fixture = Fixture::new(1);
        fixture.append(1);
        let pipeline = &mut fixture.pipeline;
        pipeline.duty = Duty::Orders;
        pipeline.pending[0].asker = Some(asker(1));
        pipeline.answer_in_turn(LaterAnswer::Synced { asker: asker(2), session: SessionId(1) });
        let connection = asker(3).connection;
        let open = Question::Open { session: SessionId(7), connection, timeout_ms: 4000 };
        pipeline.held.push_back(open);
        pipeline.sessions.connect_only(SessionId(8), connection);
        let (moved, learner) = (SessionId(9), Owner::Learner(LinkId(1)));
        pipeline.own_here(moved);
        pipeline.stop_serving();
        assert!(pipeline.learners.may_speak(moved, learner), "it moved under another leader");
        assert!(pipeline.pending[0].asker.is_none());
        assert!(pipeline.waiting.is_empty() && pipeline.held.is_empty());
        assert!(!pipeline.sessions.is_connected(SessionId(8)));
        assert!(pipeline.cores.iter().all(|core| core.awaits_quiet), "they may not have heard of it yet");
        let deliveries = fixture.take_deliveries();
        assert!(matches!(&deliveries[..], [Delivery::StopServing]), "{deliveries:?}");
    }
}
