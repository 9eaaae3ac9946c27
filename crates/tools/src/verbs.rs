//! Runs the command that the command line names.
//!
//! Scripts depend on the output and the exit codes of the commands of `zkServer.sh` (row O106), so these match
//! Apache's. Messages that do not apply are omitted: a server without a JVM has no JMX.

use clap::CommandFactory;
use serde::Serialize;

use crate::{
    arguments::{CommandLine, StatusArguments, Verb, is_verb},
    backup, check, deploy,
    error::finish,
    files::{
        arguments::{HistoryFiles, LogVerb, SnapshotVerb},
        cleanup, history, log, snapshot, verify,
    },
    installation::search::{find_config, find_named_config, locate_config},
    launch::{daemon::Daemon, reload},
    manual, secure, shell,
    spinner::with_spinner,
    status::{cluster_status, named_servers, probe},
    text::json::compact,
};
use std::{net::ToSocketAddrs, os::unix::process::CommandExt, path::PathBuf, process::ExitCode};
use zkfast_config::{Config, JavaFlags, StartError, version};
use zkfast_host::{
    installation::{
        known_members,
        lines::Lines,
        scripts::{self, MAIN_CLASS, Script},
    },
    launch::{arguments::Arguments, program::this_program},
};

#[derive(Serialize)]
struct VersionJson {
    version: &'static str,
}

/// Runs the command of `line`. Without a command, and for `start-foreground`, it calls `run_server`.
pub fn run(
    line: &CommandLine,
    run_server: fn(&Arguments) -> Result<ExitCode, StartError>,
) -> Result<ExitCode, StartError> {
    let Some(verb) = &line.verb else { return run_server(&line.serve) };
    match verb {
        Verb::Version(format) => {
            match format.is_json() {
                true => println!("{}", compact(&VersionJson { version: version::full() })),
                false => println!("zkfast, version {}", version::full()),
            }
            Ok(ExitCode::SUCCESS)
        }
        Verb::StartForeground(arguments) => {
            show_apache_command_line(arguments);
            let config = find_config(arguments)?;
            run_server(&Arguments { config: Some(config), config_file: None, ..arguments.clone() })
        }
        Verb::Start(arguments) => Ok(daemon(arguments)?.start()),
        Verb::Stop(arguments) => Ok(daemon(arguments)?.stop()),
        Verb::Restart(arguments) => Ok(daemon(arguments)?.restart()),
        Verb::Status(arguments) => status(arguments),
        Verb::Check(arguments) => Ok(check::run(arguments, &find_config(&arguments.server)?)),
        Verb::Ensemble(arguments) => deploy::run(arguments),
        Verb::Secure(arguments) => secure::run(arguments),
        Verb::Cli { words } => shell::run(words, is_verb),
        Verb::Cleanup(arguments) => cleanup::run(arguments),
        Verb::Handover(arguments) => finish(crate::admin::handover::run(arguments)),
        Verb::Members(arguments) => crate::members::run(arguments),
        Verb::Sessions(arguments) => finish(crate::admin::sessions::run(arguments)),
        Verb::Completions { shell } => manual::completions(CommandLine::command(), *shell),
        Verb::Initialize(arguments) => crate::launch::initialize::run(arguments),
        Verb::Manual { directory } => manual::pages(CommandLine::command(), directory),
        Verb::PrintCmd(arguments) => {
            println!("{}", daemon(arguments)?.command_line());
            Ok(ExitCode::SUCCESS)
        }
        Verb::Log(LogVerb::Dump(arguments)) => finish(log::dump(arguments)),
        Verb::Log(LogVerb::Repair(arguments)) => finish(log::repair(arguments)),
        Verb::Snapshot(SnapshotVerb::Dump(arguments)) => finish(snapshot::dump(arguments)),
        Verb::Snapshot(SnapshotVerb::Diff(arguments)) => finish(snapshot::diff(arguments)),
        Verb::Snapshot(SnapshotVerb::Summary(arguments)) => finish(snapshot::summary(arguments)),
        Verb::Verify(arguments) => finish(verify::run(arguments)),
        Verb::Backup(arguments) => finish(backup::create::run(arguments)),
        Verb::Restore(arguments) => finish(backup::restore::run(arguments)),
        Verb::History(arguments) => finish(history::run(arguments, &source_path(&arguments.source)?)),
        Verb::Reload(arguments) => finish(reload::run(&daemon(&arguments.server)?, arguments.format)),
        Verb::Undo(arguments) => {
            arguments.require_selection()?;
            finish(shell::run_undo(arguments, &source_path(&arguments.source)?))
        }
        Verb::Lock(arguments) => crate::lock::run(arguments),
    }
}

fn status(status: &StatusArguments) -> Result<ExitCode, StartError> {
    let StatusArguments { local: arguments, cluster, format, connection } = status;
    let (cluster, json) = (*cluster, format.is_json());
    // A zoo.cfg or a server option selects the local server, even if ZKFAST_SERVER is set.
    let is_local =
        arguments.config.is_some() || arguments.config_file.is_some() || !arguments.options().is_empty();
    if is_local && !connection.server.is_empty() {
        let what = "--server cannot be combined with a configuration file or the options of a server";
        return Err(StartError::configuration(what, "Leave one of them out."));
    }
    if !is_local && connection.named_servers().is_some() {
        return finish(match cluster {
            true => {
                let digest = connection.digest()?;
                let members =
                    with_spinner("querying the servers", || crate::members::probe(connection, digest));
                named_servers::run_cluster(connection, members, json)
            }
            false => named_servers::run(connection, json),
        });
    }
    let config = find_config(arguments)?;
    if cluster {
        return cluster_status::run(&config, arguments, connection, json);
    }
    let environment = scripts::environment(&config);
    let cfg = Config::load(&config, &scripts::server_flags(&config), arguments.data_dir.as_deref());
    // A reconfig may have changed the client port since zoo.cfg was written.
    let moved = cfg
        .as_ref()
        .ok()
        .and_then(|cfg| known_members::stored_if_newer(cfg)?.member(cfg.server_id?)?.client.clone());
    let mut arguments = arguments.clone();
    if let (Some(moved), None) = (moved, arguments.client_port) {
        arguments.client_port = Some(moved.port);
        let address =
            (moved.host.as_str(), moved.port).to_socket_addrs().ok().and_then(|mut found| found.next());
        arguments.client_address = arguments.client_address.or(address.map(|address| address.ip()));
    }
    let client = connection.extend_java_flags(JavaFlags::of_client_variable(&environment))?;
    let server = probe::LocalServer { lines: Lines::read(&config)?, arguments, client, cfg };
    Ok(if json { probe::status_json(&server) } else { probe::status(&server) })
}

/// Re-executes `zkServer.sh start-foreground` with Apache's main class and the path of `zoo.cfg` as further
/// arguments, keeping the PID. Watchdogs and preStop hooks search the output of `ps` for both. Returns if
/// they are there already, or if the exec fails.
fn show_apache_command_line(arguments: &Arguments) {
    let words: Vec<_> = std::env::args_os().skip(1).collect();
    if Script::of_process() != Some(Script::Server) || words.first().is_some_and(|word| word == MAIN_CLASS) {
        return;
    }
    let is_named =
        arguments.config_file.is_some() || arguments.config.as_ref().is_some_and(|path| path.is_file());
    let config = locate_config(arguments).ok().filter(|_| !is_named);
    let error = this_program().arg(MAIN_CLASS).args(words).args(config).exec();
    eprintln!("zkfast: cannot add QuorumPeerMain and zoo.cfg to the command line that ps shows: {error}");
}

fn daemon(arguments: &Arguments) -> Result<Daemon, StartError> {
    let config = find_config(arguments)?;
    let lines = Lines::read(&config)?;
    let data_dir = arguments.data_dir.clone().or_else(|| lines.get("dataDir").map(PathBuf::from));
    let data_dir = data_dir.ok_or_else(|| {
        StartError::configuration(
            format!("{}: dataDir is not set", config.display()),
            "Add a line such as dataDir=/var/lib/zookeeper.",
        )
    })?;
    let log_dir = lines.get("dataLogDir").map(PathBuf::from);
    let environment = scripts::environment(&config);
    Ok(Daemon::new(config, arguments.options(), data_dir, log_dir, &environment))
}

fn source_path(named: &HistoryFiles) -> Result<PathBuf, StartError> {
    match &named.source {
        Some(source) => Ok(source.clone()),
        None => find_named_config(named.config.as_deref(), None),
    }
}
