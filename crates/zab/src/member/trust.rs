//! Reasons to doubt that a member's history is the ensemble's: a log that cannot be truncated, or a divergence.

use crate::refused::RefusedLeaders;
use zkfast_wire::ServerId;

/// Refusals of one leader that do not count as a divergence yet: it may have been deposed a moment ago.
const EXCUSED: u32 = 1;

/// The same for the leader that this server followed last, about 30 s in all. An Apache leader plans a synchronisation from its
/// applied transactions, which lag behind the commits that it has sent.
const EXCUSED_OF_OWN_LEADER: u32 = 6;

#[derive(Clone, Debug, Default)]
pub(crate) struct DataTrust {
    needs_snapshot: bool,
    refused: RefusedLeaders,
    has_diverged: bool,
    /// The leader with the other history had a quorum without this server. This server's vote would elect leaders that it then
    /// refuses, and as a leader it would replace that quorum's commits.
    is_outsider: bool,
}

impl DataTrust {
    /// Whether the next ACKEPOCH requests a snapshot, because DIFF and TRUNC cannot synchronise this server.
    pub(crate) const fn needs_snapshot(&self) -> bool {
        self.needs_snapshot
    }

    /// A leader lacked a transaction known to be committed, and no leader has proved to have it since.
    pub(crate) const fn has_diverged(&self) -> bool {
        self.has_diverged
    }

    pub(crate) const fn refused(&self) -> &RefusedLeaders {
        &self.refused
    }

    /// Whether this server must neither vote nor stand for election.
    pub(super) const fn abstains(&self) -> bool {
        self.is_outsider
    }

    pub(crate) const fn request_snapshot(&mut self) {
        self.needs_snapshot = true;
    }

    pub(crate) const fn end_snapshot_request(&mut self) {
        self.needs_snapshot = false;
    }

    /// Counts a refusal of `leader`. Returns whether the refusals amount to a divergence.
    pub(super) fn refuse(&mut self, leader: ServerId, was_followed: bool, now_ms: u64) -> bool {
        self.refused.refuse(leader, now_ms) > if was_followed { EXCUSED_OF_OWN_LEADER } else { EXCUSED }
    }

    pub(super) fn forget_refusals(&mut self) {
        self.refused.forget();
    }

    /// Records a divergence. `is_outsider`: the other history has a quorum.
    pub(crate) const fn diverge(&mut self, is_outsider: bool) {
        self.has_diverged = true;
        self.is_outsider |= is_outsider;
    }

    pub(super) const fn end_divergence(&mut self) {
        (self.has_diverged, self.is_outsider) = (false, false);
    }
}
