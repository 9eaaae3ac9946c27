//! A queue that grows in chunks. A `VecDeque` of millions of entries would stall the writer when it doubles.

use std::collections::VecDeque;

const CHUNK_ENTRIES: usize = 1024;

/// A double-ended queue of chunks, none of which is empty.
pub(crate) struct ChunkedQueue<T> {
    chunks: VecDeque<VecDeque<T>>,
    len: usize,
}

impl<T> ChunkedQueue<T> {
    pub(crate) const fn new() -> Self {
        Self { chunks: VecDeque::new(), len: 0 }
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.chunks.iter().flatten()
    }

    pub(crate) fn push_back(&mut self, entry: T) {
        if self.chunks.back().is_none_or(|last| last.len() == CHUNK_ENTRIES) {
            self.chunks.push_back(VecDeque::with_capacity(CHUNK_ENTRIES));
        }
        self.chunks.back_mut().expect("a chunk has space").push_back(entry);
        self.len += 1;
    }

    #[inline]
    pub(crate) fn pop_front_if(&mut self, is_due: impl FnOnce(&mut T) -> bool) -> Option<T> {
        let entry = self.chunks.front_mut()?.pop_front_if(is_due)?;
        self.chunks.pop_front_if(|chunk| chunk.is_empty());
        self.len -= 1;
        Some(entry)
    }

    #[inline]
    pub(crate) fn pop_back_if(&mut self, is_due: impl FnOnce(&mut T) -> bool) -> Option<T> {
        let entry = self.chunks.back_mut()?.pop_back_if(is_due)?;
        self.chunks.pop_back_if(|chunk| chunk.is_empty());
        self.len -= 1;
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_matches_a_deque() {
        let (mut queue, mut model) = (ChunkedQueue::new(), VecDeque::new());
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..100 {
            let action = random.u8(..4);
            for entry in 0..random.usize(..3 * CHUNK_ENTRIES) {
                let is_due = |_: &mut usize| entry % 9 != 0;
                match action {
                    0 => assert_eq!(queue.pop_front_if(is_due), model.pop_front_if(is_due)),
                    1 => assert_eq!(queue.pop_back_if(is_due), model.pop_back_if(is_due)),
                    _ => {
                        queue.push_back(entry);
                        model.push_back(entry);
                    }
                }
            }
            assert!(queue.iter().eq(&model) && queue.len() == model.len());
        }
    }
}
