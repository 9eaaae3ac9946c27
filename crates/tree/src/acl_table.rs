//! The ACLs in use. Equal lists share one allocation, as in Java's `ReferenceCountedACLCache`.

use crate::{
    acl::{AclList, NodeAcl, acl_bytes, allowed},
    sharded::ShardedTable,
};
use std::{borrow::Cow, hash::BuildHasher, sync::Arc};
use zkfast_wire::{Acl, Id, Perms};

/// The number of lists that are checked for being unused when a new one is added. With 2, freeing outpaces
/// growth.
const SWEEP_STEP: usize = 2;

/// Entries with these schemes borrow the name from here, which saves an allocation.
const SCHEMES: [&str; 5] = ["digest", "ip", "sasl", "world", "x509"];

/// Interns ACLs. A round-robin *sweep* frees the unused ones. Sizes are estimates in bytes.
#[derive(Debug, Default)]
pub(crate) struct AclTable {
    /// In the order of the round-robin sweep.
    lists: Vec<Arc<AclList>>,
    /// The positions in `lists`, by the hash of the entries.
    positions: ShardedTable<usize>,
    sweep_at: usize,
    last_id: i64,
    hasher: foldhash::fast::FixedState,
    bytes: u64,
    /// The highest value of `bytes` since compaction last moved the lists.
    peak_bytes: u64,
    /// The memory of the lists that were freed since then.
    freed_bytes: u64,
}

fn owned_entry(entry: &Acl<'_>) -> Acl<'static> {
    let scheme = match SCHEMES.into_iter().find(|scheme| *scheme == entry.id.scheme) {
        Some(scheme) => Cow::Borrowed(scheme),
        None => Cow::Owned(entry.id.scheme.to_string()),
    };
    Acl { perms: entry.perms, id: Id { scheme, id: Cow::Owned(entry.id.id.to_string()) } }
}

impl AclTable {
    pub(crate) fn new(hash_seed: u64) -> Self {
        Self { hasher: foldhash::fast::FixedState::with_seed(hash_seed), ..Self::default() }
    }

    /// Every list except the open one.
    pub(crate) fn lists(&self) -> &[Arc<AclList>] {
        &self.lists
    }

    /// The shared form of a list, if the table has it.
    pub(crate) fn find(&self, list: &[Acl<'_>]) -> Option<&Arc<AclList>> {
        self.position(list).map(|position| &self.lists[position])
    }

    fn position(&self, list: &[Acl<'_>]) -> Option<usize> {
        // The derived Hash of Cow hashes the text, so owned and borrowed lists agree.
        self.positions.find(self.hasher.hash_one(list), |at| *self.lists[*at].entries == *list).copied()
    }

    /// The shared form of a list, which is added if it is new. `None` for the open ACL.
    pub(crate) fn intern(&mut self, list: &[Acl<'_>]) -> NodeAcl {
        if *list == [Acl::OPEN] {
            return None;
        }
        if let Some(found) = self.find(list) {
            return Some(found.clone());
        }
        self.sweep(SWEEP_STEP);
        self.last_id += 1;
        Some(self.insert(self.last_id, list))
    }

    /// Adds a list from a snapshot, with its id there. Equal lists with different ids share one allocation.
    pub(crate) fn adopt(&mut self, id: i64, list: &[Acl<'_>]) -> Arc<AclList> {
        self.last_id = self.last_id.max(id);
        self.find(list).cloned().unwrap_or_else(|| self.insert(id, list))
    }

    fn insert(&mut self, id: i64, list: &[Acl<'_>]) -> Arc<AclList> {
        let (entries, bytes) = (list.iter().map(owned_entry).collect(), acl_bytes(list));
        let list = Arc::new(AclList::new(id, entries, allowed(list, Perms::READ, &[]), bytes));
        self.lists.push(list.clone());
        self.positions.insert(self.lists.len() - 1, |at| self.hasher.hash_one(&*self.lists[*at].entries));
        self.bytes += bytes;
        self.peak_bytes = self.peak_bytes.max(self.bytes);
        list
    }

    /// Checks the next `steps` lists, and frees those that no version of any node references, including old
    /// versions. Returns the number that it freed.
    pub(crate) fn sweep(&mut self, steps: usize) -> usize {
        let before = self.lists.len();
        for _ in 0..steps.min(before) {
            self.sweep_at = if self.sweep_at >= self.lists.len() { 0 } else { self.sweep_at };
            if Arc::strong_count(&self.lists[self.sweep_at]) > 1 {
                self.sweep_at += 1;
            } else {
                self.remove(self.sweep_at);
            }
        }
        before - self.lists.len()
    }

    /// The last list takes the position of the removed one.
    fn remove(&mut self, position: usize) {
        let last = self.lists.len() - 1;
        let hash_of = |at: &usize| self.hasher.hash_one(&*self.lists[*at].entries);
        self.positions.remove(&position, usize::eq, hash_of);
        if position < last {
            *self.positions.find_mut(hash_of(&last), |at| *at == last).expect("every list is indexed") =
                position;
        }
        let bytes = acl_bytes(&self.lists.swap_remove(position).entries);
        self.bytes -= bytes;
        self.freed_bytes += bytes;
        if self.lists.capacity() > 8 * last.max(8) {
            self.lists.shrink_to(2 * last);
        }
    }

    /// The estimated gaps that freed lists have left in the allocator's memory, or 0 if moving the lists
    /// would not close them. The allocator puts the copies into these same gaps, so at least half must be
    /// free.
    pub(crate) fn gap_bytes(&self) -> u64 {
        let gaps = self.freed_bytes.min(self.peak_bytes);
        if gaps >= self.bytes { gaps } else { 0 }
    }

    /// Compaction is about to move all lists.
    pub(crate) const fn forget_gaps(&mut self) {
        self.peak_bytes = self.bytes;
        self.freed_bytes = 0;
    }

    /// Replaces a list by the copy that compaction has made.
    pub(crate) fn replace(&mut self, copy: Arc<AclList>) {
        let position = self.position(&copy.entries).expect("the table has each list that a znode has");
        self.lists[position] = copy;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// ZOOKEEPER-4846: a list must live exactly as long as something refers to it.
    #[test]
    fn equal_acls_are_shared_and_unused_acls_are_freed() {
        let mut table = AclTable::new(7);
        assert!(table.intern(&[Acl::OPEN]).is_none());
        let first = table.intern(&[Acl::READ_ONLY]).unwrap();
        let same = table.intern(&[Acl::READ_ONLY]).unwrap();
        assert!(Arc::ptr_eq(&first, &same));
        drop(same);
        for user in 0..1_000 {
            let id = Id { scheme: "digest".into(), id: format!("u{user}:h").into() };
            table.intern(&[Acl { perms: Perms::READ, id }]);
        }
        assert!(table.lists.len() < 10, "{} lists are kept", table.lists.len());
        assert!(Arc::ptr_eq(&first, &table.intern(&[Acl::READ_ONLY]).unwrap()));
    }
}
