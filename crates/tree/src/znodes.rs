//! The types of the version store (`zkfast-mvcc`) that this crate uses, and a walk over a subtree.

pub(crate) use zkfast_mvcc::{
    Bookmark, ChildCounters, Key, NewNode, NodeRef, PathHasher, ZnodeReader, Znodes,
};

/// `top`, if it exists, and all znodes below it.
pub(crate) fn subtree(top: Option<NodeRef<'_>>) -> impl Iterator<Item = NodeRef<'_>> {
    std::iter::successors(top, move |node| node.next_in_walk(top?))
}
