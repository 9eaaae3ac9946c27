//! Recovers the tree from the data directories, and opens the transaction log.

use crate::{
    metrics::snapshot::StartStatus,
    pipeline::{
        MemberOptions, REPLAYED_BYTES, REPLAYED_TRANSACTIONS, SnapshotPolicy, store_committed,
        store_needed_log,
    },
    runtime::{lanes::Doorbell, memory},
    startup::{health, member, ring_check},
};
use std::{
    hash::{BuildHasher, RandomState},
    io::ErrorKind,
    path::Path,
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError},
    },
};
use zkfast_config::{StartError, calendar, keys::storage::StorageKeys};
use zkfast_host::{
    installation::known_members,
    launch::{
        directories::{self, has_other_voters, refused, snapshot_options},
        health::{HealthRules, accept_recovery},
        lost_data::check_needed_log,
        options::ServeOptions,
    },
};
use zkfast_storage::{
    DataDirs, LogConfig, TxnLog, needed_log, proven,
    purge::PurgeMark,
    recovery::{self, Recovered, RecoveryOptions, deferred_check::DeferredCheck},
    replay::GapCause,
};
use zkfast_tree::{GrowthListener, Tree, TreeConfig};
use zkfast_wire::Zxid;
use zkfast_zab::StartHealth;

/// The recovered state, and the log that continues it.
pub(super) struct OpenedData {
    pub(super) tree: Tree,
    /// For a tree that is rebuilt.
    pub(super) tree_config: TreeConfig,
    pub(super) log: TxnLog,
    pub(super) log_config: LogConfig,
    pub(super) snapshots: SnapshotPolicy,
    pub(super) start: StartStatus,
    /// Dropping all clones of this ends the background check of the files that the recovery has skipped.
    pub(super) deferred_check: mpsc::Sender<()>,
    /// `None` on a standalone server.
    pub(super) member: Option<MemberOptions>,
}

/// Recovers the tree and opens the log after it. A completed flush rings `bell`.
///
/// Each step that can refuse the data is in `zkfast-host`, and `launch::forecast` calls it too.
pub(super) fn open(
    options: &ServeOptions,
    dirs: &DataDirs,
    bell: &Doorbell,
    purge_mark: Arc<PurgeMark>,
) -> Result<OpenedData, StartError> {
    let cfg = &options.cfg;
    known_members::check_standalone(cfg)?;
    check_needed_log(cfg, dirs)?;
    if has_other_voters(cfg) {
        // `neededLog` dates from a time without other voters, and is no longer kept up to date.
        needed_log::clear(&dirs.snapshots).map_err(refused)?;
    }
    let growth = start_prefaulting();
    let is_member = options.ensemble.is_some();
    let may_form_ensemble = directories::is_declared_new(&cfg.storage, dirs);
    // Each call draws a new hash seed.
    let tree_config = || TreeConfig { growth: growth.clone(), ..directories::tree_config(cfg, is_member) };
    let recovery = directories::recovery_options(cfg, is_member, may_form_ensemble);
    if cfg.memory_limit.bytes().is_some() {
        let tree_mib = cfg.memory_limit.budget().tree_bytes() >> 20;
        log::info!("memory limit: {}, of which the tree may take {tree_mib} MiB", cfg.memory_limit);
    }
    let recover_and_free = || -> Result<_, StartError> {
        let config = tree_config();
        let recover = if cfg.storage.force_sync { recovery::recover } else { recovery::recover_unsynced };
        let outcome = recover(dirs, &config, &recovery);
        let (mut recovered, damage) = accept_recovery(outcome, (cfg, is_member), dirs, &config)?;
        if damage.is_none() {
            log_recovery(&recovered, dirs, &recovery);
        }
        // The tree may have been much larger during the replay.
        recovered.tree.settle();
        memory::give_back();
        Ok((recovered, damage))
    };
    // Recover on a temporary thread. Freed memory returns to the thread that allocated it, and this thread
    // will sleep, so it would never release what the pipeline frees.
    let (mut recovered, damage) = std::thread::scope(|scope| {
        let thread =
            std::thread::Builder::new().name("recovery".to_owned()).spawn_scoped(scope, recover_and_free);
        thread.map_err(StartError::thread)?.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })?;
    if options.ensemble.is_none() {
        store_committed(&dirs.snapshots, proven::ALL);
    }
    if !has_other_voters(cfg) {
        record_needed_log(dirs, &recovered);
    }

    let membership = options.ensemble.as_ref().map(|settings| -> Result<_, StartError> {
        let known_members::SettledMembers { mut config, logged } =
            member::config(cfg, settings, &recovered.tree, dirs)?;
        let rules = HealthRules::of(cfg, settings, &config.ensemble);
        let (mut history, health) = health::examine((&recovered, damage), dirs, rules)?;
        let own = &config.ensemble;
        if logged.is_none() && !recovered.tree.shows_lines(own) {
            // The tree's membership is older than the server lines, and a snapshot would spread it.
            recovered.tree.set_config(&own.to_string(), Zxid(own.version), calendar::wall_ms());
        }
        // With db.autocreate=false, an empty directory may mean lost data, so such a member must not vote.
        config.votes_empty = !(recovery.doubts_empty && recovered.is_empty());
        config.is_repair_enabled = cfg.storage.auto_repair;
        config.health =
            StartHealth { is_declared_new: may_form_ensemble && !cfg.storage.create_database, ..health };
        history.members = logged.map(|lines| lines.to_string().into());
        let (keys, mut masters) = (&settings.keys, settings.keys.observer_masters);
        masters.seed = RandomState::new().hash_one(settings.me);
        config.observer_masters = keys.observer_master_port.and(Some(masters));
        config.extensions = keys.extensions;
        Ok((keys, config, history))
    });
    let membership = membership.transpose()?;
    remove_initialize_file(&dirs.initialize_file())?;
    let log_config = log_config(options, dirs);
    let log = TxnLog::open(log_config.clone(), recovered.last, bell.wake_fd()).map_err(refused)?;
    let member = match membership {
        Some((keys, config, history)) => Some(MemberOptions {
            config,
            recovered: history,
            log: log_config.clone(),
            tree: tree_config(),
            recovery,
            leader_serves: keys.leader_serves,
            local_sessions: keys.local_sessions.then_some(keys.upgrades_local_sessions),
            read_only: keys.read_only_mode,
            snapshot_size_factor: keys.snapshot_size_factor,
            log_files: member::log_files(dirs).map_err(refused)?,
            purged: Arc::clone(&purge_mark),
        }),
        None => None,
    };
    let loaded = recovered.snapshot.as_ref();
    let start = StartStatus {
        total_ms: recovered.elapsed.as_millis() as u64,
        snapshot_ms: loaded.map_or(0, |used| used.elapsed.as_millis() as u64),
        records: recovered.replayed.records,
    };
    let snapshots = SnapshotPolicy {
        snapshot: snapshot_options(&cfg.storage),
        loaded_bytes: loaded.map_or(0, |used| used.bytes),
        loaded_zxid: loaded.map_or(Zxid::ZERO, |used| used.zxid),
        replayed: start.records,
        purges: Some(purge_mark),
        ..when_to_snapshot(&cfg.storage, dirs)
    };
    Ok(OpenedData {
        deferred_check: start_deferred_check(&recovered, dirs)?,
        tree: recovered.tree,
        tree_config: tree_config(),
        log,
        log_config,
        snapshots,
        start,
        member,
    })
}

fn start_deferred_check(recovered: &Recovered, dirs: &DataDirs) -> Result<mpsc::Sender<()>, StartError> {
    let (sender, ended) = mpsc::channel();
    if let Some(check) = DeferredCheck::after(recovered, dirs) {
        let work =
            move || drop(check.run(|pause| ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout)));
        std::thread::Builder::new()
            .name("deferred-check".to_owned())
            .spawn(work)
            .map_err(StartError::thread)?;
    }
    Ok(sender)
}

/// Rewrites `neededLog`. The recovery may have removed an empty log, and the file may not exist yet.
fn record_needed_log(dirs: &DataDirs, recovered: &Recovered) {
    // A failure only makes tools look in one directory. The next write reports the cause.
    let _ = needed_log::write_directory(dirs);
    let needed = dirs.logs().unwrap_or_default().pop().filter(|_| recovered.replayed.records > 0);
    store_needed_log(&dirs.snapshots, needed.map_or(Zxid::ZERO, |log| log.zxid));
}

/// Starts the thread that pre-faults memory for a growing tree. The server works without it.
fn start_prefaulting() -> Option<GrowthListener> {
    if memory::is_left_to_host() {
        return None;
    }
    memory::start_prefault_thread()
        .inspect_err(|error| {
            log::warn!("cannot spawn the thread that pre-faults memory: {error}. Creates may be slower")
        })
        .ok()
}

fn log_config(options: &ServeOptions, dirs: &DataDirs) -> LogConfig {
    let cfg = &options.cfg;
    LogConfig {
        log_dir: dirs.logs.clone(),
        prealloc_kib: match cfg.storage.is_set.prealloc {
            true => cfg.storage.prealloc_kib.into(),
            false => u64::from(cfg.storage.prealloc_kib).min(part_of_disk(&dirs.logs) / 1024),
        },
        grows: !cfg.storage.is_set.prealloc,
        force_sync: cfg.storage.force_sync,
        way: cfg.storage.log_way.map(ring_check::usable_way),
        size_limit_kib: u64::try_from(cfg.storage.log_file_kib_max).ok(),
        // A pipeline with its own thread writes the log itself, because it has no other work meanwhile. A
        // member has already sent the turn's packets.
        writes_in_place: options.has_own_pipeline_thread(),
        gauges: Arc::default(),
    }
}

fn log_recovery(recovered: &Recovered, dirs: &DataDirs, recovery: &RecoveryOptions) {
    if recovery.doubts_empty && recovered.is_empty() {
        log::warn!(
            "{} is empty, db.autocreate is false, and there is no file {}: this server does not vote until a leader has \
             given it a history. If this is a new ensemble, make that file on each server and start again.",
            dirs.logs.display(),
            dirs.initialize_file().display()
        );
    }
    if let Some(example) = recovered.tree.disabled_ttl_nodes().next() {
        log::warn!(
            "extendedTypesEnabled is off, but the data has TTL nodes: {} in all, such as {example}. They are kept, but on this server \
             they do not expire and appear as ephemeral. Set extendedTypesEnabled=true in zoo.cfg and restart, or delete them",
            recovered.tree.disabled_ttl_nodes().count()
        );
    }
    for skipped in &recovered.skipped {
        log::warn!("snapshot {} is not used: {}", skipped.path.display(), skipped.reason);
    }
    if let Some((file, bytes)) = recovered.cut() {
        log::warn!(
            "{}: the last write was torn when the server or the machine went down, and is cut off; {bytes} \
             bytes are good. It was not acknowledged, unless forceSync=no",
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
}

/// Obeys `snapCount` and `snapSizeLimitInKb` as Apache does, if they are set. Otherwise a snapshot is due after
/// [`REPLAYED_TRANSACTIONS`] or [`REPLAYED_BYTES`], or sooner on a small disk.
fn when_to_snapshot(keys: &StorageKeys, dirs: &DataDirs) -> SnapshotPolicy {
    let is_set = keys.is_set.snap_log || keys.is_set.snap_count;
    let log_bytes = if is_set {
        u64::try_from(keys.snap_log_kib).unwrap_or(0).saturating_mul(1024)
    } else {
        REPLAYED_BYTES.min(part_of_disk(&dirs.logs))
    };
    let transactions = if keys.is_set.snap_count { keys.snap_count.into() } else { REPLAYED_TRANSACTIONS };
    SnapshotPolicy { transactions, log_bytes, awaits_growth: !is_set, ..SnapshotPolicy::default() }
}

/// The default limit for one log file, and for the log between two snapshots: 1/16 of the disk, in bytes. The retained logs take
/// about 4 times as much, plus 2 files that are not full.
fn part_of_disk(logs: &Path) -> u64 {
    zkfast_storage::Space::of(logs).map_or(u64::MAX, |disk| disk.total_bytes / 16)
}

/// Removes the `initialize` file, which is valid for one start only (P4).
fn remove_initialize_file(initialize: &Path) -> Result<(), StartError> {
    match std::fs::remove_file(initialize) {
        Ok(()) => {
            log::info!(
                "found {}: this server may form a new ensemble although its data directory is empty",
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
