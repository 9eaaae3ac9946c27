//! The part of a member's service to clients that outlives a role: its lease, and a suspension.
//!
//! During a *suspension* the server has no leader. Its clients keep their connections, and their requests
//! wait for the next epoch ([`Effect::Suspend`]).

use crate::{
    deadlines::overdue,
    effect::{Effect, Step},
};
use zkfast_wire::{Epoch, ServerId};

/// After a suspension of this length, a learner no longer requests a long DIFF to keep its connections. It is
/// half of the default `maxSessionTimeout`, by which time nearly all clients have left.
const RESUMABLE_MS_MAX: u64 = 20_000;

#[derive(Clone, Debug, Default)]
pub(crate) struct ClientService {
    /// During a suspension: the epoch in which clients were last served, and when the suspension began.
    suspended: Option<(Epoch, u64)>,
    /// The leader under which this process last served as a learner, and its epoch.
    followed: Option<(ServerId, Epoch)>,
    /// The latest time at which a leader with a quorum is known to have had this server's session touches.
    lease_start_ms: Option<u64>,
}

impl ClientService {
    pub(crate) const fn is_suspended(&self) -> bool {
        self.suspended.is_some()
    }

    /// Whether waiting clients would keep their connections if this server joined `epoch` now.
    pub(crate) fn can_resume_in(&self, epoch: Epoch, now_ms: u64) -> bool {
        self.suspended
            .is_some_and(|(last, since_ms)| last != epoch && !overdue(now_ms, since_ms, RESUMABLE_MS_MAX))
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

    pub(crate) const fn followed(&self) -> Option<(ServerId, Epoch)> {
        self.followed
    }

    pub(crate) const fn note_followed(&mut self, leader: ServerId, epoch: Epoch) {
        self.followed = Some((leader, epoch));
    }

    /// `None` before the first lease.
    pub(crate) const fn lease_start_ms(&self) -> Option<u64> {
        self.lease_start_ms
    }

    /// Moves the start of the lease forward to `start_ms`. It never moves back.
    pub(crate) fn renew_lease(&mut self, start_ms: u64) {
        self.lease_start_ms = self.lease_start_ms.max(Some(start_ms));
    }
}
