//! Checks of what the data directories hold, against the configuration. `zkfast verify` reads the files themselves.

use super::diagnosis::Diagnosis;
use crate::{
    command::secure::shell_word,
    config::ZooCfg,
    storage::{DataDirs, data_dirs::DirsError, member_lines},
};

fn dirs(cfg: &ZooCfg) -> DataDirs {
    DataDirs::new(&cfg.data_dir, Some(&cfg.data_log_dir))
}

/// A member that has lost its `server` lines would take writes alone, under zxids that its ensemble uses for other writes.
pub(super) fn former_member(cfg: &ZooCfg) -> Option<Diagnosis> {
    let directory = dirs(cfg).snapshots;
    let members = member_lines::read(&directory)?.members.len();
    (members > 1 && !cfg.is_distributed()).then(|| {
        Diagnosis::warning(
            "data",
            format!(
                "this server is configured as standalone, but its data is that of a member of an ensemble of {members}; after a \
                 write here it differs from the others for good"
            ),
            format!(
                "Put the server lines back. If it is to stay standalone, run: rm {}",
                shell_word(&directory.join(member_lines::NAME).display().to_string())
            ),
        )
    })
}

/// Logs among the snapshots, or snapshots among the logs: the start refuses that.
pub(super) fn mixed_directories(cfg: &ZooCfg) -> Option<Diagnosis> {
    let error = dirs(cfg).prepare(false).err().filter(|error| matches!(error, DirsError::Mixed { .. }))?;
    Some(Diagnosis::error("data", error.to_string(), "Check that dataDir and dataLogDir are not swapped."))
}
