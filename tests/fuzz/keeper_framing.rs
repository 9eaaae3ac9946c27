//! The parsers of ClickHouse Keeper's handshakes, blocks and trace contexts.

use crate::{allocation, mutation};
use support::{
    dice::Dice,
    keeper_framing::{BLOCK_BYTES, Options, block},
};
use zkfast::internals::{FramingError, KeeperHandshake, Translator};
use zkfast_wire::frame;

const FRAME_BYTES_LIMIT: usize = 1_048_575;

/// One unpacked block, in a vector that has just grown, and the small buffers.
const ALLOCATED_MAX: usize = 3 * BLOCK_BYTES;

/// Feeds damaged streams to the translator: damaged as they are sent, inside a valid block, or in the LZ4 payload alone.
pub fn fuzz(streams: u64, frames: &[Vec<u8>], dice: &mut Dice, seed: u64) {
    let framings: Vec<Options> = Options::all().collect();
    for count in 0..streams {
        let options = framings[dice.below(framings.len())];
        let requests = dice.below(4);
        let mut bytes: Vec<u8> = (0..requests)
            .flat_map(|xid| options.request(xid as i64, 4, &frames[dice.below(frames.len())]))
            .collect();
        let layer = dice.below(4);
        let mut damage = |bytes: &mut Vec<u8>, at: usize| {
            if layer == at {
                mutation::mutate(bytes, frames, dice);
            }
        };
        damage(&mut bytes, 1);
        if options.compression {
            let mut payload = lz4_flex::block::compress(&bytes);
            damage(&mut payload, 2);
            bytes = block(0x82, &payload, bytes.len() as u32);
        }
        bytes.splice(..0, options.handshake());
        damage(&mut bytes, 3);
        let (before, read_bytes) = (allocation::start(), 1 + dice.below(200));
        let outcome = std::panic::catch_unwind(|| translate(&bytes, read_bytes));
        let is_bounded = allocation::peak_since(before) <= ALLOCATED_MAX;
        let is_right = outcome.is_ok_and(|outcome| layer != 0 || outcome == Ok(requests));
        assert!(is_bounded && is_right, "bounded: {is_bounded}, seed {seed}, stream {count}: {bytes:02x?}");
    }
}

/// The number of plain frames in a connection's input.
fn translate(bytes: &[u8], read_bytes: usize) -> Result<usize, FramingError> {
    let KeeperHandshake::Complete { framing, rest, .. } = KeeperHandshake::parse(bytes) else { return Ok(0) };
    let (mut translator, mut plain) = (Translator::new(framing, FRAME_BYTES_LIMIT), Vec::new());
    for read in rest.chunks(read_bytes) {
        translator.requests.push(read);
        loop {
            translator.take_requests(&mut plain)?;
            translator.requests.bytes_to_reserve();
            if !translator.requests.unpack_block()? {
                break;
            }
        }
    }
    let sizes =
        frame::decoders(&plain, FRAME_BYTES_LIMIT).map(|frame| frame.expect("a valid length").remaining());
    let (count, bytes) =
        sizes.fold((0, 0), |(count, bytes), size| (count + 1, bytes + frame::LENGTH_BYTES + size));
    assert_eq!(bytes, plain.len(), "only whole frames are passed on");
    Ok(count)
}
