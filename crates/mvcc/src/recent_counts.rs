//! The number of znodes after each of the latest transactions, so that a reader need not walk the whole tree
//! to count it.

use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use zkfast_wire::Zxid;

/// 16 KiB. A reader whose view is more transactions behind the writer finds no count.
const ENTRIES: usize = 1024;

struct Entry {
    zxid: AtomicI64,
    count: AtomicUsize,
}

/// A ring in which each zxid overwrites an older one. Its cache lines are apart from those that each read
/// needs.
#[repr(align(128))]
pub(crate) struct RecentCounts([Entry; ENTRIES]);

impl RecentCounts {
    pub(crate) fn new() -> Self {
        Self([const { Entry { zxid: AtomicI64::new(i64::MIN), count: AtomicUsize::new(0) } }; ENTRIES])
    }

    #[inline(always)]
    fn entry(&self, zxid: Zxid) -> &Entry {
        &self.0[zxid.0 as usize % ENTRIES]
    }

    /// The writer calls this before it lets readers advance to `zxid`.
    #[inline(always)]
    pub(crate) fn record(&self, zxid: Zxid, count: usize) {
        let entry = self.entry(zxid);
        entry.zxid.store(zxid.0, Ordering::Relaxed);
        entry.count.store(count, Ordering::Release);
    }

    /// The count is not older than `view`, because the reader has advanced there after [`Self::record`]. If
    /// it is newer, acquiring it also shows the newer zxid.
    pub(crate) fn at(&self, view: Zxid) -> Option<usize> {
        let entry = self.entry(view);
        let count = entry.count.load(Ordering::Acquire);
        (entry.zxid.load(Ordering::Relaxed) == view.0).then_some(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a reader that lags gets the count of a later transaction.
    #[test]
    fn count_is_found_until_it_is_overwritten() {
        let counts = RecentCounts::new();
        assert_eq!(counts.at(Zxid::ZERO), None);
        (0..=ENTRIES).for_each(|number| counts.record(Zxid(number as i64), number + 7));
        assert_eq!([0, 1, 1024, 1025].map(|zxid| counts.at(Zxid(zxid))), [None, Some(8), Some(1031), None]);
    }
}
