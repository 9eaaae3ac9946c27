//! The order of steps across the hosts, and the rollback after a failure, for a full start and for a rolling restart.

use std::{
    thread,
    time::{Duration, Instant},
};

use zkfast_host::{
    parallel::in_parallel,
    status::cluster::{Cluster, MemberStatus, State, Target},
};
use zkfast_wire::{Ensemble, ServerId, ensemble::HostPort};

use super::{
    plan::{Host, HostPlan},
    servers::Server,
    steps, survey,
    transport::{Failure, Transport},
};
use crate::{spinner::with_spinner, text::table::print};
use zkfast_storage::diverged::REASON as DIVERGED;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The lines of an error message: one for each cause, and one for the state in which the ensemble was left.
pub(super) type Report = Vec<String>;

/// A server that a command leaves out, and why its host could not be inspected.
pub(super) type SkippedServer = (Server, Failure);

/// The ensemble that a command works on.
pub(super) struct Rollout<'a> {
    pub(super) transport: &'a Transport,
    /// The reachable hosts.
    pub(super) hosts: &'a [Host],
    pub(super) skipped: &'a [SkippedServer],
    pub(super) members: &'a Ensemble,
    /// The planned files of each host. Empty for `status` and `stop`.
    pub(super) changes: &'a [HostPlan<'a>],
}

/// A line for each failure.
pub(super) fn failures<'a, T>(
    servers: impl IntoIterator<Item = &'a Server>,
    outcomes: &[Result<T, Failure>],
) -> Report {
    let line = |(server, outcome): (&Server, &Result<T, Failure>)| {
        outcome.as_ref().err().map(|failure| format!("{server}: {failure}"))
    };
    servers.into_iter().zip(outcomes).filter_map(line).collect()
}

impl Rollout<'_> {
    /// The server's id. `status` and `stop` take the host list in any order, so they use `myid`.
    pub(super) fn id_of(&self, host: &Host) -> ServerId {
        let id = host.data.my_id.as_ref().and_then(|id| id.parse().ok()).filter(|_| self.changes.is_empty());
        id.map_or(host.server.id, ServerId)
    }

    /// Whether a server in this state stays out of the ensemble because its history differs from the leader's.
    pub(super) fn has_diverged(&self, host: &Host, state: &State) -> bool {
        *state == State::NotServing && survey::has_diverged(self.transport, &host.server, &host.data)
    }

    /// The status of the ensemble. `states` has one entry for each of `self.hosts`.
    pub(super) fn cluster_of(&self, states: impl IntoIterator<Item = State>) -> Cluster {
        let reached =
            self.hosts.iter().zip(states).map(|(host, state)| (self.id_of(host), &host.server, state));
        let skipped = self
            .skipped
            .iter()
            .map(|(server, failure)| (server.id, server, State::Unknown(failure.to_string())));
        let member = |(id, server, state): (ServerId, &Server, State)| {
            let line = self.members.member(id);
            let port_setting = |key| self.setting(server, key)?.parse().ok();
            let port = line
                .and_then(|line| Some(line.client.as_ref()?.port))
                .or_else(|| port_setting("clientPort"))
                .or_else(|| Some(line?.secure.as_ref()?.port))
                .or_else(|| port_setting("secureClientPort"));
            let (host, is_observer) = (server.host.clone(), line.is_some_and(|line| line.observer));
            let address = port.map(|port| HostPort { host: host.clone(), port });
            MemberStatus { target: Target { id, host, is_observer, address, is_tls: false }, state }
        };
        let mut members: Vec<_> = reached.chain(skipped).map(member).collect();
        members.sort_by_key(|member| member.target.id);
        let cluster = Cluster { ensemble: self.members.clone(), members, reasons: Default::default() };
        // With leaderServes=no, the leader replies like a server without a quorum.
        let hides_leader = |host: &Host| {
            let before = host.installed.config.as_ref().and_then(|config| config.get("leaderServes"));
            [before, self.setting(&host.server, "leaderServes")].contains(&Some("no".to_owned()))
        };
        if self.hosts.iter().any(hides_leader) { cluster.with_silent_leader() } else { cluster }
    }

    /// The value of `key` in the planned zoo.cfg of `server`, or else in its installed one.
    pub(super) fn setting(&self, server: &Server, key: &str) -> Option<String> {
        let changed =
            self.changes.iter().find(|change| change.host.server == *server).map(|change| &change.config);
        changed
            .or_else(|| self.hosts.iter().find(|host| host.server == *server)?.installed.config.as_ref())?
            .get(key)
    }

    /// Polls all servers until `is_done`, at most for `--timeout`. In messages, `goal` follows "waiting for".
    fn wait_for(&self, goal: &str, is_done: impl Fn(&Cluster) -> bool) -> Result<Cluster, Report> {
        let deadline = Instant::now() + self.transport.timeout;
        with_spinner("waiting for the servers", || {
            loop {
                let query = |host: &Host| {
                    survey::state(self.transport, &host.server)
                        .unwrap_or_else(|failure| State::Unknown(failure.to_string()))
                };
                let cluster = self.cluster_of(in_parallel(self.hosts, query));
                if self.transport.is_interrupted() {
                    return Err(vec![format!("interrupted while waiting for {goal}")]);
                }
                if is_done(&cluster) {
                    return Ok(cluster);
                }
                if Instant::now() > deadline {
                    let missing = self.hosts.iter().filter_map(|host| {
                        let member =
                            cluster.member(host.server.id).filter(|member| !member.is_in_ensemble())?;
                        let diverged = self.has_diverged(host, &member.state).then_some(DIVERGED);
                        let state =
                            diverged.or(member.problem()).unwrap_or("it runs, but has not joined the others");
                        Some(format!(
                            "{}: {state}. Its log is {}/zookeeper-*.out",
                            host.server, host.data.dir
                        ))
                    });
                    let waited =
                        format!("waited {} s (--timeout) for {goal}", self.transport.timeout.as_secs());
                    return Err([waited].into_iter().chain(missing).collect());
                }
                thread::sleep(POLL_INTERVAL);
            }
        })
    }

    /// Runs `step` on all `hosts` in parallel.
    fn on_each(
        &self,
        hosts: &[&Host],
        step: impl Fn(&Transport, &Host) -> Result<(), Failure> + Sync,
    ) -> Result<(), Report> {
        let outcomes =
            with_spinner("waiting for the hosts", || in_parallel(hosts, |host| step(self.transport, host)));
        let report = failures(hosts.iter().map(|host| &host.server), &outcomes);
        if report.is_empty() { Ok(()) } else { Err(report) }
    }

    /// Rolls the files back, and adds any failures to `report`. Returns whether all hosts were rolled back.
    fn undo(&self, hosts: &[&Host], report: &mut Report) -> bool {
        let left = self.on_each(hosts, steps::undo).err().unwrap_or_default();
        report.extend(left.iter().map(|line| format!("not cleaned up, which the next run does: {line}")));
        left.is_empty()
    }

    /// Rolls the files back, and ends `report` with the state in which the hosts were left.
    fn abort(&self, hosts: &[&Host], mut report: Report) -> Report {
        let scope = if self.undo(hosts, &mut report) { "" } else { " on the other hosts" };
        report.push(format!("Nothing was changed{scope}."));
        report
    }

    /// Stages the files of all hosts, or of none.
    fn stage(&self, changes: &[&HostPlan<'_>]) -> Result<(), Report> {
        let outcomes = with_spinner("copying and checking the files", || {
            in_parallel(changes, |change| steps::stage(self.transport, change))
        });
        let hosts: Vec<_> = changes.iter().map(|change| change.host).collect();
        let mut report = failures(hosts.iter().map(|host| &host.server), &outcomes);
        if report.is_empty() && self.transport.is_interrupted() {
            report.push("interrupted".to_owned());
        }
        if !report.is_empty() {
            return Err(self.abort(&hosts, report));
        }
        for (host, warnings) in hosts.iter().zip(outcomes.iter().flatten()) {
            warnings.iter().for_each(|warning| print(&format!("Warning from {}: {warning}\n", host.server)));
        }
        Ok(())
    }

    /// Installs and starts the servers that do not run. Those without data come last, when the others have a leader.
    pub(super) fn start(&self) -> Result<Cluster, Report> {
        let changes: Vec<_> = self.changes.iter().filter(|change| !change.host.is_running()).collect();
        let hosts: Vec<_> = changes.iter().map(|change| change.host).collect();
        self.stage(&changes)?;
        self.on_each(&hosts, steps::install).map_err(|report| self.abort(&hosts, report))?;
        let is_new = !self.hosts.iter().any(|host| host.data.exists || host.is_running());
        let (with_data, empty): (Vec<&Host>, Vec<&Host>) = hosts.iter().partition(|host| host.data.exists);
        let start = |transport: &Transport, host: &Host| steps::run_verb(transport, host, "start");
        let outcome = self.on_each(&with_data, start).and_then(|()| {
            if !empty.is_empty() && self.hosts.iter().any(|host| host.data.exists) {
                self.wait_for("the servers with data to elect a leader", |cluster| {
                    cluster.leader().is_some()
                })?;
            }
            self.on_each(&empty, start)?;
            self.wait_for("all servers to serve", |cluster| {
                self.hosts.iter().all(|host| cluster.serves(host.server.id)) && cluster.leader().is_some()
            })
        });
        // The files stay from here on: a client may have written already.
        let unfinished = self.on_each(&hosts, steps::finish).err().unwrap_or_default();
        outcome.map_err(|mut report| {
            report.extend(unfinished);
            if is_new {
                report.extend(self.on_each(&hosts, steps::stop).err().unwrap_or_default());
                report.push("The new servers were stopped again. Their files stay: run the command again when the cause is gone.".to_owned());
            } else {
                report.push("The servers that started go on running. Run the command again when the cause is gone.".to_owned());
            }
            report
        })
    }

    /// Restarts one server after the other, and stops at the first that does not come back.
    pub(super) fn roll(&self, pause: Duration) -> Result<Cluster, Report> {
        self.stage(&self.changes.iter().collect::<Vec<_>>())?;
        let mut pending: Vec<&HostPlan<'_>> = self.changes.iter().collect();
        let mut done: Vec<String> = Vec::new();
        loop {
            match self.roll_next(&mut pending, &mut done) {
                Ok(cluster) if pending.is_empty() => return Ok(cluster),
                Ok(_) => {}
                Err(mut report) => {
                    self.undo(&pending.iter().map(|change| change.host).collect::<Vec<_>>(), &mut report);
                    report.push(match done.is_empty() {
                        true => "No server was changed.".to_owned(),
                        false => format!("Done: {}. The others are as before; run the command again when the cause is gone.", done.join(", ")),
                    });
                    return Err(report);
                }
            }
            let resume = Instant::now() + pause;
            with_spinner("pausing before the next server", || {
                while Instant::now() < resume && !self.transport.is_interrupted() {
                    thread::sleep(POLL_INTERVAL.min(pause));
                }
            });
        }
    }

    /// Restarts the next server. It is chosen by the current roles, because the leader may have changed.
    fn roll_next(&self, pending: &mut Vec<&HostPlan<'_>>, done: &mut Vec<String>) -> Result<Cluster, Report> {
        let is_known = |member: &MemberStatus| !matches!(member.state, State::Unknown(_));
        let before = self.wait_for("a leader, and a reply from every host", |cluster| {
            cluster.leader().is_some() && cluster.members.iter().all(is_known)
        })?;
        pending.sort_by_key(|change| restart_rank(&before, change.host));
        let (change, host) = (pending[0], pending[0].host);
        if before.serves(host.server.id) && before.failure_tolerance_without(Some(host.server.id)).is_none() {
            return Err(vec![format!(
                "{}: the others would have no quorum without it. zkfast ensemble status shows which are down",
                host.server
            )]);
        }
        print(&format!(
            "Restarting {}, {} ...\n",
            host.server,
            before.member(host.server.id).map_or("down", MemberStatus::role)
        ));
        let has_rejoined = |cluster: &Cluster| {
            let must_serve = |other: &&Host| other.server == host.server || before.serves(other.server.id);
            cluster.leader().is_some()
                && self.hosts.iter().filter(must_serve).all(|other| cluster.serves(other.server.id))
        };
        let restart = |transport: &Transport, host: &Host| steps::run_verb(transport, host, "restart");
        self.on_each(&[host], steps::install)?;
        let restarted = self.on_each(&[host], restart);
        let has_restarted = restarted.is_ok();
        let outcome =
            restarted.and_then(|()| self.wait_for(&format!("{} to rejoin", host.server), has_rejoined));
        pending.remove(0);
        // Roll back only if this server has failed. Ctrl-C or the failure of another host does not show that
        // the new files are faulty, and a second restart could then lose the quorum.
        let new_files_work = || {
            has_restarted
                && matches!(
                    survey::state(self.transport, &host.server),
                    Ok(State::Serving(_)) | Err(Failure::Interrupted)
                )
        };
        match outcome {
            Err(mut report) if !new_files_work() => {
                if self.undo(&[host], &mut report)
                    && !change.steps().is_empty()
                    && before.serves(host.server.id)
                {
                    let failed = self.on_each(&[host], restart).err().unwrap_or_default();
                    if failed.is_empty() {
                        report.push(format!("{} was started again with its old files.", host.server));
                    }
                    report.extend(failed.iter().map(|line| format!("with its old files, too: {line}")));
                }
                Err(report)
            }
            outcome => {
                done.push(host.server.to_string());
                self.on_each(&[host], steps::finish)?;
                outcome
            }
        }
    }

    /// Stops the server on every reachable host. That includes a server whose ports are closed, because it
    /// may still be loading its data.
    pub(super) fn stop(&self) -> Result<(), Report> {
        let is_installed = |host: &&Host| {
            host.installed.config.is_some()
                && (host.server.ssh.is_none() || host.installed.checksum.is_some())
        };
        self.on_each(&self.hosts.iter().filter(is_installed).collect::<Vec<_>>(), steps::stop)
    }
}

/// The sort key of a rolling restart. Servers that do not serve come first, because their restart affects no
/// client. The leader comes last, so that there is only one election.
pub(super) fn restart_rank(cluster: &Cluster, host: &Host) -> (bool, bool) {
    let is_leader = cluster.leader().is_some_and(|leader| leader.target.id == host.server.id);
    (cluster.serves(host.server.id), is_leader)
}
