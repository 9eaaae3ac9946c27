//! Operators' requests for a leadership handover, and the replies to them.

use crate::runtime::handover::{HandoverError, HandoverReply, HandoverRequests};
use std::sync::Arc;
use zkfast_wire::ServerId;
use zkfast_zab::{Node, Role};

pub(in crate::pipeline) struct Handover {
    requests: Arc<HandoverRequests>,
    /// The requests that wait for the handover in progress. Later requests are taken when it ends.
    waiting: Vec<HandoverReply>,
}

impl Handover {
    pub(in crate::pipeline) const fn new(requests: Arc<HandoverRequests>) -> Self {
        Self { requests, waiting: Vec::new() }
    }

    /// Answers the requests of the finished handover, and takes the new requests. Returns whether there are any.
    pub(in crate::pipeline) fn take_next(&mut self, leader: Option<ServerId>) -> bool {
        self.waiting.drain(..).for_each(|reply| reply(leader.ok_or(HandoverError::Failed)));
        self.waiting = self.requests.take();
        !self.waiting.is_empty()
    }

    /// Fails the waiting requests, because no handover could start.
    pub(in crate::pipeline) fn refuse(&mut self, leader: Option<ServerId>, is_leader: bool) {
        let error = match leader {
            Some(leader) => HandoverError::NotLeader(leader),
            None if is_leader => HandoverError::NoSuccessor,
            None => HandoverError::NoLeader,
        };
        self.waiting.drain(..).for_each(|reply| reply(Err(error)));
    }
}

/// The leader that this server follows or observes, once it is synchronized.
pub(in crate::pipeline) fn followed_leader(node: &Node) -> Option<ServerId> {
    match node.role() {
        Role::Following { leader, active: true } | Role::Observing { leader, active: true } => Some(leader),
        _ => None,
    }
}
