//! Lists the processes that have started since a given one, for hosts where `/proc` hides processes.
//!
//! Trying all 4 million PIDs takes seconds, which is too long when `zkfast lock` must end its command. The
//! kernel assigns PIDs in rising order and wraps around. So it is enough to try the new PIDs regularly, and
//! to keep those that exist.

use super::deadline::now;
use rustix::{
    io::Errno,
    process::{Pid, test_kill_process},
};
use std::{collections::HashSet, thread, time::Duration};

/// The time between two updates. A PID is tried in two of them, because its fork may be unfinished at first.
pub(super) const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// The kernel's `PID_MAX_LIMIT`.
const PID_LIMIT: i32 = 1 << 22;

/// The processes of any user that have started since a given one.
pub(super) struct RecentPids {
    alive: HashSet<Pid>,
    /// The next unused PID at each of the last two updates, the older one first.
    marks: [i32; 2],
    updated_at: Duration,
}

impl RecentPids {
    pub(super) fn since(first: Pid) -> Self {
        Self { alive: HashSet::new(), marks: [first.as_raw_pid(); 2], updated_at: now() }
    }

    /// Does nothing before [`UPDATE_INTERVAL`] has passed.
    pub(super) fn update(&mut self) {
        if now() < self.updated_at + UPDATE_INTERVAL {
            return;
        }
        if let Some(end) = next_pid() {
            self.alive.extend(between(self.marks[0], end).filter(|pid| exists(*pid)));
            self.alive.retain(|pid| exists(*pid));
            self.marks = [self.marks[1], end];
        }
        self.updated_at = now();
    }

    /// The PIDs to try. They include duplicates, and PIDs that are not in use.
    pub(super) fn candidates(&self) -> impl Iterator<Item = Pid> {
        let start = self.marks[0];
        self.alive.iter().copied().chain(between(start, next_pid().unwrap_or(start)))
    }
}

pub(super) fn all_pids() -> impl Iterator<Item = Pid> {
    between(1, 1)
}

/// The PIDs from `start` up to but excluding `end`, with wraparound. If both are equal, all PIDs.
fn between(start: i32, end: i32) -> impl Iterator<Item = Pid> {
    let limit = zkfast_procfs::sysctl("kernel/pid_max");
    let limit: i32 = limit.and_then(|text| text.parse().ok()).unwrap_or(PID_LIMIT);
    let (first_end, wrapped_end) = if end > start { (end, 1) } else { (limit, end) };
    (start..first_end).chain(1..wrapped_end).filter_map(Pid::from_raw)
}

/// A PID just after that of the newest process. The id of a new thread is one, and is available also where
/// the mount option `subset=pid` hides `/proc/loadavg`.
fn next_pid() -> Option<i32> {
    match thread::Builder::new().spawn(rustix::thread::gettid) {
        Ok(thread) => thread.join().ok().map(Pid::as_raw_pid),
        Err(_) => zkfast_procfs::newest_pid()?.checked_add(1),
    }
}

fn exists(pid: Pid) -> bool {
    test_kill_process(pid) != Err(Errno::SRCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a long job's hidden worker is forgotten once newer PIDs are tried.
    #[test]
    fn living_process_stays_a_candidate_after_updates() {
        let own = rustix::process::getpid();
        let mut recent = RecentPids::since(own);
        for _ in 0..3 {
            recent.updated_at = Duration::ZERO;
            recent.update();
        }
        assert_ne!(recent.marks[0], own.as_raw_pid());
        assert!(recent.candidates().any(|pid| pid == own));
    }

    #[test]
    fn range_wraps_around() {
        let numbers = |start, end| between(start, end).map(Pid::as_raw_pid).collect::<Vec<_>>();
        assert_eq!(numbers(5, 8), [5, 6, 7]);
        assert_eq!(numbers(PID_LIMIT, 3), [1, 2]);
    }
}
