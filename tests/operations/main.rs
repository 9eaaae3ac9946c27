//! What operators use: the verbs, the shell, the AdminServer, the console, the metrics and the packages.

mod admin;
mod backups;
mod members;
mod packages;
mod setup;
mod ttl_nodes;
mod verbs;
