//! Decides when a connection waits, and retries it. Start with [`wait`], which lists every reason.
//!
//! A limit may delay a request, but never changes its answer or its order. The decisions use no socket, tree
//! or clock: `requests` collects the facts, and passes each `Err(Wait)` up to the scheduler. Only `retry` and
//! `rate_limit` act on the core's connections.

pub(super) mod bounds;
pub(super) mod fairness;
pub(super) mod gate;
pub(super) mod hold;
pub(super) mod load;
pub(super) mod rate_limit;
mod retry;
pub(super) mod schedule;
pub(super) mod scheduler;
pub(super) mod wait;
