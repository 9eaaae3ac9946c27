//! Applies transactions to the tree (rows T9-T18, T34, T35, S7, P17, P18, P30, W10-W15).
//!
//! Every replica applies the same bytes in zxid order, on its pipeline. A transaction was validated when it
//! was prepared, so nothing is checked here, and every replica reaches the same state. Apache's snapshots are
//! *fuzzy*: they may already contain effects of the transactions that are replayed over them. Such a replay
//! must revert nothing (T14, P30).

use crate::{
    Tree,
    acl::NodeAcl,
    digest::PlannedCrc,
    draft::PARTS_PREFETCHED,
    owned::Owner,
    path,
    quota::UsageChange,
    znodes::{Bookmark, ChildCounters, Key, NewNode, NodeRef},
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
    /// The multi failed. The code is that of the failing part, 0 for earlier parts, and -2 for later ones.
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

/// A change of one znode, which may fire watches.
#[derive(Clone, Debug)]
pub struct Change {
    /// The node.
    pub path: ByteString,
    /// The type of change.
    pub kind: ChangeKind,
    /// The ACL that a watcher of the node itself must pass (W10). For a deletion, it is the node's last ACL.
    /// `None` if everybody may read.
    pub acl: Option<Arc<[Acl<'static>]>>,
    /// The ACL that a watcher of the parent's children must pass. `None` if everybody may read, or if the
    /// children did not change.
    pub parent_acl: Option<Arc<[Acl<'static>]>>,
}

/// The type of change to a node (W11-W13).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChangeKind {
    /// It exists now; the parent's children changed.
    Created,
    /// It was deleted; the parent's children changed.
    Deleted,
    /// It has new data.
    DataChanged,
}

/// Why a record was not applied. The state did not change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The bytes are not a transaction (P17). No transaction may be skipped, so the process must stop.
    #[error("the transaction cannot be decoded: {0}")]
    Decode(#[from] DecodeError),
    /// The zxid is below the last applied one, or above [`ZXID_MAX`].
    #[error("transaction {zxid} after {last_applied}")]
    Order {
        /// The zxid of the refused transaction.
        zxid: Zxid,
        /// The zxid of the last applied transaction.
        last_applied: Zxid,
    },
}

/// The highest valid zxid, beyond any real epoch. The version store uses higher numbers as markers.
pub const ZXID_MAX: Zxid = Zxid(i64::MAX - 16);

/// Up to this many znodes, a multi is not prefetched: hashing its paths twice would cost more than the cache
/// misses.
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

/// A node that a transaction changes. `bookmark` and `crc` come from its [plan](crate::plan), if it has one.
#[derive(Clone, Copy)]
pub(crate) struct ChangedNode<'a> {
    pub(crate) key: Key<'a>,
    pub(crate) bookmark: Option<Bookmark>,
    pub(crate) crc: Option<PlannedCrc>,
    /// The CRC of its path and new data, if a [replay](crate::replay) has computed that.
    pub(crate) content_crc: Option<u32>,
}

impl MultiAnswer {
    /// Converts the answer that the part would have outside a multi.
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

impl<'a> TxnContext<'a> {
    #[inline(always)]
    pub(crate) fn new(header: &TxnHeader, record: &'a [u8], buffer: Option<&'a Bytes>) -> Self {
        Self { record, buffer, session: header.session, zxid: header.zxid, time_ms: header.time_ms }
    }

    /// An owned form of a path from the record. It shares `buffer` if possible, and is copied otherwise.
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

    /// Like [`apply`](Self::apply), for a [validated](Txn::validate_record) record that is a slice of
    /// `buffer`. An invalid multi may be applied in part.
    #[inline(always)]
    pub fn apply_within(&mut self, buffer: &Bytes, record: &[u8]) -> Result<Applied, ApplyError> {
        let (mut answer, mut changes) = (Answer::Empty, Changes::new());
        let header = self.apply_into(buffer, record, Some(&mut answer), &mut changes)?;
        Ok(Applied { header, answer, changes })
    }

    /// Like [`apply_within`](Self::apply_within), but writes the large results in place to avoid a copy.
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
        let context = TxnContext::new(&header, record, Some(buffer));
        let decoder = &mut decoder;
        match (header.kind, answer) {
            (OpCode::Multi, answer) => self.apply_multi(context, decoder, changes, answer)?,
            (kind, Some(answer)) => self.apply_body(
                context,
                kind,
                decoder,
                changes,
                #[inline(always)]
                |result| *answer = result,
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

    /// Completes a transaction after its changes are made: compares the digest, and publishes the new state.
    #[inline(always)]
    pub(crate) fn finish(&mut self, zxid: Zxid, digest: Option<TxnDigest>) {
        let is_prepared_here = zxid <= self.last_prepared;
        self.last_applied = zxid;
        self.last_prepared = self.last_prepared.max(zxid);
        self.overlay.remove_applied(zxid);
        self.quotas.remove_applied(zxid);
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

    /// Decodes and applies a body that is not a multi. The frequent setData avoids building a `Txn`, which is
    /// large.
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
            Txn::Create(create) => self.apply_create(context, create, changes).unwrap_or_else(Answer::Error),
            Txn::Delete { path } | Txn::DeleteContainer { path } => {
                self.apply_delete(context, path, changes).map_or_else(Answer::Error, |()| Answer::Empty)
            }
            Txn::SetData(set) | Txn::Reconfig(set) => {
                self.apply_set_data(context, set, changes).map_or_else(Answer::Error, Answer::Stat)
            }
            Txn::SetAcl { path, acl, version } => {
                self.apply_set_acl(context, path, acl, *version).map_or_else(Answer::Error, Answer::Stat)
            }
            // A check is valid only in a multi, and never changes anything (C25).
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
                    |result| answers.push(MultiAnswer::of(result, is_check)),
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
    ) -> Result<Answer, ErrorCode> {
        let (stat, acl, parent_acl) = self.create_as_logged(context, create, self.target(&create.path))?;
        let path = context.path(&create.path);
        changes.push(Change { path: path.clone(), kind: ChangeKind::Created, acl, parent_acl });
        Ok(Answer::Created { path, stat })
    }

    #[inline(always)]
    pub(crate) fn create_as_logged(
        &mut self,
        context: TxnContext<'_>,
        create: &CreateTxn<'_>,
        target: ChangedNode<'_>,
    ) -> Result<(Option<Stat>, EventAcl, EventAcl), ErrorCode> {
        // Decoding the stored form gives the owner that the node also has after loading a snapshot.
        let owner = match create.mode {
            CreateTxnMode::Create { ephemeral: true } | CreateTxnMode::Create2 { ephemeral: true } => {
                Owner::decode(context.session.0, self.config.extended_types)
            }
            CreateTxnMode::Create { .. } | CreateTxnMode::Create2 { .. } => Owner::Nobody,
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

    /// Creates a node. Returns its stat if `has_stat`, and the ACLs of the node and its parent.
    #[inline(always)]
    pub(crate) fn create(
        &mut self,
        target: ChangedNode<'_>,
        new_node: NewNode<'_>,
        parent: &ChangedNode<'_>,
        parent_cversion: i32,
        has_stat: bool,
    ) -> Result<(Option<Stat>, EventAcl, EventAcl), ErrorCode> {
        let (key, zxid, owner) = (target.key, new_node.czxid, new_node.owner);
        let mut parent_node =
            self.znodes.node_mut_at(parent.key, parent.bookmark).ok_or(ErrorCode::NO_NODE)?;
        if parent_node.find_node(key).is_some() {
            return Err(self.apply_create_again(zxid, key, parent.key, parent_cversion, new_node.acl));
        }
        let parent_acl = event_acl(&parent_node.node());
        let current = parent_node.node().child_counters();
        let counters = raised_counters(current, parent_cversion, zxid).unwrap_or(current);
        self.digests.apply_counters(&parent_node.node(), counters, parent.crc);
        let bytes = new_node.data.map_or(0, <[u8]>::len);
        let node = parent_node.create_child(key, new_node, counters);
        self.digests.apply_data(&node, target.crc, target.content_crc);
        let (stat, acl) = (has_stat.then(|| node.stat()), event_acl(&node));
        self.owned.insert(owner, key.path);
        self.owned.ttls_created += u64::from(matches!(owner, Owner::Ttl(_)));
        self.data_bytes += (key.path.len() + bytes) as u64;
        self.quota_created(zxid, key.path, bytes);
        Ok((stat, acl, parent_acl))
    }

    /// Handles a create whose node exists, which happens in a replay over a fuzzy snapshot. The node gets
    /// only the transaction's ACL, and the parent's counters are raised (T14). Apache raises them only for a
    /// plain create (type 1), so the parent of a create2 keeps its old counters there.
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
            && !has_acl(&node.node(), &list)
        {
            // The aversion is kept, and the ACL is not hashed, so the digest does not change.
            let aversion = node.node().aversion();
            node.set_acl(zxid, aversion, list);
        }
        if let Some(mut parent) = self.znodes.node_mut(parent_key)
            && let Some(counters) = raised_counters(parent.node().child_counters(), parent_cversion, zxid)
        {
            self.digests.apply_counters(&parent.node(), counters, None);
            parent.set_counters(zxid, counters);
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

    /// Deletes a node. Returns the ACLs of the node and its parent.
    pub(crate) fn delete(
        &mut self,
        zxid: Zxid,
        mut target: ChangedNode<'_>,
        parent: &ChangedNode<'_>,
    ) -> Result<(EventAcl, EventAcl), ErrorCode> {
        let Some((node, bookmark)) = self.znodes.node_and_bookmark(target.key, target.bookmark) else {
            // In a replay over a fuzzy snapshot, the parent's pzxid must still advance (T14, ZOOKEEPER-3145).
            if let Some(mut parent) = self.znodes.node_mut(parent.key) {
                let current = parent.node().child_counters();
                if zxid > current.pzxid {
                    let counters = ChildCounters { pzxid: zxid, ..current };
                    self.digests.apply_counters(&parent.node(), counters, None);
                    parent.set_counters(zxid, counters);
                }
            }
            return Err(ErrorCode::NO_NODE);
        };
        target.bookmark = Some(bookmark);
        if node.num_children() > 0 {
            self.delete_descendants(zxid, target.key.path);
        }
        Ok(self.delete_target(zxid, target, parent.crc).expect("looked up above"))
    }

    /// Deletes a node without children, if it exists. Returns the ACLs of the node and its parent.
    pub(crate) fn delete_node(&mut self, zxid: Zxid, path: &str) -> Option<(EventAcl, EventAcl)> {
        self.delete_target(zxid, self.target(path), None)
    }

    fn delete_target(
        &mut self,
        zxid: Zxid,
        target: ChangedNode<'_>,
        parent_crc: Option<PlannedCrc>,
    ) -> Option<(EventAcl, EventAcl)> {
        let path = target.key.path;
        let node = self.znodes.node_mut_at(target.key, target.bookmark)?;
        let (acl, parent_acl, owner, bytes, counters) = {
            let node = node.node();
            let parent = node.parent()?;
            let bytes = node.data_bytes();
            let current = parent.child_counters();
            // A deletion changes only the parent's pzxid, and never lowers it (T13, T14).
            let counters = ChildCounters { pzxid: current.pzxid.max(zxid), ..current };
            self.digests.update_ascii_offset(&node, -1);
            self.digests.replace_applied_crc(node.crc(), 0);
            // The counters stay the same if this transaction has already deleted a sibling.
            if counters != current {
                self.digests.apply_counters(&parent, counters, parent_crc);
            }
            (event_acl(&node), event_acl(&parent), node.owner(), bytes, counters)
        };
        node.delete(zxid, counters);
        self.owned.remove(owner, path);
        self.owned.ttls_deleted += u64::from(matches!(owner, Owner::Ttl(_)));
        self.data_bytes -= (path.len() + bytes) as u64;
        self.quota_deleted(zxid, path, bytes);
        Some((acl, parent_acl))
    }

    /// Deletes all nodes below `path`. A deleted node has children only in a replay over a fuzzy snapshot:
    /// (1) /a is deleted, (2) /a and /a/b are created, (3) the snapshot includes them, and (4) the log is
    /// replayed from before (1). Later records create them again, with the same stat. Apache leaves /a/b in
    /// its map, but not among its parent's children.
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

    /// Replaces the data of a node. Returns its new stat and its ACL.
    #[inline(always)]
    pub(crate) fn set_data(
        &mut self,
        context: TxnContext<'_>,
        target: ChangedNode<'_>,
        data: Option<&[u8]>,
        version: i32,
    ) -> Result<(Stat, EventAcl), ErrorCode> {
        let mut node = self.znodes.node_mut_at(target.key, target.bookmark).ok_or(ErrorCode::NO_NODE)?;
        let bytes_before = node.node().data_bytes();
        self.digests.update_ascii_offset(&node.node(), -1);
        node.set_data(context.zxid, context.time_ms, version, data);
        let after = node.node();
        let (stat, acl) = (after.stat(), event_acl(&after));
        self.digests.apply_data(&after, target.crc, target.content_crc);
        let bytes = after.data_bytes();
        self.data_bytes = self.data_bytes - bytes_before as u64 + bytes as u64;
        let difference = UsageChange { count: 0, bytes: bytes as i64 - bytes_before as i64 };
        self.quota_changed(context.zxid, target.key.path, difference);
        Ok((stat, acl))
    }

    /// T11: changes only the ACL and the aversion. No watch fires (W14).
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

    /// P18, S7: deletes the listed paths first, and then the session's other ephemerals.
    fn apply_close_session(
        &mut self,
        context: TxnContext<'_>,
        paths: &[Cow<'_, str>],
        changes: &mut Changes,
    ) {
        // Reserved once, because growing by doubling would copy the entries.
        let count = self.owned.count_of(context.session);
        changes.reserve_exact(count);
        self.znodes.reserve_retired(count);
        // Taking the whole set is cheaper than removing each path from it.
        let mut unlisted = self.owned.take(context.session).peekable();
        for path in paths {
            // Apache lists the paths in any order. Those that stay in `unlisted` are then found missing.
            unlisted.next_if(|owned| **owned == **path);
            // In a replay, the node may be missing (P30).
            let _ = self.apply_delete(context, path, changes);
        }
        self.delete_ephemerals(unlisted, context.zxid, changes);
        self.sessions.remove(context.session);
    }
}

/// The parent's counters after a create, or `None` if they stay. They only advance (T14), so the cversion
/// stops at 2147483647. It does in Apache too, whose replicas must equal this tree (T7).
fn raised_counters(current: ChildCounters, parent_cversion: i32, zxid: Zxid) -> Option<ChildCounters> {
    let cversion = match parent_cversion {
        // CreateTxnV0 of 3.3 and before (P17).
        -1 => current.cversion.wrapping_add(1),
        cversion => cversion,
    };
    (cversion > current.cversion).then_some(ChildCounters { cversion, pzxid: zxid })
}

/// Drops an answer. A plain `drop` is a call, for which the stat would have to be computed.
#[inline(always)]
pub(crate) fn discard(answer: Answer) {
    if let Answer::Stat(_) = answer {
        std::mem::forget(answer);
    }
}

/// The ACL that a watcher must pass to get an event (W10). `None` if everybody may read.
type EventAcl = Option<Arc<[Acl<'static>]>>;

#[inline]
fn event_acl(node: &NodeRef<'_>) -> EventAcl {
    node.acl_list().filter(|list| !list.is_public).map(|list| list.entries.clone())
}

fn has_acl(node: &NodeRef<'_>, list: &NodeAcl) -> bool {
    node.acl_list().map(|own| &own.entries) == list.as_ref().map(|list| &list.entries)
}
