//! An array that grows in chunks of a fixed length.
//!
//! A growing `Vec` is copied, and the allocator keeps the old memory for a while: 33 % extra for 1,000,000 watches. Here
//! entries never move, and only the last chunk has unused space.

use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    ops::{Index, IndexMut},
};

/// Entries of a piece.
const LENGTH: usize = 1024;

/// An array of places that are used again: with 32-bit indices, fewer than 2^32 - 1.
#[derive(Debug)]
pub(crate) struct Chunks<T> {
    pieces: Vec<Vec<T>>,
    len: usize,
}

impl<T> Default for Chunks<T> {
    fn default() -> Self {
        Self { pieces: Vec::new(), len: 0 }
    }
}

impl<T> Chunks<T> {
    /// Number of entries.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The index of the entry that was appended last.
    pub(crate) fn last_index(&self) -> u32 {
        let index = u32::try_from(self.len - 1).ok().filter(|index| *index != u32::MAX);
        index.expect("a core has fewer than 2^32 - 1 watches")
    }

    /// The entry at `index`, if there is one.
    pub(crate) fn get(&self, index: u32) -> Option<&T> {
        self.pieces.get(index as usize / LENGTH)?.get(index as usize % LENGTH)
    }

    /// Appends an entry.
    pub(crate) fn push(&mut self, value: T) {
        if self.len.is_multiple_of(LENGTH) {
            self.pieces.push(Vec::with_capacity(LENGTH));
        }
        self.pieces[self.len / LENGTH].push(value);
        self.len += 1;
    }

    /// Removes the last entry.
    pub(crate) fn pop(&mut self) {
        self.len -= 1;
        self.pieces[self.len / LENGTH].pop();
        self.pieces.truncate(self.len.div_ceil(LENGTH));
    }
}

/// The unused places of an array. The lowest is used first, so that the array's end becomes free.
#[derive(Debug, Default)]
pub(crate) struct Vacancies {
    /// Only the `count` lowest are still in the array.
    places: BinaryHeap<Reverse<u32>>,
    count: usize,
}

impl Vacancies {
    pub(crate) const fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn push(&mut self, index: u32) {
        self.places.push(Reverse(index));
        self.count += 1;
    }

    pub(crate) fn pop(&mut self) -> Option<u32> {
        let Reverse(lowest) = self.places.pop()?;
        self.count_down();
        Some(lowest)
    }

    /// A place is in use again, or was removed from the end of the array.
    pub(crate) fn count_down(&mut self) {
        self.count -= 1;
        if self.count == 0 {
            self.places.clear();
            self.places.shrink_to(LENGTH);
        }
    }
}

impl<T> Index<u32> for Chunks<T> {
    type Output = T;

    fn index(&self, index: u32) -> &T {
        &self.pieces[index as usize / LENGTH][index as usize % LENGTH]
    }
}

impl<T> IndexMut<u32> for Chunks<T> {
    fn index_mut(&mut self, index: u32) -> &mut T {
        &mut self.pieces[index as usize / LENGTH][index as usize % LENGTH]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_does_not_move_entries() {
        let mut chunks = Chunks::default();
        for number in 0..5 * LENGTH as u32 {
            chunks.push(number);
        }
        let first: *const u32 = &raw const chunks[0];
        chunks.push(7);
        chunks[0] = 9;
        assert_eq!((chunks.len(), chunks[0], chunks[LENGTH as u32]), (5 * LENGTH + 1, 9, LENGTH as u32));
        assert_eq!((chunks.get(5 * LENGTH as u32), chunks.get(5 * LENGTH as u32 + 1)), (Some(&7), None));
        assert_eq!((chunks.get(u32::MAX), first), (None, &raw const chunks[0]));
        chunks.pop();
        assert_eq!((chunks.len(), chunks.pieces.len()), (5 * LENGTH, 5));
    }
}
