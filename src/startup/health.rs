//! Collects the facts about a member's files, which `zab` judges. Damaged files stay in place until a leader's snapshot
//! replaces them, so an operator can still repair or restore them.

use crate::pipeline::{StartHealth, logged_time, store_committed, store_health};
use std::{io, time::Duration};
use zkfast_config::StartError;
use zkfast_storage::{
    DataDirs,
    epochs::{self, EpochError, EpochFile},
    member_state, proven, rebuild,
    recovery::{Recovered, RecoveryError},
    replay::{ReplayError, Replayed},
};
use zkfast_tools::launch::directories::refused;
use zkfast_tree::{Tree, TreeConfig};
use zkfast_wire::{Epoch, Zxid};
use zkfast_zab::{Condition, FileFindings, Health, RecoveredHistory, Tail};

/// The settings that the decision depends on.
#[derive(Clone, Copy, Debug)]
pub struct HealthRules {
    /// Another voter exists, from which this member can be refilled.
    pub has_peers: bool,
    /// `autoRepair`.
    pub repairs: bool,
    /// `forceSync`. Without it, a log that has lost its end is expected.
    pub is_durable: bool,
    /// `digest.enabled`.
    pub has_digests: bool,
    /// `localSessionsEnabled`.
    pub has_local_sessions: bool,
}

/// Whether the medium has failed, and not the server's permissions or resources.
fn is_unreadable(error: &io::Error) -> bool {
    use io::ErrorKind::{OutOfMemory, PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    !matches!(error.kind(), OutOfMemory | PermissionDenied | QuotaExceeded | ReadOnlyFilesystem | StorageFull)
}

/// Replaces a recovery that has failed on damaged files by an empty state, and returns the damage with it.
///
/// # Errors
/// Any other failure, which a leader's snapshot would not fix.
pub fn or_empty(
    outcome: Result<Recovered, RecoveryError>,
    tree: &TreeConfig,
) -> Result<(Recovered, Option<RecoveryError>), RecoveryError> {
    let damage = match outcome {
        Err(
            RecoveryError::Io { ref source, .. } | RecoveryError::Log(ReplayError::Io { ref source, .. }),
        ) if !is_unreadable(source) => {
            return outcome.map(|recovered| (recovered, None));
        }
        Ok(_) | Err(RecoveryError::TtlNodes(_) | RecoveryError::FirstSnapshot(_)) => {
            return outcome.map(|recovered| (recovered, None));
        }
        Err(damage) => damage,
    };
    let empty = Recovered {
        tree: Tree::new(tree.clone()),
        last: Zxid::ZERO,
        snapshot: None,
        floor: Zxid::ZERO,
        history: Vec::new(),
        skipped: Vec::new(),
        replayed: Replayed::default(),
        elapsed: Duration::ZERO,
    };
    Ok((empty, Some(damage)))
}

/// The damage, without the advice for a server that cannot start.
fn describe(damage: &RecoveryError) -> String {
    match damage {
        RecoveryError::Log(ReplayError::Damaged { path, offset, ending, .. }) => {
            format!("{} is damaged at byte {offset} ({ending})", path.display())
        }
        RecoveryError::Log(ReplayError::NotALog { path, .. }) | RecoveryError::SnapshotLost { path, .. } => {
            format!("{} is damaged", path.display())
        }
        RecoveryError::Log(ReplayError::Missing { path, .. }) => {
            format!("transactions before {} are missing", path.display())
        }
        RecoveryError::NoValidSnapshot { path, newest, reason, .. } => {
            format!("no snapshot is valid; the newest is {} ({reason})", path.join(newest).display())
        }
        RecoveryError::NoSnapshot { path } => {
            format!(
                "the logs in {} have no snapshot (data from ZooKeeper 3.4 needs snapshot.trust.empty=true)",
                path.display()
            )
        }
        other => other.to_string(),
    }
}

/// Returns the history and epochs for Zab (P31, Q71), without the members, and how far they can be trusted.
///
/// # Errors
/// Damage that this member must not repair from its peers.
pub fn examine(
    (recovered, damage): (&Recovered, Option<RecoveryError>),
    dirs: &DataDirs,
    rules: HealthRules,
) -> Result<(RecoveredHistory, StartHealth), StartError> {
    let (directory, last) = (&dirs.snapshots, recovered.last);
    let repairs = rules.has_peers && rules.repairs;
    let zxids = recovered.history.iter().flat_map(|(first, last)| (first.0..=last.0).map(Zxid));
    let tail = Tail::with_records(recovered.floor, zxids);
    assert!(tail.appended() == last, "{last} recovered, {} told", tail.appended());

    let (mut findings, stored) = (FileFindings::default(), proven::read(directory));
    let mut cause = damage.as_ref().map(describe);
    findings.trace = match damage {
        Some(damage) if !repairs => return Err(refused(damage)),
        damage => damage.map(|_| member_state::last_trace(dirs)),
    };
    let mut read = |file| match epochs::read(directory, file) {
        Err(error)
            if !repairs || matches!(&error, EpochError::Io { source, .. } if !is_unreadable(source)) =>
        {
            Err(refused(error))
        }
        Err(EpochError::Io { path, .. } | EpochError::NotANumber { path, .. }) => {
            findings.has_damaged_epoch = true;
            cause.get_or_insert(format!("{} is damaged or unreadable", path.display()));
            Ok(None)
        }
        Ok(epoch) => Ok(epoch),
    };
    let (accepted_epoch, current_epoch) = (read(EpochFile::Accepted)?, read(EpochFile::Current)?);
    (findings.repairs, findings.has_no_data_files) = (repairs, recovered.is_empty());
    if stored != proven::ALL && (rules.is_durable || last == Zxid::ZERO) {
        findings.committed = stored;
    }
    if let Some(text) = member_state::read(directory) {
        let health = Health::parse(&text).unwrap_or(Health::new(Condition::Incomplete, last));
        findings.stored = health.with_consent(member_state::consent_ms(directory).or(health.consent_ms));
    }
    if repairs && rules.has_digests {
        let (tree, loaded) =
            (&recovered.tree, recovered.snapshot.as_ref().map_or(Zxid::ZERO, |used| used.zxid));
        // Without later records, a mismatch is with the digest in the snapshot itself.
        findings.is_snapshot_wrong =
            rebuild::contradicts_log(dirs, tree, loaded) || last == loaded && tree.digest_mismatches().0 > 0;
        findings.differs_after = tree.digest_comparison().1.map(|difference| difference.after);
    }

    // A standalone server's whole history is committed. Ensembles begin with epoch 1, so a history that ends in epoch 0 is
    // standalone; Apache leaves no other sign of that.
    let committed = if last.epoch() == Epoch(0) { last } else { stored.min(last) };
    let mut history = RecoveredHistory { tail, accepted_epoch, current_epoch, committed, members: None };
    let (health, reason) =
        if rules.has_peers { findings.judge(&mut history) } else { (Health::INTACT, None) };
    if let Some(cause) = cause.or(reason.map(|reason| format!("{reason} (data in {})", dirs.logs.display())))
    {
        log::error!(
            "This server is recovering: {cause}. It serves no clients until it has fetched a leader's snapshot, which needs no action. \
             Check this disk"
        );
    }
    let idle_since_ms = member_state::idle_since_ms(directory);
    // Otherwise future proposals would count as committed. The file may be the only other sign of a loss.
    if stored > last.max(health.last) && store_health(directory, health).is_ok() {
        store_committed(directory, committed);
    }
    history.committed = match recovered.tree.holds_data() {
        // Sessions alone are not worth staying out of an ensemble for. Packages start a standalone server, which may have seen some.
        false => Zxid::ZERO,
        // For directories without a stored committed zxid: a znode proves that at least its creator's session was committed.
        true => committed.max(Zxid((!rules.has_local_sessions).into())),
    };
    Ok((
        history,
        StartHealth { health, last_time_ms: logged_time(dirs, last), is_declared_new: false, idle_since_ms },
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_storage::recovery::{RecoveryOptions, recover};

    /// Danger: a killed standalone server joins an ensemble, and all its later proposals count as committed. Or its mark is taken for
    /// a log that has lost its end.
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
