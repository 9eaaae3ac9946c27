//! A group: the servers of one of the two compared products. It is a standalone server, or an ensemble of
//! three on loopback.

use crate::servers::{ANSWER_TIMEOUT, EnsembleMember, Product, Server, ServerConfig, free_ports};
use anyhow::{Context, anyhow, ensure};
use loadgen::{
    connection::{
        client::{Client, four_letter_word},
        hosts::Hosts,
    },
    measure::process::{cpu_of_threads, usage_of_all},
    units::ByteRange,
    workload::operation::{Mode, literal, put_create},
};
use rustix::{
    fs::{major, minor},
    process::Signal,
};
use std::{
    cell::Cell,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};
use zkfast_wire::OpCode;

/// How long an ensemble may take to serve again after the loss of its leader, or to take a member back.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The number at `index` in a file of /proc or /sys.
fn field(path: &Path, index: usize) -> Option<u64> {
    fs::read_to_string(path).ok()?.split_whitespace().nth(index)?.parse().ok()
}

/// The index of the time slices in /proc/PID/schedstat, and of the flushes in a disk's stat file.
const SCHEDSTAT_TIME_SLICES: usize = 2;
const DISK_STAT_FLUSHES: usize = 15;

#[derive(Debug)]
pub struct Group {
    pub product: Product,
    pub hosts: Hosts,
    members: Vec<Server>,
    /// The number of loads so far. Each gets a root of its own.
    pub loads: Cell<u64>,
    /// The number of keys that the loads have created, and the size of their values.
    pub keys: Cell<Option<(u64, ByteRange)>>,
}

impl Group {
    fn new(product: Product, hosts: Hosts, members: Vec<Server>) -> Self {
        Self { product, hosts, members, loads: Cell::new(0), keys: Cell::new(None) }
    }

    /// Starts `count` servers beneath `directory` and waits until each opens sessions. `lines` are added to
    /// each `zoo.cfg`.
    pub fn start(product: &Product, directory: &Path, count: usize, lines: &str) -> anyhow::Result<Self> {
        let mut ports = free_ports(3 * count)?;
        let peer_ports = ports.split_off(count);
        let hosts: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let hosts = Hosts::parse(&hosts.join(","))?;
        if let [port] = ports[..] {
            return Ok(Self::standalone(Server::start(product, directory, port, lines.to_owned())?, hosts));
        }
        let mut members = Vec::new();
        for (id, port) in (1..).zip(ports) {
            let member = Some(EnsembleMember { id, peer_ports: peer_ports.as_chunks().0.to_vec() });
            let directory = directory.join(id.to_string());
            let config = ServerConfig { directory, port, member, lines: lines.to_owned() };
            members.push(Server::spawn(product, config)?);
        }
        members.iter_mut().try_for_each(Server::wait)?;
        Ok(Self::new(product.clone(), hosts, members))
    }

    /// Kills all members and starts them on their data, each with its further lines of `zoo.cfg`.
    pub fn restart(&mut self, lines: &[String]) -> anyhow::Result<()> {
        assert_eq!(lines.len(), self.members.len());
        self.members.iter_mut().for_each(Server::kill);
        for (member, lines) in std::mem::take(&mut self.members).into_iter().zip(lines) {
            self.members.push(member.spawn_again(lines)?);
        }
        self.members.iter_mut().try_for_each(Server::wait)
    }

    /// The directories of the members' snapshots and transaction logs.
    pub fn data_directories(&self) -> Vec<PathBuf> {
        self.members.iter().map(Server::data_directory).collect()
    }

    /// The loads reach `server` through `hosts`, which may name its secure port.
    pub fn standalone(server: Server, hosts: Hosts) -> Self {
        Self::new(server.product.clone(), hosts, vec![server])
    }

    /// CPU time so far of all servers, nanoseconds.
    pub fn cpu(&self) -> anyhow::Result<u64> {
        Ok(usage_of_all(&self.pids())?.unwrap_or_default().cpu)
    }

    /// CPU time so far of zkfast's pipelines, of its client cores, and of all threads; nanoseconds.
    pub fn cpu_by_threads(&self) -> anyhow::Result<[u64; 3]> {
        let pids = self.pids();
        let of_threads = |name| pids.iter().map(|pid| cpu_of_threads(*pid, name)).sum();
        Ok([of_threads("pipeline"), of_threads("client-"), self.cpu()?])
    }

    /// CPU time so far of HotSpot's JIT compiler threads, nanoseconds.
    pub fn compiler_cpu(&self) -> u64 {
        let compiler_cpu = |pid| cpu_of_threads(pid, "C1 Compiler") + cpu_of_threads(pid, "C2 Compiler");
        self.pids().into_iter().map(compiler_cpu).sum()
    }

    /// The context switches so far of the servers' current threads.
    pub fn context_switches(&self) -> u64 {
        let threads = self.pids().into_iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task")));
        threads
            .flatten()
            .flatten()
            .filter_map(|thread| field(&thread.path().join("schedstat"), SCHEDSTAT_TIME_SLICES))
            .sum()
    }

    /// The cache flushes of the servers' disk so far. The kernel merges concurrent ones, and a disk that
    /// writes through needs none.
    pub fn disk_flushes(&self) -> u64 {
        let directory = self.members[0].data_directory();
        let device =
            directory.ancestors().find_map(|path| path.metadata().ok()).map_or(0, |found| found.dev());
        let path = PathBuf::from(format!("/sys/dev/block/{}:{}", major(device), minor(device)));
        // The kernel counts flushes for the whole disk, not for a partition.
        let file = if path.join("partition").exists() { "../stat" } else { "stat" };
        field(&path.join(file), DISK_STAT_FLUSHES).unwrap_or(0)
    }

    /// The sum over all servers.
    pub fn resident_mb(&self) -> anyhow::Result<f64> {
        Ok(usage_of_all(&self.pids())?.unwrap_or_default().resident_bytes as f64 / 1e6)
    }

    /// The paths of the members' logs, for an error message.
    pub fn logs(&self) -> String {
        self.members.iter().map(|member| member.log.display().to_string()).collect::<Vec<_>>().join(", ")
    }

    pub fn pids(&self) -> Vec<u32> {
        self.members.iter().map(Server::pid).collect()
    }

    /// Suspends the servers, so that they take no CPU time while the other group is measured.
    pub fn pause(&self) {
        self.members.iter().for_each(|member| member.signal(Signal::STOP));
    }

    /// Resumes the servers. An ensemble may need an election after a long suspension, so this waits until its
    /// members open sessions.
    pub fn resume(&mut self) -> anyhow::Result<()> {
        self.members.iter().for_each(|member| member.signal(Signal::CONT));
        if self.members.len() > 1 {
            self.members.iter_mut().try_for_each(Server::wait)?;
        }
        Ok(())
    }

    pub fn leader_index(&self) -> anyhow::Result<usize> {
        let leads = |host| four_letter_word(host, "srvr").is_ok_and(|text| text.contains("Mode: leader"));
        self.hosts.list.iter().position(leads).context("no member reports Mode: leader")
    }

    /// `kill -9` of a member.
    pub fn kill(&mut self, member: usize) {
        self.members[member].kill();
    }

    /// Starts a member that was killed, on its data, and waits until it serves.
    pub fn revive(&mut self, member: usize) -> anyhow::Result<()> {
        let dead = self.members.remove(member);
        self.members.insert(member, dead.spawn_again("")?);
        self.members[member].wait()
    }

    /// Stops a member in an orderly way, and starts it again on its data. Returns the time from the start of
    /// the process to its first answered handshake.
    pub fn stop_and_start(&mut self, member: usize) -> anyhow::Result<Duration> {
        self.members[member].terminate()?;
        self.revive(member).map(|()| self.members[member].start_time)
    }

    /// Kills the leader, and returns the time until a survivor has accepted a write. Then restarts the killed
    /// server. Fails after 60 s.
    pub fn lose_leader(&mut self, round: usize) -> anyhow::Result<Duration> {
        let leader = self.leader_index()?;
        let survivors: Vec<_> = (0..self.hosts.list.len()).filter(|at| *at != leader).collect();
        ensure!(survivors.len() > 1, "an ensemble of three is needed");
        let (report, reports) = mpsc::channel();
        let killed = Instant::now();
        self.kill(leader);
        for survivor in survivors {
            let (host, report) = (self.hosts.list[survivor].clone(), report.clone());
            thread::spawn(move || {
                while killed.elapsed() < TIMEOUT {
                    // After any failure, retry at once, as an impatient client does.
                    if let Ok(mut client) = Client::connect_within(&host, 30_000, ANSWER_TIMEOUT) {
                        let path = format!("/after-{round}-{survivor}");
                        let create = |out: &mut _| put_create(out, literal(&path), b"", Mode::Persistent);
                        let created = client.call(OpCode::Create, create);
                        if created.is_ok_and(|(code, _)| code.is_ok()) {
                            // The send fails if the other survivor was faster.
                            let _ = report.send(killed.elapsed());
                            client.close();
                            return;
                        }
                    }
                    thread::sleep(Duration::from_millis(1));
                }
            });
        }
        drop(report);
        let first = reports.recv().map_err(|_| anyhow!("no survivor accepts a write within {TIMEOUT:?}"))?;
        self.revive(leader)?;
        Ok(first)
    }
}
