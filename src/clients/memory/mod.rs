//! The memory budgets of the connections. `eviction` closes connections when they are exceeded.

pub(super) mod account;
pub(super) mod ledger;
