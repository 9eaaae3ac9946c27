//! The records of one log file, read from its bytes (rows P6, P7, P9).
//!
//! This module does no I/O. Reading stops at the first bytes that are no good record, and [`Ending`] gives
//! the reason. Whether an ending is a torn tail or damage depends on the bytes after it and is decided in
//! `tail`.

use super::segment::{LOG_HEADER, PREFIX_BYTES, RECORD_END, RECORD_OVERHEAD_BYTES, checksum};
use zkfast_wire::{TxnHeader, Zxid};

/// One whole record with a matching checksum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Record<'a> {
    /// File offset of its first byte.
    pub offset: usize,
    /// File offset after its last byte.
    pub end: usize,
    /// The zxid in the transaction's header.
    pub zxid: Zxid,
    /// Header, body and perhaps a digest.
    pub transaction: &'a [u8],
}

/// Why reading stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Ending {
    /// Length 0, as in the zeros after the last record.
    #[error("zeros where a record should begin")]
    ZeroLength,
    /// The file ends inside a record, or where one would begin.
    #[error("the file ends inside a record")]
    EndOfFile,
    /// A whole record, but the byte after it is not 'B'.
    #[error("a record lacks its end byte")]
    NoEndByte,
    /// A whole record whose checksum does not match.
    #[error("a record has a wrong checksum")]
    Checksum,
    /// A length that no transaction has: negative, shorter than its header, or beyond 2 GiB.
    #[error("a record has the impossible length {0}")]
    Length(i32),
}

/// Iterates over the records of a log file.
#[derive(Clone, Debug)]
pub struct Records<'a> {
    bytes: &'a [u8],
    offset: usize,
}

impl<'a> Records<'a> {
    /// Starts after the file header.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, offset: LOG_HEADER.len().min(bytes.len()) }
    }

    /// File offset of the next record, or of what ended the file.
    pub fn offset(&self) -> usize {
        self.offset
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Record<'a>;

    fn next(&mut self) -> Option<Record<'a>> {
        let record = read(self.bytes, self.offset).ok()?;
        self.offset = record.end;
        Some(record)
    }
}

/// The size of the record at the start of `bytes` according to its length field, which may be damaged.
#[inline]
pub(crate) fn claimed_bytes(bytes: &[u8]) -> Option<usize> {
    Some(RECORD_OVERHEAD_BYTES + u32::from_be_bytes(*bytes.get(8..)?.first_chunk()?) as usize)
}

/// Reads the record at `offset`.
pub fn read(bytes: &[u8], offset: usize) -> Result<Record<'_>, Ending> {
    let rest = bytes.get(offset..).unwrap_or_default();
    let Some(prefix) = rest.first_chunk::<PREFIX_BYTES>() else { return Err(Ending::EndOfFile) };
    let sum = u64::from_be_bytes(*prefix.first_chunk().expect("12 bytes"));
    let length = i32::from_be_bytes(*prefix.last_chunk().expect("12 bytes"));
    if length == 0 {
        return Err(Ending::ZeroLength);
    }
    let transaction_bytes = usize::try_from(length).map_err(|_| Ending::Length(length))?;
    if transaction_bytes < TxnHeader::ENCODED_BYTES {
        return Err(Ending::Length(length));
    }
    let Some(record) = rest.get(..transaction_bytes + RECORD_OVERHEAD_BYTES) else {
        return Err(Ending::EndOfFile);
    };
    let transaction = &record[PREFIX_BYTES..PREFIX_BYTES + transaction_bytes];
    if record[record.len() - 1] != RECORD_END {
        return Err(Ending::NoEndByte);
    }
    if sum != u64::from(checksum(transaction)) {
        return Err(Ending::Checksum);
    }
    let zxid = zxid_of(transaction.first_chunk().expect("a whole header"));
    Ok(Record { offset, end: offset + record.len(), zxid, transaction })
}

/// The zxid in a transaction's header. It follows the session (8 bytes) and the cxid (4).
#[inline]
pub(crate) fn zxid_of(header: &[u8; TxnHeader::ENCODED_BYTES]) -> Zxid {
    Zxid(i64::from_be_bytes(*header[12..].first_chunk().expect("a whole header")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::segment::put_record;

    fn file(lengths: &[usize]) -> Vec<u8> {
        let mut bytes = LOG_HEADER.to_vec();
        for (index, &length) in lengths.iter().enumerate() {
            let mut transaction = vec![index as u8 + 1; length];
            transaction[12..20].copy_from_slice(&(index as i64 + 1).to_be_bytes());
            let start = bytes.len();
            bytes.resize(start + length + RECORD_OVERHEAD_BYTES, 0);
            put_record(&mut bytes[start..], &transaction);
        }
        bytes
    }

    /// P9: each way in which a file can end, by name.
    #[test]
    fn each_kind_of_log_ending_is_classified() {
        let good = file(&[40, 50]);
        let check = |change: &dyn Fn(&mut Vec<u8>), count: usize, ending: Ending| {
            let mut bytes = good.clone();
            change(&mut bytes);
            let mut records = Records::new(&bytes);
            assert_eq!(records.by_ref().count(), count, "{ending:?}");
            assert_eq!(read(&bytes, records.offset()), Err(ending));
        };
        check(&|_| {}, 2, Ending::EndOfFile);
        check(&|bytes| bytes.resize(4096, 0), 2, Ending::ZeroLength);
        check(&|bytes| bytes.truncate(16), 0, Ending::EndOfFile);
        check(&|bytes| bytes.truncate(16 + 53 + 11), 1, Ending::EndOfFile);
        check(&|bytes| bytes.truncate(good.len() - 1), 1, Ending::EndOfFile);
        check(&|bytes| *bytes.last_mut().unwrap() = 0, 1, Ending::NoEndByte);
        check(&|bytes| bytes[16 + 53 + 20] ^= 1, 1, Ending::Checksum);
        check(&|bytes| bytes[16] = 1, 0, Ending::Checksum);
        check(&|bytes| bytes[16 + 8] = 0x80, 0, Ending::Length(i32::MIN + 40));
        check(&|bytes| bytes[16 + 11] = 5, 0, Ending::Length(5));
    }

    #[test]
    fn reading_arbitrary_bytes_terminates_without_panic() {
        let mut state = 1u64;
        for length in 0..600 {
            let bytes: Vec<u8> = (0..length)
                .map(|_| {
                    state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                    (state >> 60) as u8
                })
                .collect();
            let mut records = Records::new(&bytes);
            records.by_ref().for_each(drop);
            assert!(read(&bytes, records.offset()).is_err());
        }
    }
}
