//! Reports settings and files that matter only to some of the programs around a server: its clients, backup
//! jobs and log shippers. The check cannot see those programs, so such a finding is unknown, and its fix
//! states the condition.

use super::{data, diagnosis::Diagnosis, disk};
use crate::installation::known_members;
use std::{os::unix::fs::MetadataExt, path::Path};
use zkfast_config::Config;
use zkfast_storage::OnlyCopies;

/// `S_IROTH` of inode(7).
const OTHERS_READ: u32 = 0o004;

pub(super) fn examine(cfg: &Config) -> Vec<Diagnosis> {
    let dirs = data::dirs(cfg);
    let mut findings = Vec::from_iter(dirs.distinct().filter_map(open_directory));
    findings.extend(only_copies(&OnlyCopies::of(&dirs)));
    findings.extend([clients_ahead(cfg), flush_delay(cfg), mixed_lines(cfg)].into_iter().flatten());
    findings
}

fn open_directory(directory: &Path) -> Option<Diagnosis> {
    let found = directory.metadata().ok().filter(|found| found.mode() & OTHERS_READ != 0)?;
    Some(Diagnosis::unknown(
        "directories",
        format!(
            "all users can read {}, and a start closes it to all but its owner and its group",
            directory.display()
        ),
        format!(
            "If a backup job or a log shipper runs as another user, add that user to group {}.",
            found.gid()
        ),
    ))
}

fn only_copies(copies: &OnlyCopies) -> Option<Diagnosis> {
    let advice = copies.to_string();
    let what = "a repair or a restore has set files aside";
    (!advice.is_empty()).then(|| Diagnosis::unknown("directories", what, advice.trim_start()))
}

fn clients_ahead(cfg: &Config) -> Option<Diagnosis> {
    let what = "if the data is reset, clients that have seen a newer zxid are refused until they restart \
                (expireClientsAhead=false)";
    let fix =
        "If the data is disposable, set expireClientsAhead=true, so that such clients open new sessions.";
    // Each reboot resets data that is in memory.
    (!cfg.sessions.expires_ahead).then(|| match disk::is_in_memory(&cfg.data_dir) {
        true => Diagnosis::unknown("clients", what, fix),
        false => Diagnosis::ok("clients", what),
    })
}

fn flush_delay(cfg: &Config) -> Option<Diagnosis> {
    let delay_ms = Some(cfg.storage.flush_delay.delay_ms).filter(|delay_ms| *delay_ms > 0)?;
    Some(Diagnosis::unknown(
        "clients",
        format!(
            "flushDelay={delay_ms}: a write waits up to {delay_ms} ms, so that more writes share its flush"
        ),
        "If clients need the lowest latency, remove flushDelay.",
    ))
}

fn mixed_lines(cfg: &Config) -> Option<Diagnosis> {
    let stored = known_members::stored_if_newer(cfg);
    let servers = known_members::servers_of_mixed_lines(stored.as_ref().unwrap_or(&cfg.ensemble))?;
    Some(Diagnosis::unknown(
        "clients",
        format!("only some server lines have a plain client port, so Curator clients use only {servers}"),
        "If clients use Curator, see docs/members.md, \"Client ports in server lines\".",
    ))
}
