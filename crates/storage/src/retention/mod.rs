//! Removes the files that are no longer needed.

pub(crate) mod only_copies;
pub(crate) mod paced_removal;
pub mod purge;
