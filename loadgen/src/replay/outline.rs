//! An outline of the source's tree: its paths, value sizes and versions, as the transactions change them. It
//! stores no values and no ACLs, so a replay cannot leak them to the target server.
//!
//! Apache's snapshots are fuzzy: they may already have the effects of later transactions. Applying those
//! transactions again repairs the outline:
//! 1. When a znode is created or deleted, it has no children. So any that the outline has are from later, and
//!    are dropped: their own transactions follow.
//! 2. A change to a missing znode, or below one, is ignored: the znode's deletion follows.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use zkfast_storage::snapshot_scan::{SnapshotEntry, StoredNode};
use zkfast_tree::owned::Owner;
use zkfast_wire::{
    SessionId, Txn,
    txn::{CreateTxnMode, SetDataTxn},
};

/// The effect of a request on its znode.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Effect {
    Create { bytes: usize, is_ephemeral: bool },
    Set { bytes: usize },
    SetAcl,
    Delete { owner: Option<SessionId> },
    Check,
}

/// A request, or a part of a multi.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Edit {
    /// As in the source, except that the root is empty.
    pub(super) path: String,
    pub(super) effect: Effect,
}

#[derive(Clone, Copy, Default, Debug)]
pub(super) struct OutlineNode {
    pub(super) bytes: usize,
    /// The znode's version in the source.
    pub(super) version: i32,
    /// The source's version when the replay created its copy of the znode, which began at version 0.
    pub(super) first_version: i32,
    pub(super) children: usize,
    pub(super) owner: Option<SessionId>,
}

#[derive(Debug)]
pub(super) struct Outline {
    /// A parent sorts before its children.
    pub(super) nodes: BTreeMap<String, OutlineNode>,
    pub(super) open_sessions: BTreeSet<SessionId>,
    ephemerals: HashMap<SessionId, BTreeSet<String>>,
}

/// `None` for the root.
pub(super) fn parent(path: &str) -> Option<&str> {
    path.rsplit_once('/').map(|(parent, _)| parent)
}

fn key(path: &str) -> &str {
    if path == "/" { "" } else { path }
}

/// Quotas and the list of members belong to the server.
fn is_reserved(path: &str) -> bool {
    path.strip_prefix("/zookeeper").is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl Outline {
    pub(super) fn new() -> Self {
        let nodes = BTreeMap::from([(String::new(), OutlineNode::default())]);
        Self { nodes, open_sessions: BTreeSet::new(), ephemerals: HashMap::new() }
    }

    pub(super) fn load(&mut self, entry: SnapshotEntry<'_>) {
        match entry {
            SnapshotEntry::Session { session, .. } => drop(self.open_sessions.insert(session)),
            SnapshotEntry::Node(StoredNode { path, data, stat, .. }) => {
                // The id of a session of server 255 has the same high byte as the owner of a TTL znode.
                let has_ttls = !self.open_sessions.contains(&SessionId(stat.ephemeral_owner));
                let owner = match Owner::decode(stat.ephemeral_owner, has_ttls) {
                    Owner::Session(session) => Some(session),
                    Owner::Nobody | Owner::Container | Owner::Ttl(_) => None,
                };
                let (bytes, version) = (data.map_or(0, <[u8]>::len), stat.version);
                let node = OutlineNode { bytes, version, owner, ..OutlineNode::default() };
                match key(path) {
                    "" => drop(self.nodes.insert(String::new(), node)),
                    path => drop(self.insert(path, node)),
                }
            }
        }
    }

    /// Applies a transaction on one znode. Returns the request that has the same result, if the outline has
    /// the znode.
    pub(super) fn apply(&mut self, session: SessionId, txn: &Txn<'_>) -> Option<Edit> {
        let (path, effect) = match txn {
            Txn::Create(create) => {
                // Containers and TTL znodes become persistent: the log has their deletions, and the target's
                // own would come at other times.
                let is_ephemeral = matches!(
                    create.mode,
                    CreateTxnMode::Create { ephemeral: true } | CreateTxnMode::Create2 { ephemeral: true }
                );
                let (bytes, owner) = (create.data.map_or(0, <[u8]>::len), is_ephemeral.then_some(session));
                self.insert(&create.path, OutlineNode { bytes, owner, ..OutlineNode::default() })?;
                (&create.path, Effect::Create { bytes, is_ephemeral })
            }
            Txn::Delete { path } | Txn::DeleteContainer { path } => {
                (path, Effect::Delete { owner: self.remove(path)?.owner })
            }
            Txn::SetData(SetDataTxn { path, data, version }) => {
                let node = self.nodes.get_mut(key(path))?;
                (node.bytes, node.version) = (data.map_or(0, <[u8]>::len), *version);
                (path, Effect::Set { bytes: node.bytes })
            }
            Txn::SetAcl { path, .. } => (path, self.nodes.get(key(path)).map(|_| Effect::SetAcl)?),
            Txn::Check { path, .. } => (path, self.nodes.get(key(path)).map(|_| Effect::Check)?),
            Txn::Reconfig(_)
            | Txn::CreateSession { .. }
            | Txn::CloseSession { .. }
            | Txn::Multi(_)
            | Txn::Error(_) => return None,
        };
        Some(Edit { path: key(path).to_owned(), effect })
    }

    /// Ends a session, and returns the deletions of its ephemerals.
    pub(super) fn close(&mut self, session: SessionId) -> Vec<Edit> {
        self.open_sessions.remove(&session);
        let paths = self.ephemerals.remove(&session).unwrap_or_default();
        paths
            .into_iter()
            .filter_map(|path| {
                self.remove(&path).map(|node| Edit { path, effect: Effect::Delete { owner: node.owner } })
            })
            .collect()
    }

    fn insert(&mut self, path: &str, node: OutlineNode) -> Option<()> {
        let parent = parent(path).filter(|_| !is_reserved(path))?;
        self.remove(path);
        self.nodes.get_mut(parent)?.children += 1;
        if let Some(owner) = node.owner {
            self.ephemerals.entry(owner).or_default().insert(path.to_owned());
        }
        self.nodes.insert(path.to_owned(), node);
        Some(())
    }

    fn remove(&mut self, path: &str) -> Option<OutlineNode> {
        let parent = parent(path)?;
        let node = self.nodes.remove(path)?;
        self.nodes.get_mut(parent)?.children -= 1;
        self.disown(path, node);
        if node.children > 0 {
            // This range has all descendants, because '0' follows '/' in ASCII.
            let below = format!("{path}/")..format!("{path}0");
            for (path, node) in self.nodes.extract_if(below, |_, _| true).collect::<Vec<_>>() {
                self.disown(&path, node);
            }
        }
        Some(node)
    }

    fn disown(&mut self, path: &str, node: OutlineNode) {
        if let Some(paths) = node.owner.and_then(|owner| self.ephemerals.get_mut(&owner)) {
            paths.remove(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_wire::txn::CreateTxn;

    /// `+/a` creates, `*/a` creates an ephemeral, `-/a` deletes, `=/a` sets, and `!` closes the session.
    fn run(outline: &mut Outline, story: &str) {
        for word in story.split_whitespace() {
            let (sign, path) = word.split_at(1);
            let (path, mode) = (path.into(), CreateTxnMode::Create { ephemeral: sign == "*" });
            let txn = match sign {
                "!" => {
                    outline.close(SessionId(1));
                    continue;
                }
                "-" => Txn::Delete { path },
                "=" => Txn::SetData(SetDataTxn { path, data: Some(b"abc"), version: 1 }),
                _ => Txn::Create(CreateTxn { path, data: None, acl: Vec::new(), parent_cversion: 0, mode }),
            };
            outline.apply(SessionId(1), &txn);
        }
    }

    /// Danger: a replay from a fuzzy snapshot begins with a tree that never existed.
    #[test]
    fn transactions_repair_a_snapshot_from_any_later_moment() {
        let before = "+/a +/a-b +/a/old +/gone";
        let story = "=/gone +/gone/x -/gone/x -/gone -/a/old -/a +/a +/a/b */a/b/e =/a ! +/a/b/e =/a/b/e */f";
        let words: Vec<&str> = story.split(' ').collect();
        let after = |seen: usize| {
            let mut outline = Outline::new();
            run(&mut outline, &format!("{before} {} {story}", words[..seen].join(" ")));
            format!("{outline:?}")
        };
        for seen in 1..=words.len() {
            assert_eq!(after(seen), after(0), "the snapshot has {seen} later transactions");
        }
    }
}
