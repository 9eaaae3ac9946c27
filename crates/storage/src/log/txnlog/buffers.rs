//! The log's two write buffers. Each is a [`Half`]: records are appended to one while the other is being
//! written. A record that is too large for them gets an oversized buffer for one batch.

use crate::log::window::Half;
use zkfast_wire::Zxid;

/// Consecutive records.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RecordRun {
    pub(super) records: u64,
    /// Their size in the file.
    pub(super) bytes: u64,
    pub(super) last: Zxid,
}

/// Records that have left the buffers for one write.
pub(super) struct WriteBatch {
    pub(super) records: RecordRun,
    pub(super) half: Half,
    /// Bytes of `half` to write: whole blocks.
    pub(super) length: usize,
}

/// All halves that are not in flight.
#[derive(Debug)]
pub(super) struct LogBuffers {
    /// New records are appended here.
    pub(super) filling: Half,
    /// The other half, unless it is in flight.
    spare: Option<Half>,
    /// Standard halves that oversized ones have replaced for one batch.
    parked: Vec<Half>,
    /// The size of a standard half.
    pub(super) half_bytes: usize,
    /// The records in the filling half that wait for the next write.
    pub(super) pending: RecordRun,
}

impl LogBuffers {
    pub(super) fn new([mut filling, spare]: [Half; 2]) -> Self {
        let half_bytes = filling.memory().len().min(spare.memory().len());
        filling.begin_file();
        Self { filling, spare: Some(spare), parked: Vec::new(), half_bytes, pending: RecordRun::default() }
    }

    /// Whether `bytes` more fit into the current batch.
    #[inline]
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        // Nothing joins an oversized record: recovery relies on every longer write being a single record.
        self.pending.records == 0
            || (self.filling.memory().len() == self.half_bytes && self.filling.fits(bytes))
    }

    /// An upper bound of the unwritten bytes after one more record: both buffers, and an oversized one that
    /// the record may need.
    #[inline]
    pub(super) fn unwritten_bytes_max(&self, transaction_bytes: usize) -> usize {
        self.filling.memory().len() + Half::bytes_for(transaction_bytes) + self.half_bytes
    }

    /// Replaces the filling half by a larger one, for one batch.
    pub(super) fn grow_for(&mut self, transaction_bytes: usize) {
        assert!(self.pending.records == 0);
        let mut half = Half::new(Half::bytes_for(transaction_bytes)).unwrap_or_else(|source| {
            panic!("no memory for a log record of {transaction_bytes} bytes: {source}")
        });
        half.copy_from(&self.filling);
        let standard = std::mem::replace(&mut self.filling, half);
        assert!(standard.memory().len() == self.half_bytes, "an oversized half serves one batch");
        self.parked.push(standard);
    }

    #[inline]
    pub(super) fn append(&mut self, zxid: Zxid, transaction: &[u8]) {
        let bytes = self.filling.append(transaction);
        self.pending.records += 1;
        self.pending.bytes += bytes as u64;
        self.pending.last = zxid;
    }

    /// Takes all pending records, followed by a flush mark. The filling half begins at file offset
    /// `buffer_offset`, and its first pending record at `first_record_offset`. `previous` is the last zxid
    /// before the file.
    pub(super) fn take_batch(
        &mut self,
        buffer_offset: u64,
        first_record_offset: u64,
        previous: Zxid,
    ) -> WriteBatch {
        let length = self.filling.seal(buffer_offset, first_record_offset, previous);
        assert!(
            first_record_offset + self.pending.bytes == buffer_offset + self.filling.filled_bytes() as u64
        );
        let mut next = self.spare.take().expect("all halves are ours while nothing is in flight");
        next.begin_behind(&self.filling);
        WriteBatch {
            records: std::mem::take(&mut self.pending),
            half: std::mem::replace(&mut self.filling, next),
            length,
        }
    }

    /// Takes back the half of a completed write. An oversized half is freed, and the standard half that it replaced is used again.
    pub(super) fn recycle(&mut self, half: Half) {
        self.spare = Some(if half.memory().len() == self.half_bytes {
            half
        } else {
            self.parked.pop().expect("an oversized half parked the one it replaced")
        });
    }
}
