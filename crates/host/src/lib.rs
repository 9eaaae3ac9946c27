//! The code that the server and its tools share: how a server is installed and launched on a host or in a
//! container, the checks of that host, the comparison with a running Apache, the state of the other members,
//! and the AdminServer's formats.
//!
//! This crate prints no results and chooses no exit codes. The commands in `zkfast-tools` do that.
// An internal crate: its items are documented where the name is not enough.
#![allow(missing_docs)]
#![forbid(unsafe_code)]

pub mod admin;
pub mod check;
pub mod container;
pub mod installation;
pub mod launch;
pub mod parallel;
pub mod status;
pub mod switch;
pub mod text;
