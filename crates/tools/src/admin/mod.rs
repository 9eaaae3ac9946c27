//! A client of the AdminServer, and the routes that it shares with the server.

mod admin_url;
pub(crate) mod arguments;
mod dial;
mod discovery;
pub(crate) mod handover;
pub(crate) mod remote;
pub mod routes;
#[doc(hidden)]
pub mod session_list;
pub(crate) mod sessions;
