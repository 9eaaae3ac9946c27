//! Encodes a DIFF or SNAP for a learner, in pieces, on a helper thread.

use bytes::Bytes;
use std::io;
use zkfast_storage::{
    history::{HistoryError, LogReader},
    snapshot,
};
use zkfast_tree::SnapshotWriter;
use zkfast_wire::{
    Packet, Zxid, jute,
    quorum::{SNAPSHOT_SIGNATURE, TAIL, encode_commits, proposal_head},
};

/// A DIFF: a PROPOSAL for each record, and a COMMIT if it is committed (row Q50). Records from files precede those
/// from memory.
pub(super) struct HistorySource {
    files: Option<LogReader>,
    records: std::vec::IntoIter<(Zxid, Bytes)>,
    /// The last record that gets a COMMIT.
    committed: Zxid,
}

impl HistorySource {
    pub(super) fn new(records: Vec<(Zxid, Bytes)>, committed: Zxid) -> Self {
        Self { files: None, records: records.into_iter(), committed }
    }

    /// Sends the records of `files` before those in memory.
    pub(super) fn begin_with(&mut self, files: LogReader) {
        self.files = Some(files);
    }

    /// Appends a piece of about `bytes`, and returns whether more follows. Fails if the files lack a record.
    pub(super) fn next_piece(&mut self, bytes: usize, out: &mut Vec<u8>) -> Result<bool, HistoryError> {
        let end = out.len() + bytes;
        while out.len() < end {
            if let Some(files) = &mut self.files {
                match files.next_record()? {
                    Some((zxid, record)) => put(zxid, record, self.committed, out),
                    None => self.files = None,
                }
            } else if let Some((zxid, record)) = self.records.next() {
                put(zxid, &record, self.committed, out);
            } else {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn put(zxid: Zxid, record: &[u8], committed: Zxid, out: &mut Vec<u8>) {
    out.extend_from_slice(&proposal_head(zxid, record.len()));
    out.extend_from_slice(record);
    out.extend_from_slice(&TAIL);
    if zxid <= committed {
        encode_commits(zxid, zxid, out);
    }
}

/// SNAP, the snapshot and the signature (row Q54).
pub(super) struct SnapshotSource {
    snapshot: SnapshotWriter,
    is_begun: bool,
}

impl SnapshotSource {
    /// The snapshot is pinned at the zxid that SNAP names.
    pub(super) const fn new(snapshot: SnapshotWriter) -> Self {
        Self { snapshot, is_begun: false }
    }

    /// Whether writes wait for this snapshot.
    pub(super) fn is_hurried(&self) -> bool {
        self.snapshot.is_hurried()
    }

    /// Appends the next piece, and returns whether more follows.
    pub(super) fn next_piece(&mut self, out: &mut Vec<u8>) -> io::Result<bool> {
        if !std::mem::replace(&mut self.is_begun, true) {
            Packet::Snap { zxid: self.snapshot.zxid() }.encode(out);
        }
        if self.snapshot.next_chunk(out) {
            return Ok(true);
        }
        snapshot::verify_content(&self.snapshot)?;
        jute::put_text(out, SNAPSHOT_SIGNATURE);
        Ok(false)
    }
}
