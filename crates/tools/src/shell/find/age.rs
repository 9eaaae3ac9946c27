//! Turns an age into a zxid. Pure.
//!
//! A change of a child leaves a zxid in its parent, `pzxid`, but no time. Each stat pairs two other zxids
//! with their times, though. A `pzxid` is known to be old if it is no greater than an old zxid that lies
//! below every young one.

use zkfast_wire::{Stat, Zxid};

/// What the stats of a walk show about the last transaction that is old.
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

    /// The greatest old zxid below every young one. `None` if a leader's clock has gone back, so that the
    /// stats must be added once more. That saves keeping all old zxids.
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
