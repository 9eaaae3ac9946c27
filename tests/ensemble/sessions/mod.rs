//! Sessions in an ensemble: their owners, leases, moves and expiry.

mod expiry;
pub mod leases;
mod lifetimes;
mod local_session;
pub mod moved;
mod moving;
mod order;
mod session_carryover;
