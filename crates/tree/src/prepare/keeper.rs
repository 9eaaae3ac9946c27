//! Prepares ClickHouse Keeper's writes (operations 501 to 505) as ordinary multis, which every server can apply.
//!
//! | operation | parts of the record |
//! |---|---|
//! | CheckNotExists, CheckStat | a check |
//! | CreateIfNotExists | a create, or a check if the node exists |
//! | TryRemove | a delete, or a check if it has no effect |
//! | RemoveRecursive | a delete for each node, children first, and then a check that marks the end |
//!
//! Applying a check does nothing, whatever its path. A failed request has exactly one part for each operation.

use super::{
    Prepared,
    parts::{GrantedPerms, Preparation, put_error_part},
    require,
};
use crate::{
    Answer, MultiAnswer, Tree, draft,
    draft::{Part, PartData, PartKind},
    overlay::{Entry, PendingZnode, PlannedAction},
    path,
};
use bytes::{BufMut, BytesMut};
use std::collections::BTreeSet;
use zkfast_wire::{
    ErrorCode, Id, OpCode, Perms, Request, Stat, TxnHeader, Zxid, jute,
    keeper::{Extension, KeeperOperation},
    request::PathVersion,
};

/// The most znodes and prepared changes that the recursive removes of one request may examine. That takes
/// tens of milliseconds.
const STEPS_MAX: usize = 1 << 20;

/// Bytes of a delete in a multi's record, besides its path.
const DELETE_BYTES: usize = 12;

/// Bytes of the deletes in one record. The log keeps space for a request of the default `jute.maxbuffer`.
const DELETE_BYTES_MAX: usize = 1 << 20;

/// The digest, and the fields of the packet or log entry around a record.
const RECORD_MARGIN_BYTES: usize = 64;

/// A Keeper request that is being rewritten as the record of a multi.
struct Rewrite<'a> {
    preparation: Preparation<'a>,
    out: &'a mut BytesMut,
    /// The number of parts in the record.
    part_count: usize,
    steps_left: usize,
    /// The bytes that recursive removes may still add to the record.
    delete_bytes_left: usize,
}

impl Rewrite<'_> {
    /// Adds a part whose body `write` appends. If that fails, the record stays as it was.
    fn put_part(
        &mut self,
        op: OpCode,
        write: impl FnOnce(&mut Preparation<'_>, &mut BytesMut) -> Result<(), ErrorCode>,
    ) -> Result<(), ErrorCode> {
        let start = self.out.len();
        self.out.put_i32(op.to_i32());
        self.out.put_i32(0);
        write(&mut self.preparation, self.out).inspect_err(|_| self.out.truncate(start))?;
        let bytes = i32::try_from(self.out.len() - start - 8).expect("bounded by jute.maxbuffer");
        self.out[start + 4..start + 8].copy_from_slice(&bytes.to_be_bytes());
        self.part_count += 1;
        Ok(())
    }

    fn put_check(&mut self, path: &str) -> Result<(), ErrorCode> {
        self.put_part(OpCode::Check, |_, out| {
            jute::put_text(out, path);
            out.put_i32(-1);
            Ok(())
        })
    }

    fn take_steps(&mut self, steps: usize) -> Result<(), ErrorCode> {
        self.steps_left = self.steps_left.checked_sub(steps).ok_or(ErrorCode::NOT_EMPTY)?;
        Ok(())
    }

    fn take_delete_bytes(&mut self, path: &str) -> Result<(), ErrorCode> {
        let bytes_left = self.delete_bytes_left.checked_sub(DELETE_BYTES + path.len());
        self.delete_bytes_left = bytes_left.ok_or(ErrorCode::NOT_EMPTY)?;
        Ok(())
    }
}

impl Tree {
    /// The most bytes that the recursive removes of one request add to its record: 1 MiB, or `jute.maxbuffer` if that is lower.
    /// A request that needs more fails with NotEmpty, as if it had exceeded its own limit.
    pub fn recursive_remove_bytes_max(&self) -> usize {
        DELETE_BYTES_MAX.min(self.config.list_bytes_max())
    }

    /// Like [`prepare`](Self::prepare), for the operations of a Keeper write. `header` is that of a multi.
    /// Also returns the number of steps that recursive removes took, whether they succeeded or not.
    pub fn prepare_keeper(
        &mut self,
        header: &TxnHeader,
        operations: &[KeeperOperation<'_>],
        identities: &[Id<'static>],
        out: &mut BytesMut,
    ) -> (Prepared, usize) {
        assert_eq!(header.kind, OpCode::Multi);
        let mut steps = 0;
        let prepared = self.write_record(header, identities, out, |tree, preparation, out| {
            let is_known = |operation: &KeeperOperation<'_>| draft::op_in_multi(&operation.request).is_some();
            require(operations.iter().all(is_known), ErrorCode::MARSHALLING_ERROR)?;
            let (count_at, digest_before, mut granted) =
                (out.len(), tree.digests.prepared, GrantedPerms::new());
            out.put_i32(0);
            let mut rewrite = Rewrite {
                preparation: Preparation { granted: Some(&mut granted), ..*preparation },
                out,
                part_count: 0,
                steps_left: STEPS_MAX,
                delete_bytes_left: tree.recursive_remove_bytes_max(),
            };
            for (index, operation) in operations.iter().enumerate() {
                let Err(error) = tree.prepare_operation(&mut rewrite, operation) else { continue };
                tree.roll_back(header.zxid, digest_before);
                rewrite.out.truncate(count_at + 4);
                (0..index).try_for_each(|_| rewrite.put_check(path::ROOT))?;
                put_error_part(error, rewrite.out);
                (index + 1..operations.len())
                    .for_each(|_| put_error_part(ErrorCode::RUNTIME_INCONSISTENCY, rewrite.out));
                rewrite.part_count = operations.len();
                break;
            }
            steps = STEPS_MAX - rewrite.steps_left;
            let count = i32::try_from(rewrite.part_count).expect("bounded by jute.maxbuffer");
            rewrite.out[count_at..count_at + 4].copy_from_slice(&count.to_be_bytes());
            Ok(())
        });
        (prepared, steps)
    }

    fn prepare_operation(
        &mut self,
        rewrite: &mut Rewrite<'_>,
        operation: &KeeperOperation<'_>,
    ) -> Result<(), ErrorCode> {
        let KeeperOperation { request, extension } = operation;
        let part = self.draft_part(rewrite, request);
        let path = part.path.clone();
        let has_effect = match (*extension, &part.kind) {
            (Extension::None, _) | (_, PartKind::Refused { .. }) => {
                self.put_drafted(rewrite, part, request).map(|()| true)
            }
            (Extension::CreateIfNotExists, PartKind::Create(create)) if !create.mode.sequential => {
                has_effect(self.put_drafted(rewrite, part, request), &[ErrorCode::NODE_EXISTS])
            }
            (Extension::TryRemove, PartKind::Delete { .. }) => has_effect(
                self.put_drafted(rewrite, part, request),
                &[ErrorCode::NO_NODE, ErrorCode::NOT_EMPTY, ErrorCode::BAD_VERSION],
            ),
            (Extension::RemoveRecursive { limit }, PartKind::Delete { .. }) => {
                self.remove_recursive(rewrite, &path, limit as usize).map(|()| false)
            }
            (Extension::CheckStat(wanted), PartKind::Check { .. }) => {
                self.put_drafted(rewrite, part, request)?;
                // The check also accepts an encoded `ZnodeIncarnation` as its path, which names no znode.
                let found = self.prepared_znode(&path).ok_or(ErrorCode::BAD_ARGUMENTS)?;
                require(stat_matches(&found, &wanted), ErrorCode::BAD_VERSION).map(|()| true)
            }
            (Extension::CheckNotExists, &PartKind::Check { version }) => {
                self.check_not_exists(rewrite, &path, version).map(|()| false)
            }
            _ => Err(ErrorCode::BAD_ARGUMENTS),
        }?;
        if !has_effect {
            rewrite.put_check(&path)?;
            self.plan_check(rewrite.preparation.header.zxid);
        }
        // J6: only recursive removes and expanded ACLs can make the record too long.
        let has_removed = rewrite.delete_bytes_left < self.recursive_remove_bytes_max();
        let error = if has_removed { ErrorCode::NOT_EMPTY } else { ErrorCode::INVALID_ACL };
        require(!self.is_too_long(rewrite.out.len() + RECORD_MARGIN_BYTES), error)
    }

    fn draft_part(&self, rewrite: &Rewrite<'_>, request: &Request<'_>) -> Part {
        let op = draft::op_in_multi(request).expect("checked before the first part");
        self.drafter.part(op, request, rewrite.preparation.identities, None)
    }

    /// Prepares an ordinary part. A part that fails changes nothing.
    fn put_drafted(
        &mut self,
        rewrite: &mut Rewrite<'_>,
        part: Part,
        request: &Request<'_>,
    ) -> Result<(), ErrorCode> {
        rewrite.put_part(part.op(), |preparation, out| {
            self.prepare_part(preparation, part, PartData::of(request), out)
        })
    }

    /// Adds the plan entry that each part needs. A check's entry may name any node, and the root always
    /// exists.
    fn plan_check(&mut self, zxid: Zxid) {
        let pending = self.prepared_znode(path::ROOT).expect("the root exists");
        let (path, hash) = (path::ROOT.into(), self.znodes.key(path::ROOT).hash);
        self.overlay.push(Entry::new(zxid, path, hash, PlannedAction::Check, pending));
    }

    /// The node at `path`, if there is one. Fails if it does not permit `perms`.
    fn permitted_node(
        &self,
        rewrite: &mut Rewrite<'_>,
        path: &str,
        perms: Perms,
    ) -> Result<Option<PendingZnode>, ErrorCode> {
        let Some(node) = self.find(self.znodes.key(path)) else { return Ok(None) };
        self.require_permission_once(&mut rewrite.preparation, &node, perms)?;
        Ok(Some(node.pending()))
    }

    fn check_not_exists(&self, rewrite: &mut Rewrite<'_>, path: &str, version: i32) -> Result<(), ErrorCode> {
        self.require_session(rewrite.preparation.header.session)?;
        require(path::is_valid(path), ErrorCode::BAD_ARGUMENTS)?;
        let node = self.permitted_node(rewrite, path, Perms::READ)?;
        require(node.is_none_or(|node| version != -1 && version != node.stat.version), ErrorCode::NODE_EXISTS)
    }

    fn remove_recursive(
        &mut self,
        rewrite: &mut Rewrite<'_>,
        top: &str,
        limit: usize,
    ) -> Result<(), ErrorCode> {
        self.require_session(rewrite.preparation.header.session)?;
        self.permitted_node(rewrite, path::parent(top).expect("its draft has a parent"), Perms::DELETE)?;
        if self.permitted_node(rewrite, top, Perms::DELETE)?.is_none() {
            return Ok(());
        }
        for path in self.subtree(rewrite, top, limit)? {
            self.permitted_node(rewrite, &path, Perms::DELETE)?;
            let request = Request::Delete(PathVersion { path: path.into(), version: -1 });
            self.put_drafted(rewrite, self.draft_part(rewrite, &request), &request)?;
        }
        Ok(())
    }

    /// The paths of `top` and its descendants after all pending changes, each child before its parent.
    fn subtree(&self, rewrite: &mut Rewrite<'_>, top: &str, limit: usize) -> Result<Vec<String>, ErrorCode> {
        rewrite.take_steps(1)?;
        rewrite.take_delete_bytes(top)?;
        let (mut paths, mut unvisited) = (BTreeSet::from([top]), vec![top]);
        while let Some(parent) = unvisited.pop() {
            let key = self.znodes.key(parent);
            let child_count = self.find(key).map_or(0, |node| node.children().unsigned_abs() as usize);
            let known = paths.len() + child_count;
            require(known <= limit, ErrorCode::NOT_EMPTY)?;
            let applied = self.znodes.node(key).into_iter().flat_map(|node| node.child_nodes());
            let mut candidates =
                applied.map(|node| Some(node.path())).chain(self.overlay.changed_children(key));
            while paths.len() < known
                && let Some(candidate) = candidates.next()
            {
                rewrite.take_steps(1)?;
                if let Some(child) = candidate
                    && self.find(self.znodes.key(child)).is_some()
                    && paths.insert(child)
                {
                    rewrite.take_delete_bytes(child)?;
                    unvisited.push(child);
                }
            }
        }
        Ok(paths.into_iter().rev().map(str::to_owned).collect())
    }
}

/// Turns the errors in `harmless` into a success without effect.
fn has_effect(outcome: Result<(), ErrorCode>, harmless: &[ErrorCode]) -> Result<bool, ErrorCode> {
    outcome.map(|()| true).or_else(|error| require(harmless.contains(&error), error).map(|()| false))
}

/// Whether each field of `wanted` is -1, or the one that a client would read (T9, T16).
fn stat_matches(node: &PendingZnode, wanted: &Stat) -> bool {
    let stat = &node.stat;
    [
        (wanted.czxid.0, stat.czxid.0),
        (wanted.mzxid.0, stat.mzxid.0),
        (wanted.pzxid.0, stat.pzxid.0),
        (wanted.ctime_ms, stat.ctime_ms),
        (wanted.mtime_ms, stat.mtime_ms),
        (wanted.version.into(), stat.version.into()),
        (wanted.cversion.into(), stat.cversion.wrapping_mul(2).wrapping_sub(node.children).into()),
        (wanted.aversion.into(), stat.aversion.into()),
        (wanted.ephemeral_owner.0, node.owner.visible().0),
        (wanted.data_length.into(), node.data_bytes as i64),
        (wanted.num_children.into(), node.children.into()),
    ]
    .into_iter()
    .all(|(wanted, found)| wanted == -1 || wanted == found)
}

impl Answer {
    /// Converts the answer to a record of [`Tree::prepare_keeper`] into one result for each Keeper operation.
    /// An operation that had no effect is `Checked`.
    pub fn for_keeper(&self, extensions: impl Iterator<Item = Extension>) -> Self {
        let Self::Multi(parts) = self else { return self.clone() };
        let mut parts = parts.iter();
        let results = extensions.map_while(|extension| {
            let first = parts.next()?;
            if matches!((extension, first), (Extension::RemoveRecursive { .. }, MultiAnswer::Deleted)) {
                parts.find(|part| **part == MultiAnswer::Checked);
            }
            Some(first.clone())
        });
        Self::Multi(results.collect())
    }
}
