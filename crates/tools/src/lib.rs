//! zkfast's command line and the operator's tools: the shell, file inspection, backup and restore, membership changes,
//! deployment, `check`, `secure` and `status`. The crate builds without the server, and only the server's
//! entry point uses it. Code that both need is in `zkfast-host`.
#![doc(hidden)]
#![forbid(unsafe_code)]

pub mod admin;
pub mod arguments;
mod backup;
pub mod check;
mod compat;
mod connection;
mod deploy;
pub mod entry_point;
mod error;
mod files;
mod ignored_signals;
mod inherited_acl;
pub mod installation;
pub mod launch;
mod lock;
mod manual;
mod members;
mod secure;
mod shell;
pub mod status;
mod text;
pub mod verbs;

pub use compat::root::*;
