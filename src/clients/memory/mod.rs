//! Counts the memory of a core's connections against the [grant](crate::memory::grant). `eviction` closes
//! connections if they exceed it.

pub(super) mod account;
mod eviction;
pub(super) mod ledger;
