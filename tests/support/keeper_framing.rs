//! The client's side of ClickHouse Keeper's framings, written independently of the server's.

use crate::client::{Handshake, frame};

/// A trace context as ClickHouse writes it.
pub const TRACE_CONTEXT: &[u8] = b"01234567-89ab-cdef-0123-456789abcdef\n255\nkey=a\\nb\n3\n";

/// The most that ClickHouse puts into one block.
pub const BLOCK_BYTES: usize = 1 << 20;

/// ClickHouse's settings that choose a handshake.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Options {
    pub long_xids: bool,
    pub compression: bool,
    pub tracing: bool,
}

/// A reply or an event.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Packet {
    pub xid: i64,
    pub err: i32,
    pub body: Vec<u8>,
}

impl Options {
    pub const COMPRESSED: Self = Self { long_xids: false, compression: true, tracing: false };
    pub const LONG_XIDS: Self = Self { long_xids: true, compression: false, tracing: false };

    /// Every combination but the plain one.
    pub fn all() -> impl Iterator<Item = Self> {
        (1..8).map(|bits| Self {
            long_xids: bits & 1 != 0,
            compression: bits & 2 != 0,
            tracing: bits & 4 != 0,
        })
    }

    /// The protocol version, and the bytes that follow it.
    fn version(self) -> (i32, Vec<u8>) {
        match self {
            Self { tracing: true, .. } => (12, vec![self.long_xids.into(), self.compression.into()]),
            Self { long_xids: true, .. } => (11, vec![self.compression.into()]),
            _ => (10, Vec::new()),
        }
    }

    /// The request for a new session.
    pub fn handshake(self) -> Vec<u8> {
        let plain =
            Handshake { password: vec![0; 16], read_only: Some(true), ..Handshake::new(10_000) }.frame();
        let (version, options) = self.version();
        [&plain[..4], &version.to_be_bytes(), &options, &plain[8..]].concat()
    }

    /// Checks and removes the reply to the handshake.
    pub fn after_handshake(self, bytes: &[u8]) -> &[u8] {
        assert_eq!(bytes[..8], [37, self.version().0].map(i32::to_be_bytes).concat());
        &bytes[4 + 37..]
    }

    /// A request before compression. With tracing, those with an odd xid have a trace context.
    pub fn request(self, xid: i64, op: i32, body: &[u8]) -> Vec<u8> {
        let xid_bytes = &xid.to_be_bytes()[if self.long_xids { 0 } else { 4 }..];
        let mut bytes = frame(&[xid_bytes, &op.to_be_bytes(), body].concat());
        match (self.tracing, xid & 1) {
            (false, _) => {}
            (true, 0) => bytes.push(0),
            (true, _) => bytes.extend([&[1], TRACE_CONTEXT].concat()),
        }
        bytes
    }

    /// `bytes` as they are sent: with compression, in blocks of at most `block_bytes`.
    pub fn pack(self, bytes: &[u8], block_bytes: usize) -> Vec<u8> {
        if !self.compression {
            return bytes.to_vec();
        }
        let pack = |content: &[u8]| block(0x82, &lz4_flex::block::compress(content), content.len() as u32);
        bytes.chunks(block_bytes).flat_map(pack).collect()
    }

    /// Decodes whole packets. As in ClickHouse, each must end its block.
    pub fn packets(self, mut bytes: &[u8]) -> Vec<Packet> {
        let frame_bytes =
            |bytes: &[u8]| bytes.first_chunk().map(|length| 4 + u32::from_be_bytes(*length) as usize);
        let mut packets = Vec::new();
        while !bytes.is_empty() {
            let mut frame = Vec::new();
            if self.compression {
                while frame_bytes(&frame).is_none_or(|wanted| frame.len() < wanted) {
                    frame.extend(take_block(&mut bytes));
                }
                assert_eq!(frame_bytes(&frame), Some(frame.len()), "a block holds parts of two frames");
            } else {
                frame.extend(bytes.split_off(..frame_bytes(bytes).unwrap()).expect("a whole frame"));
            }
            let (xid, rest) = if self.long_xids {
                (i64::from_be_bytes(frame[4..12].try_into().unwrap()), &frame[12..])
            } else {
                (i32::from_be_bytes(frame[4..8].try_into().unwrap()).into(), &frame[8..])
            };
            let err = i32::from_be_bytes(rest[8..12].try_into().unwrap());
            packets.push(Packet { xid, err, body: rest[12..].to_vec() });
        }
        packets
    }
}

/// A block with a valid checksum.
pub fn block(method: u8, payload: &[u8], unpacked_bytes: u32) -> Vec<u8> {
    let sizes = [9 + payload.len() as u32, unpacked_bytes].map(u32::to_le_bytes).concat();
    let covered = [&[method], &sizes[..], payload].concat();
    let hash = cityhash_rs::cityhash_102_128(&covered);
    [[(hash >> 64) as u64, hash as u64].map(u64::to_le_bytes).concat(), covered].concat()
}

/// Removes the first block from `bytes`, if it is complete, and returns its content.
pub fn take_whole_block(bytes: &mut Vec<u8>) -> Option<Vec<u8>> {
    let packed = u32::from_le_bytes(*bytes.get(17..)?.first_chunk()?);
    let block_bytes = 16 + packed as usize;
    let content = take_block(&mut bytes.get(..block_bytes)?);
    bytes.drain(..block_bytes);
    Some(content)
}

fn take_block(bytes: &mut &[u8]) -> Vec<u8> {
    let [packed, unpacked] = [17, 21].map(|at| u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap()));
    let whole = bytes.split_off(..16 + packed as usize).expect("a whole block");
    let (method, payload) = (whole[16], &whole[25..]);
    assert!(whole == block(method, payload, unpacked), "the checksum is wrong");
    assert_eq!(method, 0x82, "ClickHouse accepts only one method on a connection");
    let content = lz4_flex::block::decompress(payload, unpacked as usize).expect("an LZ4 block");
    assert_eq!(content.len(), unpacked as usize);
    content
}
