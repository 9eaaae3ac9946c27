//! Public names of earlier releases that have moved or were renamed. New code uses none of them.
//!
//! Each module here is re-exported where its names used to be.
#![allow(deprecated, missing_docs)]

pub mod config {
    #[deprecated = "use `RecoveredHistory`"]
    pub type Recovered = crate::RecoveredHistory;
}

pub mod node {
    #[deprecated = "use `zkfast_zab::Learners`"]
    pub type Learners = crate::Learners;
}

pub mod mutation {
    pub use zkfast_mutation::Mutation;
}

pub mod quorum {
    use crate::Quorum;
    use zkfast_wire::ServerId;

    /// A set of voters, one bit for each place in [`Quorum`].
    #[deprecated = "pass a closure over server ids to `Quorum::is_met_by`"]
    #[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
    pub struct Voters(u64);

    impl Voters {
        /// The empty set.
        pub const NONE: Self = Self(0);

        /// This set and the voter at `place`.
        pub const fn with(self, place: usize) -> Self {
            Self(self.0 | 1 << place)
        }

        /// This set but the voter at `place`.
        pub const fn without(self, place: usize) -> Self {
            Self(self.0 & !(1 << place))
        }

        /// Whether the voter at `place` is in.
        pub const fn has(self, place: usize) -> bool {
            self.0 & 1 << place != 0
        }

        /// How many are in.
        pub const fn count(self) -> usize {
            self.0.count_ones() as usize
        }
    }

    impl Quorum {
        #[doc(hidden)]
        #[deprecated = "use `Quorum::has`, or look the server up in `Quorum::voters`"]
        pub fn place(&self, server: ServerId) -> Option<usize> {
            self.voters().binary_search(&server).ok()
        }

        #[doc(hidden)]
        #[deprecated = "use `Quorum::is_met_by`"]
        pub fn decides(&self, set: Voters) -> bool {
            self.is_met_by(|voter| self.place(voter).is_some_and(|place| set.has(place)))
        }
    }
}

pub mod tally {
    use crate::membership::quorum::{Quorum, Voters};
    use zkfast_wire::Zxid;

    /// The acknowledgements of the voters.
    #[deprecated = "a leader counts by server id; this has no public replacement"]
    #[derive(Clone, Debug)]
    pub struct Tally {
        acked: Vec<Option<Zxid>>,
    }

    impl Tally {
        /// A tally without acknowledgements.
        pub fn new(quorum: &Quorum) -> Self {
            Self { acked: vec![None; quorum.voters().len()] }
        }

        /// The voter at `place` has acknowledged everything through `zxid`. The stored zxid never decreases.
        pub fn raise(&mut self, place: usize, zxid: Zxid) {
            let acked = &mut self.acked[place];
            *acked = (*acked).max(Some(zxid));
        }

        /// The voter's link is gone; its acknowledgements count no more.
        pub fn forget(&mut self, place: usize) {
            self.acked[place] = None;
        }

        /// The voters that hold everything through `zxid`.
        pub fn holders(&self, zxid: Zxid) -> Voters {
            let mut holders = Voters::NONE;
            for (place, acked) in self.acked.iter().enumerate() {
                if acked.is_some_and(|acked| acked >= zxid) {
                    holders = holders.with(place);
                }
            }
            holders
        }

        /// The last zxid that a deciding set of voters holds; `None` where there is no such set.
        pub fn agreed(&self, quorum: &Quorum) -> Option<Zxid> {
            quorum.reached(|voter| self.acked[quorum.place(voter)?])
        }
    }
}
