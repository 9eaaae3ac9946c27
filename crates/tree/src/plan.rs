//! Applies a transaction using the results of `prepare`, on the server that prepared it.
//!
//! The plan of a create, delete, setData or multi is its entries in the [overlay](crate::overlay): paths and
//! their hashes, where the znodes were found, where the data lies in the record, and digests. So the record
//! is not decoded, and nothing is hashed again. The functions of [`apply`](crate::apply) make the changes.
//! `tests/against_naive/write_paths.rs` checks that both paths give the same result.

use crate::{
    Answer, Change, ChangeKind, Changes, MultiAnswer, Tree,
    apply::{ChangedNode, TxnContext, discard},
    digest::{DIGEST_VERSION, PlannedCrc},
    overlay::{Entry, PendingZnode, PlannedAction},
    owned::Owner,
    znodes::{ChildCounters, Key, NewNode},
};
use zkfast_wire::{OpCode, TxnHeader, Zxid, txn::TxnDigest};

/// The znodes of this many entries are prefetched together.
const PREFETCHED_TOGETHER: u64 = 32;

impl Tree {
    /// Whether this is the oldest prepared transaction, and can be applied by [`apply_plan`](Self::apply_plan).
    #[inline]
    pub fn has_plan(&self, zxid: Zxid) -> bool {
        self.overlay
            .oldest()
            .is_some_and(|entry| entry.zxid == zxid && !matches!(entry.action, PlannedAction::Unplanned))
    }

    /// Like [`apply`](Self::apply), for a record for which this tree [has a plan](Self::has_plan). The large
    /// results are written in place: `answer` is replaced, if given, and `changes` is appended to.
    ///
    /// Panics without a plan, and may panic if the record is not the one that was prepared with its zxid.
    #[inline(always)]
    pub fn apply_plan(
        &mut self,
        record: &[u8],
        answer: Option<&mut Answer>,
        changes: &mut Changes,
    ) -> TxnHeader {
        let header = TxnHeader::leading(record).expect("a prepared record");
        let context = TxnContext::new(&header, record, None);
        match (header.kind, answer) {
            (OpCode::Multi, answer) => self.apply_planned_multi(context, changes, answer),
            (_, Some(answer)) => self.apply_planned(
                context,
                changes,
                #[inline(always)]
                |result| *answer = result,
            ),
            (_, None) => self.apply_planned(context, changes, discard),
        }
        // With digests disabled, these bytes are not a digest, and `finish` ignores them.
        let digest = record.last_chunk().map(|bytes| i64::from_be_bytes(*bytes));
        self.finish(header.zxid, digest.map(|digest| TxnDigest { version: DIGEST_VERSION, digest }));
        header
    }

    #[inline(never)]
    fn apply_planned_multi(
        &mut self,
        context: TxnContext<'_>,
        changes: &mut Changes,
        answer: Option<&mut Answer>,
    ) {
        let count = context.record[TxnHeader::ENCODED_BYTES..].first_chunk().expect("a multi has a count");
        let count = u32::from_be_bytes(*count) as usize;
        changes.reserve_exact(count);
        let Some(answer) = answer else {
            return (0..count).for_each(|_| self.apply_planned(context, changes, discard));
        };
        let mut answers = Vec::with_capacity(count);
        for _ in 0..count {
            let is_check =
                self.overlay.oldest().is_some_and(|next| matches!(next.action, PlannedAction::Check));
            self.apply_planned(
                context,
                changes,
                #[inline(always)]
                |answer| answers.push(MultiAnswer::of(answer, is_check)),
            );
        }
        *answer = Answer::Multi(answers);
    }

    /// Applies one operation. Destructuring an entry at once avoids copying it.
    #[inline(always)]
    fn apply_planned(&mut self, context: TxnContext<'_>, changes: &mut Changes, answer: impl FnOnce(Answer)) {
        let Entry { path, hash, action, crc_before, pending, .. } = self.next_entry(context);
        let PendingZnode { stat, crc, bookmark, acl: _unused, .. } = pending;
        let counters = ChildCounters { cversion: stat.cversion, pzxid: stat.pzxid };
        let crc = Some(PlannedCrc { before: crc_before, after: crc, counters });
        let target = ChangedNode { key: Key { path: &path, hash }, bookmark, crc, content_crc: None };
        match action {
            PlannedAction::SetData { data } => {
                match self.set_data(context, target, data.of(context.record), stat.version) {
                    Ok((stat, acl)) => {
                        answer(Answer::Stat(stat));
                        changes.push(Change { path, kind: ChangeKind::DataChanged, acl, parent_acl: None });
                    }
                    Err(error) => answer(Answer::Error(error)),
                }
            }
            PlannedAction::Parent => self.apply_planned_child(context, &target, counters, changes, answer),
            PlannedAction::Check => answer(Answer::Empty),
            PlannedAction::Unplanned | PlannedAction::Create { .. } | PlannedAction::Delete => {
                unreachable!("a plan has a parent before each child")
            }
        }
    }

    /// Creates or deletes a child of `parent`, whose counters become `counters`.
    #[inline(always)]
    fn apply_planned_child(
        &mut self,
        context: TxnContext<'_>,
        parent: &ChangedNode<'_>,
        counters: ChildCounters,
        changes: &mut Changes,
        answer: impl FnOnce(Answer),
    ) {
        let Entry { path, hash, action, crc_before, pending, .. } = self.next_entry(context);
        let PendingZnode { stat, crc, bookmark, acl, .. } = pending;
        let crc = Some(PlannedCrc { before: crc_before, after: crc, counters });
        let target = ChangedNode { key: Key { path: &path, hash }, bookmark, crc, content_crc: None };
        let PlannedAction::Create { data, has_stat } = action else {
            return match self.delete(context.zxid, target, parent) {
                Ok((acl, parent_acl)) => {
                    answer(Answer::Empty);
                    changes.push(Change { path, kind: ChangeKind::Deleted, acl, parent_acl });
                }
                Err(error) => answer(Answer::Error(error)),
            };
        };
        let new_node = NewNode {
            czxid: context.zxid,
            ctime_ms: context.time_ms,
            owner: Owner::decode(stat.ephemeral_owner, self.config.extended_types),
            acl: acl.expect("a new znode has an ACL"),
            data: data.of(context.record),
        };
        match self.create(target, new_node, parent, counters.cversion, has_stat) {
            Ok((stat, acl, parent_acl)) => {
                answer(Answer::Created { path: path.clone(), stat });
                changes.push(Change { path, kind: ChangeKind::Created, acl, parent_acl });
            }
            Err(error) => answer(Answer::Error(error)),
        }
    }

    #[inline(always)]
    fn next_entry(&mut self, context: TxnContext<'_>) -> Entry {
        if let Some(group) = self.overlay.next_group(PREFETCHED_TOGETHER) {
            self.znodes.prefetch_bookmarked(group.map(|entry| (entry.hash, entry.pending.bookmark)));
        }
        let entry = self.overlay.pop();
        assert!(entry.zxid == context.zxid, "a plan has an entry for each change");
        entry
    }
}
