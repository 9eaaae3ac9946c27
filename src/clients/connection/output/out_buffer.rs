//! The unsent output of one connection: segments of the core's [`Blocks`], followed by a small buffer of its own.
//!
//! Most connections only borrow the small buffer for a turn. Output that outgrows it or remains after a send moves into a
//! block, where it counts against the memory limits.

use super::blocks::{BlockId, BlockSegment, Blocks};
use crate::clients::flow::bounds;
use std::{collections::VecDeque, io::IoSlice};

/// Spare buffers of one core: one for each connection that a turn may answer.
const SPARES_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct OutBuffer {
    queue: Option<Box<SegmentQueue>>,
    /// The total length of the segments in `queue`.
    segment_bytes: usize,
    /// The connection's own buffer, to which replies and events are appended. It follows the segments.
    pub(crate) tail: Vec<u8>,
    /// The number of unsent bytes up to the end of the last reply.
    replies_end: usize,
    /// An upper bound for the part of them that is replies, not events.
    reply_bytes: usize,
    /// Whether the connection is in the core's list of connections to flush.
    pub(crate) is_dirty: bool,
    pub(crate) has_unsent_event: bool,
}

/// The output that has moved into blocks.
#[derive(Debug, Default)]
struct SegmentQueue {
    /// Never empty; each is retained.
    segments: VecDeque<BlockSegment>,
}

impl OutBuffer {
    pub(crate) fn len(&self) -> usize {
        self.segment_bytes + self.tail.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// An upper bound for the unsent bytes of replies. It falls to 0 however many events follow them.
    pub(crate) fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }

    /// Records that the last `bytes` of the output are a reply.
    #[inline]
    pub(crate) fn note_reply(&mut self, bytes: usize) {
        self.reply_bytes += bytes;
        self.replies_end = self.len();
    }

    /// Sets `is_dirty`. Returns false if it was set already.
    pub(crate) fn set_dirty(&mut self) -> bool {
        !std::mem::replace(&mut self.is_dirty, true)
    }

    /// Takes one of the core's spare buffers as the tail, unless the tail has memory.
    pub(crate) fn take_spare(&mut self, spare: &mut Vec<Vec<u8>>) {
        if self.tail.capacity() == 0
            && let Some(buffer) = spare.pop()
        {
            self.tail = buffer;
        }
    }

    pub(crate) fn move_large_tail_to_block(&mut self, blocks: &mut Blocks) {
        if self.tail.capacity() > bounds::large_message_bytes() {
            self.move_tail_to_block(blocks);
        }
    }

    /// Appends bytes that other connections may get too.
    pub(crate) fn push_shared(&mut self, segment: BlockSegment, blocks: &mut Blocks) {
        if !self.tail.is_empty() {
            self.move_tail_to_block(blocks);
        }
        self.push(segment, blocks);
    }

    /// Puts a finished list in place of the placeholder that follows the pending block `header`.
    pub(crate) fn complete_list(&mut self, header: BlockId, names: BlockSegment, blocks: &mut Blocks) {
        let segments = self.queue.iter_mut().flat_map(|queue| &mut queue.segments);
        if let Some(placeholder) = segments.skip_while(|segment| segment.block != header).nth(1) {
            self.segment_bytes = self.segment_bytes - placeholder.len() + names.len();
            self.replies_end = self.replies_end - placeholder.len() + names.len();
            self.reply_bytes = self.reply_bytes - placeholder.len() + names.len();
            *placeholder = names;
            blocks.complete_pending(header, names.len());
        }
    }

    pub(crate) fn first_block(&self) -> Option<BlockId> {
        self.queue.as_ref().map(|queue| queue.segments[0].block)
    }

    /// Drops the segment of [`Self::first_block`].
    pub(crate) fn drop_first(&mut self, blocks: &mut Blocks) {
        let bytes = self.queue.as_ref().map_or(0, |queue| queue.segments[0].len());
        self.advance_segments(bytes, blocks);
    }

    /// Puts a piece of a reply in front of all unsent bytes.
    pub(crate) fn push_first(&mut self, piece: Vec<u8>, blocks: &mut Blocks) {
        if piece.is_empty() {
            return;
        }
        let segment = blocks.insert(piece);
        blocks.retain(segment.block);
        self.queue.get_or_insert_default().segments.push_front(segment);
        self.segment_bytes += segment.len();
        self.replies_end += segment.len();
        self.reply_bytes += segment.len();
    }

    #[cold]
    fn move_tail_to_block(&mut self, blocks: &mut Blocks) {
        let mut bytes = std::mem::take(&mut self.tail);
        if bytes.len() < bytes.capacity() / 4 {
            bytes.shrink_to_fit();
        }
        if !bytes.is_empty() {
            self.push(blocks.insert(bytes), blocks);
        }
    }

    fn push(&mut self, segment: BlockSegment, blocks: &mut Blocks) {
        self.segment_bytes += segment.len();
        let segments = &mut self.queue.get_or_insert_default().segments;
        if !segments.back_mut().is_some_and(|last| last.extend(segment)) {
            blocks.retain(segment.block);
            segments.push_back(segment);
        }
    }

    /// The bytes for the next send: all that are ready, or [`bounds::half_send_bytes`] at least. Short
    /// segments are copied together into `scratch`.
    pub(crate) fn front<'a>(&'a self, blocks: &'a Blocks, scratch: &'a mut Vec<u8>) -> &'a [u8] {
        let Some(queue) = &self.queue else { return &self.tail };
        if blocks.is_pending(queue.segments[0].block) {
            return &[];
        }
        let first = blocks.bytes(queue.segments[0]);
        if first.len() >= bounds::half_send_bytes().min(self.len()) {
            return &first[..first.len().min(bounds::send_bytes())];
        }
        scratch.clear();
        for bytes in self.ready(queue, blocks) {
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
        for bytes in self.ready(self.queue.as_ref()?, blocks) {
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
    fn ready<'a>(&'a self, queue: &'a SegmentQueue, blocks: &'a Blocks) -> impl Iterator<Item = &'a [u8]> {
        let segments = queue.segments.iter();
        let ready =
            segments.map(|segment| (!blocks.is_pending(segment.block)).then(|| blocks.bytes(*segment)));
        ready.chain([Some(&self.tail[..])]).map_while(|bytes| bytes)
    }

    /// Drops the `count` bytes that were sent. An empty tail returns to `spare`, so an idle connection has no
    /// buffer.
    pub(crate) fn advance(&mut self, count: usize, blocks: &mut Blocks, spare: &mut Vec<Vec<u8>>) {
        if self.queue.is_some() || count != self.tail.len() {
            return self.advance_segments(count, blocks);
        }
        (self.has_unsent_event, self.replies_end, self.reply_bytes) = (false, 0, 0);
        let mut buffer = std::mem::take(&mut self.tail);
        if spare.len() < SPARES_MAX && (1..=bounds::large_message_bytes()).contains(&buffer.capacity()) {
            buffer.clear();
            spare.push(buffer);
        }
    }

    #[cold]
    fn advance_segments(&mut self, mut count: usize, blocks: &mut Blocks) {
        self.move_tail_to_block(blocks);
        assert!(count <= self.segment_bytes, "more was sent than there was");
        self.segment_bytes -= count;
        self.replies_end = self.replies_end.saturating_sub(count);
        self.reply_bytes = self.reply_bytes.min(self.replies_end);
        let Some(queue) = &mut self.queue else { return };
        while let Some(segment) = queue.segments.pop_front_if(|segment| segment.len() <= count) {
            count -= segment.len();
            blocks.release(segment.block);
        }
        match queue.segments.front_mut() {
            Some(segment) => segment.advance(count),
            None => (self.queue, self.has_unsent_event) = (None, false),
        }
    }

    pub(crate) fn discard(&mut self, blocks: &mut Blocks) {
        self.advance_segments(self.len(), blocks);
    }

    /// This connection's share of the memory of its blocks, in bytes.
    pub(crate) fn held_bytes(&self, blocks: &Blocks) -> usize {
        self.queue.iter().flat_map(|queue| &queue.segments).map(|segment| blocks.share_of(*segment)).sum()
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
                    buffer.take_spare(&mut spare);
                    buffer.tail.extend_from_slice(bytes);
                    buffer.move_large_tail_to_block(&mut blocks);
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
                        front.len() >= bounds::half_send_bytes().min(expected.len())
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
