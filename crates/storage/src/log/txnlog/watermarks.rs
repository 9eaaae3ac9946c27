//! The zxids up to which the log is appended, written and reported durable.
//!
//! Written records are reported only once the rename of their file to `log.<zxid>` is durable too.

use super::writer::InFlightWrite;
use zkfast_wire::Zxid;

/// The records that have become durable since the last report.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Flushed {
    /// All records up to and including this zxid are durable.
    pub through: Zxid,
    /// The number of records.
    pub records: u64,
    /// Their bytes in the file.
    pub bytes: u64,
    /// Time from the start of the write to its completion being seen, nanoseconds; of several writes, the longest.
    pub elapsed_ns: u64,
}

/// Invariant: `durable <= written <= appended`.
#[derive(Debug)]
pub(super) struct Watermarks {
    pub(super) appended: Zxid,
    pub(super) written: Zxid,
    pub(super) durable: Zxid,
    /// Records that are written but not reported yet, and the sequence number of the segment whose name they wait for.
    unreported: Option<(Flushed, u64)>,
}

impl Watermarks {
    pub(super) fn new(last: Zxid) -> Self {
        Self { appended: last, written: last, durable: last, unreported: None }
    }

    /// The sequence number of the newest segment with written records that are not reported yet.
    #[inline]
    pub(super) fn unreported_segment(&self) -> Option<u64> {
        self.unreported.map(|(_, sequence)| sequence)
    }

    #[inline]
    pub(super) fn has_unreported(&self) -> bool {
        self.unreported.is_some()
    }

    /// Records that `write` and all writes before it are on disk.
    pub(super) fn note_written(&mut self, write: &InFlightWrite) {
        let batch = write.records;
        assert!(batch.last > self.written);
        self.written = batch.last;
        let elapsed_ns = u64::try_from(write.started.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let mut flushed =
            Flushed { through: batch.last, records: batch.records, bytes: batch.bytes, elapsed_ns };
        if let Some((before, _)) = self.unreported {
            flushed.records += before.records;
            flushed.bytes += before.bytes;
            flushed.elapsed_ns = elapsed_ns.max(before.elapsed_ns);
        }
        self.unreported = Some((flushed, write.sequence));
    }

    /// Reports the written records as durable. The name of their file must be durable.
    pub(super) fn report(&mut self) -> Option<Flushed> {
        let (flushed, _) = self.unreported.take()?;
        assert!(self.durable < flushed.through && flushed.through <= self.written);
        self.durable = flushed.through;
        Some(flushed)
    }
}
