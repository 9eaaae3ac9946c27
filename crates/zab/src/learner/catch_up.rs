//! A learner between DIFF, TRUNC or SNAP and UPTODATE, while it receives history and the first proposals
//! (Q50, Q53, Q55).
//!
//! The history must be durable before NEWLEADER is acknowledged. Otherwise:
//! 1. A leads with 1..9 committed by A and B; C, at 5, joins. A sends 6..9 and NEWLEADER.
//! 2. Suppose C acknowledges NEWLEADER with 6..9 still in memory (ZOOKEEPER-3023, 3911, 4646, 4785). A counts C.
//! 3. C loses power. So does B. C and B restart: both at 5 if B was synced the same way. 6..9 are lost.
//!
//! If C stores currentEpoch first (ZOOKEEPER-4643), it restarts with an old history and a new epoch. It wins
//! the election against B, which has 6..9 and the old epoch, and B truncates them. So the order is: history
//! durable, currentEpoch durable, ACK. No proposal is acknowledged before that (ZOOKEEPER-4685).
//!
//! Every proposal is logged on arrival, committed or not. So a COMMIT right after NEWLEADER finds its
//! proposal (ZOOKEEPER-4394), and the log has no gaps if this server later leads (ZOOKEEPER-4925).

use crate::{
    effect::{Effect, EndReason},
    member::{Outcome, Replica},
};
use bytes::Bytes;
use zkfast_mutation::Mutation;
use zkfast_wire::Zxid;

/// The progress of a synchronisation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CatchUp {
    /// The end of the log directly after DIFF, TRUNC or SNAP.
    base: Zxid,
    /// The last transaction for which the leader sent a COMMIT. It is committed once the epoch is
    /// established.
    pub(super) committed: Zxid,
}

impl CatchUp {
    pub(crate) const fn from(base: Zxid) -> Self {
        Self { base, committed: base }
    }

    /// Logs a proposal (TLA+: `FollowerProcessPROPOSALInSync`). An Apache leader may repeat what a snapshot
    /// already shows.
    pub(crate) fn proposal(
        &self,
        member: &mut Replica,
        zxid: Zxid,
        record: Bytes,
        effects: &mut Vec<Effect>,
    ) -> Outcome {
        if zxid <= self.base {
            return Ok(());
        }
        log_proposal(member, zxid, record, effects)
    }

    /// Handles a COMMIT (TLA+: `FollowerProcessCOMMITInSync`). The transaction is applied at once, so that a
    /// long history need not be kept in memory. No client is served before UPTODATE, and a truncation can
    /// undo it.
    pub(crate) fn commit(&mut self, member: &mut Replica, zxid: Zxid, effects: &mut Vec<Effect>) -> Outcome {
        if zxid <= self.base {
            return Ok(());
        }
        if member.history.tail().after(self.committed) != Some(zxid) {
            return Err(EndReason::Gap);
        }
        self.committed = zxid;
        member.history.replay(zxid, effects);
        Ok(())
    }

    /// INFORM between NEWLEADER and UPTODATE, on an observer.
    pub(crate) fn inform(
        &mut self,
        member: &mut Replica,
        zxid: Zxid,
        record: Bytes,
        effects: &mut Vec<Effect>,
    ) -> Outcome {
        self.proposal(member, zxid, record, effects)?;
        self.commit(member, zxid, effects)
    }
}

/// Logs a proposal, whose zxid must be above the last one. An Apache leader may skip zxids (row Q50); the driver logs the gap. An
/// older zxid closes the link.
pub(crate) fn log_proposal(
    member: &mut Replica,
    zxid: Zxid,
    record: Bytes,
    effects: &mut Vec<Effect>,
) -> Outcome {
    if !member.history.tail().follows(zxid) {
        // With the injected fault that skips TRUNC, a record that is already in the log is assumed to equal the proposal.
        if Mutation::TruncSkipped.is_on() && zxid <= member.history.appended() {
            return Ok(());
        }
        return Err(EndReason::Gap);
    }
    member.append(zxid, record, effects);
    Ok(())
}
