//! Batches the log writes of a learner that is catching up: one write every 3 ms or 256 KiB. No client waits for these
//! writes, and frequent or large writes would delay other users of the disk.

use crate::pipeline::{options::LogDisk, owners::Owners};
use zkfast_zab::Role;

/// The time between two log writes of a learner that catches up, unless [`CATCH_UP_FLUSH_BYTES`] are
/// buffered.
const CATCH_UP_FLUSH_MS: u64 = 3;

const CATCH_UP_FLUSH_BYTES: u64 = 256 << 10;

/// When a member writes its log, milliseconds of the server's clock.
#[derive(Debug, Default)]
pub(in crate::pipeline) struct Batching {
    /// The last write.
    flushed_ms: u64,
    /// The deadline for writing the buffered records.
    pub(super) flush_at_ms: Option<u64>,
}

impl Batching {
    /// Whether this turn's records are written now. If not, it sets their deadline.
    pub(in crate::pipeline) fn is_flush_due<F: LogDisk>(&mut self, owners: &Owners<F>) -> bool {
        let Owners { context, log, store, .. } = owners;
        let (now_ms, buffered) = (context.clock.now_ms(), log.txn_log().pending_bytes());
        let catches_up = matches!(
            store.replication.node().role(),
            Role::Following { active: false, .. } | Role::Observing { active: false, .. }
        );
        let at_ms = self.flushed_ms + CATCH_UP_FLUSH_MS;
        if catches_up && (1..CATCH_UP_FLUSH_BYTES).contains(&buffered) && !log.has_backlog() && now_ms < at_ms
        {
            self.flush_at_ms = Some(at_ms);
            return false;
        }
        self.flush_at_ms = None;
        if buffered > 0 {
            self.flushed_ms = now_ms;
        }
        true
    }
}
