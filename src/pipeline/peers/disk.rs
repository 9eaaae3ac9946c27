//! Decides when a leader steps down because of its disk (ZOOKEEPER-2247). It does so only if the other servers form a
//! quorum. Apache's leader exits on a full disk, and keeps leading on a hanging disk.
//!
//! - *Full*: once for each shortage. If all disks are full, the next leader stays, refuses writes and serves reads.
//! - *Hanging*: no flush has completed for syncLimit, or the unwritten records have reached their memory limit. Until then the
//!   followers commit without this disk. Stepping down disconnects this server's clients, because it cannot store the next epoch.
//!
//! A learner with a hanging disk serves until that memory limit. Then it leaves, so that its clients move to other servers.

use crate::pipeline::{disk::log_writer::PAUSE_MS_MIN, options::LogDisk, owners::Owners};
use zkfast_wire::Zxid;
use zkfast_zab::Trouble;

/// How long writes wait for one flush when no more unwritten records fit.
const BLOCKED_MS_MAX: u64 = 1000;
/// The same on a learner, where only its own clients wait.
const LEARNER_BLOCKED_MS_MAX: u64 = 4000;

/// Detects a full or hanging log disk.
#[derive(Debug, Default)]
pub(in crate::pipeline) struct DiskWatch {
    /// syncLimit, in milliseconds.
    timeout_ms: u64,
    /// This shortage has cost the leadership already.
    stepped_down_for_space: bool,
    /// Durable so far, with more to come, and since when nothing was added; milliseconds of the server's clock.
    stuck: Option<(Zxid, u64)>,
    checked_ms: u64,
}

impl DiskWatch {
    pub(super) fn new(timeout_ms: u64) -> Self {
        Self { timeout_ms, ..Self::default() }
    }

    /// How long nothing was completed though something is to be written, milliseconds.
    fn stuck_ms(&mut self, appended: Zxid, durable: Zxid, now_ms: u64) -> u64 {
        if durable >= appended {
            self.stuck = None;
            return 0;
        }
        let since = self.stuck.filter(|(before, _)| *before == durable);
        let (_, since_ms) = *self.stuck.insert(since.unwrap_or((durable, now_ms)));
        now_ms.saturating_sub(since_ms)
    }

    /// Returns the disk fault for which the role should end, if any. Called at each tick of `zab`.
    pub(in crate::pipeline) fn reason_to_step_down<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
        is_learner: bool,
    ) -> Option<Trouble> {
        let Owners { context, log, store, .. } = owners;
        let is_full = log.watch_disk(is_learner);

        let (appended, now_ms) = (store.replication.node().appended(), context.clock.now_ms());
        let was_paused = now_ms - std::mem::replace(&mut self.checked_ms, now_ms) >= PAUSE_MS_MIN;
        let is_blocked = log.backlog_bytes() > context.budget.unwritten_bytes();
        let limit_ms = match (is_learner, is_blocked) {
            (false, true) => BLOCKED_MS_MAX,
            (false, false) => self.timeout_ms,
            (true, true) if !is_full => LEARNER_BLOCKED_MS_MAX,
            (true, _) => u64::MAX,
        };
        let hangs = self.stuck_ms(appended, log.durable(), now_ms) >= limit_ms && !was_paused;
        self.stepped_down_for_space &= is_full;
        if hangs {
            return Some(Trouble::DiskHangs);
        }
        (is_full && !self.stepped_down_for_space).then_some(Trouble::DiskFull)
    }

    pub(in crate::pipeline) const fn note_stepped_down_for_space(&mut self) {
        self.stepped_down_for_space = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a disk that is slow, and gets on, is taken for one that hangs.
    #[test]
    fn disk_stall_time_resets_on_progress() {
        let mut watch = DiskWatch::default();
        let mut check = |appended, durable, now_ms, expected| {
            assert_eq!(watch.stuck_ms(Zxid(appended), Zxid(durable), now_ms), expected, "at {now_ms} ms");
        };
        check(5, 5, 100, 0);
        check(6, 5, 200, 0);
        check(7, 5, 900, 700);
        check(8, 6, 1000, 0);
        check(8, 6, 1500, 500);
        check(8, 8, 1600, 0);
        check(9, 8, 9000, 0);
        check(9, 8, 9001, 1);
    }
}
