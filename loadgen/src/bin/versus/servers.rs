//! Starting and stopping the servers that are compared, each on its own port and directory.

use crate::{etcd, records};
use anyhow::{Context, bail};
use loadgen::connection::{client::Client, hosts::Hosts};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

/// How long a server may take to serve, with a million nodes to load.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout of one handshake. A server that is loading its data accepts connections and never answers some
/// of them.
pub const ANSWER_TIMEOUT: Duration = Duration::from_millis(250);
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// The Java heap of a standalone server, as in the published tables.
const JAVA_HEAP: &str = "2g";
/// The Java heap of each of three servers on one machine.
const JAVA_HEAP_OF_MEMBER: &str = "800m";

/// Where `tests/run --install` puts the jars of `tests/tools/pom.xml`, relative to the repository.
pub const DOWNLOADED_JARS: &str = "target/tools/apache/lib";
/// Where `tests/run --install` puts Java on a machine that has none.
const DOWNLOADED_JAVA: &str = "target/tools/bin/java";

/// A kind of server, with the files that it needs.
#[derive(Clone, Debug)]
pub enum Product {
    Apache {
        /// The directory of its jars, unless it is Debian's package `zookeeper`.
        jars: Option<PathBuf>,
        /// The Java heap of each server, in place of the default.
        heap_mb: Option<u64>,
    },
    /// A zkfast binary, and its `--cores`.
    Zkfast { binary: PathBuf, cores: usize },
    /// This program as a server without a tree or a log, with as many threads as zkfast has with `cores`.
    Limit { cores: usize },
    /// This program as a server with a durable log, but without a tree.
    Floor,
    /// etcd. `programs` is the directory of the server and its load generator.
    Etcd { programs: PathBuf },
}

impl Product {
    /// The name in the tables.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Apache { .. } => "Apache",
            Self::Zkfast { .. } => "zkfast",
            Self::Limit { .. } => "limit",
            Self::Floor => "floor",
            Self::Etcd { .. } => "etcd",
        }
    }

    /// Checks that the server's programs exist. The error explains how to install or build them.
    pub fn check(&self) -> anyhow::Result<()> {
        match self {
            Self::Apache { jars: Some(jars), .. } if !has_zookeeper_jar(jars) => {
                bail!("{} has no zookeeper*.jar; name the directory lib/ of a release", jars.display())
            }
            Self::Apache { jars: None, .. } if !Path::new("/usr/share/java/zookeeper.jar").exists() => {
                bail!("Apache ZooKeeper is not installed; run: tests/run --install")
            }
            Self::Zkfast { binary, .. } if !binary.exists() => {
                bail!("{} is not there; run: cargo build --release", binary.display())
            }
            Self::Etcd { programs } if !etcd::PROGRAMS.iter().all(|name| programs.join(name).exists()) => {
                bail!("{} lacks etcd or etcd-load; run: benches/etcd/build", programs.display())
            }
            _ => Ok(()),
        }
    }

    fn command(&self, config: &ServerConfig) -> anyhow::Result<Command> {
        let member = &config.member;
        match self {
            Self::Apache { jars, heap_mb } => {
                let class_path = match jars {
                    Some(jars) => jars.join("*"),
                    None => "/usr/share/java/zookeeper.jar:/usr/share/java/*".into(),
                };
                let heap = if member.is_some() { JAVA_HEAP_OF_MEMBER } else { JAVA_HEAP };
                let heap = heap_mb.map_or(heap.to_owned(), |mb| format!("{mb}m"));
                let mut command =
                    Command::new(fs::canonicalize(DOWNLOADED_JAVA).unwrap_or_else(|_| "java".into()));
                command
                    .args([format!("-Xmx{heap}"), format!("-Xms{heap}")])
                    .arg("-cp")
                    .arg(class_path)
                    .arg("org.apache.zookeeper.server.quorum.QuorumPeerMain")
                    .arg(config.write_files()?);
                Ok(command)
            }
            Self::Zkfast { binary, cores } => {
                let mut command = Command::new(binary);
                command.arg("--cores").arg(cores.to_string());
                if member.is_some() {
                    command.arg("--overprovisioned");
                }
                command.arg(config.write_files()?);
                Ok(command)
            }
            Self::Limit { cores } => {
                let mut command = Command::new(std::env::current_exe()?);
                command.args(["--serve-limit", &config.port.to_string(), "--cores", &cores.to_string()]);
                Ok(command)
            }
            Self::Floor => {
                let mut command = Command::new(std::env::current_exe()?);
                command.args(["--serve-floor", &config.port.to_string()]);
                if let Some(EnsembleMember { id, peer_ports }) = member {
                    command.args([id.to_string(), peer_ports[0][0].to_string()]);
                }
                Ok(command)
            }
            Self::Etcd { programs } => etcd::command(programs, config),
        }
    }
}

fn has_zookeeper_jar(directory: &Path) -> bool {
    let mut names = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.file_name());
    names
        .any(|name| name.to_str().is_some_and(|name| name.starts_with("zookeeper") && name.ends_with(".jar")))
}

#[derive(Clone, Debug)]
pub struct ServerConfig {
    pub directory: PathBuf,
    /// The client port.
    pub port: u16,
    /// `None` for a standalone server.
    pub member: Option<EnsembleMember>,
    /// Further lines of `zoo.cfg`. They override the defaults.
    pub lines: String,
}

#[derive(Clone, Debug)]
pub struct EnsembleMember {
    /// `myid`.
    pub id: u8,
    /// The quorum port and the election port of each member.
    pub peer_ports: Vec<[u16; 2]>,
}

/// A running server. Dropping it kills it.
#[derive(Debug)]
pub struct Server {
    pub product: Product,
    pub hosts: Hosts,
    /// From the start of the process to the first answered handshake.
    pub start_time: Duration,
    /// The file with the server's standard output and standard error.
    pub log: PathBuf,
    config: ServerConfig,
    began: Instant,
    child: Child,
}

impl Server {
    /// Starts a server on `directory` and waits until it opens sessions. `lines` are added to its `zoo.cfg`.
    pub fn start(product: &Product, directory: &Path, port: u16, lines: String) -> anyhow::Result<Self> {
        let config = ServerConfig { directory: directory.to_owned(), port, member: None, lines };
        let mut server = Self::spawn(product, config)?;
        server.wait()?;
        Ok(server)
    }

    /// Starts a server and does not wait for it.
    pub fn spawn(product: &Product, config: ServerConfig) -> anyhow::Result<Self> {
        fs::create_dir_all(&config.directory)?;
        let log = records::log_of(product.name(), config.port);
        let began = Instant::now();
        let child = product
            .command(&config)?
            .current_dir(&config.directory)
            .stdin(Stdio::null())
            .stdout(records::append_to(&log)?)
            .stderr(records::append_to(&log)?)
            .spawn()
            .with_context(|| format!("cannot start {}", product.name()))?;
        let hosts = Hosts::parse(&format!("127.0.0.1:{}", config.port))?;
        Ok(Self { product: product.clone(), hosts, start_time: Duration::ZERO, log, config, began, child })
    }

    /// Waits until the server opens sessions. After two minutes, it fails with the end of the server's log.
    pub fn wait(&mut self) -> anyhow::Result<()> {
        let waiting = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait()? {
                bail!("{} ended with {status}: {}", self.product.name(), tail(&self.log));
            }
            if matches!(self.product, Product::Etcd { .. }) {
                if etcd::is_healthy(self.config.port).unwrap_or(false) {
                    return Ok(());
                }
            } else if let Ok(client) = Client::connect_within(&self.hosts.list[0], 30_000, ANSWER_TIMEOUT) {
                self.start_time = self.began.elapsed();
                client.close();
                return Ok(());
            }
            if waiting.elapsed() > START_TIMEOUT {
                bail!("{} does not serve after {START_TIMEOUT:?}: {}", self.product.name(), tail(&self.log));
            }
            thread::sleep(Duration::from_millis(2));
        }
    }

    /// Kills the process and starts another on the same data, without waiting for it. `lines` are added to its
    /// `zoo.cfg`.
    pub fn spawn_again(mut self, lines: &str) -> anyhow::Result<Self> {
        self.config.lines += lines;
        self.kill();
        Self::spawn(&self.product, self.config.clone())
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        // The process may already have ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The directory of its snapshots and transaction logs.
    pub fn data_directory(&self) -> PathBuf {
        self.config.directory.join("data/version-2")
    }

    pub fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw);
        // A process that has ended shows at the next use of the server.
        let _ = kill_process(pid.expect("a child has a pid"), signal);
    }

    /// Stops the process with SIGTERM, and waits for its end. The process must not be suspended.
    pub fn terminate(&mut self) -> anyhow::Result<()> {
        self.signal(Signal::TERM);
        let began = Instant::now();
        while self.child.try_wait()?.is_none() {
            if began.elapsed() > STOP_TIMEOUT {
                bail!("{} does not stop", self.product.name());
            }
            thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The data is deleted with the temporary directory that contains it.
        self.kill();
    }
}

impl ServerConfig {
    /// Writes `zoo.cfg` and `myid`, and returns the path of the former.
    fn write_files(&self) -> anyhow::Result<PathBuf> {
        let ServerConfig { directory, port, member, lines } = self;
        let data = directory.join("data");
        fs::create_dir_all(&data)?;
        let mut text = format!(
            "tickTime=2000\ndataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\nmaxClientCnxns=0\n\
             admin.enableServer=false\n4lw.commands.whitelist=*\n",
            data.display()
        );
        if let Some(member) = member {
            fs::write(data.join("myid"), format!("{}\n", member.id))?;
            text += "initLimit=10\nsyncLimit=5\n";
            for (id, [quorum, election]) in (1..).zip(&member.peer_ports) {
                text += &format!("server.{id}=127.0.0.1:{quorum}:{election}\n");
            }
        }
        let path = directory.join("zoo.cfg");
        fs::write(&path, text + lines)?;
        Ok(path)
    }
}

fn tail(log: &Path) -> String {
    let text = fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().rev().take(8).collect();
    lines.into_iter().rev().collect::<Vec<_>>().join(" | ")
}

/// Distinct free ports. Each stays bound until all are found.
pub fn free_ports(count: usize) -> anyhow::Result<Vec<u16>> {
    let bind = |_| std::net::TcpListener::bind("127.0.0.1:0");
    let held = (0..count).map(bind).collect::<std::io::Result<Vec<_>>>()?;
    held.iter().map(|listener| Ok(listener.local_addr()?.port())).collect()
}
