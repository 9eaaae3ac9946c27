//! The transactions that are appended to the log, but not applied yet.

use crate::runtime::reply_address::ReplyAddress;
use std::collections::VecDeque;
use zkfast_wire::{Zxid, quorum::Proposals};

/// The pending transactions and their reply addresses, both in zxid order.
#[derive(Debug, Default)]
pub(in crate::pipeline) struct PendingTransactions {
    /// No batch is empty.
    batches: VecDeque<Proposals>,
    /// The reply addresses of the transactions that were prepared for this server's clients.
    replies: VecDeque<(Zxid, ReplyAddress)>,
    count: usize,
}

impl PendingTransactions {
    pub(in crate::pipeline) const fn len(&self) -> usize {
        self.count
    }

    pub(in crate::pipeline) const fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(in crate::pipeline) fn last(&self) -> Option<Zxid> {
        self.batches.back().map(Proposals::last)
    }

    pub(in crate::pipeline) fn records(&self) -> impl Iterator<Item = (Zxid, &[u8])> {
        self.batches.iter().flat_map(Proposals::records)
    }

    pub(in crate::pipeline) fn push(&mut self, batch: Proposals) {
        self.count += batch.len();
        self.batches.push_back(batch);
    }

    /// The batch that begins with the oldest transaction.
    #[inline]
    pub(in crate::pipeline) fn oldest(&self) -> Option<&Proposals> {
        self.batches.front()
    }

    #[inline(always)]
    pub(in crate::pipeline) fn remove_oldest(&mut self) {
        let batch = self.batches.front_mut().expect("a transaction is pending");
        self.count -= 1;
        if batch.len() > 1 {
            batch.remove_first();
        } else {
            self.batches.pop_front();
        }
    }

    pub(in crate::pipeline) fn truncate(&mut self, zxid: Zxid) {
        while self.batches.pop_back_if(|batch| batch.first() > zxid).is_some() {}
        if let Some(batch) = self.batches.back_mut() {
            batch.truncate(zxid);
        }
        self.count = self.batches.iter().map(Proposals::len).sum();
        self.replies.retain(|(awaited, _)| *awaited <= zxid);
    }

    #[inline]
    pub(in crate::pipeline) fn await_reply(&mut self, zxid: Zxid, reply_to: Option<ReplyAddress>) {
        if let Some(reply_to) = reply_to {
            self.replies.push_back((zxid, reply_to));
        }
    }

    /// Takes the reply address of the oldest transaction, which is `zxid`.
    #[inline]
    pub(in crate::pipeline) fn take_reply(&mut self, zxid: Zxid) -> Option<ReplyAddress> {
        self.replies.pop_front_if(|(oldest, _)| *oldest == zxid).map(|(_, reply_to)| reply_to)
    }

    pub(in crate::pipeline) fn clear_replies(&mut self) {
        self.replies.clear();
    }

    pub(in crate::pipeline) fn check(&self, last_applied: Zxid) {
        let ends = [last_applied].into_iter().chain(self.batches.iter().map(Proposals::last));
        assert!(ends.zip(&self.batches).all(|(end, next)| end < next.first()));
        assert!(self.replies.front().is_none_or(|(zxid, _)| *zxid > last_applied));
        assert_eq!(self.count, self.batches.iter().map(Proposals::len).sum::<usize>());
    }
}
