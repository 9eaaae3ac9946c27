//! Decides from the size of the recent batches whether to fill the next log file with zeros before its use.
//!
//! The first write to a block needs a commit of the file system's journal, which is two more requests in
//! series. Zeros save that commit, but they double the bytes, and a cloud volume has a quota of bytes.
//!
//! | row | journal | mean batch | mean record | zeros |
//! |---|---|---|---|---|
//! | 1 | any | below 32 KiB | any | yes |
//! | 2 | no | from 32 KiB | any | no: they would save only the write of an inode |
//! | 3 | yes | from 32 KiB | from 8 KiB | no |
//! | 4 | yes | from 32 KiB, below 256 KiB | below 8 KiB | yes |
//! | 5 | yes | from 256 KiB | any | no |
//!
//! Why row 4 exists: 1. A burst of small writes gets a file without zeros. 2. Each flush takes three times as
//! long. 3. So each batch is three times as long, and the next file would get no zeros either.
//!
//! This module does no I/O, and runs on the pipeline's thread.

/// Zero-filling the space for a batch of this size takes longer than the write of an inode.
const LONG_BATCH_BYTES: u64 = 32 << 10;

/// A few thousand records of this size a second, with their zeros, use up the quota of a cloud volume.
const LARGE_RECORD_BYTES: u64 = 8 << 10;

/// Zero-filling the space for a batch of this size takes as long as a commit of the journal: 2 ms at 125
/// MiB/s.
const VERY_LONG_BATCH_BYTES: u64 = 256 << 10;

/// The means follow about this many batches, so that one long batch after a stall changes nothing.
const BATCHES: u64 = 16;

/// The class of the recent batches. The rows are those of the table above.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum BatchLength {
    /// Row 1.
    Short,
    /// Rows 2 and 4.
    LongOfSmallRecords,
    /// Rows 3 and 5.
    Long,
}

impl BatchLength {
    pub(super) const fn of(batch_bytes: u64, record_bytes: u64) -> Self {
        match (batch_bytes, record_bytes) {
            (..LONG_BATCH_BYTES, _) => Self::Short,
            (..VERY_LONG_BATCH_BYTES, ..LARGE_RECORD_BYTES) => Self::LongOfSmallRecords,
            _ => Self::Long,
        }
    }
}

/// Moving sums over the recent batches.
#[derive(Debug, Default)]
pub(super) struct BatchLengths {
    bytes: u64,
    /// In units of 1/256, so that the decay of a small count is not rounded away.
    records: u64,
}

impl BatchLengths {
    const RECORD_SCALE: u64 = 256;

    /// Adds a batch, and classifies the means.
    pub(super) fn note(&mut self, records: u64, bytes: u64) -> BatchLength {
        self.bytes = self.bytes - self.bytes / BATCHES + bytes;
        self.records = self.records - self.records / BATCHES + records * Self::RECORD_SCALE;
        BatchLength::of(self.bytes / BATCHES, self.bytes * Self::RECORD_SCALE / self.records.max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::{BatchLength::*, *};

    /// Repeats these batches, each as its number of records and their size.
    fn check(batches: &[(u64, u64)], expected: BatchLength) {
        let mut lengths = BatchLengths::default();
        let repeated = batches.iter().cycle().take(1000);
        let found = Vec::from_iter(repeated.map(|(count, bytes)| lengths.note(*count, count * bytes)));
        assert!(found[500..].iter().all(|length| *length == expected), "{batches:?}");
    }

    /// Danger: small writes lose their zeros, or large ones keep them because of a few short batches.
    #[test]
    fn means_decide_the_length() {
        check(&[(1, 200)], Short);
        check(&[(5, 4200)], Short);
        check(&[(16, 4200)], LongOfSmallRecords);
        check(&[(1024, 200)], LongOfSmallRecords);
        check(&[(1, 33_000)], Long);
        check(&[(5, 16_500)], Long);
        check(&[(512, 1100)], Long);
        check(&[(1, 1100), (1023, 1100)], Long);
        check(&[(1, 200), (2, 65_600)], Long);
        check(&[&[(1, 65_600)][..], &[(1, 200); 20]].concat(), Short);
    }
}
