//! Combines the command line and `zoo.cfg` into the options of a server. Host names are resolved here, but
//! nothing is opened.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use super::address;
use super::arguments::Arguments;
use zkfast_config::{
    Config, EnsembleSettings, JavaFlags, MemoryBudget, StartError,
    cpus::{self, Pinning},
    keys::server,
    limits,
};

/// The client port without a configuration file.
const CLIENT_PORT_DEFAULT: u16 = 2181;

/// Where data goes without a configuration file.
const DATA_DIR_DEFAULT: &str = "zkfast-data";

/// The limit on the default number of cores. One pipeline cannot keep more busy, and a large machine has other work to do.
const CORES_DEFAULT_MAX: usize = 8;

#[derive(Clone, Debug)]
pub struct ServeOptions {
    /// The number of cores, at least 1. Without `overprovisioned`, it is at most the number of usable CPUs.
    /// With 1, the pipeline and the client core share a thread.
    pub cores: usize,
    /// There may be more threads than CPUs, so no thread is pinned or busy-polls.
    pub overprovisioned: bool,
    pub pinning: Pinning,
    /// A message for the operator if there are fewer cores than requested.
    pub notice: Option<String>,
    /// The server was started by `zkfast start`, which reads its progress from standard output.
    pub detached: bool,
    /// `ZOO_LOG_DIR`, the directory of log files such as the audit log. `None` stands for `dataDir`.
    pub log_dir: Option<PathBuf>,
    /// The plain client port, if there is one. Port 0 lets the system choose. `[::]` accepts IPv4 clients
    /// too.
    pub client_address: Option<SocketAddr>,
    /// The client port that accepts only TLS.
    pub secure_address: Option<SocketAddr>,
    /// `None` for a standalone server.
    pub ensemble: Option<EnsembleSettings>,
    /// The configuration, `--data-dir` and the like already merged in.
    pub cfg: Config,
}

impl ServeOptions {
    /// Reads the configuration that `arguments` name. The command line overrides the file.
    pub fn resolve(arguments: &Arguments, flags: &JavaFlags) -> Result<Self, StartError> {
        Self::of(arguments, Self::read(arguments, flags)?)
    }

    fn read(arguments: &Arguments, flags: &JavaFlags) -> Result<Config, StartError> {
        let file = match (arguments.config.as_deref(), arguments.config_file.as_deref()) {
            (Some(one), Some(other)) => {
                return Err(StartError::configuration(
                    format!("two configuration files: {} and {}", one.display(), other.display()),
                    "Name one of them.",
                ));
            }
            (one, other) => one.or(other),
        };
        let data_dir = arguments.data_dir.as_deref();
        if let Some(file) = file {
            return Ok(Config::load(file, flags, data_dir)?);
        }
        let data_dir = data_dir.unwrap_or(Path::new(DATA_DIR_DEFAULT));
        let mut cfg = Config::standalone(data_dir, CLIENT_PORT_DEFAULT, flags)?;
        cfg.listen.host = Some(Ipv4Addr::LOCALHOST.to_string());
        Ok(cfg)
    }

    /// Adds the command line to a configuration.
    pub(crate) fn of(arguments: &Arguments, mut cfg: Config) -> Result<Self, StartError> {
        cfg.listen.port = arguments.client_port.or(cfg.listen.port);
        if let Some(address) = arguments.client_address {
            cfg.listen.host = Some(address.to_string());
            cfg.listen.alternate_host = None;
        }
        if cfg.listen.port.is_none() && cfg.tls.port.is_none() {
            let file = cfg.file.as_deref().unwrap_or(Path::new("the configuration"));
            let meant = cfg.reading.misspelling_of(server::CLIENT_PORT.name);
            return Err(StartError::configuration(
                format!("{} names no port for clients", file.display()),
                meant.unwrap_or("Add clientPort=2181, or start with --client-port 2181."),
            ));
        }
        let client_address = cfg.listen.port.map(|port| address::of(&cfg.listen, port)).transpose()?;
        let secure_address = cfg.tls.port.map(|port| address::of_secure(&cfg, port)).transpose()?;
        let ensemble = cfg.ensemble_settings();
        let (allowed, usable) = (cpus::allowed_cpus().len(), cpus::usable_cpus());
        let overprovisioned = arguments.overprovisioned;
        let wanted =
            arguments.cores.map_or_else(|| default_cores(usable, cfg.memory_limit.budget()), usize::from);
        let (cores, notice) = fit_cores_to_cpus(wanted, overprovisioned, allowed, usable);
        let (cores, notice) =
            fit_cores_to_memory(wanted, cores, cfg.memory_limit.budget()).unwrap_or((cores, notice));
        Ok(Self {
            cores,
            overprovisioned,
            pinning: match (overprovisioned, arguments.pinned) {
                (true, _) => Pinning::Never,
                (false, true) => Pinning::Always,
                (false, false) => Pinning::IfDedicated,
            },
            notice,
            detached: arguments.detached,
            log_dir: None,
            client_address,
            secure_address,
            ensemble,
            cfg,
        })
    }

    /// Whether the pipeline runs on a thread of its own. A member's always does, because it waits on the
    /// sockets to its peers.
    pub fn has_own_pipeline_thread(&self) -> bool {
        self.cores > 1 || self.ensemble.is_some()
    }
}

fn default_cores(usable: usize, budget: MemoryBudget) -> usize {
    usable.min(budget.default_cores_max()).clamp(limits::CORES_MIN, CORES_DEFAULT_MAX)
}

/// A smaller number of cores and a notice, if `cores` do not fit into the memory. A busy core takes about 5
/// MiB, so 8 of them leave a container of 64 MiB no room for the tree.
fn fit_cores_to_memory(wanted: usize, cores: usize, budget: MemoryBudget) -> Option<(usize, Option<String>)> {
    const LIMIT_MIB_PER_CORE: u64 = 16;
    let limit_mib = budget.limit_bytes()? >> 20;
    let max = ((limit_mib / LIMIT_MIB_PER_CORE) as usize).max(budget.default_cores_max());
    let notice = format!(
        "--cores {wanted}: started with {max}, because the memory limit of {limit_mib} MiB allows one core for \
         each {LIMIT_MIB_PER_CORE} MiB"
    );
    (cores > max).then_some((max, Some(notice)))
}

/// The number of cores to run if `count` are wanted, and any notice for the operator. `allowed` counts the
/// CPUs of the affinity mask, and `usable` is that number after the cgroup's quota.
fn fit_cores_to_cpus(
    count: usize,
    overprovisioned: bool,
    allowed: usize,
    usable: usize,
) -> (usize, Option<String>) {
    let max = limits::CLIENT_CORES_MAX + 1;
    if overprovisioned && count > max {
        let notice = format!("--cores {count}: started with {max}, the most that a server can use");
        return (max, Some(notice));
    }
    if overprovisioned {
        return (count.max(limits::CORES_MIN), None);
    }
    let given = count.min(usable).min(max).max(limits::CORES_MIN);
    let quota = if usable < allowed { " by its cgroup's quota" } else { "" };
    let notice = (given < count).then(|| {
        format!("--cores {count}: started with {given}, for this process may use {usable} CPUs{quota}")
    });
    (given, notice)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv6Addr;

    fn resolve(arguments: Arguments) -> Result<ServeOptions, StartError> {
        ServeOptions::resolve(&arguments, &JavaFlags::default())
    }

    #[test]
    fn without_a_file_it_is_a_loopback_server_in_the_working_directory() {
        let options = resolve(Arguments::default()).expect("defaults");
        assert_eq!(options.client_address, Some("127.0.0.1:2181".parse().expect("address")));
        assert_eq!(options.cfg.data_dir, Path::new("zkfast-data"));
        assert_eq!(options.cfg.data_log_dir, options.cfg.data_dir);
        assert_eq!(options.cfg.limits.connections_per_host, 0);
        assert!(options.cores >= 1 && options.cores <= 8);
    }

    #[test]
    fn a_file_is_obeyed_and_the_command_line_wins_over_it() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let file = dir.path().join("zoo.cfg");
        let text = format!("dataDir={}\nclientPort=2190\n", dir.path().display());
        std::fs::write(&file, &text).expect("zoo.cfg");
        let from_file =
            |arguments: Arguments| resolve(Arguments { config_file: Some(file.clone()), ..arguments });
        let plain = from_file(Arguments::default()).expect("good");
        let address = plain.client_address.expect("clientPort");
        assert!(address.ip().is_unspecified() && address.port() == 2190);
        assert_eq!((plain.cfg.data_dir.as_path(), plain.cfg.limits.connections_per_host), (dir.path(), 60));
        let overridden = from_file(Arguments {
            data_dir: Some("/elsewhere".into()),
            client_port: Some(0),
            client_address: Some(Ipv6Addr::LOCALHOST.into()),
            ..Arguments::default()
        });
        let overridden = overridden.expect("good");
        assert_eq!(overridden.client_address, Some("[::1]:0".parse().expect("address")));
        assert_eq!(overridden.cfg.data_dir, Path::new("/elsewhere"));
        assert_eq!(overridden.cfg.data_log_dir, Path::new("/elsewhere"));
        std::fs::write(&file, format!("{text}clientPortAddress=127.0.0.1\n")).expect("zoo.cfg");
        let bound = from_file(Arguments::default()).expect("good").client_address;
        assert_eq!(bound, Some("127.0.0.1:2190".parse().expect("address")));
        std::fs::write(&file, format!("dataDir={}\n", dir.path().display())).expect("zoo.cfg");
        let error = from_file(Arguments::default()).expect_err("no port").to_string();
        assert!(error.contains("names no port") && error.contains("clientPort=2181"), "{error}");
        let secure = "secureClientPort=2291\nsecureClientPortAddress=127.0.0.1\nssl.keyStore.location=/k\nssl.clientAuth=none\n";
        std::fs::write(&file, format!("dataDir={}\n{secure}", dir.path().display())).expect("zoo.cfg");
        let alone = from_file(Arguments::default()).expect("a port for TLS will do");
        assert_eq!((alone.client_address, alone.secure_address), (None, "127.0.0.1:2291".parse().ok()));
        let ensemble = "server.1=a:1:2;2181\nserver.2=b:1:2;2181\ninitLimit=1\nsyncLimit=1\n";
        std::fs::write(&file, format!("dataDir={}\n{ensemble}", dir.path().display())).expect("zoo.cfg");
        std::fs::write(dir.path().join("myid"), "1\n").expect("myid");
        let member = from_file(Arguments::default()).expect("a member").ensemble.expect("an ensemble");
        assert_eq!((member.me.0, member.addresses.len()), (1, 2));
        let error = resolve(Arguments { config: Some("absent.cfg".into()), ..Arguments::default() });
        assert!(error.expect_err("no file").to_string().contains("absent.cfg"));
    }

    /// Danger: the command of every example refuses to start on a small machine.
    #[test]
    fn cores_are_limited_to_the_cpus_with_a_notice() {
        assert_eq!([1, 2, 64].map(|usable| default_cores(usable, MemoryBudget::UNLIMITED)), [1, 2, 8]);
        assert_eq!(
            [64, 128, 256, 512].map(|mib| default_cores(64, MemoryBudget::of(mib << 20))),
            [2, 3, 5, 8]
        );
        assert_eq!(fit_cores_to_cpus(4, false, 4, 4), (4, None));
        assert_eq!(fit_cores_to_cpus(64, true, 2, 2), (64, None));
        assert_eq!(fit_cores_to_cpus(1, false, 1, 1), (1, None));
        let expect_notice = |wanted, allowed, usable, count, words: &[&str]| {
            let (given, notice) = fit_cores_to_cpus(wanted, false, allowed, usable);
            let notice = notice.expect("a word about it");
            assert_eq!(given, count);
            assert!(words.iter().all(|word| notice.contains(word)), "{notice}");
        };
        expect_notice(8, 2, 2, 2, &["--cores 8: started with 2", "CPUs"]);
        expect_notice(3, 4, 2, 2, &["--cores 3: started with 2", "quota"]);
        expect_notice(65, 128, 128, 64, &["--cores 65: started with 64"]);
        expect_notice(8, 1, 1, 1, &["--cores 8: started with 1"]);
        assert!(matches!(fit_cores_to_cpus(65, true, 128, 128), (64, Some(_))));
        let fitted =
            |mib: u64| fit_cores_to_memory(8, 8, MemoryBudget::of(mib << 20)).map(|(cores, _)| cores);
        assert_eq!([20, 64, 96, 128].map(fitted), [Some(2), Some(4), Some(6), None]);
    }
}
