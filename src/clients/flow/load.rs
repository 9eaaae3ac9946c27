//! Counts what a client core has accepted from its connections and not answered yet (rows R5, R9).

use super::{bounds, fairness::Fairness, hold::Hold};
use crate::memory::footprint::footprint;
use zkfast_mutation::client_core::Limit;

/// All sizes are bytes.
#[derive(Debug, Default)]
pub(crate) struct Load {
    requests: usize,
    /// Request bodies and partly read large frames.
    bytes: usize,
    /// The memory that their buffers take beyond `bytes`.
    unused_bytes: usize,
    /// The part of `bytes` in partly read frames that [are long](is_long).
    long_frame_bytes: usize,
    /// The part of `bytes` in writes that wait for the pipeline.
    write_bytes: usize,
    /// The part of `write_bytes` in long requests.
    long_write_bytes: usize,
    pub(crate) write_bytes_max: usize,
    pub(crate) request_bytes_min: usize,
    /// The estimated replies of the reads that a write has passed.
    reserved_bytes: usize,
    /// The input that is stored undecoded for all waiting connections.
    early_bytes: usize,
    pub(crate) fairness: Fairness,
}

/// Whether a request is too long for a socket's default receive buffer.
fn is_long(frame_bytes: usize) -> bool {
    frame_bytes >= bounds::half_send_bytes()
}

/// The capacity of the buffer for a large frame. The spare room takes the rest of the last read if the frame
/// must wait. A shorter frame gets less and may then be copied, because thousands of them can be open.
pub(crate) fn frame_buffer_bytes(frame_bytes: usize) -> usize {
    frame_bytes + bounds::read_bytes().min(frame_bytes / 8)
}

/// The memory that is reserved for a large frame, or 0 for 0.
pub(crate) fn frame_charge(frame_bytes: usize) -> usize {
    footprint(frame_buffer_bytes(frame_bytes))
}

/// The memory that a request's body takes beyond its length. Short bodies share their buffers.
#[inline]
fn unused_bytes(body_bytes: usize) -> usize {
    if body_bytes < bounds::large_message_bytes() { 0 } else { footprint(body_bytes) - body_bytes }
}

impl Load {
    pub(crate) fn new(request_bytes_min: usize, write_bytes_max: usize) -> Self {
        Self { request_bytes_min, write_bytes_max, ..Self::default() }
    }

    /// The bytes of requests that the core accepts even while memory is low.
    #[inline(always)]
    fn bytes_min(&self) -> usize {
        Limit::CoreWriteBytesMin.of(self.request_bytes_min)
    }

    pub(crate) fn requests(&self) -> usize {
        self.requests
    }

    /// The size of the unanswered requests and of partly read large frames.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// [`Self::bytes`] plus the stored input of waiting connections.
    pub(crate) fn input_bytes(&self) -> usize {
        self.bytes + self.early_bytes
    }

    /// The memory that [`Self::input_bytes`] take.
    pub(crate) fn input_charge(&self) -> usize {
        self.input_bytes() + self.unused_bytes
    }

    pub(crate) fn reserved_bytes(&self) -> usize {
        self.reserved_bytes
    }

    /// Whether the core holds so little that a large request may begin even if memory is low. Unless the
    /// request is long itself, partly read long frames do not count: their clients may take seconds to send
    /// them.
    pub(crate) fn is_nearly_empty(&self, frame_bytes: usize) -> bool {
        let ignored = if is_long(frame_bytes) { 0 } else { self.long_frame_bytes };
        self.bytes - ignored < self.bytes_min()
    }

    /// Whether the queue to the pipeline takes one more request of any size.
    pub(super) fn has_write_space(&self, is_memory_low: bool) -> bool {
        self.write_bytes < self.bytes_min() || !is_memory_low && self.write_bytes < self.write_bytes_max
    }

    /// As [`Self::has_write_space`], while writes are slowed for a snapshot. Long and shorter requests are
    /// counted separately, so that a shorter one does not wait for all long ones, each of which may take a
    /// second.
    pub(super) fn has_braked_space(&self, frame_bytes: usize) -> bool {
        let shorter_bytes = self.write_bytes - self.long_write_bytes;
        let same_class_bytes = if is_long(frame_bytes) { self.long_write_bytes } else { shorter_bytes };
        same_class_bytes < bounds::braked_write_bytes()
    }

    pub(crate) fn add_request(&mut self, body_bytes: usize, is_write: bool) {
        self.requests += 1;
        self.bytes += body_bytes;
        self.unused_bytes += unused_bytes(body_bytes);
        if is_write {
            self.write_bytes += body_bytes;
            if is_long(body_bytes) {
                self.long_write_bytes += body_bytes;
            }
            self.fairness.writes += 1;
        }
    }

    pub(crate) fn remove_request(&mut self, body_bytes: usize, is_write: bool) {
        self.requests -= 1;
        self.bytes -= body_bytes;
        self.unused_bytes -= unused_bytes(body_bytes);
        if is_write {
            self.write_bytes -= body_bytes;
            if is_long(body_bytes) {
                self.long_write_bytes -= body_bytes;
            }
            self.fairness.writes -= 1;
        }
    }

    pub(crate) fn reserve_replies(&mut self, bytes: usize) {
        self.reserved_bytes += bytes;
    }

    pub(crate) fn release_replies(&mut self, bytes: usize) {
        self.reserved_bytes -= bytes;
    }

    /// Counts a request of `bytes`, of which a connection has sent the beginning.
    pub(crate) fn begin_large_frame(&mut self, hold: &mut Hold, bytes: usize) {
        assert!(hold.large_frame_bytes == 0, "frames come one after the other");
        self.bytes += bytes;
        self.unused_bytes += frame_charge(bytes) - bytes;
        self.long_frame_bytes += if is_long(bytes) { bytes } else { 0 };
        hold.large_frame_bytes = u32::try_from(bytes).expect("jute.maxbuffer is below 4 GiB");
        hold.end_memory_wait();
    }

    /// Stops counting a large frame, because it was handled.
    pub(crate) fn end_large_frame(&mut self, hold: &mut Hold) {
        let bytes = std::mem::take(&mut hold.large_frame_bytes) as usize;
        self.bytes -= bytes;
        self.unused_bytes -= frame_charge(bytes) - bytes;
        self.long_frame_bytes -= if is_long(bytes) { bytes } else { 0 };
    }

    pub(crate) fn push_early_input(&mut self, hold: &mut Hold, bytes: &[u8]) {
        assert!(hold.is_waiting(), "only a retry handles early input");
        self.early_bytes -= hold.early_bytes();
        hold.early_input.get_or_insert_default().push(bytes);
        self.early_bytes += hold.early_bytes();
    }

    pub(crate) fn pop_early_input(&mut self, hold: &mut Hold) -> Option<Vec<u8>> {
        let piece = hold.early_input.as_mut()?.pop()?;
        self.early_bytes -= footprint(piece.capacity());
        hold.early_input.take_if(|input| input.bytes == 0);
        Some(piece)
    }

    /// Drops the early input of a connection that ends, and stops counting its large frame.
    pub(crate) fn forget_input(&mut self, hold: &mut Hold) {
        self.end_large_frame(hold);
        self.early_bytes -= hold.early_input.take().map_or(0, |input| input.bytes);
    }
}
