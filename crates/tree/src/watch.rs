//! The interest masks: for each path, the client cores that may have a watch on it. The pipeline wakes only
//! those cores, and a core skips the other changes.
//!
//! The watches themselves are in the client core that owns the connection. A bit may be set needlessly if two
//! paths share a bucket, which costs one wake-up. A needed bit is never missing.
//!
//! No event is missed. A core sets its bit *before* it reads the node on which it sets a watch, and the
//! pipeline reads the masks *after* it has pushed the batch. Both sides have a sequentially consistent fence.
//! So either the pipeline sees the bit, or the core finds the batch in its lane before it sleeps.
//!
//! `tests/loom` compiles this file with its own atomics, and with few buckets because those are slow.

use crate::{
    Change, ChangeKind,
    atomic::{AtomicU64, Ordering, fence},
    path,
};
use std::{
    cell::RefCell,
    hash::{BuildHasher, Hasher},
    sync::Arc,
};

/// The buckets for watches on one path, whether it exists or not: 512 KiB. With 65,536 watched paths, two
/// thirds of the changes to other paths wake a sleeping core needlessly.
const BUCKETS: usize = if cfg!(loom) { 2 } else { 1 << 16 };
/// Buckets for recursive watches, which are few.
const RECURSIVE_BUCKETS: usize = if cfg!(loom) { 2 } else { 1 << 12 };
/// The number of bits in a mask.
pub(crate) const CORES_MAX: u32 = 64;

/// Hashes paths so that the hashes of all ancestors of a path cost time linear in its length, not the square of its depth.
///
/// A path is hashed in blocks, each seeded with the hash of those before it. Most paths are one block.
#[derive(Clone, Debug, Default)]
pub struct PrefixHasher<S>(S);

impl<S: BuildHasher> PrefixHasher<S> {
    const BLOCK_BYTES: usize = 256;

    /// The hasher of the blocks.
    pub fn inner(&self) -> &S {
        &self.0
    }

    /// The hash of any text.
    #[inline]
    pub fn hash(&self, path: &str) -> u64 {
        self.hash_blocks(path.as_bytes(), &mut (0, 0))
    }

    /// The ancestors of a valid path with their hashes, the root first. The path itself is not among them.
    pub fn ancestors<'a>(&self, path: &'a str) -> impl Iterator<Item = (&'a str, u64)> {
        let mut done = (0, 0);
        let slashes = path.bytes().enumerate().filter(|(_, byte)| *byte == b'/');
        let ends = slashes.map(|(at, _)| at.max(1)).filter(move |end| *end < path.len());
        ends.map(move |end| (&path[..end], self.hash_blocks(&path.as_bytes()[..end], &mut done)))
    }

    /// Hashes `bytes`. `done` holds the length and the hash of the whole blocks that are already hashed.
    #[inline]
    fn hash_blocks(&self, bytes: &[u8], done: &mut (usize, u64)) -> u64 {
        let block = |seed: u64, bytes: &[u8]| {
            let mut hasher = self.0.build_hasher();
            hasher.write(bytes);
            hasher.write_u64(seed);
            hasher.finish()
        };
        while bytes.len() - done.0 > Self::BLOCK_BYTES {
            *done = (done.0 + Self::BLOCK_BYTES, block(done.1, &bytes[done.0..][..Self::BLOCK_BYTES]));
        }
        block(done.1, &bytes[done.0..])
    }
}

fn recursive_hasher() -> PrefixHasher<foldhash::fast::FixedState> {
    PrefixHasher::default()
}

/// The hash under which a recursive watch on `path` is noted.
pub(crate) fn recursive_hash(path: &str) -> u64 {
    recursive_hasher().hash(path)
}

/// Masks of cores by hash of the path. Shared by the writer and all readers.
#[derive(Debug)]
pub(crate) struct Interest {
    /// By [`Reach`].
    buckets: [Box<[AtomicU64]>; 2],
    /// The cores with any recursive watch. If it is 0, no ancestors are hashed.
    any_recursive: AtomicU64,
    /// The cores with any watch. If it is 0, no change is hashed.
    any: AtomicU64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reach {
    /// A watch on the node or on its list of children.
    Path,
    /// The path and everything below.
    Recursive,
}

impl Interest {
    pub(crate) fn new() -> Arc<Self> {
        let buckets =
            [BUCKETS, RECURSIVE_BUCKETS].map(|count| (0..count).map(|_| AtomicU64::new(0)).collect());
        Arc::new(Self { buckets, any_recursive: AtomicU64::new(0), any: AtomicU64::new(0) })
    }

    fn bucket(&self, reach: Reach, hash: u64) -> (usize, &AtomicU64) {
        let buckets = &self.buckets[reach as usize];
        // The low bits: the path table uses the high ones.
        let at = hash as usize & (buckets.len() - 1);
        (at, &buckets[at])
    }

    /// Cores besides `known` that may watch one of the changes of a batch. Call it after pushing the batch.
    #[inline(always)]
    pub(crate) fn cores_besides<'c>(
        &self,
        known: u64,
        changes: impl IntoIterator<Item = &'c Change>,
        hash: impl Fn(&str) -> u64 + Copy,
    ) -> u64 {
        fence(Ordering::SeqCst);
        let mut cores = known;
        if self.any.load(Ordering::Relaxed) & !cores == 0 {
            return 0;
        }
        let any_recursive = self.any_recursive();
        for change in changes {
            cores |= self.cores_of(change, hash);
            if any_recursive & !cores != 0 {
                cores |= self.recursive_cores(&change.path);
            }
        }
        cores & !known
    }

    /// Cores that watch the changed znode, or the parent whose children have changed.
    #[inline(always)]
    pub(crate) fn cores_of(&self, change: &Change, hash: impl Fn(&str) -> u64) -> u64 {
        let parent = (change.kind != ChangeKind::DataChanged).then(|| path::parent(&change.path)).flatten();
        self.cores(hash(&change.path)) | parent.map_or(0, |parent| self.cores(hash(parent)))
    }

    #[inline(always)]
    fn cores(&self, hash: u64) -> u64 {
        self.bucket(Reach::Path, hash).1.load(Ordering::Relaxed)
    }

    /// Cores that watch recursively somewhere.
    pub(crate) fn any_recursive(&self) -> u64 {
        self.any_recursive.load(Ordering::Relaxed)
    }

    /// Cores that watch this path or one of its ancestors recursively.
    pub(crate) fn recursive_cores(&self, path: &str) -> u64 {
        let hasher = recursive_hasher();
        let hashes = hasher.ancestors(path).map(|(_, hash)| hash).chain([hasher.hash(path)]);
        hashes.fold(0, |cores, hash| cores | self.bucket(Reach::Recursive, hash).1.load(Ordering::Relaxed))
    }
}

/// One reader's bookkeeping: counts its watches for each bit of the masks, and clears the bit at 0.
#[derive(Debug)]
pub(crate) struct InterestCounts {
    pub(crate) interest: Arc<Interest>,
    /// The counts by core. A reader usually serves only one.
    cores: RefCell<Vec<(u32, CoreWatchCounts)>>,
}

#[derive(Debug, Default)]
struct CoreWatchCounts {
    /// By [`Reach`], and then by bucket. Empty until there is such a watch.
    buckets: [Box<[u32]>; 2],
    all: u32,
    all_recursive: u32,
}

impl InterestCounts {
    pub(crate) fn new(interest: Arc<Interest>) -> Self {
        Self { interest, cores: RefCell::default() }
    }

    fn with_counts(&self, core: u32, change: impl FnOnce(&mut CoreWatchCounts)) {
        assert!(core < CORES_MAX, "a mask has {CORES_MAX} bits");
        let mut cores = self.cores.borrow_mut();
        let at = cores.iter().position(|(known, _)| *known == core).unwrap_or_else(|| {
            cores.push((core, CoreWatchCounts::default()));
            cores.len() - 1
        });
        change(&mut cores[at].1);
    }

    pub(crate) fn set(&self, reach: Reach, hash: u64, core: u32) {
        let (at, mask) = self.interest.bucket(reach, hash);
        self.with_counts(core, |counts| {
            counts.all += 1;
            self.interest.any.fetch_or(1 << core, Ordering::SeqCst);
            if reach == Reach::Recursive {
                counts.all_recursive += 1;
                self.interest.any_recursive.fetch_or(1 << core, Ordering::SeqCst);
            }
            let buckets = &mut counts.buckets[reach as usize];
            if buckets.is_empty() {
                *buckets = vec![0; self.interest.buckets[reach as usize].len()].into();
            }
            buckets[at] += 1;
        });
        mask.fetch_or(1 << core, Ordering::SeqCst);
        fence(Ordering::SeqCst);
    }

    pub(crate) fn clear(&self, reach: Reach, hash: u64, core: u32) {
        let (at, mask) = self.interest.bucket(reach, hash);
        self.with_counts(core, |counts| {
            let count_down = |count: Option<&mut u32>, mask: &AtomicU64| {
                let count = count.filter(|count| **count > 0);
                let count = count.expect("an interest is cleared as often as it was set");
                *count -= 1;
                if *count == 0 {
                    mask.fetch_and(!(1 << core), Ordering::SeqCst);
                }
            };
            count_down(counts.buckets[reach as usize].get_mut(at), mask);
            if reach == Reach::Recursive {
                count_down(Some(&mut counts.all_recursive), &self.interest.any_recursive);
            }
            count_down(Some(&mut counts.all), &self.interest.any);
        });
    }
}

impl Drop for InterestCounts {
    /// Clears this reader's bits.
    fn drop(&mut self) {
        for (core, counts) in self.cores.get_mut().iter_mut().filter(|(_, counts)| counts.all > 0) {
            let forget = |mask: &AtomicU64| mask.fetch_and(!(1 << *core), Ordering::SeqCst);
            for reach in [Reach::Path, Reach::Recursive] {
                let masks = &self.interest.buckets[reach as usize];
                for (count, mask) in counts.buckets[reach as usize].iter().zip(masks) {
                    if *count > 0 {
                        forget(mask);
                    }
                }
            }
            if counts.all_recursive > 0 {
                forget(&self.interest.any_recursive);
            }
            forget(&self.interest.any);
        }
    }
}

#[cfg(not(loom))]
#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: an ancestor that ends near the end of a block has another hash than its watch, which then never fires.
    #[test]
    fn ancestors_have_the_hashes_of_their_paths() {
        let hasher = recursive_hasher();
        for path in [
            "/".to_owned(),
            "/a".to_owned(),
            "/é".repeat(400),
            "/a".repeat(400),
            "/a".to_owned() + &"/bc".repeat(400),
        ] {
            let mut expected: Vec<_> = path::ancestors(&path).map(|one| (one, hasher.hash(one))).collect();
            expected.reverse();
            assert_eq!(hasher.ancestors(&path).collect::<Vec<_>>(), expected);
        }
        let long = "/a".repeat(400);
        assert_ne!(hasher.hash(&format!("/x{long}")), hasher.hash(&format!("/y{long}")), "each block counts");
    }

    /// Danger: the ancestors of a path cost the square of its depth.
    #[test]
    fn the_hashed_bytes_grow_linearly_with_the_depth() {
        #[derive(Clone, Copy)]
        struct Counting<'a>(&'a std::cell::Cell<usize>);
        impl Hasher for Counting<'_> {
            fn write(&mut self, bytes: &[u8]) {
                self.0.set(self.0.get() + bytes.len());
            }
            fn finish(&self) -> u64 {
                0
            }
        }
        impl BuildHasher for Counting<'_> {
            type Hasher = Self;
            fn build_hasher(&self) -> Self {
                *self
            }
        }
        let [tenth, whole] = [1000, 10_000].map(|depth| {
            let bytes = std::cell::Cell::new(0);
            assert_eq!(PrefixHasher(Counting(&bytes)).ancestors(&"/a".repeat(depth)).count(), depth);
            bytes.get()
        });
        assert!(whole < 11 * tenth, "{tenth} and {whole} bytes");
    }
}
