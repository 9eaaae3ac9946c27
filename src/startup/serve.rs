//! Assembles a server (`RunningServer`), and runs it as a process of its own ([`serve`]).
//!
//! The start has stages, so that most failures occur before any data changes: load the keys, lock the data directories, bind the
//! client ports, recover the tree and open the log (`data`), build the cores (`wiring`), start them (`threads`), then start
//! the AdminServer and the purge.

mod client_ports;
pub(super) mod data;
mod members;
mod own_ports;
mod threads;
mod wiring;

use super::{
    access, admin, checks, disk_space, expiry, logger, member,
    reload::{self, Reloader, SharedReloader},
    signals::{SignalWatch, StopCause},
    state_page::StatePage,
    systemd::Readiness,
};
use crate::{
    admin::{Admin, AdminSetup, audit::AuditLog, purge},
    clients::{
        AcceptThread, ClientAcceptor, ClientInbox, ClientPort, CoreConfig, MovablePorts, SessionLog,
        SharedCoreState, reveals_secret,
    },
    metrics::{MetricsRegistry, mutex::locked},
    pipeline::StopFlag,
    runtime::{
        audit::AuditSender,
        clock::Clock,
        handover::HandoverRequests,
        lanes::{Doorbell, doorbell},
        lease::Lease,
        memory,
        placement::Placement,
    },
};
use signal_hook::consts::SIGXFSZ;
use std::{
    sync::{Arc, mpsc},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};
use wiring::Wiring;
use zkfast_config::{Config, StartError, access::Logins};
use zkfast_host::{
    check,
    launch::{detached, directories, lost_data, options::ServeOptions},
};
use zkfast_storage::{DataDirs, lock::DirectoryLock, purge::PurgeMark};
use zkfast_tls::{Credentials, quorum::security::LinkSecurity};

/// The next step after a server has stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ended {
    /// The process exits.
    Stopped,
    /// The server restarts with the restored state.
    Restarts,
}

/// Runs the server until SIGTERM, SIGINT or a restore. SIGQUIT logs its state.
///
/// # Errors
/// If the server cannot start. A failure of the transaction log while serving is not returned: it ends the process with exit code
/// 1.
pub(super) fn serve(options: &ServeOptions) -> Result<Ended, StartError> {
    let started_at = Instant::now();
    let signals = SignalWatch::start().map_err(StartError::signals)?;
    // By default SIGXFSZ kills the process silently. With a handler the write fails with EFBIG, which is logged. The flag is
    // unused.
    signal_hook::flag::register(SIGXFSZ, Arc::default()).map_err(StartError::signals)?;
    if options.cfg.reports.log_level.is_some() {
        logger::set_level(options.cfg.reports.log_level);
    }
    checks::before_start(options)?;
    // The checks may have scanned a snapshot with many ACLs. Free that memory before this thread sleeps.
    memory::give_back();
    memory::fit_into(options.cfg.memory_limit.bytes());
    crate::pipeline::compact_during_replays(options.cfg.memory_limit.budget());
    let is_restored = std::env::var_os(admin::RESTORED).is_some();
    let mut server =
        RunningServer::start(options, started_at, is_restored, signals.stopper(), Some(&signals))?;
    // Report to systemd, or to the `zkfast start` that waits for a detached server, when all ports are bound.
    let readiness = match server.cores.listening.take() {
        Some(listening) if !options.detached => Readiness::report(&server.cores.shared.registry, listening),
        listening => {
            detached::announce(options.detached, listening);
            Readiness::default()
        }
    };

    let cause = signals.await_stop();
    readiness.end(matches!(cause, StopCause::Restored(_)));
    let ended = server.stop(cause)?;
    lost_data::check_after_stop(&options.cfg)?;
    if ended == Ended::Restarts && signals.finish_and_check_stop() {
        log::info!("a signal has cancelled the restart; the next start loads the restored state");
        return Ok(Ended::Stopped);
    }
    Ok(ended)
}

/// One server's threads, ports and locks. It changes no setting of the process.
pub(super) struct RunningServer {
    reloader: SharedReloader,
    admin: Option<Admin>,
    cores: Cores,
    audit: Option<AuditLog>,
    /// Declared last, so released last.
    _locks: Vec<DirectoryLock>,
}

impl RunningServer {
    /// Recovers the data and starts serving. `signals` is `None` for an embedded server. A restore requests
    /// its restart through `stopper`, and `is_restored` is true for that restart.
    pub(super) fn start(
        options: &ServeOptions,
        started_at: Instant,
        is_restored: bool,
        stopper: mpsc::Sender<StopCause>,
        signals: Option<&SignalWatch>,
    ) -> Result<Self, StartError> {
        let cfg = &options.cfg;
        let authentication = Authentication::load(cfg)?;
        check::warn_of_certificate(cfg, &authentication.between_servers);
        let (dirs, locks) = directories::claim(cfg)?;
        let mut audit = open_audit(options);
        let audit_sender = audit.as_ref().map(AuditLog::sender);
        let reloader = SharedReloader::default();
        if let Some(signals) = signals {
            zkfast_storage::Space::claim(&dirs);
            signals.set_audit_log(audit_sender.clone());
            if let Err(error) = reload::listen(options, &authentication.between_servers, &reloader) {
                log::warn!(
                    "cannot listen for zkfast reload: {error}. Clients are not affected. Restart the server to change a setting"
                );
            }
        }
        let has_default_purging = purge::decide_default_purging(&cfg.purging, &dirs);
        let purge_mark = Arc::new(PurgeMark::default());
        purge_mark.set_rule(has_default_purging, cfg.purging.history);
        own_ports::check(options)?;
        let listeners = client_ports::bind(options)?;
        access::log_requirements(cfg, &listeners, authentication.logins.as_ref());
        let sasl_verifier = authentication.logins.as_ref().map(|logins| logins.acceptor.clone());
        let cores = Cores::start(
            options,
            &dirs,
            listeners,
            authentication,
            audit_sender.clone(),
            Arc::clone(&purge_mark),
            signals,
        )?;

        let (ports, inboxes) = (Arc::clone(&cores.ports), cores.inboxes.clone());
        let bound = move |is_secure| client_ports::bound_address(&ports.current(), is_secure);
        let setup = AdminSetup {
            registry: Arc::clone(&cores.shared.registry),
            client_cores: inboxes.len(),
            inquire: Box::new(move |inquiry| admin::inquire(&inboxes, inquiry)),
            dirs: dirs.clone(),
            client_addresses: Box::new(move || [false, true].map(&bound)),
            reloads: cores.shared.reloads.clone(),
            // The send fails only when the server is stopping anyway.
            restart: Box::new(move |on_stopped| drop(stopper.send(StopCause::Restored(on_stopped)))),
            audit: audit_sender,
            handover: options.ensemble.is_some().then(|| Arc::clone(&cores.handovers)),
            is_restored,
        };
        let admin = admin::serve_http(cfg, setup, signals.is_none());
        let mut state = Reloader {
            initial: cfg.clone(),
            current: cfg.clone(),
            sasl_verifier,
            dirs,
            clients: Arc::clone(&cores.shared),
            purge_mark,
            purge_thread: None,
        };
        state.start_purging(has_default_purging).map_err(StartError::thread)?;
        *locked(&reloader) = Some(state);
        if signals.is_some()
            && let Err(error) = super::container::follow(&reloader)
        {
            log::warn!(
                "Cannot spawn a thread ({error}): the server does not follow its container's memory. Restart it."
            );
        }
        cores.announce(options, started_at);
        if let Some(audit) = &mut audit {
            audit.started();
        }
        Ok(Self { reloader, admin, cores, audit, _locks: locks })
    }

    /// Whether the quorum and election ports, if any, are bound within `timeout`.
    pub(super) fn await_listening(&mut self, timeout: Duration) -> bool {
        self.cores.listening.take().is_none_or(|listening| listening.recv_timeout(timeout).is_ok())
    }

    /// Finishes the requests in flight, and releases the ports and the data directories.
    pub(super) fn stop(mut self, cause: StopCause) -> Result<Ended, StartError> {
        match &cause {
            StopCause::Signal(signal) => {
                log::info!("signal {signal}: finishing the requests in flight, then stopping")
            }
            StopCause::Host => log::info!("finishing the requests in flight, then stopping"),
            StopCause::Restored(_) => log::info!("finishing the requests in flight, then restarting"),
        }
        self.cores.shared.registry.set_serving(false);
        if let Some(audit) = &self.audit {
            audit.stops();
        }
        *locked(&self.reloader) = None;
        // After a restore the AdminServer keeps running: it answers that request when `on_stopped` is called.
        let admin = self.admin.filter(|_| matches!(cause, StopCause::Restored(_)));
        self.cores.stop()?;
        log::info!("stopped");
        let StopCause::Restored(on_stopped) = cause else { return Ok(Ended::Stopped) };
        on_stopped();
        if let Some(admin) = admin {
            admin.finish();
        }
        Ok(Ended::Restarts)
    }
}

/// The credentials that authenticate clients and other servers.
struct Authentication {
    credentials: Option<Credentials>,
    logins: Option<Logins>,
    between_servers: Arc<LinkSecurity>,
}

impl Authentication {
    fn load(cfg: &Config) -> Result<Self, StartError> {
        if let Some(names) = &cfg.tls.named_groups {
            zkfast_tls::allow_groups(names);
        }
        Ok(Self {
            credentials: cfg.tls.is_on().then(|| Credentials::load(&cfg.tls.keys)).transpose()?,
            logins: zkfast_config::access::logins(cfg)?,
            between_servers: member::security(cfg)?,
        })
    }
}

/// The running cores, and the thread that accepts their connections.
struct Cores {
    threads: Vec<JoinHandle<()>>,
    /// `None` if the only client core accepts connections itself.
    accept_thread: Option<JoinHandle<()>>,
    ports: Arc<MovablePorts>,
    inboxes: Vec<(ClientInbox, Doorbell)>,
    shared: Arc<SharedCoreState>,
    session_log: Option<SessionLog>,
    handovers: Arc<HandoverRequests>,
    stop: Arc<StopFlag>,
    /// Wakes the pipeline.
    bell: Doorbell,
    /// Receives a message when the quorum and election ports are bound too.
    listening: Option<mpsc::Receiver<()>>,
    /// Two parts of the "serving" log line: the cores and the data, and how the log is written.
    summary: String,
    log_device: String,
    /// Dropping this ends the background check of the files that the recovery has skipped.
    _deferred_check: mpsc::Sender<()>,
}

impl Cores {
    fn start(
        options: &ServeOptions,
        dirs: &DataDirs,
        listeners: Vec<ClientPort>,
        authentication: Authentication,
        audit: Option<AuditSender>,
        purge_mark: Arc<PurgeMark>,
        signals: Option<&SignalWatch>,
    ) -> Result<Self, StartError> {
        let cfg = &options.cfg;
        let (bell, bell_end) = doorbell().map_err(StartError::descriptors)?;
        let mut bell_end = Some(bell_end);
        let mut data = data::open(options, dirs, &bell, purge_mark)?;
        let recovered = format!("{} znodes, last zxid {}", data.tree.node_count(), data.tree.last_applied());
        let log_device = data.log.device().to_string();
        let gauges = Arc::clone(&data.log_config.gauges);
        let deferred_check = data.deferred_check.clone();

        let count = wiring::client_core_count(options);
        let plain_port = client_ports::bound_address(&listeners, false).map_or(0, |address| address.port());
        let registry = Arc::new(MetricsRegistry::new(count, cfg, plain_port));
        let ports = Arc::new(MovablePorts::new(listeners));
        registry.set_start(data.start);
        registry.accept_loss_command().get_or_init(|| lost_data::accept_loss_command(cfg));
        let Authentication { credentials, logins, between_servers: security } = authentication;
        expiry::report(&registry, "client", credentials.as_ref());
        expiry::report(&registry, "quorum", security.credentials());
        expiry::report(&registry, "outgoing", security.separate_credentials());
        disk_space::report(&registry, dirs);
        let clock = Clock::start();
        let lease = Arc::new(Lease::new(cfg.sessions.timeout_ms_min));
        let throttle = cfg.protection.connection_throttle.clone();
        let shared = Arc::new(SharedCoreState::new(Arc::clone(&registry), throttle, lease));
        let mut core_config = CoreConfig::new(cfg, count, wiring::busy_polls(options), clock);
        core_config.access.logins = logins;
        let algorithm = cfg.protection.digest_algorithm;
        let session_log = SessionLog::start(&cfg.data_dir, move |id| reveals_secret(id, algorithm))
            .map_err(StartError::thread)?;
        core_config.reporting.sessions = Some(session_log.recorder.clone());
        core_config.reporting.audit = audit;
        core_config.reporting.stage_times = (cfg.reports.slow_request_ms > 0).then(Arc::default);
        let wiring = Wiring { options, dirs, core_config, shared, handovers: Arc::default(), ports, bell };
        let mut clients = wiring.client_cores(&mut data.tree, &mut bell_end)?;
        let (on_listening, listening) = mpsc::channel();
        let pipeline = wiring.pipeline(data, clients.lanes, security, bell_end.as_ref(), on_listening)?;
        let Wiring { core_config, shared, handovers, ports, bell, .. } = wiring;
        if let Some(signals) = signals {
            signals.set_state_page(StatePage {
                registry: Arc::clone(&registry),
                clock,
                log: gauges,
                lanes: clients.lane_lengths,
                has_own_pipeline_thread: options.has_own_pipeline_thread(),
            });
        }

        let inboxes = clients.inboxes;
        let acceptor = ClientAcceptor::new(core_config, Arc::clone(&shared), registry.acceptor_counters());
        // A single client core may accept connections itself, unless a reconfig may move the client port.
        let may_move = options.ensemble.is_some() && cfg.member.reconfig_enabled;
        let accepting_cores = if may_move { &mut [] } else { &mut clients.cores[..] };
        // Before any thread is pinned, so that the accept thread may run on any CPU.
        let accept_thread =
            AcceptThread::open(Arc::clone(&ports), credentials, accepting_cores, inboxes.clone(), acceptor)
                .map_err(StartError::descriptors)?
                .map(|state| thread::Builder::new().name("accept".to_owned()).spawn(move || state.run()))
                .transpose()
                .map_err(StartError::thread)?;
        let placement = Placement::choose(options.cores, options.pinning);
        let data_dir = dirs.snapshots.display();
        let summary = format!("{} cores {placement}, data in {data_dir}, {recovered}", options.cores);
        let stop = Arc::new(StopFlag::default());
        let threads = threads::start_cores(options, &placement, pipeline, clients.cores, bell_end, &stop)
            .inspect_err(|_| {
                ports.close();
                stop.raise();
            })?;
        if options.ensemble.is_none() {
            // A member serves when it has a role.
            registry.set_serving(true);
        }
        Ok(Self {
            _deferred_check: deferred_check,
            threads,
            accept_thread,
            ports,
            inboxes,
            shared,
            session_log: Some(session_log),
            handovers,
            stop,
            bell,
            listening: Some(listening),
            summary,
            log_device,
        })
    }

    /// Logs that the server has started.
    fn announce(&self, options: &ServeOptions, started_at: Instant) {
        let Self { summary, log_device, .. } = self;
        let describe = |port: &_| client_ports::describe(port, options.ensemble.is_some());
        client_ports::log_as_apache(&options.cfg, &self.ports.current());
        log::info!(
            "To respond to a log message, search docs/runbooks.md for its text. The package has it in /usr/share/doc/zkfast"
        );
        log::info!(
            "{} on {}: {summary}, started in {} ms, log written by {log_device}",
            if options.ensemble.is_some() { "looking for a leader; clients" } else { "serving" },
            self.ports.current().iter().map(describe).collect::<Vec<_>>().join(" and "),
            started_at.elapsed().as_millis(),
        );
    }

    /// Finishes the requests in flight, and waits for the threads.
    fn stop(&mut self) -> Result<(), StartError> {
        // New clients are refused, and find another server. This ends the accept thread, too.
        self.ports.close();
        self.stop.raise();
        self.bell.ring_always();
        threads::join(std::mem::take(&mut self.threads))?;
        self.session_log.take().into_iter().for_each(SessionLog::finish);
        self.accept_thread
            .take()
            .map_or(Ok(()), JoinHandle::join)
            .map_err(|_| StartError::thread("it panicked"))
    }
}

impl Drop for Cores {
    /// Stops the threads if a later stage of the start has failed.
    fn drop(&mut self) {
        let _ = self.stop();
    }
}

/// Opens the audit log if `zoo.cfg` enables it (O107). As in Apache, the server goes on without one that cannot be written.
fn open_audit(options: &ServeOptions) -> Option<AuditLog> {
    let file = options.cfg.reports.audit.as_ref()?;
    let path = options.log_dir.as_ref().unwrap_or(&options.cfg.data_dir).join(file);
    let created = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    let audit = created.and_then(|()| AuditLog::start(path.clone())).inspect_err(|error| {
        log::error!(
            "cannot write the audit log {}: {error}. Requests are served, but not audited. Correct auditlog.file or its \
             permissions, and restart",
            path.display()
        )
    });
    let audit = audit.ok()?;
    log::info!("audit log: {}", path.display());
    Some(audit)
}
