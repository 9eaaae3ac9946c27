//! The client cores: sockets, request queues, reads and watches.
//!
//! [`core::Core`] is the state of one client core. It has no sockets, so tests drive it with bytes. Its methods are in `core`
//! (the interface), `requests` and `limits/eviction`. The other modules hold its parts. [`ClientCore`] is the epoll loop that moves
//! bytes between a core and its sockets. Cores share only the lanes, the counters and [`EdgeShared`].
//!
//! By design there are no locks on the request path, no timers per connection, and no dependency on how writes are ordered.

mod cached_clock;
mod commands;
mod config;
mod context;
pub mod core;
mod keeper;
mod limits;
mod mode;
mod net;
mod output;
mod reporting;
mod requests;
mod session;
mod shared;
mod turn;
pub mod watches;
mod workers;

#[cfg(test)]
mod order_tests;

pub use config::{AccessRules, BufferLimits, ClientTimeouts, ConnectionLimits, EdgeConfig, RequestReporting};
#[doc(hidden)]
pub use keeper::framing as keeper_framing;
pub use limits::admission;
pub use net::accept::{AcceptThread, ClientInbox, ClientPort};
pub use net::listener::ClientAcceptor;
pub(crate) use net::ports::MovablePorts;
#[doc(hidden)]
pub use reporting::log_throttle::LogThrottle;
pub use session::auth::digest_identity;
pub use session::connection::Phase;
pub use shared::{EdgeShared, Refused};
pub use turn::{ClientCore, ClientCoreParts};
pub(crate) use {reporting::session_log::SessionLog, session::auth::reveals_secret};
