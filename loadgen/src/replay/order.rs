//! Finds the earlier writes that a replayed write must wait for: those of other connections (*links*) on the
//! same znode, its parent or its children.
//!
//! A write *changes* its znode, and a creation or deletion also *needs* the parent. Writes that only need a
//! znode do not wait for each other, so siblings are created in parallel. A server keeps the order within one
//! link by itself.
//!
//! A close also waits for the writes that delete its link's ephemerals, or it would delete them first.

use super::outline::{Edit, Effect, parent};
use std::collections::{BTreeMap, HashMap};

/// A link, and the number of a write. The numbers rise in the order of the log.
pub(super) type WriteId = (usize, u64);

#[derive(Default)]
struct ZnodeWrites {
    last_change: Option<WriteId>,
    /// For each link, its last write since `last_change` that needs the znode.
    dependents: BTreeMap<usize, u64>,
}

#[derive(Default)]
pub(super) struct WriteOrder {
    /// Has entries only for writes that are not answered yet.
    znodes: HashMap<String, ZnodeWrites>,
    /// For each link, the last write of each other link that has deleted one of its ephemerals.
    deleters: HashMap<usize, BTreeMap<usize, u64>>,
}

/// The znodes of a write, each with whether the write changes it.
fn znodes(edits: &[Edit]) -> impl Iterator<Item = (&str, bool)> {
    edits.iter().flat_map(|Edit { path, effect }| {
        let parent = parent(path).filter(|_| matches!(effect, Effect::Create { .. } | Effect::Delete { .. }));
        parent.map(|parent| (parent, false)).into_iter().chain([(path.as_str(), *effect != Effect::Check)])
    })
}

impl WriteOrder {
    /// Adds a write, and returns those that must be answered before it is sent.
    pub(super) fn enter(&mut self, (link, number): WriteId, edits: &[Edit]) -> Vec<WriteId> {
        let mut earlier = Vec::new();
        for (path, changes) in znodes(edits) {
            let writes = self.znodes.entry(path.to_owned()).or_default();
            earlier.extend(writes.last_change);
            if changes {
                earlier.extend(std::mem::take(&mut writes.dependents));
                writes.last_change = Some((link, number));
            } else {
                writes.dependents.insert(link, number);
            }
        }
        earlier.retain(|(other, _)| *other != link);
        earlier
    }

    /// Records that a write deletes an ephemeral of the link `owner`.
    pub(super) fn note_deleter(&mut self, (link, number): WriteId, owner: usize) {
        self.deleters.entry(owner).or_default().insert(link, number);
    }

    /// The further writes that a close of the link `owner` must wait for.
    pub(super) fn take_deleters(&mut self, owner: usize) -> impl Iterator<Item = WriteId> {
        self.deleters.remove(&owner).into_iter().flatten()
    }

    /// Removes a write that is answered.
    pub(super) fn leave(&mut self, (link, number): WriteId, edits: &[Edit]) {
        for (path, _) in znodes(edits) {
            let Some(writes) = self.znodes.get_mut(path) else { continue };
            writes.last_change.take_if(|last_change| *last_change == (link, number));
            if writes.dependents.get(&link) == Some(&number) {
                writes.dependents.remove(&link);
            }
            if writes.last_change.is_none() && writes.dependents.is_empty() {
                self.znodes.remove(path);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a write overtakes one that it depends on, or unrelated writes are serialized.
    #[test]
    fn a_write_waits_only_for_related_writes_of_other_links() {
        let create = Effect::Create { bytes: 0, is_ephemeral: false };
        let delete = Effect::Delete { owner: None };
        let story: [(usize, &str, Effect, &[u64]); 8] = [
            (1, "/a", create, &[]),
            (2, "/a/x", create, &[0]),
            (3, "/a/y", create, &[0]),
            (3, "/a/y", delete, &[0]),
            (4, "/b", create, &[]),
            (4, "/a/x", delete, &[0, 1]),
            (1, "/a", delete, &[1, 3, 5]),
            (2, "/b", Effect::Check, &[4]),
        ];
        let mut order = WriteOrder::default();
        let edit = |path: &str, effect| [Edit { path: path.to_owned(), effect }];
        for (number, (link, path, effect, expected)) in (0..).zip(story) {
            let earlier = order.enter((link, number), &edit(path, effect));
            assert_eq!(earlier.iter().map(|write| write.1).collect::<Vec<_>>(), expected, "write {number}");
        }
        for (number, (link, path, effect, _)) in (0..).zip(story) {
            order.leave((link, number), &edit(path, effect));
        }
        assert!(order.znodes.is_empty(), "answered writes take no memory");
    }
}
