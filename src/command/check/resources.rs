//! Checks of the limits that the process runs under: open files, CPU quota, memory.

use indicatif::HumanBytes;
use rustix::process::{Resource, getrlimit};

use super::{cgroup, diagnosis::Diagnosis, disk};
use crate::{
    command::checks,
    config::{ZooCfg, limits},
    cores::placement,
};

/// A limit on open files below this is warned of: it is a shell's default, not a choice.
const FILES_MIN: u64 = 4096;

/// Memory for buffers and queues, beside twice the size of the newest snapshot for the tree.
const MEMORY_BYTES_MIN: u64 = 128 << 20;

/// For a server with this many cores.
pub(super) fn examine(cfg: &ZooCfg, cores: usize) -> Vec<Diagnosis> {
    vec![open_files(cfg, cores), cpu(cores), memory(cfg)]
}

fn open_files(cfg: &ZooCfg, cores: usize) -> Diagnosis {
    // The server raises the soft limit to the hard one.
    let files = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    let own = limits::FILES_RESERVED + limits::FILES_PER_CORE * cores as u64;
    let wanted = if cfg.connections_limit > 0 { u64::from(cfg.connections_limit) + own } else { FILES_MIN };
    let what = format!("{files} open files are allowed, enough for {} clients", files.saturating_sub(own));
    let enough = wanted.max(65_536);
    let cure = format!(
        "Raise the hard limit: LimitNOFILE={enough} in the service, or nofile {enough} in /etc/security/limits.conf."
    );
    match checks::enough_files(files, cores) {
        Err(error) => Diagnosis { cure, ..Diagnosis::refusal("open files", error) },
        Ok(()) if files < wanted => {
            Diagnosis::warning("open files", format!("only {what}; more are refused"), cure)
        }
        Ok(()) => Diagnosis::ok("open files", what),
    }
}

fn cpu(cores: usize) -> Diagnosis {
    let cpus = placement::allowed_cpus().len();
    match cgroup::cpu_quota() {
        None => Diagnosis::ok("CPU", format!("{cores} cores on {cpus} CPUs, no quota")),
        Some(quota) if quota >= cores.min(cpus) as f64 => {
            Diagnosis::ok("CPU", format!("{cores} cores, a quota of {quota:.2} CPUs"))
        }
        Some(quota) => Diagnosis::warning(
            "CPU",
            format!(
                "the cgroup's quota is {quota:.2} CPUs for {cores} core(s): under load the kernel pauses the server, which delays \
                 replies and heartbeats"
            ),
            format!(
                "Raise the quota to {cores} CPU(s) or remove it: CPUQuota={cores}00% in the service, --cpus of Docker, limits.cpu in Kubernetes."
            ),
        ),
    }
}

fn memory(cfg: &ZooCfg) -> Diagnosis {
    let system = rustix::system::sysinfo();
    #[allow(clippy::useless_conversion, reason = "its width depends on the architecture")]
    let installed = u64::from(system.totalram).saturating_mul(system.mem_unit.into());
    let (bytes, whose, cure) = match cgroup::memory_limit().filter(|limit| *limit < installed) {
        Some(limit) => (
            limit,
            "the cgroup's memory limit",
            "Raise it: MemoryMax= in the service, --memory of Docker, limits.memory in Kubernetes.",
        ),
        None => (installed, "the machine's memory", "Give the machine more memory."),
    };
    let wanted = MEMORY_BYTES_MIN + 2 * disk::snapshot_bytes(cfg);
    let what = format!("{whose} is {}", HumanBytes(bytes));
    if bytes >= wanted {
        return Diagnosis::ok("memory", what);
    }
    let what = format!(
        "{what}, but the server may need {} for its data and buffers: the kernel would kill it",
        HumanBytes(wanted)
    );
    Diagnosis::warning("memory", what, cure)
}
