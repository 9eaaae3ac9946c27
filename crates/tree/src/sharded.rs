//! A hash table that grows and shrinks one shard at a time. Rehashing 5,000,000 paths at once takes over 1 s.

use hashbrown::HashTable;

const SHARDS: usize = 256;

/// Like [`HashTable`], it takes the hashes from the caller.
#[derive(Debug)]
pub struct ShardedTable<T>(Box<[HashTable<T>; SHARDS]>);

impl<T> Default for ShardedTable<T> {
    fn default() -> Self {
        Self(Box::new([const { HashTable::new() }; SHARDS]))
    }
}

/// Maps bits 32 to 47 of the hash, which `HashTable` does not use, to a shard. Equal shards would all grow at
/// nearly the same moment, so the mapping is quadratic: the first shard gets twice the last one's share.
#[inline]
fn shard_of(hash: u64) -> usize {
    let fraction = hash >> 32 & 0xffff;
    // x(2 + x) / 3 of the shards, with x in 16-bit fixed point.
    (((2 << 16) + fraction) * fraction * SHARDS as u64 / (3 << 32)) as usize
}

impl<T> ShardedTable<T> {
    /// The entry with this hash for which `is_match` returns true.
    pub fn find(&self, hash: u64, is_match: impl FnMut(&T) -> bool) -> Option<&T> {
        self.0[shard_of(hash)].find(hash, is_match)
    }

    pub(crate) fn find_mut(&mut self, hash: u64, is_match: impl FnMut(&T) -> bool) -> Option<&mut T> {
        self.0[shard_of(hash)].find_mut(hash, is_match)
    }

    /// Adds an entry that is not in the table.
    pub fn insert(&mut self, entry: T, hash_of: impl Fn(&T) -> u64) {
        let hash = hash_of(&entry);
        self.0[shard_of(hash)].insert_unique(hash, entry, hash_of);
    }

    /// Removes an entry, and shrinks its shard if that is mostly empty. Panics if the entry is missing.
    pub fn remove(&mut self, entry: &T, is_same: impl Fn(&T, &T) -> bool, hash_of: impl Fn(&T) -> u64) {
        let hash = hash_of(entry);
        let shard = &mut self.0[shard_of(hash)];
        shard.find_entry(hash, |found| is_same(found, entry)).ok().expect("it is in the table").remove();
        if shard.capacity() > 8 * shard.len().max(8) {
            shard.shrink_to(2 * shard.len(), hash_of);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        cell::Cell,
        hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    };

    /// Danger: a few insertions or removals rehash a large part of the table, or an emptied index keeps its memory.
    #[test]
    fn rehashing_is_spread_evenly() {
        const ENTRIES: u32 = 1_000_000;
        let (mut index, hashed) = (ShardedTable::default(), Cell::new(0));
        let hash_of = |entry: &u32| {
            hashed.set(hashed.get() + 1);
            BuildHasherDefault::<DefaultHasher>::new().hash_one(entry)
        };
        for grows in [true, false] {
            for first in (0..ENTRIES).step_by(10_000) {
                (first..first + 10_000).for_each(|entry| match grows {
                    true => index.insert(entry, hash_of),
                    false => index.remove(&entry, u32::eq, hash_of),
                });
                assert!(hashed.take() < 80_000, "at {first}");
            }
        }
        assert!(index.0.iter().all(|shard| shard.capacity() <= 64));
    }
}
