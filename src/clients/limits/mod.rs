//! The counts and schedules that keep one client from harming the others. `flow` applies them to connections.

pub mod admission;
pub(super) mod ahead;
pub(super) mod schedule;
