//! The state of an ensemble's members.

pub mod cluster;
pub mod obstacles;
