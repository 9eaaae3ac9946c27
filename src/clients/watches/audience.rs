//! Decides which connections are behind the core's view while there is a backlog (`requests/catch_up.rs`).
//!
//! Each large transaction begins a *round*, in which every connection counts as behind until a check has
//! *cleared* it. The check finds out whether the connection watches a path that the backlog triggers. It runs
//! when the connection is about to get a reply or an event. Finding all watchers in advance would take a
//! cache miss for each of millions of watches.

use super::{Modes, WatchTable};
use crate::clients::{flow::bounds, lanes::backlog::Round};
use hashbrown::HashMap;

/// The most hash lookups of one check, which take a few milliseconds. After as many, a turn begins no more
/// checks.
fn lookups_max() -> usize {
    4 * bounds::watches_per_turn()
}

/// The connections for which watches fire.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Recipients {
    /// Those that are not behind. Without a backlog, these are all.
    Current,
    /// Those that were behind in this round.
    Behind(Round),
}

#[derive(Clone, Copy, Debug, Default)]
struct BacklogStatus {
    /// The backlog has nothing for the connection from this round or an earlier one.
    cleared_in: Round,
    /// The connection is behind until the backlog is empty.
    stays_behind: bool,
}

/// The standing of each connection. The default value is for an empty backlog.
#[derive(Debug, Default)]
pub(crate) struct EventAudience {
    /// The current round, or 0 without a backlog.
    pub(crate) round: Round,
    /// By slot.
    statuses: Vec<BacklogStatus>,
    /// The modes that the large transactions trigger, by index of the watched path. If an index is used
    /// again, a connection may wait without need.
    triggered: HashMap<u32, Modes>,
    /// The lookups of this turn.
    pub(super) lookups: usize,
}

impl EventAudience {
    /// Puts all connections behind. No check may run until `triggered` has all paths of the transaction.
    pub(crate) fn begin_round(&mut self) {
        self.round += 1;
    }

    /// Records that the watch table has moved a path to another index.
    pub(super) fn move_path(&mut self, source: u32, target: u32) {
        if let Some(modes) = self.triggered.remove(&source) {
            self.add_triggered(target, modes);
        }
    }

    pub(super) fn add_triggered(&mut self, index: u32, modes: Modes) {
        let known = self.triggered.entry(index).or_insert(modes);
        *known = known.or(modes);
    }

    /// Whether the backlog may have something for the connection.
    #[cold]
    pub(super) fn is_behind(&mut self, table: &WatchTable, slot: u32) -> bool {
        let status = *self.status(slot);
        if status.cleared_in == self.round {
            return false;
        }
        if status.stays_behind {
            return true;
        }
        let lookups = table.count_of(slot).min(self.triggered.len());
        if lookups > 0 && self.lookups.max(lookups) > lookups_max() {
            return true;
        }
        let is_concerned = table.watches_any(slot, &self.triggered, &mut self.lookups);
        if is_concerned {
            self.keep_behind(slot);
        } else {
            self.status(slot).cleared_in = self.round;
        }
        is_concerned
    }

    /// Whether a connection's watch fires now. The caller adds an event that is left out for
    /// [`Recipients::Current`] to the backlog.
    pub(super) fn includes(&mut self, table: &WatchTable, slot: u32, recipients: Recipients) -> bool {
        match recipients {
            Recipients::Behind(round) => self.status(slot).cleared_in < round,
            Recipients::Current => {
                let is_behind = self.is_behind(table, slot);
                if is_behind {
                    self.keep_behind(slot);
                }
                !is_behind
            }
        }
    }

    /// Keeps the connection behind until the backlog is empty, because the backlog has an entry for it.
    pub(crate) fn keep_behind(&mut self, slot: u32) {
        assert!(self.status(slot).cleared_in < self.round, "only a new round puts a connection behind");
        self.status(slot).stays_behind = true;
    }

    pub(crate) fn reset(&mut self, slot: u32) {
        if let Some(status) = self.statuses.get_mut(slot as usize) {
            *status = BacklogStatus::default();
        }
    }

    fn status(&mut self, slot: u32) -> &mut BacklogStatus {
        if self.statuses.len() <= slot as usize {
            self.statuses.resize(slot as usize + 1, BacklogStatus::default());
        }
        &mut self.statuses[slot as usize]
    }
}
