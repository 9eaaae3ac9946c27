//! A leader hands over: before it stops, and at an operator's request. `zab` drains the epoch and lets the others elect.

use super::{Pipeline, options::LogDisk};
use crate::cores::handover::{HandoverError, HandoverReply, HandoverRequests};
use std::sync::Arc;
use zkfast_wire::ServerId;
use zkfast_zab::{Event, Role};

/// Operators' requests.
#[derive(Default)]
pub(super) struct Handover {
    requests: Arc<HandoverRequests>,
    /// Those that wait for the handover under way. Later ones are taken when it is over.
    waiting: Vec<HandoverReply>,
}

impl<F: LogDisk> Pipeline<F> {
    /// A member that takes requests for a handover from there.
    pub(crate) fn with_handover_requests(mut self, requests: Arc<HandoverRequests>) -> Self {
        self.handover.requests = requests;
        self
    }

    /// Begins a handover, if this server leads and the others are a quorum without it. Returns whether it has.
    pub fn hand_over(&mut self) -> bool {
        let is_possible = self.owners.replication.node().can_hand_over();
        if is_possible {
            log::info!(
                "handing over: ordering no more writes, then letting the most up-to-date follower lead"
            );
            self.step(Event::HandOver);
        }
        is_possible
    }

    /// With each tick of `zab`: answers the requests whose handover is over, and begins one for new requests.
    pub(super) fn serve_handover_requests(&mut self) {
        if self.owners.replication.node().is_handing_over() {
            return;
        }
        let leader = self.followed_leader();
        self.handover.waiting.drain(..).for_each(|reply| reply(leader.ok_or(HandoverError::Failed)));
        let requests = self.handover.requests.take();
        if requests.is_empty() || self.hand_over() {
            self.handover.waiting = requests;
            return;
        }
        let error = match leader {
            Some(leader) => HandoverError::NotLeader(leader),
            None if self.role.is_leader() => HandoverError::NoSuccessor,
            None => HandoverError::NoLeader,
        };
        requests.into_iter().for_each(|reply| reply(Err(error)));
    }

    /// The other server under which this one serves.
    fn followed_leader(&self) -> Option<ServerId> {
        match self.owners.replication.node().role() {
            Role::Following { leader, active: true } | Role::Observing { leader, active: true } => {
                Some(leader)
            }
            _ => None,
        }
    }
}
