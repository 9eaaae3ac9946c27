//! The refusals of a server that has lost data and cannot fetch it from another, with the commands that proceed.

use super::directories::{has_other_voters, lock, refused};
use crate::{installation::lines::Lines, text::absolute_word};
use std::path::{Path, PathBuf};
use zkfast_config::{StartError, zoo_cfg::ZooCfg};
use zkfast_storage::{
    DataDirs, needed_log,
    recovery::{self, RecoveryError},
    replay::ReplayError,
};
use zkfast_wire::Zxid;

/// The files of an incomplete copy look like those of a server that has lost data.
const COPY_AGAIN: &str =
    "If these files are a copy, copy them again: dataDir first, and then any dataLogDir.";

/// `zkfast members accept-loss` with the arguments for this server.
pub fn accept_loss_command(cfg: &ZooCfg) -> String {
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
}

impl LogFault {
    fn of_needed_log(cfg: &ZooCfg, dirs: &DataDirs) -> Option<Self> {
        let log = needed_log::find_lost(dirs).filter(|_| !has_other_voters(cfg))?;
        Some(match needed_log::find_own_directory(dirs) {
            Some(directory) => Self::Elsewhere { log, directory },
            // A loss can be accepted only after the remaining logs are repaired.
            None => Self::of_replay(dirs).unwrap_or(Self::Lost(log)),
        })
    }

    fn of_replay(dirs: &DataDirs) -> Option<Self> {
        let error = recovery::check_logs(dirs).err()?;
        matches!(error, ReplayError::Damaged { .. } | ReplayError::Missing { .. })
            .then_some(Self::Unusable(error))
    }

    /// The advice names no directory of another server, because `dirs` may be a copy of that server's files.
    fn refusal(&self, cfg: &ZooCfg, dirs: &DataDirs) -> StartError {
        let missing = |log: &Path, fix: String| {
            let log = log.display();
            let problem = format!("{log} is missing or empty, and no snapshot has its acknowledged writes");
            StartError::data_directory(problem, fix)
        };
        let cut = |error: &ReplayError, after: &Zxid, command: String| {
            let fix = format!("{COPY_AGAIN} To continue without the writes after {after}, run: {command}");
            StartError::new(error.to_string(), fix)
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
            Self::Lost(log) => missing(
                log,
                format!(
                    "Check dataLogDir and its volume, or restore a backup. {COPY_AGAIN} To continue without \
                     those writes, run: {}",
                    accept_loss_command(cfg)
                ),
            ),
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
pub fn check_needed_log(cfg: &ZooCfg, dirs: &DataDirs) -> Result<(), StartError> {
    LogFault::of_needed_log(cfg, dirs).map_or(Ok(()), |fault| Err(fault.refusal(cfg, dirs)))
}

/// The refusal of a standalone server whose recovery has failed.
pub fn refused_recovery(cfg: &ZooCfg, dirs: &DataDirs, error: RecoveryError) -> StartError {
    match error {
        RecoveryError::Log(error) => LogFault::Unusable(error).refusal(cfg, dirs),
        other => refused(other),
    }
}

/// Whether a start would refuse `dirs` and advise `accept-loss`.
///
/// # Errors
/// The start's refusal of the logs, if it has other advice.
pub fn has_lost_log(cfg: &ZooCfg, dirs: &DataDirs) -> Result<bool, StartError> {
    let of_stopped_standalone = || {
        let _locks = (!cfg.is_distributed()).then(|| lock(dirs))?.ok()?;
        LogFault::of_replay(dirs)
    };
    match LogFault::of_needed_log(cfg, dirs).or_else(of_stopped_standalone) {
        None => Ok(false),
        Some(LogFault::Lost(_) | LogFault::Unusable(ReplayError::Missing { .. })) => Ok(true),
        Some(other) => Err(other.refusal(cfg, dirs)),
    }
}
