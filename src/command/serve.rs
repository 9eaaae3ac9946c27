//! Puts a server together and runs it in the foreground until it is told to stop.
//!
//! Order of the start, so that each failure is met before anything is changed: lock the data directory, recover the
//! tree, open the log behind it, bind the port, start the cores, say "serving".

use super::{
    access, address, admin, checks, daemon, expiry, member,
    options::ServeOptions,
    signals::{SignalWatch, StopCause},
    start_error::StartError,
    state_page::{LaneLength, StatePage},
};
use crate::{
    config::{limits, zoo_cfg::ZooCfg},
    cores::{
        clock::{self, Clock},
        lanes::{BellEnd, doorbell, lane},
        lease::Lease,
        memory,
        placement::{self, Placement},
        trail::Trail,
    },
    edge::{Arrivals, ClientCore, Door, EdgeCore, EdgeOptions, EdgeShared, Entrance, Reception},
    links::{LinkOptions, Links},
    ops::{admin::BackupOptions, audit::AuditLog, purge},
    pipeline::{
        self, Bell, CoreLanes, MemberOptions, Pipeline, PipelineOptions, PipelineThread, REPLAYED_BYTES,
        REPLAYED_TRANSACTIONS, ReapPolicy, SnapshotPolicy, StopFlag, Work,
    },
    status::{Board, picture::StartPicture},
    storage::{
        DataDirs, LogConfig, LogFailure, LogGauges, TxnLog,
        lock::{DirectoryLock, LockError, await_last_writes},
        misnamed, proven,
        purge::PurgeMark,
        recovery::{self, Recovered, RecoveryOptions},
        replay::GapCause,
        snapshot::SnapshotOptions,
    },
    transport::{Credentials, Opening},
};
use signal_hook::consts::SIGXFSZ;
use std::{
    fmt,
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};
use zkfast_tree::{GrowthListener, TreeConfig, acl::AclRules};
use zkfast_wire::{ServerId, Zxid};
use zkfast_zab::Config;

/// With which the names of the client cores' threads begin.
const CLIENT_CORE: &str = "client-";

/// What the end of a server means for its process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ended {
    /// It ends, too.
    Stopped,
    /// It starts again, with the state that was restored.
    BeginsAnew,
}

/// Runs the server until SIGTERM or SIGINT. SIGQUIT prints what it does.
///
/// # Errors
/// [`StartError`] says what was wrong, why, and what to do; nothing was served then. A failure of the log while
/// serving does not come back from here: it ends the process with exit code 1.
pub fn serve(options: &ServeOptions) -> Result<Ended, StartError> {
    let started = Instant::now();
    let signals = SignalWatch::start().map_err(StartError::signals)?;
    // Its default is to kill the process without a word; handled, the write fails with EFBIG, which is told like any
    // other failure of the log. Nobody looks at the flag.
    signal_hook::flag::register(SIGXFSZ, Arc::default()).map_err(StartError::signals)?;
    checks::before_start(options)?;
    let cfg = &options.cfg;
    let credentials = cfg.tls.is_on().then(|| Credentials::load(&cfg.tls.keys)).transpose()?;
    let logins = access::logins(cfg)?;
    let security = member::security(cfg)?;
    let dirs = DataDirs::new(&cfg.data_dir, Some(&cfg.data_log_dir));
    dirs.prepare(cfg.create_data_dir)
        .map_err(|error| StartError::data_directory(error.to_string(), NOT_STARTED))?;
    let _locks = lock(&dirs)?;
    misnamed::check(&dirs).map_err(|words| StartError::data_directory(words, NOT_STARTED))?;
    await_last_writes(&dirs.logs);
    let mut audit = open_audit(options)?;
    let audit_sender = audit.as_ref().map(AuditLog::sender);
    signals.reopen(audit_sender.clone());
    let purges_unasked = purge::is_unasked(cfg, &dirs);
    let entrances = bind(options)?;
    access::tell(cfg, &entrances, logins.as_ref());
    let snapshot = SnapshotOptions { is_paced: true, ..snapshot_options(cfg) };
    memory::keep_freed();
    // Without it the server is slower, not wrong.
    let growth = memory::ready_ahead()
        .inspect_err(|error| {
            log::warn!("cannot spawn the thread that pre-faults memory: {error}. Creates may be slower")
        })
        .ok();
    let initialize = dirs.initialize_file();
    let is_vouched = cfg.create_database || initialize.try_exists().unwrap_or(false);
    let recovery = recovery_options(options, is_vouched);
    let recovered = recover(options, &dirs, &growth, &recovery)?;
    take_away(&initialize)?;
    if options.ensemble.is_none()
        && let Err(error) = proven::write(&dirs.snapshots, proven::ALL)
    {
        log::warn!(
            "cannot store the last committed zxid in {}: {error}. No data is affected",
            dirs.snapshots.display()
        );
    }
    let is_blank = recovery.doubts_empty && recovered.is_empty();

    let (bell, bell_end) = doorbell().map_err(StartError::descriptors)?;
    let gauges = Arc::new(LogGauges::default());
    let log_config = LogConfig {
        log_dir: dirs.logs.clone(),
        prealloc_kib: match cfg.is_set.prealloc {
            true => cfg.prealloc_kib.into(),
            false => u64::from(cfg.prealloc_kib).min(part_of_disk(&dirs.logs) / 1024),
        },
        grows: !cfg.is_set.prealloc,
        force_sync: cfg.force_sync,
        writes: cfg.log_writes,
        size_limit_kib: u64::try_from(cfg.log_file_kib_max).ok(),
        // A pipeline with a thread of its own has nothing else to do while the disk writes; a member's has handed the
        // turn's packets to its sockets before.
        writes_in_place: options.has_own_pipeline_thread(),
        gauges: Arc::clone(&gauges),
    };
    let log = TxnLog::open(log_config.clone(), recovered.last, bell.wake_fd()).map_err(refused)?;
    let log_device = log.device().to_string();
    let clock = Clock::start();
    let history = match &options.ensemble {
        Some(settings) => Some(
            member::history(&recovered, &dirs, &settings.ensemble, settings.keys.local_sessions)
                .map_err(refused)?,
        ),
        None => None,
    };
    let loaded_bytes = recovered.snapshot.as_ref().map_or(0, |used| used.bytes);
    let loaded_zxid = recovered.snapshot.as_ref().map_or(Zxid::ZERO, |used| used.zxid);
    let snapshot_time = recovered.snapshot.as_ref().map_or(Duration::ZERO, |used| used.elapsed);
    let start = StartPicture {
        whole_ms: recovered.elapsed.as_millis() as u64,
        snapshot_ms: snapshot_time.as_millis() as u64,
        records: recovered.replayed.records,
    };
    let mut tree = recovered.tree;
    if let (Some(settings), Some(None)) =
        (&options.ensemble, history.as_ref().map(|history| &history.members))
    {
        // What it shows of them is older than the lines, and would go to others with an image.
        let own = &settings.ensemble;
        tree.set_config(&own.to_string(), Zxid(own.version), clock::wall_ms());
    }
    let client_cores = (options.cores - 1).max(1);
    let client_port = entrances.iter().find(|entrance| entrance.opening != Some(Opening::Secure));
    let client_port = client_port.and_then(|entrance| entrance.listener.local_addr().ok());
    let board = Arc::new(Board::new(client_cores, cfg, client_port.map_or(0, |address| address.port())));
    board.set_start(start);
    expiry::report(&board, "client", credentials.as_ref());
    expiry::report(&board, "quorum", security.credentials());
    let pulse = Arc::new(Lease::new(cfg.session_timeout_ms_min));
    let throttle = cfg.protection.connection_throttle.clone();
    let shared = Arc::new(EdgeShared::new(Arc::clone(&board), throttle, Arc::clone(&pulse)));
    let looks_out = !options.overprovisioned && options.has_own_pipeline_thread();
    let trail = (cfg.reports.slow_request_ms > 0).then(Arc::<Trail>::default);
    let edge_options = Arc::new(EdgeOptions {
        audit: audit_sender.clone(),
        trail: trail.clone(),
        logins,
        ..EdgeOptions::new(cfg, client_cores, looks_out, clock)
    });

    let mut lanes = Vec::new();
    let mut lengths: Vec<[LaneLength; 2]> = Vec::new();
    let mut edges = Vec::new();
    let mut bell_end = Some(bell_end);
    let mut receivers = Vec::new();
    for index in 0..client_cores {
        let (core_bell, core_end) = if options.has_own_pipeline_thread() {
            doorbell().map_err(StartError::descriptors)?
        } else {
            // One thread, one bell.
            (bell.clone(), bell_end.take().expect("there is one client core"))
        };
        let (submit, submissions) = lane(limits::SUBMIT_LANE_SLOTS, bell.clone());
        let arrivals = Arrivals::default();
        receivers.push((arrivals.clone(), core_bell.clone()));
        let (deliver, deliveries) = lane(limits::COMMIT_LANE_SLOTS, core_bell);
        lengths.push([Box::new(submit.watch()), Box::new(deliver.watch())]);
        let (touched, touches) = lane(limits::TOUCH_LANE_SLOTS, bell.clone());
        lanes.push(CoreLanes { touches, submissions, deliveries: deliver });
        let parts = EdgeCore {
            index: u16::try_from(index).expect("at most 63 client cores"),
            options: Arc::clone(&edge_options),
            arrivals,
            reader: tree.reader_of(u16::try_from(index).expect("at most 63 client cores")),
            submissions: submit,
            touches: touched,
            deliveries,
            bell: core_end,
            counters: board.core(index),
            shared: Arc::clone(&shared),
        };
        edges.push(ClientCore::new(parts).map_err(StartError::descriptors)?);
    }
    let purged = Arc::new(PurgeMark::default());
    let pipeline_options = PipelineOptions {
        server_id: cfg.server_id.unwrap_or(ServerId(1)),
        tick_ms: cfg.tick_ms,
        flush_warning_ms: cfg.flush_warning_ms,
        looks_out,
        reaping: ReapPolicy {
            interval_ms: cfg.container_check_interval_ms.into(),
            per_minute_max: cfg.container_deletes_per_minute_max.into(),
            never_used_ms: cfg.container_never_used_ms_max,
        },
        snapshots: SnapshotPolicy {
            snapshot,
            loaded_bytes,
            loaded_zxid,
            replayed: start.records,
            purges: purges_unasked.then(|| Arc::clone(&purged)),
            ..when_to_snapshot(cfg, &dirs)
        },
        dirs: dirs.clone(),
        pulse,
        audit: audit_sender,
        trail,
    };
    let znodes = tree.node_count();
    let last = tree.last_applied();
    let pipeline = match (&options.ensemble, history, &bell_end) {
        (Some(settings), Some(history), Some(bell_end)) => {
            let links = Links::open(
                LinkOptions { security, ..LinkOptions::of(settings, cfg.frame_bytes_limit) },
                bell_end,
            )
            .map_err(|error| member::refused(&error))?;
            let parts = MemberOptions {
                config: Config {
                    keys: settings.keys.protocol.clone(),
                    votes_empty: !is_blank,
                    replaced_members: member::replaced_members(&dirs),
                    ..Config::new(settings.me, settings.ensemble.clone())
                },
                recovered: history,
                log: log_config,
                tree: tree_config(options, &growth),
                recovery,
                leader_serves: settings.keys.leader_serves,
                local_sessions: settings.keys.local_sessions.then_some(settings.keys.upgrades_local_sessions),
                read_only: settings.keys.read_only_mode,
                snapshot_size_factor: settings.keys.snapshot_size_factor,
                log_files: member::log_files(&dirs).map_err(refused)?,
                purged: Arc::clone(&purged),
                board: Arc::clone(&board),
            };
            let counters = board.pipeline();
            Pipeline::member(pipeline_options, parts, links, clock, tree, log, lanes, bell.clone(), counters)
                .map_err(refused)?
        }
        _ => Pipeline::new(pipeline_options, clock, tree, log, lanes, board.pipeline()),
    };
    signals.show(StatePage {
        board: Arc::clone(&board),
        clock,
        log: gauges,
        lanes: lengths,
        has_own_pipeline_thread: options.has_own_pipeline_thread(),
    });
    let stop = Arc::new(StopFlag::default());
    let inquiries = receivers.clone();
    let door = Door::new(edge_options, shared, board.reception());
    let reception = Reception::open(entrances.clone(), credentials, &mut edges, receivers, door);
    // Before any thread is pinned: it may run wherever there is room.
    let reception = reception
        .map_err(StartError::descriptors)?
        .map(|reception| std::thread::Builder::new().name("accept".to_owned()).spawn(move || reception.run()))
        .transpose()
        .map_err(StartError::thread)?;
    let placement = Placement::choose(options.cores, options.pinning);
    let cores = start_cores(options, &placement, pipeline, edges, bell_end, &stop)?;
    if options.ensemble.is_none() {
        // A member serves when it has found its place.
        board.set_serving(true);
    }
    let stopper = signals.stopper();
    let backup = BackupOptions {
        snapshot: SnapshotOptions { is_paced: true, ..snapshot_options(cfg) },
        tree: tree_config(options, &None),
        is_member: options.ensemble.is_some(),
        // Nobody listens only when the process ends anyway.
        begin_anew: Box::new(move |stopped| drop(stopper.send(StopCause::Restored(stopped)))),
    };
    let mut admin = admin::serve_http(
        cfg,
        Arc::clone(&board),
        inquiries,
        &dirs,
        backup,
        audit.as_ref().map(AuditLog::sender),
    );
    let purging = purge::start(cfg, purges_unasked, &dirs, purged).map_err(StartError::thread)?;
    if purging.is_none() {
        log::info!(
            "nothing is purged in {}: snapshots and logs pile up until they are removed. autopurge.purgeInterval=1 in \
             zoo.cfg removes old ones every hour",
            dirs.snapshots.display()
        );
    }

    log::info!(
        "{} on {}: {} cores {placement}, data in {}, {znodes} znodes, last zxid {last}, started in {} ms, log written by \
         {log_device}",
        if options.ensemble.is_some() { "looking for a leader; clients" } else { "serving" },
        entrances.iter().map(shown).collect::<Vec<_>>().join(" and "),
        options.cores,
        dirs.snapshots.display(),
        started.elapsed().as_millis(),
    );
    if let Some(audit) = &mut audit {
        audit.started();
    }
    daemon::announce(options.detached);

    let cause = signals.await_stop();
    match &cause {
        StopCause::Signal(signal) => {
            log::info!("signal {signal}: finishing the requests in flight, then stopping")
        }
        StopCause::Restored(_) => log::info!("finishing the requests in flight, then restarting"),
    }
    board.set_serving(false);
    if let Some(audit) = &audit {
        audit.stops();
    }
    drop(purging);
    if let StopCause::Signal(_) = cause {
        drop(admin.take());
    }
    // Whoever comes now finds another server. It is what ends the thread, too.
    for entrance in &entrances {
        let _ = rustix::net::shutdown(&entrance.listener, rustix::net::Shutdown::Both);
    }
    stop.raise();
    bell.ring_always();
    join(cores)?;
    reception.map_or(Ok(()), JoinHandle::join).map_err(|_| StartError::thread("it panicked"))?;
    log::info!("stopped");
    let StopCause::Restored(stopped) = cause else { return Ok(Ended::Stopped) };
    stopped();
    if let Some(admin) = admin {
        admin.finish();
    }
    Ok(Ended::BeginsAnew)
}

/// What is left to say of an error that says by itself what is wrong and what to do.
const NOT_STARTED: &str = "The server was not started.";

/// Waits for the ends of the cores. The pipeline's threads come first; by then the log is closed, and a client core whose thread
/// gets no CPU keeps nobody waiting for long.
fn join(cores: Vec<JoinHandle<()>>) -> Result<(), StartError> {
    /// Between two looks at a client core that has not ended.
    const LOOK: Duration = Duration::from_millis(5);
    let mut patience = None;
    for core in cores {
        let is_client = core.thread().name().is_some_and(|name| name.starts_with(CLIENT_CORE));
        if is_client {
            let until = *patience.get_or_insert_with(|| Instant::now() + Duration::from_secs(1));
            while !core.is_finished() && Instant::now() < until {
                std::thread::sleep(LOOK);
            }
            if !core.is_finished() {
                log::warn!(
                    "{} does not respond; stopping without it",
                    core.thread().name().unwrap_or_default()
                );
                continue;
            }
        }
        core.join().map_err(|_| StartError::thread("it panicked"))?;
    }
    Ok(())
}

/// An error of a room below.
fn refused(error: impl fmt::Display) -> StartError {
    StartError::new(error.to_string(), NOT_STARTED)
}

/// The audit log, if `zoo.cfg` asks for one (O107).
fn open_audit(options: &ServeOptions) -> Result<Option<AuditLog>, StartError> {
    let Some(file) = &options.cfg.reports.audit else { return Ok(None) };
    let path = options.log_dir.as_ref().unwrap_or(&options.cfg.data_dir).join(file);
    let made = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    let audit = made.and_then(|()| AuditLog::start(path.clone())).map_err(|error| {
        StartError::new(
            format!("cannot write the audit log {}: {error}", path.display()),
            "auditlog.file names another one, audit.enable=false asks for none.",
        )
    })?;
    log::info!("audit log: {}", path.display());
    Ok(Some(audit))
}

/// Locks both directories, once if they are the same.
fn lock(dirs: &DataDirs) -> Result<Vec<DirectoryLock>, StartError> {
    let mut wanted = vec![&dirs.snapshots];
    if !dirs.is_one() {
        wanted.push(&dirs.logs);
    }
    let take = |directory: &PathBuf| {
        DirectoryLock::take(directory).map_err(|error| match error {
            LockError::Held { .. } => refused(error),
            LockError::Io { .. } => StartError::data_directory(error.to_string(), NOT_STARTED),
        })
    };
    wanted.into_iter().map(take).collect()
}

/// Recovers the tree and tells what was found.
fn recover(
    options: &ServeOptions,
    dirs: &DataDirs,
    growth: &Option<GrowthListener>,
    recovery: &RecoveryOptions,
) -> Result<Recovered, StartError> {
    let recovered = recovery::recover(dirs, &tree_config(options, growth), recovery).map_err(refused)?;
    if recovery.doubts_empty && recovered.is_empty() {
        log::warn!(
            "{} is empty, db.autocreate is false, and there is no file {}: this server does not vote until a leader has \
             given it a history. If this is a new ensemble, make that file on each server and start again.",
            dirs.logs.display(),
            dirs.initialize_file().display()
        );
    }
    for skipped in &recovered.skipped {
        log::warn!("snapshot {} is not used: {}", skipped.path.display(), skipped.reason);
    }
    if let Some((file, bytes)) = recovered.cut() {
        log::warn!(
            "{}: the last write was torn when the server or the machine went down; what was not acknowledged is cut \
             off, {bytes} bytes are good",
            file.display()
        );
    }
    for gap in &recovered.replayed.gaps {
        match gap.cause {
            GapCause::NeverLogged { .. } => log::info!("{gap}"),
            GapCause::Unknown { .. } => log::error!("{gap}"),
        }
    }
    if let (mismatches, Some(last)) = recovered.tree.digest_mismatches() {
        log::error!(
            "Digests are not matching. Value is Zxid. {last}: {mismatches} times in the files that were loaded; they \
             were damaged, or written by a server whose tree differed"
        );
    }
    let from = recovered.snapshot.as_ref().map_or_else(
        || "an empty directory".to_owned(),
        |used| format!("{} ({} bytes)", used.path.display(), used.bytes),
    );
    log::info!(
        "recovered from {from} and {} transactions of the log in {} ms",
        recovered.replayed.records,
        recovered.elapsed.as_millis()
    );
    Ok(recovered)
}

/// `snapCount` and `snapSizeLimitInKb` where they are set, as Apache obeys them. Else a snapshot is taken when a restart would
/// have some seconds to replay, or when the logs behind the snapshots that are kept would take much of a small disk.
fn when_to_snapshot(cfg: &ZooCfg, dirs: &DataDirs) -> SnapshotPolicy {
    let is_set = cfg.is_set.snap_log || cfg.is_set.snap_count;
    let log_bytes = if is_set {
        u64::try_from(cfg.snap_log_kib).unwrap_or(0).saturating_mul(1024)
    } else {
        REPLAYED_BYTES.min(part_of_disk(&dirs.logs))
    };
    let transactions = if cfg.is_set.snap_count { cfg.snap_count.into() } else { REPLAYED_TRANSACTIONS };
    SnapshotPolicy { transactions, log_bytes, awaits_growth: !is_set, ..SnapshotPolicy::default() }
}

/// Bytes that the log between two snapshots may take of its disk, and one file of it, where nobody has said how many: a
/// sixteenth of it. Some four times as much lies there, and two files that are not full.
fn part_of_disk(logs: &Path) -> u64 {
    rustix::fs::statvfs(logs).map_or(u64::MAX, |disk| disk.f_blocks.saturating_mul(disk.f_frsize) / 16)
}

fn snapshot_options(cfg: &ZooCfg) -> SnapshotOptions {
    SnapshotOptions {
        compression: cfg.snapshot_method.into(),
        is_paced: false,
        has_digest: cfg.digest_enabled,
    }
}

/// The file that vouches for one start has done so (P4), whatever the disk held.
fn take_away(initialize: &Path) -> Result<(), StartError> {
    match std::fs::remove_file(initialize) {
        Ok(()) => {
            log::info!(
                "found {}: this server votes although its data directory is empty",
                initialize.display()
            );
            Ok(())
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(StartError::new(
            format!(
                "cannot remove {}, which must not vouch for another start: {error}",
                initialize.display()
            ),
            "Make its directory writable for the server.",
        )),
    }
}

fn recovery_options(options: &ServeOptions, is_vouched: bool) -> RecoveryOptions {
    RecoveryOptions {
        // A standalone server has nobody from whom it could get another history.
        doubts_empty: !is_vouched && options.ensemble.is_some(),
        trusts_empty: options.cfg.trust_empty_snapshot,
        snapshot: snapshot_options(&options.cfg),
        told_bytes_max: if options.ensemble.is_some() { limits::TOLD_LOG_BYTES } else { 0 },
    }
}

fn tree_config(options: &ServeOptions, growth: &Option<GrowthListener>) -> TreeConfig {
    TreeConfig {
        hash_seed: u64::try_from(clock::wall_ms()).unwrap_or(0).rotate_left(32)
            ^ u64::from(std::process::id()),
        extended_types: options.cfg.extended_types,
        skip_acl: options.cfg.skip_acl,
        has_digests: options.cfg.digest_enabled,
        record_bytes_max: 2 * options.cfg.frame_bytes_limit as usize,
        acl_rules: AclRules {
            without_digest: !options.cfg.protection.digest_enabled,
            extra_schemes: [("x509", options.cfg.tls.has_x509), ("sasl", options.cfg.sasl.has_scheme)]
                .into_iter()
                .filter(|(_, exists)| *exists)
                .map(|(scheme, _)| scheme.to_owned())
                .collect(),
            sasl_anybody: options.cfg.sasl.anybody.clone(),
        },
        local_sessions: options.ensemble.as_ref().is_some_and(|settings| settings.keys.local_sessions),
        enforces_quotas: options.cfg.enforce_quota,
        growth: growth.clone(),
        ..TreeConfig::default()
    }
}

/// The ports for clients, held for as long as the server lives.
fn bind(options: &ServeOptions) -> Result<Vec<Entrance>, StartError> {
    let plain = if options.cfg.tls.is_unified { Some(Opening::Either) } else { None };
    let wanted = [(options.client_address, plain), (options.secure_address, Some(Opening::Secure))];
    let wanted = wanted.into_iter().filter_map(|(address, opening)| Some((address?, opening)));
    let listen = |(address, opening)| {
        let listener = address::listen(address, options.cfg.client_listen_backlog)
            .map_err(|error| StartError::listen(address, opening == Some(Opening::Secure), error))?;
        Ok(Entrance { listener: Arc::new(listener), opening })
    };
    wanted.map(listen).collect()
}

/// Where clients connect, and what is to be known of it.
fn shown(entrance: &Entrance) -> String {
    let Ok(address) = entrance.listener.local_addr() else { return "a port".to_owned() };
    let speech = match entrance.opening {
        None => "",
        Some(Opening::Secure) => " (TLS)",
        Some(Opening::Either) => " (TLS or plain)",
    };
    let reach = match address.ip().is_loopback() && entrance.opening != Some(Opening::Secure) {
        true => " (this machine only; --client-address 0.0.0.0 or clientPortAddress opens it to other hosts)",
        false => "",
    };
    format!("{address}{speech}{reach}")
}

/// Starts the pipeline and the client cores. `bell` is the pipeline's if it has a thread of its own.
fn start_cores(
    options: &ServeOptions,
    placement: &Placement,
    pipeline: Pipeline,
    mut edges: Vec<ClientCore>,
    bell: Option<BellEnd>,
    stop: &Arc<StopFlag>,
) -> Result<Vec<JoinHandle<()>>, StartError> {
    let mut cores = Vec::new();
    let stop = Arc::clone(stop);
    let Some(bell) = bell else {
        let edge = edges.pop().expect("there is one client core at least");
        cores.push(start_core("zkfast".to_owned(), placement.cpu(0), move || {
            run_on_one_thread(pipeline, edge, &stop)
        })?);
        return Ok(cores);
    };
    let pinned_to = placement.cpu(options.cores - 1);
    let bell = match options.ensemble {
        Some(_) => Bell::Member(bell),
        None => Bell::Alone(bell.into_sleeper().map_err(StartError::descriptors)?),
    };
    for (thread, name) in
        PipelineThread::pair(pipeline, bell, stop).into_iter().zip(["pipeline", "pipeline-2"])
    {
        cores.push(start_core(name.to_owned(), pinned_to, move || thread.run())?);
    }
    for (index, edge) in edges.into_iter().enumerate() {
        cores.push(start_core(format!("{CLIENT_CORE}{index}"), placement.cpu(index), move || {
            edge.run();
            Ok(())
        })?);
    }
    Ok(cores)
}

/// Starts the thread of one core.
fn start_core(
    name: String,
    cpu: Option<usize>,
    run: impl FnOnce() -> Result<(), LogFailure> + Send + 'static,
) -> Result<JoinHandle<()>, StartError> {
    let run = move || {
        if let Some(cpu) = cpu {
            placement::pin_to(cpu);
        }
        if let Err(failure) = run() {
            die(&failure);
        }
    };
    std::thread::Builder::new().name(name).spawn(run).map_err(StartError::thread)
}

/// The pipeline and the only client core, turn about.
fn run_on_one_thread(
    mut pipeline: Pipeline,
    mut edge: ClientCore,
    stop: &StopFlag,
) -> Result<(), LogFailure> {
    loop {
        match pipeline.work(stop)? {
            Work::Done => edge.turn(Duration::ZERO, || false),
            Work::None => edge.turn(pipeline::SLEEP_MAX, || pipeline.may_sleep(stop)),
            Work::Over => break,
        }
    }
    while !pipeline.tell_to_stop() || !edge.is_stopping() {
        edge.turn(Duration::ZERO, || false);
    }
    edge.close_all();
    pipeline.finish()
}

/// The log failed: say so and end at once, before anything else can be acknowledged.
fn die(failure: &LogFailure) -> ! {
    log::error!(
        "the transaction log failed: {failure}. Nothing after the last completed flush was acknowledged. The server \
         stops now; check the disk, then start it again."
    );
    std::process::exit(1);
}
