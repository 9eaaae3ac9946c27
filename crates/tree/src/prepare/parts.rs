//! Prepares create, delete, setData and check, alone or as *parts* of a multi. Each function validates a
//! [draft](crate::draft), writes its body into the record, and adds its [plan](crate::plan) to the overlay.

use super::{FoundNode, next_version, require};
use crate::{
    Tree, acl,
    draft::{Create, Drafter, ModeKind, NeededSession, Parent, Part, PartData, PartKind, Span},
    overlay::{Entry, PendingZnode, PlannedAction},
    owned::Owner,
    path,
    quota::{self, UsageChange},
    sequence_limit::has_number_left,
    znodes::Key,
};
use bytes::{BufMut, BytesMut};
use bytestring::ByteString;
use std::collections::BTreeSet;
use zkfast_wire::{
    Acl, ErrorCode, Id, OpCode, Perms, StatPersisted, TxnHeader, jute, restoring::ZnodeIncarnation,
};

/// The permissions that long ACLs, identified by their addresses, have already granted to this request.
pub(super) type GrantedPerms = BTreeSet<(usize, Perms)>;

/// The state shared by all parts of one request.
pub(super) struct Preparation<'a> {
    pub(super) header: &'a TxnHeader,
    pub(super) identities: &'a [Id<'static>],
    pub(super) record_start: usize,
    /// Set only for a multi, whose parts may all check the same ACL.
    pub(super) granted: Option<&'a mut GrantedPerms>,
    /// Whether an earlier part has found that the session may write.
    pub(super) has_session: bool,
}

impl Preparation<'_> {
    /// Writes a znode's path and data. Returns where the data lies in the record.
    #[inline(always)]
    fn put_path_and_data(&self, path: &str, value: PartData<'_>, out: &mut BytesMut) -> Span {
        let span = Span::new(out.len() - self.record_start + path.len() + 2 * size_of::<i32>(), value.data);
        match value.encoded {
            Some(encoded) => out.extend_from_slice(encoded),
            None => {
                jute::put_text(out, path);
                jute::put_buffer(out, value.data);
            }
        }
        span
    }
}

impl Tree {
    /// Writes the body of one operation, and leaves its plan in the overlay.
    #[inline(always)]
    pub(super) fn prepare_part(
        &mut self,
        preparation: &mut Preparation<'_>,
        part: Part,
        value: PartData<'_>,
        out: &mut BytesMut,
    ) -> Result<(), ErrorCode> {
        let Part { path, hash, kind } = part;
        match kind {
            PartKind::Create(create) => self.prepare_create(preparation, (path, hash), &create, value, out),
            PartKind::Delete { version, parent } => {
                self.prepare_delete(preparation, (path, hash), parent, version, out)
            }
            PartKind::SetData { version, content_crc } => {
                self.prepare_set_data(preparation, (path, hash), (value, content_crc), version, out)
            }
            PartKind::Check { version } => self.prepare_check(preparation, (path, hash), version, out),
            PartKind::Refused { needs, error } => {
                self.require_needed_session(preparation, needs).and(Err(error))
            }
        }
    }

    /// T33, T34: validates the parts in order, each after the changes of those before it. If one fails, all
    /// are undone, and the record has error parts from that one on.
    #[inline(never)]
    pub(super) fn prepare_multi<'d, P>(
        &mut self,
        preparation: &Preparation<'_>,
        mut parts: impl ExactSizeIterator<Item = P>,
        draft: impl Fn(&Drafter, P) -> (Part, PartData<'d>),
        out: &mut BytesMut,
    ) {
        jute::put_count(out, parts.len());
        let mut granted = GrantedPerms::new();
        let preparation = &mut Preparation { granted: Some(&mut granted), ..*preparation };
        let digest_before = self.digests.prepared;
        while let Some(part) = parts.next() {
            let (part, value) = draft(&self.drafter, part);
            let start = out.len();
            // The type, and a length that is filled in below.
            out.extend_from_slice(&(i64::from(part.op().to_i32()) << 32).to_be_bytes());
            let outcome = self.prepare_part(preparation, part, value, out);
            // J6: only expanded ACLs can make the record too long.
            let fits = !self.is_too_long(out.len() - preparation.record_start);
            if let Err(error) = outcome.and(require(fits, ErrorCode::INVALID_ACL)) {
                out.truncate(start);
                put_error_part(error, out);
                (0..parts.len()).for_each(|_| put_error_part(ErrorCode::RUNTIME_INCONSISTENCY, out));
                self.roll_back(preparation.header.zxid, digest_before);
                return;
            }
            let bytes = i32::try_from(out.len() - start - 8).expect("bounded by jute.maxbuffer");
            out[start + 4..start + 8].copy_from_slice(&bytes.to_be_bytes());
        }
    }

    /// The checks of row T28, from that of the session on. The draft has made the earlier ones.
    #[inline(never)]
    fn prepare_create(
        &mut self,
        preparation: &mut Preparation<'_>,
        (mut path, mut hash): (ByteString, u64),
        create: &Create,
        mut value: PartData<'_>,
        out: &mut BytesMut,
    ) -> Result<(), ErrorCode> {
        let TxnHeader { session, zxid, time_ms, .. } = *preparation.header;
        let Create { op, mode, .. } = *create;
        self.require_needed_session(preparation, mode.needed_session())?;
        let mut parent = self.parent_entry(preparation, &path, create.parent, Perms::CREATE)?;
        let parent_before = parent.pending.stat;
        if mode.sequential {
            if !has_number_left(parent_before.cversion) {
                return Err(self.refuse_sequential(&parent.path));
            }
            let mut numbered = String::with_capacity(path.len() + path::SEQUENCE_BYTES);
            numbered.push_str(&path);
            path::push_sequence(&mut numbered, parent_before.cversion);
            (hash, path) = (self.znodes.key(&numbered).hash, numbered.into());
            value.encoded = None;
        }
        require(create.is_valid, ErrorCode::BAD_ARGUMENTS)?;
        require(self.find(Key { path: &path, hash }).is_none(), ErrorCode::NODE_EXISTS)?;
        require(!matches!(parent.pending.owner, Owner::Session(_)), ErrorCode::NO_CHILDREN_FOR_EPHEMERALS)?;
        let parent_cversion = match create.options.as_ref().and_then(|options| options.parent_counter) {
            None => parent_before.cversion.wrapping_add(1),
            Some(counter) => self.raised_counter(preparation, create.parent.key(&path), counter)?,
        };
        require(quota::is_valid_write(&path, value.data), ErrorCode::BAD_ARGUMENTS)?;
        self.quotas.has_recount |= path.starts_with(path::QUOTA) && path.ends_with(quota::STATS);
        let data_bytes = value.data.map_or(0, <[u8]>::len);
        let difference = UsageChange { count: 1, bytes: data_bytes as i64 };
        self.check_quota(&path, difference)?;
        if mode.kind == ModeKind::Ephemeral {
            self.prepare_ephemeral(zxid, session, preparation.identities)?;
        }
        self.prepare_quota(zxid, &path, difference);

        // At its maximum the counter stays unchanged, as in Apache (T7).
        if parent_cversion > parent_before.cversion {
            (parent.pending.stat.cversion, parent.pending.stat.pzxid) = (parent_cversion, zxid);
        }
        parent.pending.children += 1;
        self.track_stat_change(&parent.path, &parent_before, &mut parent.pending);
        self.overlay.push(parent);

        let action = PlannedAction::Create {
            data: preparation.put_path_and_data(&path, value, out),
            has_stat: op != OpCode::Create,
        };
        let (list, ttl_ms) = match create.options.as_deref() {
            None => (&acl::OPEN_LIST[..], -1),
            Some(options) => (&options.acl[..], options.ttl_ms),
        };
        match create.options {
            None => out.extend_from_slice(Acl::OPEN_LIST_BYTES),
            Some(_) => Acl::encode_list(list, out),
        }
        if matches!(op, OpCode::Create | OpCode::Create2) {
            jute::put_bool(out, mode.kind == ModeKind::Ephemeral);
        }
        out.put_i32(parent_cversion);
        if op == OpCode::CreateTtl {
            out.put_i64(ttl_ms);
        }

        let owner = match (op, mode.kind) {
            (OpCode::CreateContainer, _) => Owner::Container,
            (OpCode::CreateTtl, _) => Owner::Ttl(ttl_ms),
            (_, ModeKind::Ephemeral) => Owner::Session(session),
            // The records of create and create2 hold only the ephemeral flag. So a container that is
            // requested with them becomes a persistent node, as in Apache.
            _ => Owner::Nobody,
        };
        let stat = StatPersisted {
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime_ms: time_ms,
            mtime_ms: time_ms,
            ephemeral_owner: owner.encode(),
            ..StatPersisted::default()
        };
        let crc = match mode.sequential {
            true => self.digests.crc(&path, value.data, &stat),
            false => self.digests.crc_of_content(&path, create.content_crc, &stat),
        };
        self.digests.replace_prepared_crc(0, crc);
        let acl = Some(create.options.as_ref().and_then(|_| self.acls.intern(list)));
        let pending =
            PendingZnode { exists: true, stat, children: 0, data_bytes, owner, crc, acl, bookmark: None };
        self.overlay.push(Entry { zxid, path, hash, action, crc_before: 0, pending });
        Ok(())
    }

    /// The counter of `parent` after a create that requires at least `counter`. Skipping numbers needs ADMIN,
    /// except in the transaction that creates the parent, whose client chooses the ACL anyway.
    #[cold]
    fn raised_counter(
        &self,
        preparation: &mut Preparation<'_>,
        parent: Key<'_>,
        counter: i32,
    ) -> Result<i32, ErrorCode> {
        let parent = self.find(parent).ok_or(ErrorCode::NO_NODE)?;
        let stat = parent.pending().stat;
        if counter <= stat.cversion.saturating_add(1) {
            return Ok(stat.cversion.wrapping_add(1));
        }
        if stat.czxid != preparation.header.zxid {
            self.require_permission_once(preparation, &parent, Perms::ADMIN)?;
        }
        Ok(counter)
    }

    /// An entry with the unchanged state of `child`'s parent. Fails unless the parent exists and permits
    /// `perms`.
    #[inline(always)]
    fn parent_entry(
        &self,
        preparation: &mut Preparation<'_>,
        child: &ByteString,
        parent: Parent,
        perms: Perms,
    ) -> Result<Entry, ErrorCode> {
        let key = parent.key(child);
        let node = self.find(key).ok_or(ErrorCode::NO_NODE)?;
        self.require_permission_once(preparation, &node, perms)?;
        let (zxid, path, pending) = (preparation.header.zxid, child.slice_ref(key.path), node.pending());
        Ok(Entry::new(zxid, path, key.hash, PlannedAction::Parent, pending))
    }

    /// Follows the checks of row T29.
    #[inline(never)]
    fn prepare_delete(
        &mut self,
        preparation: &mut Preparation<'_>,
        (path, hash): (ByteString, u64),
        parent: Parent,
        version: i32,
        out: &mut BytesMut,
    ) -> Result<(), ErrorCode> {
        let zxid = preparation.header.zxid;
        self.require_session_once(preparation)?;
        let mut parent = self.parent_entry(preparation, &path, parent, Perms::DELETE)?;
        let mut pending = self.find(Key { path: &path, hash }).ok_or(ErrorCode::NO_NODE)?.pending();
        next_version(pending.stat.version, version)?;
        require(pending.children == 0, ErrorCode::NOT_EMPTY)?;
        if let Owner::Session(owner) = pending.owner {
            self.prepare_ephemeral_delete(zxid, owner);
        }
        self.track_deleted_children(zxid, &parent.path, &mut parent.pending, 1);
        self.track_delete(zxid, &path, &mut pending);
        jute::put_text(out, &path);
        self.overlay.push(parent);
        self.overlay.push(Entry::new(zxid, path, hash, PlannedAction::Delete, pending));
        Ok(())
    }

    /// Follows the checks of row T30. The path of an existing node is valid, so only a missing one is
    /// validated.
    #[inline(always)]
    fn prepare_set_data(
        &mut self,
        preparation: &mut Preparation<'_>,
        (path, hash): (ByteString, u64),
        (value, content_crc): (PartData<'_>, u32),
        version: i32,
        out: &mut BytesMut,
    ) -> Result<(), ErrorCode> {
        let TxnHeader { zxid, time_ms, .. } = *preparation.header;
        self.require_session_once(preparation)?;
        let node = self.find(Key { path: &path, hash }).ok_or_else(|| missing_node_error(&path))?;
        self.require_permission_once(preparation, &node, Perms::WRITE)?;
        require(quota::is_valid_write(&path, value.data), ErrorCode::BAD_ARGUMENTS)?;
        // Destructuring avoids a copy.
        let PendingZnode {
            mut stat,
            children,
            data_bytes: bytes_before,
            owner,
            crc: crc_before,
            acl,
            bookmark,
            ..
        } = node.pending();
        let data_bytes = value.data.map_or(0, <[u8]>::len);
        let difference = UsageChange { count: 0, bytes: data_bytes as i64 - bytes_before as i64 };
        // T30: the quota is checked before the version.
        self.check_quota(&path, difference)?;
        let version = next_version(stat.version, version)?;
        self.prepare_quota(zxid, &path, difference);
        (stat.version, stat.mzxid, stat.mtime_ms) = (version, zxid, time_ms);
        let crc = self.digests.crc_of_content(&path, content_crc, &stat);
        self.digests.replace_prepared_crc(crc_before, crc);
        let action = PlannedAction::SetData { data: preparation.put_path_and_data(&path, value, out) };
        out.extend_from_slice(&version.to_be_bytes());
        let pending = PendingZnode { exists: true, stat, children, data_bytes, owner, crc, acl, bookmark };
        self.overlay.push(Entry { zxid, path, hash, action, crc_before, pending });
        Ok(())
    }

    /// Follows the checks of row T30. A check occurs only inside a multi.
    #[inline(never)]
    fn prepare_check(
        &mut self,
        preparation: &mut Preparation<'_>,
        (path, hash): (ByteString, u64),
        version: i32,
        out: &mut BytesMut,
    ) -> Result<(), ErrorCode> {
        let zxid = preparation.header.zxid;
        self.require_session_once(preparation)?;
        let Some(node) = self.find(Key { path: &path, hash }) else {
            let incarnation = ZnodeIncarnation::decode(&path).ok_or_else(|| missing_node_error(&path))?;
            return self.prepare_incarnation_check(preparation, incarnation, version, out);
        };
        self.require_permission_once(preparation, &node, Perms::READ)?;
        let pending = node.pending();
        let version = next_version(pending.stat.version, version)?;
        jute::put_text(out, &path);
        out.put_i32(version);
        self.overlay.push(Entry::new(zxid, path, hash, PlannedAction::Check, pending));
        Ok(())
    }

    /// A check whose path also encodes the czxid and aversion that the znode must have. It needs the
    /// permissions of getACL, which returns the same fields.
    #[cold]
    fn prepare_incarnation_check(
        &mut self,
        preparation: &mut Preparation<'_>,
        ZnodeIncarnation { path, czxid, aversion }: ZnodeIncarnation<'_>,
        version: i32,
        out: &mut BytesMut,
    ) -> Result<(), ErrorCode> {
        require(path::is_valid(path), ErrorCode::BAD_ARGUMENTS)?;
        let key = self.znodes.key(path);
        let node = self.find(key).ok_or(ErrorCode::NO_NODE)?;
        self.require_permission_once(preparation, &node, Perms::READ.or(Perms::ADMIN))?;
        let pending = node.pending();
        require(pending.stat.czxid == czxid, ErrorCode::BAD_VERSION)?;
        next_version(pending.stat.aversion, aversion)?;
        let version = next_version(pending.stat.version, version)?;
        jute::put_text(out, path);
        out.put_i32(version);
        let zxid = preparation.header.zxid;
        self.overlay.push(Entry::new(zxid, path.into(), key.hash, PlannedAction::Check, pending));
        Ok(())
    }

    #[inline]
    fn require_needed_session(
        &self,
        preparation: &mut Preparation<'_>,
        needs: NeededSession,
    ) -> Result<(), ErrorCode> {
        match needs {
            NeededSession::None => Ok(()),
            NeededSession::Any => self.require_session_once(preparation),
            NeededSession::Global => self.require_global_session(preparation.header.session),
        }
    }

    /// Looks the session up only for the first part of a multi, because no part can end it.
    #[inline(always)]
    fn require_session_once(&self, preparation: &mut Preparation<'_>) -> Result<(), ErrorCode> {
        if !preparation.has_session {
            self.require_session(preparation.header.session)?;
            preparation.has_session = true;
        }
        Ok(())
    }

    /// Checks a permission, but checks a long ACL only once for a request. A refusal ends the request, so it
    /// need not be remembered.
    #[inline(always)]
    pub(super) fn require_permission_once(
        &self,
        preparation: &mut Preparation<'_>,
        node: &FoundNode<'_>,
        perms: Perms,
    ) -> Result<(), ErrorCode> {
        let list = node.acl();
        // No applied or prepared ACL is freed during the request, so no other ACL can get this address.
        if list.len() > acl::UNHASHED_MAX
            && let Some(granted) = &mut preparation.granted
            && !granted.insert((list.as_ptr().addr(), perms))
        {
            return Ok(());
        }
        self.require_permission(list, perms, preparation.identities)
    }
}

fn missing_node_error(path: &str) -> ErrorCode {
    if path::is_valid(path) { ErrorCode::NO_NODE } else { ErrorCode::BAD_ARGUMENTS }
}

pub(super) fn put_error_part(error: ErrorCode, out: &mut BytesMut) {
    out.put_i32(OpCode::Error.to_i32());
    out.put_i32(4);
    out.put_i32(error.0);
}
