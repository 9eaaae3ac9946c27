//! The steps before a server runs, shared by the server's startup and by `start`, `check` and `members recover`.

pub mod address;
pub mod daemon;
pub mod directories;
pub(crate) mod initialize;
pub mod kerberos;
pub mod options;
pub mod prerequisites;
pub mod program;
pub mod reload;
mod supervisor;
