//! Turns a request into a transaction (rows T1, T6-T8, T18, T23, T24, T27-T37, A13-A15, S6, S7).
//!
//! This runs on the pipeline of a leader or a standalone server. The order of the checks decides which error
//! a client gets, so each function follows the order in its row (T28-T30). Each `prepare` function writes
//! exactly one record, and panics unless its zxid is above the last prepared one. A refused request becomes
//! an ErrorTxn with the same zxid (T27).

mod keeper;
mod parts;

use crate::{
    Tree, acl,
    digest::DIGEST_VERSION,
    draft::{self, Draft, Drafter, PARTS_PREFETCHED, PartData, Parts},
    overlay::{Overlay, PendingZnode},
    owned::Owner,
    path,
    quota::UsageChange,
    znodes::{Bookmark, Key, NodeRef},
};
use bytes::{BufMut, Bytes, BytesMut};
use bytestring::ByteString;
use parts::Preparation;
use zkfast_wire::{
    Acl, ErrorCode, Id, OpCode, Perms, Request, SessionId, StatPersisted, TxnHeader, Zxid, jute, not_a_write,
    request::SetAclRequest, txn::TxnDigest,
};

/// A request that is to become a transaction.
#[derive(Clone, Copy, Debug)]
pub struct WriteRequest<'a> {
    /// The requesting session. It is the new id for createSession, and 0 when the server deletes a container
    /// or a TTL node.
    pub session: SessionId,
    /// The request's xid; 0 for the server's own requests.
    pub cxid: i32,
    /// The transaction's zxid, which follows the last prepared one.
    pub zxid: Zxid,
    /// Wall clock, milliseconds since 1970 (T15).
    pub time_ms: i64,
    /// The operation; agrees with `request`.
    pub op: OpCode,
    /// The request.
    pub request: &'a Request<'a>,
    /// The connection's authenticated identities (A1).
    pub identities: &'a [Id<'static>],
}

/// The result of preparing a [`WriteRequest`]. The record is in the caller's buffer either way.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Prepared {
    /// OK, or the code in the ErrorTxn. A failed multi is OK here, and has the codes in its parts (T31, T34).
    pub error: ErrorCode,
}

/// A node as a request finds it: prepared changes override the applied state.
enum FoundNode<'t> {
    Applied(NodeRef<'t>, Bookmark),
    /// Has the applied node too, unless a prepared transaction sets the ACL.
    Pending(&'t PendingZnode, Option<NodeRef<'t>>),
}

impl FoundNode<'_> {
    fn children(&self) -> i32 {
        match self {
            Self::Applied(node, _) => node.num_children(),
            Self::Pending(pending, _) => pending.children,
        }
    }

    #[inline(always)]
    fn acl(&self) -> &[Acl<'static>] {
        match self {
            Self::Applied(node, _) | Self::Pending(PendingZnode { acl: None, .. }, Some(node)) => node.acl(),
            Self::Pending(PendingZnode { acl: Some(Some(list)), .. }, _) => &list.entries,
            Self::Pending(..) => &acl::OPEN_LIST,
        }
    }

    #[inline(always)]
    fn pending(&self) -> PendingZnode {
        match self {
            Self::Applied(node, bookmark) => PendingZnode::of(node, *bookmark),
            Self::Pending(pending, _) => (*pending).clone(),
        }
    }
}

/// The next version, if `expected` is the current one or -1. A version that has wrapped skips -1, which would
/// make a conditional write unconditional (ZOOKEEPER-4743).
fn next_version(current: i32, expected: i32) -> Result<i32, ErrorCode> {
    if expected == -1 || expected == current {
        Ok(if current == -2 { 0 } else { current.wrapping_add(1) })
    } else {
        Err(ErrorCode::BAD_VERSION)
    }
}

fn require(condition: bool, error: ErrorCode) -> Result<(), ErrorCode> {
    if condition { Ok(()) } else { Err(error) }
}

impl Tree {
    /// Turns a request into the record of a transaction, and appends that to `out`.
    pub fn prepare(&mut self, write: &WriteRequest<'_>, out: &mut BytesMut) -> Prepared {
        self.drafter.set_wanted(true);
        self.write_record(&header(write, write.op), write.identities, out, |tree, preparation, out| {
            tree.prepare_request(write, preparation, out)
        })
    }

    /// Prepares a reconfig (Q64). `decided` is the caller's result: the new membership's text, or an error
    /// code. As in Apache, an expired session takes precedence over that error, and a missing permission does
    /// not.
    #[cold]
    pub fn prepare_reconfig(
        &mut self,
        write: &WriteRequest<'_>,
        decided: Result<&str, ErrorCode>,
        out: &mut BytesMut,
    ) -> Prepared {
        self.write_record(&header(write, OpCode::Reconfig), write.identities, out, |tree, _, out| {
            tree.require_session(write.session)?;
            let text = decided?;
            let key = tree.znodes.key(path::CONFIG);
            let node = tree.find(key).ok_or(ErrorCode::NO_NODE)?;
            tree.require_permission(node.acl(), Perms::WRITE, write.identities)?;
            // `/zookeeper/config` is not part of the digest.
            let mut pending = PendingZnode { data_bytes: text.len(), ..node.pending() };
            (pending.stat.version, pending.stat.mzxid, pending.stat.mtime_ms) =
                (-1, write.zxid, write.time_ms);
            tree.overlay.put((key.path.into(), key.hash), write.zxid, pending);
            jute::put_text(out, path::CONFIG);
            jute::put_text(out, text);
            out.put_i32(-1);
            Ok(())
        })
    }

    /// As [`Reader::draft`](crate::Reader::draft), for a write that comes from another server.
    #[inline(always)]
    pub fn draft(&self, op: OpCode, body: &Bytes, identities: &[Id<'static>]) -> Option<Draft> {
        self.drafter.draft(op, body, identities)
    }

    /// Whether the draft was made with this tree's hash seed.
    pub fn accepts(&self, draft: &Draft) -> bool {
        draft.hash_seed == self.config.hash_seed
    }

    /// Like [`prepare`](Self::prepare), for a write that was drafted from this `body` and these `identities`.
    /// `header` has the type of the request. Panics unless the tree [accepts](Self::accepts) the draft.
    #[inline]
    pub fn prepare_draft(
        &mut self,
        header: &TxnHeader,
        draft: Draft,
        body: &[u8],
        identities: &[Id<'static>],
        out: &mut BytesMut,
    ) -> Prepared {
        assert!(self.accepts(&draft), "a draft has the hashes of its own tree");
        self.write_record(header, identities, out, |tree, preparation, out| match draft.parts {
            Parts::One(part, span) => {
                let value = PartData::in_body(body, &part, span);
                tree.prepare_part(preparation, part, value, out)
            }
            Parts::Multi(parts) => {
                tree.znodes.prefetch_hashes(parts.iter().take(PARTS_PREFETCHED).map(|(part, _)| part.hash));
                tree.prepare_multi(
                    preparation,
                    parts.into_iter(),
                    |_, (part, span)| {
                        let value = PartData::in_body(body, &part, span);
                        (part, value)
                    },
                    out,
                );
                Ok(())
            }
        })
    }

    /// Writes the header, the body and the digest, or else an ErrorTxn.
    #[inline]
    fn write_record(
        &mut self,
        header: &TxnHeader,
        identities: &[Id<'static>],
        out: &mut BytesMut,
        write_body: impl FnOnce(&mut Self, &mut Preparation<'_>, &mut BytesMut) -> Result<(), ErrorCode>,
    ) -> Prepared {
        assert!(header.zxid > self.last_prepared, "each transaction has a zxid of its own");
        self.last_prepared = header.zxid;
        let start = out.len();
        out.extend_from_slice(&header.to_bytes());
        let preparation =
            &mut Preparation { header, identities, record_start: start, granted: None, has_session: false };
        match write_body(self, preparation, out) {
            Ok(()) => {
                if self.digests.is_enabled {
                    let digest = self.digests.prepared.cast_signed();
                    out.extend_from_slice(&TxnDigest { version: DIGEST_VERSION, digest }.to_bytes());
                }
                Prepared { error: ErrorCode::OK }
            }
            Err(error) => {
                out.truncate(start);
                write_error(header, error, out);
                Prepared { error }
            }
        }
    }

    /// Writes the ErrorTxn of a request that could not be decoded (C27), or that the pipeline refuses.
    pub fn prepare_error(
        &mut self,
        session: SessionId,
        cxid: i32,
        zxid: Zxid,
        time_ms: i64,
        error: ErrorCode,
        out: &mut impl BufMut,
    ) -> Prepared {
        assert!(zxid > self.last_prepared, "each transaction has a zxid of its own");
        self.last_prepared = zxid;
        write_error(&TxnHeader { session, cxid, zxid, time_ms, kind: OpCode::Error }, error, out);
        Prepared { error }
    }

    /// Runs `prepare`, which prepares one write of znodes. If that write is valid and changes a znode, undoes
    /// it, replaces its record by an ErrorTxn with `error`, and returns true.
    #[cold]
    pub fn refuse_if_valid(
        &mut self,
        header: &TxnHeader,
        error: ErrorCode,
        out: &mut BytesMut,
        prepare: impl FnOnce(&mut Self, &mut BytesMut),
    ) -> bool {
        let (start, digest) = (out.len(), self.digests.prepared);
        prepare(self, out);
        let is_valid = self.overlay.ends_with(header.zxid);
        if is_valid {
            self.roll_back(header.zxid, digest);
            out.truncate(start);
            write_error(header, error, out);
        }
        is_valid
    }

    /// Undoes the newest prepared transaction, before which the digest was `digest`.
    fn roll_back(&mut self, zxid: Zxid, digest: u64) {
        self.overlay.roll_back(zxid);
        self.digests.prepared = digest;
        self.quotas.roll_back(zxid);
        self.ephemeral_changes.roll_back(zxid);
    }

    /// Discards the transactions that are prepared but not applied, because the leader's epoch has ended.
    pub fn discard_pending(&mut self) {
        self.overlay = Overlay::default();
        self.drafter.set_wanted(false);
        self.digests.forget_prepared();
        self.quotas.clear_prepared();
        self.ephemeral_changes.forget_through(self.last_prepared);
        self.last_prepared = self.last_applied;
    }

    /// Looks up a node in the state after the prepared transactions.
    #[inline(always)]
    fn find(&self, key: Key<'_>) -> Option<FoundNode<'_>> {
        let Self { znodes, overlay, .. } = self;
        match overlay.get(key) {
            None => znodes.node_and_bookmark(key, None).map(|(node, mark)| FoundNode::Applied(node, mark)),
            Some(pending) if !pending.exists => None,
            Some(pending) if pending.acl.is_some() => Some(FoundNode::Pending(pending, None)),
            Some(pending) => Some(FoundNode::Pending(pending, Some(znodes.node_at(key, pending.bookmark)?))),
        }
    }

    /// Writes the body for a request that has no draft.
    fn prepare_request(
        &mut self,
        write: &WriteRequest<'_>,
        preparation: &mut Preparation<'_>,
        out: &mut BytesMut,
    ) -> Result<(), ErrorCode> {
        match write.request {
            request @ (Request::Create(..) | Request::Delete(_) | Request::SetData(_)) => {
                let part = self.drafter.part(request.op(), request, write.identities, None);
                self.prepare_part(preparation, part, PartData::of(request), out)
            }
            Request::Multi(parts) => {
                let is_decodable = parts.iter().all(|part| draft::op_in_multi(part).is_some());
                require(is_decodable, ErrorCode::MARSHALLING_ERROR)?;
                let draft = |drafter: &Drafter, part| {
                    let op = draft::op_in_multi(part).expect("checked above");
                    (drafter.part(op, part, write.identities, None), PartData::of(part))
                };
                self.prepare_multi(preparation, parts.iter(), draft, out);
                Ok(())
            }
            Request::SetAcl(set) => self.prepare_set_acl(write, set, out),
            Request::DeleteContainer(path) => self.prepare_delete_container(write, path, out),
            Request::CreateSession(timeout_ms) => {
                self.overlay.put_session(write.session, write.zxid, true);
                out.put_i32(*timeout_ms);
                Ok(())
            }
            Request::CloseSession => {
                self.prepare_close_session(write, out);
                Ok(())
            }
            // A member with `reconfigEnabled` calls `prepare_reconfig`; a standalone server has no members (OP19).
            Request::Reconfig(_) if !self.config.reconfig_enabled => Err(ErrorCode::RECONFIG_DISABLED),
            Request::Reconfig(_) => Err(ErrorCode::UNIMPLEMENTED),
            // A check outside a multi is refused (C25): ZOOKEEPER-2623.
            Request::Check(_) | not_a_write!() => Err(ErrorCode::UNIMPLEMENTED),
        }
    }

    /// T23: validates the server's own request to delete a container or TTL node. It needs no session or
    /// permission.
    fn prepare_delete_container(
        &mut self,
        write: &WriteRequest<'_>,
        path: &[u8],
        out: &mut BytesMut,
    ) -> Result<(), ErrorCode> {
        let path = std::str::from_utf8(path).map_err(|_| ErrorCode::BAD_ARGUMENTS)?;
        let parent_path = path::parent(path).ok_or(ErrorCode::BAD_ARGUMENTS)?;
        require(!path::is_protected(path), ErrorCode::BAD_ARGUMENTS)?;
        let key = self.znodes.key(path);
        let node = self.find(key).ok_or(ErrorCode::NO_NODE)?;
        require(node.children() == 0, ErrorCode::NOT_EMPTY)?;
        require(!matches!(node.pending().owner, Owner::Session(_)), ErrorCode::BAD_VERSION)?;
        let mut node = node.pending();
        self.put_parent_of_deleted(write.zxid, parent_path, 1)?;
        self.track_delete(write.zxid, path, &mut node);
        self.overlay.put((path.into(), key.hash), write.zxid, node);
        jute::put_text(out, path);
        Ok(())
    }

    /// Records that a transaction without a plan deletes `count` children of a node.
    fn put_parent_of_deleted(&mut self, zxid: Zxid, path: &str, count: i32) -> Result<(), ErrorCode> {
        let key = self.znodes.key(path);
        let mut parent = self.find(key).ok_or(ErrorCode::NO_NODE)?.pending();
        self.track_deleted_children(zxid, path, &mut parent, count);
        self.overlay.put((path.into(), key.hash), zxid, parent);
        Ok(())
    }

    /// Prepares the deletion of `count` children in their parent and the digest.
    #[inline(always)]
    fn track_deleted_children(&mut self, zxid: Zxid, path: &str, parent: &mut PendingZnode, count: i32) {
        let before = parent.stat;
        parent.children -= count;
        parent.stat.pzxid = zxid;
        self.track_stat_change(path, &before, parent);
    }

    /// Prepares a deletion in the node, the digest and the quota.
    #[inline(always)]
    fn track_delete(&mut self, zxid: Zxid, path: &str, node: &mut PendingZnode) {
        self.digests.replace_prepared_crc(node.crc, 0);
        self.prepare_quota(zxid, path, UsageChange { count: -1, bytes: -(node.data_bytes as i64) });
        (node.exists, node.acl) = (false, None);
    }

    /// Brings the digest up to date with a change of a node's stat.
    #[inline(always)]
    fn track_stat_change(&mut self, path: &str, before: &StatPersisted, node: &mut PendingZnode) {
        let crc = self.digests.crc_of_stat(path, node.crc, before, &node.stat);
        self.digests.replace_prepared_crc(node.crc, crc);
        node.crc = crc;
    }

    /// Follows the checks of row T30.
    fn prepare_set_acl(
        &mut self,
        write: &WriteRequest<'_>,
        set: &SetAclRequest<'_>,
        out: &mut BytesMut,
    ) -> Result<(), ErrorCode> {
        self.require_session(write.session)?;
        require(path::is_valid(&set.path), ErrorCode::BAD_ARGUMENTS)?;
        let fixed = self.drafter.fix_up(set.acl.as_deref(), write.identities)?;
        let key = self.znodes.key(&set.path);
        let node = self.find(key).ok_or(ErrorCode::NO_NODE)?;
        self.require_permission(node.acl(), Perms::ADMIN, write.identities)?;
        let mut pending = node.pending();
        let before = pending.stat;
        let aversion = next_version(before.aversion, set.version)?;
        pending.stat.aversion = aversion;
        pending.acl = Some(self.acls.intern(&fixed));
        self.track_stat_change(key.path, &before, &mut pending);
        self.overlay.put((key.path.into(), key.hash), write.zxid, pending);
        jute::put_text(out, &set.path);
        Acl::encode_list(&fixed, out);
        out.put_i32(aversion);
        Ok(())
    }

    /// S7: the leader lists the ephemerals to delete, including those of prepared transactions.
    fn prepare_close_session(&mut self, write: &WriteRequest<'_>, out: &mut BytesMut) {
        let WriteRequest { session, zxid, .. } = *write;
        let applied = self.owned.ephemerals(session).map(ByteString::from);
        let mut paths: Vec<_> = applied.chain(self.overlay.ephemerals_created_by(session).cloned()).collect();
        paths.sort_unstable();
        paths.dedup();
        let count_at = out.len();
        out.put_i32(0);
        let (mut bytes, mut listed) = (0, 0_i32);
        // Consecutive siblings change their parent once.
        let mut paths = paths.into_iter().peekable();
        while let Some(first) = paths.peek() {
            let parent = path::parent(first).unwrap_or(path::ROOT).to_owned();
            let mut deleted = 0;
            while let Some(path) = paths.next_if(|path| path::parent(path).unwrap_or(path::ROOT) == parent) {
                let key = self.znodes.key(&path);
                let (hash, node) = (key.hash, self.find(key).map(|node| node.pending()));
                let Some(mut node) = node.filter(|node| node.owner == Owner::Session(session)) else {
                    continue;
                };
                // J6: paths that would make the record too long are left out. Each server deletes the
                // session's other ephemerals after the listed ones (P18).
                bytes += path.len() + 4;
                if bytes <= self.config.list_bytes_max() {
                    jute::put_text(out, &path);
                    listed += 1;
                }
                self.track_delete(zxid, &path, &mut node);
                self.overlay.put((path, hash), zxid, node);
                deleted += 1;
            }
            if deleted > 0 {
                // A close cannot be refused.
                _ = self.put_parent_of_deleted(zxid, &parent, deleted);
            }
        }
        out[count_at..count_at + 4].copy_from_slice(&listed.to_be_bytes());
        self.overlay.put_session(session, zxid, false);
    }

    /// S6, E21: a session that is gone or about to be closed may not write.
    #[inline(always)]
    fn require_session(&self, session: SessionId) -> Result<(), ErrorCode> {
        let known = self.overlay.is_session_alive(session);
        let alive = known.unwrap_or_else(|| self.config.local_sessions || self.sessions.contains(session));
        require(alive, ErrorCode::SESSION_EXPIRED)
    }

    /// State owned by a session requires a global session (`SessionTracker.checkGlobalSession`, S15).
    fn require_global_session(&self, session: SessionId) -> Result<(), ErrorCode> {
        let alive = self.overlay.is_session_alive(session).unwrap_or_else(|| self.sessions.contains(session));
        require(alive, ErrorCode::SESSION_EXPIRED)
    }

    #[inline(always)]
    fn require_permission(
        &self,
        list: &[Acl<'_>],
        perms: Perms,
        identities: &[Id<'_>],
    ) -> Result<(), ErrorCode> {
        let may = self.config.skip_acl
            || acl::allowed(list, perms, identities)
            || acl::allowed_any_sasl(self.config.acl_rules.sasl_anybody.as_deref(), list, perms, identities);
        require(may, ErrorCode::NO_AUTH)
    }

    fn is_too_long(&self, bytes: usize) -> bool {
        self.config.record_bytes_max > 0 && bytes > self.config.record_bytes_max
    }
}

fn header(write: &WriteRequest<'_>, kind: OpCode) -> TxnHeader {
    TxnHeader { session: write.session, cxid: write.cxid, zxid: write.zxid, time_ms: write.time_ms, kind }
}

fn write_error(header: &TxnHeader, error: ErrorCode, out: &mut impl BufMut) {
    TxnHeader { kind: OpCode::Error, ..*header }.encode(out);
    out.put_i32(error.0);
}
