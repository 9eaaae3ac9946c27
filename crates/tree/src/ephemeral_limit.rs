//! Enforces `maxSessionEphemerals` when a create is prepared.
//!
//! A session's count is that of the applied tree and of the prepared creates and deletes, so pipelined requests and multis
//! get the same result as single requests.

use crate::Tree;
use hashbrown::HashMap;
use std::collections::VecDeque;
use zkfast_wire::{ErrorCode, Id, SessionId, Zxid};

/// The most sessions whose refusals are kept until they are reported.
const REFUSED_MAX: usize = 64;

/// The refused creates of one session.
#[derive(Debug)]
pub struct RefusedEphemerals {
    /// The session.
    pub session: SessionId,
    /// The identities of its first refused request.
    pub identities: Vec<Id<'static>>,
    /// How many were refused.
    pub count: u64,
}

/// The prepared changes of the sessions' counts. Empty without a limit.
#[derive(Debug, Default)]
pub(crate) struct EphemeralChanges {
    /// Each is +1 or -1, oldest first. Applied changes are removed at the next use.
    changes: VecDeque<(Zxid, SessionId, i64)>,
    /// The sum of each session's changes, unless it is 0.
    sums: HashMap<SessionId, i64>,
    refused: Vec<RefusedEphemerals>,
}

impl EphemeralChanges {
    fn add_to_sum(&mut self, session: SessionId, change: i64) {
        let sum = self.sums.entry(session).or_default();
        *sum += change;
        if *sum == 0 {
            self.sums.remove(&session);
        }
    }

    fn push(&mut self, zxid: Zxid, session: SessionId, change: i64) {
        self.changes.push_back((zxid, session, change));
        self.add_to_sum(session, change);
    }

    /// Forgets the changes up to `last`, which are applied or discarded.
    pub(crate) fn forget_through(&mut self, last: Zxid) {
        while let Some((_, session, change)) = self.changes.pop_front_if(|(zxid, ..)| *zxid <= last) {
            self.add_to_sum(session, -change);
        }
    }

    /// Forgets the changes of a multi that has failed.
    pub(crate) fn roll_back(&mut self, failed: Zxid) {
        while let Some((_, session, change)) = self.changes.pop_back_if(|(zxid, ..)| *zxid == failed) {
            self.add_to_sum(session, -change);
        }
    }

    fn note_refusal(&mut self, session: SessionId, identities: &[Id<'static>]) {
        if let Some(refused) = self.refused.iter_mut().find(|refused| refused.session == session) {
            refused.count += 1;
        } else if self.refused.len() < REFUSED_MAX {
            self.refused.push(RefusedEphemerals { session, identities: identities.to_vec(), count: 1 });
        }
    }
}

impl Tree {
    /// The limit, which a reload changes. Creates that were prepared without a limit count only once applied.
    pub fn session_ephemerals_max(&mut self) -> &mut Option<std::num::NonZeroU32> {
        &mut self.config.session_ephemerals_max
    }

    /// Counts an ephemeral that transaction `zxid` creates, unless its session has as many as the limit allows.
    pub(crate) fn prepare_ephemeral(
        &mut self,
        zxid: Zxid,
        session: SessionId,
        identities: &[Id<'static>],
    ) -> Result<(), ErrorCode> {
        let Some(limit) = self.config.session_ephemerals_max else { return Ok(()) };
        self.ephemeral_changes.forget_through(self.last_applied);
        let prepared = self.ephemeral_changes.sums.get(&session).copied().unwrap_or(0);
        if self.owned.count_of(session) as i64 + prepared >= limit.get().into() {
            self.ephemeral_changes.note_refusal(session, identities);
            return Err(ErrorCode::QUOTA_EXCEEDED);
        }
        self.ephemeral_changes.push(zxid, session, 1);
        Ok(())
    }

    /// Counts an ephemeral of `session` that transaction `zxid` deletes.
    pub(crate) fn prepare_ephemeral_delete(&mut self, zxid: Zxid, session: SessionId) {
        if self.config.session_ephemerals_max.is_some() {
            self.ephemeral_changes.forget_through(self.last_applied);
            self.ephemeral_changes.push(zxid, session, -1);
        }
    }

    /// The creates that `maxSessionEphemerals` has refused since the last call.
    pub fn take_refused_ephemerals(&mut self) -> Vec<RefusedEphemerals> {
        std::mem::take(&mut self.ephemeral_changes.refused)
    }
}
