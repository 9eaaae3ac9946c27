//! A voter's report of its memory to its leader, at the start of the touches of each PING.
//!
//! A touch is a pair of a session id and a timeout. Each field of the report is sent as the timeout of a
//! reserved session id that no client has. So a leader ignores the fields that it does not know, and an
//! Apache leader ignores all of them.

use crate::{
    SessionId,
    quorum::{put_touch, touches},
};
use bytes::BytesMut;

const CREDIT_UNIT_BYTES: u64 = 1 << 10;

/// The reserved session id and the unit in bytes of `share`, `lowered` and `credit`.
const FIELDS: [(SessionId, u64); 3] = [
    (SessionId(i64::MIN), 1 << 18),
    (SessionId(i64::MIN + 1), 1 << 20),
    (SessionId(i64::MIN + 2), CREDIT_UNIT_BYTES),
];

/// Keeps a field within the positive range of a timeout.
const UNITS_MAX: u64 = 1 << 30;

/// Shares are whole MiB. The field counts 256 KiB, so its last two bits are 0.
const SHARE_MASK: u64 = !0 << 20;

/// A voter's memory. All sizes are bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MemoryReport {
    /// The tree's share of the voter's limit.
    pub share: Option<u64>,
    /// A lower limit for the tree, while the voter's memory is in other use.
    pub lowered: Option<u64>,
    /// The writes that the voter can apply while it writes a snapshot.
    pub credit: Option<u64>,
}

impl MemoryReport {
    /// Appends the report to the data of a PING, before any other touch.
    pub fn put(self, data: &mut BytesMut) {
        // The credit is rounded up. Otherwise the leader could use up the credit and pause writes, while the
        // voter still has some left and so never aborts its snapshot.
        let credit = self.credit.map(|bytes| bytes.next_multiple_of(CREDIT_UNIT_BYTES));
        let values = [self.share.map(|bytes| bytes & SHARE_MASK), self.lowered, credit];
        for ((session, unit), bytes) in FIELDS.into_iter().zip(values) {
            if let Some(bytes) = bytes {
                put_touch(session, (bytes / unit).min(UNITS_MAX) as i32, data);
            }
        }
    }

    /// The report at the start of these touches. An Apache learner's is empty.
    pub fn read(data: &[u8]) -> Self {
        let [share, lowered, credit] = FIELDS.map(|(wanted, unit)| {
            let (_, number) = touches(data).take(FIELDS.len()).find(|(session, _)| *session == wanted)?;
            Some(u64::try_from(number).ok()? * unit)
        });
        Self { share, lowered, credit }
    }
}
