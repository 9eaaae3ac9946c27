//! A connection and its session: handshake, authentication, heartbeats and timeouts.

pub(super) mod activity;
pub(super) mod auth;
pub(super) mod connection;
pub(super) mod handshake;
pub(super) mod kerberos;
pub(super) mod liveness;
mod login;
pub(super) mod sweep;
