//! An older view that a reader keeps beside its own, to list very many children in pieces while its view moves on.
//!
//! The reader publishes the lower of the two, so to the writer it is a reader that lags.

use super::{NodeRef, ZnodeReader, first_visible};
use zkfast_wire::Zxid;

/// In place of a view: none is held.
pub(super) const NOT_HELD: Zxid = Zxid(i64::MAX);

impl ZnodeReader {
    /// The view below which this reader will never read.
    pub(super) fn lowest_view(&self) -> Zxid {
        self.view.min(self.held)
    }

    /// Keeps `view` readable from now on, or none.
    pub(crate) fn hold(&mut self, view: Option<Zxid>) {
        let is_readable = |view| (self.lowest_view()..=self.view).contains(&view);
        assert!(view.is_none_or(is_readable), "only a view that is still readable can be held");
        self.held = view.unwrap_or(NOT_HELD);
    }

    /// The children of `parent` at the held view, from the one that follows the child with the path `after`.
    pub(crate) fn held_children(
        &self,
        parent: &str,
        after: Option<&str>,
    ) -> impl Iterator<Item = NodeRef<'_>> + use<'_> {
        assert!(self.is_awake && self.held != NOT_HELD, "the reader is awake and holds a view");
        let (view, path) = (self.held.0, after.unwrap_or(parent).as_bytes());
        // SAFETY: no published view is above the held one, and no quiescent point passes while `self` is borrowed.
        let start = unsafe {
            self.shared.table.find(self.shared.hash(path), path, view).map(|slot| NodeRef::new(slot, view))
        };
        let mut next = start.and_then(|node| {
            first_visible(if after.is_some() { node.slot().next() } else { node.slot().first_child() }, view)
        });
        std::iter::from_fn(move || {
            // SAFETY: as above; `first_visible` gives what is visible at this view.
            let node = unsafe { NodeRef::new(next?, view) };
            next = first_visible(node.slot().next(), view);
            Some(node)
        })
    }
}
