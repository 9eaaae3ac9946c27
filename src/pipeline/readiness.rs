//! Reports whether the pipeline could open a session now, for `/readyz`.

use super::{options::LogDisk, owners::Owners, roles::ServingRole};
use crate::metrics::readiness::{NOT_SERVING, STALL_MS};
use std::mem::{Discriminant, discriminant};
use zkfast_wire::Zxid;

/// The interval of the reports while the server stays ready in one role.
const INTERVAL_MS: u64 = 100;

#[derive(Default)]
pub(super) struct ReadinessWatch {
    next_ms: u64,
    /// The role at the last report, if the server was ready then.
    role: Option<Discriminant<ServingRole>>,
    applied: Zxid,
    /// When a transaction was last applied, or none was waiting.
    progress_ms: u64,
}

impl ReadinessWatch {
    /// Called after each turn.
    #[inline]
    pub(super) fn publish<F: LogDisk>(&mut self, owners: &Owners<F>, role: &ServingRole, is_stopping: bool) {
        let Owners { context, log, store, .. } = owners;
        if self.role == Some(discriminant(role)) && context.now_ms < self.next_ms {
            return;
        }
        if self.applied != store.state.last_applied() || store.state.pending_count() == 0 {
            (self.applied, self.progress_ms) = (store.state.last_applied(), context.now_ms);
        }
        let obstacle = match role {
            ServingRole::Idle => Some(NOT_SERVING),
            _ if is_stopping || role.is_leader() && !context.leader_serves => Some(NOT_SERVING),
            ServingRole::ReadOnly => Some("This server has no quorum, and serves only read-only clients"),
            _ if context.options.lease.is_stale(context.now_ms, context.options.tick_ms, STALL_MS) => {
                Some("This server has no contact with a quorum")
            }
            _ if log.are_files_lost() => Some("The data files were deleted, and cannot be replaced"),
            _ if log.is_disk_full() => Some("The disk of the transaction log is full"),
            _ if context.now_ms >= self.progress_ms + STALL_MS => {
                Some("Writes are not being committed; check the disks")
            }
            _ => None,
        };
        context.counters.readiness.report(obstacle);
        (self.role, self.next_ms) =
            (obstacle.is_none().then(|| discriminant(role)), context.now_ms + INTERVAL_MS);
    }
}
