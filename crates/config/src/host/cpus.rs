//! The CPUs that this process may use, and whether its cores are pinned to them.

use std::{fs, num::NonZero, thread::available_parallelism};

/// The numbers of the CPUs in this thread's affinity mask, ascending. Never empty.
///
/// Read it before the first thread is pinned: a pinned thread, and those it starts, see their own CPU alone.
pub fn allowed_cpus() -> Vec<usize> {
    let mask = rustix::thread::sched_getaffinity(None).unwrap_or_default();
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
    /// Pin only on dedicated CPUs. On shared CPUs, a core that is pinned next to a busy process waits while
    /// other CPUs idle.
    ///
    /// The CPUs count as dedicated if the process may use exactly as many as it has cores, and the machine
    /// has more. They were then assigned by a CPU set of systemd, Docker or Kubernetes, or by `taskset`. A
    /// set of isolated CPUs is dedicated too, whatever its size.
    #[default]
    IfDedicated,
    /// Always pin: the operator declares the CPUs dedicated.
    Always,
    /// Never pin: the operator declares the CPUs shared.
    Never,
}

/// The facts that decide whether cores are pinned.
#[derive(Clone, Debug)]
pub struct HostCpus {
    /// The CPUs of the affinity mask.
    allowed: Vec<usize>,
    /// The allowed CPUs that `isolcpus` names. The scheduler moves no thread to or from such a CPU.
    isolated: Vec<usize>,
    /// The numbers of [`usable_cpus`], and of the machine's online CPUs.
    usable: usize,
    online: usize,
}

impl HostCpus {
    /// Call this on a thread that is not pinned. Without `/sys`, no CPU counts as isolated.
    pub fn read() -> Self {
        let list = |name: &str| {
            parse_list(&fs::read_to_string(format!("/sys/devices/system/cpu/{name}")).unwrap_or_default())
        };
        let (allowed, mut isolated) = (allowed_cpus(), list("isolated"));
        isolated.retain(|cpu| allowed.contains(cpu));
        Self { allowed, isolated, usable: usable_cpus(), online: list("online").len() }
    }

    /// Whether a server with this many cores pins them.
    ///
    /// A set that has ordinary CPUs too is not dedicated because of its isolated ones: a container without a
    /// CPU set may use every CPU, also those that were isolated for another program.
    pub fn pins(&self, cores: usize, pinning: Pinning) -> bool {
        let is_assigned = self.allowed.len() == cores && self.usable == cores && self.online > cores;
        match pinning {
            Pinning::IfDedicated => is_assigned || self.isolated.len() == self.allowed.len(),
            Pinning::Always => true,
            Pinning::Never => false,
        }
    }

    /// The isolated CPUs that this process may use, if its cores are not pinned. The scheduler does not
    /// balance threads over such CPUs, so all cores may share one.
    pub fn unbalanced(&self, cores: usize, pinning: Pinning) -> &[usize] {
        if self.allowed.len() == 1 || self.pins(cores, pinning) { &[] } else { &self.isolated }
    }
}

/// The numbers in one of the kernel's lists, such as `0-3,8`.
fn parse_list(list: &str) -> Vec<usize> {
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(first.parse::<usize>().ok()?..=last.parse().ok()?)
    };
    list.trim().split(',').filter_map(range).flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a CPU in the middle or at the end of a range is not seen as isolated or online.
    #[test]
    fn kernel_cpu_lists_are_parsed() {
        for (list, cpus) in [
            ("0\n", &[0][..]),
            ("0-3,8\n", &[0, 1, 2, 3, 8]),
            ("0,2,4-5", &[0, 2, 4, 5]),
            ("\n", &[]),
            ("3-1", &[]),
        ] {
            assert_eq!(parse_list(list), cpus, "{list}");
        }
        assert!(HostCpus::read().online >= allowed_cpus().len());
    }

    /// Danger: all cores share one isolated CPU without a warning, or a server in a container takes the CPUs
    /// that were isolated for another program.
    #[test]
    fn cores_on_isolated_cpus_are_pinned_or_reported() {
        use Pinning::{Always, IfDedicated, Never};
        // On a machine with 16 CPUs: allowed, isolated, cores, option; then pinned, and reported.
        for (allowed, isolated, cores, pinning, pins, reported) in [
            ("0-15", "", 8, IfDedicated, false, ""),
            ("0-15", "", 16, IfDedicated, false, ""),
            ("4-7", "", 4, IfDedicated, true, ""),
            ("4-15", "", 8, IfDedicated, false, ""),
            ("4-15", "4-15", 8, IfDedicated, true, ""),
            ("4-15", "4-15", 8, Never, false, "4-15"),
            ("4", "4", 2, Never, false, ""),
            ("0-15", "4-15", 8, IfDedicated, false, "4-15"),
            ("0-15", "4-15", 8, Always, true, ""),
            ("2-5", "4-5", 4, IfDedicated, true, ""),
            ("2-5", "4-5", 3, IfDedicated, false, "4-5"),
        ] {
            let (allowed, isolated) = (parse_list(allowed), parse_list(isolated));
            let host = HostCpus { usable: allowed.len(), online: 16, allowed, isolated };
            let found = (host.pins(cores, pinning), host.unbalanced(cores, pinning));
            assert_eq!(found, (pins, &parse_list(reported)[..]), "{host:?}, {cores} cores, {pinning:?}");
        }
    }
}
