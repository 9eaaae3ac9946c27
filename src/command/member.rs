//! What a member of an ensemble is started with beyond a standalone server: the history that its disk holds, and its
//! proofs for the others.

use super::start_error::StartError;
use crate::{
    config::{ConfigError, ZooCfg},
    links::{LinkError, LinkSecurity},
    storage::{
        DataDirs,
        epochs::{self, EpochFile},
        member_lines, proven,
        recovery::Recovered,
    },
};
use bytes::Bytes;
use std::{fs, io, sync::Arc};
use zkfast_tree::Tree;
use zkfast_wire::{Ensemble, Epoch, Zxid};
use zkfast_zab::{RecoveredHistory, Tail, counts_alike};

/// What protects the ports between servers, of which the log is told. A server alone has no such ports.
pub(super) fn security(cfg: &ZooCfg) -> Result<Arc<LinkSecurity>, ConfigError> {
    if !cfg.is_distributed() {
        return Ok(Arc::default());
    }
    let security = LinkSecurity::load(cfg)?;
    log::info!("between servers: {security}");
    Ok(Arc::new(security))
}

/// What the disk holds, as the protocol sees it (P31, Q71).
pub(super) fn history(
    recovered: &Recovered,
    dirs: &DataDirs,
    own: &Ensemble,
    has_local_sessions: bool,
) -> Result<RecoveredHistory, epochs::EpochError> {
    let zxids = recovered.history.iter().flat_map(|(first, last)| (first.0..=last.0).map(Zxid));
    let tail = Tail::with_records(recovered.floor, zxids);
    assert!(tail.appended() == recovered.last, "{} recovered, {} told", recovered.last, tail.appended());
    let committed = match (recovered.tree.holds_data(), committed(recovered.last, dirs)) {
        // Sessions alone are not worth staying out of an ensemble for. Packages start a standalone server, which may have seen some.
        (false, _) => Zxid::ZERO,
        // For directories that do not say what is committed: no client creates a znode before its session is.
        (true, stored) => stored.max(Zxid((!has_local_sessions).into())),
    };
    Ok(RecoveredHistory {
        tail,
        accepted_epoch: epochs::read(&dirs.snapshots, EpochFile::Accepted)?,
        current_epoch: epochs::read(&dirs.snapshots, EpochFile::Current)?,
        committed,
        members: members(&recovered.tree, dirs, own),
    })
}

/// Through which transaction the history is known to be committed. Of a server that ran alone it is all; the epochs of ensembles
/// begin with 1, so what ends in epoch 0 is such a server's, Apache's perhaps, which leaves no other word of it.
fn committed(last: Zxid, dirs: &DataDirs) -> Zxid {
    let stored = proven::read(&dirs.snapshots);
    let committed = if last.epoch() == Epoch(0) { last } else { stored.min(last) };
    // What this member logs from here on is not.
    if stored > last
        && let Err(error) = proven::write(&dirs.snapshots, committed)
    {
        log::warn!(
            "cannot store the last committed zxid in {}: {error}. No data is affected",
            dirs.snapshots.display()
        );
    }
    committed
}

/// What the disk says of the ensemble's members, unless this server's lines are newer: an operator who gives it others than it was started
/// with last knows of all that is there. Otherwise a whole ensemble would abstain for ever after such a change.
fn members(tree: &Tree, dirs: &DataDirs, own: &Ensemble) -> Option<Bytes> {
    let text = tree.node("/zookeeper/config").and_then(|node| node.data()).map(Bytes::copy_from_slice);
    let parsed = text.as_deref().and_then(|text| Ensemble::parse(std::str::from_utf8(text).ok()?).ok());
    let seen = parsed.map_or(0, |ensemble| ensemble.version);
    let before = member_lines::read(&dirs.snapshots);
    let is_same = before.as_ref().is_some_and(|before| counts_alike(before, own));
    let replaced = if is_same { before.map_or(0, |before| before.version) } else { seen };
    if !is_same {
        let lines = Ensemble { version: replaced, ..own.clone() };
        if let Err(error) = member_lines::write(&dirs.snapshots, &lines) {
            log::warn!(
                "cannot store this server's membership in {}: {error}. No znode is affected. Check the directory's free space and permissions",
                dirs.snapshots.display()
            );
        }
    }
    text.filter(|_| seen > replaced)
}

/// The version of the configuration that this server's lines took the place of; behind [`history`].
pub(super) fn replaced_members(dirs: &DataDirs) -> i64 {
    member_lines::read(&dirs.snapshots).map_or(0, |lines| lines.version)
}

/// The log files as far as they are there: the zxid before the first record of each, and its bytes. Oldest first.
pub(super) fn log_files(dirs: &DataDirs) -> io::Result<Vec<(Zxid, u64)>> {
    let logs = dirs.logs()?;
    logs.iter().map(|log| Ok((Zxid(log.zxid.0 - 1), fs::metadata(&log.path)?.len()))).collect()
}

/// A port for the others that cannot be had, and the like.
pub(super) fn refused(error: &LinkError) -> StartError {
    match error {
        LinkError::Bind { .. } => StartError::quorum_port(error.to_string(), error.cure()),
        LinkError::NotAMember(_) | LinkError::Poll(_) => StartError::new(error.to_string(), error.cure()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_tree::TreeConfig;

    fn lines(voters: usize, version: i64) -> Ensemble {
        let lines: String = (1..=voters).map(|id| format!("server.{id}=h:1:2\n")).collect();
        Ensemble::parse(&format!("{lines}version={version:x}")).unwrap()
    }

    /// Danger: a server that ran alone and was killed becomes the member of an ensemble, whose others are behind it and elect one
    /// another first: they cut its data away. Or all that it logs as a member counts as committed.
    #[test]
    fn what_a_server_wrote_alone_is_committed() {
        let home = tempfile::tempdir().unwrap();
        let dirs = DataDirs { snapshots: home.path().into(), logs: home.path().into() };
        assert_eq!(committed(Zxid(0x32), &dirs), Zxid(0x32), "Apache's");
        let last = Zxid::new(Epoch(1), 9);
        assert_eq!(committed(last, &dirs), Zxid::ZERO);
        proven::write(&dirs.snapshots, proven::ALL).unwrap();
        for more in 0..2 {
            assert_eq!(committed(Zxid(last.0 + more), &dirs), last);
        }
    }

    /// Danger: an ensemble of which a leader of Apache's once knew the members (version 7) gets other lines while it is stopped, as
    /// docs/ensemble.md says, and nobody votes ever again. Or a server that was started again beside a later change votes by the
    /// old lines.
    #[test]
    fn lines_that_were_changed_are_newer_than_the_disk() {
        let home = tempfile::tempdir().unwrap();
        let dirs = DataDirs { snapshots: home.path().into(), logs: home.path().into() };
        let mut tree = Tree::new(TreeConfig::default());
        assert_eq!(members(&tree, &dirs, &lines(3, 0)), None, "an empty disk");
        let mut binds = |disk: &Ensemble, own: &Ensemble| {
            tree.set_config(&disk.to_string(), Zxid(disk.version), 1);
            members(&tree, &dirs, own).is_some()
        };
        assert!(binds(&lines(5, 7), &lines(3, 0)), "changed since, and not by this server's file");
        for _ in 0..2 {
            assert!(!binds(&lines(5, 7), &lines(4, 0)), "the file was changed after that");
        }
        assert!(binds(&lines(5, 9), &lines(4, 0)));
    }
}
