//! The client cores: sockets, request queues, reads and watches.
//!
//! [`core::Core`] is the state of one client core. It has no sockets, so tests drive it with bytes. Its
//! methods are in `core` (the interface), `requests`, `flow::retry` and `memory::eviction`. The other modules
//! hold its parts. [`ClientCore`] is the epoll loop that moves bytes between a core and its sockets. Cores
//! share only the lanes, the counters and [`SharedCoreState`].
//!
//! By design there are no locks on the request path, no timers per connection, and no dependency on how writes are ordered.

mod commands;
mod connection;
mod context;
pub(crate) mod core;
mod flow;
mod lanes;
mod memory;
mod net;
mod replies;
mod requests;
mod session;
#[cfg(test)]
mod tests;
pub(crate) mod watches;

pub use connection::Phase;
pub use connection::framing::{FramingError, KeeperHandshake, Translator};
pub(crate) use context::config::ConnectionLimits;
pub use context::config::{AccessRules, CoreConfig};
pub use context::shared::SharedCoreState;
pub(crate) use net::accept::ports::MovablePorts;
pub(crate) use net::accept::{AcceptThread, ClientPort};
pub use net::inbox::ClientInbox;
pub(crate) use net::listener::ClientAcceptor;
pub use net::turn::ClientCore;
pub(crate) use {
    context::reporting::session_log::SessionLog,
    session::auth::{digest_identities, reveals_secret},
};
