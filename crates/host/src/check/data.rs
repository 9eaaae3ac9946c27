//! Checks the contents of the data directories against the configuration. Each function returns the findings
//! for one problem. Only the files that a start needs are read, by the start's own code. `zkfast verify`
//! reads the older files too.

use super::diagnosis::Diagnosis;
use crate::{
    installation::known_members,
    launch::forecast::{self, RecoveredState, StartForecast},
    text::printable,
};
use rustix::{fs::Access, io::Errno};
use std::path::PathBuf;
use zkfast_config::Config;
use zkfast_storage::{DataDirs, diverged, lock, lock::Occupant, member_lines};
use zkfast_tree::Tree;

pub(super) fn dirs(cfg: &Config) -> DataDirs {
    DataDirs::new(&cfg.data_dir, Some(&cfg.data_log_dir))
}

/// The finding for another server that runs on the directories, which makes a start refuse them. It is no
/// error if that server holds the client port, because zkfast then replaces it and it must stop anyway.
pub(super) fn occupied(occupant: &Occupant, holds_client_port: bool) -> Diagnosis {
    if holds_client_port {
        let what = format!("{}; zkfast starts only after that server has stopped", occupant.describe());
        return Diagnosis::ok("directories", what);
    }
    Diagnosis::error("directories", occupant.to_string(), "")
}

/// An error if a server on another host uses the directory, on a shared file system without locks.
pub(super) fn held_elsewhere(cfg: &Config) -> Option<Diagnosis> {
    let refusal = dirs(cfg).distinct().try_for_each(lock::refuse_other_host).err()?;
    Some(Diagnosis::error("directories", refusal.to_string(), ""))
}

/// A warning if a standalone server has a copy of a member's files. A directory that was moved looks the
/// same.
pub(super) fn copy_of_member(cfg: &Config) -> Option<Diagnosis> {
    let members = member_lines::read(&dirs(cfg).snapshots)?.members.len();
    (members > 1 && !cfg.is_distributed() && known_members::check_standalone(cfg).is_ok()).then(|| {
        Diagnosis::warning(
            "data",
            format!(
                "this standalone server has data from a member of an ensemble of {members}. After a write, that \
                 data cannot rejoin the ensemble"
            ),
            format!(
                "If the directory is still meant for a member, put the server lines back. Otherwise, run: {}",
                known_members::removal_command(cfg)
            ),
        )
    })
}

/// A warning if the data has a newer membership than the configuration files. With `reconfigEnabled`, the
/// server uses that one, even if an operator has edited the files.
pub(super) fn newer_members(cfg: &Config) -> Option<Diagnosis> {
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

/// A warning if the server could not rewrite `zoo.cfg` and create a dynamic file beside it after a reconfig.
pub(super) fn read_only_files(cfg: &Config) -> Option<Diagnosis> {
    let file = cfg.file.as_deref().filter(|_| cfg.member.reconfig_enabled && cfg.is_distributed())?;
    let directory = std::path::absolute(file).ok()?.parent()?.to_owned();
    rustix::fs::access(&directory, Access::WRITE_OK).err()?;
    Some(Diagnosis::warning(
        "zoo.cfg",
        format!(
            "reconfigEnabled is true, and this user cannot write to {}; the members are then kept only in the data directory",
            directory.display()
        ),
        "The server works without it. Make the directory writable for the server if other tools read the members from its files.",
    ))
}

/// Predicts what a start would do with the data. Calls `inspect` with the tree each time that the files are
/// read.
pub(super) fn forecast_start(cfg: &Config, inspect: &mut dyn FnMut(&Tree)) -> StartForecast {
    let dirs = dirs(cfg);
    forecast::read_steadily(&dirs, || StartForecast::of_server(cfg, &dirs, inspect), StartForecast::has_fault)
}

/// The findings for a forecast. They include an error exactly if the start would refuse the data.
pub(super) fn start_findings(cfg: &Config, found: StartForecast, is_running: bool) -> Vec<Diagnosis> {
    let dirs = dirs(cfg);
    let is_intact = !found.has_fault();
    let mut findings = Vec::new();
    let advice = found.advice_while_running(&dirs.snapshots).filter(|_| is_running);
    if let Some(refusal) = found.refusal {
        let refusal = Diagnosis::refusal("data", refusal);
        findings.push(match advice {
            Some(advice) => Diagnosis::error("data", refusal.what, advice),
            None => refusal,
        });
    }
    if let Some(cause) = found.recovering {
        let fix = "This member can start, and serves once it has fetched the data from an intact leader. Check the disk.";
        findings.push(Diagnosis::warning("data", cause, fix));
    }
    let fix = "This does not stop a start. Run zkfast verify on this zoo.cfg, and check the disk.";
    findings
        .extend(found.findings.iter().map(|finding| Diagnosis::warning("data", finding.to_string(), fix)));
    if let Some(reason) = found.unchecked {
        let fix = "Run zkfast verify with this zoo.cfg on a copy of the data, on a host with more memory.";
        findings.push(Diagnosis::unknown("data", reason, fix));
    }
    if let Some(state) = &found.state {
        findings.extend(read_only_torn_log(state));
        findings.extend(valid_files(state).filter(|_| is_intact));
    }
    findings
}

fn valid_files(state: &RecoveredState) -> Option<Diagnosis> {
    let (path, last) = (state.snapshot.as_ref()?.display(), state.last);
    let znodes = state.counts.map_or(String::new(), |(znodes, _)| format!(", with {znodes} znodes"));
    Some(Diagnosis::ok(
        "data",
        format!("{path} has a valid checksum, and the logs lead to zxid {last}{znodes}"),
    ))
}

/// An error if a start must truncate a log, and cannot. That is the only existing file to which a start
/// writes.
fn read_only_torn_log(state: &RecoveredState) -> Option<Diagnosis> {
    let is_denied =
        |log: &&PathBuf| rustix::fs::access(log.as_path(), Access::WRITE_OK) == Err(Errno::ACCESS);
    let log = state.truncated_logs.iter().find(is_denied)?;
    Some(Diagnosis::error(
        "data",
        format!(
            "a start must cut an unfinished write off {}, and this user cannot write to it",
            log.display()
        ),
        "Give it to the user that runs the server (chown), and make it writable.",
    ))
}

/// A warning if this member has diverged from its leader. It starts, but does not serve.
pub(super) fn diverged_member(cfg: &Config) -> Option<Diagnosis> {
    (cfg.is_distributed() && dirs(cfg).snapshots.join(diverged::NAME).exists()).then(|| {
        Diagnosis::warning(
            "data",
            "this member has diverged: it has committed writes that a leader lacked, and does not serve under that leader",
            "See docs/runbooks.md, \"Diverged members\".",
        )
    })
}
