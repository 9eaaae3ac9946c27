//! Checks whether one tree can be a later state of another. A member checks this before a leader's snapshot
//! replaces its own tree.
//!
//! Every znode records which transaction created it and last changed it, and every parent counts its children's creations. So a
//! later state must show each earlier write, or account for its absence by a later deletion or a later write. A
//! [`Contradiction`] is certain. Its absence is no proof: another history may have deleted or overwritten the same znodes.
//!
//! Only *lasting* znodes are compared. Ephemerals and the subtree `/zookeeper` are not lasting, because an
//! operator would not want them back.

use crate::{NodeRef, Tree, owned::Owner, path, znodes::subtree};
use std::borrow::Cow;
use zkfast_wire::{StatPersisted, Zxid};

/// A write that a supposedly later state neither shows nor accounts for. Each holds the path of a znode.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Contradiction {
    /// The later state lacks the znode, and its parent has not seen enough deletions.
    #[error("it lacks {0:?}, and does not show its deletion")]
    Missing(String),
    /// The later state has an older or another version of the znode.
    #[error("it has an older or different version of {0:?}")]
    Different(String),
    /// The later state has an old znode that the earlier one had deleted, or never had.
    #[error("it has {0:?}, which was deleted or never existed here")]
    Unknown(String),
}

impl Tree {
    /// Whether clients have stored anything that outlives their sessions.
    pub fn holds_data(&self) -> bool {
        let root = self.root();
        let has_quotas = self.node(path::QUOTA).is_some_and(|quotas| quotas.num_children() > 0);
        root.version() != 0 || root.aversion() != 0 || has_quotas || root.lasting_children().next().is_some()
    }

    /// The first write in this tree, up to the zxid `through`, that `later` contradicts.
    ///
    /// Takes one look-up for each znode of either tree. `later` may be a fuzzy snapshot, partly ahead of its zxid.
    pub fn contradiction_in(&self, later: &Self, through: Zxid) -> Option<Contradiction> {
        contradiction(self, later, through)
    }

    /// Whether `later` shows the newest create or set that this tree shows, by its zxid and timestamp. A history that has
    /// that transaction has all before it.
    pub fn newest_write_is_in(&self, later: &Self) -> bool {
        shows_newest_write(self, later)
    }

    /// Whether a znode records a transaction after `after` and before `before`.
    pub fn shows_write_between(&self, after: Zxid, before: Zxid) -> bool {
        shows_write_between(self, after, before)
    }

    /// The first create or set that a znode records after the zxid `after`, and after every write with a time
    /// up to `time_ms`. So a write does not count only because its leader's clock was ahead.
    pub fn first_write_after(&self, after: Zxid, time_ms: i64) -> Option<Zxid> {
        let writes = || {
            let lasting = subtree(Some(self.root())).filter(|node| is_lasting(node.path(), node.owner()));
            let stats = lasting.map(|node| node.persisted());
            stats.flat_map(|stat| [(stat.czxid, stat.ctime_ms), (stat.mzxid, stat.mtime_ms)])
        };
        let earlier = writes().filter(|(_, written_ms)| *written_ms <= time_ms);
        let last_earlier = earlier.map(|(zxid, _)| zxid).fold(after, Zxid::max);
        writes().map(|(zxid, _)| zxid).filter(|zxid| *zxid > last_earlier).min()
    }

    fn root(&self) -> NodeRef<'_> {
        self.node(path::ROOT).expect("there is always a root")
    }
}

/// The later side of a comparison: a tree, or a snapshot that is not loaded.
pub(crate) trait LaterState: Copy {
    type Node: LaterNode;
    fn find(self, path: &str) -> Option<Self::Node>;
    fn zxid(self) -> Zxid;
}

/// The fields of a znode that a comparison needs.
pub(crate) trait LaterNode: Copy {
    fn full_path(&self) -> Cow<'_, str>;
    fn stored_stat(self) -> StatPersisted;
    fn count_children(self) -> usize;
    fn lasting_children(self) -> impl Iterator<Item = Self>;
}

impl<'a> LaterState for &'a Tree {
    type Node = NodeRef<'a>;

    fn find(self, path: &str) -> Option<Self::Node> {
        self.node(path)
    }

    fn zxid(self) -> Zxid {
        self.last_applied()
    }
}

impl LaterNode for NodeRef<'_> {
    fn full_path(&self) -> Cow<'_, str> {
        self.path().into()
    }

    fn stored_stat(self) -> StatPersisted {
        self.persisted()
    }

    fn count_children(self) -> usize {
        self.num_children() as usize
    }

    fn lasting_children(self) -> impl Iterator<Item = Self> {
        self.child_nodes().filter(|child| is_lasting(child.path(), child.owner()))
    }
}

pub(crate) fn contradiction(own: &Tree, later: impl LaterState, through: Zxid) -> Option<Contradiction> {
    let comparison = Comparison { own, later, through };
    let later_root = later.find(path::ROOT).expect("there is always a root");
    let mut parents = vec![(own.root(), later_root)];
    let mut outcome = comparison.check_version(own.root(), later_root);
    while outcome.is_ok()
        && let Some((own, theirs)) = parents.pop()
    {
        outcome = comparison.check_children(own, theirs, &mut parents);
    }
    outcome.err()
}

pub(crate) fn shows_newest_write(own: &Tree, later: impl LaterState) -> bool {
    let root = own.root();
    let lasting = subtree(Some(root)).filter(|node| is_lasting(node.path(), node.owner()));
    let own = lasting.max_by_key(|node| node.persisted().mzxid).unwrap_or(root);
    later.find(own.path()).is_some_and(|theirs| {
        let (own, theirs) = (own.persisted(), theirs.stored_stat());
        let is_same_node = (own.czxid, own.ctime_ms) == (theirs.czxid, theirs.ctime_ms);
        is_same_node
            && (own.mzxid == own.czxid || (own.mzxid, own.mtime_ms) == (theirs.mzxid, theirs.mtime_ms))
    })
}

pub(crate) fn shows_write_between(state: impl LaterState, after: Zxid, before: Zxid) -> bool {
    let is_between = |stat: StatPersisted| {
        [stat.czxid, stat.mzxid, stat.pzxid].iter().any(|zxid| after < *zxid && *zxid < before)
    };
    let mut nodes = Vec::from_iter(state.find(path::ROOT));
    while let Some(node) = nodes.pop() {
        if is_between(node.stored_stat()) {
            return true;
        }
        nodes.extend(
            node.lasting_children()
                .filter(|child| child.count_children() > 0 || is_between(child.stored_stat())),
        );
    }
    false
}

struct Comparison<'a, L> {
    own: &'a Tree,
    later: L,
    through: Zxid,
}

impl<'a, L: LaterState> Comparison<'a, L> {
    /// Compares two states of the same znode.
    fn check_version(&self, own: NodeRef<'_>, theirs: L::Node) -> Result<(), Contradiction> {
        let (before, after) = (own.persisted(), theirs.stored_stat());
        // Data that was set up to `through` must be unchanged, or replaced by a higher version.
        let is_data_lost = match (before.mzxid <= self.through, after.mzxid <= self.through) {
            (false, _) => false,
            (true, true) => (before.mzxid, before.mtime_ms) != (after.mzxid, after.mtime_ms),
            // A negative version has wrapped.
            (true, false) => (0..=before.version).contains(&after.version),
        };
        // A znode does not record which transaction set its ACL.
        let is_acl_lost =
            self.own.last_applied() <= self.through && (0..before.aversion).contains(&after.aversion);
        if is_data_lost || is_acl_lost {
            Err(Contradiction::Different(own.path().to_owned()))
        } else {
            Ok(())
        }
    }

    /// Compares the children of two states of the same znode, and adds those with children of their own to `parents`.
    fn check_children(
        &self,
        own: NodeRef<'a>,
        theirs: L::Node,
        parents: &mut Vec<(NodeRef<'a>, L::Node)>,
    ) -> Result<(), Contradiction> {
        let is_old = |stat: StatPersisted| stat.czxid <= self.through;
        let creation = |stat: StatPersisted| (stat.czxid, stat.ctime_ms);
        let (mut missing_count, mut missing_child) = (0, None);
        for child in own.lasting_children().filter(|child| is_old(child.persisted())) {
            match self.later.find(child.path()) {
                Some(same) if creation(same.stored_stat()) == creation(child.persisted()) => {
                    self.check_version(child, same)?;
                    if child.num_children() > 0 || same.count_children() > 0 {
                        parents.push((child, same));
                    }
                }
                Some(other) if is_old(other.stored_stat()) => {
                    return Err(Contradiction::Different(child.path().to_owned()));
                }
                // The znode was replaced while a fuzzy snapshot was written, after its parent's counters.
                Some(other) if other.stored_stat().czxid > self.later.zxid() => {}
                Some(_) | None => (missing_count, missing_child) = (missing_count + 1, Some(child)),
            }
        }
        // A newer list of children shows transactions that may never have been committed.
        let is_child_list_old = own.persisted().pzxid <= self.through;
        // The root starts with a child that no transaction created.
        let deleted_before = if is_child_list_old { deletions(own) } else { Some(-i64::from(own.is_root())) };
        // Each missing child needs a deletion that the later parent has counted and the earlier one has not.
        if let (Some(child), Some(before), Some(after)) = (missing_child, deleted_before, deletions(theirs))
            && after - before < missing_count
        {
            return Err(Contradiction::Missing(child.path().to_owned()));
        }
        let is_unknown =
            |child: &L::Node| is_old(child.stored_stat()) && self.own.node(&child.full_path()).is_none();
        match is_child_list_old.then(|| theirs.lasting_children().find(is_unknown)).flatten() {
            Some(child) => Err(Contradiction::Unknown(child.full_path().into_owned())),
            None => Ok(()),
        }
    }
}

/// How many children of this znode were deleted; `None` once its counter of creations has overflowed.
fn deletions(parent: impl LaterNode) -> Option<i64> {
    let created = parent.stored_stat().cversion;
    (0..i32::MAX).contains(&created).then(|| i64::from(created) - parent.count_children() as i64)
}

pub(crate) fn is_lasting(znode: &str, owner: Owner) -> bool {
    let below_zookeeper = znode.strip_prefix(path::ZOOKEEPER);
    let is_system = below_zookeeper.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    !is_system && !matches!(owner, Owner::Session(_))
}

#[cfg(test)]
mod tests {
    use super::{Contradiction::*, *};
    use crate::{TreeConfig, WriteRequest};
    use bytes::BytesMut;
    use proptest::prelude::*;
    use zkfast_wire::{
        Acl, OpCode, Request, SessionId,
        request::{CreateRequest, PathVersion, SetDataRequest},
    };

    /// Applies writes to a new tree, one transaction each: `+path` creates, `-path` deletes, `=path` sets,
    /// and anything else is a refused write. After `|` the timestamps differ, as in a diverged history.
    fn tree(writes: &str) -> Tree {
        let mut tree = Tree::new(TreeConfig { local_sessions: true, ..TreeConfig::default() });
        for (part, time_ms) in writes.split('|').zip(1..) {
            for write in part.split_whitespace() {
                let path = write[1..].into();
                let request = match &write[..1] {
                    "+" => {
                        let acl = Some(vec![Acl::OPEN]);
                        let create = CreateRequest { path, data: None, acl, flags: 0, ttl_ms: None };
                        Request::Create(OpCode::Create, create)
                    }
                    "=" => Request::SetData(SetDataRequest { path, data: None, version: -1 }),
                    _ => Request::Delete(PathVersion { path, version: -1 }),
                };
                let (zxid, op) = (Zxid(tree.last_applied().0 + 1), request.op());
                let write_request = WriteRequest {
                    session: SessionId(1),
                    cxid: 1,
                    zxid,
                    time_ms,
                    op,
                    request: &request,
                    identities: &[],
                };
                let mut record = BytesMut::new();
                tree.prepare(&write_request, &mut record);
                tree.apply(&record.into()).expect("what was prepared");
            }
        }
        tree
    }

    /// Danger: a snapshot of another history replaces the last copy of acknowledged writes.
    #[test]
    fn a_write_that_is_neither_shown_nor_accounted_for_is_found() {
        for (own, later, expected) in [
            ("+/a +/a/new", "+/a | . . +/a/other", Some(Missing("/a/new".into()))),
            ("+/a +/a/new", "+/a | . . +/a/new", Some(Missing("/a/new".into()))),
            ("+/a +/a/x -/a/x +/a/new", "+/a +/a/x -/a/x | . .", Some(Missing("/a/new".into()))),
            ("+/a", "| +/a", Some(Different("/a".into()))),
            ("+/a =/a", "+/a | . .", Some(Different("/a".into()))),
            ("+/a =/a =/a", "+/a | . . =/a", Some(Different("/a".into()))),
            ("=/", "| . .", Some(Different("/".into()))),
            ("+/a +/a/x -/a/x", "+/a +/a/x | . .", Some(Unknown("/a/x".into()))),
            // These could be continuations of the own history.
            ("+/a +/a/new", "+/a | . +/a/x -/a/x", None),
            ("+/a =/a", "+/a | . =/a =/a", None),
        ] {
            let own_tree = tree(own);
            assert_eq!(
                own_tree.contradiction_in(&tree(later), own_tree.last_applied()),
                expected,
                "{own} / {later}"
            );
        }
    }

    #[test]
    fn the_newest_write_proves_a_history() {
        for (own, later, expected) in [
            ("+/a +/b", "+/a +/b | =/b -/a", true),
            ("+/a +/b =/a", "+/a +/b =/a | =/b", true),
            ("", "+/a", true),
            ("+/a +/b", "+/a | +/b", false),
            ("+/a =/a", "+/a | =/a", false),
            ("+/a =/a", "+/a =/a | =/a", false),
        ] {
            assert_eq!(tree(own).newest_write_is_in(&tree(later)), expected, "{own} / {later}");
        }
    }

    #[test]
    fn session_state_does_not_count_as_data() {
        for (writes, expected) in
            [("", false), ("+/a -/a .", false), ("+/a", true), ("=/", true), ("+/zookeepers", true)]
        {
            assert_eq!(tree(writes).holds_data(), expected, "{writes}");
        }
    }

    fn writes() -> impl Strategy<Value = Vec<String>> {
        let kinds = prop::sample::select(&["+", "+", "-", "="][..]);
        let paths = prop::sample::select(&["/", "/a", "/b", "/a/a", "/a/b", "/a/a/a"][..]);
        prop::collection::vec((kinds, paths).prop_map(|(kind, path)| format!("{kind}{path}")), 0..25)
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 2000,
            rng_seed: prop::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        /// Danger: a member refuses its own ensemble's snapshot, because of its own uncommitted writes.
        #[test]
        fn a_true_continuation_is_never_contradicted(committed in writes(), stray in writes(), later in writes()) {
            let (through, committed) = (Zxid(committed.len() as i64), committed.join(" "));
            let own = tree(&format!("{committed} {}", stray.join(" ")));
            let later = tree(&format!("{committed} | {}", later.join(" ")));
            prop_assert_eq!(own.contradiction_in(&later, through), None);
        }

        /// Danger: a member that is short of memory accepts a snapshot that it would refuse otherwise, or the other way round.
        #[test]
        fn a_snapshot_that_is_not_loaded_is_judged_the_same(shared in writes(), own in writes(), other in writes()) {
            let own = tree(&format!("{} {}", shared.join(" "), own.join(" ")));
            let mut later = tree(&format!("{} | {}", shared.join(" "), other.join(" ")));
            let (mut writer, mut bytes) = (later.snapshot(), Vec::new());
            while writer.next_chunk(&mut bytes) {}
            let index = crate::SnapshotIndex::new(&bytes, later.last_applied(), &own).expect("a good snapshot");
            let through = own.last_applied();
            prop_assert_eq!(index.contradiction_of(&own, through).is_some(), own.contradiction_in(&later, through).is_some());
            prop_assert_eq!(index.shows_newest_write_of(&own), own.newest_write_is_in(&later));
        }
    }
}
