//! The pipeline's two threads: one runs the turns, and the other takes over if the disk hangs.
//!
//! The active thread performs short log writes itself while the disk is fast, because passing them to another thread costs more than most
//! writes (docs/internals/design-decisions.md, "Log writes"). But a disk can hang for seconds, so the thread parks the pipeline
//! in the [`Handoff`] before each write or io_uring submission. Usually it takes the pipeline back afterwards. If the
//! standby thread has taken over, it returns the pipeline at one of its own writes: only the thread that
//! allocated a buffer or a large value can use its memory again.
//!
//! Without the standby: 1. A follower's disk hangs, and blocks its pipeline. 2. Its client cores still answer pings.
//! 3. The leader receives no touches and expires the sessions, so a second client gets a lock while the first is still
//! connected.

use super::disk::log_writer::PAUSE_MS_MIN;
use crate::{
    metrics::Doing,
    pipeline::{
        Pipeline,
        options::StopFlag,
        turn::{Bell, Work},
    },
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

/// How long a write may keep the pipeline; it may take as long again until the other thread looks. Far more than a write
/// takes on a disk that works, and a small part of a tick, in which everybody else counts.
const TAKEOVER_TIMEOUT: Duration = Duration::from_millis(50);

/// After this long without a write, the standby thread looks only this often, and the next write wakes it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Where the pipeline waits while its thread writes.
struct Handoff<T> {
    place: Mutex<Place<T>>,
    /// Rung at the end, when the standby thread leaves the pipeline, and for an idle standby thread.
    changed: Condvar,
    /// Whether the pipeline was left since the standby thread last looked, and whether that thread is idle.
    /// Both change only under the lock.
    was_left: AtomicBool,
    is_idle: AtomicBool,
}

enum Place<T> {
    /// A thread takes its turns.
    Taken,
    /// Its thread has been writing since then.
    Left(T, Instant),
    /// There are no more turns.
    Ended,
}

impl<T> Place<T> {
    fn take(&mut self) -> Option<T> {
        match std::mem::replace(self, Self::Taken) {
            Self::Left(it, _) => Some(it),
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
            place: Mutex::new(Place::Taken),
            changed: Condvar::new(),
            was_left: false.into(),
            is_idle: false.into(),
        }
    }

    fn place(&self) -> MutexGuard<'_, Place<T>> {
        self.place.lock().expect("nobody panics here")
    }

    fn leave(&self, it: T) {
        let mut place = self.place();
        let before = std::mem::replace(&mut *place, Place::Left(it, Instant::now()));
        assert!(matches!(before, Place::Taken), "one thread has it");
        self.was_left.store(true, Relaxed);
        if self.is_idle.load(Relaxed) {
            self.changed.notify_all();
        }
    }

    /// Takes back the parked value, unless the other thread has taken over.
    fn take_back(&self) -> Option<T> {
        self.place().take()
    }

    /// Waits until it was left there for longer than `timeout`, and takes it; `None` when there are no more turns.
    fn stand_by(&self, timeout: Duration) -> Option<T> {
        let mut checked = Instant::now();
        let mut written = checked;
        loop {
            // This thread may have allocated buffers and large values.
            memory::give_back_if_requested();
            let mut place = self.place();
            let last = std::mem::replace(&mut checked, Instant::now());
            let gap_ms = (checked - last).as_millis() as u64;
            if self.was_left.swap(false, Relaxed) || matches!(*place, Place::Left(..)) {
                written = checked;
            }
            self.is_idle.store(checked - written >= IDLE_TIMEOUT, Relaxed);
            match &*place {
                Place::Ended => return None,
                // The other thread has not run either, so its write may be over.
                _ if gap_ms >= PAUSE_MS_MIN => {}
                Place::Left(_, since) if since.elapsed() >= timeout => return place.take(),
                Place::Left(..) | Place::Taken => {}
            }
            let poll = match () {
                () if self.is_idle.load(Relaxed) => IDLE_TIMEOUT,
                () if timeout.is_zero() => TAKEOVER_TIMEOUT,
                () => timeout,
            };
            drop(self.changed.wait_timeout(place, poll).expect("nobody panics here"));
        }
    }

    fn end(&self) {
        *self.place() = Place::Ended;
        self.changed.notify_all();
    }
}

/// The state of the thread that runs the turns.
struct Shift {
    pipeline: Pipeline,
    bell: Bell,
    stop: Arc<StopFlag>,
}

/// One of the pipeline's two threads. The first one takes the turns whenever it can.
pub(crate) struct PipelineThread {
    handoff: Arc<Handoff<Box<Shift>>>,
    first: Option<Box<Shift>>,
}

impl PipelineThread {
    /// Both threads of a pipeline, which end when `stop` is raised and everything in flight is answered.
    pub(crate) fn pair(pipeline: Pipeline, bell: Bell, stop: Arc<StopFlag>) -> [Self; 2] {
        let handoff = Arc::new(Handoff::new());
        let first = Some(Box::new(Shift { pipeline, bell, stop }));
        [Self { handoff: Arc::clone(&handoff), first }, Self { handoff, first: None }]
    }

    /// Takes turns, or stands by, until there are no more.
    ///
    /// # Errors
    /// If the log failed: the process must end, for nothing may be acknowledged any more.
    pub(crate) fn run(self) -> Result<(), LogFailure> {
        let Self { handoff, mut first } = self;
        let is_standby = first.is_none();
        match &mut first {
            Some(shift) => shift.pipeline.begin(),
            None => memory::stay_small(),
        }
        loop {
            let shift = match first.take() {
                Some(shift) => shift,
                None => match handoff.stand_by(if is_standby { TAKEOVER_TIMEOUT } else { Duration::ZERO }) {
                    Some(shift) if !is_standby => shift,
                    Some(shift) => {
                        log::warn!(
                            "a write to the transaction log has taken more than {} ms. The standby thread \
                             keeps serving. No data is lost. \
                             If this repeats, check the disk of dataLogDir and CPU limits",
                            TAKEOVER_TIMEOUT.as_millis()
                        );
                        shift
                    }
                    None => return Ok(()),
                },
            };
            if let Some(shift) = take_turns(&handoff, shift, is_standby)? {
                handoff.end();
                return shift.pipeline.end();
            }
        }
    }
}

/// Takes turns until there are no more, and returns the pipeline; `None` if the other thread has gone on with it.
fn take_turns(
    handoff: &Handoff<Box<Shift>>,
    mut shift: Box<Shift>,
    is_standby: bool,
) -> Result<Option<Box<Shift>>, LogFailure> {
    loop {
        let work = shift.pipeline.work(&shift.stop)?;
        if let Some(due) = shift.pipeline.owners.log.take_due() {
            shift.pipeline.owners.context.counters.activity.go_on(Doing::Writing);
            handoff.leave(shift);
            if is_standby {
                handoff.changed.notify_all();
            }
            due.perform();
            // The other thread may have parked the pipeline for a write of its own. That thread then becomes the
            // standby.
            let Some(back) = handoff.take_back() else { return Ok(None) };
            shift = back;
            continue;
        }
        match work {
            Work::Busy => {}
            Work::Idle => shift.pipeline.wait(&shift.bell, &shift.stop),
            Work::Stopped => return Ok(Some(shift)),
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
        handoff.leave(1);
        assert_eq!(handoff.take_back(), Some(1), "it was in time");
        handoff.leave(2);
        assert_eq!(handoff.stand_by(Duration::ZERO), Some(2));
        assert_eq!(handoff.take_back(), None, "the other one has it");
        handoff.leave(3);
        assert_eq!(handoff.take_back(), Some(3), "and comes back to it");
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
            let left = Instant::now();
            handoff.leave(());
            assert_eq!(other.join().expect("no panic"), Some(()));
            assert!(left.elapsed() >= timeout);
        });
    }

    /// Danger: after a quiet time, a write can hang for seconds before the standby thread looks.
    #[test]
    fn write_wakes_an_idle_standby_thread() {
        let is_prompt = || {
            let handoff = Handoff::new();
            std::thread::scope(|scope| {
                let other = scope.spawn(|| handoff.stand_by(TAKEOVER_TIMEOUT));
                assert!((0..6000).any(|_| {
                    // Sleeps between two looks, because nothing announces that the thread is idle.
                    std::thread::sleep(Duration::from_millis(10));
                    handoff.is_idle.load(Relaxed)
                }));
                let left = Instant::now();
                handoff.leave(());
                assert_eq!(other.join().expect("no panic"), Some(()));
                left.elapsed() < IDLE_TIMEOUT / 2
            })
        };
        // A busy machine can only delay an attempt.
        assert!((0..5).any(|_| is_prompt()));
    }
}
