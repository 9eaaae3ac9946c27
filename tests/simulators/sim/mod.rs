//! The deterministic simulator: N servers of the real `zab` on one thread, over a network that delays and breaks,
//! disks that forget what was not synced, and a clock that is made up. Each schedule comes from a seed; in every
//! twentieth the servers have the real tree and the real storage too. `crates/zab/PROTOCOL.md` tells what is checked.

#![allow(missing_docs, reason = "a test")]
#![allow(dead_code, reason = "the endless mode, a crate of its own, uses more of these rooms")]

pub mod ailments;
mod batches;
#[cfg(test)]
mod changes;
mod checks;
mod clients;
mod damage;
mod disk;
mod driver;
mod faults;
mod liveness;
mod members;
mod network;
pub mod plan;
mod records;
mod rng;
mod rolling;
#[cfg(test)]
mod scenarios;
pub mod schedule;
#[cfg(test)]
mod seeds;
#[cfg(test)]
mod silence;
mod store;
mod world;
