//! Ignores a server that has left this ensemble by `zkfast members recover`, or by a restore with other
//! members.
//!
//! 1. Server 1 of {1, 2, 3} is cut off, and is recovered as {1}. 2 and 3 go on acknowledging writes.
//! 2. At their next election they receive its notification, with a newer configuration and a later epoch.
//! 3. If they adopted the configuration or the vote, the only servers that have those writes would stop serving.
//!
//! No quorum has committed that configuration. Both commands skip [`RECOVERY_EPOCH_GAP`] epochs, and that gap
//! identifies such a *foreign* server. This also works after later reconfigs and without `reconfigEnabled`. A
//! removed server that really has missed so many elections is not needed by any quorum.

use super::{Membership, counts_alike, parse};
use crate::effect::{Effect, MembersNotice};
use zkfast_wire::{Epoch, Notification, ServerId, Zxid};

/// The epochs that a recovery skips: more than the dropped members can have used without the survivor.
pub const RECOVERY_EPOCH_GAP: i64 = 1000;

impl Membership {
    /// Whether the notification must be ignored: its configuration lacks this server, and is far ahead of the `accepted` epoch.
    pub(crate) fn is_foreign(
        &mut self,
        from: ServerId,
        notification: &Notification,
        accepted: Epoch,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let theirs = notification.config.as_deref().and_then(parse).filter(|theirs| {
            let epoch = notification.peer_epoch.max(Zxid(theirs.version).epoch());
            // A server with acceptedEpoch 0 is new, and must be able to join. Only half of the gap is
            // required, because this side may have held elections since the recovery.
            let is_far_ahead =
                accepted > Epoch(0) && epoch.0.saturating_sub(accepted.0) >= RECOVERY_EPOCH_GAP / 2;
            // `accept-loss` skips epochs too, and the voters' lines need not list an observer.
            let has_left = theirs.member(self.me).is_none() && !counts_alike(theirs, self.committed());
            is_far_ahead && !theirs.members.is_empty() && has_left
        });
        let Some(theirs) = theirs else {
            self.foreign.remove(&from);
            return false;
        };
        if self.votes(from) && self.foreign.insert(from) {
            effects.push(MembersNotice::Foreign { server: from, lines: theirs }.into());
        }
        true
    }
}
