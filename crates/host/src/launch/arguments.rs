//! The command line of a server.

use clap::Args;
use std::{ffi::OsString, net::IpAddr, path::PathBuf};

/// The words that a server is started with.
#[derive(Clone, Debug, Default, Args)]
pub struct Arguments {
    /// Threads that process requests: one orders writes, and the others serve clients. With 1, one thread does both.
    /// [default: the CPUs this process may use, at most 8, and fewer with a memory limit below 480 MiB]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub cores: Option<u16>,

    /// Apache ZooKeeper's configuration file. With a command it may also be the directory of zoo.cfg.
    #[arg(long, value_name = "ZOO_CFG")]
    pub config: Option<PathBuf>,

    /// The same as --config, as zkServer.sh and QuorumPeerMain take it.
    #[arg(value_name = "ZOO_CFG")]
    pub config_file: Option<PathBuf>,

    /// Where snapshots and logs are kept. Overrides dataDir. [default: ./zkfast-data]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,

    /// Port for clients; 0 lets the system choose one. Overrides clientPort. [default: 2181]
    #[arg(long, value_name = "PORT")]
    pub client_port: Option<u16>,

    /// Address for clients; 0.0.0.0 opens the server to other hosts. Overrides clientPortAddress.
    /// [default: 127.0.0.1 without a configuration file, all addresses with one]
    #[arg(long, value_name = "ADDRESS")]
    pub client_address: Option<IpAddr>,

    /// Never pin cores to CPUs, and allow more cores than CPUs: for tests and laptops.
    #[arg(long)]
    pub overprovisioned: bool,

    /// Pin each core to a CPU. Use it only if no other program runs on those CPUs. [default: on if the process's CPU set has
    /// exactly --cores CPUs and the machine has more, or if it has only CPUs of isolcpus]
    #[arg(long, conflicts_with = "overprovisioned")]
    pub pinned: bool,

    /// Set by `start`: leave the terminal's session, and say on standard output when the server is up.
    #[arg(long, hide = true)]
    pub detached: bool,
}

impl Arguments {
    /// These arguments as a command line, without the configuration file and `--detached`.
    pub fn options(&self) -> Vec<OsString> {
        let mut words: Vec<OsString> = Vec::new();
        let mut option = |name: &str, value: Option<OsString>| {
            words.extend(value.into_iter().flat_map(|value| [name.into(), value]));
        };
        option("--cores", self.cores.map(|cores| cores.to_string().into()));
        option("--data-dir", self.data_dir.clone().map(PathBuf::into_os_string));
        option("--client-port", self.client_port.map(|port| port.to_string().into()));
        option("--client-address", self.client_address.map(|address| address.to_string().into()));
        words.extend(self.overprovisioned.then(|| "--overprovisioned".into()));
        words.extend(self.pinned.then(|| "--pinned".into()));
        words
    }
}
