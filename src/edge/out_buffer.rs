//! What one connection has to be sent, and the buffers that connections lend one another.

/// What waits to be sent.
#[derive(Debug, Default)]
pub struct OutBuffer {
    bytes: Vec<u8>,
    sent: usize,
    /// It is in the core's list of connections to flush.
    is_dirty: bool,
    /// A watch event is among the unsent bytes.
    has_event: bool,
}

impl OutBuffer {
    /// Where replies and events are appended.
    pub fn tail(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// Bytes that have not been sent.
    pub fn unsent(&self) -> &[u8] {
        &self.bytes[self.sent..]
    }

    /// Marks it as listed for a flush. Returns false if it was.
    pub fn set_dirty(&mut self) -> bool {
        !std::mem::replace(&mut self.is_dirty, true)
    }

    /// It was taken from that list.
    pub fn clear_dirty(&mut self) {
        self.is_dirty = false;
    }

    /// A watch event was appended.
    pub fn note_event(&mut self) {
        self.has_event = true;
    }

    /// Whether a watch event is among the unsent bytes.
    pub fn has_event(&self) -> bool {
        self.has_event
    }

    /// Notes that the socket took `count` bytes.
    pub fn advance(&mut self, count: usize) {
        self.sent += count;
        assert!(self.sent <= self.bytes.len(), "more was sent than there was");
        if self.sent == self.bytes.len() {
            self.bytes.clear();
            self.has_event = false;
            self.sent = 0;
        } else if self.sent > self.bytes.len() / 2 {
            self.bytes.drain(..self.sent);
            self.sent = 0;
        }
    }

    /// Puts in a buffer that was used before, if this one has none of its own.
    pub fn lend(&mut self, spare: &mut Vec<Vec<u8>>) {
        if self.bytes.capacity() == 0
            && let Some(buffer) = spare.pop()
        {
            self.bytes = buffer;
        }
    }

    /// Bytes of memory that it holds.
    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Gives the buffer back when everything has been sent, so that an idle connection has none. How many bytes of memory
    /// were freed.
    pub fn give_back(&mut self, spare: &mut Vec<Vec<u8>>) -> usize {
        /// Spare buffers of one core: one for each connection that a turn may answer.
        const SPARES_MAX: usize = 256;
        /// Larger buffers are freed.
        const SPARE_BYTES_MAX: usize = 16 << 10;
        if self.bytes.is_empty() && self.bytes.capacity() > 0 {
            let buffer = std::mem::take(&mut self.bytes);
            if spare.len() < SPARES_MAX && buffer.capacity() <= SPARE_BYTES_MAX {
                spare.push(buffer);
            } else {
                return buffer.capacity();
            }
        }
        0
    }
}
