//! `zkfast backup` and `zkfast restore`.

pub(crate) mod arguments;
mod copy;
pub(crate) mod create;
mod follow;
mod losses;
mod replacement;
pub(crate) mod restore;
pub(crate) mod salvage;
pub(crate) mod saved_state;
