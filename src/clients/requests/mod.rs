//! The path of a request: from its frame to the tree or the pipeline, and back to its reply.

pub(super) mod answers;
pub(super) mod batch;
mod catch_up;
mod chunk;
mod deliver;
pub(super) mod demand;
mod dispatch;
mod input;
pub(super) mod keeper;
mod oversized;
pub(super) mod prefetch;
mod queue;
pub(super) mod reads;
mod resumption;
