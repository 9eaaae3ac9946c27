//! Opens and ends a connection's session: handshake, authentication and timeouts.

pub(super) mod auth;
pub(super) mod departure;
pub(super) mod handshake;
pub(super) mod kerberos;
mod login;
pub(super) mod sweep;
