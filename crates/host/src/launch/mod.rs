//! The steps before a server runs, shared by the server's startup and by `start`, `check` and `members recover`.

pub mod address;
pub mod arguments;
pub mod detached;
pub mod directories;
pub mod forecast;
pub mod health;
pub mod kerberos;
pub mod lost_data;
pub mod options;
pub mod prerequisites;
pub mod program;
pub mod reload;
