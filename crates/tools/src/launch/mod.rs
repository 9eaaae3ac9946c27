//! The commands that act on the server of this machine: `start`, `stop`, `reload` and `initialize`.

pub(crate) mod daemon;
pub(crate) mod initialize;
pub(crate) mod reload;
mod supervisor;
