//! Connections to servers: addresses, authentication, sessions, and the event loop that serves their sockets.

pub mod access;
pub mod client;
pub mod engine;
pub mod hosts;
pub mod link;
pub(crate) mod presence;
pub mod reply;
pub mod startup;
mod transport;
