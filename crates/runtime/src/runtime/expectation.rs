//! Decides whether a core should busy-poll briefly before it sleeps.
//!
//! Sleeping and waking costs two context switches and, on an idle CPU, an interrupt. For one client that
//! waits for each reply, that is 25 % of the time between two flushes for writes, and 50 % of the time
//! between two reads. So a core polls after several short waits, until one poll finds nothing. A lightly
//! loaded server never polls, and a busy one never waits. The caller measures the waits.

/// The longest poll, in nanoseconds: the time from a reply to the next request for a client on the same machine or switch.
pub const POLL_NS_MAX: u64 = 60_000;

/// Polling would have paid off for a wait of up to this many nanoseconds, which includes the wake-up latency.
const SHORT_WAIT_NS_MAX: u64 = 100_000;

/// The number of consecutive short waits after which a core polls: enough to rule out chance, few enough to cost nothing.
const SHORT_WAITS: u32 = 4;

/// Predicts from the last waits whether work will arrive soon.
#[derive(Debug, Default)]
pub struct Expectation {
    short_waits: u32,
}

impl Expectation {
    /// Whether to poll before sleeping.
    #[inline]
    pub fn is_soon(&self) -> bool {
        self.short_waits >= SHORT_WAITS
    }

    /// Records a sleep of `ns` nanoseconds, whether or not work arrived.
    #[inline]
    pub fn slept(&mut self, ns: u64) {
        self.short_waits = if ns <= SHORT_WAIT_NS_MAX { (self.short_waits + 1).min(SHORT_WAITS) } else { 0 };
    }

    /// A poll of [`POLL_NS_MAX`] found nothing.
    #[inline]
    pub fn poll_failed(&mut self) {
        self.short_waits = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: an idle server burns a CPU.
    #[test]
    fn polling_starts_after_short_waits_and_stops_after_one_miss() {
        let mut expectation = Expectation::default();
        for wait in [10_000, 100_000, 50_000, 100_001, 1, 2, 3] {
            expectation.slept(wait);
            assert!(!expectation.is_soon(), "{wait}");
        }
        expectation.slept(4);
        assert!(expectation.is_soon());
        expectation.slept(5);
        assert!(expectation.is_soon());
        expectation.poll_failed();
        assert!(!expectation.is_soon());
        expectation.slept(1);
        assert!(!expectation.is_soon(), "one short wait is no row");
    }
}
