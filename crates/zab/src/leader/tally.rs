//! The last acknowledged zxid of each follower.
//!
//! An acknowledgement covers everything before it, because links are FIFO and logs are written in order. A follower's
//! entry lives exactly as long as its link:
//! 1. F logs 7 and acknowledges it; its link breaks before a quorum has 7.
//! 2. F reconnects. 7 is not committed, so the leader sends TRUNC and proposes 7 again.
//! 3. F loses power between the truncation and the new flush, so it does not hold 7 any more.
//! 4. Had the leader kept the acknowledgement of step 1, one more voter would commit 7 with F counted in.

use zkfast_wire::{ServerId, Zxid};

/// The acknowledgements of the leader and its followers. Those of a follower that does not vote are kept too: a reconfig may
/// make it a voter.
#[derive(Clone, Debug, Default)]
pub(crate) struct Acknowledgements {
    acked: Vec<(ServerId, Zxid)>,
}

impl Acknowledgements {
    /// The server has acknowledged everything through `zxid`. The stored zxid never decreases.
    pub(crate) fn raise(&mut self, server: ServerId, zxid: Zxid) {
        match self.acked.iter_mut().find(|(other, _)| *other == server) {
            Some((_, acked)) => *acked = zxid.max(*acked),
            None => self.acked.push((server, zxid)),
        }
    }

    /// The server's link is gone; its acknowledgements count no more.
    pub(crate) fn forget(&mut self, server: ServerId) {
        self.acked.retain(|(other, _)| *other != server);
    }

    /// The last zxid that `server` has acknowledged.
    #[inline]
    pub(crate) fn last_acked(&self, server: ServerId) -> Option<Zxid> {
        self.acked.iter().find(|(other, _)| *other == server).map(|(_, acked)| *acked)
    }

    /// The highest zxid acknowledged by any server, which a leader that skipped the quorum check would commit.
    pub(crate) fn highest(&self) -> Option<Zxid> {
        self.acked.iter().map(|(_, acked)| *acked).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Quorum;
    use proptest::prelude::*;
    use zkfast_wire::Ensemble;

    fn agreed(acks: &Acknowledgements, voters: usize) -> Option<Zxid> {
        let text: String = (0..voters).map(|id| format!("server.{id}=h:1:2\n")).collect();
        Quorum::new(&Ensemble::parse(&text).unwrap()).unwrap().reached(|voter| acks.last_acked(voter))
    }

    proptest! {
        /// Q6. The naive answer: sort, take the one that a majority reaches.
        #[test]
        fn agreed_zxid_is_acknowledged_by_a_majority(acks in prop::collection::vec(prop::option::of(0i64..6), 1..8)) {
            let mut tally = Acknowledgements::default();
            tally.raise(ServerId(99), Zxid(9));
            for (id, ack) in (0..).zip(&acks) {
                if let Some(ack) = ack {
                    tally.raise(ServerId(id), Zxid(*ack));
                }
            }
            let mut sorted = acks.clone();
            sorted.sort_unstable();
            prop_assert_eq!(agreed(&tally, acks.len()), sorted[(acks.len() - 1) / 2].map(Zxid));
        }
    }

    /// Danger: an acknowledgement of a proposal that the voter has since truncated commits it.
    #[test]
    fn closed_link_loses_its_acknowledgements() {
        let mut tally = Acknowledgements::default();
        tally.raise(ServerId(0), Zxid(7));
        tally.raise(ServerId(1), Zxid(7));
        tally.forget(ServerId(1));
        tally.raise(ServerId(2), Zxid(7));
        assert_eq!(agreed(&tally, 5), None);
        tally.raise(ServerId(1), Zxid(7));
        assert_eq!(agreed(&tally, 5), Some(Zxid(7)));
    }
}
