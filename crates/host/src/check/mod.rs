//! Reads a configuration as the server would, and checks that the host is fit for it. Each result is a
//! **finding** ([`Diagnosis`]), which `zkfast check` prints. The server logs the same warnings when it starts
//! ([`warn_at_start`]). The modules `switch*` compare a running Apache with the zkfast that would replace it.
//!
//! The check leaves no file behind, and may run beside the server. It writes nothing at all in the
//! directories of a running Apache.

mod admin_callers;
mod apache_process;
mod certificates;
mod cgroup;
mod data;
mod debian_package;
mod dependents;
mod diagnosis;
mod disk;
mod network;
mod production;
mod resources;
pub mod running;
mod service;
mod switch;
mod switch_answers;
mod switch_data;
mod switch_ports;
mod unit_file;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use crate::{
    container,
    installation::scripts,
    launch::{arguments::Arguments, kerberos, options::ServeOptions},
    switch::ignored_flags,
};
use network::Hosts;
use service::SystemdService;
use switch::RunningApache;
use zkfast_config::{
    Config, Environment, JavaFlags,
    cpus::Pinning,
    effective::{self, EffectiveValue},
};
use zkfast_storage::lock::Occupant;
use zkfast_tree::Tree;

pub use diagnosis::{Diagnosis, Severity};
pub use network::PEER_DOWN;

/// How long `check` waits for the resolver.
const RESOLVER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long startup waits for the resolver. A name that takes longer is not checked.
const RESOLVER_TIMEOUT_AT_START: Duration = Duration::from_millis(500);

/// The server that `zkfast start` and `zkfast stop` act on.
pub struct DaemonFacts {
    /// Its process id, if it runs.
    pub running: Option<i32>,
    /// The file that a start appends the server's log to.
    pub output: PathBuf,
    pub pid_file: PathBuf,
}

/// Finds the server of a `dataDir`, in an environment.
type FindServer<'a> = &'a dyn Fn(&Path, &Environment) -> DaemonFacts;

/// The effective settings of `config`, and all findings. Takes over the process's logger. `on_stage` gets the
/// name of each stage that can take long, when it begins.
pub fn examine(
    arguments: &Arguments,
    config: &Path,
    is_production: bool,
    find_server: FindServer<'_>,
    on_stage: &dyn Fn(&'static str),
) -> (Vec<EffectiveValue>, Vec<Diagnosis>) {
    if let Some(service) = SystemdService::of(config) {
        return match service.launch(config, arguments) {
            Ok((environment, arguments)) => examine_in(
                &environment,
                &arguments,
                config,
                Some(&service),
                is_production,
                find_server,
                on_stage,
            ),
            Err(finding) => (Vec::new(), vec![finding]),
        };
    }
    let mut environment = scripts::environment(config);
    let Some(translation) = container::translate(&environment) else {
        return examine_in(&environment, arguments, config, None, is_production, find_server, on_stage);
    };
    // `docker exec` and `kubectl exec` bypass the entry point, which passes these flags to the server.
    environment.set("ZKFAST_DEFAULT_FLAGS", translation.default_flags().into());
    let (mut values, mut findings) =
        examine_in(&environment, arguments, config, None, is_production, find_server, on_stage);
    if translation.file.canonicalize().ok() == config.canonicalize().ok() {
        translation.name_origins(&mut values);
    }
    let container::Remarks { notices, warnings, refusals } = translation.remarks;
    findings.extend(notices.iter().map(|text| Diagnosis::ok("container", text)));
    // The container's command may have set variables that this process lacks, so a refusal is only a warning.
    findings.extend(warnings.iter().chain(&refusals).map(|text| Diagnosis::warning("container", text, "")));
    (values, findings)
}

fn examine_in(
    environment: &Environment,
    arguments: &Arguments,
    config: &Path,
    service: Option<&SystemdService>,
    is_production: bool,
    find_server: FindServer<'_>,
    on_stage: &dyn Fn(&'static str),
) -> (Vec<EffectiveValue>, Vec<Diagnosis>) {
    on_stage("reading the configuration");
    let flags = JavaFlags::of(environment);
    let without_role = match Config::read(config, &flags, arguments.data_dir.as_deref()) {
        Ok(cfg) => cfg,
        Err(error) => {
            // The file may be incomplete without a flag that only Apache has, such as its key store.
            let apache = RunningApache::find(config, None, None);
            let mut findings = vec![Diagnosis::refusal("zoo.cfg", error)];
            findings.extend(apache.iter().flat_map(|apache| apache.compare(config, &flags, arguments, None)));
            return (Vec::new(), findings);
        }
    };
    // Most checks work without a valid `myid`.
    let (options, cfg, has_role) = match without_role.clone().with_role() {
        Ok(cfg) => (ServeOptions::of(arguments, cfg.clone()), cfg, true),
        Err(error) => (Err(error.into()), without_role, false),
    };
    let values = effective::values(&cfg);
    // As in the server, this may re-execute the program with another environment.
    if let Err(error) = kerberos::prepare_environment(&cfg) {
        return (Vec::new(), vec![Diagnosis::refusal("logins", error)]);
    }
    on_stage("resolving the host names");
    let hosts = Hosts::resolve(&cfg, RESOLVER_TIMEOUT);
    let warnings = flags.warnings().iter().chain(&cfg.warnings);
    let mut findings: Vec<_> = warnings.map(|warning| Diagnosis::warning("zoo.cfg", warning, "")).collect();
    findings.extend(ignored_flags(&flags).iter().map(|what| Diagnosis::warning("environment", what, "")));
    findings.extend(hosts.check_myid(&cfg));
    findings.extend(hosts.check_names(&cfg));
    on_stage("examining this host");
    let daemon = find_server(&cfg.data_dir, environment);
    let running = daemon.running;
    let apache = RunningApache::find(config, options.as_ref().ok(), running);
    findings
        .extend(service.iter().flat_map(|service| service.examine(config, &cfg, &values, apache.is_some())));
    if let Some(apache) = &apache {
        findings.extend(apache.compare(config, &flags, arguments, options.as_ref().ok()));
        findings.extend(apache.changed_log_location(config, service.is_none().then_some(&daemon.output)));
        findings.extend(service::unsuitable_directories(&cfg, service.is_some()));
    } else if running.is_none() {
        findings.extend(switch_data::absent_apache(&cfg));
    }
    // Apache's process has already been compared with all its flags, whichever variables they came from.
    if apache.as_ref().and_then(RunningApache::process).is_none() {
        findings.extend(running::unread_variables(&flags));
    }
    let options = match options {
        Ok(options) => {
            match apache.as_ref().map(RunningApache::name) {
                Some(name) => {
                    let what = format!("not tried: {name} holds them until you replace it");
                    findings.push(Diagnosis::ok("ports", what));
                }
                None => findings.extend(hosts.check_ports(&options, running)),
            }
            findings.extend(
                options.notice.iter().map(|notice| Diagnosis::warning("CPU", notice, "Lower --cores.")),
            );
            findings.extend(hosts.unreachable_client_port(&options));
            findings.extend(resources::examine(&cfg, options.cores, options.pinning));
            Some(options)
        }
        Err(error) => {
            let refusal = Diagnosis::refusal("zoo.cfg", error);
            findings.push(if has_role { refusal } else { hosts.with_myid_fix(&cfg, refusal) });
            findings.extend(resources::examine(&cfg, 1, Pinning::default()));
            None
        }
    };
    let (certificates, security) = certificates::examine(&cfg);
    on_stage("connecting to the other members");
    findings.extend(hosts.check_peers(&cfg, &security));
    on_stage("examining the disks");
    let occupant = Occupant::find(&Vec::from_iter(data::dirs(&cfg).distinct()));
    let holds_client_port = apache.as_ref().is_some_and(|apache| apache.holds_client_port);
    findings.extend(occupant.iter().map(|occupant| data::occupied(occupant, holds_client_port)));
    findings.extend(data::held_elsewhere(&cfg));
    findings.extend(debian_package::examine(&cfg));
    let access = disk::permissions(&cfg, occupant.is_some());
    if access.iter().all(|finding| finding.severity < Severity::Error) {
        findings.extend(disk::daemon_files(&daemon));
    }
    findings.extend(access);
    findings.extend(disk::examine(&cfg, occupant.is_none()));
    findings.extend(data::newer_members(&cfg).or_else(|| data::copy_of_member(&cfg)));
    findings.extend(data::read_only_files(&cfg));
    on_stage("reading the data");
    let mut root_names_administrator = false;
    let inspect = &mut |tree: &Tree| root_names_administrator = admin_callers::root_names_administrator(tree);
    findings.extend(match &apache {
        Some(apache) => switch_data::examine(&cfg, apache, inspect),
        None => data::start_findings(&cfg, data::forecast_start(&cfg, inspect), running.is_some()),
    });
    findings
        .extend(options.iter().flat_map(|options| admin_callers::examine(options, root_names_administrator)));
    findings.extend(dependents::examine(&cfg));
    findings.extend(data::diverged_member(&cfg));
    findings.extend(certificates);
    let mut values = with_options(values, arguments);
    let purges_by_default =
        zkfast_storage::origin::purges_by_default(&cfg.purging, &data::dirs(&cfg)).unwrap_or(false);
    if !purges_by_default
        && !cfg.purging.is_set
        && let Some(purging) = values.iter_mut().find(|value| value.key == "autopurge.purgeInterval")
    {
        purging.value = "0".to_owned();
        purging.source += "; nothing is purged, because zkfast did not create this directory";
    }
    if is_production {
        let is_purged = purges_by_default || cfg.purging.interval.is_some();
        findings.extend(production::examine(&cfg, &security, is_purged));
    }
    on_stage("querying the running server");
    running::merge_server_findings(&mut findings, &cfg.data_dir);
    (values, findings)
}

/// Replaces the values that options of the command line override.
fn with_options(mut values: Vec<EffectiveValue>, arguments: &Arguments) -> Vec<EffectiveValue> {
    let options = [
        ("dataDir", "--data-dir", arguments.data_dir.as_ref().map(|dir| dir.display().to_string())),
        ("clientPort", "--client-port", arguments.client_port.map(|port| port.to_string())),
        ("clientPortAddress", "--client-address", arguments.client_address.map(|ip| ip.to_string())),
    ];
    for (key, option, value) in options {
        let Some(value) = value else { continue };
        values.retain(|other| other.key != key);
        values.push(EffectiveValue { key: key.into(), value, source: option.into(), is_minor: false });
    }
    values.sort_by(|one, other| one.key.cmp(&other.key));
    values
}

/// Logs the warnings of `check` that the start does not report otherwise. `first_sync` is the duration of the
/// start's test write to the log's directory. The disk is measured only if that write was slow.
pub fn warn_at_start(options: &ServeOptions, first_sync: Duration) {
    let cfg = &options.cfg;
    let hosts = Hosts::resolve(cfg, RESOLVER_TIMEOUT_AT_START);
    let disk = disk::examine(cfg, disk::is_worth_measuring(first_sync));
    log_warnings(hosts.check_myid(cfg).into_iter().chain(hosts.check_loopback(cfg)).chain(disk));
    log_warnings(hosts.unreachable_client_port(options));
    log_warnings(resources::examine(cfg, options.cores, options.pinning));
    log_warnings(data::copy_of_member(cfg));
    log_warnings(debian_package::examine(cfg));
}

/// Logs a warning if the other members would reject this server's certificate.
pub fn warn_of_certificate(cfg: &Config, security: &zkfast_tls::quorum::security::LinkSecurity) {
    log_warnings(certificates::rejected_by_peers(cfg, security));
}

fn log_warnings(findings: impl IntoIterator<Item = Diagnosis>) {
    let warnings = findings.into_iter().filter(|finding| finding.severity >= Severity::Warning);
    for Diagnosis { what, fix, .. } in warnings {
        log::warn!("{what}. {fix}");
    }
}
