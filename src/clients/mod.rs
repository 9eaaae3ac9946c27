//! The client cores: sockets, request queues, reads and watches.
//!
//! [`core::Core`] is the state of one client core. It has no sockets, so tests drive it with bytes. Its methods are in `core`
//! (the interface), `requests` and `eviction`. The other modules hold its parts. [`ClientCore`] is the epoll loop that moves
//! bytes between a core and its sockets. Cores share only the lanes, the counters and [`EdgeShared`].
//!
//! By design there are no locks on the request path, no timers per connection, and no dependency on how writes are ordered.

mod accept;
mod commands;
mod config;
mod connection;
mod context;
pub mod core;
mod eviction;
mod flow;
mod intake;
mod lanes;
mod memory;
mod net;
mod output;
mod replies;
mod reporting;
mod requests;
mod session;
#[cfg(test)]
mod tests;
mod turn;
pub mod watches;
mod workers;

pub use crate::compat::lanes::ClientCoreParts;
pub(crate) use accept::ports::MovablePorts;
pub use accept::{AcceptThread, ClientPort};
pub use config::{AccessRules, BufferLimits, ClientTimeouts, ConnectionLimits, EdgeConfig, RequestReporting};
pub use connection::Phase;
#[doc(hidden)]
pub use connection::framing as keeper_framing;
pub use context::admission;
pub use context::shared::{EdgeShared, Refused};
pub use net::{inbox::ClientInbox, listener::ClientAcceptor};
#[doc(hidden)]
pub use reporting::log_throttle::LogThrottle;
pub use session::auth::digest_identity;
pub use turn::ClientCore;
pub(crate) use turn::ClientCoreSetup;
pub(crate) use {session::auth::reveals_secret, workers::session_log::SessionLog};
