//! Reads the CPU time and memory of the server's process and of the generator from the kernel.

use crate::measure::clock::{Nanos, SECOND};
use anyhow::Context;
use rustix::{
    process::{Resource, Rlimit, getrlimit, setrlimit},
    time::{ClockId, clock_gettime},
};
use zkfast_procfs::{Fields, ProcessStat};

/// The resource use of a local process at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// User and system time of all its threads so far, in nanoseconds; the kernel counts ticks of 10 ms.
    pub cpu: Nanos,
    /// Resident memory in bytes.
    pub resident_bytes: u64,
}

/// Reads `/proc/PID/stat` and `/proc/PID/status`.
pub fn usage(pid: u32) -> anyhow::Result<Usage> {
    let no_process = || {
        format!(
            "there is no process {pid} on this machine; name the server's with --pid (a number, as `pgrep java` or \
             `pgrep zkfast` prints it), or leave --pid out if it runs elsewhere"
        )
    };
    let stat = ProcessStat::read(format!("/proc/{pid}")).with_context(no_process)?;
    let status = Fields::read(format!("/proc/{pid}/status")).with_context(no_process)?;
    Ok(Usage { cpu: stat.cpu_time().as_nanos() as Nanos, resident_bytes: status.bytes("VmRSS").unwrap_or(0) })
}

/// The sum over several processes; `None` if `pids` is empty.
pub fn usage_of_all(pids: &[u32]) -> anyhow::Result<Option<Usage>> {
    let mut all: Option<Usage> = None;
    for pid in pids {
        let own = usage(*pid)?;
        let sum = all.get_or_insert_default();
        sum.cpu += own.cpu;
        sum.resident_bytes += own.resident_bytes;
    }
    Ok(all)
}

/// The CPU time so far of a process's threads whose names begin with `name`.
pub fn cpu_of_threads(pid: u32, name: &str) -> Nanos {
    let threads = ProcessStat::of_threads(format!("/proc/{pid}"));
    let named = threads.iter().filter(|thread| thread.name.starts_with(name));
    named.map(|thread| thread.cpu_time().as_nanos() as Nanos).sum()
}

pub(crate) fn own_cpu_time() -> Nanos {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec.cast_unsigned() * SECOND + time.tv_nsec.cast_unsigned()
}

/// Raises the limit of open files to what the system allows this user.
pub fn raise_open_files_limit() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // If this fails, a run reports the limit when it cannot open a socket.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_is_seen() {
        let own = usage(std::process::id()).unwrap();
        assert!(own.resident_bytes > 0);
        assert!(usage(u32::MAX).is_err());
        assert!(own_cpu_time() > 0);
    }
}
