//! An in-memory cache of the newest log records, for INFORM packets and short DIFFs.
//!
//! It holds every record after `base`. Older records are durable, and are read from the files.

use bytes::Bytes;
use std::collections::VecDeque;
use zkfast_wire::{Zxid, quorum::Proposals};

#[derive(Debug)]
pub(super) struct Window {
    batches: VecDeque<Proposals>,
    bytes: usize,
    /// The newest record that is no longer cached.
    pub(super) base: Zxid,
}

fn memory_bytes(batch: &Proposals) -> usize {
    size_of::<Proposals>() + batch.buffer().len()
}

impl Window {
    /// An empty window after a log that ends at `base`.
    pub(super) const fn new(base: Zxid) -> Self {
        Self { batches: VecDeque::new(), bytes: 0, base }
    }

    fn last(&self) -> Zxid {
        self.batches.back().map_or(self.base, Proposals::last)
    }

    /// Returns the expected zxid if `zxid` skips it. The start of an epoch is not a gap.
    pub(super) fn gap_before(&self, zxid: Zxid) -> Option<Zxid> {
        let next = Zxid(self.last().0 + 1);
        (zxid.epoch() == self.last().epoch() && zxid != next).then_some(next)
    }

    pub(super) fn push(&mut self, batch: Proposals) {
        assert!(batch.first() > self.last(), "{} after {}", batch.first(), self.last());
        self.bytes += memory_bytes(&batch);
        self.batches.push_back(batch);
    }

    /// Forgets the oldest records beyond `bytes_max`, but none above `keep_above`: they are not durable or not applied.
    pub(super) fn trim(&mut self, keep_above: Zxid, bytes_max: usize) {
        while self.bytes > bytes_max
            && let Some(batch) = self.batches.pop_front_if(|batch| batch.last() <= keep_above)
        {
            self.bytes -= memory_bytes(&batch);
            self.base = batch.last();
        }
    }

    pub(super) fn truncate(&mut self, zxid: Zxid) {
        while self.batches.pop_back_if(|batch| batch.first() > zxid).is_some() {}
        if let Some(batch) = self.batches.back_mut() {
            batch.truncate(zxid);
        }
        self.bytes = self.batches.iter().map(memory_bytes).sum();
        self.base = self.base.min(zxid);
    }

    /// Empties the window, because a snapshot of `zxid` has replaced the history.
    pub(super) fn replace(&mut self, zxid: Zxid) {
        *self = Self::new(zxid);
    }

    /// The records above `after` and not above `through`, oldest first.
    ///
    /// # Panics
    /// If some of them are no longer cached.
    pub(super) fn range(&self, after: Zxid, through: Zxid) -> impl Iterator<Item = (Zxid, Bytes)> {
        assert!(
            after >= self.base,
            "records after {after} are asked for, the window begins after {}",
            self.base
        );
        let start = self.batches.partition_point(|batch| batch.last() <= after);
        let records = self.batches.range(start..).flat_map(move |batch| {
            let wanted = batch.records().filter(move |(zxid, _)| *zxid > after);
            wanted.map(|(zxid, record)| (zxid, batch.buffer().slice_ref(record)))
        });
        records.take_while(move |(zxid, _)| *zxid <= through)
    }

    /// The record before the last `count` records up to `through`, or the base if there are no more than that.
    pub(super) fn before_last(&self, count: usize, through: Zxid) -> Zxid {
        let mut left = count as i64;
        for batch in self.batches.iter().rev().skip_while(|batch| batch.first() > through) {
            let last = batch.last().min(through);
            if last.0 - left >= batch.first().0 {
                return Zxid(last.0 - left);
            }
            left -= last.0 - batch.first().0 + 1;
        }
        self.base
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_wire::{Epoch, quorum::ProposalsBuilder};

    fn z(epoch: i64, counter: u32) -> Zxid {
        Zxid::new(Epoch(epoch), counter)
    }

    fn window() -> Window {
        let mut window = Window::new(z(1, 1));
        for zxid in [z(1, 2), z(1, 3), z(2, 1), z(2, 2)] {
            window.push(Proposals::single(zxid, Bytes::from_static(&[0; 10])));
        }
        window
    }

    fn zxids(window: &Window, after: Zxid, through: Zxid) -> Vec<Zxid> {
        window.range(after, through).map(|(zxid, _)| zxid).collect()
    }

    #[test]
    fn ranges_cross_epochs() {
        let window = window();
        assert_eq!(zxids(&window, z(1, 1), z(2, 1)), [z(1, 2), z(1, 3), z(2, 1)]);
        assert_eq!(zxids(&window, z(1, 9), z(2, 9)), [z(2, 1), z(2, 2)]);
        assert_eq!(zxids(&window, z(2, 2), z(2, 1)), []);
    }

    #[test]
    fn ranges_and_truncation_split_a_batch() {
        let (mut window, mut builder) = (window(), ProposalsBuilder::default());
        for counter in 3..9 {
            builder.push(z(2, counter), 1, |out| out.extend_from_slice(&[counter as u8]));
        }
        window.push(builder.finish().expect("six records"));
        let records: Vec<_> =
            window.range(z(2, 4), z(2, 6)).map(|(zxid, record)| (zxid, record.to_vec())).collect();
        assert_eq!(records, [(z(2, 5), vec![5]), (z(2, 6), vec![6])]);
        assert_eq!(
            [2, 4, 6, 99].map(|count| window.before_last(count, z(2, 6))),
            [z(2, 4), z(2, 2), z(1, 3), z(1, 1)]
        );
        window.truncate(z(2, 4));
        assert_eq!(zxids(&window, z(2, 2), z(9, 9)), [z(2, 3), z(2, 4)]);
    }

    /// Danger: a record leaves memory before its file can be read, and a learner gets a DIFF with a gap.
    #[test]
    fn trim_keeps_unflushed_records() {
        let mut window = window();
        window.trim(z(1, 1), 180);
        assert_eq!(window.base, z(1, 1));
        window.trim(z(2, 2), 180);
        assert_eq!((window.base, zxids(&window, z(1, 2), z(2, 2)).len()), (z(1, 2), 3));
    }

    #[test]
    fn window_follows_truncation_and_snapshot() {
        let mut cut = window();
        cut.truncate(z(1, 3));
        cut.push(Proposals::single(z(3, 1), Bytes::from_static(&[0; 10])));
        assert_eq!(zxids(&cut, z(1, 2), z(9, 9)), [z(1, 3), z(3, 1)]);
        cut.truncate(z(1, 0));
        assert_eq!(cut.base, z(1, 0));
        let mut replaced = window();
        replaced.replace(z(7, 7));
        assert_eq!((replaced.base, zxids(&replaced, z(7, 7), z(9, 9)).len()), (z(7, 7), 0));
    }

    /// Danger: an operator reads of lost transactions where there are none.
    #[test]
    fn gaps_are_detected_only_within_an_epoch() {
        let mut window = window();
        assert_eq!(window.gap_before(z(2, 3)), None);
        assert_eq!(window.gap_before(z(2, 5)), Some(z(2, 3)));
        assert_eq!(window.gap_before(z(3, 9)), None);
        window.replace(z(7, 7));
        assert_eq!((window.gap_before(z(7, 8)), window.gap_before(z(7, 9))), (None, Some(z(7, 8))));
    }

    #[test]
    #[should_panic(expected = "are asked for")]
    fn range_before_window_panics() {
        let _ = window().range(z(1, 0), z(2, 2));
    }
}
