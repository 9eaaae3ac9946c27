//! The sizes of subtrees, and the largest children of a znode.
//!
//! The tree keeps no totals, because every write would pay for them. Bytes are those of `zkfast cli du`: the
//! data that the visitor could read. Znodes are those of `getAllChildrenNumber`, which ignores ACLs below.

use super::{Visitor, walk::ReadAccess};
use crate::guard::Denial;
use std::{cmp::Reverse, collections::BinaryHeap, ops::ControlFlow, time::Instant};
use zkfast_client::path;
use zkfast_tree::{NodeRef, owned::Owner};

/// A ranking checks its deadline each time that it has counted so many znodes.
const CLOCK_EVERY_ZNODES: usize = 1024;

/// The size of a znode and all znodes below it.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct SubtreeSize {
    pub(super) znodes: usize,
    pub(super) bytes: u64,
    pub(super) ephemerals: usize,
    /// The count stopped at its limit.
    pub(super) is_cut: bool,
    /// `bytes` and `ephemerals` lack znodes that the visitor may not read.
    pub(super) has_unreadable: bool,
    /// A visitor with other identities may get another size.
    pub(super) is_personal: bool,
}

impl SubtreeSize {
    fn add(&mut self, other: Self) {
        self.znodes += other.znodes;
        self.bytes += other.bytes;
        self.ephemerals += other.ephemerals;
        self.has_unreadable |= other.has_unreadable;
        self.is_personal |= other.is_personal;
    }

    fn add_znode(&mut self, node: NodeRef<'_>, access: ReadAccess) {
        self.znodes += 1;
        self.is_personal |= matches!(access, ReadAccess::Granted | ReadAccess::Denied);
        self.has_unreadable |= access == ReadAccess::Denied;
        if matches!(access, ReadAccess::Everybody | ReadAccess::Granted) {
            self.bytes += node.data_bytes() as u64;
            self.ephemerals += usize::from(matches!(node.owner(), Owner::Session(_)));
        }
    }
}

/// The part of a size by which children are ranked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SizeOrder {
    Bytes,
    Znodes,
}

/// The size of the subtree at `top`, with at most `descendants_max` znodes below it.
pub(super) fn measure(
    visitor: &mut Visitor,
    top: &str,
    descendants_max: usize,
) -> Result<SubtreeSize, Denial> {
    let mut size = SubtreeSize::default();
    let flow = visitor.walk(top, |node, access| {
        if size.znodes > descendants_max {
            return ControlFlow::Break(());
        }
        size.add_znode(node, access);
        ControlFlow::Continue(())
    })?;
    Ok(SubtreeSize { is_cut: flow.is_break(), ..size })
}

/// Finds the largest children of a znode in one walk, and stores no others.
pub(super) struct Ranking<F> {
    order: SizeOrder,
    children_max: usize,
    is_wanted: F,
    /// The child that would be listed last is on top.
    largest: BinaryHeap<(Reverse<u64>, String, SubtreeSize)>,
    /// The children whose names are wanted.
    pub(super) matching: usize,
    pub(super) total: SubtreeSize,
}

impl<F: Fn(&str) -> bool> Ranking<F> {
    pub(super) fn new(order: SizeOrder, children_max: usize, is_wanted: F) -> Self {
        let (largest, total) = (BinaryHeap::new(), SubtreeSize::default());
        Self { order, children_max, is_wanted, largest, matching: 0, total }
    }

    /// Ranks the children of `top`, which the visitor may read. At `until`, it stops and marks the total as
    /// cut.
    pub(super) fn count(&mut self, visitor: &mut Visitor, top: &str, until: Instant) -> Result<(), Denial> {
        let name_offset = path::child(top, "").len();
        // `name`, `size` and `is_readable` describe the child that is being counted. The first size has only
        // `top` itself, and no name.
        let (mut name, mut size, mut is_readable) = (String::new(), SubtreeSize::default(), false);
        let flow = visitor.walk(top, |node, access| {
            let counted = self.total.znodes + size.znodes;
            if counted % CLOCK_EVERY_ZNODES == 1 && Instant::now() >= until {
                return ControlFlow::Break(());
            }
            // A child of `top` ends the count of the previous child.
            if counted > 0 && node.path().len() == name_offset + node.name().len() {
                self.add_child(&name, std::mem::take(&mut size), is_readable);
                node.name().clone_into(&mut name);
                is_readable = matches!(access, ReadAccess::Everybody | ReadAccess::Granted);
            }
            size.add_znode(node, access);
            ControlFlow::Continue(())
        })?;
        self.total.is_cut = flow.is_break();
        self.add_child(&name, SubtreeSize { is_cut: flow.is_break(), ..size }, is_readable);
        Ok(())
    }

    fn add_child(&mut self, name: &str, size: SubtreeSize, is_readable: bool) {
        self.total.add(size);
        if name.is_empty() || !(self.is_wanted)(name) {
            return;
        }
        self.matching += 1;
        let rank = Reverse(match self.order {
            // The position of an unreadable child must not reveal its size.
            _ if !is_readable => 0,
            SizeOrder::Bytes => size.bytes,
            SizeOrder::Znodes => size.znodes as u64,
        });
        if self.largest.len() == self.children_max {
            if self.largest.peek().is_some_and(|(last, other, _)| (*last, other.as_str()) < (rank, name)) {
                return;
            }
            self.largest.pop();
        }
        self.largest.push((rank, name.to_owned(), size));
    }

    /// The largest child first; children of equal size by name.
    pub(super) fn into_children(self) -> impl Iterator<Item = (String, SubtreeSize)> {
        self.largest.into_sorted_vec().into_iter().map(|(_, name, size)| (name, size))
    }
}
