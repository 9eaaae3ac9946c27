//! A core's charge against the [grant](crate::memory::grant). `eviction` closes connections beyond it.

pub(super) mod account;
mod eviction;
pub(super) mod ledger;
