//! The current activity of a core, for diagnosing a server that seems to hang, and the length of its turns.

use rustix::time::{ClockId, clock_gettime};
use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    thread::{self, ThreadId},
};

/// Reading a thread's CPU time is a system call, so it is done only when the thread may have used this much
/// since the last reading. A turn can therefore appear up to this much longer than it was.
const SAMPLE_NS: u64 = 4_000_000;

/// An upper bound for the CPU time of falling asleep and waking.
const SLEEP_COST_NS: u64 = 50_000;

/// The activity of a core's thread.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Doing {
    /// The thread has not begun its first turn.
    Nothing,
    /// It is in a turn.
    Turning,
    /// It waits for work.
    Asleep,
    /// It writes to the transaction log.
    Writing,
}

/// A core's activity and the start time of its last turn, packed so that a change is one plain store. Written
/// by the thread that currently runs the core's turns.
#[derive(Debug, Default)]
pub struct Activity(AtomicU64);

impl Activity {
    /// The low bits hold the [`Doing`], and the others the time.
    const BITS: u32 = 2;

    /// Records the start of a turn, in milliseconds of the server's clock.
    #[inline]
    pub fn turn(&self, now_ms: u64) {
        self.0.store(now_ms << Self::BITS | Doing::Turning as u64, Relaxed);
    }

    /// Changes the activity, keeping the start time of the turn.
    #[inline]
    pub fn switch_to(&self, doing: Doing) {
        let time_bits = self.0.load(Relaxed) >> Self::BITS << Self::BITS;
        self.0.store(time_bits | doing as u64, Relaxed);
    }

    /// The core's activity, and when its last turn began.
    pub fn read(&self) -> (Doing, u64) {
        let packed = self.0.load(Relaxed);
        let all = [Doing::Nothing, Doing::Turning, Doing::Asleep, Doing::Writing];
        (all[(packed & ((1 << Self::BITS) - 1)) as usize], packed >> Self::BITS)
    }
}

/// Measures the turns of one event loop in CPU time.
#[derive(Debug, Default)]
pub struct TurnMeter {
    /// The time of the last sample, plus the waits that do not count.
    sampled_ns: u64,
    /// The thread and its CPU time in microseconds at the last sample. The pipeline can change threads.
    cpu: Option<(ThreadId, u64)>,
}

impl TurnMeter {
    /// Call this between two turns. Every `SAMPLE_NS` it raises `longest_ms`, and returns the elapsed time
    /// and the CPU time since the last sample, in milliseconds.
    #[inline]
    pub fn note(&mut self, now_ns: u64, longest_ms: &AtomicU64) -> Option<(u64, u64)> {
        if now_ns < self.sampled_ns + SAMPLE_NS { None } else { self.sample(now_ns, longest_ms) }
    }

    /// Leaves a short sleep out of the next sample's elapsed time. A long one may be a pause of the process.
    #[inline]
    pub const fn note_sleep(&mut self, slept_ns: u64) {
        if slept_ns < SAMPLE_NS {
            self.skip(slept_ns.saturating_sub(SLEEP_COST_NS));
        }
    }

    /// Leaves a wait whose cause is known out of the next sample's elapsed time.
    #[inline]
    pub const fn skip(&mut self, waited_ns: u64) {
        self.sampled_ns += waited_ns;
    }

    #[cold]
    fn sample(&mut self, now_ns: u64, longest_ms: &AtomicU64) -> Option<(u64, u64)> {
        let (thread, time) = (thread::current().id(), clock_gettime(ClockId::ThreadCPUTime));
        let cpu_us = time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1000;
        let elapsed_ms = (now_ns - std::mem::replace(&mut self.sampled_ns, now_ns)) / 1_000_000;
        let (last_thread, last_us) = self.cpu.replace((thread, cpu_us))?;
        let cpu_ms = if last_thread == thread { (cpu_us - last_us) / 1000 } else { 0 };
        longest_ms.fetch_max(cpu_ms, Relaxed);
        Some((elapsed_ms, cpu_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// Danger: each request at an everyday rate costs a system call, or a pause during a sleep is missed.
    #[test]
    fn short_sleeps_cause_few_samples() {
        let (mut meter, longest_ms) = (TurnMeter::default(), AtomicU64::new(0));
        let samples = (1..=800).filter(|round| {
            meter.note_sleep(MS);
            meter.note(round * MS, &longest_ms).is_some()
        });
        assert_eq!(samples.count(), 9, "the first sample has no result");
        meter.note_sleep(600 * MS);
        assert_eq!(meter.note(1400 * MS, &longest_ms).map(|(elapsed_ms, _)| elapsed_ms), Some(600));
    }

    /// Danger: a sleep or another thread's work counts as a long turn, or a long turn does not count.
    #[test]
    fn turns_are_measured_in_cpu_time_of_their_thread() {
        let (mut meter, longest_ms) = (TurnMeter::default(), AtomicU64::new(0));
        let cpu = || std::time::Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap();
        assert_eq!(meter.note(1000 * MS, &longest_ms), None);
        let begun = cpu();
        while (cpu() - begun).as_millis() <= 20 {}
        let (elapsed_ms, cpu_ms) = meter.note(61_000 * MS, &longest_ms).unwrap();
        assert!(elapsed_ms == 60_000 && (20..30_000).contains(&cpu_ms), "{elapsed_ms} {cpu_ms}");
        thread::scope(|scope| {
            _ = scope.spawn(|| assert_eq!(meter.note(62_000 * MS, &longest_ms), Some((1000, 0))))
        });
        assert_eq!(longest_ms.load(Relaxed), cpu_ms);
    }

    #[test]
    fn core_activity_includes_the_time_of_its_last_turn() {
        let activity = Activity::default();
        assert_eq!(activity.read(), (Doing::Nothing, 0));
        activity.turn(5000);
        assert_eq!(activity.read(), (Doing::Turning, 5000));
        for doing in [Doing::Writing, Doing::Asleep] {
            activity.switch_to(doing);
            assert_eq!(activity.read(), (doing, 5000));
        }
    }
}
