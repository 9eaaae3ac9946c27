//! Keeps a client core's watch table consistent with the tree's interest masks and the watch count metric.
//!
//! The *interest masks* tell the pipeline which cores watch a path. The registry also limits the *work* of
//! each turn, in units of one fired or removed watch.

use super::{
    Interests, Modes, WatchTable,
    audience::{EventAudience, Recipients},
};
use crate::{
    clients::{
        connection::Connection,
        context::{CoreContext, reporting::log_throttle::LogThrottle},
        flow::bounds,
    },
    metrics::{
        CoreCounters,
        limited::Limited,
        watch_list::{WatchCounts, WatchPiece},
    },
    runtime::reply_address::ConnectionId,
};
use std::{collections::VecDeque, num::NonZeroU32, ops::Range, sync::Arc};
use zkfast_tree::{Change, Reader};
use zkfast_wire::{ErrorCode, EventKind, SessionId, Zxid, watch};

/// Bytes of events after which a run ends.
const RUN_BYTES: usize = 16 << 10;

/// Bytes of a listing that are copied in one turn, if its paths are long.
const PIECE_BYTES: usize = 1 << 20;

/// The table shrinks when it has more unused memory than this, even without a memory limit.
const VACANT_BYTES_MAX: usize = 1 << 20;

/// Writing an event to so many connections costs as much as removing one watch.
const WATCHERS_PER_WORK: usize = 16;

/// The same for skipping so many connections that are behind. Each may cause a CPU cache miss.
const SKIPS_PER_WORK: usize = 4;

/// Consecutive events that go to the same connections, and are written to each in one step.
#[derive(Debug, Default)]
pub(crate) struct EventRun {
    /// The slots of those connections. Empty if there is no run.
    pub(crate) watchers: Vec<u32>,
    pub(crate) encoded: Vec<u8>,
    /// The number of events of each kind, in the order of their numbers on the wire, 1 to 4: created,
    /// deleted, data changed, children changed.
    pub(crate) counts: [u64; 4],
}

/// Owns the core's [`WatchTable`].
#[derive(Debug)]
pub(crate) struct WatchRegistry {
    core: u32,
    counters: Arc<CoreCounters>,
    table: WatchTable,
    bytes: usize,
    /// The value of `bytes` at the last [`Self::take_freed_bytes`].
    bytes_at_last_take: usize,
    /// The most `bytes` from which [`Self::continue_freeing`] has started since then.
    bytes_before_freeing: usize,
    /// `maxSessionWatches`.
    per_session: usize,
    refusal_warnings: LogThrottle,
    /// The slots of the connections that watch for the last event.
    watchers: Vec<u32>,
    run: EventRun,
    pub(crate) audience: EventAudience,
    /// Set when an event skips a connection that is behind. The caller clears it, and adds the event to the
    /// backlog.
    pub(crate) has_skipped_events: bool,
    /// The slots of closed connections that have watches left. They are not used again before those are gone.
    closing: VecDeque<u32>,
    is_shrinking: bool,
    /// The work of this turn, in watches. Events, removals and shrinking share [`bounds::watches_per_turn`].
    work: usize,
}

impl WatchRegistry {
    pub(crate) fn new(core: u16, counters: Arc<CoreCounters>, per_session: Option<NonZeroU32>) -> Self {
        Self {
            core: core.into(),
            counters,
            table: WatchTable::default(),
            bytes: 0,
            bytes_at_last_take: 0,
            bytes_before_freeing: 0,
            per_session: per_session.map_or(usize::MAX, |most| most.get() as usize),
            refusal_warnings: LogThrottle::default(),
            watchers: Vec::new(),
            run: EventRun::default(),
            audience: EventAudience::default(),
            has_skipped_events: false,
            closing: VecDeque::new(),
            is_shrinking: false,
            work: 0,
        }
    }

    /// Sets `maxSessionWatches`. Existing watches stay.
    pub(crate) fn set_limit(&mut self, per_session: Option<NonZeroU32>) {
        self.per_session = per_session.map_or(usize::MAX, |most| most.get() as usize);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    pub(crate) fn add(&mut self, reader: &Reader, id: ConnectionId, path: &str, modes: Modes) {
        self.table.add(id.slot, path, modes, &mut TreeInterests { reader, core: self.core });
        self.update_totals();
    }

    /// Whether `maxSessionWatches` allows the connection to watch `path`. If not, call
    /// [`Self::report_refusal`] instead of [`Self::add`].
    #[inline]
    pub(crate) fn allows(&self, id: ConnectionId, path: &str) -> bool {
        self.table.count_of(id.slot) < self.per_session || self.table.contains(id.slot, path, Modes::ALL)
    }

    /// Counts and logs a watch that is not allowed. Returns the code for the reply.
    pub(crate) fn report_refusal(&mut self, context: &CoreContext, connection: &Connection) -> ErrorCode {
        let client = self.counters.limited.add(Limited::WatchRefused, &connection.identities, 1);
        if self.refusal_warnings.allow(context.clock.now_ms()).is_some() {
            log::warn!(
                "Refusing new watches of {}, client {client}: it watches {} paths, and maxSessionWatches allows no more. Such \
                 requests fail with QuotaExceeded; its present watches stay. Check that client for a leak, or raise maxSessionWatches.",
                connection.name(),
                self.table.count_of(connection.id.slot)
            );
        }
        ErrorCode::QUOTA_EXCEEDED
    }

    pub(crate) fn table(&self) -> &WatchTable {
        &self.table
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Includes freed memory until the next review, which returns it to the kernel. Before that, no other
    /// core can use it.
    pub(crate) fn charged_bytes(&self) -> usize {
        self.bytes.max(self.bytes_before_freeing)
    }

    /// By how much the table has shrunk since the last call. That memory is not charged any more.
    pub(crate) fn take_freed_bytes(&mut self) -> usize {
        self.bytes_before_freeing = 0;
        std::mem::replace(&mut self.bytes_at_last_take, self.bytes).saturating_sub(self.bytes)
    }

    pub(crate) fn work_left(&self) -> usize {
        bounds::watches_per_turn().saturating_sub(self.work)
    }

    /// Gives the rest of this turn a budget of its own.
    pub(crate) fn set_work_left(&mut self, work: usize) {
        self.work = bounds::watches_per_turn() - work;
    }

    pub(crate) fn end_turn(&mut self) {
        self.work = 0;
        self.audience.lookups = 0;
    }

    fn has_backlog(&self) -> bool {
        self.audience.round > 0
    }

    /// Whether the backlog may have something for the connection.
    #[inline]
    pub(crate) fn is_behind(&mut self, id: ConnectionId) -> bool {
        self.has_backlog() && self.audience.is_behind(&self.table, id.slot)
    }

    /// Records the watched paths that an event in the backlog triggers.
    pub(crate) fn note_triggered(&mut self, path: &str, kind: EventKind) {
        self.work += 1;
        self.table.find_triggered(path, kind, |index, modes| self.audience.add_triggered(index, modes));
    }

    /// Begins to free the table's vacant memory, if that exceeds `spare_bytes`.
    pub(crate) fn compact(&mut self, spare_bytes: usize) {
        // Shrinking would move the very watches that a backlog is about to remove.
        let bytes_max = if self.has_backlog() { spare_bytes } else { spare_bytes.min(VACANT_BYTES_MAX) };
        self.is_shrinking |= self.table.vacant_bytes() > bytes_max;
    }

    /// Returns whether there was such a watch.
    pub(crate) fn remove(&mut self, reader: &Reader, id: ConnectionId, path: &str, modes: Modes) -> bool {
        let had = self.table.remove(id.slot, path, modes, &mut TreeInterests { reader, core: self.core });
        self.update_totals();
        had
    }

    /// Removes a connection's watches, or as many as fit into a turn. Returns whether those were all.
    pub(crate) fn remove_connection(&mut self, reader: &Reader, id: ConnectionId) -> bool {
        self.work +=
            self.table.remove_some(id.slot, self.work_left(), &mut TreeInterests { reader, core: self.core });
        self.update_totals();
        self.table.count_of(id.slot) == 0
    }

    /// As [`Self::remove_connection`], for a closed connection. [`Self::continue_freeing`] removes the rest.
    pub(crate) fn close(&mut self, reader: &Reader, id: ConnectionId) -> bool {
        let is_done = self.remove_connection(reader, id);
        if !is_done {
            self.closing.push_back(id.slot);
        }
        is_done
    }

    /// Whether [`Self::continue_freeing`] has work to do.
    pub(crate) fn is_freeing(&self) -> bool {
        !self.closing.is_empty() || self.is_shrinking
    }

    /// Uses the rest of the turn to remove the watches of closed connections, and then to shrink the table. `free` gets each slot that
    /// has no watches left. A listing refers to the table's indices, so shrinking waits for it.
    pub(crate) fn continue_freeing(&mut self, reader: &Reader, is_listing: bool, mut free: impl FnMut(u32)) {
        self.bytes_before_freeing = self.charged_bytes();
        // A stream of events must not keep memory from being freed.
        let mut left = self.work_left().max(bounds::watches_per_turn() / 4);
        while left > 0
            && let Some(slot) = self.closing.front().copied()
        {
            left -= self.table.remove_some(slot, left, &mut TreeInterests { reader, core: self.core });
            if self.table.count_of(slot) == 0 {
                self.closing.pop_front();
                free(slot);
            }
        }
        while left > 0 && self.is_shrinking && !is_listing {
            let work = self.table.shrink(|source, target| self.audience.move_path(source, target));
            (left, self.is_shrinking) = (left.saturating_sub(work), work > 0);
        }
        self.update_totals();
    }

    /// Removes all watches at once. Their interests end with the core's reader, which is replaced before the next watch is set.
    pub(crate) fn clear(&mut self) {
        self.table = WatchTable::default();
        self.update_totals();
    }

    /// Lists one turn's worth of watches for the `wch*` commands (W25), from the front of the path indices
    /// `left`. `session` maps a slot to its session.
    pub(crate) fn list_piece(
        &self,
        left: &mut Range<u32>,
        mut session: impl FnMut(u32) -> Option<SessionId>,
    ) -> WatchPiece {
        let mut piece = WatchPiece::default();
        for index in left.take(bounds::watches_per_turn()) {
            let (path, watchers) = self.table.watchers_at(index);
            let listed = watchers.filter(|(_, modes)| modes.any(Modes::DATA_TABLE));
            piece.push(path, listed.filter_map(|(slot, _)| session(slot)));
            if piece.bytes() >= PIECE_BYTES {
                break;
            }
        }
        piece
    }

    /// As [`Self::list_piece`], but only adds to `counts`.
    pub(crate) fn count_piece(
        &self,
        left: &mut Range<u32>,
        counts: &mut WatchCounts,
        mut session: impl FnMut(u32) -> Option<SessionId>,
    ) {
        let mut work = 0;
        while work < bounds::watches_per_turn()
            && let Some(index) = left.next()
        {
            let (path, watchers) = self.table.watchers_at(index);
            work += 1 + path.len() / 256;
            let listed = watchers.inspect(|_| work += 1).filter(|(_, modes)| modes.any(Modes::DATA_TABLE));
            counts.add(path, listed.filter_map(|(slot, _)| session(slot)));
        }
    }

    /// A quick test for one transaction: false if it surely triggers no watch. Returns true if the test would
    /// exceed this turn's budget of work.
    #[inline(always)]
    pub(crate) fn may_fire(&mut self, reader: &Reader, changes: &[Change]) -> bool {
        let work = self.work + changes.len();
        if work > bounds::watches_per_turn()
            || changes.iter().any(|change| reader.may_interest(change, self.core))
        {
            return true;
        }
        self.work = work;
        false
    }

    /// Triggers the watches for one event. Returns whether there are any.
    pub(crate) fn fire(
        &mut self,
        reader: &Reader,
        path: &str,
        kind: EventKind,
        recipients: Recipients,
    ) -> bool {
        self.watchers.clear();
        let before = self.table.len();
        let interests = &mut TreeInterests { reader, core: self.core };
        if self.has_backlog() {
            self.fire_for(interests, path, kind, recipients);
        } else {
            self.table.fire(path, kind, interests, &mut self.watchers);
        }
        self.work += 1 + before - self.table.len() + self.watchers.len() / WATCHERS_PER_WORK;
        !self.watchers.is_empty()
    }

    #[inline(never)]
    fn fire_for(
        &mut self,
        interests: &mut TreeInterests<'_>,
        path: &str,
        kind: EventKind,
        recipients: Recipients,
    ) {
        let mut skipped = 0;
        self.table.fire_for(path, kind, interests, &mut self.watchers, |table, slot| {
            let is_included = self.audience.includes(table, slot, recipients);
            skipped += usize::from(!is_included);
            is_included
        });
        self.work += skipped / SKIPS_PER_WORK;
        self.has_skipped_events |= skipped > 0 && matches!(recipients, Recipients::Current);
    }

    /// Whether the event of the last [`Self::fire`] has the same watchers as the present run.
    pub(crate) fn has_watchers_of_run(&self) -> bool {
        self.run.watchers == self.watchers
    }

    /// Begins a run for the watchers of the last [`Self::fire`]. The previous run must have ended.
    pub(crate) fn begin_run(&mut self) {
        std::mem::swap(&mut self.run.watchers, &mut self.watchers);
    }

    /// Whether there is a run that takes more events.
    pub(crate) fn has_open_run(&self) -> bool {
        (1..RUN_BYTES).contains(&self.run.encoded.len())
    }

    pub(crate) fn add_to_run(&mut self, path: &str, kind: EventKind, zxid: Zxid) {
        self.work += 1;
        watch::put_notification(&mut self.run.encoded, zxid, kind, path);
        self.run.counts[kind as usize - 1] += 1;
    }

    /// Ends the run, if there is one, after `deliver` has seen it.
    pub(crate) fn end_run(&mut self, deliver: impl FnOnce(&EventRun)) {
        if !self.run.watchers.is_empty() {
            deliver(&self.run);
            self.run.watchers.clear();
            self.run.encoded.clear();
            self.run.counts = [0; 4];
            self.update_totals();
        }
    }

    fn update_totals(&mut self) {
        self.bytes = self.table.bytes() + self.table.vacant_bytes();
        self.counters.watches.set(self.table.apache_count() as u64);
    }
}

/// Registers a core's watched paths in the tree's interest masks.
struct TreeInterests<'a> {
    reader: &'a Reader,
    core: u32,
}

impl Interests for TreeInterests<'_> {
    fn watch(&mut self, path: &str, recursive: bool) {
        if recursive {
            self.reader.set_recursive_interest(path, self.core);
        } else {
            self.reader.set_interest(path, self.core);
        }
    }

    fn unwatch(&mut self, path: &str, recursive: bool) {
        if recursive {
            self.reader.clear_recursive_interest(path, self.core);
        } else {
            self.reader.clear_interest(path, self.core);
        }
    }
}
