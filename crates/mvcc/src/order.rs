//! Keeps siblings in the order of their czxids, and of their names within one transaction (T26).
//!
//! This order follows from the tree's content, so it is the same on each member, whichever snapshot the member has loaded.
//! A new child is appended to its siblings. Only a multi or a snapshot can add children in another order. These children are
//! sorted once, before any view sees them: an insertion in place would make a large multi quadratic.

use crate::{Znodes, records::Slot, version::ALL_VIEWS};
use std::ptr::NonNull;

/// A parent whose last children are out of order, and the first view that sees those children.
pub(crate) type Unsorted = (NonNull<Slot>, i64);

impl Znodes {
    /// Checks the order of a child that was appended after `previous`.
    ///
    /// # Safety
    /// All three slots are linked.
    #[inline]
    pub(crate) unsafe fn note_appended(
        &mut self,
        parent: NonNull<Slot>,
        previous: *mut Slot,
        child: *mut Slot,
    ) {
        // SAFETY: a linked slot is valid.
        unsafe {
            if (*previous).czxid() < (*child).czxid() || Slot::sort_key(previous) <= Slot::sort_key(child) {
                return;
            }
            // Loaded children are added only while there is no reader.
            let view = (*child).visible_from();
            if (view == ALL_VIEWS || view > self.newest.0) && self.unsorted.last() != Some(&(parent, view)) {
                self.unsorted.push((parent, view));
            }
        }
    }

    /// Sorts the noted children. Call this before a reader can see them, and before moving or freeing a slot.
    #[inline]
    pub(crate) fn sort_new_children(&mut self) {
        if !self.unsorted.is_empty() {
            self.sort_unsorted();
        }
    }

    #[cold]
    fn sort_unsorted(&mut self) {
        let mut unsorted = std::mem::take(&mut self.unsorted);
        unsorted.sort_unstable();
        unsorted.dedup_by_key(|(parent, _)| *parent);
        for (parent, view) in unsorted {
            // SAFETY: this is the writer. No slot was moved or freed, and no view advanced, since the parent was noted.
            unsafe { parent.as_ref().sort_children_from(view) };
        }
    }
}
