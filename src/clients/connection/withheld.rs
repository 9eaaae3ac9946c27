//! The changes that a reconnecting client missed and may not read yet. They are sent if it authenticates (row W22).

use std::collections::BTreeSet;

/// Memory of an entry beside its path.
const ENTRY_BYTES: usize = 48;

/// A path, and the number of an event.
type Missed = (Box<str>, i32);

/// The withheld changes of one connection.
#[derive(Debug, Default)]
pub(crate) struct Withheld {
    changes: BTreeSet<Missed>,
    bytes: usize,
}

impl Withheld {
    pub(crate) fn insert(&mut self, missed: Missed) {
        let bytes = ENTRY_BYTES + missed.0.len();
        if self.changes.insert(missed) {
            self.bytes += bytes;
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn into_changes(self) -> impl Iterator<Item = Missed> {
        self.changes.into_iter()
    }
}
