//! Limits the rate of a DIFF while clients write, because it competes with them for CPU and disk. Without writes there
//! is no limit.
//!
//! Measured on two CPUs that three servers share (docs/internals/design-decisions.md, "Learners that catch up"): at full speed each
//! write took three times as long, and a client that writes at a fixed rate fell behind for as long as it lasted.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use zkfast_config::limits;

/// The least ratio of the DIFF's rate to that of new transactions. A slower DIFF might never catch up.
const CATCH_UP_FACTOR: u64 = 4;

/// Pacing stops after this time without a new transaction.
const WRITES_TIMEOUT: Duration = Duration::from_millis(20);

/// The bytes of all appended transactions. The pipeline writes the sum, and the sending threads read it.
#[derive(Clone, Debug, Default)]
pub(super) struct Appended(Arc<AtomicU64>);

impl Appended {
    /// Only the pipeline calls this, so it needs no atomic addition.
    pub(super) fn add(&self, bytes: usize) {
        self.0.store(self.get() + bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The rate limit of one transfer.
#[derive(Debug)]
pub(super) struct Pace {
    /// The start of the current period of writes, and its byte counters.
    since: Instant,
    appended: u64,
    sent: u64,
    /// The appended bytes at the last piece, and when they last grew.
    last_appended: u64,
    last_write_at: Option<Instant>,
}

impl Pace {
    pub(super) fn new(now: Instant, appended: u64) -> Self {
        Self { since: now, appended, sent: 0, last_appended: appended, last_write_at: None }
    }

    /// The size of the next piece. The pipeline sends one piece in a turn, so short ones would fall behind
    /// large writes.
    pub(super) fn piece_bytes(&self, appended: u64) -> usize {
        let due_bytes = (CATCH_UP_FACTOR * (appended - self.appended)).saturating_sub(self.sent);
        (due_bytes as usize).clamp(limits::HISTORY_PIECE_BYTES, limits::STREAM_PIECE_BYTES)
    }

    /// How long to wait after a piece of `bytes`. `appended` is the current value of [`Appended`].
    pub(super) fn pause(&mut self, bytes: usize, now: Instant, appended: u64) -> Duration {
        let had_no_writes =
            self.last_write_at.is_none_or(|last_write_at| now - last_write_at >= WRITES_TIMEOUT);
        if appended != self.last_appended {
            self.last_appended = appended;
            self.last_write_at = Some(now);
        }
        if had_no_writes {
            (self.since, self.appended, self.sent) = (now, appended, 0);
            if self.last_write_at != Some(now) {
                return Duration::ZERO;
            }
        }
        self.sent += bytes as u64;
        if self.sent <= CATCH_UP_FACTOR * (appended - self.appended) {
            return Duration::ZERO;
        }
        let due_ns = u128::from(self.sent) * 1_000_000_000 / u128::from(limits::HISTORY_BYTES_PER_SECOND);
        let due = Duration::from_nanos(u64::try_from(due_ns).unwrap_or(u64::MAX));
        due.saturating_sub(now - self.since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PIECE: usize = limits::HISTORY_PIECE_BYTES;

    /// Bytes sent in a second in which clients append `live` bytes a millisecond.
    fn sent_in_a_second(live: u64) -> u64 {
        let begun = Instant::now();
        let mut pace = Pace::new(begun, 0);
        let (mut now, mut sent) = (begun, 0);
        // To read and encode a piece takes 100 microseconds.
        while now - begun < Duration::from_secs(1) {
            now += Duration::from_micros(100);
            let appended = (now - begun).as_millis() as u64 * live;
            now += pace.pause(PIECE, now, appended);
            sent += PIECE as u64;
        }
        sent
    }

    /// Danger: a busy leader orders more bytes in a turn than it sends, so its learner never catches up.
    #[test]
    fn one_piece_a_turn_outruns_large_writes() {
        let (begun, live) = (Instant::now(), 100_000);
        let (mut pace, mut sent) = (Pace::new(begun, 0), 0);
        for turn in 1..=100 {
            let bytes = pace.piece_bytes(turn * live);
            pace.pause(bytes, begun + Duration::from_millis(turn), turn * live);
            sent += bytes as u64;
        }
        assert!(sent > 2 * 100 * live, "{sent}");
    }

    /// Danger: writes are slow for as long as a learner catches up, or it never does.
    #[test]
    fn diff_is_throttled_but_faster_than_writes() {
        let limit = limits::HISTORY_BYTES_PER_SECOND;
        assert_eq!(sent_in_a_second(0), 10_000 * PIECE as u64, "nobody writes");
        let beside_few = sent_in_a_second(200);
        assert!((limit * 8 / 10..limit * 12 / 10).contains(&beside_few), "{beside_few} beside few writes");
        let live = 50_000;
        let beside_many = sent_in_a_second(live);
        assert!(beside_many > 3 * 1000 * live, "{beside_many} beside {live} a millisecond");
    }
}
