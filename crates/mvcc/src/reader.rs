//! A reader's handle on the store.
//!
//! A reader can *hold* an older view beside its own, to list many children in pieces while its view advances. It publishes the
//! lower of the two, so the writer treats it as a reader that lags.

use crate::{Key, NodeRef, Shared, node::first_visible, prefetch::Wanted, protocol::ReaderCell};
use std::{
    cell::Cell,
    ptr::NonNull,
    sync::{Arc, atomic::Ordering},
};
use zkfast_wire::Zxid;

/// The value of `held` while no view is held.
const NOT_HELD: Zxid = Zxid(i64::MAX);

/// Reads the store at a view. Methods that read or publish panic while the reader is idle.
pub struct ZnodeReader {
    shared: Arc<Shared>,
    cell: Arc<ReaderCell>,
    view: Zxid,
    /// An older view that stays readable.
    held: Zxid,
    /// The newest published zxid that this reader has loaded. It saves reading the writer's cache line.
    newest_seen: Zxid,
    /// False while the reader is idle or evicted.
    is_active: bool,
    /// The latest result of `count`, with its view. The cell also keeps a reader on one thread at a time.
    counted: Cell<Option<(Zxid, usize)>>,
}

impl ZnodeReader {
    pub(crate) fn new(shared: Arc<Shared>, cell: Arc<ReaderCell>, view: Zxid) -> Self {
        Self {
            shared,
            cell,
            view,
            held: NOT_HELD,
            newest_seen: view,
            is_active: true,
            counted: Cell::new(None),
        }
    }

    /// The view.
    #[inline]
    pub fn view(&self) -> Zxid {
        self.view
    }

    /// Moves the view forward. Panics if it would go back, pass the writer, or move a pin.
    #[inline]
    pub fn set_view(&mut self, view: Zxid) {
        assert!(view >= self.view, "a view never goes back");
        assert!(!self.cell.is_pinned || view == self.view, "a pinned view cannot move");
        // A reader ahead of the writer could hold a version that the writer is just superseding and about to free.
        if view > self.newest_seen {
            self.newest_seen = Zxid(self.shared.newest.0.load(Ordering::Acquire));
            assert!(view <= self.newest_seen, "a view is not ahead of the tree");
        }
        self.view = view;
    }

    /// Whether the reader may read: it is neither idle nor evicted.
    #[inline]
    pub fn is_active(&self) -> bool {
        self.is_active
    }

    /// Makes the reader idle until [`activate`](Self::activate): it keeps its view, but the writer need not
    /// wait for it.
    #[inline]
    pub fn idle(&mut self) {
        assert!(self.is_active, "the reader is already idle");
        self.is_active = false;
        self.cell.idle(self.lowest_view().0);
    }

    /// Makes the reader active. Returns false if it was evicted: it can never read again.
    #[inline]
    pub fn activate(&mut self) -> bool {
        if !self.is_active {
            self.is_active = self.cell.activate(&self.shared.epoch);
        }
        self.is_active
    }

    /// Declares that the server may cancel this pinned reader instead of slowing writes for it.
    pub fn make_optional(&self) {
        self.cell.make_optional();
    }

    /// Reports the [progress](crate::Pin::progress) of this pinned reader.
    pub fn set_progress(&self, fraction: f32) {
        self.cell.set_progress(fraction);
    }

    /// Whether the writer has asked this reader to [hurry](crate::Pin::hurry).
    pub fn is_hurried(&self) -> bool {
        self.cell.is_hurried()
    }

    /// Whether the writer has [cancelled](crate::Pin::cancel) this reader. An active reader may still read, but should stop.
    #[inline]
    pub fn is_cancelled(&self) -> bool {
        self.cell.is_cancelled()
    }

    /// A quiescent point: lets the writer free unlinked records, and versions that only older views see.
    #[inline]
    pub fn publish(&mut self) {
        assert!(self.is_active, "an idle reader cannot publish");
        self.cell.publish(self.lowest_view().0, &self.shared.epoch);
    }

    /// Declares that this pinned reader will not read the node again, so that the writer need not keep its
    /// data. A later look-up of the node may panic. A walk can still continue below and after it.
    #[inline]
    pub fn pass(&self, node: NodeRef<'_>) {
        if let Some(id) = self.cell.pin_id {
            node.slot().mark_passed(id);
        }
    }

    /// `path` with its hash.
    #[inline]
    pub fn key<'a>(&self, path: &'a str) -> Key<'a> {
        Key { path, hash: self.shared.hash(path.as_bytes()) }
    }

    /// The node at this view.
    #[inline]
    pub fn node(&self, key: Key<'_>) -> Option<NodeRef<'_>> {
        self.find(key.hash, key.path.as_bytes())
    }

    /// Like [`node`](Self::node), for a path that need not be UTF-8.
    #[inline]
    pub fn node_named(&self, path: &[u8]) -> Option<NodeRef<'_>> {
        self.find(self.shared.hash(path), path)
    }

    /// An upper bound for the bytes of data at `path`. It needs no lookup if that path has only had short
    /// values.
    #[inline]
    pub fn data_bytes_max(&self, path: &[u8]) -> usize {
        let hash = self.shared.hash(path);
        if !self.shared.long_values.may_contain(hash) {
            return crate::long_values::SHORT_VALUE_BYTES;
        }
        self.find(hash, path).map_or(0, |node| node.data_bytes())
    }

    #[inline]
    fn find(&self, hash: u64, path: &[u8]) -> Option<NodeRef<'_>> {
        assert!(self.is_active, "an idle reader cannot read");
        let view = self.view.0;
        // SAFETY: the published view is not above `view` and no quiescent point passes while `self` is borrowed.
        unsafe { self.shared.table.find(hash, path, view).map(|slot| NodeRef::new(slot, view)) }
    }

    /// Prefetches the nodes of these paths.
    pub fn prefetch<'a>(&self, paths: impl Iterator<Item = &'a [u8]>) {
        if self.is_active {
            // SAFETY: no quiescent point passes while `self` is borrowed.
            unsafe { self.shared.prefetch(paths.map(|path| self.shared.hash(path)), Wanted::Data) }
        }
    }

    /// The root at this view.
    #[inline]
    pub fn root(&self) -> NodeRef<'_> {
        assert!(self.is_active, "an idle reader cannot read");
        let root = NonNull::new(self.shared.root.load(Ordering::Acquire)).expect("there is always a root");
        // SAFETY: as in `find`; the root is never deleted.
        unsafe { NodeRef::new(root, self.view.0) }
    }

    /// The number of nodes at this view, with the root, unless the writer is far ahead. Once found, it stays
    /// available until the view moves.
    pub fn count(&self) -> Option<usize> {
        let known = self.counted.get().filter(|(view, _)| *view == self.view);
        let counted = known.or_else(|| Some((self.view, self.shared.recent_counts.at(self.view)?)));
        self.counted.set(counted);
        counted.map(|(_, count)| count)
    }

    /// The view below which this reader will never read.
    #[inline]
    fn lowest_view(&self) -> Zxid {
        self.view.min(self.held)
    }

    /// Keeps `view` readable from now on. `None` releases the held view.
    pub fn hold(&mut self, view: Option<Zxid>) {
        let is_readable = |view| (self.lowest_view()..=self.view).contains(&view);
        assert!(view.is_none_or(is_readable), "only a view that is still readable can be held");
        self.held = view.unwrap_or(NOT_HELD);
    }

    /// The children of `parent` at the held view, from the one that follows the child with the path `after`.
    pub fn held_children(
        &self,
        parent: &str,
        after: Option<&str>,
    ) -> impl Iterator<Item = NodeRef<'_>> + use<'_> {
        self.children_at(self.held, parent, after)
    }

    /// Like [`held_children`](Self::held_children), at any view from the held one up to the reader's own.
    pub fn children_at(
        &self,
        view: Zxid,
        parent: &str,
        after: Option<&str>,
    ) -> impl Iterator<Item = NodeRef<'_>> + use<'_> {
        assert!(self.is_active, "an idle reader cannot read");
        assert!((self.lowest_view()..=self.view).contains(&view), "the view is held");
        let (view, path) = (view.0, after.unwrap_or(parent).as_bytes());
        // SAFETY: no published view is above `view`, and no quiescent point passes while `self` is borrowed.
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

impl Drop for ZnodeReader {
    fn drop(&mut self) {
        self.cell.unregister();
        self.shared.free_if_abandoned();
    }
}
