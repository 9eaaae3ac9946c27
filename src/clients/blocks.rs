//! Reference-counted blocks for output that does not fit a connection's own buffer.
//!
//! A long list or a burst of events is stored once, and each recipient holds a [`BlockSegment`]. A block is freed when its
//! last segment is sent. There are three pools with separate limits, so that slow readers of one kind of output do not delay
//! the other kinds. When a pool is full, reads are deferred (`demand`) and stalled connections are closed (`stalls`).

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};
use zkfast_config::limits;

/// Bytes of a block of events.
const EVENT_BLOCK_BYTES: usize = 64 << 10;

/// Blocks that take new events at a time. Each set of watchers keeps to one of them, so that its events make one segment.
const OPEN_BLOCKS: usize = 8;

/// Memory that a segment takes in a queue that grows by doubling.
const SEGMENT_BYTES: usize = 2 * size_of::<BlockSegment>();

/// The kind of output in a block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Pool {
    /// Replies to one connection.
    Replies,
    /// A long list of children, or a long answer to a four-letter command.
    Lists,
    /// Watch events.
    Events,
    /// Replies in borrowed memory. They are counted by their [`Loan`], so this pool is never full.
    Borrowed,
}

/// A block's part of a total that all cores share. It is returned on drop.
#[derive(Debug)]
pub(super) struct Loan {
    bytes: usize,
    total: Arc<AtomicUsize>,
}

impl Loan {
    pub(super) fn new(total: Arc<AtomicUsize>) -> Self {
        Self { bytes: 0, total }
    }

    /// Returns false, and changes nothing, if the total would exceed `total_max`.
    pub(super) fn raise_to(&mut self, bytes: usize, total_max: usize) -> bool {
        let raised = |total| Some(total - self.bytes + bytes).filter(|total| *total <= total_max);
        self.total.fetch_update(Relaxed, Relaxed, raised).map(|_| self.bytes = bytes).is_ok()
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Relaxed);
    }
}

/// Names a block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct BlockId(u32);

/// A range of a block. It is valid while the block is retained or cached.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockSegment {
    block: BlockId,
    start: u32,
    end: u32,
}

impl BlockSegment {
    pub(super) fn block(self) -> BlockId {
        self.block
    }

    pub(super) fn len(self) -> usize {
        (self.end - self.start) as usize
    }

    /// Drops the first `count` bytes, fewer than it has.
    pub(super) fn advance(&mut self, count: usize) {
        assert!(count < self.len());
        self.start += count as u32;
    }

    /// Appends `next` if that begins where this ends. Returns whether it did.
    pub(super) fn extend(&mut self, next: Self) -> bool {
        let is_adjacent = self.block == next.block && self.end == next.start;
        if is_adjacent {
            self.end = next.end;
        }
        is_adjacent
    }
}

#[derive(Debug)]
struct Block {
    bytes: Vec<u8>,
    /// The accounted size: the actual or expected capacity of `bytes`.
    size: usize,
    pool: Pool,
    /// Segments of it that wait to be sent.
    users: usize,
    /// The cache of lists keeps it, with users or without.
    is_cached: bool,
    /// The header of a reply whose length is not known yet. Neither it nor what follows it can be sent.
    is_pending: bool,
    loan: Option<Loan>,
}

/// The blocks of one pool that have users.
#[derive(Clone, Copy, Default, Debug)]
struct Usage {
    bytes: usize,
    /// As `bytes`, but each block counts for at most 2/3 of the limit, so that a single reply cannot fill the pool.
    weight: usize,
}

/// The blocks of one client core.
#[derive(Debug)]
pub(super) struct Blocks {
    blocks: Vec<Block>,
    free: Vec<BlockId>,
    open: [Option<BlockId>; OPEN_BLOCKS],
    usage: [Usage; 4],
    pool_bytes: usize,
    /// Both follow from `usage`. Each request reads them.
    pause_bytes: usize,
    is_tight: bool,
    freed_bytes: usize,
}

impl Blocks {
    /// With a bound of `bytes` for all pools together.
    pub(super) fn new(bytes: usize) -> Self {
        Self {
            blocks: Vec::new(),
            free: Vec::new(),
            open: [None; OPEN_BLOCKS],
            usage: Default::default(),
            pool_bytes: bytes / 3,
            pause_bytes: limits::OUT_BUFFER_BYTES_PAUSE,
            is_tight: false,
            freed_bytes: 0,
        }
    }

    /// Stores `bytes` as a block. The caller retains or caches it.
    pub(super) fn insert(&mut self, pool: Pool, bytes: Vec<u8>) -> BlockSegment {
        let end = u32::try_from(bytes.len()).expect("a frame is shorter than 2 GiB");
        let block = Block {
            size: bytes.capacity(),
            bytes,
            pool,
            users: 0,
            is_cached: false,
            is_pending: false,
            loan: None,
        };
        let id = self.free.pop().unwrap_or(BlockId(self.blocks.len() as u32));
        match self.blocks.get_mut(id.0 as usize) {
            Some(slot) => *slot = block,
            None => self.blocks.push(block),
        }
        BlockSegment { block: id, start: 0, end }
    }

    /// As [`Self::insert`], for a reply whose memory is borrowed.
    pub(super) fn insert_borrowed(&mut self, bytes: Vec<u8>, loan: Loan) -> BlockSegment {
        let segment = self.insert(Pool::Borrowed, bytes);
        let block = &mut self.blocks[segment.block.0 as usize];
        (block.size, block.loan) = (0, Some(loan));
        segment
    }

    /// A block for a list of about `bytes` that is not made yet. Its segment is a placeholder, and must follow a pending header.
    pub(super) fn reserve_list(&mut self, bytes: usize) -> BlockSegment {
        let segment = self.insert(Pool::Lists, Vec::new());
        self.blocks[segment.block.0 as usize].size = bytes;
        BlockSegment { end: bytes as u32, ..segment }
    }

    /// Fills such a block, which is retained. Returns the segment that replaces the placeholders.
    pub(super) fn fill_list(&mut self, id: BlockId, bytes: Vec<u8>) -> BlockSegment {
        let end = u32::try_from(bytes.len()).expect("a frame is shorter than 2 GiB");
        let block = &mut self.blocks[id.0 as usize];
        let (expected, size) = (block.size, bytes.capacity());
        (block.bytes, block.size) = (bytes, size);
        self.add_usage(Pool::Lists, expected, |total, bytes| total - bytes);
        self.add_usage(Pool::Lists, size, |total, bytes| total + bytes);
        BlockSegment { block: id, start: 0, end }
    }

    /// Stores the beginning of a frame whose length lacks that of a list.
    pub(super) fn insert_pending(&mut self, header: Vec<u8>) -> BlockSegment {
        let segment = self.insert(Pool::Replies, header);
        self.blocks[segment.block.0 as usize].is_pending = true;
        segment
    }

    /// Adds the list's length to that frame's, which can be sent then.
    pub(super) fn complete_pending(&mut self, id: BlockId, list_bytes: usize) {
        let block = &mut self.blocks[id.0 as usize];
        let length = block.bytes.first_chunk_mut().expect("a frame begins with its length");
        *length = (u32::from_be_bytes(*length) + list_bytes as u32).to_be_bytes();
        block.is_pending = false;
    }

    pub(super) fn is_pending(&self, id: BlockId) -> bool {
        self.blocks[id.0 as usize].is_pending
    }

    /// Stores events for the set of watchers that `key` stands for. The caller retains them.
    pub(super) fn insert_events(&mut self, key: usize, events: &[u8]) -> BlockSegment {
        let fits = |block: &Block| block.bytes.capacity() - block.bytes.len() >= events.len();
        let open = self.open[key % OPEN_BLOCKS].filter(|id| fits(&self.blocks[id.0 as usize]));
        let id = open.unwrap_or_else(|| {
            self.insert(Pool::Events, Vec::with_capacity(EVENT_BLOCK_BYTES.max(events.len()))).block
        });
        self.open[key % OPEN_BLOCKS] = Some(id);
        let bytes = &mut self.blocks[id.0 as usize].bytes;
        let start = bytes.len() as u32;
        bytes.extend_from_slice(events);
        BlockSegment { block: id, start, end: bytes.len() as u32 }
    }

    pub(super) fn bytes(&self, segment: BlockSegment) -> &[u8] {
        &self.blocks[segment.block.0 as usize].bytes[segment.start as usize..segment.end as usize]
    }

    pub(super) fn pool(&self, id: BlockId) -> Pool {
        self.blocks[id.0 as usize].pool
    }

    pub(super) fn has_users(&self, id: BlockId) -> bool {
        self.blocks[id.0 as usize].users > 0
    }

    /// One more segment of the block waits to be sent.
    pub(super) fn retain(&mut self, id: BlockId) {
        self.count(id, |total, bytes| total + bytes);
        self.blocks[id.0 as usize].users += 1;
    }

    /// Reverses [`Self::retain`].
    pub(super) fn release(&mut self, id: BlockId) {
        self.blocks[id.0 as usize].users -= 1;
        self.count(id, |total, bytes| total - bytes);
        self.free_if_unused(id);
    }

    /// Whether the block stays without users.
    pub(super) fn set_cached(&mut self, id: BlockId, is_cached: bool) {
        self.blocks[id.0 as usize].is_cached = is_cached;
        self.free_if_unused(id);
    }

    /// Adds or subtracts a segment, and with the only one its block.
    fn count(&mut self, id: BlockId, change: impl Fn(usize, usize) -> usize) {
        let block = &self.blocks[id.0 as usize];
        let (pool, bytes) = (block.pool, if block.users == 0 { block.size } else { 0 });
        self.add_usage(pool, SEGMENT_BYTES, &change);
        self.add_usage(pool, bytes, &change);
    }

    fn add_usage(&mut self, pool: Pool, bytes: usize, change: impl Fn(usize, usize) -> usize) {
        let usage = &mut self.usage[pool as usize];
        usage.bytes = change(usage.bytes, bytes);
        usage.weight = change(usage.weight, bytes.min(self.pool_bytes / 3 * 2));
        let has_many_replies = self.is_full(Pool::Replies);
        self.is_tight = has_many_replies || self.is_full(Pool::Lists);
        self.pause_bytes =
            if has_many_replies { limits::LARGE_MESSAGE_BYTES } else { limits::OUT_BUFFER_BYTES_PAUSE };
    }

    fn free_if_unused(&mut self, id: BlockId) {
        let block = &mut self.blocks[id.0 as usize];
        if block.users == 0 && !block.is_cached {
            self.freed_bytes += std::mem::take(&mut block.bytes).capacity();
            block.loan = None;
            self.open = self.open.map(|open| open.filter(|open| *open != id));
            self.free.push(id);
        }
    }

    /// The bound of each pool, bytes.
    pub(super) fn pool_bytes(&self) -> usize {
        self.pool_bytes
    }

    /// Whether the pool is above its bound.
    pub(super) fn is_full(&self, pool: Pool) -> bool {
        self.usage[pool as usize].weight > self.pool_bytes
    }

    /// Whether the pool is below twice its bound. Deferrable long replies stop short of that, so the rest is left for replies
    /// that a socket accepts at once.
    pub(super) fn has_reserve(&self, pool: Pool) -> bool {
        self.usage[pool as usize].weight < 2 * self.pool_bytes
    }

    /// Whether output that cannot wait has taken the pool far above its bound.
    pub(super) fn is_overfull(&self, pool: Pool) -> bool {
        self.usage[pool as usize].bytes > self.pool_bytes + limits::OUTPUT_OVERDRAFT_BYTES
    }

    /// Whether any read may have to wait for memory.
    pub(super) fn is_tight(&self) -> bool {
        self.is_tight
    }

    /// Unsent bytes at which a connection's requests wait.
    pub(super) fn pause_bytes(&self) -> usize {
        self.pause_bytes
    }

    /// Bytes of the blocks that were freed since the last call.
    pub(super) fn take_freed_bytes(&mut self) -> usize {
        std::mem::take(&mut self.freed_bytes)
    }

    /// Bytes of all blocks that have users.
    #[cfg(test)]
    pub(super) fn used_bytes(&self) -> usize {
        self.usage.iter().map(|usage| usage.bytes).sum()
    }
}
