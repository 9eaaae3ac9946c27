//! Loads the state that only an ensemble member needs: the membership, and its credentials for the other servers.

use crate::peers::LinkError;
use std::{fs, io, sync::Arc};
use zkfast_config::{Config, ConfigError, StartError, ensemble::EnsembleSettings};
use zkfast_host::installation::known_members::{self, SettledMembers};
use zkfast_storage::{DataDirs, member_lines};
use zkfast_tls::quorum::security::LinkSecurity;
use zkfast_tree::Tree;
use zkfast_wire::Zxid;

/// Loads and logs the TLS and SASL settings between servers. A standalone server has none.
pub(super) fn security(cfg: &Config) -> Result<Arc<LinkSecurity>, ConfigError> {
    if !cfg.is_distributed() {
        return Ok(Arc::default());
    }
    let security = LinkSecurity::load(cfg)?;
    log::info!("between servers: {security}");
    Ok(Arc::new(security))
}

/// Returns Zab's settings, with the membership from the configuration and the data directory.
pub(super) fn config(
    cfg: &Config,
    settings: &EnsembleSettings,
    tree: &Tree,
    dirs: &DataDirs,
) -> Result<SettledMembers, StartError> {
    known_members::finish_restore(cfg, &dirs.snapshots)?;
    let settled = known_members::settle_with_log(cfg, settings, &dirs.snapshots, tree.members().as_ref())?;
    let config = &settled.config;
    if !config.is_reconfig_enabled
        && let Err(error) = member_lines::forget_start(&dirs.snapshots)
    {
        log::warn!(
            "cannot write to {}: {error}. No data is affected. Check its permissions",
            dirs.snapshots.display()
        );
    }
    if known_members::differs_from_files(cfg, &config.ensemble) {
        log::warn!(
            "the server lines in this server's configuration are older than the members in its data directory (version {:x}), which \
             count. No data is affected. Change members with 'zkfast members'; if the quorum is lost for good, run 'zkfast members recover'",
            config.ensemble.version
        );
    }
    Ok(settled)
}

/// The existing log files, oldest first: the zxid before each file's first record, and its size in bytes.
pub(super) fn log_files(dirs: &DataDirs) -> io::Result<Vec<(Zxid, u64)>> {
    let logs = dirs.logs()?;
    logs.iter().map(|log| Ok((Zxid(log.zxid.0 - 1), fs::metadata(&log.path)?.len()))).collect()
}

/// Converts a failure to open the quorum or election port.
pub(super) fn refused(error: &LinkError) -> StartError {
    match error {
        LinkError::Bind { .. } => StartError::quorum_port(error.to_string(), error.fix()),
        LinkError::NotAMember(_) | LinkError::Poll(_) => StartError::new(error.to_string(), error.fix()),
    }
}
