//! The state of `maxClientRequestsPerSecond`: the schedule with which `rate_limit.rs` spaces each client's
//! requests.

use crate::metrics::mutex::locked;
use std::{
    collections::HashMap,
    num::NonZeroU32,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use zkfast_wire::Id;

pub(crate) const SECOND_NS: u64 = 1_000_000_000;

/// The time at which a client's next request would be on schedule, in nanoseconds of the server's clock.
#[derive(Debug, Default)]
pub(crate) struct RequestSchedule(AtomicU64);

impl RequestSchedule {
    /// Reserves the next free time for a request and returns it, unless that is after `latest_ns`. The time
    /// is one second ahead of the schedule, which allows a burst.
    pub(crate) fn reserve(&self, rate: NonZeroU32, now_ns: u64, latest_ns: u64) -> Option<u64> {
        let next = |ns: u64| ns.max(now_ns) + SECOND_NS / u64::from(rate.get());
        let due = |ns: u64| next(ns).saturating_sub(SECOND_NS);
        self.0.try_update(Relaxed, Relaxed, |ns| (due(ns) <= latest_ns).then(|| next(ns))).ok().map(due)
    }
}

/// The schedules of all clients of a server. A connection takes the lock once for each identity that it
/// gains.
#[derive(Debug, Default)]
pub(crate) struct Schedules(Mutex<HashMap<(String, String), Arc<RequestSchedule>>>);

impl Schedules {
    /// The schedule of a client. Expired schedules are dropped whenever the map is about to grow.
    pub(crate) fn for_client(&self, client: &Id<'_>, now_ns: u64) -> Arc<RequestSchedule> {
        let mut all = locked(&self.0);
        if all.len() == all.capacity() {
            // A schedule outlives its connections until it has run out, so that reconnecting gains nothing.
            all.retain(|_, schedule| Arc::strong_count(schedule) > 1 || schedule.0.load(Relaxed) > now_ns);
            let count = all.len();
            all.reserve(count);
        }
        Arc::clone(all.entry((client.scheme.to_string(), client.id.to_string())).or_default())
    }
}

/// A connection's state under `maxClientRequestsPerSecond`.
#[derive(Debug, Default)]
pub(crate) struct RateLimitState {
    /// `None` for a super user.
    pub(crate) schedule: Option<Arc<RequestSchedule>>,
    /// The number of identities when `schedule` was chosen.
    pub(crate) identity_count: usize,
    /// When the request at the start of the input may run, if it was delayed.
    pub(crate) due_ns: Option<u64>,
    pub(crate) next_log_ns: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    const RATE: NonZeroU32 = NonZeroU32::new(10).unwrap();

    #[test]
    fn schedule_allows_one_second_at_once_and_then_the_rate() {
        let (schedule, now_ns) = (RequestSchedule::default(), 7 * SECOND_NS);
        let reserve = || schedule.reserve(RATE, now_ns, now_ns + SECOND_NS / 4);
        let delays_ms: Vec<_> =
            std::iter::from_fn(reserve).map(|ns| ns.saturating_sub(now_ns) / 1_000_000).collect();
        assert_eq!(delays_ms, [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 100, 200]);
    }

    /// Danger: each new password leaves a schedule for ever, or a client resets its schedule by reconnecting.
    #[test]
    fn schedules_are_dropped_when_they_have_run_out() {
        let (schedules, busy) = (Schedules::default(), Id::new("ip", "::1"));
        schedules.for_client(&busy, 0).0.store(SECOND_NS, Relaxed);
        (0..1000).for_each(|number| drop(schedules.for_client(&Id::new("digest", &number.to_string()), 1)));
        assert!(schedules.0.lock().unwrap().len() < 10);
        assert_eq!(schedules.for_client(&busy, 1).0.load(Relaxed), SECOND_NS);
    }
}
