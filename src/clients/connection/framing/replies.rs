//! Converts a connection's plain output to a Keeper client's framing, one piece at a time.
//!
//! The plain bytes stay in the connection's output, where they are counted, until their translation is sent.

use super::{Framing, VERSION_END, block, xids::LongXids};
use bytes::{Buf, BufMut};
use zkfast_wire::{ReplyHeader, Xid, frame};

/// A piece ends when its plain or its translated form reaches this size. It is also LZ4's window.
const PIECE_BYTES: usize = 64 << 10;

/// The offset in a plain reply's frame at which its xid ends.
const XID_END: usize = frame::LENGTH_BYTES + 4;

/// The output of one connection.
#[derive(Debug, Default)]
pub struct ReplyEncoder {
    framing: Framing,
    has_answered_handshake: bool,
    /// Plain bytes of the current frame that are not translated yet.
    frame_bytes_left: usize,
    /// The translated bytes, of which the first `sent_bytes` are sent.
    piece: Vec<u8>,
    sent_bytes: usize,
    /// The number of plain bytes that `piece` was translated from.
    pub(crate) plain_bytes: usize,
}

impl ReplyEncoder {
    pub(super) fn new(framing: Framing) -> Self {
        Self { framing, ..Self::default() }
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        self.piece.capacity()
    }

    pub(crate) fn unsent(&self) -> &[u8] {
        &self.piece[self.sent_bytes..]
    }

    /// The socket took `count` bytes. Returns the number of plain bytes to drop, which is 0 until the whole piece is sent.
    pub fn sent(&mut self, count: usize) -> usize {
        self.sent_bytes += count;
        if !self.unsent().is_empty() {
            return 0;
        }
        (self.piece, self.sent_bytes) = (Vec::new(), 0);
        std::mem::take(&mut self.plain_bytes)
    }

    /// Translates the start of `plain` into a new piece, unless the last piece is still unsent.
    pub(super) fn encode(&mut self, xids: &mut LongXids, plain: &[u8]) {
        if !self.piece.is_empty() {
            return;
        }
        let mut rest = plain;
        if !self.has_answered_handshake {
            let Ok(Some(response)) = frame::cut(rest, usize::MAX) else { return };
            self.piece.put((&mut rest).take(frame::LENGTH_BYTES + response.len()));
            // A bare reply header refuses the session, and has no version (S16).
            if response.len() > ReplyHeader::ENCODED_BYTES {
                self.piece[frame::LENGTH_BYTES..VERSION_END]
                    .copy_from_slice(&self.framing.version.to_be_bytes());
            }
            self.has_answered_handshake = true;
        }
        loop {
            self.plain_bytes = plain.len() - rest.len();
            let needed_bytes = if self.frame_bytes_left == 0 { XID_END } else { 1 };
            if rest.len() < needed_bytes || self.plain_bytes.max(self.piece.len()) >= PIECE_BYTES {
                return;
            }
            let start = self.piece.len();
            if self.frame_bytes_left == 0 {
                self.begin_frame(xids, rest.get_u32(), Xid(rest.get_i32()));
            }
            let count = self.frame_bytes_left.min(rest.len()).min(PIECE_BYTES - self.plain_bytes);
            self.piece.put((&mut rest).take(count));
            self.frame_bytes_left -= count;
            // A block never holds parts of two frames. Between replies ClickHouse polls its socket, not its unpacked bytes,
            // so it would not notice the second reply.
            if self.framing.is_compressed {
                block::pack(&mut self.piece, start);
            }
        }
    }

    fn begin_frame(&mut self, xids: &mut LongXids, length: u32, xid: Xid) {
        self.frame_bytes_left = frame::LENGTH_BYTES + length as usize - XID_END;
        if self.framing.has_long_xids {
            // The xid grows from 4 to 8 bytes.
            self.piece.put_u32(length + 4);
            self.piece.put_i64(xids.restore(xid));
        } else {
            self.piece.put_u32(length);
            self.piece.put_i32(xid.0);
        }
    }
}
