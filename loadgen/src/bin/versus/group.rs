//! The servers that one side of a comparison consists of: one alone, or an ensemble of three on loopback.

use crate::servers::{ANSWER_TIMEOUT, EnsembleMember, Make, Place, Server, free_ports};
use anyhow::{Context, anyhow, ensure};
use loadgen::{
    connection::{
        client::{Client, four_letter_word},
        hosts::Hosts,
    },
    measure::process::{cpu_of_threads, usage_of_all},
    units::ByteRange,
    workload::operation::{Mode, put_create},
};
use rustix::fs::{major, minor};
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

/// A number in a file of the kernel.
fn field(path: &Path, index: usize) -> Option<u64> {
    fs::read_to_string(path).ok()?.split_whitespace().nth(index)?.parse().ok()
}

/// One server or three.
#[derive(Debug)]
pub struct Group {
    /// Which kind.
    pub make: Make,
    /// All of them.
    pub hosts: Hosts,
    members: Vec<Server>,
    /// How many loads it has had.
    pub loads: Cell<u64>,
    /// The number of keys that the loads have created, and the size of their values.
    pub keys: Cell<Option<(u64, ByteRange)>>,
}

impl Group {
    fn new(make: Make, hosts: Hosts, members: Vec<Server>) -> Self {
        Self { make, hosts, members, loads: Cell::new(0), keys: Cell::new(None) }
    }

    /// Starts `count` servers beneath `directory` and waits until each opens sessions. `lines` are added to
    /// each `zoo.cfg`.
    ///
    /// # Errors
    /// If one does not; the end of its log is in the error.
    pub fn start(make: &Make, directory: &Path, count: usize, lines: &str) -> anyhow::Result<Self> {
        let mut ports = free_ports(3 * count)?;
        let peer_ports = ports.split_off(count);
        let hosts: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let hosts = Hosts::parse(&hosts.join(","))?;
        let mut members = Vec::new();
        if let [port] = ports[..] {
            members.push(Server::start(make, directory, port, lines.to_owned())?);
            return Ok(Self::new(make.clone(), hosts, members));
        }
        for (index, port) in ports.into_iter().enumerate() {
            let id = u8::try_from(index + 1)?;
            let member = Some(EnsembleMember { id, peer_ports: peer_ports.as_chunks().0.to_vec() });
            members.push(Server::spawn(
                make,
                Place { directory: directory.join(id.to_string()), port, member, lines: lines.to_owned() },
            )?);
        }
        for member in &mut members {
            member.wait()?;
        }
        Ok(Self::new(make.clone(), hosts, members))
    }

    /// Kills all members and starts them on their data, each with its further lines of `zoo.cfg`.
    ///
    /// # Errors
    /// If one does not serve again.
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

    /// A server alone, which is loaded through `hosts`.
    pub fn of(server: Server, hosts: Hosts) -> Self {
        Self::new(server.make.clone(), hosts, vec![server])
    }

    /// CPU time so far of zkfast's pipelines, of its client cores, and of the whole processes; nanoseconds.
    ///
    /// # Errors
    /// If a process has ended.
    pub fn cpu(&self) -> anyhow::Result<[u64; 3]> {
        let pids = self.pids();
        let of = |name| pids.iter().map(|pid| cpu_of_threads(*pid, name)).sum();
        Ok([of("pipeline"), of("client-"), usage_of_all(&pids)?.unwrap_or_default().cpu])
    }

    /// CPU time so far of HotSpot's JIT compiler threads, nanoseconds.
    pub fn compiler_cpu(&self) -> u64 {
        let of = |pid| cpu_of_threads(pid, "C1 Compiler") + cpu_of_threads(pid, "C2 Compiler");
        self.pids().into_iter().map(of).sum()
    }

    /// How often the servers' present threads have got a CPU.
    pub fn context_switches(&self) -> u64 {
        let threads = self.pids().into_iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task")));
        threads.flatten().flatten().filter_map(|thread| field(&thread.path().join("schedstat"), 2)).sum()
    }

    /// The cache flushes of the servers' disk so far. The kernel merges concurrent ones, and a disk that
    /// writes through needs none.
    pub fn disk_flushes(&self) -> u64 {
        let directory = self.members[0].data_directory();
        let device =
            directory.ancestors().find_map(|path| path.metadata().ok()).map_or(0, |found| found.dev());
        let path = PathBuf::from(format!("/sys/dev/block/{}:{}", major(device), minor(device)));
        // Only the whole disk counts them.
        let file = if path.join("partition").exists() { "../stat" } else { "stat" };
        field(&path.join(file), 15).unwrap_or(0)
    }

    /// Resident memory of all of them together, MB.
    ///
    /// # Errors
    /// If a process has ended.
    pub fn resident_mb(&self) -> anyhow::Result<f64> {
        Ok(usage_of_all(&self.pids())?.unwrap_or_default().resident_bytes as f64 / 1e6)
    }

    /// The paths of the members' logs, for an error message.
    pub fn logs(&self) -> String {
        self.members.iter().map(|member| member.log.display().to_string()).collect::<Vec<_>>().join(", ")
    }

    /// Process ids.
    pub fn pids(&self) -> Vec<u32> {
        self.members.iter().map(Server::pid).collect()
    }

    /// Halts all of them, so that they take no CPU time while the others are measured.
    pub fn pause(&self) {
        self.members.iter().for_each(Server::pause);
    }

    /// Lets them run again, and waits until all of them open sessions: an ensemble that was halted for long elects again.
    ///
    /// # Errors
    /// If they do not.
    pub fn resume(&mut self) -> anyhow::Result<()> {
        self.members.iter().for_each(Server::resume);
        if self.members.len() > 1 {
            self.members.iter_mut().try_for_each(Server::wait)?;
        }
        Ok(())
    }

    /// Which member leads.
    ///
    /// # Errors
    /// If none says so.
    pub fn leader(&self) -> anyhow::Result<usize> {
        let leads = |host| four_letter_word(host, "srvr").is_ok_and(|text| text.contains("Mode: leader"));
        self.hosts.list.iter().position(leads).context("no member reports Mode: leader")
    }

    /// `kill -9` of a member.
    pub fn kill(&mut self, member: usize) {
        self.members[member].kill();
    }

    /// Starts a member that was killed, on its data, and waits until it serves.
    ///
    /// # Errors
    /// If it does not.
    pub fn revive(&mut self, member: usize) -> anyhow::Result<()> {
        let dead = self.members.remove(member);
        self.members.insert(member, dead.spawn_again("")?);
        self.members[member].wait()
    }

    /// Kills the leader and returns the time until a survivor has accepted a write; then takes the dead one back.
    ///
    /// # Errors
    /// If no survivor accepts one within a minute.
    pub fn lose_leader(&mut self, round: usize) -> anyhow::Result<Duration> {
        let leader = self.leader()?;
        let survivors: Vec<_> = (0..self.hosts.list.len()).filter(|at| *at != leader).collect();
        ensure!(survivors.len() > 1, "an ensemble of three is needed");
        let (report, reports) = mpsc::channel();
        let killed = Instant::now();
        self.kill(leader);
        for survivor in survivors {
            let (host, report) = (self.hosts.list[survivor].clone(), report.clone());
            thread::spawn(move || {
                while killed.elapsed() < TIMEOUT {
                    // Refused, closed or cut off: ask again at once, as a client in a hurry does.
                    if let Ok(mut client) = Client::connect_within(&host, 30_000, ANSWER_TIMEOUT) {
                        let path = format!("/after-{round}-{survivor}");
                        let created = client.call(OpCode::Create, |out| {
                            put_create(
                                out,
                                |out| out.extend_from_slice(path.as_bytes()),
                                b"",
                                Mode::Persistent,
                            );
                        });
                        if created.is_ok_and(|(code, _)| code.is_ok()) {
                            // Nobody listens if the other was first.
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
