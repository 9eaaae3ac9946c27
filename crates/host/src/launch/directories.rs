//! Creates and locks the data directories for a start, and derives the options of recovery, snapshots and the
//! tree from the configuration.

use std::{
    fmt,
    hash::{BuildHasher, RandomState},
    path::Path,
};
use zkfast_config::{Config, StartError, keys::storage::StorageKeys, limits};
use zkfast_storage::{
    DataDirs,
    data_dirs::DirsError,
    lock::{DirectoryLock, LockError, await_last_writes, await_vacancy},
    misnamed, private,
    recovery::RecoveryOptions,
    session_log,
    snapshot::SnapshotOptions,
};
use zkfast_tree::{TreeConfig, acl::AclRules};

/// The hint for an error whose message already states the problem and the fix.
pub(super) const NOT_STARTED: &str = "The server was not started.";

/// Turns an error whose message already includes its fix into a [`StartError`].
pub fn refused(error: impl fmt::Display) -> StartError {
    StartError::new(error.to_string(), NOT_STARTED)
}

/// Refuses the directories of a running Apache. Call it before anything is written to `dataDir` or
/// `dataLogDir`.
pub fn refuse_occupied(dirs: &DataDirs) -> Result<(), StartError> {
    await_vacancy(dirs.distinct())
        .map_err(|occupant| StartError::new(occupant.to_string(), "Nothing was changed."))
}

/// Creates the directories if allowed, and locks them for this process.
pub fn claim(cfg: &Config) -> Result<(DataDirs, Vec<DirectoryLock>), StartError> {
    let dirs = DataDirs::new(&cfg.data_dir, Some(&cfg.data_log_dir));
    refuse_occupied(&dirs)?;
    dirs.prepare(cfg.storage.create_data_dir).map_err(unusable)?;
    let locks = lock(&dirs)?;
    check_names(&dirs)?;
    close_to_others(&cfg.data_dir, &dirs);
    warn_if_version_2("dataDir", &cfg.data_dir, &dirs.snapshots);
    if cfg.data_log_dir != cfg.data_dir {
        warn_if_version_2("dataLogDir", &cfg.data_log_dir, &dirs.logs);
    }
    await_last_writes(&dirs.logs);
    Ok((dirs, locks))
}

/// Apache leaves its files readable by all users. Closing their directory protects each of them.
fn close_to_others(data_dir: &Path, dirs: &DataDirs) {
    for directory in dirs.distinct().filter(|directory| private::close_to_others(directory)) {
        log::info!("{} is now closed to users other than its owner and its group", directory.display());
    }
    let sessions = data_dir.join(session_log::NAME);
    private::close_to_others(&sessions.with_added_extension("1"));
    private::close_to_others(&sessions);
}

pub(super) fn unusable(error: DirsError) -> StartError {
    let fix = match error {
        DirsError::Mixed { .. } => "Check that dataDir and dataLogDir are not swapped.",
        DirsError::Missing(_) | DirsError::Io { .. } => NOT_STARTED,
    };
    StartError::data_directory(error.to_string(), fix)
}

pub(super) fn check_names(dirs: &DataDirs) -> Result<(), StartError> {
    misnamed::check(dirs).map_err(|reason| StartError::data_directory(reason, NOT_STARTED))
}

/// Whether another voter exists, from which this server can fetch its data.
pub fn has_other_voters(cfg: &Config) -> bool {
    cfg.is_distributed() && cfg.ensemble.voters().any(|voter| Some(voter.id) != cfg.server_id)
}

/// Warns if `key` names a `version-2` that has data. `used` is the directory that the server reads.
fn warn_if_version_2(key: &str, named: &Path, used: &Path) {
    let there = DataDirs { snapshots: named.to_owned(), logs: named.to_owned() };
    let shown = named.display();
    if used == named {
        log::warn!(
            "{key}={shown} names version-2 itself. This server uses the data there, but Apache would start empty. Remove \
             /version-2 from {key}"
        );
    } else if named.ends_with("version-2") && there.files().next().is_some() {
        log::warn!(
            "{key}={shown} has snapshots or logs that this server does not read: as Apache does, it uses those in {}. If the \
             former are its data, remove /version-2 from {key} and restart",
            used.display()
        );
    }
}

/// Locks both directories, once if they are the same.
pub(super) fn lock(dirs: &DataDirs) -> Result<Vec<DirectoryLock>, StartError> {
    let take = |directory: &Path| {
        DirectoryLock::take(directory).map_err(|error| match error {
            // The snapshots are locked first, so the holder has other snapshots.
            LockError::Held { path, holder } if path != dirs.snapshots => StartError::new(
                format!("{} is in use by {holder}, which has another dataDir", path.display()),
                "Give this server a dataLogDir of its own. If its dataDir is a copy, copy the logs too.",
            ),
            LockError::Held { .. } | LockError::HeldElsewhere { .. } | LockError::Occupied(_) => {
                refused(error)
            }
            LockError::Io { .. } => StartError::data_directory(error.to_string(), NOT_STARTED),
        })
    };
    dirs.distinct().map(take).collect()
}

pub fn snapshot_options(keys: &StorageKeys) -> SnapshotOptions {
    SnapshotOptions {
        compression: keys.snapshot_method.into(),
        is_paced: false,
        has_digest: keys.digest_enabled,
    }
}

/// Whether the operator has declared that a member without data is new, by `db.autocreate` or the file
/// `initialize`. It may then form a new ensemble (P4).
pub fn is_declared_new(keys: &StorageKeys, dirs: &DataDirs) -> bool {
    keys.create_database || dirs.initialize_file().try_exists().unwrap_or(false)
}

pub fn recovery_options(cfg: &Config, is_member: bool, is_declared_new: bool) -> RecoveryOptions {
    RecoveryOptions {
        // A standalone server has no leader that could send it a history.
        doubts_empty: !is_declared_new && is_member,
        trusts_empty: cfg.storage.trust_empty_snapshot,
        is_only_copy: !has_other_voters(cfg),
        snapshot: snapshot_options(&cfg.storage),
        history_bytes_max: if is_member { limits::HISTORY_LOG_BYTES } else { 0 },
    }
}

pub fn tree_config(cfg: &Config, is_member: bool) -> TreeConfig {
    let (x509, sasl) = (cfg.tls.has_x509.then_some("x509"), cfg.sasl.has_scheme.then_some("sasl"));
    TreeConfig {
        hash_seed: RandomState::new().hash_one(0_u8),
        extended_types: cfg.tree.extended_types,
        skip_acl: cfg.access.skip_acl,
        reconfig_enabled: cfg.member.reconfig_enabled,
        has_digests: cfg.storage.digest_enabled,
        record_bytes_max: 2 * cfg.limits.frame_bytes as usize,
        acl_rules: AclRules {
            without_digest: !cfg.protection.digest_enabled,
            extra_schemes: x509.into_iter().chain(sasl).map(str::to_owned).collect(),
            sasl_anybody: cfg.sasl.anybody.clone(),
        },
        local_sessions: is_member && cfg.member.local_sessions,
        enforces_quotas: cfg.tree.enforce_quota,
        session_ephemerals_max: cfg.protection.client_limits.ephemerals,
        growth: None,
    }
}
