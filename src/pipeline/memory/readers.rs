//! Accounts for the memory retained for readers of the tree, and detects stalled helper threads.
//!
//! A helper, such as a snapshot writer, is idle while it waits for I/O, and then holds no references. A helper that
//! loses its CPU in the middle of a chunk may hold any version, so none can be freed. Beyond a budget the pipeline
//! waits for the helper, which also frees a CPU for it.
//!
//! A pinned reader also retains each znode that changes while it runs. Past their common budget, a backup or an export is cancelled.
//! A snapshot for this server's disk or for a learner slows the writes instead, and is cancelled only if that does not help.

use crate::runtime::messages::Step;
use zkfast_config::MemoryBudget;
use zkfast_tree::{Answer, Applied, Change, Pin, Tree};
use zkfast_wire::{OpCode, Zxid};

/// The number of checks while transactions fill the readers' budget once.
pub(in crate::pipeline) const CHECKS_PER_BUDGET: u64 = 32;

/// A wait for a helper is logged when it lasts so long, milliseconds. On a busy CPU shorter ones are normal.
const LOGGED_AFTER_MS: u64 = 1000;

/// Memory that a transaction takes until every core has seen it, bytes: its record, which its step refers to, old versions with
/// about as much data, and the step with its changes.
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
    (2 * record_bytes + size_of::<Step>() + changes * (size_of::<Change>() + 100)) as u64
}

/// The result of the last check of the helpers. Byte counts are sums of [`kept_bytes`] since the start.
#[derive(Debug, Default)]
pub(in crate::pipeline) struct HelperWatch {
    checked_at_bytes: u64,
    /// The reclamation epoch of the slowest helper, and since when it has been there.
    slowest: Option<(u64, u64)>,
    /// Since when the pipeline waits for it, milliseconds of the server's clock.
    awaited_since_ms: Option<u64>,
    is_logged: bool,
}

impl HelperWatch {
    /// Whether the pipeline must wait for a helper.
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

/// The longest time for which writes wait for a snapshot in a row, microseconds. A follower answers no heartbeat meanwhile.
const PAUSE_US_MAX: u64 = 250_000;

/// The rate at which a slow snapshot is assumed to be written, bytes a second.
const SNAPSHOT_RATE: u64 = 40 << 20;

/// Keeps the pinned readers within their budget.
#[derive(Debug, Default)]
pub(in crate::pipeline) struct PinWatch {
    /// The next check is due when so many bytes have been applied.
    next_check_bytes: u64,
    /// While snapshots exceed the budget: what they retained at the last check.
    retained_bytes: Option<u64>,
    /// Microseconds of the server's clock.
    paused_until_us: u64,
    is_paused: bool,
}

impl PinWatch {
    /// Whether writes are being slowed.
    pub(in crate::pipeline) const fn is_over_budget(&self) -> bool {
        self.retained_bytes.is_some()
    }

    /// Whether writes must wait in this turn.
    pub(in crate::pipeline) const fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Called once a turn.
    #[inline]
    pub(in crate::pipeline) fn watch(
        &mut self,
        tree: &mut Tree,
        budget: MemoryBudget,
        applied_bytes: u64,
        now_ms: u64,
    ) {
        if applied_bytes >= self.next_check_bytes {
            self.check(tree, budget, now_ms * 1000);
            let interval = budget.old_version_bytes() as u64 / CHECKS_PER_BUDGET;
            self.next_check_bytes = if self.is_over_budget() { 0 } else { applied_bytes + interval };
        }
    }

    #[cold]
    fn check(&mut self, tree: &mut Tree, budget: MemoryBudget, now_us: u64) {
        let before = self.retained_bytes.take();
        self.is_paused = false;
        if before.is_some() {
            // Records are counted when they are examined.
            tree.reclaim(256);
        }
        let allowed = budget.pinned_bytes_beside(tree.memory_bytes());
        let retained: u64 = tree.pins().map(Pin::retained_bytes).sum();
        if retained <= allowed {
            return;
        }
        let optional = tree.pins().filter(|pin| pin.is_optional()).max_by_key(|pin| pin.retained_bytes());
        if let Some(pin) = optional.filter(|pin| pin.retained_bytes() >= allowed / 8) {
            return cancel(pin, "a backup or an export", "Its client gets an error");
        }
        let grace = (allowed + budget.pinned_grace_bytes()).saturating_sub(retained);
        if grace == 0 {
            let largest =
                tree.pins().max_by_key(|pin| pin.retained_bytes()).expect("a pin retains something");
            return cancel(
                largest,
                "a snapshot",
                "It will be tried again; check the disk and the links to the learners",
            );
        }
        if before.is_none() {
            log::warn!(
                "a snapshot retains {} MiB of old versions: writes are slowed until it is complete. No data is lost. If this repeats, \
                 raise the memory limit, or check the disk and the links to the learners",
                retained >> 20
            );
        }
        // The rest of the grace is spread over the time that a snapshot may take.
        let expected_us = (tree.memory_bytes() / SNAPSHOT_RATE).clamp(4, 60) * 1_000_000;
        let pause_us = retained.saturating_sub(before.unwrap_or(allowed)).saturating_mul(expected_us) / grace;
        self.paused_until_us =
            self.paused_until_us.max(now_us).saturating_add(pause_us).min(now_us + PAUSE_US_MAX);
        (self.retained_bytes, self.is_paused) = (Some(retained), self.paused_until_us >= now_us + 1000);
    }
}

fn cancel(pin: Pin<'_>, reader: &str, consequence: &str) {
    log::warn!(
        "cancelling {reader} of {}: it is read so slowly that it retains {} MiB of old versions, which the memory limit does not \
         allow. No data is lost. {consequence}",
        Zxid(pin.view()),
        pin.retained_bytes() >> 20
    );
    pin.cancel();
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_tree::TreeConfig;

    const KEPT_BYTES: u64 = 16 << 20;
    const CHECK_BYTES: u64 = KEPT_BYTES / CHECKS_PER_BUDGET;

    /// Danger: all that is written stays in memory for a thread that gets no CPU; or the server waits for one that waits for its disk.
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
        reader.rest();
        check(&tree, 0, false);
    }
}
