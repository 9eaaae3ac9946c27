//! Decides which member's data is wrong when digests differ. That member replaces its data with the leader's snapshot.
//!
//! Each transaction carries the leader's digest. A learner reports its *delta*, its own digest minus the leader's. Servers with equal
//! trees have equal deltas, and the leader's is 0.
//!
//! | deltas | response |
//! |---|---|
//! | a quorum has 0 | the leader orders the other learners to repair, one at a time |
//! | a quorum has the same other delta | the leader hands over, then repairs itself |
//! | no quorum agrees | none |
//! | the leader takes no reports | a learner whose DIFF may have omitted transactions requests a snapshot (ZOOKEEPER-4925) |

use zkfast_wire::Zxid;

/// A member obeys at most one repair order in this time.
const REPAIR_INTERVAL_MS: u64 = 60_000;

/// Why a member requests a snapshot in place of its own data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Repair {
    /// A quorum agrees on other data.
    Outvoted,
    /// No quorum has confirmed that this member is the wrong one. The driver installs the snapshot only with proof that
    /// transactions between these two are missing here. Otherwise the leader may be the one that lacks data.
    Suspected {
        /// The last transaction after which the digests matched.
        trusted: Zxid,
        /// The transaction that follows it in this member's log.
        next: Zxid,
    },
}

/// A member's repair state, which outlives its roles.
#[derive(Clone, Debug, Default)]
pub(crate) struct Repairs {
    /// The repair for which this member awaits a snapshot.
    pub(crate) pending: Option<Repair>,
    allowed_from_ms: u64,
    /// The last [`Repair::Suspected`]. It is never tried twice: if the quorum needs this member, each attempt
    /// can end the epoch.
    examined: Option<Repair>,
}

impl Repairs {
    /// Returns false if the repair is rate-limited.
    pub(crate) fn begin(&mut self, repair: Repair, now_ms: u64) -> bool {
        let is_allowed = match repair {
            Repair::Outvoted => now_ms >= self.allowed_from_ms,
            Repair::Suspected { .. } => self.examined.replace(repair) != Some(repair),
        };
        if !is_allowed {
            return false;
        }
        (self.pending, self.allowed_from_ms) = (Some(repair), now_ms + REPAIR_INTERVAL_MS);
        true
    }

    /// The snapshot of this epoch's leader was installed or rejected, or this member is that leader.
    pub(crate) const fn end(&mut self) {
        self.pending = None;
    }
}
