//! A client core's lanes to and from the pipeline: submissions, session touches, deliveries, and the backlog
//! of events.

pub(super) mod backlog;
pub(super) mod downlink;
pub(super) mod liveness;
pub(super) mod uplink;
