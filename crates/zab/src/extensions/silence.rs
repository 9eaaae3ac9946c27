//! Replacing a silent leader within `leaderTimeout`, and the clock that both ends of a link use.
//!
//! 1. The leader sends each follower ten heartbeats in a timeout (`leader/heartbeats.rs`).
//! 2. A follower *misses* its leader while one direction of their link is silent (`learner/watch.rs`). It keeps following, and
//!    reports that to the other voters.
//! 3. After the timeout, a follower that finds a quorum without the leader *deposes* it. All servers leave the epoch, and elect
//!    (`node/deposition.rs`).
//! 4. A server that is still cut off [`OUTAGE_MS`] later ends its role, so that its clients move to other
//!    servers. It keeps its role if the other running servers were too few for a quorum.
//!
//! Safety does not depend on any of this. A deposition is an ordinary election, which any broken link may cause at any time.

/// The number of heartbeats in one `leaderTimeout`. A follower that misses its leader reports at the same
/// rate.
pub(crate) const MESSAGES_PER_TIMEOUT: u64 = 10;

/// How long after the timeout a server waits for the network. With the default timeout, an outage of 3.5 s disconnects nobody, and
/// the clients of an isolated server are elsewhere within 5 s.
pub const OUTAGE_MS: u64 = 3000;

/// A longer gap between two ticks counts only as this long. It is twice their longest regular interval.
pub(crate) const TICK_GAP_MS_MAX: u64 = 100;

/// Measures the time in which this server was running. A server that was stalled has read nothing, so that time says nothing
/// about its peer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunningClock {
    ticked_ms: u64,
}

impl RunningClock {
    pub(crate) const fn new(now_ms: u64) -> Self {
        Self { ticked_ms: now_ms }
    }

    pub(crate) const fn ticked_ms(&self) -> u64 {
        self.ticked_ms
    }

    /// Whether `at_ms` lies in the interval that the next tick ends.
    pub(crate) const fn is_recent(&self, at_ms: u64) -> bool {
        at_ms >= self.ticked_ms
    }

    /// Returns the running time since the last tick, in milliseconds.
    pub(crate) fn tick(&mut self, now_ms: u64) -> u64 {
        let gap_ms = now_ms.saturating_sub(std::mem::replace(&mut self.ticked_ms, now_ms));
        if zkfast_mutation::Mutation::OwnStallCounted.is_on() { gap_ms } else { gap_ms.min(TICK_GAP_MS_MAX) }
    }
}
