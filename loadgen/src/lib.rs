//! A load generator for servers that speak the ZooKeeper protocol.
//!
//! `args` is the command line, and `run` is one measured run, from the first connection to the report. A
//! *core* is one of the generator's sending threads, and a *link* is one of its connections. On each core, a
//! [`connection::engine`] serves the sockets of many links, and takes its requests from a *load*. The load in
//! `workload` sends weighted operations at a rate or in a closed loop. The load in `replay` sends the writes
//! of a transaction log. `measure` holds the results, and `output` prints them. The generator must measure
//! any server, so it uses only the client protocol.
#![forbid(unsafe_code)]

pub mod args;
pub mod command;
pub mod connection;
mod find_max;
pub mod measure;
pub mod output;
pub mod replay;
pub mod run;
pub mod scenario;
pub mod units;
pub mod workload;
