//! What a simulator changes in a client core: its limits, its rules of order, and the timing of other
//! threads.
//!
//! At their shipped values the limits hardly ever act, so each seed shrinks them. As with
//! [`Mutation`](crate::Mutation), a build without the feature `mutations` has only the shipped constants.

#[cfg(feature = "mutations")]
use std::cell::{Cell, RefCell};

/// A limit of a client core. `src/clients/flow/bounds.rs` explains each.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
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

/// A rule that breaks the order of a session's requests, or disconnects a healthy client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum OrderFault {
    /// A write passes any number of gets, and those are postponed when the client has much to read.
    ReadPostponedBeforeWrite,
    /// Input is handled although the connection began to wait while it was received.
    WritePassesWaitingRead,
    /// Unread replies and events stop a connection's input.
    OutputStopsInput,
    /// getEphemerals is submitted before the requests that precede it are answered.
    EphemeralsSubmittedEarly,
}

#[cfg(feature = "mutations")]
thread_local! {
    /// By [`Limit`].
    static CEILINGS: [Cell<usize>; 32] = const { [const { Cell::new(usize::MAX) }; 32] };
    static FAULT: Cell<Option<OrderFault>> = const { Cell::new(None) };
    static OTHER_THREADS: RefCell<Option<Box<dyn FnMut()>>> = const { RefCell::new(None) };
}

impl Limit {
    /// The value for the client cores of this thread.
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

impl OrderFault {
    #[inline(always)]
    fn injected() -> Option<Self> {
        #[cfg(feature = "mutations")]
        return FAULT.get();
        #[cfg(not(feature = "mutations"))]
        None
    }

    /// Whether the client cores of this thread have this fault.
    #[inline(always)]
    pub fn is_on(self) -> bool {
        Self::injected() == Some(self)
    }

    /// Whether they have any. The core's own check of the order is then off, so that the simulator must find
    /// the fault.
    #[inline(always)]
    pub fn is_any_on() -> bool {
        Self::injected().is_some()
    }

    /// From now on the client cores of this thread have this fault, or none.
    #[cfg(feature = "mutations")]
    pub fn choose(fault: Option<Self>) {
        FAULT.set(fault);
    }
}

/// Marks a place within a turn at which it matters what other threads have done meanwhile. A simulator has
/// only one thread, and runs the pipelines here.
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
