//! Applies the limits to a connection: holds it back, and releases it.

pub(super) mod rate_limit;
pub(super) mod throttle;
