//! The memory accounts that all client cores share (row R9): their charge against the
//! [grant](crate::memory::grant), the needs of their waiting connections, and their largest holders. A
//! *holder* is a connection that could be closed to free its buffers or its watches.

use crate::{
    clients::connection::CONNECTION_BYTES,
    memory::{
        facts::SharedFacts,
        grant::{Grant, grant},
    },
    runtime::lanes::Doorbell,
};
use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst},
};
use zkfast_config::MemoryBudget;

/// A connection's first watches always fit. Closing it would free too little.
pub(crate) const FREE_WATCH_BYTES: usize = 4 << 10;

/// The bytes of memory that waiting connections need. Connections with unread output do not count.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Shortfall {
    pub(super) bytes: usize,
    /// The part that is for replies.
    pub(super) reply_bytes: usize,
    /// The shortest time, in milliseconds, after which one of these waits has become overdue.
    pub(super) overdue_after_ms: Option<u64>,
}

/// The buffers of one socket, in the kernel and in TLS.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SocketMemory {
    pub(crate) input_bytes: usize,
    pub(crate) output_bytes: usize,
    /// Whether the socket takes no more output.
    pub(crate) is_full: bool,
}

/// The two kinds of memory for which a connection can be closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Holding {
    Buffers,
    Watches,
}

/// The numbers that one core reports to the others.
#[derive(Debug, Default)]
#[repr(align(128))]
struct CoreEntry {
    /// The first three fields are the core's [`Shortfall`].
    wanted: AtomicUsize,
    wanted_for_replies: AtomicUsize,
    /// 0 if no wait is overdue.
    overdue_after_ms: AtomicU64,
    /// For each [`Holding`]: the size of the core's largest holder at the last review.
    largest: [AtomicUsize; 2],
    is_review_requested: AtomicBool,
    doorbell: OnceLock<Doorbell>,
}

/// The grant minus the charge of all cores, at one moment. All sizes are bytes, and a negative room is
/// exceeded.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Balance {
    pub(super) grant: Grant,
    /// The room for buffers.
    pub(super) free: isize,
    /// The room for replies. Input does not reduce their share of the pool, because it may be freed only
    /// after the replies are sent.
    pub(super) reply_room: isize,
    /// By how much output that cannot wait, such as events, exceeds its grant.
    pub(super) overdraft: isize,
    pub(super) watch_room: isize,
    /// Whether output has borrowed memory, and the tree is less than half a pool away from a full memory.
    pub(super) blocks_growth: bool,
    pub(super) shortfall: Shortfall,
    /// Whether writes may soon be slowed for a snapshot.
    pub(super) is_braking: bool,
}

#[derive(Debug)]
pub(crate) struct Ledger {
    pub(super) facts: Arc<SharedFacts>,
    entries: Box<[CoreEntry]>,
    /// Whether a new watch did not fit, and no connection has been closed to make room yet.
    pub(super) has_unfit_watch: AtomicBool,
}

impl Ledger {
    pub(crate) fn new(facts: Arc<SharedFacts>) -> Self {
        let entries = facts.cores.iter().map(|_| CoreEntry::default()).collect();
        Self { facts, entries, has_unfit_watch: false.into() }
    }

    /// The number of client cores, plus one for the accept thread.
    pub(super) fn thread_count(&self) -> usize {
        self.entries.len()
    }

    /// Whether memory is too short for more connections. They are refused before the watches' memory is full,
    /// so that a new connection never closes a watcher. Watches cannot keep out the first few hundred
    /// connections.
    pub(crate) fn lacks_connection_room(&self, budget: MemoryBudget) -> bool {
        let connections: u64 = self.facts.cores.iter().map(|core| core.connections.get()).sum();
        connections as usize * CONNECTION_BYTES > budget.pool_bytes() / 2
            && self.balance(budget).watch_room < budget.pool_bytes() as isize / 4
    }

    /// Whether the present tree, watches and connections would fit into `budget`.
    pub(crate) fn fits(&self, budget: MemoryBudget) -> bool {
        self.facts.pipeline.tree.get() < budget.tree_bytes() && self.balance(budget).watch_room > 0
    }

    pub(super) fn is_braking(&self) -> bool {
        self.facts.pipeline.is_braking.load(SeqCst)
    }

    fn shortfall(&self) -> Shortfall {
        let overdue = self.entries.iter().map(|entry| entry.overdue_after_ms.load(SeqCst));
        Shortfall {
            bytes: self.entries.iter().map(|entry| entry.wanted.load(SeqCst)).sum(),
            reply_bytes: self.entries.iter().map(|entry| entry.wanted_for_replies.load(SeqCst)).sum(),
            overdue_after_ms: overdue.filter(|ms| *ms > 0).min(),
        }
    }

    pub(super) fn balance(&self, budget: MemoryBudget) -> Balance {
        let facts = self.facts.read(budget);
        let (grant, charge) = (grant(&facts), facts.clients);
        let room = |granted: u64, bytes: usize| granted as isize - bytes as isize;
        let free = room(grant.buffers, charge.input + charge.output);
        let pool = grant.buffers.min(budget.pool_bytes() as u64);
        let watch_room = room(grant.watches, charge.watches);
        Balance {
            grant,
            free,
            reply_room: free.max(room(pool, charge.output)),
            overdraft: -room(grant.output, charge.output),
            watch_room,
            // The limit of the watches is half a pool beyond a full memory.
            blocks_growth: room(pool, charge.output) < 0 && watch_room < pool as isize,
            shortfall: self.shortfall(),
            is_braking: self.is_braking(),
        }
    }

    pub(super) fn report_shortfall(&self, core: usize, shortfall: Shortfall) {
        let entry = &self.entries[core];
        entry.wanted.store(shortfall.bytes, SeqCst);
        entry.wanted_for_replies.store(shortfall.reply_bytes, SeqCst);
        entry.overdue_after_ms.store(shortfall.overdue_after_ms.unwrap_or(0), SeqCst);
    }

    /// Lets other cores wake `core` when it has the largest holder.
    pub(crate) fn set_doorbell(&self, core: usize, doorbell: Doorbell) {
        self.entries[core].doorbell.get_or_init(|| doorbell);
    }

    pub(super) fn set_largest_holder(&self, core: usize, holding: Holding, bytes: usize) {
        self.entries[core].largest[holding as usize].store(bytes, SeqCst);
    }

    /// Whether a holder of this size has at least 7/8 of the server's largest. If not, wakes the core that
    /// has the largest.
    pub(super) fn is_largest_holder(&self, core: usize, holding: Holding, bytes: usize) -> bool {
        self.set_largest_holder(core, holding, bytes);
        let largest = |entry: &CoreEntry| entry.largest[holding as usize].load(SeqCst);
        let top = self.entries.iter().max_by_key(|entry| largest(entry)).expect("this core");
        if bytes >= largest(top) / 8 * 7 {
            return true;
        }
        top.is_review_requested.store(true, SeqCst);
        top.doorbell.get().inspect(|doorbell| doorbell.ring_always());
        false
    }

    /// Whether another core needs this one to close a connection. Clears the request.
    #[inline]
    pub(super) fn take_review_request(&self, core: usize) -> bool {
        let flag = &self.entries[core].is_review_requested;
        flag.load(SeqCst) && flag.swap(false, SeqCst)
    }
}
