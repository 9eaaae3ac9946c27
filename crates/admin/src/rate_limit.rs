//! Limits how often an expensive command runs, or a line is logged.

use crate::metrics::mutex::locked;
use std::{
    sync::Mutex,
    time::{Duration, Instant},
};

/// A rate limit of one event per interval.
#[derive(Debug)]
pub(crate) struct RateLimit {
    interval: Duration,
    last: Mutex<Option<Instant>>,
}

impl RateLimit {
    /// Creates a limit with no event recorded yet.
    pub(crate) fn new(interval: Duration) -> Self {
        Self { interval, last: Mutex::default() }
    }

    /// The time until the next event is allowed; zero if it is allowed now.
    pub(crate) fn wait(&self, now: Instant) -> Duration {
        let last = *locked(&self.last);
        last.map_or(Duration::ZERO, |last| self.interval.saturating_sub(now.duration_since(last)))
    }

    /// Whether an event is allowed now. If so, records it.
    pub(crate) fn allows(&self, now: Instant) -> bool {
        let mut last = locked(&self.last);
        let is_due = last.is_none_or(|last| now.duration_since(last) >= self.interval);
        if is_due {
            *last = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limit_allows_one_request_per_interval() {
        let (pace, now) = (RateLimit::new(Duration::from_secs(10)), Instant::now());
        let at = |seconds| pace.allows(now + Duration::from_secs(seconds));
        assert_eq!([0, 1, 9, 10, 19, 25].map(at), [true, false, false, true, false, true]);
    }
}
