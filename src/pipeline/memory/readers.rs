//! Applies the [brake](crate::memory::brake) to the readers of the tree, and detects stalled helper threads.
//!
//! A **pinned** reader, such as a snapshot, stays at one view, and retains old versions. A backup's reader is
//! **optional**: it is cancelled before writes are slowed.
//!
//! A helper thread is idle while it waits for I/O, and then holds no references. A helper that loses its CPU
//! in the middle of a chunk may hold any version, so none can be freed. Beyond a budget the pipeline waits
//! for the helper, which also frees a CPU for it.

use crate::{
    memory::{
        brake::{Brake, Moment, ReaderVerdict},
        gauge::{Measurement, TreeMemory},
    },
    runtime::delivery::Step,
};
use zkfast_tree::{Answer, Applied, Change, Pin, Tree};
use zkfast_wire::{OpCode, Zxid};

/// Readers are checked each time that transactions have filled 1/32 of the budget for old versions.
pub(in crate::pipeline) const CHECKS_PER_BUDGET: u64 = 32;

/// A wait for a helper is logged when it lasts so long, milliseconds. On a busy CPU shorter ones are normal.
const LOGGED_AFTER_MS: u64 = 1000;

/// The bytes that a transaction retains until every core has seen it: its record, old versions with about as
/// much data, and its step with the changes.
#[inline]
pub(in crate::pipeline) fn kept_bytes(record_bytes: usize, applied: &Applied) -> u64 {
    let copied_bytes = match (applied.header.kind, &applied.answer) {
        (OpCode::SetAcl, Answer::Stat(stat)) => stat.data_length as usize,
        _ => 0,
    };
    copied_bytes as u64 + kept_for_changes(record_bytes, applied.changes.len())
}

/// The retained bytes for a transaction that copies no data, by its number of changes.
#[inline]
pub(in crate::pipeline) const fn kept_for_changes(record_bytes: usize, changes: usize) -> u64 {
    // Each change also retains about 100 bytes outside its step.
    (2 * record_bytes + size_of::<Step>() + changes * (size_of::<Change>() + 100)) as u64
}

#[derive(Debug, Default)]
pub(in crate::pipeline) struct PinnedReaders {
    pub(in crate::pipeline) brake: Brake,
    /// Whether the log shows that writes wait for the present snapshot.
    is_logged: bool,
}

impl PinnedReaders {
    /// Updates the brake after a measurement. Writes wait up to `stall_ms_max` for a reader without progress.
    pub(in crate::pipeline) fn step(
        &mut self,
        size: Measurement,
        tree: &Tree,
        stall_ms_max: u64,
        now: Moment,
    ) {
        let needed = tree.pins().filter(|pin| !pin.is_optional());
        let slowest = needed.min_by(|one, other| one.progress().total_cmp(&other.progress()));
        self.is_logged &= slowest.is_some();
        let retained = tree.pins().map(Pin::retained_bytes).sum();
        let memory = TreeMemory { live: tree.memory_bytes(), retained, gaps: tree.heap_usage().free_bytes };
        let verdict = self.brake.step(size, memory, slowest.map(Pin::progress), now);
        if verdict == ReaderVerdict::Continue || cancel_optional_readers(size, tree) {
            return;
        }
        let (ReaderVerdict::Short { stalled_ms }, Some(reader)) = (verdict, slowest) else { return };
        if stalled_ms >= stall_ms_max {
            log::warn!(
                "cancelling a snapshot of {}: it has made no progress for {stalled_ms} ms, writes wait for it, and {}. No \
                 data is lost. It will be tried again; check the disk and the links to the learners",
                Zxid(reader.view()),
                size.describe()
            );
            return reader.cancel();
        }
        tree.pins().for_each(Pin::hurry);
        if !std::mem::replace(&mut self.is_logged, true) {
            log::warn!(
                "writes are slowed until the snapshot of {} is complete, or other voters go on without this server: \
                 {}. No data is lost. If this repeats, raise the memory limit, or check the disk and the links to the learners",
                Zxid(reader.view()),
                size.describe()
            );
        }
    }
}

/// Cancels all pinned readers of a member whose memory their old versions [have filled](Brake::is_overrun),
/// and for which the writes do not slow down. If the member paused instead, it would lose its clients and
/// leave the quorum.
#[cold]
pub(in crate::pipeline) fn cancel_overrun_readers(tree: &Tree) {
    for pin in tree.pins() {
        log::warn!(
            "cancelling a snapshot of {}: its old versions have filled the memory, and the ensemble does not slow its \
             writes for this server. No data is lost. It will be tried again; check the disk, or raise the memory limit",
            Zxid(pin.view())
        );
        pin.cancel();
    }
}

/// Cancels the optional readers that retain anything. Returns whether there were any.
fn cancel_optional_readers(size: Measurement, tree: &Tree) -> bool {
    let holders = Vec::from_iter(tree.pins().filter(|pin| pin.is_optional() && pin.retained_bytes() > 0));
    for pin in &holders {
        log::warn!(
            "cancelling a backup, an export or an observer's snapshot of {}: it is read so slowly that it retains \
             {} MiB of old versions, and {}. No data is lost. Its reader gets an error",
            Zxid(pin.view()),
            pin.retained_bytes().div_ceil(1 << 20),
            size.describe()
        );
        pin.cancel();
    }
    !holders.is_empty()
}

/// The result of the last check of the helpers. Byte counts are sums of [`kept_bytes`] since the start.
#[derive(Debug, Default)]
pub(in crate::pipeline) struct HelperWatch {
    checked_at_bytes: u64,
    /// The reclamation epoch of the slowest helper, and the applied bytes when it was first seen there.
    slowest: Option<(u64, u64)>,
    /// Since when the pipeline waits for it, milliseconds of the server's clock.
    awaited_since_ms: Option<u64>,
    is_logged: bool,
}

impl HelperWatch {
    pub(in crate::pipeline) const fn is_awaited(&self) -> bool {
        self.awaited_since_ms.is_some()
    }

    /// Checks for stalled helper threads. Called once a turn.
    pub(in crate::pipeline) fn watch(&mut self, tree: &Tree, bytes: u64, kept_bytes_max: u64, now_ms: u64) {
        if !self.is_awaited() && bytes - self.checked_at_bytes < kept_bytes_max / CHECKS_PER_BUDGET {
            return;
        }
        self.checked_at_bytes = bytes;
        let before = self.slowest;
        let since = |epoch| before.filter(|(before, _)| *before == epoch).unwrap_or((epoch, bytes));
        self.slowest = tree.helpers_epoch().map(since);
        let is_awaited = self.slowest.is_some_and(|(_, since_bytes)| bytes - since_bytes >= kept_bytes_max);
        self.awaited_since_ms = is_awaited.then(|| self.awaited_since_ms.unwrap_or(now_ms));
        let is_long = self.awaited_since_ms.is_some_and(|since_ms| now_ms >= since_ms + LOGGED_AFTER_MS);
        match (std::mem::replace(&mut self.is_logged, is_long), is_long) {
            (false, true) => log::error!(
                "a thread that reads the tree for a snapshot, a learner or HTTP does not run, and {} MiB are kept for it: this \
                 server takes no requests until it does. Check that it gets a CPU (priorities, CPU sets, a debugger)",
                kept_bytes_max >> 20
            ),
            (true, false) => log::warn!("the thread that reads the tree runs again"),
            (false, false) | (true, true) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_tree::TreeConfig;

    const KEPT_BYTES: u64 = 16 << 20;
    const CHECK_BYTES: u64 = KEPT_BYTES / CHECKS_PER_BUDGET;

    /// Danger: old versions pile up for a thread that gets no CPU. Or the server waits for a thread that
    /// merely waits for its disk.
    #[test]
    fn only_a_helper_that_stalls_while_reading_is_waited_for() {
        let (mut tree, mut helpers, mut applied_bytes) =
            (Tree::new(TreeConfig::default()), HelperWatch::default(), 0);
        let mut check = |tree: &Tree, bytes, expected| {
            applied_bytes += bytes;
            helpers.watch(tree, applied_bytes, KEPT_BYTES, 0);
            assert_eq!(helpers.is_awaited(), expected, "at {applied_bytes} bytes");
        };
        let mut snapshot = tree.snapshot();
        snapshot.next_chunk(&mut Vec::new());
        check(&tree, CHECK_BYTES, false);
        check(&tree, 2 * KEPT_BYTES, false);
        let mut reader = tree.reader();
        check(&tree, CHECK_BYTES, false);
        check(&tree, KEPT_BYTES - CHECK_BYTES, false);
        check(&tree, CHECK_BYTES, true);
        check(&tree, 0, true);
        reader.idle();
        check(&tree, 0, false);
    }
}
