//! Prevents `backup --force` from replacing a good backup with that of a server that has lost its data.
//!
//! Comparing zxids is not enough: an ensemble that restarts on empty volumes soon has a higher epoch than
//! before, and its clients may recreate their znodes. So the children of `/` are compared as well.

use super::salvage::own_command;
use crate::error::ToolError;
use std::{collections::HashMap, path::Path, rc::Rc};
use zkfast_client::{CreateMode, path};
use zkfast_history::past_node::{NodeFollower, PastNode, PastState};
use zkfast_host::text::shell_word;
use zkfast_storage::backup_file::{BackupItem, BackupReader};
use zkfast_wire::{StatPersisted, Txn, Zxid};

/// Fails if `old` is a backup, and the backup `new` does not continue its history.
pub(super) fn check(old: &Path, new: &Path) -> Result<(), ToolError> {
    // A file from which nothing can be restored is not worth keeping.
    let Some(before) = Outline::of(old) else { return Ok(()) };
    let after = Outline::of(new)
        .ok_or_else(|| ToolError::Failed(format!("{} cannot be read back", new.display())))?;
    let cause = if after.last < before.last {
        format!("ends at {}, and the new backup would end earlier, at {}", before.last, after.last)
    } else if after.has_lost_znodes_of(&before) {
        "has znodes below /, and the new backup would have none of them, or only others of the same names"
            .to_owned()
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

/// The last zxid of a backup, and the children of `/` at that zxid.
struct Outline {
    last: Zxid,
    /// The czxid and ctime of each non-ephemeral child of `/`, by the hash of its path.
    top_znodes: HashMap<u32, (Zxid, i64)>,
    /// The number of children that were ever created below `/`: its stored `cversion`.
    top_creates: i32,
}

impl Outline {
    /// Whether all children of `/` in `earlier` are gone. It is no loss if the same history has deleted and
    /// recreated them, as a restore of a subtree does. The new children then have later zxids, and the
    /// cversion of `/` includes their creates.
    fn has_lost_znodes_of(&self, earlier: &Self) -> bool {
        let is_kept = |(key, creation)| self.top_znodes.get(key) == Some(creation);
        let new_creates = usize::try_from(self.top_creates.wrapping_sub(earlier.top_creates)).unwrap_or(0);
        let are_replaced = (1..=new_creates).contains(&self.top_znodes.len())
            && self.top_znodes.values().all(|(zxid, _)| *zxid > earlier.last);
        !earlier.top_znodes.is_empty() && !earlier.top_znodes.iter().any(is_kept) && !are_replaced
    }

    /// Reads the backup up to its first damage. `None` if no state can be restored from that part.
    fn of(backup: &Path) -> Option<Self> {
        let mut reader = BackupReader::open(backup).ok()?;
        let span = reader.index(|_| {}).spans.pop()?;
        let mut outline = Self { last: span.last, top_znodes: HashMap::new(), top_creates: 0 };
        outline.load(BackupReader::open(backup).ok()?.into_snapshot(&span)).ok()?;
        reader.seek(&span);
        while let Ok(Some(item)) = reader.next_item() {
            let BackupItem::Transaction(record) = item else { continue };
            let Ok((header, txn, _)) = Txn::decode_record(record.transaction) else { break };
            outline.apply(&header, &txn, |_, _, _| {});
        }
        Some(outline)
    }
}

/// Follows `/` and its children. It keeps neither paths nor data, because a tree may be flat.
impl NodeFollower for Outline {
    fn state(&self, path: &str) -> Option<PastState> {
        let stat = match path {
            "/" => Some(StatPersisted { cversion: self.top_creates, ..StatPersisted::default() }),
            _ => (self.top_znodes.get(&top_key(path)?)).map(|&(czxid, ctime_ms)| StatPersisted {
                czxid,
                ctime_ms,
                ..StatPersisted::default()
            }),
        };
        let mode = Some(CreateMode::Persistent);
        Some(stat.map(|stat| Rc::new(PastNode { mode, stat, ..PastNode::default() })))
    }

    fn store(&mut self, path: &str, state: PastState) {
        match (top_key(path), state.filter(|node| node.mode.is_some())) {
            (None, root) => self.top_creates = root.map_or(0, |root| root.stat.cversion),
            (Some(key), Some(node)) => _ = self.top_znodes.insert(key, (node.stat.czxid, node.stat.ctime_ms)),
            (Some(key), None) => _ = self.top_znodes.remove(&key),
        }
    }
}

/// The hash of `path`. `None` unless it is a child of `/` that a client has created.
fn top_key(path: &str) -> Option<u32> {
    let is_top = path::split(path).is_some_and(|(parent, name)| parent == "/" && name != "zookeeper");
    is_top.then(|| crc32fast::hash(path.as_bytes()))
}
