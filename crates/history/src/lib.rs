//! Who changed which znode, according to the transaction logs. `zkfast history` and the console show it.
//!
//! This code runs for each transaction of a log. It is a crate of its own so that it can be fully optimized.
// An internal crate: its items are documented where the name is not enough.
#![allow(missing_docs)]
#![forbid(unsafe_code)]

pub mod changes;
pub mod clients;
pub mod logged_change;
pub mod missing;
mod past_access;
pub mod past_node;
pub mod routine;
pub mod selection;
pub mod span;
pub mod undo_command;
mod znode_history;

pub use past_access::HistoryVisitor;
pub use znode_history::ZnodeSearch;
