//! Public names of earlier releases that have moved or were renamed. New code uses none of them.
//!
//! Each module here is re-exported where its names used to be. `tests/project/tidy/released.txt` lists the released names.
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
