//! Refuses the start of a server that has lost data and has no other voter to fetch it from. Each error names
//! the command with which the operator can continue. The **needed log** is a transaction log that a marker
//! file records as required for recovery.

use super::directories::{has_other_voters, is_declared_new, lock, recovery_options, refused, tree_config};
use crate::{installation::lines::Lines, text::absolute_word};
use std::path::{Path, PathBuf};
use zkfast_config::{Config, StartError};
use zkfast_storage::{
    DataDirs,
    data_dirs::is_missing,
    needed_log,
    recovery::{
        self, RecoveryError, RecoveryOptions,
        plan::RecoveryPlan,
        read_rules::{FileAccess, ReadRules},
        traces::LossTrace,
    },
    replay::ReplayError,
};
use zkfast_wire::Zxid;

/// The files of an incomplete copy look like those of a server that has lost data.
const COPY_AGAIN: &str =
    "If these files are a copy, copy them again: dataDir first, and then any dataLogDir.";

/// `zkfast members accept-loss` with the arguments for this server.
pub fn accept_loss_command(cfg: &Config) -> String {
    let mut words = Vec::from_iter(cfg.file.as_deref().map(absolute_word));
    let lines = cfg.file.as_deref().and_then(|file| Lines::read(file).ok());
    if lines.as_ref().and_then(|lines| lines.get("dataDir")) != cfg.data_dir.to_str() {
        words.extend(["--data-dir".to_owned(), absolute_word(&cfg.data_dir)]);
    }
    format!("zkfast members accept-loss {}", words.join(" "))
}

/// Why a server without other voters does not start on its logs.
enum LogFault {
    /// The needed log is in `directory`, which the configuration no longer names.
    Elsewhere { log: PathBuf, directory: PathBuf },
    /// The needed log is gone.
    Lost(PathBuf),
    /// The replay fails.
    Unusable(ReplayError),
    /// The replay succeeds, but a marker file or a gap shows that transactions are missing.
    Incomplete(LossTrace),
}

impl LogFault {
    fn of_needed_log(cfg: &Config, dirs: &DataDirs) -> Option<Self> {
        let log = needed_log::find_lost(dirs).filter(|_| !has_other_voters(cfg))?;
        Some(match needed_log::find_own_directory(dirs) {
            Some(directory) => Self::Elsewhere { log, directory },
            None if dirs.files().next().is_none() => {
                Self::Incomplete(LossTrace::Deleted { marker: dirs.snapshots.join(needed_log::NAME) })
            }
            // A loss can be accepted only after the remaining logs are repaired.
            None => Self::of_replay(dirs).unwrap_or(Self::Lost(log)),
        })
    }

    fn of_replay(dirs: &DataDirs) -> Option<Self> {
        let error = recovery::check_logs(dirs).err()?;
        matches!(error, ReplayError::Damaged { .. } | ReplayError::Missing { .. })
            .then_some(Self::Unusable(error))
    }

    /// The fault behind a failed recovery. An error that is not about lost transactions is returned
    /// unchanged.
    fn of_recovery(error: RecoveryError) -> Result<Self, RecoveryError> {
        match error {
            RecoveryError::Log(error) => Ok(Self::Unusable(error)),
            RecoveryError::Lost(trace) => Ok(Self::Incomplete(trace)),
            other => Err(other),
        }
    }

    /// The error for the operator. Its advice names no directory of another server, because `dirs` may be a
    /// copy of that server's files.
    fn refusal(&self, cfg: &Config, dirs: &DataDirs) -> StartError {
        let missing = |log: &Path, fix: String| {
            let log = log.display();
            let problem = format!("{log} is missing or empty, and no snapshot has its acknowledged writes");
            StartError::data_directory(problem, fix)
        };
        let cut = |error: &ReplayError, after: &Zxid, command: String| {
            let fix = format!("{COPY_AGAIN} To continue without the writes after {after}, run: {command}");
            StartError::new(error.to_string(), fix)
        };
        let restore_or_accept = |places: &str, outcome: &str| {
            let command = accept_loss_command(cfg);
            format!("Check {places}, or restore a backup. {COPY_AGAIN} To continue {outcome}, run: {command}")
        };
        match self {
            Self::Elsewhere { log, directory } => missing(
                log,
                format!(
                    "The log is in {}, below the dataLogDir of this server's last start. Set that key again, \
                     or move the logs.",
                    directory.display()
                ),
            ),
            Self::Lost(log) => {
                missing(log, restore_or_accept("dataLogDir and its volume", "without those writes"))
            }
            Self::Incomplete(trace) => {
                let outcome = match trace {
                    LossTrace::Deleted { .. } => "with an EMPTY tree".to_owned(),
                    LossTrace::Shortened { last: after, .. } | LossTrace::Gap { after, .. } => {
                        format!("without the writes after {after}")
                    }
                };
                let fix = restore_or_accept("dataDir, dataLogDir and their volumes", &outcome);
                StartError::data_directory(trace.to_string(), fix)
            }
            Self::Unusable(error @ ReplayError::Missing { after, .. }) => {
                cut(error, after, accept_loss_command(cfg))
            }
            Self::Unusable(error @ ReplayError::Damaged { path, after, .. }) => {
                let (log, snapshots) = (absolute_word(path), absolute_word(&dirs.snapshots));
                cut(error, after, format!("zkfast log repair {log} --cut --data-dir {snapshots}"))
            }
            Self::Unusable(error) => refused(error),
        }
    }
}

/// Refuses the directories of a server that has lost a log, and cannot fetch its data from another.
pub fn check_needed_log(cfg: &Config, dirs: &DataDirs) -> Result<(), StartError> {
    LogFault::of_needed_log(cfg, dirs).map_or(Ok(()), |fault| Err(fault.refusal(cfg, dirs)))
}

/// The refusal of a server without other voters whose recovery has failed.
pub(crate) fn refused_recovery(cfg: &Config, dirs: &DataDirs, error: RecoveryError) -> StartError {
    LogFault::of_recovery(error).map_or_else(refused, |fault| fault.refusal(cfg, dirs))
}

/// Whether a start would refuse `dirs` and advise `accept-loss`.
///
/// # Errors
/// The start's refusal of the logs, if it has other advice.
pub fn has_lost_data(cfg: &Config, dirs: &DataDirs) -> Result<bool, StartError> {
    let of_stopped_server = || {
        let _locks = (!has_other_voters(cfg)).then(|| lock(dirs))?.ok()?;
        let is_member = cfg.is_distributed();
        let options = recovery_options(cfg, is_member, is_declared_new(&cfg.storage, dirs));
        LogFault::of_recovery(read_error(cfg, dirs, &options)?).ok()
    };
    match LogFault::of_needed_log(cfg, dirs).or_else(of_stopped_server) {
        None => Ok(false),
        Some(
            LogFault::Lost(_) | LogFault::Incomplete(_) | LogFault::Unusable(ReplayError::Missing { .. }),
        ) => Ok(true),
        Some(other) => Err(other.refusal(cfg, dirs)),
    }
}

/// Fails if `dataDir` was deleted while the server ran, so that it could not write its last snapshot.
pub fn check_after_stop(cfg: &Config) -> Result<(), StartError> {
    if !is_missing(&cfg.data_dir) {
        return Ok(());
    }
    Err(StartError::data_directory(
        format!(
            "dataDir {} was deleted, so the server has stopped without saving its data",
            cfg.data_dir.display()
        ),
        "A member fetches the data from its leader. Otherwise, restore a backup before the next start.",
    ))
}

/// The first log in the locked `dirs` before which transactions are missing.
pub fn log_after_gap(cfg: &Config, dirs: &DataDirs) -> Option<PathBuf> {
    match read_error(cfg, dirs, &recovery_options(cfg, false, false))? {
        RecoveryError::Log(ReplayError::Missing { path, .. })
        | RecoveryError::Lost(LossTrace::Gap { path, .. }) => Some(path),
        _ => None,
    }
}

/// Why a recovery from the locked `dirs` fails. Changes no file.
fn read_error(cfg: &Config, dirs: &DataDirs, options: &RecoveryOptions) -> Option<RecoveryError> {
    let rules = ReadRules { is_durable: cfg.storage.force_sync, access: FileAccess::Locked };
    RecoveryPlan::read(dirs, &tree_config(cfg, cfg.is_distributed()), options, rules).err()
}

/// Refuses a relative `dataDir` or `dataLogDir` that has no data, if the same path has data relative to
/// `zoo.cfg`. The server was then probably started in the wrong directory. As in Apache, a relative path is
/// always relative to the working directory.
pub fn check_working_directory(cfg: &Config) -> Result<(), StartError> {
    let Some(file) = cfg.file.as_deref().and_then(|file| std::path::absolute(file).ok()) else {
        return Ok(());
    };
    // In an installation, the file is conf/zoo.cfg.
    let levels = if file.with_file_name("").ends_with("conf") { 2 } else { 1 };
    // A start in the wrong directory may have left the snapshot of the empty tree.
    let has_data =
        |directory: &Path| DataDirs::new(directory, None).files().any(|file| file.zxid > Zxid::ZERO);
    for (key, named) in [("dataDir", &cfg.data_dir), ("dataLogDir", &cfg.data_log_dir)] {
        if named.is_absolute() || has_data(named) {
            continue;
        }
        if let Some(base) = file.ancestors().skip(1).take(levels).find(|base| has_data(&base.join(named))) {
            let (here, there) = (absolute_word(named), base.join(named));
            return Err(StartError::data_directory(
                format!(
                    "{key}={} is relative, and means {here}, which has no data. There is data in {}",
                    named.display(),
                    there.display()
                ),
                format!(
                    "Run this command in the directory {}, or give {key} an absolute path.",
                    base.display()
                ),
            ));
        }
    }
    Ok(())
}
