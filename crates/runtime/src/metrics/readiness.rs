//! Whether a new client could open a session, as each event loop reports it. `/readyz` shows the result.

use super::{MetricsRegistry, mutex::locked};
use std::{
    sync::Mutex,
    time::{Duration, Instant},
};

/// The reply to most four-letter words from a server without a role.
pub const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests";

/// A server that makes no progress for this long is not ready. A leader change takes less.
pub const STALL_MS: u64 = 2000;

/// The time of an event loop's last report, and the obstacle that it reported.
#[derive(Debug, Default)]
pub struct ReadinessReport(Mutex<Option<(Instant, Option<&'static str>)>>);

impl ReadinessReport {
    /// `obstacle` is why no session can be opened, if any. Call this several times per [`STALL_MS`].
    #[inline]
    pub fn report(&self, obstacle: Option<&'static str>) {
        *locked(&self.0) = Some((Instant::now(), obstacle));
    }

    /// The current obstacle. It is `unreported` before the first report.
    fn obstacle(&self, unreported: Option<&'static str>) -> Option<&'static str> {
        match *locked(&self.0) {
            Some((at, None)) if at.elapsed() >= Duration::from_millis(STALL_MS) => {
                Some("A thread of this server is stalled")
            }
            Some((_, obstacle)) => obstacle,
            None => unreported,
        }
    }
}

impl MetricsRegistry {
    /// Why a new client could not open a session now.
    pub fn session_obstacle(&self) -> Option<&'static str> {
        let of_pipeline = self.pipeline().readiness.obstacle((!self.is_serving()).then_some(NOT_SERVING));
        of_pipeline.or_else(|| self.cores().iter().find_map(|core| core.readiness.obstacle(None)))
    }
}
