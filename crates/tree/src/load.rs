//! Builds a tree from a snapshot in two stages that can run on different threads: [`NodeDecoder`] decodes
//! znodes and computes their hashes and digests, and [`TreeLoader`] inserts them.

use crate::{
    SnapshotDecodeError, Tree, TreeConfig,
    acl::{NodeAcl, OPEN_ID},
    digest::node_crc,
    owned::Owner,
    path,
    snapshot::{SnapshotNode, decode_acl, decode_count, misplaced_node},
    znodes::{Key, PathHasher},
};
use hashbrown::HashMap;
use zkfast_wire::{Acl, DecodeError, Decoder, Id, Perms, SessionId, StatPersisted};

/// The ACL of a node whose ACL id is missing from the snapshot's map (P30, ZOOKEEPER-4846). It allows only
/// super users, until the replay of the log restores the real ACL.
const MISSING_ACL: Acl<'static> = Acl { perms: Perms(0), id: Id::new("world", "anyone") };

/// Bytes of the snapshot in one batch: about a millisecond of work, so that threads rarely wake each other.
const BATCH_BYTES: usize = 256 << 10;

/// The table entry of the znode this many places ahead is prefetched.
const PREFETCHED_AHEAD: usize = 8;

/// The table is sized in advance only above this many znodes. Fewer fit into the smallest table.
const SIZED_FROM: usize = 8192;

/// Consecutive znodes of a snapshot.
#[derive(Default)]
pub struct NodeBatch<'a>(Vec<HashedNode<'a>>);

impl NodeBatch<'_> {
    /// Its memory, without the snapshot's own bytes.
    pub fn bytes(&self) -> usize {
        self.0.capacity() * size_of::<HashedNode<'_>>()
    }
}

struct HashedNode<'a> {
    node: SnapshotNode<'a>,
    hash: u64,
    /// The length and the hash of the parent's path. The length is 0 for an invalid path.
    parent: (usize, u64),
    crc: u32,
}

impl<'a> HashedNode<'a> {
    #[inline(always)]
    fn new(mut node: SnapshotNode<'a>, config: &TreeConfig) -> Self {
        // The root and the system znodes are permanent: an owner must not delete them or change the digest.
        if node.stat.ephemeral_owner != 0 && path::is_protected(&node.path) {
            node.stat.ephemeral_owner = 0;
        }
        let hasher = PathHasher::new(config.hash_seed);
        let parent = path::parent(&node.path).unwrap_or_default();
        Self {
            hash: hasher.hash(node.path.as_bytes()),
            parent: (parent.len(), hasher.hash(parent.as_bytes())),
            crc: if config.has_digests { node_crc(&node.path, node.data, &node.stat) } else { 0 },
            node,
        }
    }
}

/// The stage that decodes znodes. It needs no tree.
#[derive(Clone)]
pub struct NodeDecoder<'a> {
    decoder: Decoder<'a>,
    config: TreeConfig,
    has_ended: bool,
}

impl<'a> NodeDecoder<'a> {
    /// Replaces the batch by the next znodes. Returns false if there are none.
    pub fn fill(&mut self, NodeBatch(nodes): &mut NodeBatch<'a>) -> Result<bool, DecodeError> {
        nodes.clear();
        let end = self.decoder.offset() + BATCH_BYTES;
        while !self.has_ended && self.decoder.offset() < end {
            match SnapshotNode::decode(&mut self.decoder)? {
                Some(node) => nodes.push(HashedNode::new(node, &self.config)),
                None => self.has_ended = true,
            }
        }
        Ok(!nodes.is_empty())
    }
}

/// The stage that builds the tree. [`load`](crate::snapshot::load) shows how to use both stages.
pub struct TreeLoader {
    tree: Tree,
    /// The ACLs, by their ids in the snapshot.
    acls: HashMap<i64, NodeAcl>,
    snapshot_bytes: usize,
    /// The number of znodes for which the table was last sized.
    table_capacity: usize,
}

impl TreeLoader {
    /// Loads the sessions and the ACLs of a snapshot's body.
    pub fn begin(config: TreeConfig, bytes: &[u8]) -> Result<(Self, NodeDecoder<'_>), SnapshotDecodeError> {
        let mut tree = Tree::empty(config.clone());
        let mut decoder = Decoder::new(bytes);
        let sessions = decode_count(&mut decoder, "image.sessions")?;
        for _ in 0..sessions {
            let session = SessionId(decoder.i64("image.sessions.id")?);
            tree.sessions.put(session, decoder.i32("image.sessions.timeout")?);
        }
        let count = decode_count(&mut decoder, "image.acls")?;
        let mut acls = HashMap::with_capacity(count);
        for _ in 0..count {
            let id = decoder.i64("image.acls.id")?;
            let list = decode_acl(&mut decoder)?;
            // Apache numbers the open list like any other when a client sent it.
            acls.insert(id, (*list != [Acl::OPEN]).then(|| tree.acls.adopt(id, &list)));
        }
        Ok((
            Self { tree, acls, snapshot_bytes: bytes.len(), table_capacity: 0 },
            NodeDecoder { decoder, config, has_ended: false },
        ))
    }

    /// Inserts the decoder's next batch.
    pub fn add(&mut self, NodeBatch(nodes): &NodeBatch<'_>) -> Result<(), SnapshotDecodeError> {
        // Inserting into a table that is always nearly full would take a third of the instructions. A
        // snapshot does not state its number of znodes, so extrapolate it from the bytes read so far.
        let count = self.tree.znodes.count();
        if let Some(HashedNode { node, .. }) =
            nodes.first().filter(|_| count > self.table_capacity.max(SIZED_FROM))
        {
            let expected = (self.snapshot_bytes / (node.offset / count)).min(8 * count);
            if expected > count + count / 4 {
                self.table_capacity = expected;
                self.tree.znodes.resize_table(expected);
            }
        }
        for (index, hashed @ HashedNode { node, .. }) in nodes.iter().enumerate() {
            if let Some(ahead) = nodes.get(index + PREFETCHED_AHEAD) {
                self.tree.znodes.prefetch_entry(ahead.hash);
            }
            let list = match self.acls.get(&node.acl_id) {
                Some(list) => list.clone(),
                None if node.acl_id == OPEN_ID => None,
                None => self.tree.acls.intern(&[MISSING_ACL]),
            };
            if !self.tree.load_node(hashed, list) {
                return Err(misplaced_node(&node.path, node.offset));
            }
        }
        Ok(())
    }

    /// Returns the tree, and the number of bytes that the decoder has consumed.
    pub fn finish(mut self, nodes: &NodeDecoder<'_>) -> Result<(Tree, usize), SnapshotDecodeError> {
        assert!(nodes.has_ended);
        // `data_bytes` is 0 only if the snapshot has no root.
        if self.tree.data_bytes == 0 {
            return Err(misplaced_node(path::ROOT, nodes.decoder.offset()));
        }
        // Shrink the table if the extrapolation was too high by more than 1/16.
        if self.tree.znodes.count() < self.table_capacity - self.table_capacity / 16 {
            self.tree.znodes.resize_table(0);
        }
        self.tree.add_system_nodes();
        self.tree.load_quotas();
        Ok((self.tree, nodes.decoder.offset()))
    }
}

impl Tree {
    /// Adds the system znodes that an old snapshot may lack. Clients read `/zookeeper/config` at startup
    /// (OP33).
    pub(crate) fn add_system_nodes(&mut self) {
        let readable = self.acls.intern(&[Acl::READ_ONLY]);
        let open = [path::ROOT, path::ZOOKEEPER, path::QUOTA].map(|path| (path, 0, None));
        for (path, aversion, acl) in open.into_iter().chain([(path::CONFIG, -1, readable)]) {
            let stat = StatPersisted { aversion, ..StatPersisted::default() };
            let node = SnapshotNode { offset: 0, path: path.into(), data: Some(&[]), acl_id: OPEN_ID, stat };
            self.load_node(&HashedNode::new(node, &self.config), acl);
        }
        self.digests.forget_prepared();
    }

    /// Adds a znode. The first must be the root, which replaces the empty root. Returns false if the znode
    /// exists, or its parent does not.
    #[inline]
    fn load_node(&mut self, hashed: &HashedNode<'_>, acl: NodeAcl) -> bool {
        let HashedNode { node: SnapshotNode { ref path, data, ref stat, .. }, hash, parent, crc } = *hashed;
        let bytes = (path.len() + data.map_or(0, <[u8]>::len)) as u64;
        // `data_bytes` is 0 until the root is loaded.
        if self.data_bytes > 0 {
            let (key, parent) = (Key { path, hash }, Key { path: &path[..parent.0], hash: parent.1 });
            let Some(mut parent) =
                self.znodes.node_mut(parent).filter(|parent| parent.find_node(key).is_none())
            else {
                return false;
            };
            let owner = Owner::decode(stat.ephemeral_owner, self.config.extended_types);
            parent.load_child(key, stat, owner, acl, data).node().set_crc(crc);
            self.data_bytes += bytes;
            self.owned.insert(owner, path);
        } else if path == path::ROOT {
            // Java's map of nodes holds the root under "" and "/" (T4).
            self.data_bytes += bytes + bytes - 1;
            self.znodes.root_mut().load_root(stat, acl, data);
            self.znodes.root_mut().node().set_crc(crc);
        } else {
            return false;
        }
        self.digests.replace_applied_crc(0, crc);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_wire::jute;

    /// Danger: the start deletes a system znode as a dead ephemeral, or no later snapshot matches the digest.
    #[test]
    fn system_znodes_are_loaded_without_an_owner() {
        // No sessions and no ACLs.
        let mut body = vec![0; 8];
        for path in ["", path::ZOOKEEPER, path::QUOTA, path::CONFIG] {
            jute::put_text(&mut body, path);
            jute::put_buffer(&mut body, None);
            body.extend(OPEN_ID.to_be_bytes());
            body.extend(StatPersisted { ephemeral_owner: 5, ..StatPersisted::default() }.to_bytes());
        }
        jute::put_text(&mut body, path::ROOT);
        let config = TreeConfig { has_digests: true, ..TreeConfig::default() };
        let (mut tree, _) = crate::snapshot::load(config, &body).expect("a snapshot");
        assert_eq!(tree.digest(), tree.recounted_digest());
        assert_eq!(tree.remove_dead_ephemerals(), Ok(0));
    }
}
