//! Follows selected znodes from a snapshot through the logs, without building a tree. `history --diff`,
//! `undo`, the console's history and `backup --force` all use it. The caller opens the files.

use super::logged_change::{LoggedChange, persistent_mode};
use std::{collections::HashMap, io::Read, rc::Rc, sync::Arc};
use zkfast_client::{CreateMode, path};
use zkfast_storage::{
    snapshot::InvalidSnapshot,
    snapshot_scan::{self, SnapshotEntry, SnapshotFacts, StoredNode},
};
use zkfast_tree::owned::Owner;
use zkfast_wire::{Acl, StatPersisted, Txn, TxnHeader};

/// A znode at one point of the history. Of `stat`, only the versions, `czxid`, `ctime_ms` and `mzxid` are
/// maintained. The default stands for a znode of which nothing is known: no real ACL is empty.
#[derive(Clone, Default)]
pub struct PastNode {
    pub data: Option<Rc<[u8]>>,
    pub acl: Arc<[Acl<'static>]>,
    /// `None` for an ephemeral node.
    pub mode: Option<CreateMode>,
    pub stat: StatPersisted,
}

/// `None` while the znode does not exist.
pub type PastState = Option<Rc<PastNode>>;

/// The mode with which a znode of this `ephemeralOwner` is created again. `None` for an ephemeral node.
pub fn restorable_mode(owner: Owner) -> Option<CreateMode> {
    match owner {
        Owner::Nobody => Some(CreateMode::Persistent),
        Owner::Container => Some(CreateMode::Container),
        Owner::Ttl(ttl_ms) => Some(CreateMode::Ttl(ttl_ms)),
        Owner::Session(_) => None,
    }
}

impl PastNode {
    pub(crate) fn stored(StoredNode { data, acl, stat, .. }: StoredNode<'_>) -> Self {
        let mode = restorable_mode(Owner::decode(stat.ephemeral_owner, true));
        Self { data: data.map(Rc::from), acl, mode, stat }
    }

    /// The znode after `change`. `None` after a delete, and after a write to a znode that does not exist.
    pub(crate) fn after(change: &LoggedChange<'_>, old: Option<&Self>) -> Option<Self> {
        let owned = |acl: &[Acl<'_>]| acl.iter().cloned().map(Acl::into_owned).collect();
        let TxnHeader { zxid: mzxid, time_ms: ctime_ms, .. } = *change.header;
        Some(match change.part {
            Txn::Create(create) => Self {
                data: create.data.map(Rc::from),
                acl: owned(&create.acl),
                mode: persistent_mode(create.mode),
                stat: StatPersisted { czxid: mzxid, mzxid, ctime_ms, ..StatPersisted::default() },
            },
            Txn::SetData(set) | Txn::Reconfig(set) => {
                let stat = StatPersisted { mzxid, version: set.version, ..old?.stat };
                Self { data: set.data.map(Rc::from), stat, ..old?.clone() }
            }
            Txn::SetAcl { acl, version, .. } => {
                let stat = StatPersisted { aversion: *version, ..old?.stat };
                Self { acl: owned(acl), stat, ..old?.clone() }
            }
            _ => return None,
        })
    }
}

/// Selects the znodes to follow, and keeps their states.
pub trait NodeFollower {
    /// The current state of the znode at `path`. `None` if it is not followed.
    fn state(&self, path: &str) -> Option<PastState>;

    /// Replaces the state of a followed znode.
    fn store(&mut self, path: &str, state: PastState);

    /// Stores the followed znodes that the plain bytes of a snapshot have.
    fn load(&mut self, plain: impl Read) -> Result<SnapshotFacts, InvalidSnapshot> {
        snapshot_scan::scan(plain, |entry| {
            if let SnapshotEntry::Node(node) = entry
                && self.state(node.path).is_some()
            {
                self.store(node.path, Some(Rc::new(PastNode::stored(node))));
            }
            Ok(())
        })
    }

    /// Applies a transaction. `visit` receives each change of a followed znode, with its old and new state.
    fn apply(
        &mut self,
        header: &TxnHeader,
        txn: &Txn<'_>,
        mut visit: impl FnMut(&mut Self, &LoggedChange<'_>, [&PastState; 2]),
    ) {
        for change in LoggedChange::all(header, txn) {
            if let Txn::Create(create) = change.part
                && let Some((parent, _)) = path::split(change.path)
                && let Some(Some(mut node)) = self.state(parent)
            {
                Rc::make_mut(&mut node).stat.cversion = node.stat.cversion.max(create.parent_cversion);
                self.store(parent, Some(node));
            }
            if let Some(old) = self.state(change.path) {
                let new = PastNode::after(&change, old.as_deref()).map(Rc::new);
                visit(self, &change, [&old, &new]);
                self.store(change.path, new);
            }
        }
    }
}

/// The followed znodes by path, each with its current state and the caller's notes.
pub type FollowedNodes<T> = HashMap<String, (PastState, T)>;

impl<T> NodeFollower for FollowedNodes<T> {
    fn state(&self, path: &str) -> Option<PastState> {
        self.get(path).map(|(state, _)| state.clone())
    }

    fn store(&mut self, path: &str, state: PastState) {
        if let Some(entry) = self.get_mut(path) {
            entry.0 = state;
        }
    }
}
