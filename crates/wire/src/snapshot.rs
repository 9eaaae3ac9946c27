//! Finds the end of a snapshot that arrives over a link (row Q54). The stream has no length, so the
//! snapshot's fields must be scanned (rows P20-P23).
//!
//! [`SnapshotExtent`] takes the bytes in pieces of any size, and needs constant memory. It reads only lengths
//! and counts.

use crate::jute::{DecodeError, Reason};

/// Session id and timeout.
const SESSION_BYTES: u64 = 12;
const ACL_ID_BYTES: u64 = 8;
const PERMISSIONS_BYTES: u64 = 4;
/// The size of the fields after the data of a node: the id of its ACL and its stat.
const NODE_TAIL_BYTES: u64 = 8 + 60;

/// The length or count that is read next. A snapshot has sessions, then ACLs with their entries, then nodes
/// until the path `/`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Field {
    #[default]
    Sessions,
    Acls,
    Entries,
    Scheme,
    Id,
    Path,
    /// The only byte of a path of one byte: `/` ends the snapshot.
    PathByte,
    Data,
    End,
}

/// Finds the end of a snapshot in a stream of bytes.
#[derive(Clone, Debug, Default)]
pub struct SnapshotExtent {
    field: Field,
    /// Bytes to skip before that field.
    skip: u64,
    /// The bytes of the field's length or count that were read so far, and their value.
    length_bytes_read: u8,
    length: u32,
    acls_left: u32,
    entries_left: u32,
    /// The bytes that were scanned so far.
    offset: u64,
}

impl SnapshotExtent {
    /// Whether the end mark was seen.
    pub fn is_whole(&self) -> bool {
        self.field == Field::End
    }

    /// Bytes of the snapshot so far.
    pub const fn bytes(&self) -> u64 {
        self.offset
    }

    /// Scans the next bytes of the stream. Returns how many of them belong to the snapshot: all, unless it
    /// ends among them.
    ///
    /// # Errors
    /// A length or count that no snapshot has.
    pub fn scan(&mut self, bytes: &[u8]) -> Result<usize, DecodeError> {
        let mut at = 0;
        while self.field != Field::End && at < bytes.len() {
            if self.skip > 0 {
                let step = usize::try_from(self.skip).unwrap_or(usize::MAX).min(bytes.len() - at);
                self.skip -= step as u64;
                at += step;
                continue;
            }
            let byte = bytes[at];
            at += 1;
            if self.field == Field::PathByte {
                self.field = if byte == b'/' { Field::End } else { Field::Data };
                continue;
            }
            self.length = (self.length << 8) | u32::from(byte);
            self.length_bytes_read += 1;
            if self.length_bytes_read == 4 {
                let number = self.length as i32;
                (self.length_bytes_read, self.length) = (0, 0);
                self.handle_length(number).map_err(|reason| self.error(at, reason))?;
            }
        }
        self.offset += at as u64;
        Ok(at)
    }

    fn error(&self, at: usize, reason: Reason) -> DecodeError {
        let expected = match self.field {
            Field::Sessions => "image.sessions",
            Field::Acls => "image.acls",
            Field::Entries => "image.acls.list",
            Field::Scheme => "image.acls.scheme",
            Field::Id => "image.acls.id",
            Field::Path | Field::PathByte => "image.node.path",
            Field::Data => "image.node.data",
            Field::End => "the end of the snapshot",
        };
        // The number may have begun in an earlier piece.
        let offset = usize::try_from(self.offset + at as u64 - 4).unwrap_or(usize::MAX);
        DecodeError { expected, offset, reason }
    }

    /// Handles a complete length or count, and chooses the next field.
    fn handle_length(&mut self, number: i32) -> Result<(), Reason> {
        // -1 is null, which counts as empty. A path must not be null.
        let length = match u32::try_from(number) {
            Ok(length) => length,
            Err(_) if number == -1 && self.field != Field::Path => 0,
            Err(_) => return Err(Reason::Length(number)),
        };
        match self.field {
            Field::Sessions => {
                self.skip = SESSION_BYTES * u64::from(length);
                self.field = Field::Acls;
            }
            Field::Acls => {
                self.acls_left = length;
                self.next_acl();
            }
            Field::Entries => {
                self.entries_left = length;
                self.next_entry();
            }
            Field::Scheme => {
                self.skip = length.into();
                self.field = Field::Id;
            }
            Field::Id => {
                self.skip = length.into();
                self.entries_left -= 1;
                self.next_entry();
            }
            Field::Path if length == 1 => self.field = Field::PathByte,
            Field::Path => {
                self.skip = length.into();
                self.field = Field::Data;
            }
            Field::Data => {
                self.skip = u64::from(length) + NODE_TAIL_BYTES;
                self.field = Field::Path;
            }
            Field::PathByte | Field::End => unreachable!("no number is read there"),
        }
        Ok(())
    }

    fn next_acl(&mut self) {
        if self.acls_left == 0 {
            self.field = Field::Path;
        } else {
            self.acls_left -= 1;
            self.skip += ACL_ID_BYTES;
            self.field = Field::Entries;
        }
    }

    fn next_entry(&mut self) {
        if self.entries_left == 0 {
            self.next_acl();
        } else {
            self.skip += PERMISSIONS_BYTES;
            self.field = Field::Scheme;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BufMut;
    use proptest::prelude::*;

    fn text(out: &mut Vec<u8>, text: &str) {
        out.put_i32(text.len() as i32);
        out.put_slice(text.as_bytes());
    }

    fn node(out: &mut Vec<u8>, path: &str, data: Option<&[u8]>) {
        text(out, path);
        match data {
            None => out.put_i32(-1),
            Some(data) => {
                out.put_i32(data.len() as i32);
                out.put_slice(data);
            }
        }
        out.put_bytes(7, 68);
    }

    fn snapshot() -> Vec<u8> {
        let mut out = Vec::new();
        out.put_i32(2);
        out.put_bytes(1, 24);
        out.put_i32(3);
        for entries in [0, 2, 1] {
            out.put_i64(entries);
            out.put_i32(entries as i32);
            for _ in 0..entries {
                out.put_i32(31);
                text(&mut out, "world");
                text(&mut out, "anyone");
            }
        }
        node(&mut out, "", None);
        node(&mut out, "/a", Some(b""));
        // Neither the content of a node nor a path of one byte that is not the mark ends a snapshot.
        node(&mut out, "x", Some(b"\0\0\0\x01/"));
        node(&mut out, "/a/b", Some(&[0; 300]));
        text(&mut out, "/");
        out
    }

    /// Danger: packets after a snapshot are read as its nodes, or its last nodes as packets.
    #[test]
    fn snapshot_end_is_found_for_any_chunk_size() {
        let mut stream = snapshot();
        let expected = stream.len();
        stream.extend_from_slice(b"\0\0\0\nBenWasHere and packets");
        for piece in [1, 2, 3, 5, 64, stream.len()] {
            let mut extent = SnapshotExtent::default();
            let taken: usize = stream.chunks(piece).map(|chunk| extent.scan(chunk).unwrap()).sum();
            assert_eq!((taken, extent.bytes()), (expected, expected as u64), "pieces of {piece}");
            assert!(extent.is_whole());
        }
        let mut extent = SnapshotExtent::default();
        assert_eq!(extent.scan(&stream[..expected - 1]), Ok(expected - 1));
        assert!(!extent.is_whole());
    }

    #[test]
    fn impossible_lengths_are_named() {
        let mut extent = SnapshotExtent::default();
        let error = extent.scan(&(-2_i32).to_be_bytes()).unwrap_err();
        assert_eq!((error.expected, error.offset, error.reason), ("image.sessions", 0, Reason::Length(-2)));
        let mut no_path = Vec::new();
        no_path.put_i32(0);
        no_path.put_i32(0);
        no_path.put_i32(-1);
        let error = SnapshotExtent::default().scan(&no_path).unwrap_err();
        assert_eq!((error.expected, error.offset), ("image.node.path", 8));
    }

    #[test]
    fn impossible_length_across_two_pieces_has_its_offset() {
        let mut extent = SnapshotExtent::default();
        assert_eq!(extent.scan(&[0, 0, 0, 0, 0xff, 0xff]), Ok(6));
        assert_eq!(extent.scan(&[0xff, 0xfe]).unwrap_err().offset, 4);
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(bytes: Vec<u8>) {
            let mut extent = SnapshotExtent::default();
            let _ = extent.scan(&bytes);
        }
    }
}
