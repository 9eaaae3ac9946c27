//! From nothing to a running ensemble: `zkfast ensemble`, `zkfast check`, `status --cluster` and what `start` reports. Each test has
//! hosts of its own, so ports and names are the defaults.

mod administrators;
mod check;
pub mod connection;
mod exposure;
mod host_settings;
mod local;
mod maintenance;
mod protection;
mod restores;
pub mod site;
mod ssh;
mod status;
