//! The state of a member's service to clients that outlives a role: the lease, and connections that wait for the next epoch.

use crate::{
    deadlines::overdue,
    effect::{Effect, Step},
};
use zkfast_wire::{Epoch, ServerId};

/// Half of the default `maxSessionTimeout`. After it hardly any client still waits, so a long DIFF gains nothing.
const LEASE_MS_MAX: u64 = 20_000;

#[derive(Clone, Debug, Default)]
pub(crate) struct ClientService {
    /// While clients wait: the epoch in which they were last served, and when that ended.
    suspended: Option<(Epoch, u64)>,
    followed: Option<(ServerId, Epoch)>,
    lease_ms: Option<u64>,
}

impl ClientService {
    pub(crate) const fn is_suspended(&self) -> bool {
        self.suspended.is_some()
    }

    /// Whether waiting clients would keep their connections if this server joined `epoch` now.
    pub(crate) fn can_resume_in(&self, epoch: Epoch, now_ms: u64) -> bool {
        self.suspended
            .is_some_and(|(last, since_ms)| last != epoch && !overdue(now_ms, since_ms, LEASE_MS_MAX))
    }

    /// Ends the service of `epoch`. Clients wait for the next epoch if `suspends`, and are disconnected otherwise.
    pub(crate) fn stop(&mut self, epoch: Epoch, suspends: bool, step: &mut Step) {
        self.suspended = suspends.then_some((epoch, step.now_ms));
        step.effects.push(if suspends { Effect::Suspend } else { Effect::StopServing });
    }

    /// Ends a suspension. Returns the epoch in which it began.
    pub(crate) fn resume(&mut self) -> Option<Epoch> {
        self.suspended.take().map(|(epoch, _)| epoch)
    }

    /// The leader under which this process last served as a learner, and its epoch.
    pub(crate) const fn followed(&self) -> Option<(ServerId, Epoch)> {
        self.followed
    }

    pub(crate) const fn note_followed(&mut self, leader: ServerId, epoch: Epoch) {
        self.followed = Some((leader, epoch));
    }

    /// See [`Node::lease_ms`](crate::Node::lease_ms).
    pub(crate) const fn lease_ms(&self) -> Option<u64> {
        self.lease_ms
    }

    pub(crate) fn renew_lease(&mut self, from_ms: u64) {
        self.lease_ms = self.lease_ms.max(Some(from_ms));
    }
}
