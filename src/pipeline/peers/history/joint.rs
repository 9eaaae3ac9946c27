//! Checks that a DIFF continues the learner's own history.
//!
//! Two ensembles, or one that has started over, use the same zxids for different transactions. So the leader sends the timestamp of
//! the transaction after which its DIFF begins. Unlike a digest, the timestamp is in every record and also covers sessions.

use bytes::Bytes;
use zkfast_storage::{DataDirs, history::LogReader};
use zkfast_wire::{Packet, TxnHeader, Zxid};

/// The zxid of the PING that carries a zxid and its timestamp. Learners of earlier releases ignore it.
pub(in crate::pipeline::peers) const PING_ZXID: Zxid = Zxid(i64::MAX - 3);

pub(super) fn ping(zxid: Zxid, time_ms: i64) -> Packet {
    Packet::Ping { zxid: PING_ZXID, touched: Some([zxid.0, time_ms].map(i64::to_be_bytes).concat().into()) }
}

pub(in crate::pipeline::peers) fn decode(data: &Bytes) -> Option<(Zxid, i64)> {
    let (zxid, rest) = data.split_first_chunk()?;
    Some((Zxid(i64::from_be_bytes(*zxid)), i64::from_be_bytes(*rest.first_chunk()?)))
}

/// The timestamp of a transaction, if the log files have it. Blocks.
pub(crate) fn logged_time(dirs: &DataDirs, zxid: Zxid) -> Option<i64> {
    TxnHeader::time_of(LogReader::new(dirs, Zxid(zxid.0.checked_sub(1)?), zxid).ok()?.next_record().ok()??.1)
}
