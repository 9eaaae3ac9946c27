//! Hooks with which a simulator changes a client core's limits, and the timing of other threads.
//!
//! The limits are rarely reached at their shipped values, so each simulator seed lowers them. As with
//! [`Mutation`](crate::Mutation), a build without the feature `mutations` has only the shipped constants.

#[cfg(feature = "mutations")]
use std::cell::{Cell, RefCell};

/// A limit of a client core. `src/clients/flow/bounds.rs` explains each.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "documented beside the shipped values")]
pub enum Limit {
    LargeMessageBytes,
    GatherBytes,
    SendBytes,
    ReadBytes,
    UnreadReplyBytes,
    ReservedBytes,
    CoreReservedBytes,
    EarlyInputBytes,
    ConnectionRequests,
    ConnectionRequestBytes,
    CoreWriteBytesMin,
    OwnRequests,
    WindowWrites,
    ClientMemoryBytes,
    ConnectionNs,
    LongReadsNs,
    StageNs,
    LongListChildren,
    ListPieceChildren,
    ListPieceBytes,
    ShortCountNodes,
    WatchesPerTurn,
}

#[cfg(feature = "mutations")]
thread_local! {
    /// The upper bound of each limit, indexed by [`Limit`].
    static CEILINGS: [Cell<usize>; 32] = const { [const { Cell::new(usize::MAX) }; 32] };
    static OTHER_THREADS: RefCell<Option<Box<dyn FnMut()>>> = const { RefCell::new(None) };
}

impl Limit {
    /// The `shipped` value, or less if a simulator has lowered this limit on this thread.
    #[inline(always)]
    pub fn of(self, shipped: usize) -> usize {
        #[cfg(feature = "mutations")]
        return CEILINGS.with(|ceilings| ceilings[self as usize].get()).min(shipped);
        #[cfg(not(feature = "mutations"))]
        shipped
    }

    /// Lowers the limit to `ceiling` on this thread. `usize::MAX` restores the shipped value.
    #[cfg(feature = "mutations")]
    pub fn shrink(self, ceiling: usize) {
        CEILINGS.with(|ceilings| ceilings[self as usize].set(ceiling));
    }
}

/// Marks a point in a turn at which the progress of other threads matters. A simulator has only one thread,
/// and runs the pipelines at this point.
#[inline(always)]
pub fn interleave() {
    #[cfg(feature = "mutations")]
    OTHER_THREADS.with_borrow_mut(|others| others.iter_mut().for_each(|run| run()));
}

/// Sets the work that [`interleave`] does on this thread.
#[cfg(feature = "mutations")]
pub fn set_other_threads(others: Option<Box<dyn FnMut()>>) {
    OTHER_THREADS.set(others);
}
