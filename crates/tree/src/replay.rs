//! Replays a log in two stages that can run on different threads: decoding, which needs no tree, and
//! applying.
//!
//! Decoding validates a record, and computes the path hashes and content CRCs of the znodes that it changes.
//! Applying uses the functions of [`apply`](crate::apply), without answers or events.

use crate::{
    ApplyError, Changes, Tree, TreeConfig,
    apply::{ChangedNode, TxnContext, discard},
    digest,
    znodes::{Key, PathHasher},
};
use bytes::Bytes;
use std::ops::Range;
use zkfast_wire::{
    DecodeError, Decoder, OpCode, Txn, TxnHeader,
    txn::{SetDataTxn, TxnDigest},
};

/// The number of parts whose znodes are prefetched together.
const PREFETCHED: usize = 32;

/// Consecutive records of a log, ready for [`Tree::replay`].
#[derive(Default)]
pub struct ReplayBatch {
    bytes: Vec<u8>,
    records: Vec<Record>,
    parts: Vec<Part>,
}

struct Record {
    header: TxnHeader,
    /// Its range in [`ReplayBatch::parts`]. If that is empty, the record is decoded again and applied as a
    /// whole.
    parts: Range<usize>,
    /// Its range in the batch's `bytes`.
    bytes: Range<usize>,
    digest: Option<TxnDigest>,
}

/// A transaction on one znode, or one part of a multi.
struct Part {
    kind: OpCode,
    body: Range<usize>,
    hash: u64,
    /// The CRC of the path and the new data.
    content_crc: u32,
}

impl ReplayBatch {
    /// The total length of the records.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Empties the batch. Frees its memory if it held more than `kept_bytes` of records.
    pub fn clear(&mut self, kept_bytes: usize) {
        if self.bytes.len() > kept_bytes {
            *self = Self::default();
        }
        self.bytes.clear();
        self.records.clear();
        self.parts.clear();
    }

    /// Adds a record for a tree with this `config`. If it cannot be decoded, the earlier ones remain usable.
    pub fn push(&mut self, config: &TreeConfig, record: &[u8]) -> Result<(), DecodeError> {
        Txn::validate_record(record)?;
        let (start, first, mut decoder) = (self.bytes.len(), self.parts.len(), Decoder::new(record));
        let (header, hasher) = (TxnHeader::decode(&mut decoder)?, PathHasher::new(config.hash_seed));
        // Returns false for a kind that needs `Tree::apply`, such as an error in a failed multi (T34).
        let mut add_part = |kind, end: usize, decoder: &mut Decoder<'_>| -> Result<bool, DecodeError> {
            let body = start + end - decoder.remaining()..start + end;
            let (path, data) = match Txn::decode_body(kind, decoder, false)? {
                Txn::SetData(set) => (set.path, Some(set.data)),
                Txn::Create(create) => (create.path, Some(create.data)),
                Txn::Delete { path } => (path, None),
                other => return Ok(matches!(other, Txn::Check { .. })),
            };
            let content_crc =
                data.filter(|_| config.has_digests).map_or(0, |data| digest::content_crc(&path, data));
            self.parts.push(Part { kind, body, hash: hasher.hash(path.as_bytes()), content_crc });
            Ok(true)
        };
        let mut can_apply_parts = true;
        if header.kind == OpCode::Multi {
            for _ in 0..Txn::part_count(&mut decoder)? {
                let (kind, mut body) = Txn::next_part(&mut decoder)?;
                can_apply_parts &= add_part(kind, decoder.offset(), &mut body)?;
            }
        } else {
            add_part(header.kind, record.len(), &mut decoder)?;
        }
        self.bytes.extend_from_slice(record);
        self.records.push(Record {
            header,
            parts: first..if can_apply_parts { self.parts.len() } else { first },
            bytes: start..self.bytes.len(),
            digest: TxnDigest::leading(decoder.rest()),
        });
        Ok(())
    }
}

impl Tree {
    /// Applies each record of a batch that was built with this tree's configuration. An error has the index
    /// of the first record that was not applied.
    pub fn replay(&mut self, batch: &ReplayBatch) -> Result<(), (usize, ApplyError)> {
        let (mut prefetched, mut changes) = (0, Changes::new());
        for (index, record) in batch.records.iter().enumerate() {
            if record.parts.end > prefetched {
                let end = record.parts.end.max(prefetched + PREFETCHED).min(batch.parts.len());
                self.znodes.prefetch_hashes(batch.parts[prefetched..end].iter().map(|part| part.hash));
                prefetched = end;
            }
            self.replay_record(batch, record, &mut changes).map_err(|error| (index, error))?;
            changes.clear();
        }
        Ok(())
    }

    fn replay_record(
        &mut self,
        batch: &ReplayBatch,
        record: &Record,
        changes: &mut Changes,
    ) -> Result<(), ApplyError> {
        let bytes = &batch.bytes[record.bytes.clone()];
        if record.parts.is_empty() {
            return self.apply(&Bytes::copy_from_slice(bytes)).map(drop);
        }
        self.check_order(record.header.zxid)?;
        let context = TxnContext::new(&record.header, bytes, None);
        for part in &batch.parts[record.parts.clone()] {
            let body = &mut Decoder::new(&batch.bytes[part.body.clone()]);
            // A change may fail because a fuzzy snapshot already contains later ones (P30). That is harmless.
            match part.kind {
                OpCode::SetData => {
                    let set = SetDataTxn::decode(body)?;
                    let _ = self.set_data(context, part.target(&set.path), set.data, set.version);
                }
                kind => match Txn::decode_body(kind, body, false)? {
                    Txn::Create(create) => {
                        _ = self.create_as_logged(context, &create, part.target(&create.path))
                    }
                    other => discard(self.apply_txn(context, &other, changes)),
                },
            }
        }
        self.finish(context.zxid, record.digest);
        Ok(())
    }
}

impl Part {
    fn target<'a>(&self, path: &'a str) -> ChangedNode<'a> {
        ChangedNode {
            key: Key { path, hash: self.hash },
            bookmark: None,
            crc: None,
            content_crc: Some(self.content_crc),
        }
    }
}
