//! What an operator would otherwise do by hand, on helper threads beside the service.

pub mod admin;
pub mod audit;
pub(crate) mod export_format;
pub mod purge;
pub mod restore;
