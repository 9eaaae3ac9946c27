//! Starts the tasks that must not block an event loop, such as writing or reading a snapshot, or writing an
//! epoch file.

use super::{
    clock::{Clock, ManualTime},
    placement::HelperCpus,
};
use std::{io, thread::JoinHandle};

/// At this nice value the scheduler gives a thread a weight of 110, against 1024 for a core.
const BACKGROUND_NICE: i32 = 10;

/// Starts background tasks, each on its own thread. With a manual clock a task runs synchronously, unless a hang is being
/// simulated.
#[derive(Clone, Copy, Debug)]
pub struct BackgroundTasks {
    cpus: HelperCpus,
    manual_time: Option<&'static ManualTime>,
}

#[derive(Debug)]
pub struct BackgroundTask(Option<JoinHandle<()>>);

impl BackgroundTasks {
    /// Creates the task starter for a server with this clock. Tasks get the calling thread's current CPU affinity, so call this
    /// before pinning the thread.
    pub fn new(clock: Clock) -> Self {
        Self { cpus: HelperCpus::like_this_thread(), manual_time: clock.manual_time() }
    }

    /// Runs `work` on a new thread.
    pub fn start(self, name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<BackgroundTask> {
        if self.manual_time.is_some_and(ManualTime::is_work_instant) {
            work();
            return Ok(BackgroundTask(None));
        }
        let thread = self.cpus.spawn(name, move || {
            if self.manual_time.is_none_or(ManualTime::may_work) {
                work();
            }
        });
        Ok(BackgroundTask(Some(thread?)))
    }

    #[inline]
    pub(crate) const fn is_simulated(self) -> bool {
        self.manual_time.is_some()
    }

    /// Starts a task for which the caller is about to wait. With a manual clock, or if no thread can be created,
    /// it runs on the calling thread.
    pub fn start_or_run(self, name: &str, work: impl FnOnce() + Clone + Send + 'static) {
        if self.manual_time.is_some() || self.cpus.spawn(name, work.clone()).is_err() {
            work();
        }
    }

    /// Starts a low-priority task. With more threads than CPUs it gets 10 % of a core's time, so it
    /// progresses without noticeably delaying the cores.
    pub fn start_in_background(
        self,
        name: &str,
        work: impl FnOnce() + Send + 'static,
    ) -> io::Result<BackgroundTask> {
        self.start(name, move || {
            self.lower_priority();
            work();
        })
    }

    /// Runs `work` on a low-priority thread, which inherits the caller's name, and waits for it. If no thread
    /// can be created, `work` is not run.
    pub fn try_in_background(self, work: impl FnOnce() + Send) {
        if self.manual_time.is_some() {
            return work();
        }
        std::thread::scope(|scope| {
            let _ = std::thread::Builder::new().spawn_scoped(scope, || {
                self.lower_priority();
                work();
            });
        });
    }

    /// On Linux this lowers only the calling thread's priority. If it fails, the task competes with the
    /// cores.
    pub fn lower_priority(self) {
        if self.manual_time.is_none() {
            let _ = rustix::process::nice(BACKGROUND_NICE);
        }
    }
}

impl BackgroundTask {
    pub fn is_finished(&self) -> bool {
        self.0.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Waits for the task to end. Fails if it panicked.
    pub fn join(self) -> std::thread::Result<()> {
        self.0.map_or(Ok(()), JoinHandle::join)
    }
}
