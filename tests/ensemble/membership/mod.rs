//! How an ensemble is set up, and how its members change.

mod guide;
mod masters;
mod members;
mod probes;
pub mod reconfig;
mod shapes;
mod start;
