//! A client of the AdminServer.

mod admin_url;
pub(crate) mod arguments;
mod dial;
mod discovery;
pub(crate) mod handover;
pub(crate) mod remote;
pub(crate) mod sessions;
