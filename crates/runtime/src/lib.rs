//! The parts that the server's threads share: the pipeline, the client cores, the peers and the AdminServer.
//!
//! Requests run through this crate, so it is fully optimized. Only the `dist` profile inlines between crates
//! by itself. Mark a small function `#[inline]` if the server calls it for each request or turn.
#![allow(missing_docs)]

pub mod memory;
pub mod metrics;
pub mod runtime;
