//! Decides when a leader hands over because it is much slower than its followers.
//!
//! Both tests compare this server with the others, so the leader stays if all are slow. The disk is timed here, and the followers
//! time the links (`crates/zab/src/learner/probes.rs`).

use crate::pipeline::{options::LogDisk, owners::Owners};
use zkfast_wire::Zxid;
use zkfast_zab::Hint;

/// The disk is slow for a transaction if it takes this long, and this many times as long as the commit by the followers.
const SLOW_MS_MIN: u64 = 20;
const SLOW_FACTOR: u64 = 4;

/// The disk must be slow for this many `leaderTimeout`s.
const SLOW_TIMEOUTS: u64 = 5;

/// The most time that one flush counts, so that a single stall causes no handover.
const SAMPLE_MS_MAX: u64 = 500;

/// After a handover, the old leader's clients wait for about 10 flushes while it rejoins. So a leader with
/// longer flushes than this keeps leading, unless its log falls behind.
const REJOIN_FLUSH_MS_MAX: u64 = 200;

/// With this many bytes in flight, a long round trip may be the leader's own queue. Reports are ignored for `LOADED_MS` then.
const LOADED_BYTES: u64 = 1 << 20;
const LOADED_MS: u64 = 5000;

/// The least time between two such handovers by one server.
const INTERVAL_MS: u64 = 600_000;

/// The transaction that is being timed.
#[derive(Debug)]
struct Sample {
    zxid: Zxid,
    proposed_ms: u64,
    committed_ms: Option<u64>,
}

/// All times are milliseconds of the server's clock.
#[derive(Debug, Default)]
pub(in crate::pipeline) struct SlowLeaderWatch {
    sample: Option<Sample>,
    sampled_ms: u64,
    /// The last record, the end and the duration of the latest flush.
    durable: Zxid,
    flushed_ms: u64,
    flush_ms: u64,
    earlier_flush_ms: u64,
    /// A score that rises while the disk is slow, and falls twice as fast while it is not.
    slow_ms: u64,
    loaded_until_ms: u64,
    allowed_from_ms: u64,
}

impl SlowLeaderWatch {
    /// Times the disk against the followers, one transaction at a time. Called at the end of a leader's turn.
    pub(in crate::pipeline) fn time_disk(&mut self, [appended, committed, durable]: [Zxid; 3], now_ms: u64) {
        if std::mem::replace(&mut self.durable, durable) != durable {
            self.note_flush(now_ms);
        }
        match &mut self.sample {
            Some(sample) if sample.zxid <= committed => _ = sample.committed_ms.get_or_insert(now_ms),
            None if appended > committed.max(durable) => {
                self.sample = Some(Sample { zxid: appended, proposed_ms: now_ms, committed_ms: None });
            }
            Some(_) | None => {}
        }
    }

    fn note_flush(&mut self, now_ms: u64) {
        let Some(Sample { proposed_ms, committed_ms, .. }) = self.sample else { return };
        let (disk_ms, quorum_ms) = (now_ms - proposed_ms, committed_ms.unwrap_or(now_ms) - proposed_ms);
        self.earlier_flush_ms = self.flush_ms;
        self.flush_ms = disk_ms.min(now_ms - std::mem::replace(&mut self.flushed_ms, now_ms));
        let is_slow = disk_ms >= SLOW_MS_MIN.max(SLOW_FACTOR * quorum_ms);
        // In a long backlog, the transaction is known to be slow many flushes before it is durable.
        if self.sample.take_if(|sample| sample.zxid <= self.durable).is_some() || is_slow {
            let span_ms = (now_ms - std::mem::replace(&mut self.sampled_ms, now_ms)).min(SAMPLE_MS_MAX);
            self.slow_ms =
                if is_slow { self.slow_ms + span_ms } else { self.slow_ms.saturating_sub(2 * span_ms) };
        }
    }

    /// Whether the last two flushes were long. One long flush does not count: a disk or process that stalls
    /// every few seconds would prevent the handover.
    fn rejoins_slowly(&self) -> bool {
        self.flush_ms.min(self.earlier_flush_ms) > REJOIN_FLUSH_MS_MAX
    }

    /// Returns the name of this server's slow resource, if it should hand over now. Called at each tick.
    pub(in crate::pipeline) fn reason_to_hand_over<F: LogDisk>(
        &mut self,
        owners: &mut Owners<F>,
    ) -> Option<&'static str> {
        let Owners { context, log, store, .. } = owners;
        let (node, now_ms) = (store.replication.node(), context.now_ms);
        if now_ms < self.allowed_from_ms || !node.leader().can_hand_over_unnoticed() {
            (self.sample, self.slow_ms) = (None, 0);
            return None;
        }
        if store.admission.in_flight_bytes() >= LOADED_BYTES {
            self.loaded_until_ms = now_ms + LOADED_MS;
        }
        if self.rejoins_slowly() && !log.has_backlog() {
            self.slow_ms = 0;
        }
        let part = if self.slow_ms >= SLOW_TIMEOUTS * node.extensions().leader_timeout_ms {
            "log disk"
        } else if now_ms >= self.loaded_until_ms && node.leader().is_slow() {
            // If this leader or the last one was just found slow, another would do no better.
            let is_repeated = node.leader().was_slow_recently(now_ms);
            store.replication.hint(context, Hint::SlowLeader);
            if is_repeated {
                return None;
            }
            "network or CPU"
        } else {
            return None;
        };
        self.allowed_from_ms = now_ms + INTERVAL_MS;
        Some(part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The slow time after 100 writes, which take these times on this disk and on the followers in rotation.
    fn slow_ms(times: &[(u64, u64)]) -> u64 {
        let (mut watch, mut now_ms) = (SlowLeaderWatch::default(), 0);
        for (zxid, &(disk_ms, quorum_ms)) in (1..=100).zip(times.iter().cycle()) {
            for at_ms in [0, disk_ms.min(quorum_ms), disk_ms.max(quorum_ms)] {
                let reached = [0, quorum_ms, disk_ms].map(|due_ms| Zxid(zxid - i64::from(at_ms < due_ms)));
                watch.time_disk(reached, now_ms + at_ms);
            }
            now_ms += disk_ms.max(quorum_ms);
        }
        watch.slow_ms
    }

    #[test]
    fn only_a_disk_that_stays_slower_than_the_followers_counts() {
        assert_eq!(slow_ms(&[(40, 2)]), 4000);
        assert_eq!(slow_ms(&[(40, 35)]), 0, "all disks are slow");
        assert_eq!(slow_ms(&[(40, 200)]), 0, "the followers are slower");
        assert_eq!(slow_ms(&[(10, 1)]), 0, "the disk is fast enough");
        assert_eq!(slow_ms(&[vec![(1, 1); 99], vec![(9000, 1)]].concat()), 500, "one stall");
    }

    #[test]
    fn each_flush_of_a_long_backlog_counts() {
        let mut watch = SlowLeaderWatch::default();
        watch.time_disk([100, 0, 0].map(Zxid), 0);
        (0..=50).for_each(|flush| watch.time_disk([100, 100, flush].map(Zxid), 100 * flush as u64));
        assert_eq!((watch.slow_ms, watch.flush_ms), (5000, 100));
    }
}
