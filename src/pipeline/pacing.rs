//! Delays the pipeline's work, so that more writes share it (row P11; Apache's `SyncRequestProcessor`).
//!
//! Without `flushDelay`, only a learner that catches up delays anything. With it, there are two delays:
//!
//! - **The flush** waits as in Apache: until `flushDelay` after the last one, or until no record has arrived
//!   for `maxWriteQueuePollTime`, or until `maxBatchSize` records wait. All members wait at the same time.
//! - **The round**, in which the pipeline takes the waiting requests and sends them to the other servers,
//!   waits for at most 2 ms. Its packets and wake-ups cost more CPU time than the flush. This delay adds up
//!   on a follower and its leader, so it applies only while writes overlap. A serial writer never meets it.
//!
//! All times are nanoseconds of the server's clock.

use zkfast_config::keys::storage::FlushDelay;
use zkfast_wire::Zxid;

const NS_PER_MS: u64 = 1_000_000;

/// The time from the end of a leader's flush to its next round: the shortest `flushDelay`.
const ROUND_NS: u64 = NS_PER_MS;

/// The longest delay of a round, if no flush ends meanwhile.
const ROUND_NS_MAX: u64 = 2 * ROUND_NS;

/// A delayed round brings its records together. After such a burst, a shorter gap does not show that the
/// writes have ended. A sleep may last 1 ms too long.
const BURST_GAP_NS: u64 = ROUND_NS_MAX + NS_PER_MS;

/// So many bytes are flushed without delay. A cloud volume counts a longer write as several operations.
const BATCH_BYTES_MAX: u64 = 256 << 10;

/// For a learner that catches up. No client waits for its flushes, and frequent ones would delay other users
/// of the disk.
pub(super) const CATCH_UP: FlushDelay = FlushDelay { delay_ms: 3, poll_ms: 3, batch_records_max: u64::MAX };

/// The records that wait for the next flush.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unflushed {
    pub(super) last: Zxid,
    pub(super) records: u64,
    pub(super) bytes: u64,
}

/// When the next round and the next flush are due.
#[derive(Debug, Default)]
pub(super) struct Pacer {
    /// The end of the last flush.
    flushed_ns: u64,
    /// The last record, and when the wait for the next one ends.
    last: Zxid,
    gap_end_ns: u64,
    /// No requests are taken before this time.
    round_ns: u64,
    /// The waiting records are not flushed before this time.
    flush_ns: u64,
}

impl Pacer {
    #[inline]
    pub(super) const fn delays_round(&self, now_ns: u64) -> bool {
        now_ns < self.round_ns
    }

    /// Call when a round has taken all waiting requests, with the number that are in flight now.
    pub(super) fn note_round(&mut self, keys: FlushDelay, in_flight: usize, now_ns: u64) {
        if keys.delay_ms > 0 && (2..keys.batch_records_max).contains(&(in_flight as u64)) {
            self.round_ns = now_ns + ROUND_NS_MAX;
        }
    }

    /// Call when a flush has ended. A learner's requests then share a packet with its acknowledgement.
    pub(super) fn note_flushed(&mut self, is_leader: bool, now_ns: u64) {
        self.flushed_ns = now_ns;
        self.round_ns = self.round_ns.min(now_ns + if is_leader { ROUND_NS } else { 0 });
    }

    /// Whether the records are flushed now. Otherwise [`due_ns`](Self::due_ns) has their time.
    #[inline]
    pub(super) fn is_flush_due(&mut self, keys: FlushDelay, unflushed: Unflushed, now_ns: u64) -> bool {
        self.flush_ns = 0;
        if keys.delay_ms == 0
            || !(1..keys.batch_records_max).contains(&unflushed.records)
            || unflushed.bytes >= BATCH_BYTES_MAX
        {
            return true;
        }
        let before = std::mem::replace(&mut self.last, unflushed.last);
        let new_records = unflushed.records.min(before.0.abs_diff(self.last.0));
        self.gap_end_ns = match (new_records, keys.poll_ms) {
            (0, _) => self.gap_end_ns,
            (2.., poll_ms @ 1..) => now_ns + BURST_GAP_NS.max(poll_ms * NS_PER_MS),
            (_, poll_ms) => now_ns + poll_ms * NS_PER_MS,
        };
        self.flush_ns = (self.flushed_ns + keys.delay_ms * NS_PER_MS).min(self.gap_end_ns);
        now_ns >= self.flush_ns
    }

    /// The end of the next delay, for a turn that began at `now_ns`.
    pub(super) fn due_ns(&self, now_ns: u64) -> Option<u64> {
        [self.round_ns, self.flush_ns].into_iter().filter(|due_ns| now_ns < *due_ns).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn keys(delay_ms: u64, poll_ms: u64, batch_records_max: u64) -> FlushDelay {
        FlushDelay { delay_ms, poll_ms, batch_records_max }
    }

    /// The times of the flushes, in milliseconds, if records of `bytes` arrive at these times. A flush has
    /// ended at 0, and takes no time. The pacer is asked only when a record arrives, or when it has said.
    fn flushes(keys: FlushDelay, bytes: u64, arrivals_ms: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let mut arrivals = arrivals_ms.into_iter().map(|at_ms| at_ms * NS_PER_MS).peekable();
        let (mut pacer, mut flushes, mut now_ns) = (Pacer::default(), Vec::new(), 0);
        let (mut last, mut records) = (0, 0);
        while let Some(next_ns) = arrivals.peek().copied().into_iter().chain(pacer.due_ns(now_ns)).min() {
            now_ns = next_ns;
            while arrivals.next_if_eq(&now_ns).is_some() {
                (last, records) = (last + 1, records + 1);
            }
            let unflushed = Unflushed { last: Zxid(last), records, bytes: records * bytes };
            if pacer.is_flush_due(keys, unflushed, now_ns) {
                pacer.note_flushed(true, now_ns);
                flushes.push(now_ns / NS_PER_MS);
                records = 0;
            }
        }
        flushes
    }

    /// Danger: a write waits longer than on Apache, or for ever; or a steady load is flushed too often.
    #[test]
    fn flush_waits_for_the_first_of_apaches_limits() {
        let usual = keys(30, 10, 1000);
        assert_eq!(flushes(FlushDelay::OFF, 100, [1, 2]), [1, 2]);
        assert_eq!(flushes(keys(0, 10, 1000), 100, [1, 2]), [1, 2], "only flushDelay turns it on");
        assert_eq!(flushes(usual, 100, 1..=70), [30, 60, 80], "a steady load");
        assert_eq!(flushes(usual, 100, [1]), [11], "a serial writer");
        assert_eq!(flushes(usual, 100, [1, 5]), [15]);
        assert_eq!(flushes(usual, 100, [40]), [40], "the first write after a pause");
        assert_eq!(flushes(keys(2, 0, 1000), 100, [1]), [1], "a third of the delay is rounded down");
        assert_eq!(flushes(keys(30, 10, 3), 100, 1..=6), [3, 6]);
        assert_eq!(flushes(usual, 100 << 10, 1..=6), [3, 6]);
        assert_eq!(flushes(keys(5, 1, 1000), 100, [1, 1, 3, 3, 6, 6, 8, 8]), [5, 10], "delayed rounds");
        assert_eq!(flushes(keys(200, 1, 1000), 100, [1, 1, 3, 5, 7]), [4, 6, 8], "single writes follow");
    }

    /// Danger: a serial writer waits for a round, or requests wait for a flush that never ends.
    #[test]
    fn round_waits_only_while_writes_overlap() {
        const MS: u64 = NS_PER_MS;
        let on = keys(1, 0, 1000);
        for (keys, in_flight, flush, due_ns) in [
            (on, 1, None, None),
            (on, 1000, None, None),
            (FlushDelay::OFF, 2, None, None),
            (on, 2, None, Some(2 * MS)),
            (on, 2, Some((true, MS / 4)), Some(MS / 4 + MS)),
            (on, 2, Some((true, 3 * MS / 2)), Some(2 * MS)),
            (on, 2, Some((false, MS / 4)), None),
        ] {
            let mut pacer = Pacer::default();
            pacer.note_round(keys, in_flight, 0);
            let now_ns = flush.map_or(0, |(is_leader, at_ns)| {
                pacer.note_flushed(is_leader, at_ns);
                at_ns
            });
            assert_eq!(pacer.due_ns(now_ns), due_ns, "{keys:?}, {in_flight}, {flush:?}");
            assert_eq!(pacer.delays_round(now_ns), due_ns.is_some());
        }
    }
}
