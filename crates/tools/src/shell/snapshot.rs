//! Builds a snapshot file from znodes that were read from a server, for `export -snapshot` (rows P20-P23).
//!
//! No request can set a znode's version or sequence counter, so only a snapshot carries them to another ensemble.

use bytes::BufMut;
use std::collections::BTreeMap;
use zkfast_client::WalkedNode;
use zkfast_wire::{Acl, Stat, StatPersisted, jute};

#[derive(Default)]
pub(super) struct SnapshotBuilder {
    /// The id of each distinct ACL. They precede the nodes in the file.
    acls: BTreeMap<Vec<Acl<'static>>, i64>,
    /// The nodes, already in the file's encoding.
    nodes: Vec<u8>,
}

impl SnapshotBuilder {
    /// Adds a persistent node. Nodes must come depth first, from `/`.
    pub(super) fn add(&mut self, path: &str, node: WalkedNode) {
        let Stat { czxid, mzxid, ctime_ms, mtime_ms, version, cversion, aversion, pzxid, .. } = node.stat;
        // A snapshot's cversion is the sequence counter. Store the cversion that clients see, which is a safe
        // upper bound of it. `sequence::counter_of` could be too low and repeat numbers: in a ClickHouse
        // Keeper whose data was converted from ZooKeeper's, the cversion lacks the earlier deletions.
        let stat = StatPersisted {
            czxid,
            mzxid,
            ctime_ms,
            mtime_ms,
            version,
            cversion,
            aversion,
            ephemeral_owner: 0,
            pzxid,
        };
        let next_id = self.acls.len() as i64 + 1;
        jute::put_text(&mut self.nodes, if path == "/" { "" } else { path });
        jute::put_buffer(&mut self.nodes, node.data.as_deref());
        self.nodes.put_i64(*self.acls.entry(node.acl).or_insert(next_id));
        self.nodes.put_slice(&stat.to_bytes());
    }

    /// The bytes of the file. It has no sessions.
    pub(super) fn finish(mut self) -> Vec<u8> {
        let mut head = Vec::new();
        jute::put_count(&mut head, 0);
        jute::put_count(&mut head, self.acls.len());
        for (acl, id) in &self.acls {
            head.put_i64(*id);
            Acl::encode_list(acl, &mut head);
        }
        self.nodes.splice(..0, head);
        // The path "/" ends the nodes. `sealed` adds the file's header and checksum.
        jute::put_text(&mut self.nodes, "/");
        zkfast_storage::snapshot::sealed(self.nodes)
    }
}
