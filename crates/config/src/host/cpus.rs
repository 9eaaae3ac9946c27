//! The CPUs that this process may use, and whether its cores are pinned to them.

use std::{num::NonZero, thread::available_parallelism};

/// The numbers of the CPUs in this thread's affinity mask, ascending. Never empty.
///
/// Read it before the first thread is pinned: a pinned thread, and those it starts, see their own CPU alone.
pub fn allowed_cpus() -> Vec<usize> {
    let Ok(mask) = rustix::thread::sched_getaffinity(None) else {
        return vec![0];
    };
    let cpus: Vec<usize> = (0..rustix::thread::CpuSet::MAX_CPU).filter(|cpu| mask.is_set(*cpu)).collect();
    if cpus.is_empty() { vec![0] } else { cpus }
}

/// How many CPUs' worth of time this process may use: the affinity mask, or the CPU quota of its cgroups (v1 and v2)
/// if that is less. At least 1.
pub fn usable_cpus() -> usize {
    available_parallelism().map_or(1, NonZero::get)
}

/// Whether cores are bound to CPUs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Pinning {
    /// Pin only on dedicated CPUs: the process may use as many CPUs as it has cores, and the machine has more. They were then
    /// assigned to it (a CPU set of systemd, Docker or Kubernetes, `taskset`). On shared CPUs, a core that is pinned next to a
    /// busy process waits while other CPUs idle.
    #[default]
    Owned,
    /// Always pin: the operator declares the CPUs dedicated.
    Always,
    /// Never pin: the operator declares the CPUs shared.
    Never,
}
