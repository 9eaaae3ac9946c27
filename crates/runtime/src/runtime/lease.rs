//! The lease under which this server answers its clients.
//!
//! A client core answers pings and reads by itself. That is safe only while no other server can expire its
//! clients' sessions, and so pass their locks to other clients. The lease starts when a heartbeat is *sent*,
//! and counts only once its *receipt is proven* (`zkfast_zab::Node::lease_ms`). A client core closes a
//! connection when the lease is [half as old as the session's timeout](Lease::is_over). The cause of the
//! delay does not matter: the network, a lost quorum, or a thread without a CPU.
//!
//! Why half. A session has timeout T, and the lease started at 0:
//! 1. The client cores report touches, and check the lease, every T/16 or sooner. So the connection is closed by 9/16 T.
//! 2. Clients send something every T/3. So the leader has received a touch from after -T/3 - T/16, and does not expire the
//!    session before 29/48 T, which is later. A zkfast leader waits longer for a silent learner (`pipeline/roles/expiry`).
//! 3. Another leader is established after 0, and gives every session its logged timeout, which is at least T.
//! 4. Heartbeats leave every T/8 or sooner. So a round trip may take 3/8 T before a healthy client is disconnected.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use zkfast_wire::Epoch;

const HEARTBEATS_PER_TIMEOUT: u64 = 8;
const SWEEPS_PER_TIMEOUT: u64 = 16;

/// The shortest time between two heartbeats, in milliseconds. It suits session timeouts of 200 ms or more.
const HEARTBEAT_MS_MIN: u64 = 25;

/// The shortest and longest time between two *sweeps*, in which a client core checks its connections'
/// timeouts.
const SWEEP_MS_MIN: u64 = 10;
const SWEEP_MS_MAX: u64 = 500;

/// Sentinel start time: no other server can expire a session.
const UNLIMITED: u64 = u64::MAX;

/// Sentinel start time: there is no lease.
const NONE: u64 = u64::MAX - 1;

/// Written by the pipeline, read by the client cores.
#[derive(Debug)]
pub struct Lease {
    /// Milliseconds of the server's clock.
    start_ms: AtomicU64,
    epoch: AtomicI64,
    /// `minSessionTimeout`, milliseconds; `None` stands for its default of two ticks.
    shortest_timeout_ms: Option<u64>,
}

impl Default for Lease {
    /// The lease of a standalone server with the default `minSessionTimeout`.
    fn default() -> Self {
        Self { start_ms: AtomicU64::new(UNLIMITED), epoch: AtomicI64::new(0), shortest_timeout_ms: None }
    }
}

impl Lease {
    /// The lease of a server with this `minSessionTimeout`. It is unlimited until the first `renew`.
    pub fn new(shortest_timeout_ms: u32) -> Self {
        Self { shortest_timeout_ms: Some(shortest_timeout_ms.into()), ..Self::default() }
    }

    /// Sets the start of the lease, in milliseconds of the server's clock. `None` ends the lease.
    #[inline]
    pub fn renew(&self, start_ms: Option<u64>) {
        self.start_ms.store(start_ms.unwrap_or(NONE), Ordering::Relaxed);
    }

    /// The epoch in which this member last began to serve; 0 before that. The member has the whole history
    /// before that epoch.
    #[inline]
    pub fn epoch(&self) -> Epoch {
        Epoch(self.epoch.load(Ordering::Relaxed))
    }

    pub fn enter_epoch(&self, epoch: Epoch) {
        self.epoch.store(epoch.0, Ordering::Relaxed);
    }

    /// Makes the lease unlimited until the next [`renew`](Self::renew): no other server can expire a session.
    pub fn stand_alone(&self) {
        self.start_ms.store(UNLIMITED, Ordering::Relaxed);
    }

    /// Whether a session with this timeout may soon expire elsewhere, so its client must be disconnected.
    #[inline]
    pub fn is_over(&self, now_ms: u64, timeout_ms: i32) -> bool {
        let start_ms = self.start_ms.load(Ordering::Relaxed);
        start_ms == NONE
            || now_ms.saturating_sub(start_ms) >= (u64::from(timeout_ms.unsigned_abs()) / 2).max(1)
    }

    /// Whether the lease is at least `age_ms` old, and also over for the shortest possible session.
    #[inline]
    pub fn is_stale(&self, now_ms: u64, tick_ms: u32, age_ms: u64) -> bool {
        self.is_over(now_ms, self.shortest_timeout_ms(tick_ms).max(2 * age_ms).try_into().unwrap_or(i32::MAX))
    }

    /// Milliseconds between two heartbeats of a member.
    #[inline]
    pub fn heartbeat_interval_ms(&self, tick_ms: u32) -> u64 {
        (self.shortest_timeout_ms(tick_ms) / HEARTBEATS_PER_TIMEOUT).max(HEARTBEAT_MS_MIN)
    }

    /// Milliseconds between two sweeps of a client core over its connections.
    #[inline]
    pub fn sweep_interval_ms(&self, tick_ms: u32) -> u64 {
        let by_tick_ms = u64::from(tick_ms / zkfast_config::limits::SWEEPS_PER_TICK);
        by_tick_ms
            .min(self.shortest_timeout_ms(tick_ms) / SWEEPS_PER_TIMEOUT)
            .clamp(SWEEP_MS_MIN, SWEEP_MS_MAX)
    }

    #[inline]
    fn shortest_timeout_ms(&self, tick_ms: u32) -> u64 {
        self.shortest_timeout_ms.unwrap_or(2 * u64::from(tick_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a client still appears to hold a lock that another client has acquired, or a standalone server disconnects it.
    #[test]
    fn lease_lasts_half_of_the_session_timeout() {
        let lease = Lease::default();
        assert!(!lease.is_over(u64::MAX, 4000), "a standalone server");
        lease.renew(None);
        assert!(lease.is_over(0, 4000), "a member that has just started");
        lease.renew(Some(1000));
        for (now_ms, timeout_ms, is_over) in [
            (1000, 4000, false),
            (2999, 4000, false),
            (3000, 4000, true),
            (3000, 10_000, false),
            (1000, 0, false),
        ] {
            assert_eq!(lease.is_over(now_ms, timeout_ms), is_over, "{timeout_ms} ms at {now_ms}");
        }
    }

    #[test]
    fn intervals_follow_the_shortest_session_timeout() {
        for (tick_ms, timeout_ms, expected) in [
            (2000, 4000, (500, 250)),
            (6000, 4000, (500, 250)),
            (100, 40_000, (5000, 25)),
            (2000, 1, (25, 10)),
        ] {
            let lease = Lease::new(timeout_ms);
            assert_eq!((lease.heartbeat_interval_ms(tick_ms), lease.sweep_interval_ms(tick_ms)), expected);
        }
    }
}
