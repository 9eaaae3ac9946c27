//! Zab's discovery phase on the leader (Q47). A quorum reports its accepted epochs, and the leader proposes a
//! higher one. Then a quorum promises to follow no leader of an older epoch. After that promise no older
//! leader can commit anything, and the quorum's histories are known not to be ahead of the leader's.

use crate::membership::Membership;
use std::collections::BTreeSet;
use zkfast_wire::{Epoch, ServerId, Zxid};

/// The last zxid in the ACKEPOCH of a learner that may have forgotten a promise to a later leader. Every
/// leader answers it with a snapshot. A zkfast leader first has a quorum confirm that it still leads.
pub(crate) const FORGOTTEN: Zxid = Zxid(-2);

/// The stage of discovery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Discovery {
    /// Voters introduce themselves (CEPOCH in the paper on Zab, FOLLOWERINFO on the wire).
    Connecting { voters: BTreeSet<ServerId>, highest: Epoch },
    /// acceptedEpoch is on its way to the leader's own disk.
    Saving { epoch: Epoch },
    /// The epoch is proposed (LEADERINFO); voters promise (ACKEPOCH).
    Proposed { epoch: Epoch, promised: BTreeSet<ServerId> },
}

impl Discovery {
    /// The new epoch will be above `highest`.
    pub(crate) const fn new(highest: Epoch) -> Self {
        Self::Connecting { voters: BTreeSet::new(), highest }
    }

    /// Counts a server's FOLLOWERINFO or OBSERVERINFO. The leader counts itself first. `follower` is `None`
    /// for an observer, whose epoch counts although it has no vote. Returns the epoch to propose once a
    /// quorum has connected.
    pub(crate) fn introduced(
        &mut self,
        follower: Option<ServerId>,
        accepted: Epoch,
        members: &Membership,
    ) -> Option<Epoch> {
        let Self::Connecting { voters, highest } = self else { return None };
        *highest = accepted.max(*highest);
        voters.extend(follower.filter(|server| members.votes(*server)));
        if !members.decides(|voter| voters.contains(&voter)) {
            return None;
        }
        let epoch = Epoch(highest.0 + 1);
        *self = Self::Saving { epoch };
        Some(epoch)
    }

    /// The leader's acceptedEpoch is durable, so the epoch can be proposed and the leader's own promise counts. Returns whether
    /// discovery was waiting for this write.
    pub(crate) fn saved(&mut self, saved: Epoch, leader: ServerId) -> bool {
        let Self::Saving { epoch } = *self else { return false };
        if epoch != saved {
            return false;
        }
        *self = Self::Proposed { epoch, promised: BTreeSet::from([leader]) };
        true
    }

    /// Counts a voter's ACKEPOCH. The promise stays valid if the link closes, because it is on the voter's
    /// disk.
    pub(crate) fn promised(&mut self, voter: ServerId) {
        if let Self::Proposed { promised, .. } = self {
            promised.insert(voter);
        }
    }

    /// Whether a quorum promised.
    pub(crate) fn complete(&self, members: &Membership) -> bool {
        matches!(self, Self::Proposed { promised, .. } if members.decides(|voter| promised.contains(&voter)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use crate::trust::health::StateSummary;
    use zkfast_wire::Ensemble;

    /// Q47. Danger: two leaders in one epoch. The new epoch is above all that a quorum accepted, and no voter
    /// promises it twice.
    #[test]
    fn the_epoch_is_above_all_that_a_quorum_accepted() {
        let text: String = (1..=5).map(|id| format!("server.{id}=h:1:2\n")).collect();
        let config = Config::new(ServerId(1), Ensemble::parse(&text).unwrap());
        let members = Membership::new(&config, None, Zxid::ZERO, &mut Vec::new()).unwrap();
        let mut discovery = Discovery::new(Epoch(0));
        let mut introduced =
            |id: Option<i64>, epoch| discovery.introduced(id.map(ServerId), Epoch(epoch), &members);
        assert_eq!(introduced(Some(1), 3), None);
        assert_eq!(introduced(Some(5), 7), None);
        assert_eq!(introduced(None, 8), None);
        assert_eq!(introduced(Some(6), 2), None, "no voter");
        assert_eq!(introduced(Some(4), 2), Some(Epoch(9)));
        assert_eq!(introduced(Some(2), 30), None, "decided already");
        assert!(!discovery.saved(Epoch(8), ServerId(1)));
        discovery.promised(ServerId(4));
        assert!(discovery.saved(Epoch(9), ServerId(1)), "its own disk first");
        discovery.promised(ServerId(4));
        discovery.promised(ServerId(4));
        assert!(!discovery.complete(&members));
        discovery.promised(ServerId(5));
        assert!(discovery.complete(&members));
    }

    #[test]
    fn a_summary_compares_the_epoch_first() {
        let summary = |epoch, last| StateSummary { current_epoch: Epoch(epoch), last: Zxid(last) };
        assert!(summary(2, 1) > summary(1, 9) && summary(2, 2) > summary(2, 1));
    }
}
