//! The path of a request: from its frame to the tree or the pipeline, and back to its reply.

pub(super) mod answers;
pub(super) mod batch;
mod deliver;
mod dispatch;
pub(super) mod downlink;
pub(super) mod lists;
pub(super) mod outstanding;
pub(super) mod prefetch;
pub(super) mod reads;
pub(super) mod uplink;
