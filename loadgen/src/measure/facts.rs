//! The context of a measurement: the generator's machine, and the servers' `mntr` metrics.

use crate::connection::{client::four_letter_word, hosts::Hosts};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, path::Path};
use zkfast_procfs::{Fields, Mount};

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub(crate) struct Machine {
    /// Model of the first CPU.
    pub(crate) cpu: String,
    /// CPUs that this process may use.
    pub(crate) cpus: usize,
    pub(crate) memory_bytes: u64,
    /// Kernel name and release.
    pub(crate) kernel: String,
    /// Disk and file system that hold the working directory, as the kernel names them.
    pub(crate) disk: String,
    /// Seconds since 1970 when the run began.
    pub(crate) unix_time: u64,
}

impl Machine {
    /// Describes this machine. A fact that cannot be read is empty.
    pub(crate) fn here() -> Self {
        let cpu_info = Fields::read("/proc/cpuinfo").unwrap_or_default();
        let memory = Fields::read("/proc/meminfo").unwrap_or_default();
        let name = rustix::system::uname();
        Self {
            cpu: cpu_info.text("model name").unwrap_or_default().to_owned(),
            cpus: std::thread::available_parallelism().map_or(1, usize::from),
            memory_bytes: memory.bytes("MemTotal").unwrap_or(0),
            kernel: format!("{} {}", name.sysname().to_string_lossy(), name.release().to_string_lossy()),
            disk: disk().unwrap_or_default(),
            unix_time: std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs()),
        }
    }
}

/// Device and file system type of the longest mount point above the working directory.
fn disk() -> Option<String> {
    let here = std::env::current_dir().ok()?;
    let mounts = Mount::read_all(Path::new("/")).ok()?;
    let above = mounts.iter().filter(|mount| here.starts_with(&mount.point));
    let mount = above.max_by_key(|mount| mount.point.as_os_str().len())?;
    Some(format!("{} {}", mount.source, mount.kind))
}

/// The `mntr` metrics of the servers.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
pub struct ServerFacts {
    /// The values by server, and then by the metric's name.
    pub mntr: BTreeMap<String, BTreeMap<String, String>>,
}

impl ServerFacts {
    /// Sends `mntr` to each server. A server that does not answer is left out; by default, `mntr` is not in
    /// the whitelist.
    pub fn query(hosts: &Hosts) -> Self {
        let mut mntr = BTreeMap::new();
        for host in &hosts.list {
            let values = four_letter_word(host, "mntr").map(|text| parse(&text)).unwrap_or_default();
            if !values.is_empty() {
                mntr.insert(host.name.clone(), values);
            }
        }
        Self { mntr }
    }
}

fn parse(text: &str) -> BTreeMap<String, String> {
    text.lines()
        .filter_map(|line| line.split_once('\t'))
        .map(|(name, value)| (name.trim_start_matches("zk_").to_owned(), value.to_owned()))
        .collect()
}

/// The `mntr` metrics for the report, each as its name, its old value and its new value.
pub fn changes(before: &ServerFacts, after: &ServerFacts) -> Vec<(String, String, String)> {
    const SHOWN: &[&str] = &[
        "version",
        "server_state",
        "znode_count",
        "approximate_data_size",
        "watch_count",
        "ephemerals_count",
        "num_alive_connections",
        "outstanding_requests",
        "packets_received",
        "packets_sent",
        "open_file_descriptor_count",
        "cnt_fsynctime",
        "avg_fsynctime",
        "p99_fsynctime",
        "max_fsynctime",
        "avg_sync_processor_batch_size",
        "max_sync_processor_batch_size",
        "cnt_snapshottime",
        "max_snapshottime",
        "avg_latency",
        "max_latency",
    ];
    let mut rows = Vec::new();
    for (host, values) in &after.mntr {
        for name in SHOWN {
            let Some(value) = values.get(*name) else { continue };
            let old = before.mntr.get(host).and_then(|values| values.get(*name)).cloned().unwrap_or_default();
            rows.push((format!("{host} {name}"), old, value.clone()));
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mntr_is_read_as_apache_writes_it() {
        let values = parse("zk_version\t3.8.0-1, built on x\nzk_znode_count\t5\nThis is not a pair\n");
        assert_eq!(values.get("znode_count").map(String::as_str), Some("5"));
        assert_eq!(values.len(), 2);
        // The reply of a server whose whitelist lacks `mntr`.
        assert!(parse("mntr is not executed because it is not in the whitelist.\n").is_empty());
    }

    #[test]
    fn this_machine_has_a_kernel() {
        let machine = Machine::here();
        assert!(machine.kernel.starts_with("Linux"));
        assert!(machine.cpus > 0 && machine.memory_bytes > 0);
    }
}
