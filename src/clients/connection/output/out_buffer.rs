//! The unsent output of one connection: segments of the core's [`Blocks`], followed by a small buffer of its own.
//!
//! Most connections only borrow the small buffer for a turn. Output that outgrows it or remains after a send moves into a
//! block, where it counts against the memory limits.

use super::blocks::{BlockId, BlockSegment, Blocks};
use crate::clients::flow::bounds;
use std::{collections::VecDeque, io::IoSlice};

/// Spare buffers of one core: one for each connection that a turn may answer.
const SPARES_MAX: usize = 256;

/// The unsent output of a connection.
#[derive(Debug, Default)]
pub(crate) struct OutBuffer {
    sealed: Option<Box<SealedOutput>>,
    /// Bytes of its segments.
    sealed_bytes: usize,
    /// Follows the sealed output.
    tail: Vec<u8>,
    /// The unsent bytes up to the end of the last reply, and at most how many of them belong to replies.
    replies_end: usize,
    reply_bytes: usize,
    /// It is in the core's list of connections to flush.
    is_dirty: bool,
    /// A watch event is among the unsent bytes.
    has_event: bool,
}

/// The output that has moved into blocks.
#[derive(Debug, Default)]
struct SealedOutput {
    /// Never empty; each is retained.
    segments: VecDeque<BlockSegment>,
}

impl OutBuffer {
    /// Where replies and events are appended.
    pub(crate) fn tail(&mut self) -> &mut Vec<u8> {
        &mut self.tail
    }

    /// Bytes that have not been sent.
    pub(crate) fn len(&self) -> usize {
        self.sealed_bytes + self.tail.len()
    }

    /// Whether everything has been sent.
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// An upper bound for the unsent bytes of replies. It falls to 0 however many events follow them.
    pub(crate) fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }

    /// The last `bytes` of the output were caused by a request.
    #[inline]
    pub(crate) fn note_reply(&mut self, bytes: usize) {
        self.reply_bytes += bytes;
        self.replies_end = self.len();
    }

    /// Marks it as listed for a flush. Returns false if it was.
    pub(crate) fn set_dirty(&mut self) -> bool {
        !std::mem::replace(&mut self.is_dirty, true)
    }

    /// Records that the connection has left the flush list.
    pub(crate) fn clear_dirty(&mut self) {
        self.is_dirty = false;
    }

    /// A watch event was appended.
    pub(crate) fn note_event(&mut self) {
        self.has_event = true;
    }

    /// Whether a watch event is among the unsent bytes.
    pub(crate) fn has_event(&self) -> bool {
        self.has_event
    }

    /// Takes a spare buffer, if it has none.
    pub(crate) fn lend(&mut self, spare: &mut Vec<Vec<u8>>) {
        if self.tail.capacity() == 0
            && let Some(buffer) = spare.pop()
        {
            self.tail = buffer;
        }
    }

    /// Moves a buffer that has outgrown its size into a block.
    pub(crate) fn settle(&mut self, blocks: &mut Blocks) {
        if self.tail.capacity() > bounds::large_message_bytes() {
            self.seal(blocks);
        }
    }

    /// Appends bytes that other connections may get too.
    pub(crate) fn push_shared(&mut self, segment: BlockSegment, blocks: &mut Blocks) {
        if !self.tail.is_empty() {
            self.seal(blocks);
        }
        self.push(segment, blocks);
    }

    /// Puts a finished list in place of the placeholder that follows the pending block `header`.
    pub(crate) fn complete_list(&mut self, header: BlockId, names: BlockSegment, blocks: &mut Blocks) {
        let segments = self.sealed.iter_mut().flat_map(|sealed| &mut sealed.segments);
        if let Some(placeholder) = segments.skip_while(|segment| segment.block() != header).nth(1) {
            self.sealed_bytes = self.sealed_bytes - placeholder.len() + names.len();
            self.replies_end = self.replies_end - placeholder.len() + names.len();
            self.reply_bytes = self.reply_bytes - placeholder.len() + names.len();
            *placeholder = names;
            blocks.complete_pending(header, names.len());
        }
    }

    /// The block that the next send begins with.
    pub(crate) fn first_block(&self) -> Option<BlockId> {
        self.sealed.as_ref().map(|sealed| sealed.segments[0].block())
    }

    /// Drops the segment of [`Self::first_block`].
    pub(crate) fn drop_first(&mut self, blocks: &mut Blocks) {
        let bytes = self.sealed.as_ref().map_or(0, |sealed| sealed.segments[0].len());
        self.advance_sealed(bytes, blocks);
    }

    /// Puts a piece of a reply in front of all unsent bytes.
    pub(crate) fn push_first(&mut self, piece: Vec<u8>, blocks: &mut Blocks) {
        if piece.is_empty() {
            return;
        }
        let segment = blocks.insert(piece);
        blocks.retain(segment.block());
        self.sealed.get_or_insert_default().segments.push_front(segment);
        self.sealed_bytes += segment.len();
        self.replies_end += segment.len();
        self.reply_bytes += segment.len();
    }

    #[cold]
    fn seal(&mut self, blocks: &mut Blocks) {
        let mut bytes = std::mem::take(&mut self.tail);
        if bytes.len() < bytes.capacity() / 4 {
            bytes.shrink_to_fit();
        }
        if !bytes.is_empty() {
            self.push(blocks.insert(bytes), blocks);
        }
    }

    fn push(&mut self, segment: BlockSegment, blocks: &mut Blocks) {
        self.sealed_bytes += segment.len();
        let segments = &mut self.sealed.get_or_insert_default().segments;
        if !segments.back_mut().is_some_and(|last| last.extend(segment)) {
            blocks.retain(segment.block());
            segments.push_back(segment);
        }
    }

    /// The bytes for the next send: all that are ready, or [`bounds::gather_bytes`] at least. They may be
    /// copied into `scratch`.
    pub(crate) fn front<'a>(&'a self, blocks: &'a Blocks, scratch: &'a mut Vec<u8>) -> &'a [u8] {
        let Some(sealed) = &self.sealed else { return &self.tail };
        if blocks.is_pending(sealed.segments[0].block()) {
            return &[];
        }
        let first = blocks.bytes(sealed.segments[0]);
        if first.len() >= bounds::gather_bytes().min(self.len()) {
            return &first[..first.len().min(bounds::send_bytes())];
        }
        scratch.clear();
        for bytes in self.ready(sealed, blocks) {
            let free = bounds::send_bytes() - scratch.len();
            scratch.extend_from_slice(&bytes[..bytes.len().min(free)]);
            if bytes.len() >= free {
                break;
            }
        }
        scratch
    }

    /// As [`Self::front`], without a copy. Returns the number of `slices` that it has filled. `None` if no
    /// block is ready, or if the segments are too short for so few slices.
    pub(crate) fn front_in_place<'a>(
        &'a self,
        blocks: &'a Blocks,
        slices: &mut [IoSlice<'a>],
    ) -> Option<usize> {
        let (mut count, mut free) = (0, bounds::send_bytes());
        for bytes in self.ready(self.sealed.as_ref()?, blocks) {
            let bytes = &bytes[..bytes.len().min(free)];
            if bytes.is_empty() {
                break;
            }
            *slices.get_mut(count)? = IoSlice::new(bytes);
            count += 1;
            free -= bytes.len();
        }
        (count > 0).then_some(count)
    }

    /// The unsent bytes up to the first pending block.
    fn ready<'a>(&'a self, sealed: &'a SealedOutput, blocks: &'a Blocks) -> impl Iterator<Item = &'a [u8]> {
        let segments = sealed.segments.iter();
        let ready =
            segments.map(|segment| (!blocks.is_pending(segment.block())).then(|| blocks.bytes(*segment)));
        ready.chain([Some(&self.tail[..])]).map_while(|bytes| bytes)
    }

    /// The socket took `count` bytes. A buffer that is empty then goes back to `spare`, so that an idle connection has none.
    pub(crate) fn advance(&mut self, count: usize, blocks: &mut Blocks, spare: &mut Vec<Vec<u8>>) {
        if self.sealed.is_some() || count != self.tail.len() {
            return self.advance_sealed(count, blocks);
        }
        (self.has_event, self.replies_end, self.reply_bytes) = (false, 0, 0);
        let mut buffer = std::mem::take(&mut self.tail);
        if spare.len() < SPARES_MAX && (1..=bounds::large_message_bytes()).contains(&buffer.capacity()) {
            buffer.clear();
            spare.push(buffer);
        }
    }

    #[cold]
    fn advance_sealed(&mut self, mut count: usize, blocks: &mut Blocks) {
        self.seal(blocks);
        assert!(count <= self.sealed_bytes, "more was sent than there was");
        self.sealed_bytes -= count;
        self.replies_end = self.replies_end.saturating_sub(count);
        self.reply_bytes = self.reply_bytes.min(self.replies_end);
        let Some(sealed) = &mut self.sealed else { return };
        while let Some(segment) = sealed.segments.pop_front_if(|segment| segment.len() <= count) {
            count -= segment.len();
            blocks.release(segment.block());
        }
        match sealed.segments.front_mut() {
            Some(segment) => segment.advance(count),
            None => (self.sealed, self.has_event) = (None, false),
        }
    }

    /// Drops all that is unsent.
    pub(crate) fn discard(&mut self, blocks: &mut Blocks) {
        self.advance_sealed(self.len(), blocks);
    }

    /// The memory of its own buffer, bytes.
    pub(crate) fn tail_bytes(&self) -> usize {
        self.tail.capacity()
    }

    /// Its part of the blocks, bytes.
    pub(crate) fn held_bytes(&self, blocks: &Blocks) -> usize {
        self.sealed
            .iter()
            .flat_map(|sealed| &sealed.segments)
            .map(|segment| blocks.part_bytes(*segment))
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: bytes are lost, repeated or reordered between a connection's own and shared ones, or a block is never freed.
    #[test]
    fn output_matches_plain_queue() {
        let mut random = fastrand::Rng::with_seed(1);
        let (mut blocks, mut spare, mut scratch) = (Blocks::default(), Vec::new(), Vec::new());
        let mut buffers: [(OutBuffer, Vec<u8>); 3] = Default::default();
        let noise: Vec<u8> = std::iter::repeat_with(|| random.u8(..)).take(1 << 20).collect();
        for _ in 0..3000 {
            let most = [20, 5000, 400_000][random.usize(..3)];
            let bytes = &noise[random.usize(..1000)..][..random.usize(1..most)];
            let (buffer, expected) = &mut buffers[random.usize(..3)];
            match random.u8(..8) {
                0 => {
                    buffer.lend(&mut spare);
                    buffer.tail().extend_from_slice(bytes);
                    buffer.settle(&mut blocks);
                    expected.extend_from_slice(bytes);
                }
                1 => {
                    let segment = blocks.insert_events(random.usize(..2), bytes);
                    for (buffer, expected) in &mut buffers[random.usize(..3)..] {
                        buffer.push_shared(segment, &mut blocks);
                        expected.extend_from_slice(bytes);
                    }
                }
                _ => {
                    let front = buffer.front(&blocks, &mut scratch);
                    assert!(
                        front.len() >= bounds::gather_bytes().min(expected.len())
                            && expected.starts_with(front)
                    );
                    let mut slices = [IoSlice::new(&[]); 4];
                    if let Some(count) = buffer.front_in_place(&blocks, &mut slices) {
                        let in_place = Vec::from_iter(slices[..count].iter().map(|slice| &**slice)).concat();
                        assert!(in_place == expected[..expected.len().min(bounds::send_bytes())]);
                    }
                    let count = front.len().min(bytes.len());
                    buffer.advance(count, &mut blocks, &mut spare);
                    expected.drain(..count);
                    assert_eq!(buffer.len(), expected.len());
                }
            }
        }
        buffers.iter_mut().for_each(|(buffer, _)| buffer.discard(&mut blocks));
        assert_eq!(blocks.used_bytes(), 0);
    }
}
