//! Classifies the end of a log: a clean end, a torn flush, or damage.
//!
//! A power cut may leave any subset of the 512-byte sectors of a flush. So a good record may follow a bad one
//! although neither was acknowledged, and truncating both is right. Damage among acknowledged records looks
//! the same, but truncating there loses writes that clients rely on (FAST'18, "Protocol-Aware Recovery").
//!
//! The *flush mark* (`segment.rs`) distinguishes the two. It ends each flush, and records where that flush
//! began and ended. Only one flush is in flight at a time, so all earlier bytes were durable and must be
//! intact. Within the flush, a lost sector still has its previous content: zeros or an older mark. Records
//! may contain zeros too, so the mark counts the *portions* (the parts of the flush within one sector) that
//! are all zeros. A lost sector exceeds that count.
//!
//! Earlier releases had several writes in flight, and left one *progress mark* with a durable offset instead.
//! A hole before that offset is damage (row 0). The writes after it are checked as one flush without a mark
//! (row 8), because together they are no longer than one flush, and contain no sector of zeros.
//!
//! | # | whose file | newest mark | first bad byte | after it | verdict |
//! |---|---|---|---|---|---|
//! | 0 | with a progress mark | any | before its offset, or the length of a whole record | anything | damage |
//! | 1 | any | ends there, or none | anything | only zeros | clean |
//! | 2 | any | any | at or after its end | anything | torn: a later flush |
//! | 3 | any | any | inside | a good record after its end | damage: it had completed |
//! | 4 | any | any | inside | an older mark, or more zeros than the mark says | torn: that flush |
//! | 5 | any | any | inside | no more than that | damage |
//! | 6 | any | any | before its beginning | anything | damage |
//! | 7 | another's, or whole blocks | none | anything | the file ends in the record | torn |
//! | 8 | own, whole blocks | none | anything | a lost sector, no good record beyond one flush | torn: its mark is lost too |
//! | 9 | another's | none | anything | a good record | damage |
//! | 10 | another's | none | anything | a lost sector, no good record | torn |
//! | 11 | any | none | anything | else | damage |
//!
//! "Own" files are zkfast's, and "another's" are Apache's. Three kinds of damage are mistaken for a torn
//! flush: a whole sector that has turned into zeros in the last flush or after the offset of a progress mark
//! (row 4), such damage to the last flush if its mark is gone too (row 8), and such damage to the last record
//! of Apache's log, which does not count its zeros (row 10). Flipped bits in a log with a mark are always
//! detected, and so is any damage before the last flush. zkfast writes only whole blocks. So if its file has
//! no mark and ends inside a block, another program has shortened it, and any fault in it is damage, even an
//! end inside a record.
//!
//! The caller checks that only the last non-empty log is torn. This module does no I/O.

use super::{
    records::{self, Ending, Record},
    segment::{
        BLOCK_BYTES, FlushMark, LOG_HEADER, MARK_BYTES, PREFIX_BYTES, ProgressMark, RECORD_END,
        RECORD_OVERHEAD_BYTES, SECTOR_BYTES, is_own, is_zero, portions,
    },
    window::HALF_BYTES,
};
use std::iter::successors;
use zkfast_wire::{TxnHeader, Zxid};

/// The longest flush, unless it consists of a single record.
const FLUSH_BYTES_MAX: usize = HALF_BYTES;

/// The classification of the end of a log file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// Nothing but zeros (and a mark) after the last record.
    Clean,
    /// A flush that was never acknowledged: cut it.
    Torn,
    /// Acknowledged records may be gone: refuse.
    Damage,
}

/// Checks what lies at and after `end`, the offset after the last good record, where reading stopped with `ending`;
/// `last` is the zxid before it.
pub fn judge(bytes: &[u8], end: usize, ending: Ending, last: Zxid) -> Verdict {
    if progress(bytes)
        .is_some_and(|mark| (end as u64) < mark.durable || is_whole_but_for_its_length(bytes, end))
    {
        return Verdict::Damage;
    }
    let mark = newest_mark(bytes, end);
    let marked_end = mark.map(|mark| mark.end as usize);
    let is_blank = is_blank(bytes, end);
    match mark {
        _ if is_blank && marked_end.is_none_or(|marked| marked == end) => Verdict::Clean,
        Some(mark) if end >= mark.end as usize => Verdict::Torn,
        Some(mark) if end < mark.begin as usize => Verdict::Damage,
        Some(mark) => {
            let is_complete = good_record_from(bytes, mark.end as usize, last).is_some();
            if !is_complete && has_lost_portion(bytes, mark) { Verdict::Torn } else { Verdict::Damage }
        }
        None => {
            // Rows 7 to 11.
            let may_lack_its_mark = is_own(bytes) && bytes.len().is_multiple_of(BLOCK_BYTES);
            let may_be_torn = may_lack_its_mark || !is_own(bytes);
            match good_record_from(bytes, end + 1, last) {
                None if may_be_torn && ending == Ending::EndOfFile => Verdict::Torn,
                None if may_be_torn && has_lost_sector(bytes, end, bytes.len()) => Verdict::Torn,
                Some(next)
                    if may_lack_its_mark
                        && has_lost_sector(bytes, end, next.offset)
                        && good_records(bytes, next.offset, last)
                            .all(|record| record.end - end <= FLUSH_BYTES_MAX) =>
                {
                    Verdict::Torn
                }
                None | Some(_) => Verdict::Damage,
            }
        }
    }
}

/// Like [`judge`], for a file that may have unreadable blocks. Such blocks can hide the mark that proves a
/// bad record to be acknowledged.
pub(crate) fn judge_with_gaps(
    bytes: &[u8],
    end: usize,
    ending: Ending,
    last: Zxid,
    is_readable: bool,
) -> Verdict {
    if is_readable || ending == Ending::ZeroLength {
        judge(bytes, end, ending, last)
    } else {
        Verdict::Damage
    }
}

/// Whether the bad record at `at` has an intact frame, and the log ends cleanly after it.
pub(crate) fn is_last_record(bytes: &[u8], at: usize, last: Zxid) -> bool {
    let is_end = |claimed| judge(bytes, at + claimed, Ending::ZeroLength, last) == Verdict::Clean;
    records::read(bytes, at) == Err(Ending::Checksum)
        && records::claimed_bytes(&bytes[at..]).is_some_and(is_end)
        && good_record_from(bytes, at + 1, last).is_none()
}

/// The progress mark of a file in which several writes were in flight, and which was never finished.
pub fn progress(bytes: &[u8]) -> Option<ProgressMark> {
    ProgressMark::decode(bytes.last_chunk()?, bytes.len() as u64)
}

/// Whether the bad record at `at` would have a valid checksum and end byte with a different length. A lost
/// sector cannot cause that, but a damaged length that reaches into the padding would look like a lost
/// sector.
fn is_whole_but_for_its_length(bytes: &[u8], at: usize) -> bool {
    let Some((prefix, rest)) = bytes[at..].split_first_chunk::<PREFIX_BYTES>() else { return false };
    let expected = u64::from_be_bytes(*prefix.first_chunk().expect("12 bytes"));
    let (mut sum, mut summed) = (simd_adler32::Adler32::new(), 0);
    let mut ends =
        (TxnHeader::ENCODED_BYTES..rest.len().min(FLUSH_BYTES_MAX)).filter(|&end| rest[end] == RECORD_END);
    expected != 0
        && ends.any(|end| {
            sum.write(&rest[std::mem::replace(&mut summed, end)..end]);
            u64::from(sum.finish()) == expected
        })
}

/// The last transaction before this file's first, according to the marks in `bytes`. They begin at `offset`
/// of a log of zkfast. An incomplete last block is ignored.
pub(crate) fn previous_of_blocks(bytes: &[u8], offset: u64) -> Option<Zxid> {
    // All marks of a file have the same value, and lie near its end.
    mark_places(bytes, offset).rev().find_map(|(bytes, end)| previous_of_mark(bytes, end))
}

/// Whether one of the blocks in `bytes`, which begin at `offset` of a log, ends with a flush mark.
pub(super) fn has_flush_mark(bytes: &[u8], offset: u64) -> bool {
    mark_places(bytes, offset).any(|(bytes, end)| FlushMark::decode(bytes, end).is_some())
}

/// The last bytes of each whole block in `bytes`, which begin at `offset`, with the file offset after them.
fn mark_places(bytes: &[u8], offset: u64) -> impl DoubleEndedIterator<Item = (&[u8; MARK_BYTES], u64)> {
    bytes.as_chunks::<BLOCK_BYTES>().0.iter().enumerate().map(move |(index, block)| {
        (block.last_chunk().expect("a block"), offset + ((index + 1) * BLOCK_BYTES) as u64)
    })
}

/// The field `previous` of a flush or progress mark at the end of `bytes`, which is file offset `end`.
fn previous_of_mark(bytes: &[u8], end: u64) -> Option<Zxid> {
    let bytes = bytes.last_chunk::<MARK_BYTES>()?;
    let of_flush = FlushMark::decode(bytes, end).map(|mark| mark.previous);
    of_flush.or_else(|| ProgressMark::decode(bytes, end).map(|mark| mark.previous))
}

/// Returns `end`, or the offset of the flush or progress mark that ends there.
fn without_mark(bytes: &[u8], end: usize) -> usize {
    let has_mark = end.is_multiple_of(BLOCK_BYTES) && previous_of_mark(&bytes[..end], end as u64).is_some();
    if has_mark { end - MARK_BYTES } else { end }
}

/// End of the sector in which `at` lies, or of the file.
fn sector_end(bytes: &[u8], at: usize) -> usize {
    (at + 1).next_multiple_of(SECTOR_BYTES).min(bytes.len())
}

/// Ends of the blocks after `from`, and of the block in which it lies.
fn block_ends(bytes: &[u8], from: usize) -> impl Iterator<Item = usize> {
    let first = from / BLOCK_BYTES * BLOCK_BYTES + BLOCK_BYTES;
    (first..=bytes.len()).step_by(BLOCK_BYTES)
}

/// The mark with the highest end in the blocks at and after `from`.
fn newest_mark(bytes: &[u8], from: usize) -> Option<FlushMark> {
    let marks =
        block_ends(bytes, from).filter_map(|end| FlushMark::decode(bytes[..end].last_chunk()?, end as u64));
    marks.max_by_key(|mark| mark.end)
}

/// Whether nothing but zeros and marks lies at and after `from`.
fn is_blank(bytes: &[u8], from: usize) -> bool {
    let mut at = from;
    for block_end in block_ends(bytes, from).chain([bytes.len()]) {
        let zeros_end = without_mark(bytes, block_end);
        if at < zeros_end && !is_zero(&bytes[at..zeros_end]) {
            return false;
        }
        at = at.max(block_end);
    }
    true
}

/// Whether a sector of the newest flush, which `mark` describes, never reached the disk. Such a sector still
/// has an earlier mark, or the flush has more zeros than were written.
fn has_lost_portion(bytes: &[u8], mark: FlushMark) -> bool {
    let mut zeros = 0;
    for portion in portions(mark.begin as usize, mark.end as usize) {
        let end = sector_end(bytes, portion.start);
        if (end as u64) < FlushMark::file_end(mark.end) && without_mark(bytes, end) < end {
            return true;
        }
        zeros += u32::from(is_zero(&bytes[portion]));
    }
    zeros > mark.zero_portions
}

/// Whether a sector of the bad record at `at`, which ends at `bound` or before, still reads as zeros, or zeros and an
/// older mark. The record may have zeros of its own there.
pub(crate) fn has_lost_sector(bytes: &[u8], at: usize, bound: usize) -> bool {
    // The checksum's upper half is zero in every record, so those four bytes prove nothing.
    let start = at + 4;
    let length = bytes.get(at + 8..at + 12).map_or(0, |length| {
        i32::from_be_bytes(*length.first_chunk().expect("four bytes")).try_into().unwrap_or(0usize)
    });
    let end = match length {
        // The length itself may be lost. Then check the sectors of the shortest possible record.
        0 => at + TxnHeader::ENCODED_BYTES + RECORD_OVERHEAD_BYTES,
        length => at.saturating_add(length).saturating_add(RECORD_OVERHEAD_BYTES),
    }
    .min(bound)
    .min(bytes.len());
    portions(start, end).any(|portion| {
        let zeros_end = without_mark(bytes, sector_end(bytes, portion.start));
        // zkfast writes whole sectors, so a sector with any data after the record has reached the disk.
        let zeros_end = if is_own(bytes) { zeros_end } else { zeros_end.min(portion.end) };
        is_zero(&bytes[portion.start..zeros_end.max(portion.start)])
    })
}

/// The first good record that begins at or after `from` and is newer than `last`.
pub(crate) fn good_record_from(bytes: &[u8], from: usize, last: Zxid) -> Option<Record<'_>> {
    let shortest = RECORD_OVERHEAD_BYTES + TxnHeader::ENCODED_BYTES;
    let mut at = from;
    while at + shortest <= bytes.len() {
        // Skip zeros a block at a time. A record's checksum and length are never all zeros.
        if at + BLOCK_BYTES <= bytes.len() && is_zero(&bytes[at..at + BLOCK_BYTES]) {
            at += BLOCK_BYTES - PREFIX_BYTES;
            continue;
        }
        if bytes[at..at + 4] == [0; 4]
            && let Ok(record) = records::read(bytes, at)
            && record.zxid > last
        {
            return Some(record);
        }
        at += 1;
    }
    None
}

/// All good records that begin at or after `from` and are newer than `last`. Damage between them is skipped.
pub(crate) fn good_records(bytes: &[u8], from: usize, last: Zxid) -> impl Iterator<Item = Record<'_>> {
    successors(good_record_from(bytes, from, last), move |record| good_record_from(bytes, record.end, last))
}

const _: () = assert!(LOG_HEADER.len() < SECTOR_BYTES);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::{records::Records, window::Half};

    /// A log written in flushes of records of these lengths, in a file of `file_bytes`; returns where each flush
    /// began and ended, too.
    fn log(flushes: &[&[usize]], file_bytes: usize) -> (Vec<u8>, Vec<(usize, usize)>) {
        log_of(flushes, file_bytes, |i| 1 + (i % 251) as u8)
    }

    /// The same with data of our choice.
    fn log_of(
        flushes: &[&[usize]],
        file_bytes: usize,
        data: impl Fn(usize) -> u8,
    ) -> (Vec<u8>, Vec<(usize, usize)>) {
        let mut file = vec![0; file_bytes];
        let mut half = Half::new(HALF_BYTES).unwrap();
        half.begin_file();
        let (mut base, mut begin, mut zxid) = (0, LOG_HEADER.len(), 0i64);
        let mut ranges = Vec::new();
        for lengths in flushes {
            for &length in *lengths {
                zxid += 1;
                let mut transaction: Vec<u8> = (0..length).map(&data).collect();
                transaction[12..20].copy_from_slice(&zxid.to_be_bytes());
                half.append(&transaction);
            }
            let length = half.seal(base as u64, begin as u64, Zxid::ZERO);
            file[base..base + length].copy_from_slice(&half.memory()[..length]);
            let end = base + half.filled_bytes();
            ranges.push((begin, end));
            let mut next = Half::new(HALF_BYTES).unwrap();
            next.begin_behind(&half);
            (base, begin, half) = (end / BLOCK_BYTES * BLOCK_BYTES, end, next);
        }
        (file, ranges)
    }

    fn verdict(bytes: &[u8]) -> (Verdict, Zxid) {
        let mut records = Records::new(bytes);
        let last = records.by_ref().last().map_or(Zxid::ZERO, |record| record.zxid);
        let ending = records::read(bytes, records.offset()).unwrap_err();
        (judge(bytes, records.offset(), ending, last), last)
    }

    #[test]
    fn a_log_that_ends_with_a_flush_is_clean() {
        let (bytes, ranges) = log(&[&[100, 200], &[5000], &[40]], 65536);
        assert_eq!(verdict(&bytes), (Verdict::Clean, Zxid(4)));
        assert_eq!(verdict(&bytes[..ranges[2].1]), (Verdict::Clean, Zxid(4)), "trimmed");
    }

    /// Data without a zero, all zeros, and sectors of zeros among others.
    const DATA: [fn(usize) -> u8; 3] =
        [|i| 1 + (i % 251) as u8, |_| 0, |i| if i / 600 % 2 == 0 { 0 } else { 1 + (i % 7) as u8 }];

    /// Every subset of the sectors of the flush in flight: cut, and never a record of an earlier flush.
    #[test]
    fn every_torn_flush_is_cut() {
        for data in DATA {
            for (before, flight) in [
                (&[&[300usize, 700][..]][..], &[200usize, 300, 400, 500, 600][..]),
                (&[&[300, 3600], &[100]], &[40, 41, 42, 900, 43, 44, 1200]),
                (&[&[4019]], &[3000, 32, 32]),
                (&[&[4023], &[32]], &[600, 3500]),
                (&[], &[500, 40, 3000, 50]),
            ] {
                every_subset_is_cut(before, flight, data);
            }
        }
    }

    fn every_subset_is_cut(before: &[&[usize]], flight: &[usize], data: fn(usize) -> u8) {
        let mut flushes = before.to_vec();
        let (mut old, ranges) = log_of(&flushes, 16384, data);
        if flushes.is_empty() {
            old[..16].copy_from_slice(&LOG_HEADER);
        }
        flushes.push(flight);
        let (new, _) = log_of(&flushes, 16384, data);
        let base = ranges.last().map_or(0, |range| range.1) / BLOCK_BYTES * BLOCK_BYTES;
        let sectors: Vec<usize> = (base..new.len())
            .step_by(SECTOR_BYTES)
            .filter(|&at| old[at..at + SECTOR_BYTES] != new[at..at + SECTOR_BYTES])
            .collect();
        assert!(sectors.len() <= 20);
        let acknowledged = before.iter().map(|flush| flush.len() as i64).sum::<i64>();
        for subset in 0u32..1 << sectors.len() {
            let mut bytes = old.clone();
            for (bit, &at) in sectors.iter().enumerate() {
                if subset >> bit & 1 == 1 {
                    bytes[at..at + SECTOR_BYTES].copy_from_slice(&new[at..at + SECTOR_BYTES]);
                }
            }
            let (verdict, last) = verdict(&bytes);
            assert_ne!(verdict, Verdict::Damage, "{before:?} {flight:?} subset {subset:b} last {last}");
            assert!(last.0 >= acknowledged, "{before:?} {flight:?} subset {subset:b} last {last}");
        }
    }

    /// One flipped bit in an acknowledged record must never look like a torn tail.
    #[test]
    fn every_flipped_bit_in_a_record_is_damage() {
        for data in DATA {
            for last in [&[60usize, 60][..], &[900, 1700], &[1700]] {
                let (whole, ranges) = log_of(&[&[100, 200], &[700, 2500], last], 16384, data);
                let end = ranges[2].1;
                // As a crash leaves it, finished, and cut to its records.
                for length in [whole.len(), FlushMark::file_end(end as u64) as usize, end] {
                    every_flip_is_damage(&whole[..length], end, 4 + last.len() as i64);
                }
            }
        }
    }

    fn every_flip_is_damage(file: &[u8], end: usize, records: i64) {
        for at in LOG_HEADER.len()..end {
            let mut bytes = file.to_vec();
            bytes[at] ^= 0x10;
            let (found, last) = verdict(&bytes);
            // The last record of a log without a mark: a length beyond the end cannot be told from a file cut short.
            let is_last_length = file.len() == end && last.0 == records - 1;
            assert!(found == Verdict::Damage || is_last_length, "byte {at}: {found:?} behind {last}");
        }
    }

    /// Danger: Apache's server refuses such a log, and we would cut off 300 acknowledged records after one of zeros.
    #[test]
    fn damage_among_the_records_of_another_server_is_never_cut() {
        let lengths: Vec<usize> = [2000].into_iter().chain([100; 300]).collect();
        let (mut bytes, ranges) = log_of(&[&lengths], 65536, |_| 0);
        let end = ranges[0].1;
        bytes[end..].fill(0);
        bytes[..16].copy_from_slice(b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0");
        assert_eq!(verdict(&bytes).0, Verdict::Clean);
        for at in [16 + 12 + 20, 16 + 600] {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert_eq!(verdict(&flipped), (Verdict::Damage, Zxid::ZERO), "byte {at}");
        }
    }

    /// Apache takes a zeroed page among acknowledged records for the end of the file, and silently loses the
    /// rest. The flush mark reveals the damage.
    #[test]
    fn acknowledged_records_that_read_as_zeros_are_damage() {
        let (mut bytes, ranges) = log(&[&[2000, 2000, 2000, 2000], &[2000], &[50]], 65536);
        assert!(ranges[2].0 > 8192);
        bytes[4096..8192].fill(0);
        assert_eq!(verdict(&bytes).0, Verdict::Damage);
    }

    /// Danger: a log that another program has shortened passes for torn, and its acknowledged writes are
    /// lost.
    #[test]
    fn own_log_that_ends_inside_a_block_and_a_record_is_damaged() {
        let (bytes, ranges) = log(&[&[100; 100]], 65536);
        assert_eq!(verdict(&bytes[..ranges[0].1 - 20]), (Verdict::Damage, Zxid(99)));
        assert_eq!(verdict(&bytes[..BLOCK_BYTES]).0, Verdict::Torn, "a crash while the file grows");
    }

    /// Logs of other servers have no marks: P9 as far as it is safe.
    #[test]
    fn a_log_without_marks_is_judged_by_its_lost_sectors() {
        let (mut bytes, ranges) = log(&[&[100; 100]], 65536);
        let end = ranges[0].1;
        bytes[end..].fill(0);
        bytes[8..16].fill(0);
        assert_eq!(verdict(&bytes), (Verdict::Clean, Zxid(100)));
        let mut short = bytes[..end - 20].to_vec();
        assert_eq!(verdict(&short), (Verdict::Torn, Zxid(99)));
        short.resize(65536, 0);
        assert_eq!(verdict(&short).0, Verdict::Damage, "no sector of the record is missing");
        let mut lost = bytes.clone();
        lost[end / 512 * 512..].fill(0);
        assert_eq!(verdict(&lost).0, Verdict::Torn);
        let mut flipped = bytes.clone();
        flipped[1000] ^= 1;
        assert_eq!(verdict(&flipped).0, Verdict::Damage);
    }
}
