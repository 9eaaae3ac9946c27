//! Looks up znodes directly in a snapshot's bytes. A member that has no memory for two trees uses this to
//! compare its own tree with a leader's snapshot.

use crate::{
    Contradiction, Tree,
    continuity::{self, LaterNode, LaterState},
    owned::Owner,
    path,
    snapshot::{SnapshotDecodeError, SnapshotNode, misplaced_node, skip_to_nodes},
};
use hashbrown::HashTable;
use std::{borrow::Cow, hash::BuildHasher};
use zkfast_wire::{Decoder, StatPersisted, Zxid};

/// Marks the end of a list of entries. 0 is the root's number, and the root is never a child.
const NONE: u32 = 0;

struct Entry {
    offset: usize,
    first_child: u32,
    next_sibling: u32,
}

/// Finds the znodes in the body of a snapshot, with about 24 bytes of memory for each.
pub struct SnapshotIndex<'a> {
    bytes: &'a [u8],
    zxid: Zxid,
    entries: Vec<Entry>,
    by_path: HashTable<u32>,
    hasher: foldhash::fast::FixedState,
    extended_types: bool,
}

impl<'a> SnapshotIndex<'a> {
    /// Indexes the body of the snapshot at `zxid`, for comparing it with `own`. Fails where loading would.
    pub fn new(bytes: &'a [u8], zxid: Zxid, own: &Tree) -> Result<Self, SnapshotDecodeError> {
        // Count the nodes first, because growing the tables would need 50 % more memory.
        let (mut decoder, mut count) = (skip_to_nodes(bytes)?, 0);
        while SnapshotNode::decode(&mut decoder)?.is_some() {
            count += 1;
        }
        let mut index = Self {
            bytes,
            zxid,
            entries: Vec::with_capacity(count),
            by_path: HashTable::with_capacity(count),
            hasher: foldhash::fast::FixedState::with_seed(own.config.hash_seed),
            extended_types: own.config.extended_types,
        };
        let mut decoder = skip_to_nodes(bytes)?;
        while let Some(node) = SnapshotNode::decode(&mut decoder)? {
            if index.add(&node).is_none() {
                return Err(misplaced_node(&node.path, node.offset));
            }
        }
        match count {
            0 => Err(misplaced_node(path::ROOT, decoder.offset())),
            _ => Ok(index),
        }
    }

    /// Adds a znode. Returns `None` unless the root comes first, and each other znode once and after its
    /// parent.
    fn add(&mut self, node: &SnapshotNode<'_>) -> Option<()> {
        let number = u32::try_from(self.entries.len()).ok()?;
        if self.number_of(&node.path).is_some() || (number == 0) != (node.path == path::ROOT) {
            return None;
        }
        let mut next_sibling = NONE;
        if number != 0 {
            let parent = self.number_of(path::parent(&node.path)?)?;
            next_sibling = std::mem::replace(&mut self.entries[parent as usize].first_child, number);
        }
        self.entries.push(Entry { offset: node.offset, first_child: NONE, next_sibling });
        let Self { bytes, entries, by_path, hasher, .. } = self;
        let rehash = |number: &u32| hasher.hash_one(&*decode(bytes, &entries[*number as usize]).path);
        by_path.insert_unique(hasher.hash_one(&*node.path), number, rehash);
        Some(())
    }

    fn number_of(&self, path: &str) -> Option<u32> {
        let has_path = |number: &u32| decode(self.bytes, &self.entries[*number as usize]).path == path;
        self.by_path.find(self.hasher.hash_one(path), has_path).copied()
    }

    /// As [`Tree::contradiction_in`] with the loaded snapshot.
    pub fn contradiction_of(&self, own: &Tree, through: Zxid) -> Option<Contradiction> {
        continuity::contradiction(own, self, through)
    }

    /// As [`Tree::shows_write_between`] on the loaded snapshot.
    pub fn shows_write_between(&self, after: Zxid, before: Zxid) -> bool {
        continuity::shows_write_between(self, after, before)
    }

    /// As [`Tree::newest_write_is_in`] with the loaded snapshot.
    pub fn shows_newest_write_of(&self, own: &Tree) -> bool {
        continuity::shows_newest_write(own, self)
    }
}

fn decode<'a>(bytes: &'a [u8], entry: &Entry) -> SnapshotNode<'a> {
    let node = SnapshotNode::decode(&mut Decoder::new(&bytes[entry.offset..]));
    node.ok().flatten().expect("it was decoded when it was indexed")
}

#[derive(Clone, Copy)]
pub(crate) struct IndexedNode<'i> {
    index: &'i SnapshotIndex<'i>,
    entry: &'i Entry,
}

impl<'i> IndexedNode<'i> {
    fn children(self) -> impl Iterator<Item = Self> {
        let at = move |number: u32| {
            (number != NONE).then(|| Self { entry: &self.index.entries[number as usize], ..self })
        };
        std::iter::successors(at(self.entry.first_child), move |child| at(child.entry.next_sibling))
    }
}

impl<'i> LaterState for &'i SnapshotIndex<'i> {
    type Node = IndexedNode<'i>;

    fn find(self, path: &str) -> Option<Self::Node> {
        Some(IndexedNode { index: self, entry: &self.entries[self.number_of(path)? as usize] })
    }

    fn zxid(self) -> Zxid {
        self.zxid
    }
}

impl LaterNode for IndexedNode<'_> {
    fn full_path(&self) -> Cow<'_, str> {
        decode(self.index.bytes, self.entry).path
    }

    fn stored_stat(self) -> StatPersisted {
        decode(self.index.bytes, self.entry).stat
    }

    fn count_children(self) -> usize {
        self.children().count()
    }

    fn lasting_children(self) -> impl Iterator<Item = Self> {
        self.children().filter(|child| {
            let node = decode(child.index.bytes, child.entry);
            let owner = Owner::decode(node.stat.ephemeral_owner, child.index.extended_types);
            continuity::is_lasting(&node.path, owner)
        })
    }
}
