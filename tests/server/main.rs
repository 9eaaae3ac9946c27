//! One server, with the tests' own client.

mod bad_input;
mod durability;
mod filesystems;
mod kill9;
mod load;
mod order;
mod protection;
mod protocol;
mod scenes;
#[path = "../simulators/simulated/mod.rs"]
#[allow(dead_code, reason = "the simulators use more of it")]
mod simulated;
mod storage;
mod upkeep;
