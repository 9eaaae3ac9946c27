//! Builds the tree of one *span* of a backup, for `restore` and `verify`. A span is a snapshot and the
//! transactions that follow it without a gap.

use super::{lenient_tree_config, output::Printer, point::HistoryPoint};
use crate::error::ToolError;
use bytes::Bytes;
use std::path::Path;
use zkfast_history::span::time_text;
use zkfast_storage::{
    backup_file::{BackupItem, BackupReader, BackupSpan},
    recovery::{
        plan::snapshot_fits,
        read_rules::{FileAccess, ReadRules},
    },
    snapshot::SnapshotFile,
};
use zkfast_tree::Tree;
use zkfast_wire::TxnHeader;

/// The tree at `until`, or else at the end of `span`, and the time of that state. Its digests are ready to be
/// compared. `None` if it needs more than `bytes_max` of memory.
pub(crate) fn load(
    path: &Path,
    span: &BackupSpan,
    until: Option<HistoryPoint>,
    bytes_max: u64,
    printer: &Printer,
) -> Result<Option<(Tree, i64)>, ToolError> {
    let mut reader = BackupReader::open(path)?;
    printer.stage("loading", Some(reader.length()));
    reader.seek(span);
    let mut snapshot = Vec::new();
    while let Some(BackupItem::SnapshotPiece(piece)) = reader.next_item()? {
        snapshot.extend_from_slice(piece);
        printer.bar.set_position(reader.offset());
        // The snapshot's bytes and the tree that is built from them must fit at the same time.
        if !snapshot_fits(path, snapshot.len() as u64, bytes_max.saturating_sub(snapshot.len() as u64)) {
            return Ok(None);
        }
    }
    let loaded =
        SnapshotFile::of_bytes(snapshot).and_then(|file| file.load(lenient_tree_config(), span.base.zxid));
    let (mut tree, mut time_ms) = (loaded.map_err(ToolError::at(path))?, span.base.time_ms);
    let rules = ReadRules { is_durable: true, access: FileAccess::Shared { tree_bytes_max: bytes_max } };
    let mut checked_offset = reader.offset();
    while tree.last_applied() < span.last
        && let Some(BackupItem::Transaction(record)) = reader.next_item()?
    {
        let time_of_record = TxnHeader::time_of(record.transaction).unwrap_or(time_ms);
        if record.zxid > span.base.exact_from
            && until.is_some_and(|until| until.compare(record.zxid, time_of_record).is_lt())
        {
            break;
        }
        tree.apply(&Bytes::copy_from_slice(record.transaction)).map_err(ToolError::at(path))?;
        time_ms = time_of_record;
        // The offset changes once for each frame of the file, which holds many transactions.
        if std::mem::replace(&mut checked_offset, reader.offset()) != reader.offset() {
            printer.bar.set_position(reader.offset());
            if !rules.has_room_for(&tree) {
                return Ok(None);
            }
        }
    }
    tree.settle_digest();
    Ok(Some((tree, time_ms)))
}

/// The first and the last state that can be restored from `span`.
pub(crate) fn span_text(span: &BackupSpan) -> String {
    let (from, through) = (time_text(span.base.time_ms), time_text(span.end_ms));
    format!("{} ({from}) to {} ({through})", span.base.exact_from, span.last)
}
