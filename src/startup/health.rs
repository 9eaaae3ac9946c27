//! Determines at a member's start how far Zab can trust its files, and updates the marker files.
//! `zkfast-host` judges the files without changing them, and this file acts on that verdict.

use crate::pipeline::{logged_time, store_committed, store_health};
use std::path::Path;
use zkfast_config::StartError;
use zkfast_host::launch::health::{MemberVerdict, judge};
use zkfast_storage::{
    DataDirs,
    data_dirs::sync_names,
    diverged,
    history::LogReader,
    member_mark, member_state, proven,
    recovery::{Recovered, RecoveryError},
};
use zkfast_tree::Tree;
use zkfast_wire::{Epoch, TxnHeader, Zxid};
use zkfast_zab::{Health, RecoveredHistory, StartHealth};

pub use zkfast_host::launch::health::{HealthRules, or_empty};

/// With `forceSync=no`, a power failure may cost the other members the commits of this many milliseconds.
/// Apache leaves its log to the kernel, which writes it back within 35 s.
const UNFLUSHED_MS_MAX: i64 = 60_000;

/// Returns the history and the epochs for Zab (P31, Q71), and this member's health. The caller adds the
/// membership.
///
/// # Errors
/// If the files have damage that this member must not repair from its peers.
pub fn examine(
    (recovered, damage): (&Recovered, Option<RecoveryError>),
    dirs: &DataDirs,
    rules: HealthRules,
) -> Result<(RecoveredHistory, StartHealth), StartError> {
    let (directory, last) = (&dirs.snapshots, recovered.last);
    // The epoch files are overwritten in place, and a killed process may have left a name that is not
    // durable.
    if let Err(error) = sync_names(directory) {
        log::warn!("cannot sync {}: {error}. Check this disk", directory.display());
    }
    let stored = proven::read(directory);
    let MemberVerdict { mut history, health, cause } = judge((recovered, damage), dirs, rules, stored)?;
    if let Some(cause) = cause {
        log::error!(
            "This server is recovering: {cause}. It serves no clients until it has fetched a leader's \
             snapshot, which needs no action. Check this disk"
        );
    }
    if history.current_epoch > Some(Epoch(0)) {
        member_mark::write(directory);
    } else if dirs.initialize_file().exists() {
        forget_membership(directory, health)?;
    }
    let committed = history.committed;
    let idle_since_ms = member_state::idle_since_ms(directory);
    // Lower a stored committed zxid beyond the log, because future proposals would count as committed.
    if stored > last.max(health.last) {
        assert!(committed < stored, "a start never raises the stored committed zxid");
        // That zxid may be the only sign of a loss, so the health is stored first.
        if store_health(directory, health).is_ok() {
            store_committed(directory, committed);
        }
    }
    history.committed = committed_to_defend(&recovered.tree, committed, rules);
    let last_time_ms = logged_time(dirs, last);
    // A standalone or diverged server may have the only copy of its history, however recent.
    let is_shared = last.epoch() > Epoch(0) && stored != proven::ALL && !diverged::exists(directory);
    // Without `forceSync`, only older transactions are certain to be on the other members' disks.
    let flushed_everywhere = last_time_ms.filter(|_| !rules.is_durable && is_shared).map(|time_ms| {
        // At least zxid 1, so that this member still refuses a leader with an empty history.
        last_that_may_be_old(dirs, recovered, time_ms - UNFLUSHED_MS_MAX).max(Zxid(1))
    });
    Ok((
        history,
        StartHealth { health, last_time_ms, is_declared_new: false, idle_since_ms, flushed_everywhere },
    ))
}

/// Records that the operator has declared this member new. The file `initialize` lasts for only one start.
fn forget_membership(directory: &Path, health: Health) -> Result<(), StartError> {
    member_mark::remove(directory).and_then(|()| store_health(directory, health)).map_err(|error| {
        StartError::data_directory(
            format!("cannot record in dataDir that this member is new: {error}"),
            "Make dataDir writable for the server.",
        )
    })
}

/// The newest transaction that may be older than `time_ms`. The last transaction must be newer than that.
///
/// The logs lack the transactions that came in a leader's snapshot, or were purged. Those count as old, unless a
/// znode shows otherwise.
fn last_that_may_be_old(dirs: &DataDirs, recovered: &Recovered, time_ms: i64) -> Zxid {
    let (old, recent) = logged_around(dirs, recovered.last, time_ms);
    let unlogged = predecessor(dirs, old, recent);
    if Some(unlogged) == old {
        return unlogged;
    }
    let first_recent = recovered.tree.first_write_after(old.unwrap_or(Zxid::ZERO), time_ms);
    first_recent.map_or(unlogged, |first| unlogged.min(Zxid(first.0 - 1)))
}

/// The two logged transactions around `time_ms`: the last one that is not newer, if there is one, and the
/// next one, which is at most `last`. Usually reads one log.
fn logged_around(dirs: &DataDirs, last: Zxid, time_ms: i64) -> (Option<Zxid>, Zxid) {
    let (mut old, mut recent) = (None, last);
    for log in dirs.logs().unwrap_or_default().iter().rev() {
        let Ok(mut reader) = LogReader::new(dirs, Zxid(log.zxid.0 - 1), last) else { break };
        while let Ok(Some((zxid, record))) = reader.next_record() {
            if TxnHeader::time_of(record).is_some_and(|logged_ms| logged_ms > time_ms) {
                recent = zxid;
                break;
            }
            old = Some(zxid);
        }
        if old.is_some() {
            break;
        }
    }
    (old, recent)
}

/// The transaction before `zxid`. `logged` is the one before it in the logs.
fn predecessor(dirs: &DataDirs, logged: Option<Zxid>, zxid: Zxid) -> Zxid {
    let by_number = Zxid(zxid.0 - 1);
    if zxid.counter() > 1 {
        return by_number;
    }
    // Only the files show where the last epoch ended.
    let snapshots = dirs.snapshots().unwrap_or_default().into_iter().map(|snapshot| snapshot.zxid);
    snapshots.filter(|snapshot| *snapshot < zxid).chain(logged).max().unwrap_or(by_number)
}

/// The last transaction that a leader must have, or this member refuses to follow it.
fn committed_to_defend(tree: &Tree, committed: Zxid, rules: HealthRules) -> Zxid {
    // A tree with only sessions is no reason to refuse a leader. The packages start a standalone server,
    // which may have logged some sessions.
    if !tree.holds_data() {
        return Zxid::ZERO;
    }
    // For directories without a stored committed zxid: a znode proves that at least its creator's session was
    // committed.
    let least = if rules.has_local_sessions { Zxid::ZERO } else { Zxid(1) };
    committed.max(least)
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_storage::recovery::{RecoveryOptions, recover};
    use zkfast_tree::TreeConfig;
    use zkfast_zab::Condition;

    /// Danger: a killed standalone server joins an ensemble, and all its later proposals count as committed.
    /// Or its stored zxid `ALL` is mistaken for a log that has lost its end.
    #[test]
    fn mark_of_a_standalone_server_becomes_its_last_zxid() {
        let home = tempfile::tempdir().unwrap();
        let dirs = DataDirs { snapshots: home.path().into(), logs: home.path().into() };
        let last = Zxid::new(Epoch(1), 9);
        let empty = recover(&dirs, &TreeConfig::default(), &RecoveryOptions::default()).unwrap();
        let recovered = Recovered { last, floor: last, ..empty };
        let rules = HealthRules {
            has_peers: true,
            repairs: true,
            is_durable: true,
            has_digests: true,
            has_local_sessions: false,
        };
        let later = Zxid(last.0 + 1);
        for (stored, condition, kept) in
            [(proven::ALL, Condition::Intact, last), (later, Condition::Incomplete, later)]
        {
            proven::write(&dirs.snapshots, stored).unwrap();
            let (_, start) = examine((&recovered, None), &dirs, rules).unwrap();
            assert_eq!((start.health.condition, proven::read(&dirs.snapshots)), (condition, kept));
        }
    }
}
