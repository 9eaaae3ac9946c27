//! `zkfast ensemble`: sets up, starts, stops and restarts all servers of an ensemble, on this machine or over ssh.
//!
//! A command first inspects every host ([`survey`]) and plans ([`plan`]). It makes changes ([`rollout`], [`steps`]) only if all
//! hosts are reachable and none blocks the plan. Local and remote hosts run the same shell scripts ([`transport`]).

pub(crate) mod arguments;
mod plan;
mod program;
mod rollout;
mod servers;
mod steps;
mod survey;
mod transport;
mod zoo_cfg;

use std::{process::ExitCode, time::Duration};

use crate::{
    installation::config_text,
    spinner::with_spinner,
    status::cluster_status,
    text::table::{self, print},
};
use arguments::{Action, EnsembleArguments};
use plan::{Host, HostPlan, Planner};
use program::Program;
use rollout::{Report, Rollout, SkippedServer, failures};
use servers::Server;
use transport::{Failure, Transport};
use zkfast_config::{StartError, admin};
use zkfast_host::{
    parallel::in_parallel,
    status::cluster::{self, Cluster},
    text::printable,
};

/// A shell's exit code after Ctrl-C.
const INTERRUPTED: u8 = 130;

/// Runs the command in `arguments`. Exit code 1 if a host blocks the plan or a step fails.
pub(crate) fn run(arguments: &EnsembleArguments) -> Result<ExitCode, StartError> {
    let action = arguments.action;
    let configures = !matches!(action, Action::Stop | Action::Status);
    let installs = matches!(action, Action::Start | Action::Upgrade);
    let may_skip = matches!(action, Action::Start | Action::Stop);
    let misplaced = [
        ("--json", arguments.format.names_json() && action != Action::Status, "status"),
        ("--skip-unreachable", arguments.skip_unreachable && !may_skip, "start and stop"),
        ("--set", !arguments.set.is_empty() && !configures, "start, restart and upgrade"),
        ("--unset", !arguments.unset.is_empty() && !configures, "start, restart and upgrade"),
        ("--program", !arguments.program.is_empty() && !installs, "start and upgrade"),
    ];
    if let Some((option, _, actions)) = misplaced.iter().find(|(_, is_misplaced, _)| *is_misplaced) {
        return Err(StartError::configuration(format!("{option} is only for {actions}"), "Leave it out."));
    }
    let servers = servers::from_arguments(arguments)?;
    let transport = Transport::new(arguments, &servers)?;
    let own = [transport.own_program.clone()];
    let files = match (&arguments.hosts, action, &arguments.program[..]) {
        (Some(_), Action::Start | Action::Upgrade, []) => &own,
        (_, _, named) => named,
    };
    let programs: Vec<_> = files.iter().map(|file| Program::read(file)).collect::<Result<_, _>>()?;
    let is_new_dir = arguments.hosts.is_none() && !std::path::Path::new(&arguments.dir).exists();
    let outcome = carry_out(arguments, &transport, &servers, &programs);
    Ok(outcome.unwrap_or_else(|report| {
        if is_new_dir {
            // This removes the directory only if the rollback has left it empty.
            let _ = std::fs::remove_dir(&arguments.dir);
        }
        eprintln!("zkfast: {}", report.join("\n  "));
        if transport.is_interrupted() { ExitCode::from(INTERRUPTED) } else { ExitCode::FAILURE }
    }))
}

fn unchanged(mut report: Report) -> Report {
    report.push("Nothing was changed.".to_owned());
    report
}

fn carry_out(
    arguments: &EnsembleArguments,
    transport: &Transport,
    servers: &[Server],
    programs: &[Program],
) -> Result<ExitCode, Report> {
    let outcomes = with_spinner("inspecting the hosts", || survey_hosts(arguments, transport, servers));
    let (hosts, skipped) = accept_survey(arguments, servers, outcomes)?;
    let planner = Planner::new(arguments, programs, servers, &hosts);
    let rollout =
        Rollout { transport, hosts: &hosts, skipped: &skipped, members: planner.members(), changes: &[] };
    if arguments.action == Action::Status {
        return Ok(show_status(arguments, rollout));
    }
    for (server, failure) in &skipped {
        print(&format!("Skipping {server}: {failure}\n"));
    }
    match arguments.action {
        Action::Stop => stop(arguments, &rollout)?,
        _ => launch(arguments, &planner, rollout, programs)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Splits the servers into inspected and skipped ones. Fails if the command needs a host that could not be
/// inspected, or an ensemble that does not exist.
fn accept_survey(
    arguments: &EnsembleArguments,
    servers: &[Server],
    outcomes: Vec<Result<Host, Failure>>,
) -> Result<(Vec<Host>, Vec<SkippedServer>), Report> {
    let action = arguments.action;
    let may_skip = |failure: &Failure| match failure {
        Failure::Unreachable(_) => arguments.skip_unreachable || action == Action::Status,
        Failure::Failed(_) => action == Action::Status,
        Failure::Interrupted => false,
    };
    if outcomes.iter().any(|outcome| outcome.as_ref().is_err_and(|failure| !may_skip(failure)))
        || outcomes.iter().all(Result::is_err) && action != Action::Status
    {
        return Err(unchanged(failures(servers, &outcomes)));
    }
    let (mut hosts, mut skipped) = (Vec::new(), Vec::new());
    for (server, outcome) in servers.iter().zip(outcomes) {
        match outcome {
            Ok(host) => hosts.push(host),
            Err(failure) => skipped.push((server.clone(), failure)),
        }
    }
    let has_no_ensemble = skipped.is_empty() && hosts.iter().all(|host| host.installed.config.is_none());
    if has_no_ensemble && action != Action::Start {
        let location = if arguments.hosts.is_some() { "on these hosts" } else { "on this machine" };
        return Err(vec![format!(
            "there is no ensemble in {} {location}. Name its --dir and --hosts, or run zkfast ensemble start.",
            arguments.dir
        )]);
    }
    Ok((hosts, skipped))
}

/// The ensemble as the survey found it.
fn surveyed_cluster(rollout: &Rollout<'_>) -> Cluster {
    rollout.cluster_of(rollout.hosts.iter().map(|host| host.state.clone()))
}

fn show_status(arguments: &EnsembleArguments, mut rollout: Rollout<'_>) -> ExitCode {
    let installed = rollout.hosts.iter().map(|host| &host.data.members);
    rollout.members = config_text::newest(installed).unwrap_or(rollout.members);
    let mut cluster = surveyed_cluster(&rollout);
    for host in rollout.hosts.iter().filter(|host| rollout.has_diverged(host, &host.state)) {
        cluster.reasons.insert(rollout.id_of(host), zkfast_storage::diverged::REASON.to_owned());
    }
    cluster_status::print(&cluster, arguments.format.is_json(), &[])
}

fn stop(arguments: &EnsembleArguments, rollout: &Rollout<'_>) -> Result<(), Report> {
    let step = |host: &Host| if host.is_running() { "stop" } else { "does not run" };
    show_plan(rollout.hosts.iter().map(|host| (host, step(host))));
    if arguments.dry_run {
        print("Dry run: nothing was changed.\n");
        return Ok(());
    }
    rollout.stop()?;
    print(if rollout.skipped.is_empty() {
        "Stopped.\n"
    } else {
        "Stopped. The skipped servers may still run.\n"
    });
    Ok(())
}

/// How the servers are started with their new files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LaunchMode {
    /// The stopped servers start together.
    Together,
    /// The servers restart one at a time.
    Rolling,
}

/// `start`, `restart` and `upgrade`. No host is changed before the whole plan is accepted and shown.
fn launch<'a>(
    arguments: &EnsembleArguments,
    planner: &Planner<'a>,
    rollout: Rollout<'a>,
    programs: &[Program],
) -> Result<(), Report> {
    let mut changes = plan_hosts(planner, rollout.hosts)?;
    let current = surveyed_cluster(&rollout);
    let mode = choose_mode(arguments.action, &rollout, &current)?;
    if mode == LaunchMode::Rolling {
        assert!(rollout.skipped.is_empty(), "a rolling restart reaches every host");
        changes.sort_by_key(|change| rollout::restart_rank(&current, change.host));
    }

    let keeps_programs = arguments.action == Action::Start && has_other_program(rollout.hosts, programs);
    if keeps_programs
        && !arguments.program.is_empty()
        && changes.iter().all(|change| change.program.is_none())
    {
        let refusal = "start installs --program only on hosts that have no program. To replace theirs, run zkfast \
                       ensemble upgrade with the same options. To keep it, leave --program out.";
        return Err(unchanged(vec![refusal.to_owned()]));
    }

    show_plan(changes.iter().map(|change| (change.host, describe_launch(change, mode))));
    if keeps_programs {
        print("Hosts keep their program, which is not this one. zkfast ensemble upgrade replaces it.\n");
    }
    if arguments.dry_run {
        show_configs(&changes);
        print("The real run first runs zkfast check on each host, and stops at an error.\n");
        print("Dry run: nothing was changed.\n");
        return Ok(());
    }

    let rollout = Rollout { changes: &changes, ..rollout };
    let cluster = match mode {
        LaunchMode::Together => rollout.start()?,
        LaunchMode::Rolling => rollout.roll(Duration::from_secs(arguments.pause.into()))?,
    };
    print("\n");
    // Ignore the exit code of the status, because the rollout has succeeded.
    let _ = cluster_status::print(&cluster, false, &[]);
    show_addresses(&rollout, &cluster);
    Ok(())
}

/// A plan for each host, or all refusals.
fn plan_hosts<'a>(planner: &Planner<'a>, hosts: &'a [Host]) -> Result<Vec<HostPlan<'a>>, Report> {
    let decided: Vec<_> = hosts
        .iter()
        .map(|host| planner.plan_host(host).map_err(|reason| Failure::Failed(printable(&reason))))
        .collect();
    let refusals = failures(hosts.iter().map(|host| &host.server), &decided);
    if !refusals.is_empty() {
        return Err(unchanged(refusals));
    }
    let changes: Vec<_> = decided.into_iter().flatten().collect();
    assert_eq!(changes.len(), hosts.len());
    Ok(changes)
}

/// Fails if the launch would endanger the ensemble's quorum or its data.
fn choose_mode(action: Action, rollout: &Rollout<'_>, current: &Cluster) -> Result<LaunchMode, Report> {
    // With all servers stopped there is nothing to roll.
    let (mode, refusal) = if action != Action::Start && rollout.hosts.iter().any(Host::is_running) {
        (LaunchMode::Rolling, refusal_to_roll(current))
    } else {
        (LaunchMode::Together, refusal_to_start(rollout))
    };
    refusal.map_or(Ok(mode), |refusal| Err(unchanged(vec![refusal])))
}

fn describe_launch(change: &HostPlan<'_>, mode: LaunchMode) -> String {
    let last_step = match mode {
        LaunchMode::Together if change.host.is_running() => return "runs already".to_owned(),
        LaunchMode::Together => "start",
        LaunchMode::Rolling => "restart",
    };
    [change.steps(), vec![last_step]].concat().join(", ")
}

fn has_other_program(hosts: &[Host], programs: &[Program]) -> bool {
    let mut installed = hosts.iter().filter_map(|host| host.installed.checksum.as_ref());
    installed.any(|sum| programs.iter().all(|program| program.checksum != *sum))
}

/// Inspects the files, the data and the server of each host, in parallel.
fn survey_hosts(
    arguments: &EnsembleArguments,
    transport: &Transport,
    servers: &[Server],
) -> Vec<Result<Host, Failure>> {
    let installations = in_parallel(servers, |server| (server, survey::installation(transport, server)));
    let sibling = installations.iter().flat_map(|(_, found)| found).find(|found| found.config.is_some());
    in_parallel(&installations, |(server, installed)| {
        let installed = installed.clone()?;
        let config = installed.config.clone().filter(|config| config.get("dataDir").is_some());
        let config = config.unwrap_or_else(|| plan::base_config(arguments, server, &installed, sibling));
        let data = survey::data(transport, server, &installed, &config)?;
        Ok(Host { server: (*server).clone(), state: survey::state(transport, server)?, installed, data })
    })
}

/// Refuses a start unless the servers with data are a quorum, or the ensemble is new. Servers without data
/// could elect one another, and replace the existing ensemble with an empty one.
fn refusal_to_start(&Rollout { members, hosts, skipped, .. }: &Rollout<'_>) -> Option<String> {
    let has_data = |id| hosts.iter().any(|host| host.server.id == id && host.data.exists);
    let is_new = skipped.is_empty() && !hosts.iter().any(|host| host.data.exists);
    if is_new || cluster::failure_tolerance(members, has_data).is_some() {
        return None;
    }
    let empty: Vec<_> =
        hosts.iter().filter(|host| !host.data.exists).map(|host| host.server.to_string()).collect();
    Some(match empty.is_empty() {
        true => "the hosts that can be reached are no quorum.".to_owned(),
        false => format!(
            "{}: no data, and the servers that are known to have data are no quorum. Starting all could begin an empty ensemble. Start \
             them by hand: see docs/members.md, \"From one server to three\".",
            empty.join(", ")
        ),
    })
}

fn refusal_to_roll(current: &Cluster) -> Option<String> {
    if current.leader().is_none() {
        return Some("the ensemble has no leader. Run zkfast ensemble start first, or stop all servers and repeat this command.".to_owned());
    }
    (cluster::failure_tolerance(&current.ensemble, |_| true) == Some(0))
        .then(|| "this ensemble loses its quorum when one server restarts. Stop all servers, and repeat this command.".to_owned())
}

fn show_plan<'a>(rows: impl Iterator<Item = (&'a Host, impl Into<String>)>) {
    let rows: Vec<_> = rows
        .map(|(host, steps)| [host.server.to_string(), host.installed.dir.clone(), steps.into()])
        .collect();
    print(&format!("Plan\n{}", table::render("  ", &rows)));
}

/// Prints each new zoo.cfg without its passwords. A file that several hosts get is printed once.
fn show_configs(changes: &[HostPlan<'_>]) {
    let written: Vec<_> = changes.iter().filter(|change| change.writes_config).collect();
    for group in written.chunk_by(|one, other| one.config == other.config) {
        let ids: Vec<_> = group.iter().map(|change| change.host.server.id.to_string()).collect();
        let lines: String =
            admin::shown(&group[0].config.0).lines().map(|line| format!("  {}\n", printable(line))).collect();
        print(&format!("zoo.cfg of server {}\n{lines}", ids.join(", ")));
    }
}

fn show_addresses(rollout: &Rollout<'_>, cluster: &Cluster) {
    let addresses: Vec<_> = cluster
        .members
        .iter()
        .filter_map(|member| Some(member.target.address.as_ref()?.to_string()))
        .collect();
    print(&format!("Clients connect to {}\n", addresses.join(",")));
    for Host { server, .. } in rollout.hosts {
        let setting = |key: &str| rollout.setting(server, key);
        if setting("admin.enableServer").is_some_and(|value| value.eq_ignore_ascii_case("false")) {
            continue;
        }
        let scheme =
            if setting("admin.forceHttps").is_some_and(|value| value == "true") { "https" } else { "http" };
        let port = printable(&setting("admin.serverPort").unwrap_or("8080".to_owned()));
        let location = match (&server.ssh, setting("admin.serverAddress")) {
            (Some(ssh), None) => {
                format!("{scheme}://localhost:{port}/ after ssh -L {port}:127.0.0.1:{port} {ssh}")
            }
            _ if server.host.contains(':') => format!("{scheme}://[{}]:{port}/", server.host),
            _ => format!("{scheme}://{}:{port}/", server.host),
        };
        print(&format!("Console of server {}: {location}\n", server.id));
    }
}
