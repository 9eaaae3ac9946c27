//! Encodes long lists of children into cached blocks.
//!
//! A very long list is encoded one piece per turn, at the view of its request. Placeholders keep the replies' positions in
//! the output, so later events follow them (W18). The descendants of a large subtree are counted in the same way.

use super::{
    blocks::{BlockId, BlockSegment, Blocks},
    cache::{BlockCache, CacheKey},
};
use crate::{clients::flow::bounds, runtime::reply_address::ConnectionId};
use std::collections::VecDeque;
use zkfast_config::limits;
use zkfast_tree::{NodeRef, Reader};
use zkfast_wire::{Zxid, jute, reply};

pub(crate) fn child_count(node: &NodeRef<'_>) -> usize {
    node.num_children().unsigned_abs() as usize
}

/// Estimates the encoded length of the children of `node` from the first name. Siblings have similar lengths.
pub(crate) fn estimated_bytes(node: &NodeRef<'_>) -> usize {
    child_count(node) * (4 + node.children().next().map_or(0, str::len))
}

/// The exact encoded length of those names. Each follows a length of 4 bytes.
pub(crate) fn exact_bytes(node: &NodeRef<'_>) -> usize {
    node.children().map(|name| 4 + name.len()).sum()
}

/// Whether the list of the children of `node` is worth sharing.
pub(crate) fn is_long(node: &NodeRef<'_>) -> bool {
    child_count(node) >= bounds::long_list_children()
        || estimated_bytes(node) >= bounds::large_message_bytes()
}

/// Whether that list takes several turns to encode.
pub(crate) fn needs_pieces(node: &NodeRef<'_>) -> bool {
    child_count(node) > bounds::list_piece_children() || estimated_bytes(node) > bounds::list_piece_bytes()
}

/// The number of descendants of `node`, if it is known without a walk.
pub(crate) fn known_count(reader: &Reader, node: &NodeRef<'_>) -> Option<i32> {
    node.is_root().then(|| reader.node_count())?.map(|count| count as i32 - 1)
}

/// The number of descendants of `node`, unless there are too many to count at once.
pub(crate) fn short_count(node: &NodeRef<'_>) -> Option<i32> {
    let most = bounds::short_count_nodes();
    let count = (child_count(node) <= most).then(|| node.descendants().take(most + 1).count());
    count.filter(|count| *count <= most).map(|count| count as i32)
}

/// Passes the names of the next piece of children to `take`, until that returns false. `last_child` is the
/// path at which the previous piece ended, and is updated. Returns whether the list has ended.
pub(crate) fn read_names(
    reader: &Reader,
    (view, parent): (Zxid, &str),
    last_child: &mut Option<String>,
    mut take: impl FnMut(&str) -> bool,
) -> bool {
    let after = last_child.take();
    for (child, count) in reader.children_at(view, parent, after.as_deref()).zip(1..) {
        if !take(child.name()) || count == bounds::list_piece_children() {
            *last_child = Some(child.path().to_owned());
            return false;
        }
    }
    true
}

/// A list or a count that is being built in pieces.
#[derive(Debug)]
struct Build {
    path: Box<str>,
    view: Zxid,
    /// The block that will hold the result. The build retains it.
    block: BlockId,
    bytes: Vec<u8>,
    /// For a count: the number so far.
    count: Option<i32>,
    /// The path of the last node that was listed or counted.
    last_child: Option<String>,
    waiters: Vec<Waiter>,
}

impl Build {
    /// Does one turn's work. Returns whether `bytes` are complete.
    fn add_piece(&mut self, reader: &Reader) -> bool {
        let Some(count) = &mut self.count else { return self.add_names(reader) };
        let first_child = |path: &str| reader.children_at(self.view, path, None).next();
        let subtree_root =
            first_child(&self.path).and_then(|child| child.parent()).expect("it has many descendants");
        let last = self.last_child.take();
        let last = last.as_deref().unwrap_or(&self.path);
        // The walk goes on with the first child of the last node, or the next sibling of that node or of an ancestor.
        let mut next = first_child(last).or_else(|| {
            std::iter::successors(Some(last), |path| path.rsplit_once('/').map(|(parent, _)| parent))
                .take_while(|path| path.len() > self.path.len())
                .find_map(|path| reader.children_at(self.view, path, Some(path)).next())
        });
        let piece_end = *count + bounds::list_piece_children() as i32;
        while let Some(node) = next {
            *count += 1;
            if *count == piece_end {
                self.last_child = Some(node.path().to_owned());
                return false;
            }
            next = node.next_in_walk(subtree_root);
        }
        self.bytes.extend(count.to_be_bytes());
        true
    }

    fn add_names(&mut self, reader: &Reader) -> bool {
        let piece_end = self.bytes.len() + bounds::list_piece_bytes();
        read_names(reader, (self.view, &self.path), &mut self.last_child, |name| {
            jute::put_text(&mut self.bytes, name);
            self.bytes.len() < piece_end
        })
    }
}

/// A connection that waits for a list, and the block with its reply's header, whose length is not known yet.
pub(crate) type Waiter = (ConnectionId, BlockId);

fn cache_key<'a>(node: &NodeRef<'a>) -> CacheKey<'a> {
    (node.path(), [node.persisted().czxid, node.persisted().pzxid])
}

#[derive(Debug, Default)]
pub(crate) struct Lists {
    pub(crate) cache: BlockCache,
    /// Oldest view first.
    builds: VecDeque<Build>,
}

impl Lists {
    pub(crate) fn find_cached(&self, node: &NodeRef<'_>) -> Option<BlockSegment> {
        self.cache.find(cache_key(node))
    }

    /// Encodes a list or starts to, and caches it. The segment is a placeholder until the list is complete.
    /// `node` is read at `view`, and its names take about `expected_bytes`.
    pub(crate) fn encode(
        &mut self,
        node: &NodeRef<'_>,
        view: Zxid,
        expected_bytes: usize,
        blocks: &mut Blocks,
    ) -> BlockSegment {
        let estimate = expected_bytes.min(limits::OUTPUT_BYTES);
        let mut bytes = Vec::with_capacity(4 + estimate + estimate / 8);
        let names = if !needs_pieces(node) {
            reply::put_names(&mut bytes, node.children());
            blocks.insert(bytes)
        } else {
            jute::put_count(&mut bytes, child_count(node));
            self.begin_build(node, view, (bytes, estimate), None, blocks)
        };
        self.cache.insert(cache_key(node), names, blocks);
        names
    }

    /// Starts to count the descendants of `node`, beginning with `initial_count`. Returns a placeholder,
    /// as [`Self::encode`] does.
    pub(crate) fn begin_count(
        &mut self,
        node: &NodeRef<'_>,
        view: Zxid,
        initial_count: i32,
        blocks: &mut Blocks,
    ) -> BlockSegment {
        self.begin_build(node, view, (Vec::new(), size_of::<i32>()), Some(initial_count), blocks)
    }

    fn begin_build(
        &mut self,
        node: &NodeRef<'_>,
        view: Zxid,
        (bytes, expected_bytes): (Vec<u8>, usize),
        count: Option<i32>,
        blocks: &mut Blocks,
    ) -> BlockSegment {
        let placeholder = blocks.reserve_list(expected_bytes);
        let (path, block) = (node.path().into(), placeholder.block);
        blocks.retain(block);
        let build = Build { path, view, block, bytes, count, last_child: None, waiters: Vec::new() };
        self.builds.push_back(build);
        placeholder
    }

    /// The connections that wait for these names, if they are still being built.
    pub(crate) fn waiters(&mut self, names: BlockSegment) -> Option<&mut Vec<Waiter>> {
        self.builds.iter_mut().find(|build| build.block == names.block).map(|build| &mut build.waiters)
    }

    /// The view that the core's reader must hold: that of the oldest list that is being built.
    pub(crate) fn needed_view(&self) -> Option<Zxid> {
        self.builds.front().map(|build| build.view)
    }

    /// Adds a piece to the oldest list. If that completes it, calls `deliver` for each waiter. `charge` maps
    /// the list's length to the bytes that count against the memory limit.
    pub(crate) fn build_piece(
        &mut self,
        reader: &Reader,
        blocks: &mut Blocks,
        charge: impl FnOnce(usize) -> usize,
        mut deliver: impl FnMut(Waiter, BlockSegment, &mut Blocks),
    ) {
        let Some(mut build) = self.builds.pop_front() else { return };
        if !build.add_piece(reader) {
            return self.builds.push_front(build);
        }
        let names = blocks.fill_list(build.block, charge(build.bytes.len()), build.bytes);
        self.cache.complete(names);
        build.waiters.into_iter().for_each(|waiter| deliver(waiter, names, blocks));
        blocks.release(build.block);
    }

    /// Drops all lists. Returns the connections that were waiting for one.
    pub(crate) fn clear(&mut self, blocks: &mut Blocks) -> Vec<Waiter> {
        self.cache.clear(blocks);
        self.builds.iter().for_each(|build| blocks.release(build.block));
        self.builds.drain(..).flat_map(|build| build.waiters).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;
    use zkfast_tree::{Tree, TreeConfig, WriteRequest};
    use zkfast_wire::{Acl, OpCode, Request, SessionId, request::CreateRequest, request::PathVersion};

    struct World {
        tree: Tree,
        zxid: i64,
        blocks: Blocks,
    }

    impl World {
        fn change(&mut self, request: &Request<'_>) {
            self.zxid += 1;
            let write = WriteRequest {
                session: SessionId(0),
                cxid: 0,
                zxid: Zxid(self.zxid),
                time_ms: self.zxid,
                op: request.op(),
                request,
                identities: &[],
            };
            let mut record = BytesMut::new();
            assert!(self.tree.prepare(&write, &mut record).error.is_ok());
            self.tree.apply(&record.into()).expect("just prepared");
        }

        fn create(&mut self, path: &str) {
            let acl = Some(vec![Acl::OPEN]);
            let create = CreateRequest { path: path.into(), data: None, acl, flags: 0, ttl_ms: None };
            self.change(&Request::Create(OpCode::Create, create));
        }

        fn delete(&mut self, path: &str) {
            self.change(&Request::Delete(PathVersion { path: path.into(), version: -1 }));
        }

        fn check(&mut self, lists: &mut Lists, path: &str) {
            let node = self.tree.node(path).expect("a node");
            let mut expected = Vec::new();
            reply::put_names(&mut expected, node.children());
            // The first call builds the list, and the second finds it.
            for time in 0..2 {
                let names = lists
                    .find_cached(&node)
                    .unwrap_or_else(|| lists.encode(&node, Zxid(self.zxid), 0, &mut self.blocks));
                assert_eq!(self.blocks.bytes(names), expected, "{path}, time {time}");
            }
            assert!(lists.find_cached(&node).is_some());
        }
    }

    /// Danger: a client that was notified of a change reads the list from before it, also where a node was deleted
    /// and created again with as many children.
    #[test]
    fn cached_list_is_never_stale() {
        let config = TreeConfig { local_sessions: true, ..TreeConfig::default() };
        let mut world = World { tree: Tree::new(config), zxid: 0, blocks: Blocks::default() };
        let mut lists = Lists::default();
        lists.cache.idle_bytes_max = limits::LISTS_BYTES_MAX;
        world.create("/long");
        for child in 0..limits::LIST_KEPT_MIN {
            world.create(&format!("/long/{child}"));
        }
        world.check(&mut lists, "/long");
        world.create("/long/new");
        world.check(&mut lists, "/long");
        world.delete("/long/0");
        world.create("/long/1/grandchild");
        world.check(&mut lists, "/long");
        assert!(world.blocks.take_freed_bytes() > 0, "older versions are dropped");
        for other in 0..=limits::LISTS_MAX {
            let path = format!("/other{other}");
            world.create(&path);
            for child in 0..limits::LIST_KEPT_MIN {
                world.create(&format!("{path}/{child}"));
            }
            world.check(&mut lists, &path);
        }
        assert!(
            lists.find_cached(&world.tree.node("/long").unwrap()).is_none(),
            "the oldest one was evicted"
        );
        world.check(&mut lists, "/long");
    }
}
