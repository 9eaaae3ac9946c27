//! Memory that is kept for readers of the tree, and what happens when a helper thread stalls while it reads.
//!
//! A helper (one that writes a snapshot, or answers HTTP) that waits for a disk or a socket rests, and costs nothing. One that gets no
//! CPU in the middle of a chunk may hold any version, so none is freed. That is tolerated for [`KEPT_BYTES`], as with a client core.
//! Then the pipeline waits for it, which also leaves it a CPU.

use crate::cores::messages::Step;
use zkfast_tree::Tree;

/// Memory that is kept for a reader that is stalled in the middle of a read, bytes.
pub(super) const KEPT_BYTES: u64 = 256 << 20;

/// Between two checks of the readers, in bytes of memory that the transactions in between take.
pub(super) const CHECK_BYTES: u64 = 8 << 20;

/// Memory that a transaction takes until every core has seen it, bytes: its record, which its step refers to, the old version
/// of a node, with about as much data, and the step.
pub(super) const fn kept_bytes(record_bytes: usize) -> u64 {
    (2 * record_bytes + size_of::<Step>() + 100) as u64
}

/// What the last check of the helpers has seen. Bytes are sums of [`kept_bytes`] since the start.
#[derive(Debug, Default)]
pub(super) struct HelperWatch {
    checked_at_bytes: u64,
    /// The reclamation epoch of the slowest helper, and since when it has been there.
    slowest: Option<(u64, u64)>,
    is_awaited: bool,
}

impl HelperWatch {
    /// Whether the pipeline must wait for a helper.
    pub(super) const fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    /// Once a turn.
    pub(super) fn watch(&mut self, tree: &Tree, bytes: u64) {
        if !self.is_awaited && bytes - self.checked_at_bytes < CHECK_BYTES {
            return;
        }
        self.checked_at_bytes = bytes;
        let before = self.slowest;
        let since = |epoch| before.filter(|(before, _)| *before == epoch).unwrap_or((epoch, bytes));
        self.slowest = tree.helpers_epoch().map(since);
        let is_awaited = self.slowest.is_some_and(|(_, since_bytes)| bytes - since_bytes >= KEPT_BYTES);
        match (std::mem::replace(&mut self.is_awaited, is_awaited), is_awaited) {
            (false, true) => log::error!(
                "a thread that reads the tree for a snapshot, a learner or HTTP does not run, and {} MiB are kept for it: this \
                 server takes no requests until it does. Check that it gets a CPU (priorities, CPU sets, a debugger)",
                KEPT_BYTES >> 20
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

    /// Danger: all that is written stays in memory for a thread that gets no CPU; or the server waits for one that waits for its disk.
    #[test]
    fn only_a_helper_that_stalls_while_reading_is_waited_for() {
        let (mut tree, mut helpers, mut applied_bytes) =
            (Tree::new(TreeConfig::default()), HelperWatch::default(), 0);
        let mut check = |tree: &Tree, bytes, expected| {
            applied_bytes += bytes;
            helpers.watch(tree, applied_bytes);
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
