//! Replays the history of selected znodes without building a tree, for `history --diff` and `undo`. It reads
//! one snapshot, and then the logs after it.

use super::{
    log,
    output::Printer,
    place::{self, ToolInput},
};
use crate::error::ToolError;
use std::{collections::HashMap, io::Read, path::Path, rc::Rc, sync::Arc};
use zkfast_client::{CreateMode, path};
use zkfast_host::history::logged_change::{LoggedChange, persistent_mode};
use zkfast_storage::{
    backup_file::BackupReader,
    misnamed::FileKind,
    snapshot::InvalidSnapshot,
    snapshot_scan::{self, SnapshotEntry, StoredNode},
};
use zkfast_tree::owned::Owner;
use zkfast_wire::{Acl, StatPersisted, Txn, Zxid};

/// A znode at one point of the history. Of `stat`, only the versions, `czxid` and `mzxid` are maintained.
#[derive(Clone)]
pub(crate) struct PastNode {
    pub(crate) data: Option<Rc<[u8]>>,
    pub(crate) acl: Arc<[Acl<'static>]>,
    /// `None` for an ephemeral node.
    pub(crate) mode: Option<CreateMode>,
    pub(crate) stat: StatPersisted,
}

/// `None` while the znode does not exist.
pub(crate) type PastState = Option<Rc<PastNode>>;

/// The followed znodes by path, each with its current state and the caller's notes.
pub(crate) type FollowedNodes<T> = HashMap<String, (PastState, T)>;

/// The mode with which a znode of this `ephemeralOwner` is created again. `None` for an ephemeral node.
pub(crate) fn restorable_mode(owner: Owner) -> Option<CreateMode> {
    match owner {
        Owner::Nobody => Some(CreateMode::Persistent),
        Owner::Container => Some(CreateMode::Container),
        Owner::Ttl(ttl_ms) => Some(CreateMode::Ttl(ttl_ms)),
        Owner::Session(_) => None,
    }
}

/// The state of a znode after `change`.
fn state_after(change: &LoggedChange<'_>, old: Option<&PastNode>) -> PastState {
    let owned = |acl: &[Acl<'_>]| acl.iter().cloned().map(Acl::into_owned).collect();
    let mzxid = change.header.zxid;
    Some(Rc::new(match change.part {
        Txn::Create(create) => PastNode {
            data: create.data.map(Rc::from),
            acl: owned(&create.acl),
            mode: persistent_mode(create.mode),
            stat: StatPersisted { czxid: mzxid, mzxid, ..StatPersisted::default() },
        },
        Txn::SetData(set) | Txn::Reconfig(set) => {
            let stat = StatPersisted { mzxid, version: set.version, ..old?.stat };
            PastNode { data: set.data.map(Rc::from), stat, ..old?.clone() }
        }
        Txn::SetAcl { acl, version, .. } => {
            let stat = StatPersisted { aversion: *version, ..old?.stat };
            PastNode { acl: owned(acl), stat, ..old?.clone() }
        }
        _ => return None,
    }))
}

/// A part of a server's history that has no gap. A member begins a new part when it receives a leader's
/// snapshot, and sets the files of the previous part aside.
pub(super) struct HistoryPart<'a> {
    pub(super) source: &'a Path,
    pub(super) input: ToolInput,
    /// The zxid of its oldest snapshot.
    pub(super) oldest: Option<Zxid>,
}

impl<'a> HistoryPart<'a> {
    /// The parts that have logs, oldest first.
    pub(super) fn all(source: &'a Path, input: ToolInput) -> Result<Vec<Self>, ToolError> {
        let ToolInput::Directories(dirs) = input else {
            let oldest = matches!(input, ToolInput::File(FileKind::Backup)).then_some(Zxid::ZERO);
            return Ok(vec![Self { source, input, oldest }]);
        };
        let mut parts = Vec::new();
        for part in dirs.superseded().into_iter().map(|(_, folders)| folders).chain([dirs]) {
            if part.logs.exists() && !place::snapshots_and_logs(&part)?.1.is_empty() {
                let oldest = place::snapshots_and_logs(&part)?.0.first().map(|oldest| oldest.zxid);
                parts.push(Self { source, input: ToolInput::Directories(part), oldest });
            }
        }
        Ok(parts)
    }

    /// Sets `nodes` to their states in the newest snapshot that has no part of transaction `first` or a later
    /// one. Returns the zxid of that snapshot.
    pub(super) fn load<T>(
        &self,
        nodes: &mut FollowedNodes<T>,
        first: Zxid,
        printer: &Printer,
    ) -> Result<Zxid, ToolError> {
        let mut scan = |plain: &mut dyn Read| {
            nodes.values_mut().for_each(|(state, _)| *state = None);
            snapshot_scan::scan::<InvalidSnapshot>(plain, |entry| {
                if let SnapshotEntry::Node(StoredNode { path, data, acl, stat }) = entry
                    && let Some((state, _)) = nodes.get_mut(path)
                {
                    let mode = restorable_mode(Owner::decode(stat.ephemeral_owner, true));
                    *state = Some(Rc::new(PastNode { data: data.map(Rc::from), acl, mode, stat }));
                }
                Ok(())
            })
        };
        if let ToolInput::Directories(dirs) = &self.input {
            for file in place::snapshots_and_logs(dirs)?.0.iter().rev().filter(|file| file.zxid < first) {
                printer.stage("reading a snapshot", Some(place::total_bytes([file])));
                let plain = printer.open_snapshot(&file.path).map_err(InvalidSnapshot::Io);
                match plain.and_then(|mut plain| scan(&mut plain)) {
                    Ok(facts) if facts.newest < first => return Ok(file.zxid),
                    Ok(_) => {}
                    Err(reason) => {
                        printer.note(format_args!("warning: skipping {}: {reason}", file.path.display()))
                    }
                }
            }
        } else {
            let mut reader = BackupReader::open(self.source)?;
            printer.stage("reading a snapshot", None);
            if let Some(span) = reader.index(|_| {}).spans.iter().rfind(|span| span.base.exact_from < first) {
                scan(&mut reader.into_snapshot(span)).map_err(ToolError::at(self.source))?;
                return Ok(span.base.zxid);
            }
        }
        Err(ToolError::Failed(format!(
            "{} has no usable snapshot from before {first}",
            self.source.display()
        )))
    }

    /// Applies the transactions after `base` to `nodes`, and visits each change with the old and the new state. Returns the last zxid.
    pub(super) fn follow<T>(
        &self,
        nodes: &mut FollowedNodes<T>,
        base: Zxid,
        printer: &mut Printer,
        mut visit: impl FnMut(&LoggedChange<'_>, [&PastState; 2], &mut T),
    ) -> Result<Zxid, ToolError> {
        let span = log::read(&self.input, self.source, Some(base), printer, |_, (header, txn, _)| {
            for change in LoggedChange::all(&header, &txn) {
                if let Txn::Create(create) = change.part
                    && let Some((Some(parent), _)) =
                        path::split(change.path).and_then(|(parent, _)| nodes.get_mut(parent))
                {
                    Rc::make_mut(parent).stat.cversion = parent.stat.cversion.max(create.parent_cversion);
                }
                if let Some((state, notes)) = nodes.get_mut(change.path) {
                    let new = state_after(&change, state.as_deref());
                    visit(&change, [state, &new], notes);
                    *state = new;
                }
            }
            Ok(())
        })?;
        Ok(span.map_or(base, |span| span.last.0))
    }
}
