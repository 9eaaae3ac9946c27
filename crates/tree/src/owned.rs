//! Znodes that are deleted automatically: ephemerals by session, containers and TTL nodes (rows T16-T24).
//!
//! The apply step keeps these lists of paths beside the tree. They are ordered, so that no result depends on
//! a hash.

use hashbrown::HashMap;
use std::collections::BTreeSet;
pub use zkfast_mvcc::Owner;
pub(crate) use zkfast_mvcc::TTL_MS_MAX;
use zkfast_wire::SessionId;

#[derive(Debug, Default)]
pub(crate) struct OwnedPaths {
    ephemerals: HashMap<SessionId, BTreeSet<Box<str>>>,
    pub(crate) ephemeral_count: usize,
    /// The total length of all paths in the lists.
    pub(crate) path_bytes: usize,
    containers: BTreeSet<Box<str>>,
    ttls: BTreeSet<Box<str>>,
    pub(crate) ttls_created: u64,
    pub(crate) ttls_deleted: u64,
}

impl OwnedPaths {
    pub(crate) fn insert(&mut self, owner: Owner, path: &str) {
        let is_new = match owner {
            Owner::Nobody => return,
            Owner::Session(session) => {
                let is_new = self.ephemerals.entry(session).or_default().insert(path.into());
                self.ephemeral_count += usize::from(is_new);
                is_new
            }
            Owner::Container => self.containers.insert(path.into()),
            Owner::Ttl(_) => self.ttls.insert(path.into()),
        };
        self.path_bytes += usize::from(is_new) * path.len();
    }

    pub(crate) fn remove(&mut self, owner: Owner, path: &str) {
        let was_there = match owner {
            Owner::Nobody => return,
            Owner::Session(session) => {
                let Some(paths) = self.ephemerals.get_mut(&session) else { return };
                let was_there = paths.remove(path);
                self.ephemeral_count -= usize::from(was_there);
                if paths.is_empty() {
                    self.ephemerals.remove(&session);
                }
                was_there
            }
            Owner::Container => self.containers.remove(path),
            Owner::Ttl(_) => self.ttls.remove(path),
        };
        self.path_bytes -= usize::from(was_there) * path.len();
    }

    /// Copies a path whose znode compaction has moved. Both were allocated at the same time, so the path's
    /// page is probably as sparse.
    pub(crate) fn reallocate(&mut self, owner: Owner, path: &str) {
        self.remove(owner, path);
        self.insert(owner, path);
    }

    /// Removes the ephemerals of a session, and returns them in path order.
    pub(crate) fn take(&mut self, session: SessionId) -> impl Iterator<Item = Box<str>> + use<> {
        let paths = self.ephemerals.remove(&session).unwrap_or_default();
        self.ephemeral_count -= paths.len();
        self.path_bytes -= paths.iter().map(|path| path.len()).sum::<usize>();
        paths.into_iter()
    }

    pub(crate) fn count_of(&self, session: SessionId) -> usize {
        self.ephemerals.get(&session).map_or(0, BTreeSet::len)
    }

    /// The ephemerals of a session, in path order.
    pub(crate) fn ephemerals(&self, session: SessionId) -> impl Iterator<Item = &str> {
        self.ephemerals.get(&session).into_iter().flatten().map(|path| &**path)
    }

    /// Sessions that own at least one ephemeral, ordered by id.
    pub(crate) fn owners(&self) -> Vec<SessionId> {
        let mut owners: Vec<_> = self.ephemerals.keys().copied().collect();
        owners.sort_unstable();
        owners
    }

    /// The containers and TTL nodes after the path `after`, in path order.
    pub(crate) fn reapable_from<'a>(&'a self, after: &'a str) -> impl Iterator<Item = &'a str> {
        use std::ops::Bound::{Excluded, Unbounded};
        let range = (Excluded(after), Unbounded);
        let mut containers = self.containers.range::<str, _>(range).peekable();
        let mut ttls = self.ttls.range::<str, _>(range).peekable();
        std::iter::from_fn(move || match (containers.peek(), ttls.peek()) {
            (Some(container), Some(ttl)) if ttl < container => ttls.next(),
            (Some(_), _) => containers.next(),
            (None, _) => ttls.next(),
        })
        .map(|path| &**path)
    }

    pub(crate) fn reapable_count(&self) -> usize {
        self.containers.len() + self.ttls.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// T17, T18. Danger: a misread owner deletes a container with a session, or keeps an ephemeral forever.
    #[test]
    fn stored_owners_mean_what_java_means() {
        for (stored, extended, expected) in [
            (0, true, Owner::Nobody),
            (i64::MIN, false, Owner::Container),
            (i64::MIN, true, Owner::Container),
            (0x0100_0000_0000_0001, true, Owner::Session(SessionId(0x0100_0000_0000_0001))),
            (0xff00_0000_0000_03e8_u64 as i64, true, Owner::Ttl(1_000)),
            (0xff00_00ff_ffff_ffff_u64 as i64, true, Owner::Ttl(TTL_MS_MAX)),
        ] {
            assert_eq!(Owner::decode(stored, extended), expected);
            assert_eq!(expected.encode(), stored);
        }
        let ttl = Owner::Ttl(5).encode();
        assert_eq!(Owner::decode(ttl, false), Owner::Session(SessionId(ttl)));
        assert_eq!(Owner::Container.visible(), SessionId(0));
    }
}
