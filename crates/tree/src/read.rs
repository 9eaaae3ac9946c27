//! Reading the tree at a view, on a client core (ARCHITECTURE.md, "The path of a read").
//!
//! A reader belongs to one core. It moves its view forward while it walks a batch, reads between, and once a turn
//! publishes where it is, so that the writer can free versions that no reader needs.

use crate::{
    draft::{Draft, Drafter},
    path,
    watch::{InterestBooks, Reach, recursive_hash},
    znodes::{NodeRef, ZnodeReader},
};
use bytes::Bytes;
use std::sync::Arc;
use zkfast_wire::{Id, OpCode, Zxid};

/// One core's read handle on the tree. `Send`, not shared: one for each client core.
pub struct Reader {
    reading: ZnodeReader,
    books: InterestBooks,
    drafter: Arc<Drafter>,
}

impl Reader {
    pub(crate) fn new(reading: ZnodeReader, books: InterestBooks, drafter: Arc<Drafter>) -> Self {
        Self { reading, books, drafter }
    }

    /// The zxid at which this core reads.
    pub fn view(&self) -> Zxid {
        self.reading.view()
    }

    /// Reads from here on see every transaction up to `view` and none after. A cheap local step.
    ///
    /// # Panics
    /// If the view would go back, or is not applied yet.
    pub fn set_view(&mut self, view: Zxid) {
        self.reading.set_view(view);
    }

    /// Tells the writer that this core will not read below its view and holds nothing from before: once a turn, and
    /// always before the core sleeps.
    pub fn publish(&mut self) {
        self.reading.publish();
    }

    /// Publishes the view before the core sleeps. It must not read until [`activate`](Self::activate).
    pub fn idle(&mut self) {
        self.reading.idle();
    }

    /// Whether it may read.
    pub fn is_active(&self) -> bool {
        self.reading.is_active()
    }

    /// Ends the idle state. False if the tree has [evicted](crate::Tree::evict) this reader meanwhile; the
    /// core then needs a new one.
    pub fn activate(&mut self) -> bool {
        self.reading.activate()
    }

    /// Whether the writer has cancelled this [pinned reader](crate::Tree::pinned_reader). It should stop and be dropped.
    pub fn is_cancelled(&self) -> bool {
        self.reading.is_cancelled()
    }

    /// The node at this view. Any text may be asked for; what is not a valid path has no node (T1), but for the empty
    /// one, which is the root's key in Java's map and finds it.
    #[inline]
    pub fn node(&self, path: &str) -> Option<NodeRef<'_>> {
        let path = if path.is_empty() { path::ROOT } else { path };
        self.reading.node(self.reading.key(path))
    }

    /// The node whose path has these very bytes, which need not be text.
    #[inline]
    pub fn node_named(&self, path: &[u8]) -> Option<NodeRef<'_>> {
        self.reading.node_named(path)
    }

    /// An upper bound for the bytes of data at `path`, at most 1 KiB too high. It is usually cheaper than
    /// [`Self::node`].
    #[inline]
    pub fn data_bytes_max(&self, path: &[u8]) -> usize {
        self.reading.data_bytes_max(if path.is_empty() { path::ROOT.as_bytes() } else { path })
    }

    /// Fetches into the caches what reading these paths will touch. Any bytes may be given. Has no other effect.
    pub fn prefetch<'a>(&self, paths: impl Iterator<Item = &'a [u8]>) {
        self.reading.prefetch(paths);
    }

    /// Does the part of preparing a write that needs no order. `body` is that of an `op` request by a client with `identities`.
    ///
    /// `None` if the write is to be given to [`Tree::prepare`](crate::Tree::prepare) instead: it is no create, delete, setData or
    /// multi, it cannot be decoded, its draft would be much larger than its body, or the tree has not prepared anything in its
    /// present role.
    pub fn draft(&self, op: OpCode, body: &Bytes, identities: &[Id<'static>]) -> Option<Draft> {
        self.drafter.draft(op, body, identities)
    }

    /// Keeps the tree readable at `view` through [`held_children`](Self::held_children) while this reader's view moves on. Old
    /// versions are not freed meanwhile. `None` ends that.
    ///
    /// # Panics
    /// Unless `view` lies between the view that was held so far, or else this reader's view, and this reader's view.
    pub fn hold_view(&mut self, view: Option<Zxid>) {
        self.reading.hold(view);
    }

    /// The children of `parent` at the held view. With `after`, the path of one of them, only those that follow it.
    ///
    /// # Panics
    /// If no view is held.
    pub fn held_children(
        &self,
        parent: &str,
        after: Option<&str>,
    ) -> impl Iterator<Item = NodeRef<'_>> + use<'_> {
        self.reading.held_children(parent, after)
    }

    /// The same at `view`.
    ///
    /// # Panics
    /// Unless `view` lies between the held view and this reader's view.
    pub fn children_at(
        &self,
        view: Zxid,
        parent: &str,
        after: Option<&str>,
    ) -> impl Iterator<Item = NodeRef<'_>> + use<'_> {
        self.reading.children_at(view, parent, after)
    }

    /// From now on the pipeline wakes `core` (below 64) when `path`, existing or absent, or its list of children
    /// changes. To be called before the read that leaves the watch. Counted: clear it as often.
    pub fn set_interest(&self, path: &str, core: u32) {
        self.books.set(Reach::Path, self.reading.key(path).hash, core);
    }

    /// False if `core` surely has no interest in this change.
    #[inline]
    pub fn may_interest(&self, change: &crate::Change, core: u32) -> bool {
        let interest = &self.books.interest;
        (interest.any_recursive() | interest.cores_of(change, |path| self.reading.key(path).hash)) & 1 << core
            != 0
    }

    /// Takes back one [`set_interest`](Self::set_interest).
    pub fn clear_interest(&self, path: &str, core: u32) {
        self.books.clear(Reach::Path, self.reading.key(path).hash, core);
    }

    /// The same for `path` and everything below it (W7).
    pub fn set_recursive_interest(&self, path: &str, core: u32) {
        self.books.set(Reach::Recursive, recursive_hash(path), core);
    }

    /// Takes back one [`set_recursive_interest`](Self::set_recursive_interest).
    pub fn clear_recursive_interest(&self, path: &str, core: u32) {
        self.books.clear(Reach::Recursive, recursive_hash(path), core);
    }
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reader").field("view", &self.view()).finish_non_exhaustive()
    }
}
