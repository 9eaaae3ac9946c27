//! The tree, for a thread that serves no clients: it borrows a read handle on it, and looks by itself.
//!
//! The order travels through a client core to the pipeline, which owns the tree and answers with a value. What is read then costs
//! neither of them anything but the old versions that the borrower may still need: it gives the a read handle back soon.

use std::{
    fmt,
    sync::{Mutex, PoisonError},
};
use zkfast_tree::{Reader, SnapshotWriter};
use zkfast_wire::Zxid;

/// What somebody wants to look at the tree with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadHandleKind {
    /// For some nodes, at the newest state.
    Reader,
    /// For all of them, as a snapshot has them.
    Image,
    /// The same, but only of a committed state: a member that serves reads without a leader has none.
    CommittedImage,
    /// Which part of the log is committed.
    CommittedLog,
}

/// What he gets.
pub enum ReadHandle {
    /// For some nodes.
    Reader(Reader),
    /// For all of them.
    Image(SnapshotWriter),
    /// The part of the log that is committed and durable.
    CommittedLog {
        /// The log of a member is known to be its history only after this zxid.
        floor: Option<Zxid>,
        /// The last transaction.
        through: Zxid,
    },
}

/// The order, and the place of its answer.
pub struct ReadHandleRequest {
    wanted: ReadHandleKind,
    lent: Mutex<Option<ReadHandle>>,
    wake: Box<dyn Fn() + Send + Sync>,
}

impl ReadHandleRequest {
    /// An order; `wake` is called when it is answered.
    pub fn new(wanted: ReadHandleKind, wake: Box<dyn Fn() + Send + Sync>) -> Self {
        Self { wanted, lent: Mutex::default(), wake }
    }

    /// What is wanted.
    pub fn wanted(&self) -> ReadHandleKind {
        self.wanted
    }

    /// Answers; `None` while this server has no state to show.
    pub fn lend(&self, handle: Option<ReadHandle>) {
        *self.lent.lock().unwrap_or_else(PoisonError::into_inner) = handle;
        (self.wake)();
    }

    /// The answer, once.
    pub fn take(&self) -> Option<ReadHandle> {
        self.lent.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

impl fmt::Debug for ReadHandleRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Loan").field("wanted", &self.wanted).finish_non_exhaustive()
    }
}
