//! The watch events that a reconnecting client has missed, but whose znodes' ACLs deny it READ. They are sent
//! if the client authenticates and gains that permission (row W22).

use std::collections::BTreeSet;

/// The memory of an entry without its path's text.
const ENTRY_BYTES: usize = 48;

/// A znode's path, and the wire number of an `EventKind`.
type Missed = (Box<str>, i32);

#[derive(Debug, Default)]
pub(crate) struct Withheld {
    pub(crate) changes: BTreeSet<Missed>,
    /// The memory of `changes`.
    pub(crate) bytes: usize,
}

impl Withheld {
    pub(crate) fn insert(&mut self, missed: Missed) {
        let bytes = ENTRY_BYTES + missed.0.len();
        if self.changes.insert(missed) {
            self.bytes += bytes;
        }
    }
}
