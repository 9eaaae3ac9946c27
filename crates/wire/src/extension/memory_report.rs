//! A voter's report of its memory to its leader, at the start of the touches of each PING.
//!
//! Each number is the timeout in a touch of a session that no client has. So a leader that does not know the
//! number ignores it, as Apache's ignores all.

use crate::{
    SessionId,
    quorum::{put_touch, touches},
};
use bytes::BytesMut;

const CREDIT_UNIT_BYTES: u64 = 1 << 10;

/// The session of each field, and the bytes of its unit.
const FIELDS: [(SessionId, u64); 3] = [
    (SessionId(i64::MIN), 1 << 18),
    (SessionId(i64::MIN + 1), 1 << 20),
    (SessionId(i64::MIN + 2), CREDIT_UNIT_BYTES),
];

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
        // A credit is rounded up. Otherwise the leader could wait for a snapshot that its voter has no reason
        // to give up.
        let credit = self.credit.map(|bytes| bytes.next_multiple_of(CREDIT_UNIT_BYTES));
        let values = [self.share.map(|bytes| bytes & SHARE_MASK), self.lowered, credit];
        for ((session, unit), bytes) in FIELDS.into_iter().zip(values) {
            if let Some(bytes) = bytes {
                put_touch(session, (bytes / unit).min(1 << 30) as i32, data);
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
