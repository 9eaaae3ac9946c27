//! The pipeline's two threads: one runs the turns, and the other takes over if the disk hangs.
//!
//! While the disk is fast, the active thread performs short log writes itself, because passing them to
//! another thread costs more than most writes (docs/internals/design-decisions.md, "Log writes"). But a disk
//! can hang for seconds, so the thread **parks** the pipeline in the [`Handoff`] before each write or
//! io_uring submission. Usually it takes the pipeline back afterwards. If the standby thread has taken over,
//! it returns the pipeline at one of its own writes: only the thread that allocated a buffer or a large value
//! can reuse its memory.
//!
//! Without the standby: 1. A follower's disk hangs, and blocks its pipeline. 2. Its client cores still answer pings.
//! 3. The leader receives no touches and expires the sessions, so a second client gets a lock while the first is still
//! connected.

use super::disk::log_writer::PAUSE_MS_MIN;
use crate::{
    metrics::Doing,
    pipeline::{Pipeline, options::StopFlag, sleep::WakeSource, turn::Work},
    runtime::memory,
};
use std::{
    sync::{
        Arc, Condvar, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use zkfast_storage::LogFailure;

/// How long the pipeline stays parked before the standby thread takes over. That thread polls at the same
/// interval, so a takeover may take twice as long. This is far more than a write takes on a working disk, and
/// a small part of a tick, which is the unit of the other timeouts.
const TAKEOVER_TIMEOUT: Duration = Duration::from_millis(50);

/// After this time without a write, the standby thread polls at this interval, and the next write wakes it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Holds the parked pipeline while its thread writes.
struct Handoff<T> {
    parking: Mutex<Parking<T>>,
    /// Signalled at shutdown, when the standby thread parks the pipeline, and to wake an idle standby thread.
    changed: Condvar,
    /// Whether the pipeline was parked since the standby thread's last poll, and whether that thread is idle.
    /// Both change only under the lock.
    was_parked: AtomicBool,
    is_idle: AtomicBool,
}

enum Parking<T> {
    /// A thread runs the turns.
    Taken,
    /// The thread has been writing since this instant.
    Parked(T, Instant),
    /// There are no more turns.
    Ended,
}

impl<T> Parking<T> {
    fn take(&mut self) -> Option<T> {
        match std::mem::replace(self, Self::Taken) {
            Self::Parked(value, _) => Some(value),
            other => {
                *self = other;
                None
            }
        }
    }
}

impl<T> Handoff<T> {
    fn new() -> Self {
        Self {
            parking: Mutex::new(Parking::Taken),
            changed: Condvar::new(),
            was_parked: false.into(),
            is_idle: false.into(),
        }
    }

    fn parking(&self) -> MutexGuard<'_, Parking<T>> {
        self.parking.lock().expect("no thread panics under this lock")
    }

    fn park(&self, value: T) {
        let mut parking = self.parking();
        let before = std::mem::replace(&mut *parking, Parking::Parked(value, Instant::now()));
        assert!(matches!(before, Parking::Taken), "one thread has it");
        self.was_parked.store(true, Relaxed);
        if self.is_idle.load(Relaxed) {
            self.changed.notify_all();
        }
    }

    /// Takes back the parked value, unless the other thread has taken over.
    fn take_back(&self) -> Option<T> {
        self.parking().take()
    }

    /// Waits until the value has been parked for `timeout`, and takes it. Returns `None` at shutdown.
    fn stand_by(&self, timeout: Duration) -> Option<T> {
        let mut checked = Instant::now();
        let mut last_write = checked;
        loop {
            // This thread may own free memory from the turns that it has run.
            memory::give_back_if_requested();
            let mut parking = self.parking();
            let last = std::mem::replace(&mut checked, Instant::now());
            let gap_ms = (checked - last).as_millis() as u64;
            if self.was_parked.swap(false, Relaxed) || matches!(*parking, Parking::Parked(..)) {
                last_write = checked;
            }
            self.is_idle.store(checked - last_write >= IDLE_TIMEOUT, Relaxed);
            match &*parking {
                Parking::Ended => return None,
                // The whole process was paused, so the write only seems slow.
                _ if gap_ms >= PAUSE_MS_MIN => {}
                Parking::Parked(_, since) if since.elapsed() >= timeout => return parking.take(),
                Parking::Parked(..) | Parking::Taken => {}
            }
            let poll = match () {
                () if self.is_idle.load(Relaxed) => IDLE_TIMEOUT,
                () if timeout.is_zero() => TAKEOVER_TIMEOUT,
                () => timeout,
            };
            drop(self.changed.wait_timeout(parking, poll).expect("no thread panics under this lock"));
        }
    }

    fn end(&self) {
        *self.parking() = Parking::Ended;
        self.changed.notify_all();
    }
}

struct LoopState {
    pipeline: Pipeline,
    bell: WakeSource,
    stop: Arc<StopFlag>,
}

/// One of the pipeline's two threads. The first one runs the turns whenever it can.
pub(crate) struct PipelineThread {
    handoff: Arc<Handoff<Box<LoopState>>>,
    first: Option<Box<LoopState>>,
}

impl PipelineThread {
    /// Returns both threads. They end when `stop` is raised and all requests in flight are answered.
    pub(crate) fn pair(pipeline: Pipeline, bell: WakeSource, stop: Arc<StopFlag>) -> [Self; 2] {
        let handoff = Arc::new(Handoff::new());
        let first = Some(Box::new(LoopState { pipeline, bell, stop }));
        [Self { handoff: Arc::clone(&handoff), first }, Self { handoff, first: None }]
    }

    /// Runs turns or stands by, until shutdown. After an error the process must end, because nothing may be
    /// acknowledged any more.
    pub(crate) fn run(self) -> Result<(), LogFailure> {
        let Self { handoff, mut first } = self;
        let is_standby = first.is_none();
        match &mut first {
            Some(state) => state.pipeline.begin(),
            None => memory::stay_small(),
        }
        loop {
            let state = match first.take() {
                Some(state) => state,
                None => match handoff.stand_by(if is_standby { TAKEOVER_TIMEOUT } else { Duration::ZERO }) {
                    Some(state) if !is_standby => state,
                    Some(state) => {
                        log::warn!(
                            "a write to the transaction log has taken more than {} ms. The standby thread \
                             keeps serving. No data is lost. \
                             If this repeats, check the disk of dataLogDir and CPU limits",
                            TAKEOVER_TIMEOUT.as_millis()
                        );
                        state
                    }
                    None => return Ok(()),
                },
            };
            if let Some(state) = take_turns(&handoff, state, is_standby)? {
                handoff.end();
                return state.pipeline.end();
            }
        }
    }
}

/// Runs turns until shutdown, and returns the pipeline. Returns `None` if the other thread has taken over.
fn take_turns(
    handoff: &Handoff<Box<LoopState>>,
    mut state: Box<LoopState>,
    is_standby: bool,
) -> Result<Option<Box<LoopState>>, LogFailure> {
    loop {
        let work = state.pipeline.work(&state.stop)?;
        if let Some(due) = state.pipeline.owners.log.take_due() {
            state.pipeline.owners.context.counters.activity.switch_to(Doing::Writing);
            handoff.park(state);
            if is_standby {
                handoff.changed.notify_all();
            }
            due.perform();
            // The other thread may have parked the pipeline for a write of its own. That thread then becomes the
            // standby.
            let Some(back) = handoff.take_back() else { return Ok(None) };
            state = back;
            continue;
        }
        match work {
            Work::Busy => {}
            Work::Idle => state.pipeline.wait(&state.bell, &state.stop),
            Work::Stopped => return Ok(Some(state)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: two threads take the pipeline's turns at the same time, or none does.
    #[test]
    fn standby_takes_over_from_blocked_thread() {
        let handoff = Handoff::new();
        handoff.park(1);
        assert_eq!(handoff.take_back(), Some(1), "the write ended in time");
        handoff.park(2);
        assert_eq!(handoff.stand_by(Duration::ZERO), Some(2));
        assert_eq!(handoff.take_back(), None, "the standby thread has taken over");
        handoff.park(3);
        assert_eq!(handoff.take_back(), Some(3), "a later write is taken back again");
        handoff.end();
        assert_eq!(handoff.stand_by(Duration::MAX), None);
        assert_eq!(handoff.take_back(), None);
    }

    /// Danger: the pipeline changes its thread with each write, though the disk is quick.
    #[test]
    fn the_standby_thread_waits_for_its_timeout() {
        let handoff = Handoff::new();
        let timeout = Duration::from_millis(20);
        std::thread::scope(|scope| {
            let other = scope.spawn(|| handoff.stand_by(timeout));
            let parked = Instant::now();
            handoff.park(());
            assert_eq!(other.join().expect("no panic"), Some(()));
            assert!(parked.elapsed() >= timeout);
        });
    }

    /// Danger: after an idle period, a write can hang for seconds before the standby thread polls.
    #[test]
    fn write_wakes_an_idle_standby_thread() {
        let is_prompt = || {
            let handoff = Handoff::new();
            std::thread::scope(|scope| {
                let other = scope.spawn(|| handoff.stand_by(TAKEOVER_TIMEOUT));
                assert!((0..6000).any(|_| {
                    // Polls, because nothing signals that the thread is idle.
                    std::thread::sleep(Duration::from_millis(10));
                    handoff.is_idle.load(Relaxed)
                }));
                let parked = Instant::now();
                handoff.park(());
                assert_eq!(other.join().expect("no panic"), Some(()));
                parked.elapsed() < IDLE_TIMEOUT / 2
            })
        };
        // A busy machine can only delay an attempt.
        assert!((0..5).any(|_| is_prompt()));
    }
}
