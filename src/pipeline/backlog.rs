//! What is kept for those who do not keep up: each of it has a bound, which the simulator holds the server to. And
//! what else the simulator looks at.

use super::{LogDisk, Pipeline};
use zkfast_tree::Tree;
use zkfast_wire::Zxid;

/// Numbers of things that wait for others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Backlog {
    /// Deliveries for which the lanes of the client cores had no room.
    pub deliveries: usize,
    /// Old versions and deleted nodes that somebody may still read.
    pub versions: usize,
}

impl<F: LogDisk> Pipeline<F> {
    /// The last transaction that the log has reported durable.
    pub fn durable(&self) -> Zxid {
        self.log.durable()
    }

    /// Whether the log waits for its disk or its helper.
    pub fn is_writing(&self) -> bool {
        self.log.is_in_flight()
    }

    /// What is applied.
    pub fn state(&self) -> &Tree {
        &self.tree
    }

    /// What is kept at this moment.
    pub fn backlog(&self) -> Backlog {
        Backlog {
            deliveries: self.cores.iter().map(|core| core.overflow.len()).sum(),
            versions: self.tree.waiting_count(),
        }
    }
}
