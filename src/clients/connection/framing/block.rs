//! Packs and unpacks ClickHouse's compressed blocks, in which a Keeper client may wrap its frames.
//!
//! | bytes | content, little-endian |
//! |---|---|
//! | 16 | CityHash128, version 1.0.2, of the rest of the block |
//! | 1 | the method |
//! | 4 | the size of the block without its checksum |
//! | 4 | the size of the unpacked payload |
//! | | the payload |

use super::FramingError;
use lz4_flex::block as lz4;

const CHECKSUM_BYTES: usize = 16;
const HEADER_BYTES: usize = 9;
/// The methods of a block: no compression, and LZ4.
const STORED: u8 = 0x02;
const LZ4: u8 = 0x82;

/// The size of ClickHouse's write buffer. A longer request spans several blocks.
pub(super) const UNPACKED_BYTES_MAX: usize = 1 << 20;

/// A block's validated header.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockHeader {
    method: u8,
    /// The size of the whole block.
    pub(super) block_bytes: usize,
    pub(super) unpacked_bytes: usize,
}

impl BlockHeader {
    /// The header at the start of `bytes`; `None` while it is incomplete.
    pub(super) fn parse(bytes: &[u8]) -> Result<Option<Self>, FramingError> {
        let Some(&[method, a, b, c, d, e, f, g, h]) =
            bytes.get(CHECKSUM_BYTES..CHECKSUM_BYTES + HEADER_BYTES)
        else {
            return Ok(None);
        };
        if !matches!(method, STORED | LZ4) {
            return Err(FramingError::Method(method));
        }
        let [packed, unpacked] = [[a, b, c, d], [e, f, g, h]].map(|size| u32::from_le_bytes(size) as usize);
        if unpacked > UNPACKED_BYTES_MAX
            || !(HEADER_BYTES..=HEADER_BYTES + lz4::get_maximum_output_size(unpacked)).contains(&packed)
        {
            return Err(FramingError::BlockSize { packed, unpacked });
        }
        Ok(Some(Self { method, block_bytes: CHECKSUM_BYTES + packed, unpacked_bytes: unpacked }))
    }

    /// Verifies the complete `block` that has this header, and appends its content to `out`.
    pub(super) fn unpack(self, block: &[u8], out: &mut Vec<u8>) -> Result<(), FramingError> {
        let (expected, covered) = block.split_at(CHECKSUM_BYTES);
        if checksum(covered) != expected {
            return Err(FramingError::Checksum);
        }
        let (payload, start) = (&covered[HEADER_BYTES..], out.len());
        let unpacked_bytes = if self.method == STORED {
            out.extend_from_slice(payload);
            Some(payload.len())
        } else {
            out.resize(start + self.unpacked_bytes, 0);
            lz4::decompress_into(payload, &mut out[start..]).ok()
        };
        if unpacked_bytes == Some(self.unpacked_bytes) {
            Ok(())
        } else {
            Err(FramingError::Payload(self.unpacked_bytes))
        }
    }
}

/// Replaces `out[start..]` with a block of that content. It uses LZ4 even where that saves nothing, because ClickHouse closes a
/// connection on which the method changes.
pub(super) fn pack(out: &mut Vec<u8>, start: usize) {
    let content = out.split_off(start);
    assert!(content.len() <= UNPACKED_BYTES_MAX);
    let payload = lz4::compress(&content);
    out.resize(start + CHECKSUM_BYTES, 0);
    out.push(LZ4);
    for size in [HEADER_BYTES + payload.len(), content.len()] {
        out.extend_from_slice(&(size as u32).to_le_bytes());
    }
    out.extend_from_slice(&payload);
    let (field, covered) = out[start..].split_at_mut(CHECKSUM_BYTES);
    field.copy_from_slice(&checksum(covered));
}

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    // The crate returns the first half in the upper bits.
    cityhash_rs::cityhash_102_128(bytes).rotate_left(64).to_le_bytes()
}
