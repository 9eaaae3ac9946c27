//! Finds the part of a log file that was never used, without reading all of it.
//!
//! A crash leaves the newest log at its preallocated size, with gigabytes of zeros after its records. Records
//! that damage has turned into zeros look the same, and only a later record reveals them.
//!
//! The *flush mark* (`segment.rs`) distinguishes the two. Each flush overwrites the mark before it, so an
//! intact mark shows that no later flush has completed. Damage that zeroes records leaves no mark where the
//! good records end, and such a file is read whole.
//!
//! One fault does leave a mark there: a disk that has lost acknowledged writes, and returns the old content
//! of their blocks. So the space after a mark is still searched for later writes:
//!
//! | row | flush mark | the next log continues this one | what is read after the mark |
//! |---|---|---|---|
//! | 1 | no | any | everything |
//! | 2 | yes | yes | one block: the next log proves that no transaction is missing |
//! | 3 | yes | no | [`SEARCHED_BYTES`] and then samples, both without holes and unwritten extents |
//!
//! Any byte but 0 in that space, or a read error, has the file read whole. Row 3 misses later writes only if
//! the disk has lost more than [`SEARCHED_BYTES`] in a row, and the writes lie between two samples.

use super::{
    segment::{BLOCK_BYTES, block_floor, is_zero},
    tail,
    window::HALF_BYTES,
};
use rustix::{
    fs::{Advice, SeekFrom, fadvise, seek},
    io::Errno,
};
use std::{fs::File, num::NonZero, ops::Range, os::unix::fs::FileExt};

/// A torn flush and its mark end within this distance of the last good record, unless the flush is a single,
/// longer record.
const TORN_BYTES_MAX: usize = HALF_BYTES + BLOCK_BYTES;

/// A cloud volume reads this in 0.8 s. With readahead and the samples, a start stays below 128 MiB of zeros.
const SEARCHED_BYTES: usize = 96 << 20;

/// Zeros are read and compared this many at a time, which fit into the CPU's cache.
const PIECE_BYTES: usize = 128 << 10;

/// The most blocks that are sampled: one in 4 MiB of a file of 2 GiB. A cloud volume's quota allows them in
/// 0.2 s.
const SAMPLES_MAX: usize = 512;

/// Samples are requested together, but only this many, because a flush of a running server waits for them.
const SAMPLES_IN_FLIGHT: usize = 16;

/// How much of a log of zkfast has to be judged, if its good records end at `end`. That is its `length`, or
/// less if the rest is unused. The shorter file still ends with a block of zeros. `is_continued` returns
/// whether the next log begins with the transaction after these records.
pub(super) fn used_length(
    file: &File,
    end: usize,
    length: usize,
    is_continued: impl FnOnce() -> bool,
) -> usize {
    let start = block_floor(end as u64) as usize;
    let used = start + TORN_BYTES_MAX + BLOCK_BYTES;
    if used >= length {
        return length;
    }
    let mut near = vec![0; used - start];
    let is_marked = file.read_exact_at(&mut near, start as u64).is_ok()
        && is_zero(&near[TORN_BYTES_MAX..])
        && tail::has_flush_mark(&near, start as u64);
    if is_marked && (is_continued() || is_unused(file, used..length)) { used } else { length }
}

/// Row 3.
fn is_unused(file: &File, range: Range<usize>) -> bool {
    let mut buffer = vec![0; PIECE_BYTES];
    let mut reads_zeros = |range: Range<usize>| {
        range.clone().step_by(PIECE_BYTES).all(|offset| {
            let piece = &mut buffer[..PIECE_BYTES.min(range.end - offset)];
            file.read_exact_at(piece, offset as u64).is_ok() && is_zero(piece)
        })
    };
    // List the extents before reading them: an unwritten extent counts as data once readahead has cached it.
    let (mut budget, mut rest) = (SEARCHED_BYTES, Vec::new());
    for extent in data_extents(file, range) {
        let split = extent.start + budget.min(extent.len());
        if !reads_zeros(extent.start..split) {
            return false;
        }
        budget -= split - extent.start;
        rest.push(split..extent.end);
    }
    samples(&rest).chunks(SAMPLES_IN_FLIGHT).all(|samples| {
        for sample in samples {
            // Only a hint.
            let _ = fadvise(file, sample.start as u64, NonZero::new(sample.len() as u64), Advice::WillNeed);
        }
        samples.iter().cloned().all(&mut reads_zeros)
    })
}

/// Evenly spaced blocks of `extents`. The last block is one of them, because it may hold a progress mark.
fn samples(extents: &[Range<usize>]) -> Vec<Range<usize>> {
    let blocks = extents.iter().flat_map(|extent| {
        extent.clone().step_by(BLOCK_BYTES).map(|start| start..extent.end.min(start + BLOCK_BYTES))
    });
    let step = blocks.clone().count().div_ceil(SAMPLES_MAX).max(1);
    blocks.rev().step_by(step).collect()
}

/// The parts of `range` that are neither holes nor unwritten extents. That is all of it on a file system that
/// does not report them.
fn data_extents(file: &File, mut range: Range<usize>) -> Vec<Range<usize>> {
    let mut extents = Vec::new();
    while !range.is_empty() {
        let start = match seek(file, SeekFrom::Data(range.start as u64)) {
            Ok(start) => (start as usize).clamp(range.start, range.end),
            Err(Errno::NXIO) => break,
            Err(_) => range.start,
        };
        let hole = seek(file, SeekFrom::Hole(start as u64)).ok().filter(|hole| *hole > start as u64);
        range.start = hole.map_or(range.end, |hole| range.end.min(hole as usize));
        extents.push(start..range.start);
    }
    extents
}

const _: () = assert!(TORN_BYTES_MAX.is_multiple_of(BLOCK_BYTES));
