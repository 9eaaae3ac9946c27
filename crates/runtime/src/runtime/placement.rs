//! Which CPUs this process may use, and where its cores run.

use std::{cmp::Reverse, collections::HashMap, fmt, fs};
use zkfast_config::cpus::{HostCpus, Pinning, allowed_cpus};

/// A saved CPU affinity mask. A thread started by a pinned thread inherits its CPU; use this mask for threads that must not
/// compete for that CPU.
#[derive(Clone, Copy, Debug)]
pub struct HelperCpus {
    cpus: Option<rustix::thread::CpuSet>,
}

impl HelperCpus {
    /// Captures the calling thread's CPU affinity. Call this before pinning the thread.
    pub fn like_this_thread() -> Self {
        Self { cpus: rustix::thread::sched_getaffinity(None).ok() }
    }

    /// Starts a thread with the saved affinity.
    pub fn spawn<T: Send + 'static>(
        self,
        name: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> std::io::Result<std::thread::JoinHandle<T>> {
        std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            // Set the affinity only if it differs: a sandbox may kill the process for this system call.
            if let Some(cpus) = self.cpus.filter(|_| self.cpus != Self::like_this_thread().cpus) {
                // If this fails, the thread shares its parent's CPU, which is slower but still correct.
                let _ = rustix::thread::sched_setaffinity(None, &cpus);
            }
            work()
        })
    }
}

/// The CPUs to which the cores are pinned.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Placement {
    Anywhere,
    /// One CPU for each core: those of the client cores in their order, then the pipeline's.
    Bound(Vec<usize>),
}

impl Placement {
    /// Chooses the placement of `cores` cores. Call this before the first thread is pinned.
    pub fn choose(cores: usize, pinning: Pinning) -> Self {
        if !HostCpus::read().pins(cores, pinning) {
            return Self::Anywhere;
        }
        let cpus: Vec<Cpu> = allowed_cpus().into_iter().map(Cpu::read).collect();
        Self::Bound(spread(&cpus, cores))
    }

    /// The CPU of core `index`, where the pipeline has the last index. `None` if it is not pinned.
    pub fn cpu(&self, index: usize) -> Option<usize> {
        match self {
            Self::Anywhere => None,
            Self::Bound(cpus) => Some(cpus[index % cpus.len()]),
        }
    }
}

impl fmt::Display for Placement {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anywhere => out.write_str("on any CPU"),
            Self::Bound(cpus) => {
                let cpus: Vec<String> = cpus.iter().map(usize::to_string).collect();
                write!(out, "bound to CPU {}", cpus.join(", "))
            }
        }
    }
}

/// A CPU, and the hardware that it shares with others.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Cpu {
    number: usize,
    /// The CPU's SMT siblings, including itself, in the kernel's list format.
    siblings: String,
    /// The CPUs that share its last-level cache.
    cache: String,
}

impl Cpu {
    /// If the kernel does not report the topology, nothing counts as shared.
    fn read(number: usize) -> Self {
        let read = |file: &str| {
            let path = format!("/sys/devices/system/cpu/cpu{number}/{file}");
            fs::read_to_string(path).map(|text| text.trim().to_owned()).ok()
        };
        let siblings = read("topology/thread_siblings_list").unwrap_or_else(|| number.to_string());
        let last_cache = (1..=4).rev().find_map(|index| read(&format!("cache/index{index}/shared_cpu_list")));
        Self { number, siblings, cache: last_cache.unwrap_or_default() }
    }
}

/// Chooses `count` CPUs. They share one last-level cache where possible, and include SMT siblings only if no
/// other CPUs remain.
///
/// The last CPU is the pipeline's. If possible, it has no sibling among the chosen ones. Of those it has the
/// highest number, because interrupts and other processes are most likely on the first CPUs.
fn spread(cpus: &[Cpu], count: usize) -> Vec<usize> {
    let mut cpus_per_cache: HashMap<&str, usize> = HashMap::new();
    for cpu in cpus {
        *cpus_per_cache.entry(&cpu.cache).or_default() += 1;
    }
    // Second SMT siblings come last. Otherwise the CPUs of the cache with the most CPUs come first.
    let mut ranked: Vec<_> = cpus.iter().enumerate().collect();
    ranked.sort_by_cached_key(|&(index, cpu)| {
        let is_second = cpus[..index].iter().any(|other| other.siblings == cpu.siblings);
        (is_second, Reverse(cpus_per_cache[cpu.cache.as_str()]), &cpu.cache, cpu.number)
    });
    let mut chosen: Vec<&Cpu> = ranked.into_iter().map(|(_, cpu)| cpu).take(count).collect();
    let has_sibling = |cpu: &Cpu| chosen.iter().filter(|other| other.siblings == cpu.siblings).count() > 1;
    let pipeline = chosen.iter().max_by_key(|cpu| (!has_sibling(cpu), cpu.number)).map(|cpu| cpu.number);
    chosen.sort_by_key(|cpu| (Some(cpu.number) == pipeline, cpu.number));
    chosen.into_iter().map(|cpu| cpu.number).collect()
}

/// Binds the calling thread to one CPU. Where the system refuses, the thread stays where the scheduler puts it.
pub fn pin_to(cpu: usize) {
    let mut set = rustix::thread::CpuSet::new();
    set.set(cpu);
    if let Err(error) = rustix::thread::sched_setaffinity(None, &set) {
        log::warn!("cannot pin a thread to CPU {cpu}: {error}. It runs unpinned");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_config::cpus::usable_cpus;

    #[test]
    fn the_quota_never_gives_more_than_the_mask() {
        let allowed = allowed_cpus();
        assert!(allowed.is_sorted() && !allowed.is_empty());
        assert!((1..=allowed.len()).contains(&usable_cpus()));
    }

    /// Parses a comma-separated list in which each CPU is `NUMBER SIBLINGS CACHE`.
    fn cpus(text: &str) -> Vec<Cpu> {
        let cpu = |words: &str| {
            let [number, siblings, cache] = words.split(' ').collect::<Vec<_>>()[..] else {
                panic!("{words}")
            };
            Cpu { number: number.parse().unwrap(), siblings: siblings.into(), cache: cache.into() }
        };
        text.split(", ").map(cpu).collect()
    }

    /// Danger: the pipeline shares a physical core with a client core, or half of the cores use another
    /// cache, while better CPUs are idle.
    #[test]
    fn placement_avoids_smt_siblings_and_shares_one_cache() {
        let small = cpus("0 0 a, 1 1 a");
        assert_eq!(spread(&small, 2), [0, 1]);
        assert_eq!(spread(&small, 1), [0]);
        // Siblings are n and n+4.
        let threads = cpus("0 0,4 a, 1 1,5 a, 2 2,6 a, 3 3,7 a, 4 0,4 a, 5 1,5 a, 6 2,6 a, 7 3,7 a");
        assert_eq!(spread(&threads, 4), [0, 1, 2, 3]);
        assert_eq!(spread(&threads, 6), [0, 1, 2, 4, 5, 3], "3 has its units for itself");
        assert_eq!(spread(&threads, 8), [0, 1, 2, 3, 4, 5, 6, 7]);
        let sockets = cpus("0 0 a, 1 1 b, 2 2 a, 3 3 b, 4 4 b");
        assert_eq!(spread(&sockets, 3), [1, 3, 4]);
        assert_eq!(spread(&sockets, 4), [0, 1, 3, 4]);
    }

    #[test]
    fn pinning_option_decides_whether_cores_are_bound() {
        let all = allowed_cpus().len();
        assert_eq!(Placement::choose(all, Pinning::Never), Placement::Anywhere);
        assert!(
            matches!(Placement::choose(all, Pinning::Always), Placement::Bound(cpus) if cpus.len() == all)
        );
    }
}
