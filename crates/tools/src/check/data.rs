//! Checks of what the data directories hold, against the configuration. `zkfast verify` reads all files, the logs too.

use super::diagnosis::Diagnosis;
use crate::{installation::known_members, secure::shell_word, text::table::printable};
use std::fs::File;
use zkfast_config::ZooCfg;
use zkfast_storage::{
    DataDirs, data_dirs::DirsError, diverged, member_lines, recovery::SNAPSHOTS_TRIED_MAX, snapshot_scan,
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

/// With `reconfigEnabled` the server uses the membership in its data, even if an operator has edited older configuration files.
pub(super) fn newer_members(cfg: &ZooCfg) -> Option<Diagnosis> {
    if let Err(refusal) = known_members::settle(cfg) {
        let (what, cure) = refusal.into_parts();
        return Some(Diagnosis::error("data", what, cure));
    }
    let stored = known_members::stored_if_newer(cfg)?;
    Some(Diagnosis::warning(
        "data",
        format!(
            "the data has newer members than the configuration files, and the server goes by the data: {}",
            printable(&stored.to_string())
        ),
        "Change the members with zkfast members; if the quorum is lost for good, with zkfast members recover.",
    ))
}

/// After a reconfiguration the server rewrites `zoo.cfg`, and puts a dynamic file beside it.
pub(super) fn read_only_files(cfg: &ZooCfg) -> Option<Diagnosis> {
    let file = cfg.file.as_deref().filter(|_| cfg.member.reconfig_enabled && cfg.is_distributed())?;
    let directory = std::path::absolute(file).ok()?.parent()?.to_owned();
    rustix::fs::access(&directory, rustix::fs::Access::WRITE_OK).err()?;
    Some(Diagnosis::warning(
        "zoo.cfg",
        format!(
            "reconfigEnabled is true, and this user cannot write to {}; the members are then kept only in the data directory",
            directory.display()
        ),
        "The server works without it. Make the directory writable for the server if other tools read the members from its files.",
    ))
}

/// Logs among the snapshots, or snapshots among the logs: the start refuses that.
pub(super) fn mixed_directories(cfg: &ZooCfg) -> Option<Diagnosis> {
    let error = dirs(cfg).prepare(false).err().filter(|error| matches!(error, DirsError::Mixed { .. }))?;
    Some(Diagnosis::error("data", error.to_string(), "Check that dataDir and dataLogDir are not swapped."))
}

/// Verifies checksums in the order of a recovery: from the newest snapshot back to the first valid one.
pub(super) fn snapshots(cfg: &ZooCfg) -> Option<Diagnosis> {
    let mut damaged = None;
    for file in dirs(cfg).snapshots().ok()?.iter().rev().take(SNAPSHOTS_TRIED_MAX) {
        let path = file.path.display();
        if snapshot_scan::is_whole(&file.path) {
            return Some(match damaged {
                None => Diagnosis::ok("data", format!("{path} has a valid checksum")),
                Some(newest) => Diagnosis::warning(
                    "data",
                    format!(
                        "{newest} is damaged or unfinished; the server starts only if it has all logs since {path}"
                    ),
                    "Run zkfast verify on this zoo.cfg before you restart the server.",
                ),
            });
        }
        // A running server may have purged the file. Missing permissions have their own finding.
        File::open(&file.path).ok()?;
        damaged.get_or_insert(path.to_string());
    }
    Some(Diagnosis::error(
        "data",
        format!("{} is damaged, and there is no valid older snapshot; the server cannot start", damaged?),
        "Restore a backup. In an ensemble whose other members serve, stop this server and move its version-2 directories aside.",
    ))
}

/// A diverged member starts, but does not serve.
pub(super) fn diverged_member(cfg: &ZooCfg) -> Option<Diagnosis> {
    (cfg.is_distributed() && dirs(cfg).snapshots.join(diverged::NAME).exists()).then(|| {
        Diagnosis::warning(
            "data",
            "this member has diverged: it has committed writes that a leader lacked, and does not serve under that leader",
            "See docs/runbooks.md, \"Diverged members\".",
        )
    })
}
