//! zkfast's connections, plain or TLS, with Java's key stores and Java's rules for certificates (`identity`).
//!
//! A [`Stream`] is a client's connection. [`Handshakes`] runs its TLS handshake on a separate thread, with
//! the configured [`Credentials`]. A [`SharedStream`] connects two servers, and `quorum` authenticates them.
//! The crate does not decode requests or decide on permissions.
#![forbid(unsafe_code)]

pub mod admin;
mod algorithms;
mod channel;
mod client;
mod credentials;
mod either;
mod fields;
pub mod fuzzing;
mod handshakes;
mod hello;
mod hosts;
pub mod identity;
mod messages;
mod own_keys;
mod provider;
pub mod quorum;
mod reasons;
mod revocations;
mod scratch;
mod shared;
mod stores;
mod stream;
mod suites;
mod trust;
mod verifier;

pub use client::{client_config, own_server_config, unverified_client_config};
pub use credentials::Credentials;
pub use handshakes::{Greeted, HandshakeError, Handshakes, OnFinished, Opening};
pub use provider::allow_groups;
pub use reasons::io_reason;
pub use shared::SharedStream;
pub use stream::{Received, Sent, Stream, WATCHED};
