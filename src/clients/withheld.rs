//! The changes that a reconnecting client missed and may not read yet. They are sent if it authenticates (row W22).

use std::collections::BTreeSet;

/// Memory of an entry beside its path.
const ENTRY_BYTES: usize = 48;

/// A path, and the number of an event.
type Missed = (Box<str>, i32);

/// The withheld changes of one connection.
#[derive(Debug, Default)]
pub(super) struct Withheld {
    changes: BTreeSet<Missed>,
    bytes: usize,
}

impl Withheld {
    pub(super) fn insert(&mut self, missed: Missed) {
        let bytes = ENTRY_BYTES + missed.0.len();
        if self.changes.insert(missed) {
            self.bytes += bytes;
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn into_changes(self) -> impl Iterator<Item = Missed> {
        self.changes.into_iter()
    }
}
