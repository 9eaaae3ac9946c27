//! Measures for how long each client has been refused because it has seen a newer zxid than this server (C6).
//!
//! A server sees only the attempts that reach it. Between two of them, the client may have been connected to
//! another server. So a series of refusals needs several attempts with the same zxid and no long pause.

use std::collections::HashMap;
use zkfast_wire::{SessionId, Zxid};

/// The longest pause within a series. kazoo retries after up to 60 s, plus 40 % of jitter.
const PAUSE_MS_MAX: u64 = 120_000;

/// The attempts that a series needs. With fewer, a client that merely reconnected twice would lose its
/// session.
const ATTEMPTS_MIN: u32 = 3;

/// Bounds each generation to 1.3 MB. Further clients are tracked when the next generation begins.
const SESSIONS_MAX: usize = 28_000;

#[derive(Clone, Copy, Debug)]
struct RefusalSeries {
    seen: Zxid,
    first_ms: u64,
    last_ms: u64,
    attempts: u32,
}

/// The refusals of all cores by session, in two generations, so that old entries are dropped without a scan.
#[derive(Debug, Default)]
pub(crate) struct AheadClients {
    newer: HashMap<SessionId, RefusalSeries>,
    older: HashMap<SessionId, RefusalSeries>,
    next_generation_ms: u64,
}

impl AheadClients {
    /// Records a refusal. Returns whether the client has been refused for its whole session timeout.
    pub(crate) fn record(&mut self, session: SessionId, seen: Zxid, timeout_ms: u64, now_ms: u64) -> bool {
        if now_ms >= self.next_generation_ms {
            self.older = std::mem::take(&mut self.newer);
            self.next_generation_ms = now_ms + PAUSE_MS_MAX;
        }
        let earlier = self.newer.remove(&session).or_else(|| self.older.remove(&session));
        let series = match earlier {
            Some(series) if series.seen == seen && now_ms <= series.last_ms + PAUSE_MS_MAX => {
                RefusalSeries { last_ms: now_ms, attempts: series.attempts.saturating_add(1), ..series }
            }
            Some(_) | None => RefusalSeries { seen, first_ms: now_ms, last_ms: now_ms, attempts: 1 },
        };
        if self.newer.len() < SESSIONS_MAX {
            self.newer.insert(session, series);
        }
        series.attempts >= ATTEMPTS_MIN && now_ms >= series.first_ms + timeout_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a client that is served elsewhere between its attempts loses its session.
    #[test]
    fn only_an_unbroken_series_of_refusals_counts() {
        // Each attempt is a time in seconds and a zxid. The timeout is 10 s.
        for (attempts, expected) in [
            (&[(0, 7), (5, 7), (10, 7)][..], true),
            (&[(0, 7), (84, 7), (168, 7)], true),
            (&[(0, 7), (1, 7), (2, 7), (9, 7)], false),
            (&[(0, 7), (60, 7)], false),
            (&[(0, 7), (5, 7), (10, 8), (15, 8)], false),
            (&[(0, 7), (5, 7), (126, 7), (140, 7)], false),
        ] {
            let mut clients = AheadClients::default();
            let mut is_over = false;
            for (seconds, zxid) in attempts {
                is_over = clients.record(SessionId(1), Zxid(*zxid), 10_000, seconds * 1000);
            }
            assert_eq!(is_over, expected, "{attempts:?}");
        }
    }

    #[test]
    fn full_table_keeps_the_sessions_that_it_has() {
        let mut clients = AheadClients::default();
        let mut round = |now_ms| {
            let sessions = (0..2 * SESSIONS_MAX as i64).map(SessionId);
            sessions.filter(|session| clients.record(*session, Zxid(7), 2, now_ms)).count()
        };
        assert_eq!([0, 1, 2].map(&mut round), [0, 0, SESSIONS_MAX]);
    }
}
