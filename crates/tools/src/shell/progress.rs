//! The line on standard error that shows how many nodes a long command has read, written or deleted.

use indicatif::HumanCount;
use std::{
    io::{self, IsTerminal, Write},
    time::{Duration, Instant},
};

/// The time until the line appears, and between its updates.
const INTERVAL: Duration = Duration::from_millis(500);

/// Returns to the start of the line, and clears it.
const CLEAR: &str = "\r\x1b[K";

pub(super) struct WalkProgress {
    is_wanted: bool,
    nodes: u64,
    /// What was done to the nodes, such as "read".
    action: &'static str,
    /// When the line is shown next. It is set by the first node after each update.
    due: Option<Instant>,
    is_shown: bool,
}

impl WalkProgress {
    /// Shows nothing unless standard error is a terminal.
    pub(super) fn new(is_wanted: bool) -> Self {
        let is_wanted = is_wanted && io::stderr().is_terminal();
        Self { is_wanted, nodes: 0, action: "read", due: None, is_shown: false }
    }

    pub(super) fn nodes(&self) -> u64 {
        self.nodes
    }

    /// Records the total so far. Returns whether it is time for [`Self::show`].
    pub(super) fn set(&mut self, nodes: u64, action: &'static str) -> bool {
        (self.nodes, self.action) = (nodes, action);
        self.is_wanted && Instant::now() >= *self.due.get_or_insert_with(|| Instant::now() + INTERVAL)
    }

    pub(super) fn show(&mut self) {
        let line = format!("{CLEAR}{} nodes {}", HumanCount(self.nodes), self.action);
        let _ = io::stderr().write_all(line.as_bytes());
        (self.due, self.is_shown) = (None, true);
    }

    /// Erases the line, so that other output can be printed.
    pub(super) fn hide(&mut self) {
        if std::mem::take(&mut self.is_shown) {
            let _ = io::stderr().write_all(CLEAR.as_bytes());
        }
    }

    pub(super) fn end(&mut self) {
        self.hide();
        (self.nodes, self.due) = (0, None);
    }
}
