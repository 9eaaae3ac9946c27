//! One server, with the tests' own client.

mod bad_input;
mod busy_machine;
mod durability;
mod filesystems;
mod kill9;
mod load;
mod memory;
mod order;
mod protection;
mod protocol;
mod scenes;
mod storage;
mod upkeep;
