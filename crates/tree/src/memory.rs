//! The tree's memory: estimates its size, finds the requests that would increase it, and compacts it.
//!
//! The size is an estimate from counts that the tree keeps anyway. It depends only on the newest state: it is the same on every
//! server, and falls with each delete, whatever readers and the allocator do.

use crate::{Change, Reader, Tree, acl::acl_bytes, overlay::PendingZnode, path};
use hashbrown::{HashMap, HashSet};
use zkfast_mvcc::{Compacted, HeapUsage, Owner, Pin, Release};
use zkfast_wire::{Acl, Request, not_a_write, system_write};

/// A znode besides its path and data: its slot, its version, its entry in the path table, and what the allocator rounds up.
const ZNODE_BYTES: u64 = 132;

/// An entry in the lists of ephemerals, containers and TTL nodes, besides its copy of the path.
const OWNED_BYTES: u64 = 40;

/// The memory that an ephemeral needs while its session ends, which cannot be refused: its change, and its entry among the
/// retired records.
const CLOSING_BYTES: u64 = size_of::<Change>() as u64 + 40;

/// A session in the tables of the tree and of the pipeline.
const SESSION_BYTES: u64 = 160;

/// A step of compaction moves a slot, a version and a child stat at most.
const RECORDS_PER_STEP: usize = 3;

/// The counts from which the memory of a tree is estimated, apart from its ACLs.
#[derive(Clone, Copy, Default, Debug)]
pub struct TreeCounts {
    /// All znodes.
    pub znodes: u64,
    /// Ephemerals, containers and TTL nodes.
    pub owned: u64,
    /// Ephemeral znodes.
    pub ephemerals: u64,
    /// Open sessions.
    pub sessions: u64,
    /// All paths and data, and the paths of the owned znodes once more.
    pub content_bytes: u64,
}

impl TreeCounts {
    /// The estimate, in bytes.
    #[inline]
    pub const fn memory_bytes(self) -> u64 {
        // The allocator rounds sizes up by an eighth on average.
        self.content_bytes / 8 * 9
            + self.znodes * ZNODE_BYTES
            + self.owned * OWNED_BYTES
            + self.ephemerals * CLOSING_BYTES
            + self.sessions * SESSION_BYTES
    }

    /// The memory of one distinct ACL. The open one takes none.
    pub fn acl_bytes(list: &[Acl<'_>]) -> u64 {
        if matches!(list, [only] if *only == Acl::OPEN) { 0 } else { acl_bytes(list) }
    }
}

impl Tree {
    /// The estimated memory of znodes, ACLs and sessions in bytes, plus the reserve for ending all sessions.
    /// Old versions that readers retain are not included.
    pub fn memory_bytes(&self) -> u64 {
        let ephemerals = self.owned.ephemeral_count as u64;
        let counts = TreeCounts {
            znodes: self.znodes.count() as u64,
            owned: ephemerals + self.owned.reapable_count() as u64,
            ephemerals,
            sessions: self.sessions.len() as u64,
            content_bytes: self.data_bytes + self.owned.path_bytes as u64,
        };
        counts.memory_bytes() + self.znodes.acl_bytes()
    }

    /// A reader that stays at the last applied transaction, and retains only the versions that it sees. It is
    /// *optional*: the server cancels it instead of slowing writes for it.
    pub fn pinned_reader(&mut self) -> Reader {
        let znodes = self.znodes.new_reader(true, None);
        znodes.make_optional();
        Reader::new(znodes, &self.interest, &self.drafter)
    }

    /// The snapshots and pinned readers that are in progress, with the memory that each retains.
    pub fn pins(&self) -> impl Iterator<Item = Pin<'_>> {
        self.znodes.pins()
    }

    /// Begins a pass of [`defragment`](Self::defragment), if that can free at least `bytes_min` bytes.
    pub fn begin_defragment(&mut self, bytes_min: u64) -> bool {
        // Moving the ACLs copies every znode that has one.
        let acl_gain = Some(self.acls.gap_bytes()).filter(|bytes| *bytes > bytes_min / 2);
        let is_begun = self.znodes.begin_defragment(bytes_min.saturating_sub(acl_gain.unwrap_or(0)));
        if is_begun && acl_gain.is_some() {
            self.znodes.set_moving_acls(true);
            self.acls.forget_gaps();
        }
        is_begun
    }

    /// The memory of all ACLs if the current pass copies them, else 0.
    pub fn moving_acl_bytes(&self) -> u64 {
        if self.znodes.is_moving_acls() { self.znodes.acl_bytes() } else { 0 }
    }

    /// Makes the rest of the current pass leave the ACLs in place.
    pub fn stop_moving_acls(&mut self) {
        self.znodes.set_moving_acls(false);
    }

    /// The estimated free bytes among the ACLs that [`defragment`](Self::defragment) can gather.
    pub fn acl_gap_bytes(&self) -> u64 {
        self.acls.gap_bytes()
    }

    /// Continues the pass for about `steps_max` short steps: copies records out of the sparsest parts of the
    /// heap. Readers are not affected.
    pub fn defragment(&mut self, steps_max: usize) -> Compacted {
        let done = self.znodes.defragment(steps_max, |node| self.owned.reallocate(node.owner(), node.path()));
        self.znodes.take_moved_acls().for_each(|copy| self.acls.replace(copy));
        self.znodes.reclaim(RECORDS_PER_STEP * steps_max);
        done
    }

    /// The memory that this server's znodes and their old versions take. ACLs and sessions are not included.
    pub fn heap_usage(&self) -> HeapUsage {
        self.znodes.heap_usage()
    }

    /// Returns the free memory of at most `regions_max` regions of 2 MiB to the kernel. Returns their number.
    pub fn release_memory(&mut self, release: Release, regions_max: usize) -> usize {
        self.znodes.release_memory(release, regions_max)
    }

    /// Whether the request would make the tree larger, after the prepared transactions. False for a request
    /// that fails because a znode exists or is missing: clients rely on the usual NODEEXISTS and NONODE.
    pub fn would_grow(&self, request: &Request<'_>) -> bool {
        let parts = match request {
            Request::Multi(parts) => &parts[..],
            single => std::slice::from_ref(single),
        };
        self.grows_on_success(request) && !self.fails_on_existence(parts)
    }

    /// Whether one of these operations is certain to create an existing znode, or to need a missing one.
    fn fails_on_existence(&self, parts: &[Request<'_>]) -> bool {
        let (mut changed, mut has_sequential) = (HashMap::new(), false);
        parts.iter().any(|part| {
            let (path, must_exist, exists_after): (&str, _, _) = match part {
                Request::Create(_, create) if is_sequential(create.flags) => {
                    has_sequential = true;
                    return false;
                }
                Request::Create(_, create) => (&create.path, false, true),
                Request::Delete(delete) => (&delete.path, true, false),
                Request::SetData(set) => (&set.path, true, true),
                Request::SetAcl(set) => (&set.path, true, true),
                Request::Check(check) => (&check.path, true, true),
                Request::Multi(_) | system_write!() | not_a_write!() => return false,
            };
            let exists =
                changed.insert(path, exists_after).unwrap_or_else(|| self.prepared_znode(path).is_some());
            // An earlier sequential create may produce the missing name.
            path::is_valid(path) && if must_exist { !exists && !has_sequential } else { exists }
        })
    }

    /// A znode's state after the prepared transactions.
    pub(crate) fn prepared_znode(&self, path: &str) -> Option<PendingZnode> {
        let key = self.znodes.key(path);
        match self.overlay.get(key) {
            Some(pending) => pending.exists.then(|| pending.clone()),
            None => self.znodes.node_and_bookmark(key, None).map(|(node, at)| PendingZnode::of(&node, at)),
        }
    }

    /// As [`Self::would_grow`], assuming that every operation succeeds.
    pub fn grows_on_success(&self, request: &Request<'_>) -> bool {
        match request {
            Request::Multi(parts) => {
                // A znode that the multi deletes twice is subtracted once.
                let mut deleted = HashSet::new();
                let is_counted = |part: &&Request<'_>| match part {
                    Request::Delete(delete) => deleted.insert(delete.path.to_string()),
                    _ => true,
                };
                let parts: Vec<_> = parts.iter().filter(is_counted).collect();
                let is_deleted = |path: &str| deleted.contains(path);
                let growth = |part: &&Request<'_>| match part {
                    // The old data has been subtracted with the delete.
                    Request::SetData(set) if is_deleted(&set.path) => data_length(set.data),
                    part => self.growth(part),
                };
                parts.iter().map(growth).sum::<i64>() > 0
            }
            request => self.growth(request) > 0,
        }
    }

    /// Whether the request needs memory outside the tree's heap, whatever it frees: for an ACL that no znode
    /// has, or for the path of an ephemeral, container or TTL node.
    pub fn allocates_outside_heap(&self, request: &Request<'_>) -> bool {
        let is_new = |list: Option<&[Acl<'_>]>| self.new_acl_bytes(list.unwrap_or_default()) > 0;
        match request {
            Request::Multi(parts) => parts.iter().any(|part| self.allocates_outside_heap(part)),
            Request::Create(_, create) => !is_persistent(create.flags) || is_new(create.acl.as_deref()),
            Request::SetAcl(set) => is_new(set.acl.as_deref()),
            Request::Delete(_) | Request::SetData(_) | Request::Check(_) => false,
            system_write!() | not_a_write!() => false,
        }
    }

    /// Bytes that one operation would add. A set that shrinks counts as nothing, since a multi may repeat it.
    fn growth(&self, request: &Request<'_>) -> i64 {
        let znode = |path: &str, data_bytes: i64| ZNODE_BYTES as i64 + path.len() as i64 + data_bytes;
        match request {
            Request::Create(_, create) => {
                let acl = create.acl.as_deref().unwrap_or_default();
                let owned = if is_persistent(create.flags) { 0 } else { owned_bytes(&create.path) };
                znode(&create.path, data_length(create.data)) + owned + self.new_acl_bytes(acl)
            }
            Request::Delete(delete) => self.prepared_znode(&delete.path).map_or(0, |node| {
                let owned = if node.owner == Owner::Nobody { 0 } else { owned_bytes(&delete.path) };
                -znode(&delete.path, node.data_bytes as i64) - owned
            }),
            Request::SetData(set) => {
                let before = self.prepared_znode(&set.path).map_or(0, |node| node.data_bytes);
                (data_length(set.data) - before as i64).max(0)
            }
            Request::SetAcl(set) => self.prepared_znode(&set.path).map_or(0, |node| {
                // The old ACL is freed if no other znode has it. The count includes only applied znodes.
                let freed = match &node.acl {
                    Some(prepared) => prepared.as_deref().filter(|list| list.znode_count() == 0),
                    None => self
                        .node(&set.path)
                        .and_then(|node| node.acl_list())
                        .filter(|list| list.znode_count() == 1),
                };
                let freed = freed.map(|list| acl_bytes(&list.entries));
                self.new_acl_bytes(set.acl.as_deref().unwrap_or_default()) - freed.unwrap_or(0) as i64
            }),
            Request::Check(_) | Request::Multi(_) | system_write!() | not_a_write!() => 0,
        }
    }

    /// The memory that this ACL would add: none if a znode has it already.
    fn new_acl_bytes(&self, list: &[Acl<'_>]) -> i64 {
        let is_shared = self.acls.find(list).is_some_and(|held| held.znode_count() > 0);
        if is_shared { 0 } else { TreeCounts::acl_bytes(list) as i64 }
    }
}

fn owned_bytes(path: &str) -> i64 {
    OWNED_BYTES as i64 + path.len() as i64
}

fn data_length(data: Option<&[u8]>) -> i64 {
    data.map_or(0, <[u8]>::len) as i64
}

/// Whether the create mode is plain persistent (OP34). Other znodes also need an entry in a list of paths.
const fn is_persistent(flags: i32) -> bool {
    matches!(flags, 0 | 2)
}

/// Whether the create mode is sequential (OP34).
const fn is_sequential(flags: i32) -> bool {
    matches!(flags, 2 | 3 | 6)
}
