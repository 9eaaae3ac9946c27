//! The memory ledger: the sums of all client cores, and how much the limit leaves for them (row R9).
//!
//! | part | holds | has in any case | may borrow | beyond that |
//! |---|---|---|---|---|
//! | the *pool* | requests, replies, socket buffers | 1/20 of the limit | free memory | connections wait |
//! | the *rest* | watches, idle connections | what the tree's share leaves | the tree's unused share | watches do not fit |
//!
//! The ledger works with estimates. Memory is borrowed only if the pipeline's gauge also shows it as free.

use crate::{clients::connection::CONNECTION_BYTES, metrics::MetricsRegistry, runtime::lanes::Doorbell};
use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst},
};
use zkfast_config::MemoryBudget;
use zkfast_mutation::client_core::Limit;

/// The memory of a server without znodes and clients: code, stacks, lanes, and the log's write buffers.
const BASE_BYTES: isize = 12 << 20;

/// The pool borrows until the estimate of the whole server reaches this percentage of the limit.
const BORROWED_PERCENT: isize = 80;

/// The same for the tree and the rest. Watches may go further than the tree, whose growth must not leave them
/// without room.
const TREE_PERCENT: isize = 83;
const WATCH_GAP_PERCENT: isize = 2;

/// A connection's first watches always fit. Closing it would free too little.
pub(crate) const FREE_WATCH_BYTES: usize = 4 << 10;

/// The memory of some connections, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Charge {
    /// Requests, also in the kernel's buffers. The server frees them by handling them.
    pub(crate) input: usize,
    /// Replies and events. Only their clients free them, by reading.
    pub(crate) output: usize,
    /// Watches, and the fixed cost of connections.
    pub(crate) rest: usize,
}

impl Charge {
    #[inline]
    pub(crate) const fn total(self) -> usize {
        self.input + self.output + self.rest
    }

    pub(crate) const fn plus(self, other: Self) -> Self {
        Self {
            input: self.input + other.input,
            output: self.output + other.output,
            rest: self.rest + other.rest,
        }
    }

    pub(crate) const fn minus(self, other: Self) -> Self {
        Self {
            input: self.input - other.input,
            output: self.output - other.output,
            rest: self.rest - other.rest,
        }
    }
}

/// The memory that waiting connections need, in bytes. Those whose clients have unread output do not count.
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

/// The numbers that one core reports.
#[derive(Debug, Default)]
#[repr(align(128))]
struct CoreEntry {
    input: AtomicUsize,
    output: AtomicUsize,
    rest: AtomicUsize,
    wanted: AtomicUsize,
    wanted_for_replies: AtomicUsize,
    /// 0 if no wait is overdue.
    overdue_after_ms: AtomicU64,
    /// For each [`Holding`]: the weight of the core's largest holder at the last review.
    largest: [AtomicUsize; 2],
    is_review_requested: AtomicBool,
    bell: OnceLock<Doorbell>,
}

/// The state of the ledger at one moment. All sizes are bytes, and a negative room is exceeded.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Balance {
    /// The pool with all that it may borrow now.
    pub(super) capacity: usize,
    /// The same by the estimates alone, which do not change with the load.
    pub(super) capacity_max: usize,
    /// The unused part of `capacity`.
    pub(super) free: isize,
    /// The room for replies. Input cannot take the pool from them, because it may be freed only after them.
    pub(super) reply_room: isize,
    /// By how much output that cannot wait, such as events, has outgrown the pool. Neither the tree's growth
    /// nor files on a tmpfs raise it.
    pub(super) overdraft: isize,
    /// Whether the pool has borrowed memory for lack of which writes are refused.
    pub(super) blocks_growth: bool,
    /// The memory that is left before writes are refused, with 2 % to spare.
    pub(super) growth_room: isize,
    /// The room for watches.
    pub(super) rest_room: isize,
    /// Whether the rest has no room for more connections. Watches cannot keep the first few hundred out.
    pub(super) is_crowded: bool,
    pub(super) shortfall: Shortfall,
    /// Whether writes may soon be slowed for a snapshot.
    pub(super) is_braking: bool,
    /// The part of the tree's share that the rest uses.
    lent: usize,
    /// The output from which `overdraft` counts.
    output_mark: usize,
}

/// The part of the ledger that all threads share.
#[derive(Debug)]
pub(crate) struct Ledger {
    pub(super) registry: Arc<MetricsRegistry>,
    entries: Box<[CoreEntry]>,
    output_mark: AtomicUsize,
    /// A new watch has not fitted, and no holder has made room yet.
    pub(super) has_unfit_watch: AtomicBool,
}

impl Ledger {
    pub(crate) fn new(registry: Arc<MetricsRegistry>) -> Self {
        let entries = registry.cores().iter().map(|_| CoreEntry::default()).collect();
        Self { registry, entries, output_mark: 0.into(), has_unfit_watch: false.into() }
    }

    /// The number of client cores, plus one for the accept thread.
    pub(super) fn core_count(&self) -> usize {
        self.entries.len()
    }

    /// Whether the watches and connections leave no room for more connections.
    pub(crate) fn is_crowded(&self, budget: MemoryBudget) -> bool {
        self.balance(budget).is_crowded
    }

    /// Whether the present watches and connections would fit into `budget`.
    pub(crate) fn fits(&self, budget: MemoryBudget) -> bool {
        self.balance(budget).rest_room > 0
    }

    pub(super) fn is_braking(&self) -> bool {
        self.registry.pipeline().memory.braking.get() != 0
    }

    /// While watches must make room for the tree: when the pipeline last found that. Otherwise 0.
    pub(super) fn sheds_watches_ms(&self) -> u64 {
        self.registry.pipeline().memory.sheds_watches_ms.get()
    }

    fn connection_bytes(&self) -> usize {
        self.registry.cores().iter().map(|core| core.connections.get() as usize * CONNECTION_BYTES).sum()
    }

    fn sum(&self, number: impl Fn(&CoreEntry) -> &AtomicUsize) -> usize {
        self.entries.iter().map(|entry| number(entry).load(SeqCst)).sum()
    }

    fn charge(&self) -> Charge {
        let (input, output) = (self.sum(|entry| &entry.input), self.sum(|entry| &entry.output));
        Charge { input, output, rest: self.sum(|entry| &entry.rest) }
    }

    fn shortfall(&self) -> Shortfall {
        let overdue = self.entries.iter().map(|entry| entry.overdue_after_ms.load(SeqCst));
        Shortfall {
            bytes: self.sum(|entry| &entry.wanted),
            reply_bytes: self.sum(|entry| &entry.wanted_for_replies),
            overdue_after_ms: overdue.filter(|ms| *ms > 0).min(),
        }
    }

    pub(super) fn balance(&self, budget: MemoryBudget) -> Balance {
        let budget = MemoryBudget::of(budget.limit_bytes().unwrap_or(1 << 50));
        let (memory, charge) = (&self.registry.pipeline().memory, self.charge());
        let (output, rest) = (charge.output as isize, charge.rest as isize);
        let buffers = charge.input as isize + output;

        // By the estimates.
        let percent = budget.limit_bytes().unwrap_or(0) as isize / 100;
        let fixed = BASE_BYTES + (MemoryBudget::CORE_BYTES * self.entries.len().saturating_sub(2)) as isize;
        let share = budget.tree_bytes() as isize;
        let tree = share.min(memory.tree_bytes.get() as isize);
        let estimated = BORROWED_PERCENT * percent - fixed - tree - rest;

        // By the gauge.
        let uncharged = memory.uncharged_bytes.get() as isize;
        let measured = budget.resident_full_bytes() as isize - uncharged - rest;
        let committed = uncharged + rest + buffers.max(budget.pool_bytes() as isize);
        let left = budget.resident_critical_bytes() as isize - committed;

        let at_least_pool =
            |bytes: isize| Limit::ClientMemoryBytes.of(budget.pool_bytes().max(bytes.max(0) as usize));
        let pool = at_least_pool(0) as isize;
        let capacity = at_least_pool(estimated.min(measured - memory.tmpfs_bytes.get() as isize));
        let free = capacity as isize - buffers;
        let own_free = at_least_pool(estimated.min(measured)) as isize - buffers;
        let output_mark = match own_free {
            0.. => output + own_free,
            _ => output.min(self.output_mark.load(SeqCst) as isize),
        };

        let gap = WATCH_GAP_PERCENT * percent;
        let own_rest = (TREE_PERCENT * percent - fixed - share).max(gap);
        let rest_room = (own_rest + share - tree - rest).min(left).max(-rest) + gap;
        Balance {
            capacity,
            capacity_max: at_least_pool(estimated),
            free,
            reply_room: free.max(pool - output),
            overdraft: output - output_mark.max(pool),
            blocks_growth: left < gap && output > pool,
            growth_room: left - gap,
            rest_room,
            is_crowded: rest_room < gap / 2 && self.connection_bytes() > budget.pool_bytes() / 2,
            shortfall: self.shortfall(),
            is_braking: self.is_braking(),
            lent: (rest - own_rest).max(0) as usize,
            output_mark: output_mark as usize,
        }
    }

    /// Writes before it reads, so that two cores cannot both take the last free memory.
    pub(super) fn report(&self, core: usize, charge: Charge, budget: MemoryBudget) -> Balance {
        let entry = &self.entries[core];
        entry.input.store(charge.input, SeqCst);
        entry.output.store(charge.output, SeqCst);
        entry.rest.store(charge.rest, SeqCst);
        let balance = self.balance(budget);
        self.output_mark.store(balance.output_mark, SeqCst);

        let (cores, memory) = (self.registry.cores(), &self.registry.pipeline().memory);
        cores[core].charged_bytes.set(charge.total() as u64);
        let in_process =
            cores.iter().map(|one| one.charged_bytes.get().saturating_sub(one.socket_memory_bytes.get()));
        memory.client_bytes.set(in_process.sum());
        memory.socket_bytes.set(cores.iter().map(|one| one.socket_memory_bytes.get()).sum());
        memory.buffer_bytes.set((balance.capacity as isize - balance.free) as u64);
        memory.lent_bytes.set(balance.lent as u64);
        balance
    }

    pub(super) fn report_shortfall(&self, core: usize, shortfall: Shortfall) {
        let entry = &self.entries[core];
        entry.wanted.store(shortfall.bytes, SeqCst);
        entry.wanted_for_replies.store(shortfall.reply_bytes, SeqCst);
        entry.overdue_after_ms.store(shortfall.overdue_after_ms.unwrap_or(0), SeqCst);
    }

    pub(super) fn set_bell(&self, core: usize, bell: Doorbell) {
        self.entries[core].bell.get_or_init(|| bell);
    }

    pub(super) fn set_largest(&self, core: usize, holding: Holding, weight: usize) {
        self.entries[core].largest[holding as usize].store(weight, SeqCst);
    }

    /// Whether a holder of this weight is about the largest of the server. If not, wakes the core that has
    /// the largest.
    pub(super) fn is_largest(&self, core: usize, holding: Holding, weight: usize) -> bool {
        self.set_largest(core, holding, weight);
        let largest = |entry: &CoreEntry| entry.largest[holding as usize].load(SeqCst);
        let top = self.entries.iter().max_by_key(|entry| largest(entry)).expect("this core");
        if weight >= largest(top) / 8 * 7 {
            return true;
        }
        top.is_review_requested.store(true, SeqCst);
        top.bell.get().inspect(|bell| bell.ring_always());
        false
    }

    /// Whether another core needs this one to close a connection. Clears the request.
    #[inline]
    pub(super) fn take_review_request(&self, core: usize) -> bool {
        let flag = &self.entries[core].is_review_requested;
        flag.load(SeqCst) && flag.swap(false, SeqCst)
    }
}
