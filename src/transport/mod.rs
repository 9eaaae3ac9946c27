//! Connections as the modules above see them: bytes in, bytes out, whether TLS is between them or not.
//!
//! [`Stream`] is a connection that was accepted. The thread that owns it watches its socket and says what the kernel told of it.
//! [`Handshakes`] makes a secure one of a socket, on threads of its own, with the [`Credentials`] that the configuration names.
//! [`SharedStream`] carries the same records between servers, where two threads use one connection and either side may call.
//! Absent on purpose: what the bytes mean, who may do what, and any wait on a thread that serves somebody.

mod algorithms;
mod ask;
mod channel;
mod client;
mod credentials;
mod either;
mod handshakes;
mod hosts;
mod own_keys;
mod provider;
mod reasons;
mod revocations;
mod shared;
mod stores;
mod stream;
mod suites;
mod trust;
mod verifier;

pub use ask::ask;
pub(crate) use client::client_config;
pub use credentials::Credentials;
pub use handshakes::{Greeted, HandshakeError, Handshakes, Opening, Told};
pub(crate) use reasons::io_reason;
pub use shared::SharedStream;
pub use stream::{Received, Sent, Stream, WATCHED};
