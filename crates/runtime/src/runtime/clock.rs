//! The two clocks: a monotonic clock for deadlines, and the wall clock for ctime and mtime (R16).

use crate::metrics::mutex::locked;
use std::{
    sync::{
        Condvar, Mutex, PoisonError,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use zkfast_config::calendar::wall_ms;

/// Both clocks, as all cores share them; cheap to copy.
#[derive(Clone, Copy, Debug)]
pub struct Clock(Source);

#[derive(Clone, Copy, Debug)]
enum Source {
    /// The system clock, measured from this reading at the server's start. `Instant` would take four times
    /// the instructions.
    Machine(u64),
    Manual(&'static ManualTime),
}

/// Time that only advances manually, for tests and simulated servers.
#[derive(Debug, Default)]
pub struct ManualTime {
    since_start_ns: AtomicU64,
    wall_ms: AtomicI64,
    /// The time that each reading of the monotonic clock takes.
    reading_ns: AtomicU64,
    work: Mutex<BackgroundWork>,
    work_changes: Condvar,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum BackgroundWork {
    #[default]
    TakesNoTime,
    Hangs,
    IsCancelled,
}

impl ManualTime {
    /// Creates an independent clock that lives as long as the process.
    pub fn begin() -> &'static Self {
        Box::leak(Box::default())
    }

    /// Advances both clocks.
    pub fn pass(&self, by: Duration) {
        self.since_start_ns.fetch_add(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
        self.leap(i64::try_from(by.as_millis()).unwrap_or(i64::MAX));
    }

    /// From now on each reading of the monotonic clock advances it by `ns`, so that time slices end within a
    /// turn.
    pub fn set_reading_ns(&self, ns: u64) {
        self.reading_ns.store(ns, Ordering::Relaxed);
    }

    /// Makes background threads hang from now on, for example to simulate a stalled disk.
    pub fn hang_work(&self) {
        self.set_work(BackgroundWork::Hangs);
    }

    /// Cancels background work that has not started, because the server has stopped.
    pub fn cancel_work(&self) {
        self.set_work(BackgroundWork::IsCancelled);
    }

    fn set_work(&self, work: BackgroundWork) {
        *locked(&self.work) = work;
        self.work_changes.notify_all();
    }

    /// Called by a background thread before its work. Blocks during a simulated hang, then returns whether to run the work.
    pub(super) fn may_work(&self) -> bool {
        let work = self.work_changes.wait_while(locked(&self.work), |work| *work == BackgroundWork::Hangs);
        *work.unwrap_or_else(PoisonError::into_inner) == BackgroundWork::TakesNoTime
    }

    /// Whether background work runs synchronously.
    pub(super) fn is_work_instant(&self) -> bool {
        *locked(&self.work) == BackgroundWork::TakesNoTime
    }

    /// Steps only the wall clock, forward or back, in milliseconds.
    pub fn leap(&self, by_ms: i64) {
        self.wall_ms.fetch_add(by_ms, Ordering::Relaxed);
    }
}

impl Clock {
    /// The machine's clocks, with the monotonic one starting now.
    pub fn start() -> Self {
        Self(Source::Machine(system_monotonic_ns()))
    }

    /// Clocks that advance only with `time`.
    pub const fn manual(time: &'static ManualTime) -> Self {
        Self(Source::Manual(time))
    }

    /// Milliseconds since the server started, plus 1 so that 0 can mean "never". Never decreases.
    #[inline]
    pub fn now_ms(&self) -> u64 {
        Self::ms_of(self.now_ns())
    }

    /// What [`now_ms`](Self::now_ms) returns at this reading of [`now_ns`](Self::now_ns).
    #[inline]
    pub const fn ms_of(now_ns: u64) -> u64 {
        now_ns / 1_000_000 + 1
    }

    /// Nanoseconds since the server started. Never goes back.
    #[inline]
    pub fn now_ns(&self) -> u64 {
        match self.0 {
            Source::Machine(start_ns) => system_monotonic_ns() - start_ns,
            Source::Manual(time) => {
                time.since_start_ns.fetch_add(time.reading_ns.load(Ordering::Relaxed), Ordering::Relaxed)
            }
        }
    }

    #[inline]
    pub const fn manual_time(&self) -> Option<&'static ManualTime> {
        match self.0 {
            Source::Machine(_) => None,
            Source::Manual(time) => Some(time),
        }
    }

    /// A number of milliseconds that differs between two runs of the server on one machine: the seed of session ids (S1).
    pub fn start_ms(&self) -> i64 {
        match self.0 {
            Source::Machine(_) => (system_monotonic_ns() / 1_000_000).cast_signed(),
            Source::Manual(time) => time.wall_ms.load(Ordering::Relaxed),
        }
    }

    /// A seed that is unlikely to be equal on two servers started at the same moment. With a manual clock it is deterministic.
    pub fn seed(&self) -> u64 {
        match self.0 {
            Source::Machine(_) => {
                SystemTime::now().duration_since(UNIX_EPOCH).map_or(1, |since| since.as_nanos() as u64)
            }
            Source::Manual(time) => time.wall_ms.load(Ordering::Relaxed).cast_unsigned(),
        }
    }

    /// Milliseconds since 1970. The wall clock may jump in either direction.
    #[inline]
    pub fn wall_ms(&self) -> i64 {
        match self.0 {
            Source::Machine(_) => wall_ms(),
            Source::Manual(time) => time.wall_ms.load(Ordering::Relaxed),
        }
    }
}

/// Nanoseconds of the machine's monotonic clock (CLOCK_MONOTONIC).
#[inline]
fn system_monotonic_ns() -> u64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    (time.tv_sec * 1_000_000_000 + time.tv_nsec).cast_unsigned()
}
