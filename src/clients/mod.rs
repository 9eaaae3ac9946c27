//! The client cores: sockets, request queues, reads and watches.
//!
//! [`core::Core`] is the state of one client core. It has no sockets, so tests drive it with bytes. Its methods are in
//! `core` (the interface), `dispatch` (requests from clients) and `deliver` (deliveries from the pipeline). The other
//! modules hold its parts, or functions that take the parts that they use. [`ClientCore`] is the epoll loop that moves bytes
//! between a core and its sockets. `listener` accepts connections, and `accept` distributes them. Cores share only the
//! lanes, the counters and [`EdgeShared`].
//!
//! By design there are no locks on the request path, no timers per connection, and no dependency on how writes are ordered.

mod accept;
mod activity;
pub mod admission;
mod answers;
mod audit;
mod auth;
mod backpressure;
mod batch;
mod blocks;
mod busy_poll;
mod cache;
mod cached_clock;
mod chunks;
mod config;
mod connection;
mod context;
pub mod core;
mod deliver;
mod demand;
mod dispatch;
mod downlink;
mod events;
mod eviction;
mod fair_share;
mod four_letter;
mod handshake;
mod keeper;
#[doc(hidden)]
pub mod keeper_framing;
mod keeper_input;
mod keeper_output;
mod kerberos;
#[allow(unsafe_code)]
mod kernel_buffers;
mod ledger;
mod linger;
mod listener;
mod listings;
mod lists;
mod liveness;
mod log_throttle;
mod login;
mod mode;
mod operator;
mod out_buffer;
mod outstanding;
mod ports;
mod prefetch;
mod rate_limit;
mod reads;
mod reply_writer;
mod request_log;
mod schedule;
mod shared;
mod slow;
mod socket;
mod sweep;
mod throttle;
mod traffic;
mod turn;
mod uplink;
mod watch_registry;
pub mod watches;
mod withheld;
mod workers;

#[cfg(test)]
mod order_tests;

pub use accept::{AcceptThread, ClientInbox, ClientPort};
pub use auth::digest_identity;
pub use config::{AccessRules, BufferLimits, ClientTimeouts, ConnectionLimits, EdgeConfig, RequestReporting};
pub use connection::Phase;
pub use listener::ClientAcceptor;
#[doc(hidden)]
pub use log_throttle::LogThrottle;
pub(crate) use ports::MovablePorts;
pub use shared::{EdgeShared, Refused};
pub use turn::{ClientCore, ClientCoreParts};
