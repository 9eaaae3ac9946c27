//! A learner that catches up, whom nobody waits for, writes its log a few hundred times a second, or when there is much: a disk that it
//! shares with others makes them wait for each of its writes, and for all the bytes of one.

use crate::pipeline::{LogDisk, Pipeline};
use zkfast_zab::Role;

/// Between two writes of the log of a learner that catches up, unless [`CATCH_UP_FLUSH_BYTES`] wait.
const CATCH_UP_FLUSH_MS: u64 = 3;

/// So many are written at once.
const CATCH_UP_FLUSH_BYTES: u64 = 256 << 10;

/// When a member writes its log, milliseconds of the server's clock.
#[derive(Debug)]
pub(in crate::pipeline) struct Gathering {
    /// The last write.
    flushed_ms: u64,
    /// When what waits for the next one must be written.
    pub(in crate::pipeline) flush_at_ms: u64,
}

impl Gathering {
    pub(in crate::pipeline) fn new() -> Self {
        Self { flushed_ms: 0, flush_at_ms: u64::MAX }
    }
}

impl<F: LogDisk> Pipeline<F> {
    /// Whether the records of the turn are written now.
    pub(in crate::pipeline) fn is_flush_due(&mut self) -> bool {
        let Some(peers) = &mut self.peers else { return true };
        let gathering = &mut peers.gathering;
        let (now_ms, waiting) = (self.clock.now_ms(), self.log.pending_bytes());
        let catches_up = matches!(
            self.node.role(),
            Role::Following { active: false, .. } | Role::Observing { active: false, .. }
        );
        let is_full = !self.unappended.is_empty();
        let at_ms = gathering.flushed_ms + CATCH_UP_FLUSH_MS;
        if catches_up && waiting > 0 && waiting < CATCH_UP_FLUSH_BYTES && !is_full && now_ms < at_ms {
            gathering.flush_at_ms = at_ms;
            return false;
        }
        gathering.flush_at_ms = u64::MAX;
        if waiting > 0 {
            gathering.flushed_ms = now_ms;
        }
        true
    }
}
