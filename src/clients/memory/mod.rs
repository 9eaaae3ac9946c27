//! The memory budgets of the connections. `eviction` closes the largest holders when they are exceeded.

pub(super) mod ledger;
