//! Caches the server's clock for a client core. Reading the clock costs 10 % of a short request, so requests share readings.

use crate::{clients::flow::bounds, runtime::clock::Clock};

/// The number of short read requests that share one reading of the clock. Their latencies are up to 2 us too
/// small.
const SHORT_READS: u32 = 8;

/// The server's clock with its last reading.
#[derive(Debug)]
pub(crate) struct CachedClock {
    clock: Clock,
    now_ns: u64,
    /// The read requests that were answered since [`Self::refresh`].
    reads: u32,
}

impl CachedClock {
    pub(crate) fn new(clock: Clock) -> Self {
        Self { clock, now_ns: 0, reads: 0 }
    }

    /// Reads the clock. Call at the start of each piece of work.
    pub(crate) fn refresh(&mut self) {
        self.now_ns = self.clock.now_ns();
        self.reads = 0;
    }

    /// Reads the clock after a read request, for its latency and its connection's time slice. Of short
    /// requests, only every eighth does so.
    pub(crate) fn refresh_after_read(&mut self, is_short: bool) {
        if !is_short || self.reads.is_multiple_of(SHORT_READS) {
            self.now_ns = self.clock.now_ns();
        }
        self.reads += 1;
    }

    pub(crate) fn now_ns(&self) -> u64 {
        self.now_ns
    }

    pub(crate) fn now_ms(&self) -> u64 {
        Clock::ms_of(self.now_ns)
    }

    #[cfg(test)]
    pub(crate) fn advance(&mut self, ns: u64) {
        self.now_ns += ns;
    }
}

/// Limits the time that one stage of a turn spends on all connections together. It begins with the first check.
#[derive(Default)]
pub(crate) struct TimeSlice {
    end_ns: Option<u64>,
}

impl TimeSlice {
    pub(crate) fn is_over(&mut self, clock: &CachedClock) -> bool {
        clock.now_ns > *self.end_ns.get_or_insert(clock.now_ns + bounds::stage_ns())
    }
}
