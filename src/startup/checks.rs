//! Checks resource limits and data directories before the server starts.

use super::ring_check::raise_to_hard;
use rustix::process::Resource;
use zkfast_config::StartError;
use zkfast_host::{
    check,
    launch::{
        directories::refuse_occupied,
        lost_data,
        options::ServeOptions,
        prerequisites::{data_dir_works, enough_files},
    },
};
use zkfast_storage::DataDirs;

/// Checks limits and both data directories; raises the soft limits on open files and locked memory.
/// Logs the warnings of `zkfast check`.
pub(crate) fn before_start(options: &ServeOptions) -> Result<(), StartError> {
    enough_files(raise_to_hard(Resource::Nofile), options.cores)?;
    raise_to_hard(Resource::Memlock);
    storage(options)
}

/// Checks both data directories. An embedded server runs only this part, which changes no process limit.
pub(super) fn storage(options: &ServeOptions) -> Result<(), StartError> {
    let cfg = &options.cfg;
    lost_data::check_working_directory(cfg)?;
    refuse_occupied(&DataDirs::new(&cfg.data_dir, Some(&cfg.data_log_dir)))?;
    let mut log_sync = data_dir_works("dataDir", &cfg.data_dir, cfg.storage.create_data_dir)?;
    if cfg.data_log_dir != cfg.data_dir {
        log_sync = data_dir_works("dataLogDir", &cfg.data_log_dir, cfg.storage.create_data_dir)?;
    }
    check::warn_at_start(options, log_sync);
    Ok(())
}
