//! An array that grows in chunks of a fixed length.
//!
//! A growing `Vec` is copied, and the allocator keeps the old memory for a while: 33 % extra for 1,000,000 watches. Here
//! entries never move, and only the last chunk has unused space.

use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    ops::{Index, IndexMut},
};

const CHUNK_LENGTH: usize = 1024;

/// The array. Its indices have 32 bits, so it holds fewer than 2^32 - 1 entries.
#[derive(Debug)]
pub(crate) struct Chunks<T> {
    chunks: Vec<Vec<T>>,
    len: usize,
}

impl<T> Default for Chunks<T> {
    fn default() -> Self {
        Self { chunks: Vec::new(), len: 0 }
    }
}

impl<T> Chunks<T> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The index of the entry that was appended last.
    pub(crate) fn last_index(&self) -> u32 {
        let index = u32::try_from(self.len - 1).ok().filter(|index| *index != u32::MAX);
        index.expect("a core has fewer than 2^32 - 1 watches")
    }

    pub(crate) fn get(&self, index: u32) -> Option<&T> {
        self.chunks.get(index as usize / CHUNK_LENGTH)?.get(index as usize % CHUNK_LENGTH)
    }

    pub(crate) fn push(&mut self, value: T) {
        if self.len.is_multiple_of(CHUNK_LENGTH) {
            self.chunks.push(Vec::with_capacity(CHUNK_LENGTH));
        }
        self.chunks[self.len / CHUNK_LENGTH].push(value);
        self.len += 1;
    }

    pub(crate) fn pop(&mut self) {
        self.len -= 1;
        self.chunks[self.len / CHUNK_LENGTH].pop();
        self.chunks.truncate(self.len.div_ceil(CHUNK_LENGTH));
    }
}

/// The free indices of a [`Chunks`]. The lowest is reused first, so that the array's end becomes free.
#[derive(Debug, Default)]
pub(crate) struct Vacancies {
    /// Only the `count` lowest are still in the array. The others were removed from its end.
    indices: BinaryHeap<Reverse<u32>>,
    count: usize,
}

impl Vacancies {
    pub(crate) const fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn push(&mut self, index: u32) {
        self.indices.push(Reverse(index));
        self.count += 1;
    }

    pub(crate) fn pop(&mut self) -> Option<u32> {
        let Reverse(lowest) = self.indices.pop()?;
        self.count_down();
        Some(lowest)
    }

    /// Records that a free index was reused, or removed from the end of the array.
    pub(crate) fn count_down(&mut self) {
        self.count -= 1;
        if self.count == 0 {
            self.indices.clear();
            self.indices.shrink_to(CHUNK_LENGTH);
        }
    }
}

impl<T> Index<u32> for Chunks<T> {
    type Output = T;

    fn index(&self, index: u32) -> &T {
        &self.chunks[index as usize / CHUNK_LENGTH][index as usize % CHUNK_LENGTH]
    }
}

impl<T> IndexMut<u32> for Chunks<T> {
    fn index_mut(&mut self, index: u32) -> &mut T {
        &mut self.chunks[index as usize / CHUNK_LENGTH][index as usize % CHUNK_LENGTH]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_does_not_move_entries() {
        let mut array = Chunks::default();
        for number in 0..5 * CHUNK_LENGTH as u32 {
            array.push(number);
        }
        let first: *const u32 = &raw const array[0];
        array.push(7);
        array[0] = 9;
        assert_eq!(
            (array.len(), array[0], array[CHUNK_LENGTH as u32]),
            (5 * CHUNK_LENGTH + 1, 9, CHUNK_LENGTH as u32)
        );
        assert_eq!(
            (array.get(5 * CHUNK_LENGTH as u32), array.get(5 * CHUNK_LENGTH as u32 + 1)),
            (Some(&7), None)
        );
        assert_eq!((array.get(u32::MAX), first), (None, &raw const array[0]));
        array.pop();
        assert_eq!((array.len(), array.chunks.len()), (5 * CHUNK_LENGTH, 5));
    }
}
