//! The memory ledger: one sum for the whole server, to which each client core reports its connections' memory (row R9).
//!
//! in use = [`BASE_BYTES`] + [`CORE_BYTES`] for each further core + the tree + the charges of all cores
//!
//! | in use | state | effect |
//! |---|---|---|
//! | below 80 % of the limit | free | only backpressure within each connection |
//! | above 80 % | low | large requests and replies wait, and few new connections are accepted |
//! | above 85 % | exhausted | `eviction` closes the largest holders |
//!
//! The remaining 15 % are for replication, old versions, fragmentation, and growth between two measurements.
//! Where that is not enough, the measured size of the process counts instead: memory is low above 90 %, and
//! exhausted above 92 %. By then the pipeline has taken the earlier steps of its ladder
//! (`pipeline/memory/ladder.rs`).

use crate::{
    clients::{
        connection::Connection,
        flow::{bounds, wait::Wait},
    },
    metrics::MetricsRegistry,
    runtime::{clock::Clock, lanes::Doorbell, memory::is_left_to_host},
};
use std::{
    cell::Cell,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst},
    },
};
use zkfast_config::{MemoryBudget, limits};
use zkfast_mutation::client_core::Limit;

/// The memory of a server without znodes and clients: code, stacks, lanes, and the log's write buffers.
const BASE_BYTES: usize = 12 << 20;

/// The memory of each client core after the first: 2 MiB when idle, mostly lanes, and its buffers for reading and sending.
const CORE_BYTES: usize = 5 << 19;

/// A core reports its charge when that has changed by 64 KiB, so short requests access no shared counter.
#[inline(always)]
fn chunk_bytes() -> usize {
    4 * bounds::large_message_bytes()
}

/// The numbers that one core reports, in bytes.
#[derive(Debug, Default)]
#[repr(align(128))]
struct CoreEntry {
    charged: AtomicUsize,
    /// Needed by requests that have waited for too long.
    overdue: AtomicUsize,
    /// Held by the core's largest connection at the last review.
    largest: AtomicUsize,
    is_review_requested: AtomicBool,
    bell: OnceLock<Doorbell>,
}

/// The pipeline's last measurement of the process, in bytes.
#[derive(Debug, Default)]
struct LastMeasurement {
    process: AtomicU64,
    /// The part of the charges that was in the process then.
    charged: AtomicUsize,
    /// The rest of the process.
    uncharged: AtomicUsize,
}

/// The part of the ledger that all threads share.
#[derive(Debug)]
pub(crate) struct Ledger {
    registry: Arc<MetricsRegistry>,
    entries: Box<[CoreEntry]>,
    measurement: LastMeasurement,
}

/// 5 % of the limit: the distance from low to exhausted.
fn margin_bytes(budget: MemoryBudget) -> usize {
    budget.limit_bytes().map_or(usize::MAX / 4, |bytes| bytes as usize) / 20
}

impl Ledger {
    pub(crate) fn new(registry: Arc<MetricsRegistry>) -> Self {
        let entries = registry.cores().iter().map(|_| CoreEntry::default()).collect();
        Self { registry, entries, measurement: LastMeasurement::default() }
    }

    /// The bytes that all connections together can hold before memory is low.
    fn capacity_bytes(&self, budget: MemoryBudget) -> usize {
        let (memory, margin) = (&self.registry.pipeline().memory, margin_bytes(budget));
        // Closing every client would not help a tree that has passed its share.
        let stored = memory.tree_bytes.get().min(budget.tree_bytes());
        // The last entry belongs to the accept thread.
        let fixed = BASE_BYTES + CORE_BYTES * self.entries.len().saturating_sub(2);
        Limit::ClientMemoryBytes.of((16 * margin).saturating_sub(fixed + stored as usize).max(margin))
    }

    /// The bytes that are left before memory is low. Negative while it is low.
    pub(crate) fn free_bytes(&self, budget: MemoryBudget) -> isize {
        self.headroom(budget).0
    }

    /// The part of `free` bytes that a few connections may take for themselves. The rest is left for the
    /// others.
    fn spare_bytes(&self, budget: MemoryBudget, free: isize) -> usize {
        (free.max(0) as usize).saturating_sub(self.capacity_bytes(budget) / 4)
    }

    /// The bytes that are left before memory is low, and before it is exhausted.
    fn headroom(&self, budget: MemoryBudget) -> (isize, isize) {
        let charged: usize = self.entries.iter().map(|entry| entry.charged.load(SeqCst)).sum();
        let (margin, capacity) = (margin_bytes(budget), self.capacity_bytes(budget));
        let uncharged = self.uncharged_bytes(charged);
        // Closing connections that hold less than this together would not help, and the largest request must
        // fit.
        let least = (margin / 4).max(2 * limits::FRAME_BYTES_DEFAULT as usize);
        let low = (18 * margin).saturating_sub(uncharged).max(least).min(capacity);
        let exhausted = (budget.resident_critical_bytes() as usize)
            .saturating_sub(uncharged)
            .max(least + margin / 4)
            .min(capacity + margin);
        (low as isize - charged as isize, exhausted as isize - charged as isize)
    }

    /// The memory of the process that no connection is charged for. The first caller after a measurement
    /// computes it.
    fn uncharged_bytes(&self, charged: usize) -> usize {
        let (last, process) = (&self.measurement, self.registry.pipeline().memory.used_bytes.get());
        // In a host program, the size of the process is not the server's.
        if last.process.load(SeqCst) != process && !is_left_to_host() {
            last.process.store(process, SeqCst);
            let in_sockets: u64 =
                self.registry.cores().iter().map(|core| core.socket_memory_bytes.get()).sum();
            let in_process = charged.saturating_sub(in_sockets as usize);
            // Memory that was freed since the measurement before may not be back with the kernel yet.
            // Counting it as uncharged would close one connection after another.
            let charged = in_process.max(last.charged.swap(in_process, SeqCst));
            last.uncharged.store((process as usize).saturating_sub(charged), SeqCst);
        }
        last.uncharged.load(SeqCst)
    }
}

/// The bytes that the waiting requests of one core need.
#[derive(Clone, Copy, Default)]
struct Shortfall {
    all: usize,
    overdue: usize,
}

/// One core's access to the ledger. All sizes are bytes.
pub(crate) struct MemoryAccount {
    ledger: Arc<Ledger>,
    core: usize,
    budget: MemoryBudget,
    clock: Clock,
    charged: Cell<usize>,
    reported: Cell<usize>,
    /// The ledger's headroom at the last report, and the overdue bytes of all cores.
    free: Cell<isize>,
    left: Cell<isize>,
    overdue: Cell<usize>,
    shortfall: Cell<Shortfall>,
    /// Traffic and growth that are allowed before the next review. Any byte that is sent or received may stay in a buffer.
    credit: Cell<isize>,
    pause: Cell<usize>,
    /// The free bytes beyond 25 % of the capacity, at the last report.
    spare: Cell<usize>,
    /// The number of this core's connections at the last review.
    connections: Cell<usize>,
    narrows_sockets: Cell<bool>,
    next_warning_ms: Cell<u64>,
}

impl MemoryAccount {
    pub(crate) fn new(ledger: Arc<Ledger>, core: u16, budget: MemoryBudget, clock: Clock) -> Self {
        let (free, left) = ledger.headroom(budget);
        let spare = ledger.spare_bytes(budget, free);
        Self {
            free: free.into(),
            left: left.into(),
            ledger,
            core: core.into(),
            budget,
            clock,
            charged: 0.into(),
            reported: 0.into(),
            overdue: 0.into(),
            shortfall: Cell::default(),
            credit: 0.into(),
            connections: 0.into(),
            next_warning_ms: 0.into(),
            narrows_sockets: false.into(),
            pause: bounds::unread_reply_bytes().into(),
            spare: spare.into(),
        }
    }

    pub(crate) fn set_budget(&mut self, budget: MemoryBudget) {
        self.budget = budget;
        self.report();
    }

    fn entry(&self) -> &CoreEntry {
        &self.ledger.entries[self.core]
    }

    /// Lets other cores wake this one when it has the largest holder.
    pub(crate) fn set_bell(&self, bell: Doorbell) {
        self.entry().bell.get_or_init(|| bell);
    }

    pub(crate) fn is_low(&self) -> bool {
        self.free.get() < 0
    }

    /// Whether the kernel's buffers must stay small. They grow by themselves, so this begins before memory is low.
    pub(crate) fn narrows_sockets(&self) -> bool {
        self.narrows_sockets.get()
    }

    /// Records this core's bytes in sockets and requests. Sockets are narrowed if twice as many more would not fit.
    pub(crate) fn note_in_transit(&self, bytes: usize) {
        self.narrows_sockets.set((2 * bytes * self.ledger.entries.len()) as isize > self.free.get());
    }

    pub(crate) fn note_connections(&self, count: usize) {
        self.connections.set(count);
    }

    /// The free memory that connections may take beyond their equal shares.
    pub(crate) fn spare_bytes(&self) -> usize {
        self.spare.get()
    }

    /// The most replies that a connection may have unread or reserved when a write passes its reads. An equal
    /// share alone would let many idle connections take group commit from a busy one.
    pub(crate) fn reserved_bytes_max(&self) -> usize {
        (self.spare.get() / 16).max(self.pause.get()).min(bounds::reserved_bytes())
    }

    /// The unsent output at which a connection's requests wait, and up to which it gets its own copy of a value or list. All
    /// connections may read at once, so this is an equal share of at most 25 % of the free memory.
    pub(crate) fn pause_bytes(&self) -> usize {
        self.pause.get()
    }

    pub(crate) fn margin_bytes(&self) -> usize {
        margin_bytes(self.budget)
    }

    pub(crate) fn capacity_bytes(&self) -> usize {
        self.ledger.capacity_bytes(self.budget)
    }

    /// The bytes that are left before memory is exhausted. Negative while it is exhausted.
    pub(crate) fn left_bytes(&self) -> isize {
        self.left.get()
    }

    /// The memory for a listing of watches or ephemerals. A short one always fits.
    pub(crate) fn listing_bytes_max(&self) -> isize {
        self.left_bytes().max(self.margin_bytes() as isize / 2)
    }

    /// Sets the measured size of the process.
    #[cfg(test)]
    pub(crate) fn set_used_bytes(&self, bytes: u64) {
        self.ledger.registry.pipeline().memory.used_bytes.set(bytes);
    }

    /// Whether memory is exhausted by more than the margin, which is 90 % of the limit.
    pub(crate) fn is_overdrawn(&self) -> bool {
        self.left_bytes() < -(self.margin_bytes() as isize)
    }

    /// The charge for one value, list or listing. An operator must be able to list the znodes that fill the tree, so a reply that
    /// can never fit is charged less. Only one such reply fits at a time.
    pub(crate) fn reply_charge(&self, bytes: usize) -> usize {
        if bytes < bounds::gather_bytes() { bytes } else { bytes.min(self.capacity_bytes() / 4 * 3) }
    }

    /// Whether a reply that is [charged less](Self::reply_charge) than its size fits into the process at all.
    pub(crate) fn has_room_for(&self, bytes: usize) -> bool {
        let process = self.ledger.registry.pipeline().memory.used_bytes.get().saturating_add(bytes as u64);
        is_left_to_host() || process as usize <= 19 * self.margin_bytes()
    }

    /// Whether a list of children fits however wrong its estimate is. Its names are a part of the tree, and a
    /// buffer that grows holds them twice.
    pub(crate) fn has_room_for_any_list(&self) -> bool {
        self.has_room_for(2 * self.ledger.registry.pipeline().memory.tree_bytes.get() as usize)
    }

    /// Sets the core's whole charge.
    #[inline]
    pub(crate) fn set_charge(&self, bytes: usize) {
        self.charged.set(bytes);
        if bytes.abs_diff(self.reported.get()) >= chunk_bytes() {
            self.report();
        }
    }

    /// Writes before it reads, so that two cores cannot both take the last free memory.
    #[cold]
    pub(crate) fn report(&self) {
        let charged = self.charged.get();
        self.entry().charged.store(charged, SeqCst);
        self.ledger.registry.cores()[self.core].charged_bytes.set(charged as u64);
        // Other cores can reuse freed memory only after a review has returned it to the kernel.
        self.note_traffic(charged.abs_diff(self.reported.replace(charged)));
        let (free, left) = self.ledger.headroom(self.budget);
        self.free.set(free);
        self.left.set(left);
        self.overdue
            .set(self.ledger.entries.iter().map(|entry| entry.overdue.load(SeqCst)).max().unwrap_or(0));
        let connections = self.connections.get().max(1) * self.ledger.entries.len();
        let share = self.free.get().max(0) as usize / 4 / connections;
        self.pause.set(share.max(bounds::large_message_bytes()).min(bounds::unread_reply_bytes()));
        self.spare.set(self.ledger.spare_bytes(self.budget, free));
        self.credit.set(self.credit.get().min(if self.left_bytes() < 0 { 0 } else { self.full_credit() }));
    }

    /// All cores together may use 25 % of the memory that is left before they measure again.
    fn full_credit(&self) -> isize {
        (self.left_bytes() / 4 / self.ledger.entries.len() as isize).max(limits::SEND_BYTES_PER_TURN as isize)
    }

    /// Charges `bytes` for the connection's next reply. If they do not fit, records that the connection needs
    /// them.
    #[cold]
    pub(crate) fn reserve_reply(&self, connection: &mut Connection, bytes: usize) -> Result<(), Wait> {
        let floor = self.reply_floor_bytes(connection, bytes);
        self.reserve(connection, bytes, floor).then_some(()).ok_or(Wait::ReplyMemory)
    }

    /// As [`Self::reserve_reply`], for input.
    #[cold]
    pub(crate) fn reserve_input(&self, connection: &mut Connection, bytes: usize) -> Result<(), Wait> {
        let floor = self.floor_bytes(connection, bytes);
        self.reserve(connection, bytes, floor).then_some(()).ok_or(Wait::RequestMemory)
    }

    /// As [`Self::reserve_input`], for a request. Many large ones leave room for the memory that they cause
    /// before it is measured: the kernel's buffers, the copies on the way to the log, and old versions.
    pub(crate) fn reserve_frame(
        &self,
        connection: &mut Connection,
        bytes: usize,
        accepted: usize,
    ) -> Result<(), Wait> {
        let copies = 3 * self.budget.in_flight_bytes() + self.budget.old_version_bytes();
        let room = accepted.min(2 * self.margin_bytes() + copies);
        if self.free.get() < room as isize && self.overdue_bytes(connection) == 0 {
            self.note_waiting(connection, bytes);
            return Err(Wait::RequestMemory);
        }
        self.reserve_input(connection, bytes)
    }

    /// A short message always fits.
    fn reserve(&self, connection: &mut Connection, bytes: usize, floor: isize) -> bool {
        let fits = bytes < bounds::large_message_bytes() || self.charge(connection, bytes, floor);
        if !fits {
            self.note_waiting(connection, bytes);
        }
        fits
    }

    /// Raises the charge for one reply from `held` to `bytes`, if that fits.
    pub(crate) fn extend_reply(&self, connection: &Connection, held: usize, bytes: usize) -> bool {
        self.charge(connection, bytes - held, self.reply_floor_bytes(connection, bytes))
    }

    /// Charges `more` bytes, if that leaves `floor` bytes free. The charge lasts until [`Self::set_charge`].
    fn charge(&self, connection: &Connection, more: usize, floor: isize) -> bool {
        let before = self.charged.get();
        let may_fit = || self.free.get() - more as isize >= floor;
        // Retries use the report of `begin_retries`.
        if (more >= chunk_bytes() || !may_fit()) && connection.hold.wanted_bytes() == 0 {
            self.report();
        }
        // Other cores would take a charge that cannot fit for exhaustion.
        if !may_fit() {
            return false;
        }
        self.set_charge(before + more);
        let fits = self.free.get() >= floor;
        if !fits {
            self.set_charge(before);
        }
        fits
    }

    /// As [`Self::floor_bytes`]. A read that a write has passed cannot wait (S18), so it may overdraw the
    /// memory. The next review then closes the largest holder, which may be another connection.
    fn reply_floor_bytes(&self, connection: &Connection, bytes: usize) -> isize {
        match connection.outstanding.has_write() {
            true => -2 * self.margin_bytes() as isize,
            false => self.floor_bytes(connection, bytes),
        }
    }

    /// The free bytes that a message of `bytes` must leave. A lower floor is a higher priority.
    fn floor_bytes(&self, connection: &Connection, bytes: usize) -> isize {
        let margin = self.margin_bytes() as isize;
        if connection.output.is_empty()
            && (bytes < bounds::gather_bytes() || connection.hold.early_bytes() > 0)
        {
            // A socket usually takes a short reply at once. Early input is freed only when its connection
            // goes on.
            -margin / 2
        } else if self.overdue_bytes(connection) > 0 {
            0
        } else {
            // The requests that already wait come first.
            self.overdue.get() as isize + margin.min(self.shortfall.get().all as isize)
        }
    }

    /// Records that the connection needs `bytes`. The wait counts only once its client has read all earlier output.
    pub(crate) fn note_waiting(&self, connection: &mut Connection, bytes: usize) {
        self.warn();
        let is_blameless = connection.output.is_empty() && connection.timeout_ms > 0;
        let due_ms = self.clock.now_ms() + u64::from(connection.timeout_ms.unsigned_abs()) / 3;
        connection.hold.want_memory(bytes, is_blameless.then_some(due_ms));
        let (Shortfall { all, overdue }, own) = (self.shortfall.get(), self.overdue_bytes(connection));
        // One sweep frees a margin's worth, or enough for the largest request.
        let overdue = (overdue + own).min(self.margin_bytes().max(overdue).max(own));
        self.shortfall.set(Shortfall { all: all + if is_blameless { bytes } else { 0 }, overdue });
    }

    /// The bytes for which the connection has waited for 1/3 of its session timeout. Clients disconnect after 2/3.
    pub(crate) fn overdue_bytes(&self, connection: &Connection) -> usize {
        connection.hold.overdue_bytes(|| self.clock.now_ms())
    }

    pub(crate) fn has_waiters(&self) -> bool {
        self.shortfall.get().all > 0
    }

    /// Call before the waiting connections are retried. The connections that still wait are recorded again.
    pub(crate) fn begin_retries(&self) {
        if self.shortfall.take().all > 0 || self.is_low() {
            self.report();
        }
    }

    /// Call after the waiting connections were retried.
    pub(crate) fn end_retries(&self) {
        let overdue = self.shortfall.get().overdue;
        if self.entry().overdue.load(SeqCst) != overdue {
            self.entry().overdue.store(overdue, SeqCst);
            self.report();
        }
    }

    /// Counts bytes that may have changed the size of a buffer that only a review measures.
    #[inline]
    pub(crate) fn note_traffic(&self, bytes: usize) {
        self.credit.set(self.credit.get() - bytes as isize);
    }

    #[inline]
    pub(crate) fn is_review_due(&self) -> bool {
        self.credit.get() <= 0
    }

    pub(crate) fn request_review(&self) {
        self.credit.set(0);
    }

    /// Whether another core needs this one to close a connection. Clears the request.
    #[inline]
    pub(crate) fn take_review_request(&self) -> bool {
        let flag = &self.entry().is_review_requested;
        flag.load(SeqCst) && flag.swap(false, SeqCst)
    }

    /// Whether a connection must be closed. Overdue requests count only at a sweep, so that the clients that were served after the
    /// last sweep have had time to read.
    pub(crate) fn must_evict(&self, is_sweep: bool) -> bool {
        let overdue = self.overdue.get() as isize;
        self.left_bytes() < 0 || is_sweep && overdue > 0 && self.free.get() < overdue
    }

    /// Whether a holder of `bytes` is about the largest of the server. If not, wakes the core that has the largest.
    pub(crate) fn is_largest(&self, bytes: usize) -> bool {
        self.entry().largest.store(bytes, SeqCst);
        let top =
            self.ledger.entries.iter().max_by_key(|entry| entry.largest.load(SeqCst)).expect("this core");
        // That core may not be running.
        let is_urgent = self.is_overdrawn() && bytes > self.margin_bytes();
        if is_urgent || bytes >= top.largest.load(SeqCst) / 8 * 7 {
            return true;
        }
        top.is_review_requested.store(true, SeqCst);
        top.bell.get().inspect(|bell| bell.ring_always());
        false
    }

    /// Whether a connection counts as more than all can hold, which only a stalled or closing one can.
    pub(crate) fn has_stalled_holder(&self) -> bool {
        self.ledger
            .entries
            .iter()
            .any(|entry| entry.largest.load(SeqCst) > self.capacity_bytes() + self.margin_bytes())
    }

    /// Ends a review, after which the core's largest connection holds `largest_bytes`.
    pub(crate) fn end_review(&self, largest_bytes: usize) {
        self.entry().largest.store(largest_bytes, SeqCst);
        self.credit.set(self.full_credit());
        if self.is_low() {
            self.warn();
        }
    }

    fn warn(&self) {
        if self.clock.now_ms() >= self.next_warning_ms.get() {
            self.next_warning_ms.set(self.clock.now_ms() + 60_000);
            log::warn!(
                "Delaying large requests and replies: the server is short of memory. No data is lost. Look for clients that leak \
                 watches or read slowly, or raise memoryLimit."
            );
        }
    }
}
