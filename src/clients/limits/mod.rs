//! Keeps one client from harming the others: the memory ledger, backpressure, request rates and fairness.

pub mod admission;
pub(super) mod backpressure;
pub(super) mod demand;
pub(super) mod eviction;
pub(super) mod fair_share;
pub(super) mod ledger;
pub(super) mod rate_limit;
pub(super) mod schedule;
pub(super) mod throttle;
