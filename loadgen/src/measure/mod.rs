//! What a run measures: time, latencies, and the resources of both sides.

pub mod clock;
pub mod facts;
pub mod process;
pub mod record;
pub mod timeline;
