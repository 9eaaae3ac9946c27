//! Read access to the tree for a thread that serves no clients, such as the AdminServer's.
//!
//! The request travels through a client core to the pipeline, which owns the tree and answers with a handle.
//! Reading through the handle costs these two threads nothing. But old versions are kept while the handle
//! exists, so drop it soon.

use crate::metrics::mutex::locked;
use std::{fmt, sync::Mutex};
use zkfast_tree::{Reader, SnapshotWriter};
use zkfast_wire::Zxid;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadHandleKind {
    /// Reads individual nodes at the newest state.
    Reader,
    /// Reads all nodes in snapshot format.
    Snapshot,
    /// Like `Snapshot`, but only of a committed state. A read-only member without a leader has no such state.
    CommittedSnapshot,
    /// The range of the log that is committed.
    CommittedLog,
    /// A `sync`: answered once this server has applied every write that any server has acknowledged so far.
    Synced,
}

/// The answer to a [`ReadHandleRequest`], with a variant for each kind.
pub enum ReadHandle {
    Reader(Reader),
    Snapshot(SnapshotWriter),
    /// The part of the log that is committed and durable.
    CommittedLog {
        /// An ensemble member's log is known to match its history only after this zxid.
        floor: Option<Zxid>,
        /// The last transaction.
        through: Zxid,
    },
    /// The last applied transaction when the `sync` completed.
    Synced(Zxid),
}

/// The request, and the slot for its answer.
pub struct ReadHandleRequest {
    wanted: ReadHandleKind,
    answer: Mutex<Option<ReadHandle>>,
    wake: Box<dyn Fn() + Send + Sync>,
}

impl ReadHandleRequest {
    /// A request; `wake` is called when it is answered.
    pub fn new(wanted: ReadHandleKind, wake: Box<dyn Fn() + Send + Sync>) -> Self {
        Self { wanted, answer: Mutex::default(), wake }
    }

    pub fn wanted(&self) -> ReadHandleKind {
        self.wanted
    }

    /// Stores the answer, and wakes the requester. `None` means that this server has no state to show.
    pub fn lend(&self, handle: Option<ReadHandle>) {
        *locked(&self.answer) = handle;
        (self.wake)();
    }

    /// Removes and returns the answer.
    pub fn take(&self) -> Option<ReadHandle> {
        locked(&self.answer).take()
    }
}

/// A request equals only itself.
impl PartialEq for ReadHandleRequest {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for ReadHandleRequest {}

impl fmt::Debug for ReadHandleRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadHandleRequest").field("wanted", &self.wanted).finish_non_exhaustive()
    }
}
