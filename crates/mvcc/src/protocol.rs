//! The reader protocol: how the writer learns which memory the readers can still reach.
//!
//! A reader publishes two numbers, and only at a *quiescent point*, where it holds no reference into the store:
//! * its **view**: it will never read at an earlier one. A *pinned* reader, such as a snapshot, stays at exactly its view;
//! * the **epoch** that it saw: it cannot reach a record that was unlinked in an earlier epoch.
//!
//! An *idle* reader holds no references, so a snapshot that waits for a hung disk does not delay the freeing of unlinked
//! records. The writer can *evict* an idle reader. Its view then retains nothing, and it can never be activated again.
//!
//! The writer counts the bytes that it keeps for each pinned reader, and can *cancel* a reader that costs too much.
//!
//! `tests/loom` compiles this file with loom's atomics, so it must import nothing else from the crate.

use crate::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering, fence};
use std::sync::Arc;

/// A marker in `ReaderCell::epoch`: the reader is idle.
const IDLE: u64 = u64::MAX - 1;
/// A marker in `ReaderCell::epoch`: the reader is evicted.
const EVICTED: u64 = u64::MAX;

/// The state that one reader publishes. It has its own pair of cache lines, because its core writes it once a turn.
#[repr(align(128))]
pub(crate) struct ReaderCell {
    view: AtomicI64,
    epoch: AtomicU64,
    is_dropped: AtomicBool,
    pub(crate) is_pinned: bool,
    /// Numbers the pinned readers, or *pins*, from 1. `None` for other readers, and once the numbers run out.
    pub(crate) pin_id: Option<u32>,
    /// The bytes of the old records that this pin sees. Only the writer changes it.
    retained_bytes: AtomicU64,
    /// The part of its work that this pin has done, as the bits of an `f32`. Only the reader changes it.
    progress: AtomicU32,
    is_optional: AtomicBool,
    is_hurried: AtomicBool,
    is_cancelled: AtomicBool,
    /// The client core that owns the reader, if any.
    core: Option<u16>,
}

impl ReaderCell {
    /// A quiescent point of an active reader, which will not read below `view`.
    #[inline]
    pub(crate) fn publish(&self, view: i64, epoch: &AtomicU64) {
        self.view.store(view, Ordering::Release);
        self.epoch.store(epoch.load(Ordering::Acquire), Ordering::Release);
    }

    /// A quiescent point that lasts until [`activate`](Self::activate).
    #[inline]
    pub(crate) fn idle(&self, view: i64) {
        self.view.store(view, Ordering::Release);
        self.epoch.store(IDLE, Ordering::Release);
    }

    /// Makes an idle reader active. Returns false if it was evicted.
    ///
    /// The reader cannot reach a record that was freed while it was idle. The writer (1) unlinks the record, (2) fences and
    /// (3) loads this cell. The reader (a) stores to this cell, (b) fences and (c) reads. If (3) still finds the reader idle,
    /// then (2) came before (b), and (c) sees (1).
    #[inline]
    pub(crate) fn activate(&self, epoch: &AtomicU64) -> bool {
        let epoch = epoch.load(Ordering::Acquire);
        let is_active = self.epoch.compare_exchange(IDLE, epoch, Ordering::SeqCst, Ordering::Relaxed).is_ok();
        fence(Ordering::SeqCst);
        is_active
    }

    /// The reader's last quiescent point.
    pub(crate) fn unregister(&self) {
        self.is_dropped.store(true, Ordering::Release);
    }

    pub(crate) fn make_optional(&self) {
        self.is_optional.store(true, Ordering::Relaxed);
    }

    pub(crate) fn set_progress(&self, fraction: f32) {
        self.progress.store(fraction.to_bits(), Ordering::Relaxed);
    }

    pub(crate) fn is_hurried(&self) -> bool {
        self.is_hurried.load(Ordering::Relaxed)
    }

    #[inline]
    pub(crate) fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Relaxed)
    }

    /// Returns false if the reader is active.
    fn evict(&self) -> bool {
        self.epoch.compare_exchange(IDLE, EVICTED, Ordering::SeqCst, Ordering::Relaxed).is_ok()
    }

    fn may_read(&self) -> bool {
        !self.is_dropped.load(Ordering::Acquire) && self.epoch.load(Ordering::Acquire) != EVICTED
    }

    fn active_epoch(&self) -> Option<u64> {
        Some(self.epoch.load(Ordering::Acquire)).filter(|epoch| !matches!(*epoch, IDLE | EVICTED))
    }
}

/// The writer's handle on a pinned reader.
#[derive(Clone, Copy)]
pub struct Pin<'a>(&'a ReaderCell);

impl Pin<'_> {
    /// The zxid at which the reader is pinned.
    pub fn view(self) -> i64 {
        self.0.view.load(Ordering::Relaxed)
    }

    /// The memory of the old records that are kept for this reader. A record that two pins see counts for both.
    pub fn retained_bytes(self) -> u64 {
        self.0.retained_bytes.load(Ordering::Relaxed)
    }

    /// Whether the reader has declared that the server can do without it.
    pub fn is_optional(self) -> bool {
        self.0.is_optional.load(Ordering::Relaxed)
    }

    /// The part of its work that the reader has done, from 0 to about 1.
    pub fn progress(self) -> f32 {
        f32::from_bits(self.0.progress.load(Ordering::Relaxed))
    }

    /// Signals the reader that writes wait for it, so that it must not pause.
    pub fn hurry(self) {
        self.0.is_hurried.store(true, Ordering::Relaxed);
    }

    /// Signals the reader to stop. It is evicted as soon as the writer finds it idle.
    pub fn cancel(self) {
        self.0.is_cancelled.store(true, Ordering::Relaxed);
    }
}

/// The writer's list of readers, and their state at the last [`scan`](Self::scan).
pub(crate) struct ReaderList {
    cells: Vec<Arc<ReaderCell>>,
    /// The views of the pinned readers, in ascending order, and their ids.
    pins: Vec<(i64, Option<u32>)>,
    unused_pin_ids: std::ops::Range<u32>,
    view_floor: i64,
    epoch_floor: u64,
}

impl ReaderList {
    pub(crate) fn new() -> Self {
        Self {
            cells: Vec::new(),
            pins: Vec::new(),
            unused_pin_ids: 1..u32::MAX,
            view_floor: i64::MIN,
            epoch_floor: 0,
        }
    }

    /// Adds an active reader at the newest view.
    pub(crate) fn register(
        &mut self,
        newest: i64,
        epoch: &AtomicU64,
        is_pinned: bool,
        core: Option<u16>,
    ) -> Arc<ReaderCell> {
        let cell = Arc::new(ReaderCell {
            view: AtomicI64::new(newest),
            epoch: AtomicU64::new(epoch.load(Ordering::Relaxed)),
            is_dropped: AtomicBool::new(false),
            is_pinned,
            pin_id: if is_pinned { self.unused_pin_ids.next() } else { None },
            retained_bytes: AtomicU64::new(0),
            progress: AtomicU32::new(0),
            is_optional: AtomicBool::new(false),
            is_hurried: AtomicBool::new(false),
            is_cancelled: AtomicBool::new(false),
            core,
        });
        self.pins.extend(is_pinned.then_some((newest, cell.pin_id)));
        self.cells.push(cell.clone());
        cell
    }

    /// Evicts the idle readers of a core. Returns false if the core has an active reader.
    pub(crate) fn evict(&self, core: u16) -> bool {
        let mut are_all_evicted = true;
        for cell in self.cells.iter().filter(|cell| cell.core == Some(core) && cell.may_read()) {
            are_all_evicted &= cell.evict();
        }
        are_all_evicted
    }

    /// Loads the state of all readers, and advances the epoch if that lets unlinked records be freed.
    /// Returns the lowest view of the pins that have ended since the last scan, or `i64::MAX`.
    pub(crate) fn scan(&mut self, newest: i64, epoch: &AtomicU64, has_unlinked: bool) -> i64 {
        // See `ReaderCell::activate`.
        fence(Ordering::SeqCst);
        let mut ended_pin = i64::MAX;
        self.pins.clear();
        self.view_floor = newest;
        self.cells.retain(|cell| {
            if cell.is_cancelled() {
                cell.evict();
            }
            let (may_read, view) = (cell.may_read(), cell.view.load(Ordering::Acquire));
            match (may_read, cell.is_pinned) {
                (true, true) => self.pins.push((view, cell.pin_id)),
                (true, false) => self.view_floor = self.view_floor.min(view),
                (false, true) => ended_pin = ended_pin.min(view),
                (false, false) => {}
            }
            may_read
        });
        let current = epoch.load(Ordering::Relaxed);
        self.epoch_floor =
            self.cells.iter().filter_map(|cell| cell.active_epoch()).min().unwrap_or(current + 1);
        // Unlinked records are freed only below the floor, so the epoch must advance once all active readers
        // have reached it. Without an active reader it always advances.
        if self.epoch_floor > current || has_unlinked && self.epoch_floor == current {
            // Release: a reader that sees the new epoch also sees all unlinking before it.
            epoch.store(current + 1, Ordering::Release);
        }
        ended_pin
    }

    /// Only pinned readers read below this view.
    #[inline]
    pub(crate) fn view_floor(&self) -> i64 {
        self.view_floor
    }

    /// No reader can reach a record that was unlinked before this epoch.
    #[inline]
    pub(crate) fn epoch_floor(&self) -> u64 {
        self.epoch_floor
    }

    /// The highest pinned view below `view`.
    #[inline]
    pub(crate) fn pin_below(&self, view: i64) -> Option<i64> {
        self.pins.iter().map(|(pin, _)| *pin).rfind(|pin| *pin < view)
    }

    /// The id of the pin below `view`, if there is exactly one.
    #[inline]
    pub(crate) fn only_pin_below(&self, view: i64) -> Option<u32> {
        let mut below = self.pins.iter().filter(|(pin, _)| *pin < view);
        below.next()?.1.filter(|_| below.next().is_none())
    }

    /// The pinned readers that have neither ended nor been cancelled.
    pub(crate) fn pins(&self) -> impl Iterator<Item = Pin<'_>> {
        self.cells
            .iter()
            .filter(|cell| cell.is_pinned && cell.may_read() && !cell.is_cancelled())
            .map(|cell| Pin(cell))
    }

    /// Adds `bytes` to the count of each pin at one of these views.
    pub(crate) fn charge(&self, views: std::ops::Range<i64>, bytes: i64) {
        for pin in self.cells.iter().filter(|cell| cell.is_pinned).map(|cell| Pin(cell)) {
            if views.contains(&pin.view()) {
                pin.0
                    .retained_bytes
                    .store(pin.retained_bytes().saturating_add_signed(bytes), Ordering::Relaxed);
            }
        }
    }

    /// The oldest epoch of the active readers that belong to no client core.
    pub(crate) fn helpers_epoch(&self) -> Option<u64> {
        let helpers = self.cells.iter().filter(|cell| cell.core.is_none() && cell.may_read());
        helpers.filter_map(|cell| cell.active_epoch()).min()
    }

    /// The number of readers, including those dropped or evicted since the last scan.
    #[inline]
    pub(crate) fn count(&self) -> usize {
        self.cells.len()
    }
}
