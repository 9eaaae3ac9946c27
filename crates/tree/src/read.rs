//! Reading the tree at a view, on a client core (ARCHITECTURE.md, "The path of a read").
//!
//! A reader belongs to one core, which advances its view while it handles a batch. Once a turn the core
//! publishes that view, so that the writer can free the versions that no reader needs.

use crate::{
    draft::{Draft, Drafter},
    path,
    watch::{Interest, InterestCounts, Reach, recursive_hash},
    znodes::{NodeRef, ZnodeReader},
};
use bytes::Bytes;
use std::sync::Arc;
use zkfast_wire::{Id, OpCode, Zxid};

/// One core's read handle on the tree. It is `Send`, but not `Sync`.
pub struct Reader {
    znodes: ZnodeReader,
    interest_counts: InterestCounts,
    drafter: Arc<Drafter>,
}

impl Reader {
    pub(crate) fn new(znodes: ZnodeReader, interest: &Arc<Interest>, drafter: &Arc<Drafter>) -> Self {
        Self { znodes, interest_counts: InterestCounts::new(interest.clone()), drafter: drafter.clone() }
    }

    /// The zxid at which this core reads.
    pub fn view(&self) -> Zxid {
        self.znodes.view()
    }

    /// Makes later reads see exactly the transactions up to `view`. This is cheap, and invisible to the
    /// writer. Panics if the view would decrease, or is not applied yet.
    pub fn set_view(&mut self, view: Zxid) {
        self.znodes.set_view(view);
    }

    /// Lets the writer free what only older views need. Call it once a turn, and before the core sleeps.
    pub fn publish(&mut self) {
        self.znodes.publish();
    }

    /// Publishes the view before the core sleeps. It must not read until [`activate`](Self::activate).
    pub fn idle(&mut self) {
        self.znodes.idle();
    }

    /// Whether it may read.
    pub fn is_active(&self) -> bool {
        self.znodes.is_active()
    }

    /// Ends the idle state. False if the tree has [evicted](crate::Tree::evict) this reader meanwhile; the
    /// core then needs a new one.
    pub fn activate(&mut self) -> bool {
        self.znodes.activate()
    }

    /// Whether the writer has cancelled this [pinned reader](crate::Tree::pinned_reader). It should stop and be dropped.
    pub fn is_cancelled(&self) -> bool {
        self.znodes.is_cancelled()
    }

    /// The node at this view. An invalid path has no node (T1), except that the empty path finds the root, as
    /// in Java's map.
    #[inline]
    pub fn node(&self, path: &str) -> Option<NodeRef<'_>> {
        let path = if path.is_empty() { path::ROOT } else { path };
        self.znodes.node(self.znodes.key(path))
    }

    /// The number of nodes at this view, with the root. `None` if the view is too old for it to be known.
    pub fn node_count(&self) -> Option<usize> {
        self.znodes.count()
    }

    /// The node whose path is exactly these bytes, which need not be UTF-8.
    #[inline]
    pub fn node_named(&self, path: &[u8]) -> Option<NodeRef<'_>> {
        self.znodes.node_named(path)
    }

    /// An upper bound for the bytes of data at `path`, at most 1 KiB too high. It is usually cheaper than
    /// [`Self::node`].
    #[inline]
    pub fn data_bytes_max(&self, path: &[u8]) -> usize {
        self.znodes.data_bytes_max(if path.is_empty() { path::ROOT.as_bytes() } else { path })
    }

    /// Prefetches the memory that reads of these paths will access. The paths need not be valid.
    pub fn prefetch<'a>(&self, paths: impl Iterator<Item = &'a [u8]>) {
        self.znodes.prefetch(paths);
    }

    /// Does the part of preparing a write that needs no order. `body` is that of an `op` request by a client with `identities`.
    ///
    /// Returns `None` if the write needs [`Tree::prepare`](crate::Tree::prepare) instead: it is not a create,
    /// delete, setData or multi, it cannot be decoded, its draft would be much larger than its body, or the
    /// tree has not prepared anything in its current role.
    pub fn draft(&self, op: OpCode, body: &Bytes, identities: &[Id<'static>]) -> Option<Draft> {
        self.drafter.draft(op, body, identities)
    }

    /// Keeps `view` readable through [`held_children`](Self::held_children) while this reader's view
    /// advances, and so retains old versions. `None` releases it. Panics if `view` is above the reader's
    /// view, or is no longer readable.
    pub fn hold_view(&mut self, view: Option<Zxid>) {
        self.znodes.hold(view);
    }

    /// The children of `parent` at the held view, or only those that follow the child with the path `after`.
    /// Panics if no view is held.
    pub fn held_children(
        &self,
        parent: &str,
        after: Option<&str>,
    ) -> impl Iterator<Item = NodeRef<'_>> + use<'_> {
        self.znodes.held_children(parent, after)
    }

    /// Like [`held_children`](Self::held_children), at `view`. Panics unless `view` lies between the held
    /// view and this reader's view.
    pub fn children_at(
        &self,
        view: Zxid,
        parent: &str,
        after: Option<&str>,
    ) -> impl Iterator<Item = NodeRef<'_>> + use<'_> {
        self.znodes.children_at(view, parent, after)
    }

    /// Makes the pipeline wake `core` (below 64) when `path` or its list of children changes. The node need
    /// not exist. Call this before the read that sets the watch. The calls are counted, so clear each one.
    pub fn set_interest(&self, path: &str, core: u32) {
        self.interest_counts.set(Reach::Path, self.znodes.key(path).hash, core);
    }

    /// False if `core` certainly has no watch for this change.
    #[inline]
    pub fn may_interest(&self, change: &crate::Change, core: u32) -> bool {
        let interest = &self.interest_counts.interest;
        let cores = interest.any_recursive() | interest.cores_of(change, |path| self.znodes.key(path).hash);
        cores & 1 << core != 0
    }

    /// Undoes one [`set_interest`](Self::set_interest).
    pub fn clear_interest(&self, path: &str, core: u32) {
        self.interest_counts.clear(Reach::Path, self.znodes.key(path).hash, core);
    }

    /// Like [`set_interest`](Self::set_interest), for `path` and everything below it (W7).
    pub fn set_recursive_interest(&self, path: &str, core: u32) {
        self.interest_counts.set(Reach::Recursive, recursive_hash(path), core);
    }

    /// Undoes one [`set_recursive_interest`](Self::set_recursive_interest).
    pub fn clear_recursive_interest(&self, path: &str, core: u32) {
        self.interest_counts.clear(Reach::Recursive, recursive_hash(path), core);
    }
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reader").field("view", &self.view()).finish_non_exhaustive()
    }
}
