//! Tracks the log files that should exist, and the transactions in each.

use zkfast_storage::txnlog::LogStart;
use zkfast_wire::Zxid;

#[derive(Debug, Default)]
pub(in crate::pipeline) struct LogFiles {
    /// The first and the last transaction of each file, oldest first. For a file from before this start, the
    /// last one is an upper bound.
    pub(in crate::pipeline) spans: Vec<(Zxid, Zxid)>,
    /// The newest file was deleted and is not in `spans`. Records may still go there.
    pub(in crate::pipeline) is_newest_deleted: bool,
    /// The last transaction of the newest deleted file. The files no longer have the history up to it.
    pub(in crate::pipeline) deleted_through: Zxid,
}

impl LogFiles {
    /// Adds the files that were begun since the last call.
    pub(in crate::pipeline) fn extend(&mut self, begun: impl IntoIterator<Item = LogStart>, appended: Zxid) {
        for LogStart { first, previous } in begun {
            self.end_newest(previous);
            self.spans.push((first, first));
            self.is_newest_deleted = false;
        }
        self.end_newest(appended);
    }

    fn end_newest(&mut self, zxid: Zxid) {
        if self.is_newest_deleted {
            self.deleted_through = zxid;
        } else if let Some((_, last)) = self.spans.last_mut() {
            *last = zxid;
        }
    }

    /// Records that the server has truncated the log after `last`.
    pub(in crate::pipeline) fn truncate(&mut self, last: Zxid) {
        self.spans.retain(|(first, _)| *first <= last);
        self.spans.iter_mut().for_each(|(_, end)| *end = last.min(*end));
        self.deleted_through = self.deleted_through.min(last);
    }

    /// Records that files were deleted. `missing` has their first transactions, in rising order.
    pub(in crate::pipeline) fn remove(&mut self, missing: &[Zxid]) {
        let is_gone = |(first, _): &(Zxid, Zxid)| missing.binary_search(first).is_ok();
        self.is_newest_deleted |= self.spans.last().is_some_and(is_gone);
        let removed = self.spans.extract_if(.., |span| is_gone(span));
        self.deleted_through = removed.map(|(_, last)| last).fold(self.deleted_through, Zxid::max);
    }

    pub(in crate::pipeline) fn count_after(&self, zxid: Zxid) -> usize {
        self.spans.iter().rev().take_while(|(_, last)| *last > zxid).count()
    }
}
