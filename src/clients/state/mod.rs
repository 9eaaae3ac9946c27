//! What a client core keeps beside its connections: its clock, lanes, memory ledger and unsent replies.

pub(super) mod backlog;
pub(super) mod cached_clock;
pub(super) mod context;
pub(super) mod downlink;
pub(super) mod keeper_output;
pub(super) mod ledger;
pub(super) mod liveness;
pub(super) mod mode;
pub(super) mod reply_writer;
pub(super) mod shared;
pub(super) mod uplink;
