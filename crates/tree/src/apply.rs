//! Applies transactions to the tree (rows T9-T18, T34, T35, S7, P17, P18, P30, W10-W15).
//!
//! Runs on the pipeline core, in zxid order, on every replica, over the same bytes. A transaction's content was decided
//! when it was prepared; here nothing is checked, so that each replica arrives at the same state. Over a snapshot that
//! already holds some of its effects (Apache's snapshots are written while the state moves on) a transaction reverts
//! nothing: T14, P30.

use crate::{
    Tree,
    acl::NodeAcl,
    digest::PlannedCrc,
    draft::PARTS_PREFETCHED,
    owned::Owner,
    path,
    quota::Difference,
    znodes::{Bookmark, Children, Key, NewNode, NodeRef},
};
use bytes::Bytes;
use bytestring::ByteString;
use smallvec::SmallVec;
use std::{borrow::Cow, sync::Arc};
use zkfast_wire::{
    Acl, DecodeError, Decoder, ErrorCode, OpCode, SessionId, Stat, Txn, TxnHeader, Zxid,
    jute::leading_buffer,
    txn::{CreateTxn, CreateTxnMode, SetDataTxn, TxnDigest},
};

/// The result of applying a transaction.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The transaction's header, with its session and time.
    pub header: TxnHeader,
    /// The reply for the requesting client.
    pub answer: Answer,
    /// The changes that may trigger watches, in the order in which they fire (W15, T35).
    pub changes: Changes,
}

/// The reply that a transaction leads to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// A header with this code and no body (C17).
    Error(ErrorCode),
    /// No body: delete.
    Empty,
    /// create (no stat) and the other creations (with one).
    Created {
        /// The final path.
        path: ByteString,
        /// The new node's stat, where the reply has one (OP1, OP2).
        stat: Option<Stat>,
    },
    /// setData, setACL, reconfig.
    Stat(Stat),
    /// One result for each part, whether the multi succeeded or not (T31, T32).
    Multi(Vec<MultiAnswer>),
    /// createSession.
    SessionCreated {
        /// The negotiated timeout in milliseconds.
        timeout_ms: i32,
    },
    /// closeSession: its ephemerals are gone.
    SessionClosed,
}

/// The result of one part of a multi (T32).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MultiAnswer {
    /// The multi failed: this part's code, 0 for those before the failing one, -2 for those after it.
    Error(ErrorCode),
    /// create (type 1, no stat) or another creation (type 15, with stat).
    Created {
        /// The final path.
        path: ByteString,
        /// The new node's stat, if it was not a plain create.
        stat: Option<Stat>,
    },
    /// delete (2).
    Deleted,
    /// setData (5).
    Stat(Stat),
    /// check (13).
    Checked,
}

/// Something that a watch may fire on.
#[derive(Clone, Debug)]
pub struct Change {
    /// The node.
    pub path: ByteString,
    /// The type of change.
    pub kind: ChangeKind,
    /// The ACL for events on the node itself (W10): the created node's ACL, the deleted node's last one, the changed
    /// node's. `None`: everybody.
    pub acl: Option<Arc<[Acl<'static>]>>,
    /// The ACL for the event that the parent's children changed: the parent's ACL. `None`: everybody, or there is no
    /// such event.
    pub parent_acl: Option<Arc<[Acl<'static>]>>,
}

/// The type of change to a node (W11-W13).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChangeKind {
    /// It exists now; the parent's children changed.
    Created,
    /// It is gone; the parent's children changed.
    Deleted,
    /// It has new data.
    DataChanged,
}

/// Why a record was not applied. The state did not change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The bytes are no transaction (P17): nobody may skip one, so the process cannot go on.
    #[error("the transaction cannot be decoded: {0}")]
    Decode(#[from] DecodeError),
    /// A zxid below the last applied one, or one that no leader gives out.
    #[error("transaction {zxid} after {last_applied}")]
    Order {
        /// The transaction's.
        zxid: Zxid,
        /// The last applied.
        last_applied: Zxid,
    },
}

/// Beyond any epoch that an ensemble will see; the numbers above have a meaning of their own in the version store.
pub const ZXID_MAX: Zxid = Zxid(i64::MAX - 16);

/// In a tree of so few znodes, hashing the paths of a multi twice costs more than the cache misses that it saves.
const CACHED_ZNODES_MAX: usize = 1 << 14;

/// The context shared by all changes of one transaction.
#[derive(Clone, Copy)]
pub(crate) struct TxnContext<'a> {
    pub(crate) record: &'a [u8],
    /// The memory that holds the record, if paths are to be shared with it.
    pub(crate) buffer: Option<&'a Bytes>,
    pub(crate) session: SessionId,
    pub(crate) zxid: Zxid,
    pub(crate) time_ms: i64,
}

/// A node that a transaction changes, with what its [plan](crate::plan) knows of it, if there is one.
#[derive(Clone, Copy)]
pub(crate) struct ChangedNode<'a> {
    pub(crate) key: Key<'a>,
    pub(crate) bookmark: Option<Bookmark>,
    pub(crate) crc: Option<PlannedCrc>,
    /// The digest of its path and new data, if a [replay](crate::replay) has computed that.
    pub(crate) content_crc: Option<u32>,
}

impl MultiAnswer {
    /// From the answer that the part would have alone.
    #[inline(always)]
    pub(crate) fn of(answer: Answer, is_check: bool) -> Self {
        match answer {
            Answer::Error(error) => Self::Error(error),
            Answer::Created { path, stat } => Self::Created { path, stat },
            Answer::Stat(stat) => Self::Stat(stat),
            Answer::Empty if is_check => Self::Checked,
            Answer::Empty | Answer::Multi(_) | Answer::SessionCreated { .. } | Answer::SessionClosed => {
                Self::Deleted
            }
        }
    }
}

impl TxnContext<'_> {
    /// A path of the record, without a copy where it lies in the record as it is.
    #[inline(always)]
    fn path(&self, path: &str) -> ByteString {
        if let Some(buffer) = self.buffer { zkfast_mvcc::share_text(buffer, path) } else { path.into() }
    }
}

/// The changes of one transaction, in the order in which watches fire; most change one node.
pub type Changes = SmallVec<Change, 1>;

impl Tree {
    /// Applies one record: a `TxnHeader` and its body, as [`prepare`](Tree::prepare) wrote it here or on another server.
    ///
    /// # Errors
    /// If the bytes are no transaction, or one from before the last applied. The state is unchanged then.
    pub fn apply(&mut self, record: &Bytes) -> Result<Applied, ApplyError> {
        Txn::validate_record(record)?;
        self.apply_within(record, record)
    }

    /// The same for a [validated](Txn::validate_record) record that is a slice of `buffer`. A multi that is not valid may be applied
    /// in part.
    #[inline(always)]
    pub fn apply_within(&mut self, buffer: &Bytes, record: &[u8]) -> Result<Applied, ApplyError> {
        let (mut answer, mut changes) = (Answer::Empty, Changes::new());
        let header = self.apply_into(buffer, record, Some(&mut answer), &mut changes)?;
        Ok(Applied { header, answer, changes })
    }

    /// The same with the outcome written in place, as by [`apply_plan`](Self::apply_plan).
    #[inline(always)]
    pub fn apply_into(
        &mut self,
        buffer: &Bytes,
        record: &[u8],
        answer: Option<&mut Answer>,
        changes: &mut Changes,
    ) -> Result<TxnHeader, ApplyError> {
        let mut decoder = Decoder::new(record);
        let header = TxnHeader::decode(&mut decoder)?;
        let zxid = header.zxid;
        self.check_order(zxid)?;
        let context = TxnContext {
            record,
            buffer: Some(buffer),
            session: header.session,
            zxid,
            time_ms: header.time_ms,
        };
        let decoder = &mut decoder;
        match (header.kind, answer) {
            (OpCode::Multi, answer) => self.apply_multi(context, decoder, changes, answer)?,
            (kind, Some(answer)) => self.apply_body(
                context,
                kind,
                decoder,
                changes,
                #[inline(always)]
                |own| *answer = own,
            )?,
            (kind, None) => self.apply_body(context, kind, decoder, changes, discard)?,
        }
        self.finish(zxid, TxnDigest::leading(decoder.rest()));
        Ok(header)
    }

    #[inline(always)]
    pub(crate) fn check_order(&self, zxid: Zxid) -> Result<(), ApplyError> {
        // Equal is allowed: Apache gives the ErrorTxn of an undecodable request the zxid of its predecessor (C27).
        if zxid < self.last_applied || zxid > ZXID_MAX {
            return Err(ApplyError::Order { zxid, last_applied: self.last_applied });
        }
        Ok(())
    }

    /// All changes of a transaction are made.
    #[inline(always)]
    pub(crate) fn finish(&mut self, zxid: Zxid, digest: Option<TxnDigest>) {
        let is_prepared_here = zxid <= self.last_prepared;
        self.last_applied = zxid;
        self.last_prepared = self.last_prepared.max(zxid);
        self.overlay.applied(zxid);
        self.quotas.applied(zxid);
        self.digests.check(zxid, digest, is_prepared_here, &self.znodes);
        if self.last_prepared == zxid {
            self.digests.forget_prepared();
        }
        self.znodes.finish(zxid);
    }

    #[inline(always)]
    fn target<'p>(&self, path: &'p str) -> ChangedNode<'p> {
        ChangedNode { key: self.znodes.key(path), bookmark: None, crc: None, content_crc: None }
    }

    /// Decodes and applies a body that is not a multi. The most frequent one is not made a `Txn` first, which is large.
    #[inline(always)]
    fn apply_body(
        &mut self,
        context: TxnContext<'_>,
        kind: OpCode,
        decoder: &mut Decoder<'_>,
        changes: &mut Changes,
        answer: impl FnOnce(Answer),
    ) -> Result<(), DecodeError> {
        match kind {
            OpCode::SetData => match self.apply_set_data(context, &SetDataTxn::decode(decoder)?, changes) {
                Ok(stat) => answer(Answer::Stat(stat)),
                Err(error) => answer(Answer::Error(error)),
            },
            _ => answer(self.apply_txn(context, &Txn::decode_body(kind, decoder, false)?, changes)),
        }
        Ok(())
    }

    pub(crate) fn apply_txn(
        &mut self,
        context: TxnContext<'_>,
        txn: &Txn<'_>,
        changes: &mut Changes,
    ) -> Answer {
        match txn {
            Txn::Create(create) => match self.apply_create(context, create, changes) {
                Ok((path, stat)) => Answer::Created { path, stat },
                Err(error) => Answer::Error(error),
            },
            Txn::Delete { path } | Txn::DeleteContainer { path } => {
                self.apply_delete(context, path, changes).map_or_else(Answer::Error, |()| Answer::Empty)
            }
            Txn::SetData(set) | Txn::Reconfig(set) => {
                self.apply_set_data(context, set, changes).map_or_else(Answer::Error, Answer::Stat)
            }
            Txn::SetAcl { path, acl, version } => {
                self.apply_set_acl(context, path, acl, *version).map_or_else(Answer::Error, Answer::Stat)
            }
            // Only a multi may hold one; alone it changes nothing (C25).
            Txn::Check { .. } => Answer::Empty,
            Txn::CreateSession { timeout_ms } => {
                self.sessions.put(context.session, *timeout_ms);
                Answer::SessionCreated { timeout_ms: *timeout_ms }
            }
            Txn::CloseSession { paths } => {
                self.apply_close_session(context, paths.as_deref().unwrap_or_default(), changes);
                Answer::SessionClosed
            }
            Txn::Multi(_) => unreachable!("a multi is decoded part by part"),
            Txn::Error(error) => Answer::Error(*error),
        }
    }

    /// T34: a failed multi holds ordinary parts before its first error part. They must not be applied.
    #[inline(never)]
    fn apply_multi(
        &mut self,
        context: TxnContext<'_>,
        decoder: &mut Decoder<'_>,
        changes: &mut Changes,
        answer: Option<&mut Answer>,
    ) -> Result<(), DecodeError> {
        let count = Txn::part_count(decoder)?;
        let (mut ahead, mut has_failed) = (decoder.clone(), false);
        for _ in 0..count {
            has_failed |= ahead.i32("Txn.type")? == OpCode::Error.to_i32();
            ahead.buffer("Txn.data")?;
        }
        let mut parts = std::mem::replace(decoder, ahead);
        if self.znodes.count() > CACHED_ZNODES_MAX {
            let mut ahead = parts.clone();
            let next_path = |_| leading_buffer(Txn::next_part(&mut ahead).ok()?.1.rest());
            self.znodes.prefetch((0..count.min(PARTS_PREFETCHED)).filter_map(next_path));
        }
        changes.reserve_exact(if has_failed { 0 } else { count });
        let Some(answer) = answer else {
            for _ in 0..if has_failed { 0 } else { count } {
                let (kind, mut body) = Txn::next_part(&mut parts)?;
                self.apply_body(context, kind, &mut body, changes, discard)?;
            }
            return Ok(());
        };
        let mut answers = Vec::with_capacity(count);
        for _ in 0..count {
            let (kind, mut body) = Txn::next_part(&mut parts)?;
            if has_failed && kind != OpCode::Error {
                answers.push(MultiAnswer::Error(ErrorCode::OK));
            } else {
                let is_check = kind == OpCode::Check;
                self.apply_body(
                    context,
                    kind,
                    &mut body,
                    changes,
                    #[inline(always)]
                    |own| answers.push(MultiAnswer::of(own, is_check)),
                )?;
            }
        }
        *answer = Answer::Multi(answers);
        Ok(())
    }

    fn apply_create(
        &mut self,
        context: TxnContext<'_>,
        create: &CreateTxn<'_>,
        changes: &mut Changes,
    ) -> Result<(ByteString, Option<Stat>), ErrorCode> {
        let (stat, acl, parent_acl) = self.create_as_logged(context, create, self.target(&create.path))?;
        let path = context.path(&create.path);
        changes.push(Change { path: path.clone(), kind: ChangeKind::Created, acl, parent_acl });
        Ok((path, stat))
    }

    #[inline(always)]
    pub(crate) fn create_as_logged(
        &mut self,
        context: TxnContext<'_>,
        create: &CreateTxn<'_>,
        target: ChangedNode<'_>,
    ) -> Result<(Option<Stat>, SharedList, SharedList), ErrorCode> {
        let owner = match create.mode {
            CreateTxnMode::Create { ephemeral: true } | CreateTxnMode::Create2 { ephemeral: true } => {
                Owner::decode(context.session.0, self.config.extended_types)
            }
            CreateTxnMode::Create { ephemeral: false } | CreateTxnMode::Create2 { ephemeral: false } => {
                Owner::Nobody
            }
            CreateTxnMode::Container => Owner::Container,
            CreateTxnMode::Ttl { ttl_ms } => {
                Owner::decode(Owner::Ttl(ttl_ms).encode(), self.config.extended_types)
            }
        };
        let acl = self.acls.intern(&create.acl);
        let parent = self.target(path::parent(&create.path).ok_or(ErrorCode::NO_NODE)?);
        let new_node =
            NewNode { czxid: context.zxid, ctime_ms: context.time_ms, owner, acl, data: create.data };
        let has_stat = !matches!(create.mode, CreateTxnMode::Create { .. });
        self.create(target, new_node, &parent, create.parent_cversion, has_stat)
    }

    /// Creates a node; its stat if that is wanted, and the ACLs of node and parent.
    #[inline(always)]
    pub(crate) fn create(
        &mut self,
        target: ChangedNode<'_>,
        new_node: NewNode<'_>,
        parent: &ChangedNode<'_>,
        parent_cversion: i32,
        has_stat: bool,
    ) -> Result<(Option<Stat>, SharedList, SharedList), ErrorCode> {
        let (key, zxid, owner) = (target.key, new_node.czxid, new_node.owner);
        let mut parent_node =
            self.znodes.node_mut_at(parent.key, parent.bookmark).ok_or(ErrorCode::NO_NODE)?;
        if parent_node.other(key).is_some() {
            return Err(self.apply_create_again(zxid, key, parent.key, parent_cversion, new_node.acl));
        }
        let parent_acl = list_to_check(&parent_node.node());
        let now = parent_node.node().children_state();
        let children = raised(now, parent_cversion, zxid).unwrap_or(now);
        self.digests.apply_children(&parent_node.node(), children, parent.crc);
        let bytes = new_node.data.map_or(0, <[u8]>::len);
        let node = parent_node.create_child(key, new_node, children);
        self.digests.apply_data(&node, target.crc, target.content_crc);
        let (stat, acl) = (has_stat.then(|| node.stat()), list_to_check(&node));
        self.owned.insert(owner, key.path);
        self.owned.ttls_created += u64::from(matches!(owner, Owner::Ttl(_)));
        self.data_bytes += (key.path.len() + bytes) as u64;
        self.quota_created(zxid, key.path, bytes);
        Ok((stat, acl, parent_acl))
    }

    /// A replay over a newer snapshot finds the node there: it takes the transaction's list and nothing else, and the
    /// parent's counters are raised (T14). Apache raises them for type 1 alone, which leaves a create2's parent behind.
    #[cold]
    fn apply_create_again(
        &mut self,
        zxid: Zxid,
        key: Key<'_>,
        parent_key: Key<'_>,
        parent_cversion: i32,
        list: NodeAcl,
    ) -> ErrorCode {
        if let Some(mut node) = self.znodes.node_mut(key)
            && !same_list(&node.node(), &list)
        {
            // Neither ACL nor aversion changes what the node counts.
            let aversion = node.node().aversion();
            node.set_acl(zxid, aversion, list);
        }
        if let Some(mut parent) = self.znodes.node_mut(parent_key)
            && let Some(children) = raised(parent.node().children_state(), parent_cversion, zxid)
        {
            self.digests.apply_children(&parent.node(), children, None);
            parent.set_children(zxid, children);
        }
        ErrorCode::NODE_EXISTS
    }

    fn apply_delete(
        &mut self,
        context: TxnContext<'_>,
        path: &str,
        changes: &mut Changes,
    ) -> Result<(), ErrorCode> {
        let parent_path = path::parent(path).ok_or(ErrorCode::NO_NODE)?;
        if path::is_protected(path) {
            return Err(ErrorCode::NO_NODE);
        }
        let (acl, parent_acl) = self.delete(context.zxid, self.target(path), &self.target(parent_path))?;
        changes.push(Change { path: context.path(path), kind: ChangeKind::Deleted, acl, parent_acl });
        Ok(())
    }

    /// Deletes a node; the ACLs of node and parent.
    pub(crate) fn delete(
        &mut self,
        zxid: Zxid,
        mut target: ChangedNode<'_>,
        parent: &ChangedNode<'_>,
    ) -> Result<(SharedList, SharedList), ErrorCode> {
        let Some((node, bookmark)) = self.znodes.node_and_bookmark(target.key, target.bookmark) else {
            // A replay over a newer snapshot: the parent's pzxid still counts (T14, ZOOKEEPER-3145).
            if let Some(mut parent) = self.znodes.node_mut(parent.key) {
                let now = parent.node().children_state();
                if zxid > now.pzxid {
                    let children = Children { pzxid: zxid, ..now };
                    self.digests.apply_children(&parent.node(), children, None);
                    parent.set_children(zxid, children);
                }
            }
            return Err(ErrorCode::NO_NODE);
        };
        target.bookmark = Some(bookmark);
        if node.child_count() > 0 {
            self.delete_descendants(zxid, target.key.path);
        }
        Ok(self.delete_target(zxid, target, parent.crc).expect("looked up above"))
    }

    /// Removes one ephemeral of a session that does not exist (S8), at the last applied transaction; whether it was there.
    pub(crate) fn remove_ephemeral(&mut self, path: &str) -> bool {
        self.delete_node(self.last_applied, path).is_some()
    }

    /// Removes one node without children; the ACLs of node and parent.
    pub(crate) fn delete_node(&mut self, zxid: Zxid, path: &str) -> Option<(SharedList, SharedList)> {
        self.delete_target(zxid, self.target(path), None)
    }

    fn delete_target(
        &mut self,
        zxid: Zxid,
        target: ChangedNode<'_>,
        parent_crc: Option<PlannedCrc>,
    ) -> Option<(SharedList, SharedList)> {
        let path = target.key.path;
        let node = self.znodes.node_mut_at(target.key, target.bookmark)?;
        let (acl, parent_acl, owner, bytes, children) = {
            let node = node.node();
            let parent = node.parent()?;
            let bytes = node.data_bytes();
            let now = parent.children_state();
            // T13, T14.
            let children = Children { pzxid: now.pzxid.max(zxid), ..now };
            self.digests.count_as_ascii(&node, -1);
            self.digests.apply(node.crc(), 0);
            self.digests.apply_children(&parent, children, parent_crc);
            (list_to_check(&node), list_to_check(&parent), node.owner(), bytes, children)
        };
        node.delete(zxid, children);
        self.owned.remove(owner, path);
        self.owned.ttls_deleted += u64::from(matches!(owner, Owner::Ttl(_)));
        self.data_bytes -= (path.len() + bytes) as u64;
        self.quota_deleted(zxid, path, bytes);
        Some((acl, parent_acl))
    }

    /// Only a replay over a newer snapshot meets children here: 1. /a is deleted. 2. /a and /a/b are created. 3. The snapshot
    /// takes them in. 4. The log is replayed from before 1. What comes later in the log creates them again, with the
    /// same stat. (Apache leaves /a/b in its map without being its parent's child.)
    pub(crate) fn delete_descendants(&mut self, zxid: Zxid, path: &str) {
        while let Some(top) = self.znodes.node(self.znodes.key(path)) {
            // The first leaf below, if any.
            let first_children =
                std::iter::successors(top.child_nodes().next(), |node| node.child_nodes().next());
            let Some(leaf) = first_children.last().map(|node| node.path().to_owned()) else { return };
            self.delete_node(zxid, &leaf).expect("just found");
        }
    }

    #[inline(always)]
    fn apply_set_data(
        &mut self,
        context: TxnContext<'_>,
        set: &SetDataTxn<'_>,
        changes: &mut Changes,
    ) -> Result<Stat, ErrorCode> {
        let (stat, acl) = self.set_data(context, self.target(&set.path), set.data, set.version)?;
        let path = context.path(&set.path);
        changes.push(Change { path, kind: ChangeKind::DataChanged, acl, parent_acl: None });
        Ok(stat)
    }

    /// Replaces the data of a node; its new stat, and its ACL.
    #[inline(always)]
    pub(crate) fn set_data(
        &mut self,
        context: TxnContext<'_>,
        target: ChangedNode<'_>,
        data: Option<&[u8]>,
        version: i32,
    ) -> Result<(Stat, SharedList), ErrorCode> {
        let mut node = self.znodes.node_mut_at(target.key, target.bookmark).ok_or(ErrorCode::NO_NODE)?;
        let bytes_before = node.node().data_bytes();
        self.digests.count_as_ascii(&node.node(), -1);
        node.set_data(context.zxid, context.time_ms, version, data);
        let after = node.node();
        let (stat, acl) = (after.stat(), list_to_check(&after));
        self.digests.apply_data(&after, target.crc, target.content_crc);
        let bytes = after.data_bytes();
        self.data_bytes = self.data_bytes - bytes_before as u64 + bytes as u64;
        let difference = Difference { count: 0, bytes: bytes as i64 - bytes_before as i64 };
        self.quota_changed(context.zxid, target.key.path, difference);
        Ok((stat, acl))
    }

    /// T11: nothing but ACL and aversion, and no watch fires (W14).
    fn apply_set_acl(
        &mut self,
        context: TxnContext<'_>,
        path: &str,
        acl: &[Acl<'_>],
        aversion: i32,
    ) -> Result<Stat, ErrorCode> {
        let list = self.acls.intern(acl);
        let key = self.znodes.key(path);
        let mut node = self.znodes.node_mut(key).ok_or(ErrorCode::NO_NODE)?;
        let before = node.node().persisted();
        node.set_acl(context.zxid, aversion, list);
        let after = node.node();
        let crc = self.digests.crc_of_stat(path, after.crc(), &before, &after.persisted());
        self.digests.apply_stat(&after, crc);
        Ok(after.stat())
    }

    /// P18, S7: the listed paths first, then whatever else the session still owns.
    fn apply_close_session(
        &mut self,
        context: TxnContext<'_>,
        paths: &[Cow<'_, str>],
        changes: &mut Changes,
    ) {
        self.reserve_for_close(context.session, changes);
        for path in paths {
            // Missing ones are fine: a replay (P30).
            let _ = self.apply_delete(context, path, changes);
        }
        self.delete_ephemerals(context.session, context.zxid, changes);
        self.sessions.remove(context.session);
    }
}

/// The parent's counters after a creation, if it moves them (T14: only forward). So they end at 2147483647, as in Apache's
/// servers, whose replicas of the tree must be like this one (T7).
fn raised(now: Children, parent_cversion: i32, zxid: Zxid) -> Option<Children> {
    let cversion = match parent_cversion {
        // CreateTxnV0 of 3.3 and before (P17).
        -1 => now.cversion.wrapping_add(1),
        cversion => cversion,
    };
    (cversion > now.cversion).then_some(Children { cversion, pzxid: zxid })
}

/// Drops an answer. A plain `drop` is a call, for which the stat would have to be computed.
#[inline(always)]
pub(crate) fn discard(answer: Answer) {
    if let Answer::Stat(_) = answer {
        std::mem::forget(answer);
    }
}

type SharedList = Option<Arc<[Acl<'static>]>>;

/// The list that W10's filter has to check, unless everybody may read.
#[inline]
fn list_to_check(node: &NodeRef<'_>) -> SharedList {
    node.acl_list().filter(|list| !list.is_public).map(|list| list.entries.clone())
}

fn same_list(node: &NodeRef<'_>, list: &NodeAcl) -> bool {
    node.acl_list().map(|own| &own.entries) == list.as_ref().map(|list| &list.entries)
}
