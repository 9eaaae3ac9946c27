//! Builds the multi that raises a parent's sequence counter (`shell/sequence.rs`). The same multi creates the
//! parent and the first nodes below it. So no other client can take a restored child's name, and the server
//! cannot remove a container as empty.

use super::extensions::{EXTENDED_BYTES_MAX, NodeCreation};
use crate::shell::sequence;
use zkfast_client::{CreateMode, path};
use zkfast_wire::Request;

/// Nodes join a batch until it has this size, which is far below any usual `jute.maxbuffer`.
const BYTES_MAX: usize = 4000;
/// Bytes of a part of a multi besides its path, data and ACL, with room for a counter's entry.
const PART_OVERHEAD_BYTES: usize = 80;

/// A node that is to be created, or whose counter is to be raised, or both.
pub(super) struct BatchedNode {
    pub(super) path: String,
    pub(super) creation: Option<NodeCreation>,
    /// 0 leaves the counter as it is.
    pub(super) counter: u32,
    /// The counter may be raised by one create and delete for each number, if one transaction cannot do it.
    pub(super) may_raise_in_steps: bool,
}

impl BatchedNode {
    pub(super) fn is_new_container(&self) -> bool {
        self.creation.as_ref().is_some_and(|creation| creation.mode == CreateMode::Container)
    }

    fn parent(&self) -> Option<&str> {
        path::split(&self.path).map(|(parent, _)| parent)
    }

    /// About its encoded size in the multi.
    pub(super) fn bytes(&self, chroot: &str) -> usize {
        // A counter may need the create and the delete of a temporary child.
        let parts = if self.counter > 0 { 3 } else { 1 };
        let part_bytes = PART_OVERHEAD_BYTES + chroot.len() + self.path.len();
        parts * part_bytes + self.creation.as_ref().map_or(0, NodeCreation::bytes)
    }
}

/// Whether `node` fits into `batch`, which begins with a parent whose counter is raised.
pub(super) fn fits(batch: &[BatchedNode], node: &BatchedNode, chroot: &str) -> bool {
    let (Some(first), Some(last)) = (batch.first(), batch.last()) else { return false };
    // The server removes an empty container with a raised counter, so its first child may exceed the usual
    // size.
    let fills_container = last.is_new_container() && last.counter > 0 && node.parent() == Some(&last.path);
    let bytes_max = if fills_container { EXTENDED_BYTES_MAX } else { BYTES_MAX };
    path::relative(&first.path, &node.path).is_some()
        && batch.iter().chain([node]).map(|node| node.bytes(chroot)).sum::<usize>() <= bytes_max
}

/// The number of children of `parent` that these nodes create.
pub(super) fn created_children(nodes: &[BatchedNode], parent: &str) -> u32 {
    nodes.iter().filter(|node| node.creation.is_some() && node.parent() == Some(parent)).count() as u32
}

/// The parts of the multi, each with the index of its node. Every create adds 1 to its parent's counter, so
/// the last child raises the counter, and no more numbers are skipped than necessary.
pub(super) fn parts(batch: &[BatchedNode]) -> Vec<(usize, Request<'_>)> {
    let mut parts = Vec::new();
    for (index, node) in batch.iter().enumerate() {
        let later = &batch[index + 1..];
        if let Some(creation) = &node.creation {
            let parent = node.parent().unwrap_or_default();
            let batched_parent = batch.iter().find(|other| other.path == parent);
            let counter = match created_children(later, parent) {
                0 => batched_parent.map_or(0, |parent| parent.counter).max(creation.parent_counter),
                _ => 0,
            };
            parts.push((index, creation.request(&node.path, counter)));
        }
        if node.counter > 0 && created_children(later, &node.path) == 0 {
            parts.extend(sequence::raise_at_once(&node.path, node.counter).map(|part| (index, part)));
        }
    }
    parts
}
