//! zkfast's command line and the operator's tools: the shell, file inspection, backup and restore, membership changes,
//! deployment, `check`, `secure` and `status`. The crate builds without the server, and only the server's
//! entry point uses it. Code that both need is in `zkfast-host`.
#![forbid(unsafe_code)]

mod admin;
pub mod arguments;
mod backup;
mod check;
mod connection;
mod deploy;
pub mod entry_point;
mod error;
mod files;
mod ignored_signals;
mod inherited_acl;
mod installation;
mod launch;
mod lock;
mod manual;
mod members;
mod secure;
mod shell;
mod spinner;
mod status;
mod text;
mod verbs;

pub use verbs::run;
