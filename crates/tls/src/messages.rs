//! Finds where messages end in a stream of length-prefixed messages that is sent in arbitrary pieces.

/// The position within the current message.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct MessageCursor {
    /// How many bytes of the 4-byte length prefix have been seen.
    length_bytes: usize,
    /// Those bytes as a big-endian number. After all 4, the bytes of the body that are still to come.
    remaining: usize,
}

impl MessageCursor {
    /// Consumes the leading bytes that belong to the current message, and returns their number.
    pub(crate) fn advance(&mut self, bytes: &[u8]) -> usize {
        let (length, body) = bytes.split_at(bytes.len().min(size_of::<u32>() - self.length_bytes));
        self.length_bytes += length.len();
        self.remaining = length.iter().fold(self.remaining, |high, low| high << 8 | usize::from(*low));
        let body_bytes = body.len().min(self.remaining);
        self.remaining -= body_bytes;
        if self.length_bytes == size_of::<u32>() && self.remaining == 0 {
            self.length_bytes = 0;
        }
        length.len() + body_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn cursor_stops_only_at_ends_of_messages_and_pieces() {
        let (mut stream, mut ends) = (Vec::new(), BTreeSet::new());
        for length in [16_u32, 0, 0, 1, 256, 300, 3] {
            stream.extend(length.to_be_bytes().into_iter().chain(vec![0xff; length as usize]));
            ends.insert(stream.len());
        }
        for piece_bytes in 1..=stream.len() {
            let (mut cursor, mut offset) = (MessageCursor::default(), 0);
            while offset < stream.len() {
                let piece_end = (offset + 1).next_multiple_of(piece_bytes).min(stream.len());
                let expected = piece_end.min(*ends.range(offset + 1..).next().unwrap());
                offset += cursor.advance(&stream[offset..piece_end]);
                assert_eq!(offset, expected, "pieces of {piece_bytes} bytes");
            }
        }
    }
}
