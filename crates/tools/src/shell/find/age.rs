//! Converts the age in `find -delete` to a zxid, to tell whether a node's children have changed within that
//! age. A transaction is *old* if it is at least that old, and otherwise *young*.
//!
//! A change of a child records a zxid in its parent, `pzxid`, but no time. However, each stat pairs `czxid`
//! and `mzxid` with their times. So a `pzxid` is known to be old if it is at most an old zxid that is below
//! every young one.

use zkfast_wire::{Stat, Zxid};

/// Finds the last old transaction from the stats of a walk over a subtree.
pub(super) struct AgeBoundary {
    /// Later times are young.
    old_until_ms: i64,
    last_old: Zxid,
    first_young: Zxid,
}

impl AgeBoundary {
    pub(super) fn new(old_until_ms: i64) -> Self {
        Self { old_until_ms, last_old: Zxid::ZERO, first_young: Zxid(i64::MAX) }
    }

    pub(super) fn add(&mut self, stat: &Stat) {
        for (zxid, time_ms) in [(stat.czxid, stat.ctime_ms), (stat.mzxid, stat.mtime_ms)] {
            if time_ms > self.old_until_ms {
                self.first_young = self.first_young.min(zxid);
            } else if zxid < self.first_young {
                self.last_old = self.last_old.max(zxid);
            }
        }
    }

    /// The greatest old zxid below every young one. `None` if a leader's clock has gone back; the caller must
    /// then add all stats again. That second walk avoids storing all old zxids.
    pub(super) fn end_walk(&mut self) -> Option<Zxid> {
        let last_old = std::mem::replace(&mut self.last_old, Zxid::ZERO);
        (last_old < self.first_young).then_some(last_old)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a clock that went back makes a recent use of a lock look old.
    #[test]
    fn boundary_is_the_greatest_old_zxid_below_every_young_one() {
        for (writes, expected) in [
            (&[][..], 0),
            (&[(3, 10), (9, 101), (5, 100)], 5),
            (&[(4, 101)], 0),
            (&[(3, 10), (8, 20), (6, 500), (5, 10)], 5),
            (&[(6, 500), (8, 20), (3, 10)], 3),
        ] {
            let mut boundary = AgeBoundary::new(100);
            let mut walk = || {
                for &(zxid, mtime_ms) in writes {
                    boundary.add(&Stat { mzxid: Zxid(zxid), mtime_ms, ..Stat::default() });
                }
                boundary.end_walk()
            };
            assert_eq!(walk().or_else(walk), Some(Zxid(expected)), "{writes:?}");
        }
    }
}
