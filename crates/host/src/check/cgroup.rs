//! The CPU quota of this process's control groups, v1 and v2. The quota of any ancestor counts, too.

use std::{
    fs,
    path::{Path, PathBuf},
};
use zkfast_procfs::{Cgroup, read_text};

/// The smallest quota, as a number of CPUs; `None` without a quota.
pub(super) fn cpu_quota() -> Option<f64> {
    let quota = |dir: PathBuf| {
        let read = |name: &str| fs::read_to_string(dir.join(name)).ok();
        let text =
            read("cpu.max").or_else(|| Some(read("cpu.cfs_quota_us")? + &read("cpu.cfs_period_us")?))?;
        // "No quota" is `max` or -1.
        let mut numbers =
            text.split_whitespace().map(|word| word.parse::<u32>().ok().filter(|number| *number > 0));
        Some(f64::from(numbers.next()??) / f64::from(numbers.next()??))
    };
    directories().into_iter().filter_map(quota).min_by(f64::total_cmp)
}

/// The process's groups, with their ancestors. In a container the mount's root is its own group.
fn directories() -> Vec<PathBuf> {
    let root = Path::new("/sys/fs/cgroup");
    let text = read_text("/proc/self/cgroup").unwrap_or_default();
    let mut all = Vec::new();
    for own in Cgroup::parse_all(&text).filter(|own| own.is_version_2() || own.has("cpu")) {
        let mount = if own.is_version_2() { root.to_owned() } else { root.join("cpu") };
        all.extend(Path::new(own.path.trim_start_matches('/')).ancestors().map(|group| mount.join(group)));
    }
    all
}
