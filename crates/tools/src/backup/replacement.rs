//! Keeps `--force` from replacing a backup by one of a server that has lost its data.
//!
//! The zxids alone do not show that: an ensemble that starts again on empty volumes soon has a higher epoch than
//! before. Its clients may also recreate their znodes, but those get new creation times, which a restore keeps.

use super::salvage::own_command;
use crate::{error::ToolError, files::replay::mode_of};
use std::{collections::HashMap, path::Path};
use zkfast_client::path;
use zkfast_host::{
    history::logged_change::{LoggedChange, created_mode},
    text::shell_word,
};
use zkfast_storage::{
    backup_file::{BackupItem, BackupReader},
    snapshot::InvalidSnapshot,
    snapshot_scan::{self, SnapshotEntry, StoredNode},
};
use zkfast_tree::owned::Owner;
use zkfast_wire::{Txn, Zxid};

/// Fails if `old` is a backup, and the backup `new` does not continue its history.
pub(super) fn check(old: &Path, new: &Path) -> Result<(), ToolError> {
    // A file from which nothing can be restored is not worth keeping.
    let Some(before) = Outline::of(old) else { return Ok(()) };
    let after = Outline::of(new)
        .ok_or_else(|| ToolError::Failed(format!("{} cannot be read back", new.display())))?;
    let is_kept = |(name, created_ms)| after.top_znodes.get(name) == Some(created_ms);
    let cause = if after.last < before.last {
        format!("ends at {}, and the new backup would end earlier, at {}", before.last, after.last)
    } else if !before.top_znodes.is_empty() && !before.top_znodes.iter().any(is_kept) {
        "has znodes below /, and the new backup would have none of them".to_owned()
    } else {
        return Ok(());
    };
    let [name, kept] = [old, &old.with_added_extension(before.last.to_string())]
        .map(|path| shell_word(&path.to_string_lossy()));
    Err(ToolError::Failed(format!(
        "{} {cause}, so it was not replaced. To keep it under another name and take a new backup, run: \
         mv {name} {kept} && {}\nIf the server has lost its data, restore the old backup instead.",
        old.display(),
        own_command()
    )))
}

/// The last state of a backup, as far as the comparison needs it.
struct Outline {
    last: Zxid,
    /// The creation times of the lasting children of `/`, by the hashes of their paths.
    top_znodes: HashMap<u32, i64>,
}

impl Outline {
    /// Of the part before any damage. `None` if that has no state.
    fn of(backup: &Path) -> Option<Self> {
        let mut reader = BackupReader::open(backup).ok()?;
        let span = reader.index(|_| {}).spans.pop()?;
        let mut top_znodes = HashMap::new();
        let snapshot = BackupReader::open(backup).ok()?.into_snapshot(&span);
        let scanned = snapshot_scan::scan::<InvalidSnapshot>(snapshot, |entry| {
            if let SnapshotEntry::Node(StoredNode { path, stat, .. }) = entry
                && mode_of(Owner::decode(stat.ephemeral_owner, true)).is_some()
            {
                top_znodes.extend(top_key(path).map(|key| (key, stat.ctime_ms)));
            }
            Ok(())
        });
        scanned.ok()?;
        reader.seek(&span);
        while let Ok(Some(item)) = reader.next_item() {
            let BackupItem::Transaction(record) = item else { continue };
            let Ok((header, txn, _)) = Txn::decode_record(record.transaction) else { break };
            for change in LoggedChange::all(&header, &txn) {
                match (top_key(change.path), change.part) {
                    (Some(key), Txn::Create(create)) if created_mode(create.mode).is_some() => {
                        top_znodes.insert(key, header.time_ms);
                    }
                    (Some(key), Txn::Delete { .. } | Txn::DeleteContainer { .. }) => {
                        _ = top_znodes.remove(&key)
                    }
                    _ => {}
                }
            }
        }
        Some(Self { last: span.last, top_znodes })
    }
}

/// `None` unless `path` is a child of `/` that a client has created.
fn top_key(path: &str) -> Option<u32> {
    let is_top = path::split(path).is_some_and(|(parent, name)| parent == "/" && name != "zookeeper");
    is_top.then(|| crc32fast::hash(path.as_bytes()))
}
